"""A counter: every read includes all additions that completed before it, and only ones that were requested.

Source: Jepsen's counter workload.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.convergence import EventualCounter, LaggingCounter, list_counter_goals
from splitbrain.checkers.counter import Counter as Bounds
from splitbrain.checkers.counter import StaleCounter
from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete, find_last_reads
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Observed, Requirement
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Counting
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._settled import (
    PendingKeys,
    compute_final_wait_seconds,
    get_convergence_deadline,
    is_eventual,
    read_after_staleness_bound,
    read_until_nodes_agree,
)

KEY = "counter"


class Counter(Workload):
    """A workload that increments and reads a counter, and checks that no increment is lost or applied
    twice."""

    name = "counter"
    profile = WorkloadProfile(
        functions=("add", "read"),
        activity="add to one counter, and read it",
        guarantee="Each acknowledged addition counts once",
        reads_may_lag=True,
        requests=("add", "read_counter_value"),
    )

    def generator(self, test: Test) -> Source:
        return gen.mix(gen.repeat(Operation("add", 1, KEY)), gen.repeat(Operation("read", None, KEY)))

    def final_generator(self, test: Test) -> Source:
        if is_eventual(test):
            return None  # the final phase reads until the nodes have converged
        if _may_lag_without_bound(test):
            return read_until_nodes_agree(test, Operation("read", None, KEY))
        reads = read_after_staleness_bound(test, gen.until_ok(gen.repeat(Operation("read", None, KEY))))
        if test.promise is None or test.promise.staleness is None:
            return reads
        # Only the final reads are judged. Earlier reads must not have brought the nodes up to date for them.
        return gen.then(gen.each_thread(Operation("add", 1, KEY)), reads)

    def get_final_seconds(self, test: Test) -> float:
        return compute_final_wait_seconds(test)

    def watch_convergence(self, test: Test, history: History) -> PendingKeys:
        return PendingKeys(test, history, list_counter_goals(history))

    def make_probe_operation(self) -> Operation:
        return Operation("read", None, KEY)

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return CounterClient(await test.open_system_client(cluster, node, "add", "read_counter_value"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        requirements: list[Requirement] = [
            OperationsRecover(["add"]),
            Observed("a read showed an addition", lambda op: op.f == "read" and bool(op.value)),
        ]
        if _may_lag_without_bound(test):
            requirements.append(
                LastReadsAreComplete("was as high as any other node's", _is_highest_last_read, key=KEY)
            )
        return requirements

    def checkers(self, test: RunView) -> Sequence[Checker]:
        model, staleness = (test.promise.model, test.promise.staleness) if test.promise else (None, None)
        bounds: Checker = Bounds(converges=staleness)
        if is_eventual(test) and test.judging.judges_convergence:
            bounds = EventualCounter(get_convergence_deadline(test))
        elif model == "consistent-prefix" and test.judging.judges_convergence:
            bounds = LaggingCounter(None if staleness is None else get_convergence_deadline(test))
        elif model == "consistent-prefix":
            bounds = StaleCounter(staleness)
        return (
            bounds,
            *([Linearizable("counter")] if model == "linearizable" else []),
            *build_common_checkers(test),
        )


class CounterClient:
    """The client of the `counter` workload. It executes `add` and `read` operations with the system's
    client."""

    def __init__(self, client: Any) -> None:
        self._client: Counting = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        match operation.f:
            case "add":
                await self._client.add(key, operation.value)
                return operation.value
            case "read":
                return await self._client.read_counter_value(key)
        raise ValueError(f"no such operation on a counter: {operation.f}")


def _may_lag_without_bound(test: RunView) -> bool:
    promise = test.promise
    return promise is not None and promise.model == "consistent-prefix" and promise.staleness is None


def _is_highest_last_read(history: History, read: Op) -> bool:
    return all(
        (other.value or 0) <= (read.value or 0) for other in find_last_reads(history, key=KEY).values()
    )
