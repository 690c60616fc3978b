"""Follows each restart, and starts a service again that has exited because it started without a dependency.

`harness.reading.judge.restarts` makes such exits a finding.

Rules
-----
1. A node is unready from its exit until it passes its `ready`. A port alone counts `_PORT_SECONDS` later,
   because a database opens it before it has recovered. Without either, a start takes `STABLE_SECONDS`.
2. A node is only probed if one of its callers has been down too, so other runs get no further traffic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness.reading.judge.restarts import STABLE_SECONDS
from splitbrain.harness.run.disturbances import Restart
from splitbrain.harness.run.exits import CrashTracker, get_supervision, will_restart
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.replica import Replica
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Exit, InjectionError, SetupError

_DELAY_SECONDS = 0.5
_POLL_SECONDS = 0.1
_PORT_SECONDS = 1.0


class EarlyStarts:
    """The restarts of one run that are under way."""

    def __init__(
        self, environment: Environment, tracker: CrashTracker, now_ns: Callable[[], int] = lambda: 0
    ) -> None:
        """`now_ns` is the history's clock."""
        self._environment, self._cluster, self._tracker = environment, environment.cluster, tracker
        self._tasks: list[asyncio.Task[None]] = []
        self._is_closed, self._now_ns = False, now_ns
        self._cluster.on_exit(self._on_exit)
        for node in tracker.services:
            if not self._cluster.is_process_running(node):  # as after a crash image
                self._follow(node, 0.0, is_by_harness=True)

    def _on_exit(self, exit_: Exit) -> None:
        cluster, node = self._cluster, exit_.node
        if self._is_closed or exit_.lost or get_supervision(cluster, node) is None:
            return
        restart = self._follow(node, self._now_ns() / 1e9, is_by_harness=exit_.expected)
        if exit_.expected or will_restart(cluster, node):
            return
        if missing := self._tracker.find_missing_dependencies(cluster, node):
            self._tasks.append(asyncio.create_task(self._start_after_heal(node, restart, missing)))

    def _follow(self, node: str, at: float, *, is_by_harness: bool) -> Restart:
        restart = self._tracker.timeline.begin_restart(node, at, is_by_harness=is_by_harness)
        self._tasks.append(asyncio.create_task(self._await_ready(node, restart)))
        return restart

    def _is_down(self, node: str, restart: Restart) -> bool:
        return self._tracker.timeline.restarts[node] is restart and not self._cluster.is_process_running(node)

    async def _await_ready(self, node: str, restart: Restart) -> None:
        timeline, environment = self._tracker.timeline, self._environment
        while self._is_down(node, restart):
            restart.started = self._now_ns() / 1e9
            restart.ready = restart.started + STABLE_SECONDS
            await asyncio.sleep(_POLL_SECONDS)
        if not (isinstance(environment.system, DescribedSystem) and self._tracker.services.get(node)):
            return
        replica = environment.system.find_replica(self._cluster, environment.options, node)
        while replica and (replica.has_port or replica.service.ready) and timeline.restarts[node] is restart:
            if any(node in self._tracker.list_dependencies(self._cluster, one) for one in timeline.restarts):
                if await _is_ready(replica):
                    restart.is_verified = bool(replica.service.ready)
                    delay = 0.0 if restart.is_verified else _PORT_SECONDS
                    restart.ready = min(restart.ready, self._now_ns() / 1e9 + delay)
                    return
                restart.ready = self._now_ns() / 1e9 + STABLE_SECONDS
            await asyncio.sleep(_POLL_SECONDS)

    async def _start_after_heal(self, node: str, restart: Restart, missing: frozenset[str]) -> None:
        with suppress(SetupError, InjectionError):  # the node then stays down, and its exit is a crash
            while self._is_down(node, restart):
                await asyncio.sleep(_DELAY_SECONDS)
                if not any(map(self._environment.active.keeps_down, missing)):
                    await self._environment.start(node)

    def close(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()


async def _is_ready(replica: Replica) -> bool:
    with suppress(Refused, Indeterminate, OSError, SetupError, InjectionError):
        async with asyncio.timeout(STABLE_SECONDS):
            return not await replica.explain_not_ready()
    return False
