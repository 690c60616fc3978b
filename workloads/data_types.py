"""Linearizable collections: a stack, a priority queue, a log, and a set with removals.

All clients work on one object. Elements are unique, so that the type's monitor decides the history without a
search (docs/reference/workloads.md).
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Observed, Requirement
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Collections
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers


class CollectionWorkload(Workload):
    """The base class of workloads that operate on one collection, such as a stack, and check that it is
    linearizable."""

    model: str
    """A name in `checkers.linearizability.models`."""
    write: str | None = None
    """The function that adds an element."""
    models = frozenset({"linearizable"})

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return CollectionClient(await test.open_system_client(cluster, node, "apply_to_collection"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        writes = [self.write] if self.write else []
        return OperationsRecover(writes), Observed("an operation found an element", self._has_found_element)

    def _has_found_element(self, op: Op) -> bool:
        return op.f not in (self.write, "tail", "remove") and op.value is not None and op.value is not False

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Linearizable(self.model), *build_common_checkers(test)


class Stack(CollectionWorkload):
    """A workload that checks that a stack is linearizable: a pop must return the newest element."""

    name = model = "stack"
    write = "push"
    profile = WorkloadProfile(functions=("push", "pop", "peek"))

    def generator(self, test: Test) -> Iterator[Operation]:
        return _generate_fill_and_drain_rounds(self.name, "push", "pop")

    def make_probe_operation(self) -> Operation:
        return Operation("pop", key="probe")


class PriorityQueue(CollectionWorkload):
    """A workload that checks that a priority queue is linearizable: a removal must return the least
    element."""

    name = model = "priority-queue"
    write = "insert"
    profile = WorkloadProfile(functions=("insert", "delete-min", "peek"))

    def generator(self, test: Test) -> Iterator[Operation]:
        return _generate_fill_and_drain_rounds(self.name, "insert", "delete-min")

    def make_probe_operation(self) -> Operation:
        return Operation("delete-min", key="probe")


class Log(CollectionWorkload):
    """A workload that checks that an append-only log is linearizable: each record must stay at the offset
    that its append returned."""

    name = model = "log"
    write = "append"
    profile = WorkloadProfile(functions=("append", "read", "tail"))

    def generator(self, test: Test) -> Iterator[Operation]:
        for first in itertools.count(0, 5):
            records = range(first, first + 5)
            # Consecutive appends race for an offset even at a low rate.
            yield from (Operation("append", record, self.name) for record in records)
            for record in records:
                yield Operation("read", record // 2, self.name)
                yield Operation("tail", None, self.name)

    def make_probe_operation(self) -> Operation:
        return Operation("tail", None, self.name)


class MutableSet(CollectionWorkload):
    """A workload that checks that a set is linearizable: it must contain an element from its addition until
    its removal."""

    name = "mutable-set"
    model = "set"
    write = "add"
    profile = WorkloadProfile(functions=("add", "remove", "contains", "read"))

    def generator(self, test: Test) -> Iterator[Operation]:
        for element in itertools.count():
            yield Operation("add", element, self.name)
            yield Operation("contains", element, self.name)
            yield Operation("contains" if element % 2 else "remove", element // 2, self.name)

    def make_probe_operation(self) -> Operation:
        return Operation("contains", 0, self.name)


def _generate_fill_and_drain_rounds(key: str, put: str, take: str) -> Iterator[Operation]:
    """Yield endless rounds of operations that insert ten unsorted elements, and then remove eleven. The last
    removal should find nothing.

    `put` and `take` are the names of the two operations, such as "push" and "pop".
    """
    for first in itertools.count(0, 10):
        for offset in (4, 9, 0, 7, 2, 5, 8, 1, 6, 3):
            yield Operation(put, first + offset, key)
        yield from itertools.repeat(Operation(take, None, key), 11)


class CollectionClient:
    """The client of the collection workloads. It passes each operation to the `apply_to_collection` method of
    the system's client."""

    def __init__(self, client: Any) -> None:
        self._client: Collections = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        result = await self._client.apply_to_collection(str(operation.key), operation.f, operation.value)
        return operation.value if operation.f in ("push", "insert") else result
