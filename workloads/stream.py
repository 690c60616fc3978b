"""A replicated stream that is kept and read to its end, so that a loss is certain.

Clients publish bursts of messages, with all of a burst in flight at once. A client keeps its connection when
acknowledgements do not come, as long-lived publishers do: some go on publishing, and some back off. At the
end one client of each node reads the whole stream, and every client checks that its connection still works.

`checkers.streams` describes the operations.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.streams import PublisherRecoveryChecker, StreamContentsChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import Indeterminate, Refused, Unanswered
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.publishing import Publishing
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers

BURSTS = {1: 0.5, 4: 0.3, 16: 0.15, 64: 0.05}
"""The share of publishes with each number of messages."""
PROBE_SHARE = 0.05
BACKOFF = (0, 0, 0, 0, None, 1)
"""What a thread that backs off does in turn: a publish of so many messages, or a probe (None)."""
WAIT_SECONDS = 0.5
"""How long a publish waits for acknowledgements. A later publish reports those that come later."""
FLUSH_SECONDS = 2.0
"""How long a flush waits for its first message. It may then wait half as long for two more."""
STALL_SECONDS = 12.0
"""How long a connection may go without acknowledgements once the system has recovered. This is the harness's
allowance: systems document no bound."""
CONTROLS = 2
"""How many new connections must work while the old one does not. On a busy machine, one could be lucky."""


class Stream(Workload):
    """A workload that publishes messages to a replicated stream. It checks that every replica has every
    acknowledged message, once and in order."""

    name = "stream"
    detects = ("lost write",)
    rate = 150.0
    models = frozenset({"exactly-once", "at-least-once", "at-least-once,consumed"})
    """The default is "exactly-once". With "consumed" a read removes messages, so only one client reads."""
    profile = WorkloadProfile(
        functions=("publish", "flush", "exists", "read"),
        activity="publish unique numbers to one stream, which is read to its end on every node",
        guarantee="The stream has each acknowledged message, in order",
    )

    def generator(self, test: Test) -> Source:
        return PublishGenerator((0,) * test.concurrency)

    def final_generator(self, test: Test) -> Source:
        return gen.each_thread(
            FinalPhaseGenerator(
                readers=1 if "consumed" in _list_promised_guarantees(test) else len(test.nodes)
            )
        )

    def make_probe_operation(self) -> Operation:
        return Operation("exists")

    def get_blocking_seconds(self, operation: Operation) -> float:
        return WAIT_SECONDS if operation.f in ("publish", "exists") else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        connect = partial(test.open_system_client, cluster, node, "publish", "has_stream", "read_stream")
        return StreamClient(await connect(), connect)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(
            ["publish"], _classify_operation, grace_seconds=STALL_SECONDS, on_every_node=False
        ), WritesAreSeen(_list_accesses, after_heal=False)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        model = _list_promised_guarantees(test)
        contents = StreamContentsChecker(
            may_duplicate="at-least-once" in model, is_consumed="consumed" in model
        )
        return contents, PublisherRecoveryChecker(), *build_common_checkers(test)


def _list_promised_guarantees(test: RunView) -> list[str]:
    return ((test.promise and test.promise.model) or "exactly-once").split(",")


class PublishGenerator(msgspec.Struct, frozen=True):
    """An endless generator that publishes bursts of new messages, and sometimes asks whether the stream
    exists.

    If a thread publishes a single message and gets no acknowledgement, the thread backs off: it sends very
    little until an acknowledgement arrives. More traffic could make the system repair a stalled connection,
    which would hide the stall from the checker.
    """

    backoffs: tuple[int, ...]
    """By thread, the number of operations since it began to back off; 0 if it has not."""
    sent: int = 0

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        thread, random = process % context.concurrency, context.random
        following = self
        if backoff := self.backoffs[thread]:
            size, following = (
                BACKOFF[(backoff - 1) % len(BACKOFF)],
                self._copy_with_backoff(thread, backoff + 1),
            )
        elif random.random() < PROBE_SHARE:
            size = None
        else:
            (size,) = random.choices(list(BURSTS), list(BURSTS.values()))
        if size is None:
            return Operation("exists", None, None, process, context.time), following
        messages = list(range(self.sent + 1, self.sent + size + 1))
        publish = Operation("publish", messages, None, process, context.time)
        return publish, replace(following, sent=self.sent + size)

    def update(self, context: Context, event: Op) -> Generator:
        if event.f != "publish" or event.type == "invoke" or not isinstance(event.process, int):
            return self
        thread = event.process % context.concurrency
        if thread >= len(self.backoffs):
            return self
        if event.type != "info":
            return self._copy_with_backoff(thread, 0) if self.backoffs[thread] else self
        return (
            self._copy_with_backoff(thread, 1)
            if len(event.value) == 1 and not self.backoffs[thread]
            else self
        )

    def _copy_with_backoff(self, thread: int, backoff: int) -> PublishGenerator:
        return replace(self, backoffs=(*self.backoffs[:thread], backoff, *self.backoffs[thread + 1 :]))


class FinalPhaseGenerator(msgspec.Struct, frozen=True):
    """The generator of one thread's operations in the final phase of the `stream` workload.

    The first `readers` threads read the whole stream. The other threads only ask whether the stream exists.
    If it exists, every thread then publishes a few more messages (the operation `flush`), to test that its
    connection still gets acknowledgements.
    """

    readers: int
    may_flush: bool = False
    is_done: bool = False
    attempts: int = 0

    def op(self, context: Context) -> Step:
        if self.is_done:
            return None
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        thread = process % context.concurrency
        if not self.may_flush:
            f = "read" if thread < self.readers else "exists"
            return Operation(f, None, None, process, context.time), self
        messages = [f"final-{thread}-{self.attempts}-{number}" for number in range(3)]
        flush = Operation("flush", messages, None, process, context.time)
        return flush, replace(self, attempts=self.attempts + 1)

    def update(self, context: Context, event: Op) -> Generator:
        if event.type != "ok":
            return self
        if event.f == "flush" or not event.value:
            return replace(self, is_done=True)
        return replace(self, may_flush=event.f == "exists" or event.value["last"])


class StreamClient:
    """The client of the `stream` workload. It executes operations with the system's `Publishing` client.

    `connect` opens a second connection, to test whether the first one has stalled.
    """

    def __init__(self, client: Any, connect: Callable[[], Awaitable[Any]]) -> None:
        self._client = client
        self._connect = connect
        self._is_reading = False
        self._flushing_since: float | None = None
        self._controls = 0
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "publish":
                return _build_publish_result(
                    await _publish_messages(self._client, operation.value, WAIT_SECONDS)
                )
            case "flush":
                return await self._check_connection_for_stall(*operation.value)
            case "exists":
                try:
                    return await self._client.has_stream()
                except Indeterminate as error:
                    raise Unanswered(str(error)) from error
            case "read":
                return await self._read_next_batch()
        raise ValueError(f"no such operation on a stream: {operation.f}")

    async def _read_next_batch(self) -> dict[str, Any] | None:
        is_first, self._is_reading = not self._is_reading, False  # an error restarts the read
        part = await self._client.read_stream(restart=is_first)
        if part is None:
            return None
        records, is_last = part
        self._is_reading = not is_last
        return {"first": is_first, "last": is_last, "records": [list(one) for one in records]}

    async def _check_connection_for_stall(self, first: str, control: str, last: str) -> dict[str, Any]:
        """Publish the message `first`, to test whether this client's connection still gets acknowledgements.

        If `first` is not acknowledged, and the first call of this method was at least STALL_SECONDS ago,
        compare with a new connection: publish the message `control` on the new connection, and then the
        message `last` on the old one. If only the new connection gets an acknowledgement, in CONTROLS calls,
        the result reports the old connection as "stalled".
        """
        now = asyncio.get_running_loop().time()
        if self._flushing_since is None:
            self._flushing_since = now
        acknowledged = await _publish_messages(self._client, [first], FLUSH_SECONDS)
        if acknowledged or now - self._flushing_since < STALL_SECONDS:
            return _build_publish_result(acknowledged)
        try:
            other = await self._connect()
            try:
                on_other = await _publish_messages(other, [control], FLUSH_SECONDS / 2)
            finally:
                await other.close()
            # The system may have recovered between the two publishes, so the old connection gets another try.
            on_own = await _publish_messages(self._client, [last], FLUSH_SECONDS / 2)
        except Refused as error:  # the first message has been sent
            raise Indeterminate(str(error)) from error
        if on_other and not on_own:
            self._controls += 1
            if self._controls < CONTROLS:
                raise Unanswered("only a new connection got an acknowledgement")
            return {"acknowledged": on_other, "stalled": round(now - self._flushing_since, 1)}
        return _build_publish_result(on_other + on_own)


async def _publish_messages(client: Publishing, messages: Sequence[Any], wait: float) -> list[list[Any]]:
    return [list(record) for record in await client.publish(messages, wait)]


def _build_publish_result(acknowledged: list[list[Any]]) -> dict[str, Any]:
    """Return the result of a publish or a flush. Raises Unanswered if no message was acknowledged."""
    if not acknowledged:
        raise Unanswered("no message was acknowledged")
    return {"acknowledged": acknowledged}


def _classify_operation(op: Op) -> str:
    return "publish" if op.f == "flush" else op.f


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "publish":
        yield "w", op.key, [message for _, message in op.value["acknowledged"]]
    elif op.f == "read" and op.value:
        yield "r", op.key, [message for _, message in op.value["records"]]
