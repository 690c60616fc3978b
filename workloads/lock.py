"""Locks with fencing tokens.

A client acquires one of a few locks, writes a few times under its protection, and releases it. A client that
is cut off or slow may lose its lock without knowing, so overlapping holds are counted but allowed. The check
is that each holder gets a greater token than all earlier ones, and that a holder's write is refused once a
greater token has been used.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from functools import partial
from operator import attrgetter, eq
from typing import Any, Literal

import msgspec

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Collector, Finding, ObservedRun, Progress, Requirement
from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Disconnected, Refused
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers

KEYS = 5
USES_MAX = 4
"""The most writes during one hold of a lock."""
SLOW, SLOW_NS = 3, 5_000_000_000
"""One holder in `SLOW` stalls for `SLOW_NS` before its first write, as in a long garbage collection. That is
longer than a session's TTL."""
_WATCH_SECONDS = 6.0
"""For how long every run watches the locks after the last fault. A holder that stalls keeps its lock almost
as long."""
_LATE_SERVICE_SECONDS = 10.0
"""How much longer than the recovery's deadline a run waits for a lock. The checker counts that deadline from
the first success after the heal."""
_EXPIRY_SECONDS = 1.0
"""How late a system may notice that a lease has ended."""
READS = 0.2
"""The share of reads among the operations of clients without a lock. Reads show that a node serves, even
while other clients hold all locks."""
TRIES = 12
"""The number of final operations of each client: enough to acquire, use and release a lock."""
NEVER_LATE_SECONDS = 3600.0
"""A wait that is longer than any operation's timeout."""
PRIVATE_KEY = "last"
"""The start of the locks that only one client asks for, in the final phase."""
_PERIOD_NS = 2_000_000_000
"""The least time for which clients compete for the same newer locks. A cut-off node may fail a hundred
acquires a second, and a lock that only one client asks for cannot have two holders."""


