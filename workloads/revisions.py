"""Event streams with revisions: half of the clients write, read and compact, and the other half watch.

A write puts or deletes one key, several at once, or all with a prefix. A read is of the present or of a past
revision, and may have a limit. A watch covers a key or a prefix. It starts at the present, in the past, in
the future, at the edge of the compacted history, or where the thread's last watch ended. Some watchers are
slow, and some request progress notifications.

The mix of these features is drawn again every few seconds. Some runs write steadily. The others write in
bursts, each followed by a compaction and a pause, because further writes can repair what a crash has damaged.

`checkers.versions.revisions` describes the operations.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.versions.revisions import Revisions as RevisionsChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import NOT_SENT, RangeOperations, Refused, Revisioned
from splitbrain.harness.test import SINGLE_KEYS, Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, ClusterOfExistingNodes, SetupError
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._freshness import may_read_from_stale_replica
from splitbrain.workloads._settled import read_after_staleness_bound

ROOT = "rev/"
PREFIXES = (ROOT, f"{ROOT}a/", f"{ROOT}b/")
KEYS = tuple(f"{prefix}{number}" for prefix in PREFIXES[1:] for number in range(4))

EPOCH_SECONDS = 3.0
"""How long one mix of features lasts."""
SHARES = {"write": 0.7, "clear": 0.04, "read": 0.12, "read past": 0.12, "compact": 0.02}
DELETE_SHARES = (0.1, 0.35, 0.6)
KEYS_PER_WRITE = {1: 0.7, 2: 0.2, 4: 0.05, 8: 0.05}
LIMIT_SHARE = 0.25
BURSTY_SHARE = 0.5
"""The share of runs that write in bursts."""
WRITES_PER_BURST = (1, 2, 2, 4, 4, 8, 30)
FINAL_CLEAR_SHARE = 0.5
"""The share of bursts that end by deleting a prefix. The compaction then leaves no key at the newest
revision, which is an edge case for watches and for recovery."""
SETTLE_SECONDS = 0.03
"""The time from a burst's last write to its compaction, in which the newest revision becomes known."""
QUIET_SECONDS = (0.15, 0.7)
"""The shortest and longest pause after a burst."""
STARTS = {"resume": 0.3, "present": 0.15, "past": 0.2, "edge": 0.2, "future": 0.15}
FUTURE_MAX = (5, 50, 50, 5000)
"""A watch starts ahead of the store by up to one of these numbers of revisions."""
FUTURE_POLLS_MAX = 80
"""A watch of the future lasts for one poll per revision that it is ahead, up to this many."""
POLLS_PER_WATCH = {3: 0.6, 15: 0.35, 150: 0.05}
SLOW_SHARE = 0.1
PAUSE_SECONDS_MAX = 0.3
"""How long a slow watcher stops reading before a poll."""
PROGRESS_SHARES = (0.0, 0.1, 0.5)
"""Each watch asks for progress before one of these shares of its polls."""
WAIT_SECONDS = 0.05
"""How long a poll waits for a notification."""
NOTHING_ARRIVED = "no notification arrived"
"""The error of an empty poll. It is not `ok`, because that would count as proof that the node serves."""
_EMPTY_POLL = "empty-poll"

_T = TypeVar("_T")


