"""Starts a service again that has exited because a fault made it start while a dependency was down.

The heal starts both at once, so the service may exit again before its dependency is ready.
`harness.judge.restarts` makes such exits a finding.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from splitbrain.harness.run.exits import CrashTracker, will_restart
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Exit, InjectionError, SetupError

_DELAY_SECONDS = 0.5


class EarlyStarts:
    """The pending starts of one run."""

    def __init__(self, environment: Environment, tracker: CrashTracker) -> None:
        self._environment, self._tracker = environment, tracker
        self._tasks: list[asyncio.Task[None]] = []
        self._is_closed = False
        environment.cluster.on_exit(self._on_exit)

    def _on_exit(self, exit_: Exit) -> None:
        cluster = self._environment.cluster
        if self._is_closed or exit_.expected or exit_.lost or will_restart(cluster, exit_.node):
            return
        if missing := self._tracker.find_missing_dependencies(cluster, exit_.node):
            self._tasks.append(asyncio.create_task(self._start_after_heal(exit_.node, missing)))

    async def _start_after_heal(self, node: str, missing: frozenset[str]) -> None:
        is_down = True
        while is_down:
            await asyncio.sleep(_DELAY_SECONDS)
            is_down = any(map(self._environment.active.keeps_down, missing))
        with suppress(SetupError, InjectionError):  # the node then stays down, and its exit is a crash
            await self._environment.start(node)

    def close(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
