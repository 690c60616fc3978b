"""Keeps a run going until the exits that a restart policy excuses have stopped, or have lost their excuse.

A worker that exits at every 30th job does not exit while it is idle, so the watch needs a load.

Rules
-----
1. A node's exits have stopped once it has run for `STABLE_SECONDS`, and through `_WRITES_MIN` writes for each
   replica of its service. It also needs `MARGIN` times the seconds and the writes from the end of the
   disturbance to its last exit. `_QUIET_SECONDS_MAX` are always enough.
2. Before the final reads, the workload goes on.
3. A node may also exit during the final reads, and a replay has no operations left. An application then gets
   probes. They stay out of the history, because a checker would take them for lost.
4. Exits that also happen without faults never stop. The run then only waits for a node that has clients.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import cycle
from math import inf

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.generator import Generator
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.restarts import (
    MARGIN,
    STABLE_SECONDS,
    is_explained,
    is_routine,
    lacks_comparison,
)
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.exits import CrashTracker, will_restart
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts

_WRITES_MIN = 60
_QUIET_SECONDS_MAX = 45.0
_POLL_SECONDS = 0.2


class ExitWatch:
    """The wait for a run's restarted nodes. It does nothing in a run without an excused exit."""

    def __init__(self, test: Test, cluster: Cluster, driver: PhaseDriver, tracker: CrashTracker) -> None:
        self._test, self._cluster, self._driver, self._tracker = test, cluster, driver, tracker
        self._seen_down: dict[str, float] = {}
        """When each node was last seen down. The delay of a restart is no time without exits."""

    async def continue_workload(self, clients: Generator) -> None:
        """Run the clients' remaining operations until the exits have stopped."""
        deadline_ns, next_poll_ns = self._begin(), 0

        def should_stop(event: Op) -> bool:
            nonlocal next_poll_ns
            if event.time < next_poll_ns:
                return False
            next_poll_ns = event.time + gen.nanoseconds(_POLL_SECONDS)
            return not (self._list_restless_nodes(has_load=True) or self._is_server_restarting())

        if not self._driver.problems.has_kind("recovery") and self._list_restless_nodes(has_load=True):
            await self._driver.run_generator(clients, deadline=deadline_ns, stop_when=should_stop)

    async def finish(self) -> None:
        """After the final reads, wait until the exits have stopped."""
        test, deadline_ns = self._test, self._begin()
        has_load, targets = self._can_probe(), cycle(test.options.client_nodes)
        while nodes := self._list_restless_nodes(has_load=has_load):
            if self._driver.now() >= deadline_ns:
                self._tracker.restless.update(nodes)
                return
            expect(ORDINARY_SECONDS + 3 * test.operation_timeout, "in the wait for restarted nodes")
            if has_load:
                await asyncio.gather(self._probe(next(targets)), asyncio.sleep(1 / test.rate))
            else:
                await asyncio.sleep(_POLL_SECONDS)

    def _begin(self) -> int:
        """Give the tracker the time for recovery, and return the deadline of a wait that begins now."""
        system, options = self._test.system, self._test.options
        seconds = system.get_max_recovery_seconds(options)
        if any(one.code == "slow-to-recover" for one in self._driver.problems):
            seconds = find_longest_recovery(system, options)[0]
        self._tracker.recovery_seconds = seconds
        if isinstance(self._cluster, ClusterWithSlowRestarts):
            seconds += self._cluster.restart_seconds
        return self._driver.now() + gen.nanoseconds(seconds + _QUIET_SECONDS_MAX + STABLE_SECONDS)

    def _is_server_restarting(self) -> bool:
        """Return whether a node that has just served is about to restart. The final reads would skip it."""
        since = self._driver.now() / 1e9 - STABLE_SECONDS
        return any(
            will_restart(self._cluster, node) and self._tracker.timeline.find_first_success(node, since) < inf
            for node in self._test.options.client_nodes
            if not self._cluster.is_process_running(node)
        )

    def _list_restless_nodes(self, *, has_load: bool) -> list[str]:
        if self._driver.problems.must_stop():
            return []
        awaited = self._tracker.find_awaited_exits(self._cluster)
        return [node for node, last in awaited.items() if self._may_exit_again(node, last, has_load=has_load)]

    def _may_exit_again(self, node: str, last: ExitRecord, *, has_load: bool) -> bool:
        timeline, now = self._tracker.timeline, self._driver.now() / 1e9
        if is_routine(last) or (lacks_comparison(last) and not is_explained(last)):
            is_server = node in self._test.options.client_nodes
            return is_server and not self._cluster.is_process_running(node)
        if not self._cluster.is_process_running(node):
            self._seen_down[node] = now
            return will_restart(self._cluster, node) or bool(last.started_without)
        since = max(self._tracker.get_last_exit_time(node), self._seen_down.get(node, 0.0))
        if now - since >= _QUIET_SECONDS_MAX:
            return False
        if now - since < max(STABLE_SECONDS, MARGIN * last.calm_seconds):
            return True
        if not (has_load and timeline.count_writes(0, now)):
            return False
        services = self._test.options.roles.services.values()
        replicas = next((one for one in services if node in one), self._test.nodes)
        with_exits = timeline.count_writes(last.at - last.calm_seconds, last.at)
        return timeline.count_writes(since, now) < max(_WRITES_MIN * len(replicas), MARGIN * with_exits)

    def _can_probe(self) -> bool:
        """Return whether the workload's probe is a write. It would also start a `load` that has ended."""
        test = self._test
        if not (get_profile(test.workload).drives_application and isinstance(test.system, DescribedSystem)):
            return False
        is_wanted = test.has_load and not (test.resumption or self._driver.problems.has_kind("recovery"))
        return is_wanted and test.system.invariant is not None and test.system.invariant.load is None

    async def _probe(self, node: str) -> None:
        test, timeout = self._test, self._test.operation_timeout
        try:
            with suppress(Refused, Indeterminate, OSError):
                client = await asyncio.wait_for(test.workload.open(test, self._cluster, node), timeout)
                try:
                    await asyncio.wait_for(client.invoke(test.workload.make_probe_operation()), timeout)
                    self._tracker.timeline.record_success(node, self._driver.now() / 1e9, is_write=True)
                finally:
                    await asyncio.wait_for(client.close(), timeout)
        except Exception as error:
            self._driver.problems.add_harness_bug(f"client of {node}, probe: {describe_exception(error)}")
