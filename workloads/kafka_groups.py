"""Kafka-style logs that one consumer group reads, with or without transactions.

Every client is a producer and a member of the group. At the end, a client of each node reads every log to its
end offset. `checkers.kafka.records` describes the operations.

Rules
-----
1. A client commits only positions whose messages are in the history, so a gap is the system's fault.
2. A transaction fails only if its commit was never requested. After that request, any error is `info`.
3. An intended abort is `ok`, because the system served it. The checker knows it by its last step.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.kafka import KafkaChecker
from splitbrain.checkers.kafka.progress import GroupCatchesUp
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import Disconnected, ErrorCode, Indeterminate, Refused, get_code_and_status
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import TransactionalStreaming
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads.kafka import KEYS

_LEAVE_SHARE = 0.001
_ABORT_SHARE = 0.4
_OPEN_SECONDS = 0.4
"""The pause after a transaction's first send, so that faults and other clients meet open transactions."""
_RETRY_SECONDS = 3.0
"""How long a client library may retry before its client is replaced, which makes the group rebalance."""
_REBALANCE_SECONDS = 10.0


class KafkaGroups(Workload):
    """A workload that checks that logs lose no message, and that a consumer group skips none."""

    name = "kafka-groups"
    detects = ("lost write",)
    rate = 60.0
    _methods: Sequence[str] = ("send", "poll", "read_to_end", "poll_group", "commit_positions", "leave_group")
    _delivery = "at-least-once"
    profile = WorkloadProfile(
        functions=("send", "poll", "commit", "leave", "drain", "ping"),
        activity="send unique messages to partitions, and poll them as one consumer group",
    )

    def generator(self, test: Test) -> Source:
        random, messages = test.make_random_generator(self.name), itertools.count(1)
        return (
            Operation("leave") if random.random() < _LEAVE_SHARE else self._draw_operation(random, messages)
            for _ in itertools.count()
        )

    def _draw_operation(self, random: Random, messages: Iterator[int]) -> Operation:
        if random.random() < 0.45:
            return Operation("send", [["send", random.choice(KEYS), next(messages)]])
        return Operation("poll", [["poll"]]) if random.random() < 0.8 else Operation("commit")

    def final_generator(self, test: Test) -> Source:
        drains = gen.concat(*(gen.until_ok(gen.repeat(Operation("drain", key))) for key in KEYS))
        return gen.on_threads(range(len(test.options.client_nodes)).__contains__, gen.each_thread(drains))

    def make_probe_operation(self) -> Operation:
        return Operation("ping")

    def get_blocking_seconds(self, operation: Operation) -> float:
        return _RETRY_SECONDS

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        client = await test.open_system_client(cluster, node, *self._methods)
        # The harness's own timeout would not record what a transaction has polled.
        return GroupClient(client, 0.9 * test.operation_timeout)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return *self._list_write_requirements(), GroupCatchesUp(KEYS, test.concurrency, _REBALANCE_SECONDS)

    def _list_write_requirements(self) -> Sequence[Requirement]:
        return (
            OperationsRecover(["send"], _classify_write),
            # A member may get no partition, so some nodes commit nothing.
            OperationsRecover(["commit"], _classify_destination, _REBALANCE_SECONDS, on_every_node=False),
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return KafkaChecker(self._delivery), *build_common_checkers(test, _RETRY_SECONDS)


class KafkaTransactions(KafkaGroups):
    """A workload whose transactions consume messages and send others. It checks that each is atomic, that
    none is seen before its commit, and that the group processes no message twice."""

    name = "kafka-txn"
    rate = 30.0
    hunt_weight = 2.0
    _methods = (*KafkaGroups._methods, "begin_log_transaction", "end_log_transaction")
    _delivery = "exactly-once"
    profile = WorkloadProfile(
        functions=("txn", "leave", "drain", "ping"),
        activity="send unique messages to partitions, and poll them in transactions",
    )

    def _list_write_requirements(self) -> Sequence[Requirement]:
        return (OperationsRecover(["txn"], _classify_write),)

    def _draw_operation(self, random: Random, messages: Iterator[int]) -> Operation:
        keys = [*random.sample(KEYS, 2), *random.choices(KEYS, k=random.randrange(2))]
        steps: list[list[Any]] = [["send", key, next(messages)] for key in keys]
        steps.insert(random.randint(0, len(steps)), ["poll"])
        return Operation("txn", steps + [["abort"]] * (random.random() < _ABORT_SHARE))


class GroupClient:
    """The client of both workloads. `timeout` is the limit of a transaction, in seconds."""

    def __init__(self, client: Any, timeout: float) -> None:
        self._client: TransactionalStreaming = client
        self._timeout = timeout
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "send" | "poll":
                return [await self._perform_step(*operation.value)]
            case "txn":
                return await self._perform_transaction(operation.value)
            case "drain":
                return [["poll", {operation.value: await self._client.read_to_end(operation.value)}]]
            case "commit":
                return await self._client.commit_positions()
            case "leave":
                await self._client.leave_group()
            case "ping":
                await self._client.poll(KEYS[0], 0)
            case _:
                raise ValueError(f"no such operation on a log: {operation.f}")
        return None

    async def _perform_step(self, step: Sequence[Any]) -> list[Any]:
        if step[0] == "poll":
            return ["poll", dict(await self._client.poll_group())]
        _, key, message = step
        return ["send", key, [await self._client.send(key, message), message]]

    async def _perform_transaction(self, steps: Sequence[Sequence[Any]]) -> list[list[Any]]:
        should_commit, may_have_committed = steps[-1][0] != "abort", False
        results, pause = [], _OPEN_SECONDS
        try:
            async with asyncio.timeout(self._timeout):
                await self._client.begin_log_transaction()
                for step in steps if should_commit else steps[:-1]:
                    results.append(await self._perform_step(step))
                    if step[0] == "poll":
                        await self._client.commit_positions()
                    else:
                        await asyncio.sleep(pause)
                        pause = 0
                may_have_committed = should_commit
                await self._client.end_log_transaction(should_commit)
        except (Refused, Indeterminate, TimeoutError) as error:
            code, status = get_code_and_status(error)
            if isinstance(error, TimeoutError):
                code = ErrorCode.TIMEOUT
            why = str(error) or "no response in time"
            if may_have_committed:
                raise Indeterminate(why, received=results, code=code, status=status) from error
            raise Disconnected(f"no commit was requested: {why}", status=status) from error
        return results if should_commit else [*results, ["abort"]]


def _is_abort(op: Op) -> bool:
    return op.f == "txn" and op.type != "info" and op.value[-1][0] == "abort"


def _classify_write(op: Op) -> str | None:
    return op.f if op.f in ("send", "txn") and not _is_abort(op) else None


def _classify_destination(op: Op) -> str | None:
    """Tell the logs apart. Ignore a commit without positions, which succeeds even if no broker runs."""
    if op.f == "send" and isinstance(op.value, list):
        return f"send to log {op.value[0][1]}"
    return op.f if op.f == "commit" and op.value != 0 else None
