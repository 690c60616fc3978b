"""Tests at the end of a resumed run that the system accepts a write again.

The writes stay out of the history. Before the final reads they could cover a loss, and after them a checker
would take them for lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import cycle

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import describe_exception, get_code_and_status
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import Op
from splitbrain.harness.run.client_restarts import ClientRestarts
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.lateness import Overtime, UnfamiliarResponses
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.systems.readiness import is_running_or_restarting
from splitbrain.harness.test import Test
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.worlds import Cluster

_PAUSE_SECONDS = 0.2
_CLOSE_SECONDS = 1.0


class WriteProbe:
    """The attempts at one write. Any node's success is enough, because the primary may have changed."""

    def __init__(
        self, test: Test, cluster: Cluster, driver: PhaseDriver, writes: Sequence[Operation]
    ) -> None:
        self._test, self._cluster, self._driver, self._writes = test, cluster, driver, cycle(writes)
        self._unfamiliar = UnfamiliarResponses()
        self._last_error = ""

    async def run(self, restarts: ClientRestarts, crowding: CpuLoadMonitor | None) -> None:
        """Add a problem unless a write succeeds. A late system has the excuses of the recovery phase."""
        test, problems, overtime = self._test, self._driver.problems, Overtime(crowding)
        seconds, began_ns = find_longest_recovery(test.system, test.options)[0], self._driver.now()
        is_failing = await self._keeps_failing(seconds)
        if is_failing and test.options.client and await restarts.restart(may_lose_state=True):
            is_failing = await self._keeps_failing(test.operation_timeout)
        while is_failing and overtime.request(are_nodes_running=True):
            is_failing = await self._keeps_failing(seconds)
        if is_failing and not overtime.excuse(problems, has_recovered=False):
            self._unfamiliar.excuse(problems)
            waited = (self._driver.now() - began_ns) / 1e9
            message = f"no write succeeded in the {waited:.1f} s after the final reads; {self._last_error}"
            problems.add("recovery", message, code="no-write")

    async def _keeps_failing(self, seconds: float) -> bool:
        """Ask the nodes in rounds, the last of which begins after that time."""
        deadline_ns, is_last = self._driver.now() + gen.nanoseconds(seconds), False
        while not is_last:
            is_last, write = self._driver.now() >= deadline_ns, next(self._writes)
            for node in self._test.options.client_nodes:
                if self._has_other_problem() or await self._try_write(node, write):
                    return False
            await asyncio.sleep(_PAUSE_SECONDS)
        return True

    def _has_other_problem(self) -> bool:
        problems = self._driver.problems
        has_exit = not all(is_running_or_restarting(self._cluster, node) for node in self._test.nodes)
        return has_exit or problems.is_fatal() or problems.has_kind("interrupted", "recovery", "no-success")

    async def _try_write(self, node: str, write: Operation) -> bool:
        test, timeout = self._test, self._test.operation_timeout
        expect(ORDINARY_SECONDS + 2 * timeout, "in the last write")
        try:
            client = await asyncio.wait_for(test.workload.open(test, self._cluster, node), timeout)
            try:
                await asyncio.wait_for(client.invoke(write), timeout)
                self._driver.last_success_ns = self._driver.now()
                return True
            finally:
                with suppress(OSError):
                    await asyncio.wait_for(client.close(), _CLOSE_SECONDS)
        except (Refused, Indeterminate, OSError) as error:
            why, code = str(error) or "no response", get_code_and_status(error)[0]
            self._unfamiliar.record(Op(0, 0, "info", 0, write.f, node=node, error=why, code=code))
            self._last_error = f"the last `{write.f}`, on {node}: {why}"
        except Exception as error:
            self._driver.problems.add_harness_bug(f"client of {node}, {write.f}: {describe_exception(error)}")
        return False