class Revisions(Workload):
    """A workload for stores with revisions, such as etcd.

    It checks that watches deliver every change once and in order, and that reads return the state at their
    revision.
    """

    name = "revisions"
    detects = ("lost write",)
    writes_steadily = False
    hunt_weight = 3  # reads and writes, the history of revisions, and watches
    rate = 300.0
    models = SINGLE_KEYS | {f"{model},dense" for model in SINGLE_KEYS}
    removes_data = True
    profile = WorkloadProfile(
        functions=("write", "read", "compact", "watch", "poll"),
        activity="write, read and compact keys, while others watch them",
    )

    def generator(self, test: Test) -> Source:
        random = test.make_random_generator("revisions")
        return RevisionGenerator(
            (WatcherState(),) * test.concurrency,
            mixes=tuple(_draw_operation_mix(random) for _ in range(int(test.time_limit / EPOCH_SECONDS) + 1)),
            burst=WriteBurstState(WRITES_PER_BURST[-1]) if random.random() < BURSTY_SHARE else None,
            rotates=test.concurrency < 2 * len(test.nodes),
        )

    def final_generator(self, test: Test) -> Source:
        return read_after_staleness_bound(test, gen.until_ok(gen.repeat(self.make_probe_operation())))

    def make_probe_operation(self) -> Operation:
        return Operation("read", key=ROOT)

    def get_blocking_seconds(self, operation: Operation) -> float:
        return float(operation.value["pause"]) + WAIT_SECONDS if operation.f == "poll" else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        if isinstance(cluster, ClusterOfExistingNodes):
            raise SetupError(
                "the workload revisions compacts the whole store, which would discard the history of your "
                "own keys: run it on nodes that splitbrain starts"
            )
        methods = (
            "write_at_new_revision",
            "read_at",
            "compact",
            "subscribe",
            "request_progress",
            "receive_notifications",
        )
        return RevisionsClient(await test.open_system_client(cluster, node, *methods))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(["write"], _classify_operation), WritesAreSeen(_list_accesses)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        model = (test.promise and test.promise.model) or "linearizable"
        is_fresh = model.startswith("linearizable") and not may_read_from_stale_replica(test)
        return RevisionsChecker(is_fresh, dense=model.endswith(",dense")), *build_common_checkers(test)


class RevisionsClient:
    """The client of the `revisions` workload. It executes each operation by calling the system's client."""

    def __init__(self, client: Any) -> None:
        self._client: Revisioned = client
        self._ranges: RangeOperations | None = client if hasattr(client, "read_page") else None
        self._is_watching = False
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        key, value = str(operation.key), operation.value
        match operation.f:
            case "write":
                if operation.key is not None and self._ranges is not None:
                    revision, changed = await self._ranges.delete_prefix(key)
                else:
                    revision, changed = await self._client.write_at_new_revision(value)
                return {"revision": revision, "changed": list(changed)}
            case "read":
                return await self._read_prefix(key, value)
            case "compact":
                await self._client.compact(value)
                return value
            case "watch":
                self._is_watching = False
                revision = await self._client.subscribe(key, value["prefix"], value["start"])
                self._is_watching = True
                return revision
            case "poll":
                return await self._poll_notifications(value["pause"], request_progress=value["progress"])
        raise ValueError(f"no such operation on a store with revisions: {operation.f}")

    async def _read_prefix(self, prefix: str, argument: Any) -> dict[str, Any]:
        counted = {}
        if not isinstance(argument, Mapping):
            revision, items = await self._client.read_at(prefix, argument)
        elif self._ranges is not None:
            page = await self._ranges.read_page(prefix, argument["revision"], argument["limit"])
            revision, items, counted["count"] = page
        else:
            revision, items = await self._client.read_at(prefix, argument["revision"])
            items = dict(sorted(items.items())[: argument["limit"]])
        return {"revision": revision, "items": {key: list(item) for key, item in items.items()}, **counted}

    async def _poll_notifications(self, pause: float, *, request_progress: bool) -> list[Mapping[str, Any]]:
        if not self._is_watching:
            raise Refused(f"{NOT_SENT}: this client has no watch", code=ErrorCode.NOT_SENT)
        # An error may lose notifications, and the next poll would then look like a gap.
        self._is_watching = False
        if request_progress:
            await self._client.request_progress()
        await asyncio.sleep(pause)
        notifications = list(await self._client.receive_notifications(WAIT_SECONDS))
        self._is_watching = not any("oldest" in one for one in notifications)
        if not notifications:
            raise Refused(NOTHING_ARRIVED, code=_EMPTY_POLL)
        return notifications


class WatcherState(msgspec.Struct, frozen=True):
    """The generator's state for one watching thread: the key that it watches, and how far it has read."""

    key: str = ROOT
    is_prefix: bool = True
    position: int | None = None
    """The revision from which to resume."""
    polls_left: int = 0
    is_slow: bool = False
    progress_share: float = 0.0


class OperationMix(msgspec.Struct, frozen=True):
    """The relative frequencies of the workload's operations. The generator switches to another mix every
    EPOCH_SECONDS.

    Each mix omits some kinds of operation at random, because one kind can hide the bugs that another would
    trigger (swarm testing).
    """

    shares: Mapping[str, float] = msgspec.field(default_factory=lambda: SHARES)
    delete_share: float = DELETE_SHARES[1]