class Lock(Workload):
    """A workload that checks locks with fencing tokens: tokens must increase, and a write with an outdated
    token must be refused."""

    name = "lock"
    detects = ("two holders",)
    profile = WorkloadProfile(
        functions=("acquire", "release", "use", "read"),
        activity="compete for a lock, hold it briefly, and release it",
        guarantee="A lock has at most one holder",
    )

    def generator(self, test: Test) -> Source:
        return LockGenerator(adds_keys=_get_free_seconds(test) > _WATCH_SECONDS)

    def final_generator(self, test: Test) -> Source:
        """Make each client acquire, use and release a private lock once.

        Faults may have kept a client from doing so earlier in the run.
        """
        own = [
            gen.limit(TRIES, LockGenerator(own=f"{PRIVATE_KEY}{thread}"))
            for thread in range(test.final_thread_count)
        ]
        return gen.any_of(*(gen.on_threads(partial(eq, thread), one) for thread, one in enumerate(own)))

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to see that the locks of silent clients are released.
        return _get_wait_seconds(test) + 2.0

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return LockClient(
            await test.open_system_client(cluster, node, "acquire", "write_under_lock", "release", "read")
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        requirements = [
            OperationsRecover(["acquire"], grace_seconds=_get_wait_seconds(test), on_every_node=False),
            _NewLockIsUsable(),
        ]
        return [*requirements, _LocksAreFreed()] if _get_lease(test) is None else requirements

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return _build_checker(test, fencing=True), *build_common_checkers(test)


class Mutex(Lock):
    """A workload that checks strict mutual exclusion: two clients must never hold a lock at the same time.

    Many users expect this of a lock, even without fencing tokens. But a client that is cut off, or paused for
    longer than its lease, still believes that it holds the lock while another client acquires it.
    """

    name = "mutex"
    profile = WorkloadProfile(
        functions=("acquire", "release", "use", "read"),
        activity="compete for a lock, hold it briefly, and release it",
        guarantee="A lock has at most one holder",
    )

    def get_blocking_seconds(self, operation: Operation) -> float:
        # The run closes a client whose response is late. Its lock would end, but the history would show no
        # release.
        return NEVER_LATE_SECONDS if operation.f in ("acquire", "use") else 0.0

    def checkers(self, test: RunView) -> Sequence[Checker]:
        # A system that allows two holders must still free the lock of a silent client.
        allows_overlap = test.promise is not None and not test.promise.given
        return _build_checker(test, requires_expiry=allows_overlap), *build_common_checkers(test)


class _NewLockIsUsable(Requirement):
    """The requirement that some client could write under its private lock, if any has tried.

    The use of a shared lock may rightly be refused, and may succeed by a grant from before the faults.
    """

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        uses = [op for _, op in run.iter_completed() if op.f == "use" and str(op.key).startswith(PRIVATE_KEY)]
        if uses and not any(op.type == "ok" for op in uses):
            sentence = (
                f"No client could write under a new lock that only it had asked for, in {len(uses):,} "
                f"attempts{run.after_heal}; the last: {uses[-1].error}."
            )
            yield Finding("missing", "recovery", sentence, needs_recovery=True, example=uses[-1])


class _TakenLocks:
    """The shared locks that have been refused for longer than any live holder keeps one."""

    def __init__(self) -> None:
        self._shared = {f"l{number}" for number in range(KEYS)}
        self._first_refusal_ns: dict[str, int] = {}
        self._served: set[str] = set()
        self.taken: dict[str, Op] = {}
        """The latest refusal of each."""

    def record(self, completion: Op) -> None:
        key = str(completion.key)
        if key not in self._shared or completion.f not in ("acquire", "use"):
            return
        if completion.type == "ok":
            self._served.add(key)
            self._first_refusal_ns.pop(key, None)
            self.taken.pop(key, None)
        elif (completion.f, completion.type) == ("acquire", "fail"):
            since_ns = self._first_refusal_ns.setdefault(key, completion.time)
            if completion.time - since_ns > gen.nanoseconds(_WATCH_SECONDS):
                self.taken[key] = completion

    def is_complete(self) -> bool:
        """Return whether no lock is taken, and each one that was refused has also been granted."""
        return not self.taken and self._served.issuperset(self._first_refusal_ns)


class _LocksAreFreed(Requirement):
    """The requirement that keeps a recovery going while a lock stays taken, because its lease is unknown."""

    grace_seconds = _LATE_SERVICE_SECONDS

    def create_collector(self, progress: Progress) -> Collector | None:
        return self._watch(progress.read_run()) if progress.read_run else None

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        for key, refusal in self._watch(run).taken.items():
            sentence = f"The lock {key} was still taken when the run ended."
            yield Finding("missing", "recovery", sentence, needs_recovery=True, example=refusal)

    def _watch(self, run: ObservedRun) -> _TakenLocks:
        locks = _TakenLocks()
        if run.heal_ns is not None:
            for _, completion in run.iter_completed(run.heal_ns):
                locks.record(completion)
        return locks


def _get_lease(test: RunView) -> float | Literal["none"] | None:
    return test.promise.lease if test.promise else None


def _get_free_seconds(test: RunView) -> float:
    """Return how soon an abandoned lock must be free. A holder that stalls may keep a short lease alive."""
    lease = _get_lease(test)
    if lease is None:
        return max(_WATCH_SECONDS, test.declared.find_longest_recovery()[0])
    return math.inf if lease == "none" else max(_WATCH_SECONDS, lease + _EXPIRY_SECONDS)


def _get_wait_seconds(test: RunView) -> float:
    return _get_free_seconds(test) if isinstance(_get_lease(test), int | float) else _WATCH_SECONDS


def _build_checker(test: RunView, *, fencing: bool = False, requires_expiry: bool = False) -> Locks:
    if isinstance(lease := _get_lease(test), int | float):
        advice = f"The promise's `lease` is {lease:g} s."
    else:
        advice = (
            "By default, a lock must be free by the deadline of the recovery. If that is wrong, give the "
            f'promise a `lease`, as in promises.{test.workload.name}.lease = "30s", or "none" if it never '
            "ends."
        )
    return Locks(
        fencing, free_seconds=_get_free_seconds(test), requires_expiry=requires_expiry, advice_if_taken=advice
    )


class LockClient:
    """The client of the `lock` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        match operation.f:
            case "acquire":
                return await self._kv.acquire(key)
            case "use":
                await self._kv.write_under_lock(key, operation.value)
                return operation.value
            case "release":
                try:
                    await self._kv.release(key)
                except Refused as error:  # there is no retry, and an open session would keep the lock
                    raise Disconnected(str(error), code=error.code) from error
                return None
            case "read":
                return await self._kv.read(key)
        raise ValueError(f"no such operation on a lock: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


class HeldLock(msgspec.Struct, frozen=True):
    """A lock that a client process believes it holds, and how many more operations it will perform under the
    lock before releasing it."""

    process: int
    key: str
    token: Any
    uses: int
    at: int
    """The time of the next use, in nanoseconds since the run began."""


class LockGenerator(msgspec.Struct, frozen=True):
    """A generator in which each process acquires a lock, writes under it, and releases it.

    It is endless by default. If the field `own` is set to a lock's key, the generator acquires only that
    lock, and ends after releasing it once.
    """

    held: tuple[HeldLock, ...] = ()
    own: str = ""
    """If set, the only key to lock. The generator ends after one hold of it."""
    over: bool = False
    adds_keys: bool = False
    """Whether an abandoned lock stays taken for long. Half of the acquires then go to newer locks."""
    abandoned: int = 0
    """With `adds_keys`, the number of the period after the last operation that may have left a lock taken."""

    def op(self, context: Context) -> Step:
        ready = [one for one in self.held if context.is_free(one.process)]
        holders = {one.process for one in self.held}
        others = [
            process for process in context.processes if process not in holders and context.is_free(process)
        ]
        next_ = min(ready, key=attrgetter("at"), default=None)
        if next_ is not None and (next_.at <= context.time or self.over or not others):
            return self._use_or_release_lock(next_, max(next_.at, context.time))
        if self.over:
            return None if not self.held else PENDING
        if not others:
            return PENDING
        if not self.own and context.random.random() < READS:
            return Operation("read", None, "probe", context.random.choice(others), context.time), self
        key = self.own or f"l{context.random.randrange(KEYS)}"
        if self.abandoned and context.random.random() < 0.5:
            key += f"-{min(self.abandoned, context.time // _PERIOD_NS)}"
        return Operation("acquire", None, key, context.random.choice(others), context.time), self

    def _use_or_release_lock(self, lock: HeldLock, time: int) -> Step:
        rest = tuple(other for other in self.held if other is not lock)
        if not lock.uses:
            done = msgspec.structs.replace(self, held=rest, over=bool(self.own))
            return Operation("release", None, lock.key, lock.process, time), done
        later = msgspec.structs.replace(lock, uses=lock.uses - 1, at=time)
        use = Operation("use", lock.token, lock.key, lock.process, time)
        return use, msgspec.structs.replace(self, held=(*rest, later))

    def update(self, context: Context, event: Op) -> Generator:
        if event.f == "acquire" and event.type == "ok" and context.is_free(event.process):
            assert isinstance(event.process, int)
            draw = hash(event.value)
            thinks = SLOW_NS if draw % SLOW == 0 and not self.own else 0
            uses = 1 + draw % USES_MAX
            new = HeldLock(event.process, str(event.key), event.value, uses, context.time + thinks)
            return msgspec.structs.replace(self, held=(*self.held, new))
        is_abandoned = event.type == "info" or (event.type, event.f) == ("fail", "release")
        if is_abandoned and isinstance(event.process, int):
            rest = tuple(one for one in self.held if one.process != event.process)
            period = context.time // _PERIOD_NS + 1
            return msgspec.structs.replace(self, held=rest, abandoned=period * self.adds_keys)
        return self
