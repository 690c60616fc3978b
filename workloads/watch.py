"""Blocking queries: half of the clients wait for changes, and the other half write.

Each waiting client watches one key, from the last index that it saw. If the index goes back, it restarts from
0, as Consul's documentation requires. The keys are written at different rates. One is written rarely, but
then twice in a row. The second write races with the watchers that the first one woke, and if they miss it, no
later write wakes them.

The writers also read. A store that has lost data repeats its indices, and answers no waiting client until it
has passed that client's index again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access
from splitbrain.checkers.versions.watch import Watch as WatchChecker
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op, VersionedValue
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import KV, Watching
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._freshness import list_servers_with_monotonic_reads, must_reads_be_fresh
from splitbrain.workloads._requirements import require_visible_writes

WAIT = 2.0
"""Seconds that a watch waits for a change."""
WAKE = 1.5
"""The most seconds from a change to the watch's response, in a healthy cluster."""
PACES = (0.7, 0.28, 0.02)
"""The share of the writes that goes to each key. The last key's writes come in pairs."""
READ_INTERVAL = 3
"""The writers read one of the keys after so many writes."""


class Watch(Workload):
    """A workload that checks that blocking queries miss no change, and that their index never decreases."""

    name = "watch"
    rate = 60.0
    profile = WorkloadProfile(
        functions=("watch", "write", "read"),
        activity="write keys, while others wait for changes with blocking queries",
    )

    def generator(self, test: Test) -> Source:
        return WatchGenerator((0,) * test.concurrency)

    def make_probe_operation(self) -> Operation:
        return Operation("watch", {"index": 0, "wait": 0.0}, "w0")

    def get_blocking_seconds(self, operation: Operation) -> float:
        return float(operation.value["wait"]) if operation.f == "watch" else 0.0

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Delays are checked again once the cluster has had time to recover. Allow a few waits after that.
        return test.system.get_max_recovery_seconds(test.options) + 2 * WAIT

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return WatchClient(await test.open_system_client(cluster, node, "watch", "write"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return require_visible_writes(test, "write", _list_accesses)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        bound = test.declared.recovery_seconds
        return (
            WatchChecker(
                WAKE, bound, fresh=must_reads_be_fresh(test), nodes=list_servers_with_monotonic_reads(test)
            ),
            *build_common_checkers(test, WAIT),
        )


class WatchClient:
    """The client of the `watch` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: Any) -> None:
        self._kv: KV = kv
        self._watching: Watching = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        if operation.f == "write":
            await self._kv.write(key, operation.value)
            return operation.value
        if operation.f == "read":
            value, index = await self._watching.watch(key, 0, 0.0)
            return VersionedValue(value, index if value is not None else 0)
        if operation.f != "watch":
            raise ValueError(f"no such operation on a watched register: {operation.f}")
        asked = operation.value
        value, index = await self._watching.watch(key, asked["index"], asked["wait"])
        return {"index": index, "value": value}

    async def close(self) -> None:
        await self._kv.close()


class WatchGenerator(msgspec.Struct, frozen=True):
    """An endless generator in which half of the threads watch keys, and the others write and read them.

    The watchers are the threads with the higher numbers.
    """

    seen: tuple[int, ...]
    """The last index that each thread saw, or 0."""
    values: int = 0
    """How many values have been written."""
    again: bool = False
    """Whether the second write of a pair is due."""
    reads: int = 0

    def op(self, context: Context) -> Step:
        # Prefer watchers: the writers are fast, and would starve them.
        some = context.restrict_to_threads(_compute_watcher_thread_mask(context)).choose_free_process()
        if some is None:
            some = context.choose_free_process()
        if not isinstance(some, int):
            return PENDING
        thread = some % context.concurrency
        if context.get_thread_bit(thread) & _compute_watcher_thread_mask(context):
            asked = {"index": self.seen[thread], "wait": WAIT}
            return Operation("watch", asked, f"w{thread % len(PACES)}", some, context.time), self
        if self.reads < self.values // READ_INTERVAL and not self.again:
            read = Operation("read", None, f"w{self.reads % len(PACES)}", some, context.time)
            return read, msgspec.structs.replace(self, reads=self.reads + 1)
        value, seldom = self.values + 1, len(PACES) - 1
        number = seldom if self.again else context.random.choices(range(len(PACES)), PACES)[0]
        again = number == seldom and not self.again
        write = Operation("write", value, f"w{number}", some, context.time)
        return write, msgspec.structs.replace(self, values=value, again=again)

    def update(self, context: Context, event: Op) -> Generator:
        if event.f != "watch" or event.type != "ok" or not isinstance(event.process, int):
            return self
        if not context.is_free(event.process):
            return self  # a late response: the thread has continued without it
        thread = event.process % context.concurrency
        shown = event.value["index"]
        seen = shown if shown >= self.seen[thread] else 0
        all_seen = (*self.seen[:thread], seen, *self.seen[thread + 1 :])
        return msgspec.structs.replace(self, seen=all_seen)


def _compute_watcher_thread_mask(context: Context) -> int:
    """Return the bit mask of the threads that watch keys, which are the upper half of the client threads."""
    half = context.concurrency // 2
    return context.client_mask >> half << half


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "write":
        yield "w", op.key, [op.value]
    elif op.f == "watch":
        yield "r", op.key, [op.value["value"]]
