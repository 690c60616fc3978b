"""A queue that delivers every acknowledged element, and no other.

Clients enqueue and dequeue. At the end they drain the queue, and an element that is still missing is lost.

Source: Jepsen's total-queue workload.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Any, get_args

import msgspec

from splitbrain.checkers.delivery import Guarantee, Order, build_delivery_checker
from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Queueing
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers

QUEUE = "queue"
ENQUEUES_PER_DEQUEUE = 2
"""The queue grows, so that a fault has elements to lose."""
BACKLOG_SECONDS = 15.0
"""The queue stops growing when the final drain would take this long, because the final phase has a time
limit."""


class Queue(Workload):
    """A workload that enqueues and dequeues elements, and checks that no acknowledged element is lost."""

    name = "queue"
    detects = ("lost write",)
    models = frozenset(
        {
            "linearizable",
            *get_args(Guarantee),
            *(f"{one},{order}" for one in get_args(Guarantee) for order in get_args(Order)),
        }
    )
    """The default is "at-least-once". A guarantee may come with an order: "exactly-once,producer"."""
    removes_data = True
    profile = WorkloadProfile(
        functions=("enqueue", "dequeue"),
        activity="enqueue unique numbers, and dequeue them",
        guarantee="Each acknowledged element is delivered, and no other",
        requests=("enqueue", "dequeue"),
        stores_integers=True,
    )

    def generator(self, test: Test) -> Source:
        return _generate_operations(BACKLOG_SECONDS * test.rate)

    def final_generator(self, test: Test) -> Source:
        return gen.each_thread(DrainGenerator())

    def make_probe_operation(self) -> Operation:
        return Operation("dequeue", key="probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return QueueClient(await test.open_system_client(cluster, node, "enqueue", "dequeue"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return (
            OperationsRecover(["enqueue"]),
            WritesAreSeen(_list_accesses, after_heal=False),
            LastReadsAreComplete("found the queue empty", lambda _, op: op.value is None, "dequeue", QUEUE),
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        model = (test.promise and test.promise.model) or "at-least-once"
        checker = Linearizable("queue") if model == "linearizable" else build_delivery_checker(model)
        return checker, *build_common_checkers(test)


def _generate_operations(backlog_max: float) -> Iterator[Operation]:
    backlog = 0
    for element in itertools.count():
        yield Operation("enqueue", element, QUEUE)
        if element % ENQUEUES_PER_DEQUEUE == 0 or backlog >= backlog_max:
            yield Operation("dequeue", None, QUEUE)
        else:
            backlog += 1


class DrainGenerator(msgspec.Struct, frozen=True):
    """A generator that dequeues until the queue is empty."""

    waiting: bool = False
    over: bool = False

    def op(self, context: Context) -> Step:
        if self.over:
            return None
        process = context.choose_free_process()
        if self.waiting or not isinstance(process, int):
            return PENDING
        dequeue = Operation("dequeue", None, QUEUE, process, context.time)
        return dequeue, msgspec.structs.replace(self, waiting=True)

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "invoke" or event.key != QUEUE:
            return self
        return DrainGenerator(over=event.type == "ok" and event.value is None)


class QueueClient:
    """The client of the `queue` workload. It executes each operation by calling the system's client."""

    def __init__(self, client: Any) -> None:
        self._client: Queueing = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        queue = str(operation.key)
        match operation.f:
            case "enqueue":
                await self._client.enqueue(queue, operation.value)
                return operation.value
            case "dequeue":
                return await self._client.dequeue(queue)
        raise ValueError(f"no such operation on a queue: {operation.f}")


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "enqueue":
        yield "w", op.key, [op.value]
    elif op.f == "dequeue":
        yield "r", op.key, [op.value]
