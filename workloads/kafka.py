"""Append-only logs like Kafka's partitions: producers send, and consumers poll from an offset and commit it.

Each client keeps its position in each log. Sometimes it resumes from the committed offset, like a consumer
that takes over from another. At the end every client reads every log from its start.

Source: Maelstrom's kafka workload, which is Jepsen's without transactions.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, cast

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Collector, Finding, ObservedRun, Progress, Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.offsets import Offsets
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import NOT_SENT, GroupStreaming, Refused, Streaming
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._settled import read_after_staleness_bound

KEYS = ("1", "2", "3", "4")
SHARES = {"send": 0.45, "poll": 0.4, "commit": 0.1, "resume": 0.05}
EMPTY_POLLS, EMPTY_SECONDS = 30, 2.0
"""A poll may be empty before the end of a log. Without `read_to_end`, a drain ends after so many in a row,
or after so long."""


class Kafka(Workload):
    """A workload that sends to and polls Kafka-style logs. It checks that each message has one offset, and
    that consumers miss no message."""

    name = "kafka"
    detects = ("lost write",)
    profile = WorkloadProfile(
        functions=("send", "poll", "commit", "resume", "drain"),
        activity="send unique messages to partitions, and poll them",
    )

    def generator(self, test: Test) -> Source:
        return _generate_operations(test.make_random_generator("kafka"))

    def final_generator(self, test: Test) -> Source:
        drains = (gen.until_ok(gen.repeat(Operation("drain", key=key))) for key in KEYS)
        return read_after_staleness_bound(test, gen.concat(*drains))

    def make_probe_operation(self) -> Operation:
        return Operation("poll", key=KEYS[0])

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return KafkaClient(
            await test.open_system_client(
                cluster, node, "send", "poll", "commit_offset", "fetch_committed_offset"
            )
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return (
            OperationsRecover(["send"]),
            WritesAreSeen(_list_accesses, after_heal=False),
            _AwaitFirstCommit(),
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Offsets(), *build_common_checkers(test)


class _AwaitFirstCommit(Requirement):
    """Prolongs the recovery if faults have replaced every client before it had an offset to commit."""

    def create_collector(self, progress: Progress) -> Collector | None:
        return (
            None
            if "commit" in progress.functions
            else OperationsRecover(["commit"]).create_collector(progress)
        )

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        return iter(())  # `Stats` reports a function that never succeeded


def _generate_operations(random: Random) -> Iterator[Operation]:
    messages = itertools.count(1)
    while True:
        (f,) = random.choices(list(SHARES), list(SHARES.values()))
        yield Operation(f, next(messages) if f == "send" else None, random.choice(KEYS))


class KafkaClient:
    """The client of the `kafka` workload. It tracks its read position in each log.

    `checkers.offsets` describes the values that its operations return.
    """

    def __init__(self, client: Any) -> None:
        self._client: Streaming = client
        self._next: dict[str, int] = {}
        self._polled: dict[str, int] = {}
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        position = self._next.get(key, 0)
        match operation.f:
            case "send":
                return [await self._client.send(key, operation.value), operation.value]
            case "poll":
                records = await self._client.poll(key, position)
                self._next[key] = _compute_next_offset(records, position)
                if records:
                    self._polled[key] = records[-1][0]
                return {"from": position, "records": records}
            case "drain":
                return {"from": 0, "records": await self._read_whole_log(key)}
            case "commit":
                if key not in self._polled:
                    raise Refused(f"{NOT_SENT}: this client has polled no message", code=ErrorCode.NOT_SENT)
                await self._client.commit_offset(key, self._polled[key])
                return self._polled[key]
            case "resume":
                committed = await self._client.fetch_committed_offset(key)
                self._next[key] = max(committed or 0, 0)
                return committed
        raise ValueError(f"no such operation on a log: {operation.f}")

    async def _read_whole_log(self, key: str) -> list[tuple[int, Any]]:
        if "read_to_end" in dir(self._client):  # a client with `__getattr__` may seem to have any method
            return list(await cast(GroupStreaming, self._client).read_to_end(key))
        records: list[tuple[int, Any]] = []
        now = asyncio.get_running_loop().time
        position, empty, since = 0, 0, now()
        while empty < EMPTY_POLLS and now() < since + EMPTY_SECONDS:
            polled = await self._client.poll(key, position)
            records += polled
            if (after := _compute_next_offset(polled, position)) > position:
                position, empty, since = after, 0, now()
            else:
                empty += 1
                await asyncio.sleep(0.01)
        return records


def _compute_next_offset(records: Sequence[tuple[int, Any]], position: int) -> int:
    return max([position, *(offset + 1 for offset, _ in records)])


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "send":
        yield "w", op.key, [op.value[1]]
    elif op.f in ("poll", "drain"):
        yield "r", op.key, [message for _, message in op.value["records"]]
