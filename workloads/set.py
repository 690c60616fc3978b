"""A grow-only set: every acknowledged element must be found again.

Each element is a key under one prefix, and a read scans the prefix. Reads during the run show when an element
appeared and whether it vanished. At the end every client reads once more, and a missing element is lost.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.checkers.convergence import EVENTUAL, list_set_goals
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.online_set import OnlineSetChecker
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import KV
from splitbrain.harness.systems.support.keys import list_scanned_values
from splitbrain.harness.test import SINGLE_KEYS, Checker, Client, OnlineChecker, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._requirements import require_visible_writes
from splitbrain.workloads._settled import (
    PendingKeys,
    compute_final_wait_seconds,
    get_convergence_deadline,
    is_eventual,
    read_after_staleness_bound,
    read_until_nodes_agree,
)

ADDS_PER_READ = 15


class Set(Workload):
    """A workload that adds elements to a set, and checks that no acknowledged element is lost."""

    name = "set"
    detects = ("lost write",)
    models = SINGLE_KEYS | {EVENTUAL}
    profile = WorkloadProfile(
        functions=("add", "read"),
        activity="write numbers to new keys with one prefix (`add N`), and list all values under it (`read`)",
        guarantee="No acknowledged write is lost",
        reads_may_lag=True,
        requests=("write", "scan"),
        stays_in_first_datacenter=True,
    )

    def generator(self, test: Test) -> Source:
        return _generate_operations()

    def final_generator(self, test: Test) -> Source:
        if is_eventual(test):
            return None  # the final phase reads until the nodes have converged
        if test.promise is not None and not test.requires_fresh_reads and test.promise.staleness is None:
            return read_until_nodes_agree(test, Operation("read"))
        return read_after_staleness_bound(test, gen.until_ok(gen.repeat(Operation("read"))))

    def get_final_seconds(self, test: Test) -> float:
        return compute_final_wait_seconds(test)

    def watch_convergence(self, test: Test, history: History) -> PendingKeys:
        return PendingKeys(test, history, list_set_goals(history))

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        client = await test.open_system_client(cluster, node, "write", "scan")
        return SetClient(client, test.options.key_separator)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        is_strict = test.promise is None or (test.promise.is_unconditional and test.requires_fresh_reads)
        if is_strict or is_eventual(test):
            # The final reads must show every element, so the recovery need not wait for a read.
            return OperationsRecover(["add"]), WritesAreSeen(_list_accesses, after_heal=False)
        return require_visible_writes(test, "add", _list_accesses)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        converges, deadline = test.promise.staleness if test.promise else None, None
        if not test.requires_fresh_reads:
            if converges is None and not test.judging.final:
                converges = math.inf  # without final reads, a loss cannot be distinguished from a lag
            elif test.judging.judges_convergence:
                deadline = get_convergence_deadline(test)
                converges = deadline.seconds if is_eventual(test) else converges
        return (
            # Reads that are not consistent may be stale, but no element may be lost.
            SetFull(
                linearizable=test.requires_fresh_reads,
                converges=converges,
                on_every_node=test.judging.evidence,
                deadline=deadline,
                is_eventual=is_eventual(test),
            ),
            *build_common_checkers(test),
        )

    def create_online_checkers(self, test: Test) -> Sequence[OnlineChecker]:
        if test.promise is not None and (test.promise.is_eventual or not test.promise.is_unconditional):
            return ()  # a follower stops the run as `invalid`, also at a loss that the promise allows
        return (OnlineSetChecker(linearizable=test.requires_fresh_reads),)


def _generate_operations() -> Iterator[Operation]:
    for element in itertools.count():
        yield Operation("add", element)
        if element % ADDS_PER_READ == ADDS_PER_READ - 1:
            yield Operation("read")


class SetClient:
    """The client of the `set` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: KV, separator: str = "/") -> None:
        self._kv = kv
        self._prefix = f"set{separator}"

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "add":
                await self._kv.write(f"{self._prefix}{operation.value}", operation.value)
                return operation.value
            case "read":
                return _list_elements(await self._kv.scan(self._prefix))
            case _:
                raise ValueError(f"no such operation on a set: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


def _list_elements(found: object) -> list[Any]:
    """Return the sorted values of a `scan`. Raises SetupError for another result, such as a list of keys."""
    if isinstance(found, Mapping) or (
        isinstance(found, list | tuple)
        and not any(isinstance(item, str | bytes | list | tuple) for item in found)
    ):
        return sorted(list_scanned_values(found))
    raise SetupError(
        f"the client's `scan` returned a {type(found).__name__}, not a dict of keys and values, or a list of "
        "just the numbers that were written"
    )


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "add":
        yield "w", op.key, [op.value]
    elif op.f == "read":
        yield "r", op.key, op.value