class WriteBurstState(msgspec.Struct, frozen=True):
    """The generator's state in a run that alternates bursts of writes with periods without writes.

    Times are in nanoseconds since the run began.
    """

    writes_left: int
    compact_at: int | None = None
    quiet_until: int = 0


class RevisionGenerator(msgspec.Struct, frozen=True):
    """An endless generator in which half of the threads watch keys, and the others write, read and
    compact."""

    watchers: tuple[WatcherState, ...]
    """By thread."""
    mixes: tuple[OperationMix, ...] = (OperationMix(),)
    """By epoch, repeating."""
    burst: WriteBurstState | None = None
    """None if the run writes steadily."""
    rotates: bool = False
    """Whether threads change roles with each epoch, because a node has too few to fill both."""
    writes: int = 0
    latest: int = 1
    """The revision in the last response to a write or read."""
    oldest: int = 1
    """The revision of the compaction that was acknowledged last."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        thread, epoch = process % context.concurrency, context.time // gen.nanoseconds(EPOCH_SECONDS)
        place = (thread + epoch * self.rotates) % context.concurrency
        if 2 * place < context.concurrency:
            operation, burst = self._draw_non_watch_operation(context, self.mixes[epoch % len(self.mixes)])
            following = replace(self, writes=self.writes + 1, burst=burst)
        else:
            operation, watcher = self._draw_watch_operation(context.random, self.watchers[thread])
            following = self._copy_with_watcher(thread, watcher)
        return Operation(operation.f, operation.value, operation.key, process, context.time), following

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "invoke" or not isinstance(event.process, int):
            return self
        if event.type == "ok" and event.f in ("write", "read"):
            return replace(self, latest=event.value["revision"])
        if event.type == "ok" and event.f == "compact":
            return replace(self, oldest=event.value)
        thread = event.process % context.concurrency
        is_late = event.type != "info" and not context.is_free(event.process)
        if event.f not in ("watch", "poll") or is_late or thread >= len(self.watchers):
            return self
        return self._copy_with_watcher(thread, _compute_next_watcher_state(self.watchers[thread], event))

    def _copy_with_watcher(self, thread: int, watcher: WatcherState) -> RevisionGenerator:
        return replace(self, watchers=(*self.watchers[:thread], watcher, *self.watchers[thread + 1 :]))

    def _draw_non_watch_operation(
        self, context: Context, mix: OperationMix
    ) -> tuple[Operation, WriteBurstState | None]:
        """Return the next write, read or compaction, and the updated burst state (None if the run does not
        write in bursts)."""
        random, burst, now = context.random, self.burst, context.time
        if burst is not None and burst.compact_at is not None and now >= burst.compact_at:
            return Operation("compact", self.latest), replace(burst, compact_at=None)
        if burst is not None and now < burst.quiet_until:
            return self._draw_operation_of_kind(random, random.choice(("read", "read past")), mix), burst
        operation = self._draw_operation_of_kind(random, _draw_weighted_choice(random, mix.shares), mix)
        if burst is None or operation.f != "write":
            return operation, burst
        if burst.writes_left > 1:
            return operation, replace(burst, writes_left=burst.writes_left - 1)
        if "clear" in mix.shares and random.random() < FINAL_CLEAR_SHARE:
            operation = self._draw_operation_of_kind(random, "clear", mix)
        compact_at = now + gen.nanoseconds(SETTLE_SECONDS) if "compact" in mix.shares else None
        quiet_until = now + gen.nanoseconds(random.uniform(*QUIET_SECONDS))
        return operation, WriteBurstState(random.choice(WRITES_PER_BURST), compact_at, quiet_until)

    def _draw_operation_of_kind(self, random: Random, kind: str, mix: OperationMix) -> Operation:
        prefix = random.choice(PREFIXES)
        match kind:
            case "write":
                keys = random.sample(KEYS, _draw_weighted_choice(random, KEYS_PER_WRITE))
                values = {key: None if random.random() < mix.delete_share else self.writes for key in keys}
                return Operation("write", values)
            case "clear":  # its value lists the keys, so that it is an ordinary write to the checker
                return Operation("write", {key: None for key in KEYS if key.startswith(prefix)}, prefix)
            case "compact":
                return Operation("compact", random.choice((self.latest, self._draw_past_revision(random))))
        revision = None
        if kind == "read past":
            revision = (
                self._draw_revision_near_compaction(random)
                if random.random() < 0.2
                else self._draw_past_revision(random)
            )
        if random.random() < LIMIT_SHARE:
            return Operation("read", {"revision": revision, "limit": random.randint(1, 4)}, prefix)
        return Operation("read", revision, prefix)

    def _draw_watch_operation(self, random: Random, watcher: WatcherState) -> tuple[Operation, WatcherState]:
        if watcher.polls_left:
            pause = round(random.uniform(0, PAUSE_SECONDS_MAX), 3) if watcher.is_slow else 0.0
            asked = {"pause": pause, "progress": random.random() < watcher.progress_share}
            return Operation("poll", asked, watcher.key), replace(watcher, polls_left=watcher.polls_left - 1)
        is_prefix = random.random() < 0.75
        key = random.choice(PREFIXES if is_prefix else KEYS)
        start: int | None = None
        match _draw_weighted_choice(random, STARTS):
            case "resume":
                key, is_prefix = watcher.key, watcher.is_prefix
                start = watcher.position and min(watcher.position, self.latest + 1)
            case "past":
                start = self._draw_past_revision(random)
            case "edge":
                start = self._draw_revision_near_compaction(random)
            case "future":
                start = self.latest + random.randint(1, random.choice(FUTURE_MAX))
        polls, is_slow = _draw_weighted_choice(random, POLLS_PER_WATCH), random.random() < SLOW_SHARE
        if start is not None:
            polls = max(polls, min(start - self.latest, FUTURE_POLLS_MAX))
        watcher = WatcherState(key, is_prefix, start, polls, is_slow, random.choice(PROGRESS_SHARES))
        return Operation("watch", {"prefix": is_prefix, "start": start}, key), watcher

    def _draw_past_revision(self, random: Random) -> int:
        return random.randint(min(self.oldest, self.latest), self.latest)

    def _draw_revision_near_compaction(self, random: Random) -> int:
        return max(1, self.oldest + random.choice((-1, 0, 0, 1)))


def _draw_operation_mix(random: Random) -> OperationMix:
    optional = ("clear", "read past", "compact")
    shares = {kind: share for kind, share in SHARES.items() if kind not in optional or random.random() < 0.75}
    return OperationMix(shares, random.choice(DELETE_SHARES))


def _compute_next_watcher_state(watcher: WatcherState, event: Op) -> WatcherState:
    """Return a copy of `watcher` that is updated for `event`, the completion of a watch or poll operation.

    This updates the revision from which to resume, and the number of polls left.
    """
    if event.type != "ok":
        return watcher if event.code == _EMPTY_POLL else replace(watcher, polls_left=0)
    if event.f == "watch":
        return replace(watcher, position=watcher.position or event.value + 1)
    for notification in event.value:
        if "oldest" in notification:
            return replace(watcher, position=notification["oldest"], polls_left=0)
        revisions = [one[0] for one in notification.get("events", ())] or [notification.get("progress", 0)]
        watcher = replace(watcher, position=max(watcher.position or 0, max(revisions) + 1))
    return watcher


def _draw_weighted_choice(random: Random, shares: Mapping[_T, float]) -> _T:
    return random.choices(list(shares), list(shares.values()))[0]


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "write":
        yield from (("w", key, [op.value["revision"]]) for key in op.value["changed"])
        if op.value["changed"]:
            yield "w", ROOT, [op.value["revision"]]
    elif op.f == "read":
        yield "r", ROOT, [op.value["revision"]]  # a node that is behind may have none of the keys
        yield from (("r", key, [revision]) for key, (_, revision) in op.value["items"].items())
    elif op.f == "poll":
        yield from (("r", event[1], [event[0]]) for one in op.value for event in one.get("events", ()))


def _classify_operation(op: Op) -> str | None:
    return None if op.code == _EMPTY_POLL else op.f  # a quiet key has many of those in a row
