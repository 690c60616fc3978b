"""The recovery phase: after the heal, waits until every node serves and the system has settled."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Set

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.generator import Generator, Thread
from splitbrain.harness.history import Op
from splitbrain.harness.run.crowding import CROWDED, CpuLoadMonitor
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.systems import MayRejectReadinessProbes, has_settled
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import (
    Cluster,
)

QUIET = 0.5
"""The share of runs in which the system must recover without any write."""

_POLL_SECONDS = 0.1


class RecoveryPhase:
    """The phase of a run that waits for the cluster to serve clients again after faults.

    It does not wait for the nodes in `left_out`, which are kept down on purpose. It does wait for a node that
    has crashed, because the other nodes may need that time to catch up before the final reads.
    """

    def __init__(
        self,
        test: Test,
        cluster: Cluster,
        driver: PhaseDriver,
        left_out: Set[str],
        crowding: CpuLoadMonitor | None = None,
        fault_free_since_ns: int | None = None,
    ) -> None:
        self._fault_free_since_ns = fault_free_since_ns
        self.crowding = crowding
        self.test = test
        self.cluster = cluster
        self.driver = driver
        self.problems = driver.problems
        self.left_out = left_out

    async def run(self, clients: Generator) -> Generator | None:
        """Run the clients until the system has recovered. Return a generator of their remaining work."""
        self.driver.begin_phase("recovery")
        if self.crowding is not None:
            self.crowding.start_measuring_load()
        settling = asyncio.create_task(self._await_system_settled())
        try:
            return await self._await_recovery(settling, clients)
        finally:
            settling.cancel()

    async def _await_recovery(self, settling: asyncio.Task[int], clients: Generator) -> Generator | None:
        """Run the clients until the system has recovered, and return the generator of their remaining
        operations.

        Recovery needs three things: every node with a client has served a request, the task `settling` has
        finished, and the workload's `get_seconds_to_run_after_heal` have passed. If that takes longer than
        the system's `get_max_recovery_seconds`, add a problem to the run.
        """
        test = self.test
        healed = self.driver.now()
        lasting = (
            0
            if self.problems.has_kind("interrupted")
            or (self.left_out and getattr(test.workload, "needs_all_nodes", False))
            else gen.nanoseconds(test.workload.get_seconds_to_run_after_heal(test))
        )
        silent = {test.get_node_of_thread(thread) for thread in range(test.concurrency)} - self.left_out

        free = healed
        """When the clients began their normal operations."""
        script = test.script
        earliest = 0 if script is None else script.rejoined_ns if self.left_out else script.recovered_ns
        if getattr(test.workload, "is_passive", False) and self._fault_free_since_ns is not None:
            # The workload has been observing the recovery since the last fault ended.
            earliest, lasting = max(earliest, self._fault_free_since_ns + lasting), 0

        answered: dict[str | None, int] = {}
        """When an operation on each node last ended, with whatever outcome."""

        def has_recovered(event: Op) -> bool:
            answered[event.node] = event.time
            if event.type == "ok" and event.node is not None:
                silent.discard(event.node)
            if silent or not settling.done():
                return False
            return event.time >= max(earliest, max(free, settling.result()) + lasting)

        # The operation that shows the recovery may itself take as long as an operation may.
        bound = test.system.get_max_recovery_seconds(test.options) + test.operation_timeout
        deadline = max(earliest, healed + max(lasting, gen.nanoseconds(bound)))

        def has_recovered_after_probe(event: Op) -> bool:
            system = test.system
            if (
                event.node
                and event.error
                and isinstance(system, MayRejectReadinessProbes)
                and system.is_serving_despite(event.error)
            ):
                silent.discard(event.node)
            return has_recovered(event)

        async def probe_unrecovered_nodes() -> None:
            """Repeat the workload's probe on each node that has not served a client yet, until it does."""
            one = gen.each_thread(gen.until_ok(gen.repeat(test.workload.make_probe_operation())))
            paced = gen.stagger(1 / test.rate, gen.on_threads(self._make_thread_filter(silent), one))
            await self.driver.run_generator(paced, deadline=deadline, stop_when=has_recovered_after_probe)

        quiet = (
            test.script is None
            and bool(self.driver.recorder.counts)
            and test.make_random_generator("quiet").random() < QUIET
        )
        if quiet and silent:
            await probe_unrecovered_nodes()
            # Leave a gap after the last response, so that a replay by timestamps gets the same order.
            await asyncio.sleep(0.001)
            free = self.driver.now()
            if not silent:
                deadline = max(deadline, free + lasting)
        left = await self.driver.run_generator(clients, deadline=deadline, stop_when=has_recovered)
        promised = healed + gen.nanoseconds(test.system.get_max_recovery_seconds(test.options))
        unasked = any(answered.get(node, 0) < promised for node in silent)
        if script is not None and silent and not self.problems.is_fatal() and self.driver.now() < deadline:
            if unasked or not script.healed_ns:
                await probe_unrecovered_nodes()  # the script has ended, but the recovery is still undecided
            else:
                await self.driver.idle_until(deadline)
        if left is None or self.problems.is_fatal():
            return None
        if (
            unasked
            and script is None
            and not self.problems.has_kind("interrupted")
            and self.driver.now() >= deadline
        ):
            # The workload may have spent all its operations on other nodes, which is no fault of this one.
            expired, deadline = deadline, self.driver.now() + gen.nanoseconds(test.operation_timeout)
            await probe_unrecovered_nodes()
            deadline = expired
        if not settling.done():  # the clients' generator is exhausted
            await asyncio.wait([settling], timeout=max(0.0, (deadline - self.driver.now()) / 1e9))
        is_late = False
        while (silent or not settling.done()) and self._should_extend_timeout(deadline):
            is_late, deadline = True, self.driver.now() + gen.nanoseconds(bound)
            if silent:
                await probe_unrecovered_nodes()
            await asyncio.wait([settling], timeout=max(0.0, (deadline - self.driver.now()) / 1e9))
        if is_late and ((not silent and settling.done()) or self._was_cpu_saturated_in_last_wait()):
            self.problems.add("crowded", CROWDED)
        elif not self.problems.has_kind("interrupted") and self.driver.now() >= deadline:
            if silent:
                what = f"no operation succeeded on {', '.join(sorted(silent))}"
                if self.driver.last_success_ns < healed:
                    what = f"all nodes stopped serving at {self.driver.last_success_ns / 1e9:.0f} s: {what}"
                self._add_recovery_problem(what, healed)
            elif not settling.done():
                self._add_recovery_problem(f"{test.system.name} did not settle", healed)
        return gen.clients(left)

    def _should_extend_timeout(self, deadline: int) -> bool:
        has_timed_out = self.driver.now() >= deadline and not self.problems.has_kind("interrupted")
        if self.crowding is None or not has_timed_out:
            return False
        has_crashed = not all(map(self.cluster.is_process_running, set(self.test.nodes) - self.left_out))
        return not has_crashed and self.crowding.should_extend_timeout()

    def _was_cpu_saturated_in_last_wait(self) -> bool:
        return self.crowding is not None and self.crowding.was_last_wait_saturated

    def _add_recovery_problem(self, what: str, healed: int) -> None:
        seconds = (self.driver.now() - healed) / 1e9
        without = f", without {', '.join(sorted(self.left_out))}" if self.left_out else ""
        system, bound = self.test.system.name, self.test.system.get_max_recovery_seconds(self.test.options)
        self.problems.add(
            "recovery",
            f"{what} in the {seconds:.1f} s after the last heal{without}; {system} promises {bound:g} s",
        )

    async def _await_system_settled(self) -> int:
        """Wait until the adapter reports that the system has settled, and return the time."""
        while not self.left_out:  # a system cannot settle while nodes are missing
            try:
                async with asyncio.timeout(2):
                    if await has_settled(self.test.system, self.cluster, self.test.options):
                        break
            except (Refused, Indeterminate, OSError):  # includes TimeoutError
                pass
            except Exception as bug:  # a bug in the adapter
                self.problems.add_harness_bug(
                    f"asking whether {self.test.system.name} has settled: {describe_exception(bug)}"
                )
                break
            await asyncio.sleep(_POLL_SECONDS)
        return self.driver.now()

    def _make_thread_filter(self, nodes: Set[str]) -> Callable[[Thread], bool]:
        return lambda thread: isinstance(thread, int) and self.test.get_node_of_thread(thread) in nodes
