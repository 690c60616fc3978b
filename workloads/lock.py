"""Locks: who holds one may be wrong about it, and then the fencing token saves the day.

Clients lock one of a few keys, write under its protection some times, and free it. Nobody can know that a
lock is still his: while he is cut off or slow, it may be another's. So no promise is made about that, and how
often it happens is told. What is judged is that each holder gets a greater token than all before him, and
that what he writes is refused once somebody with a greater one has written.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from operator import attrgetter, eq
from typing import Any

import msgspec

from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.systems.clients import Disconnected, Refused
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import common_checkers

KEYS = 5
USES_MAX = 4
"""Writes under the protection of one lock."""
SLOW, SLOW_NS = 3, 5_000_000_000
"""One holder in so many stops before it first writes, as programs do for a collection of garbage: for longer
than a session lives without a sign."""
FREE_SECONDS = 6.0
"""Somebody who is silent has a lock for so long at most."""
READS = 0.2
"""Share of the operations of who holds nothing: a node where others have all locks serves all the same."""
TRIES = 12
"""Operations of each client at the end: enough to get a lock, use it and free it."""
NEVER_LATE_SECONDS = 3600.0
"""Longer than an operation's timeout."""


class Lock(Workload):
    """Mutual exclusion with fencing."""

    name = "lock"

    def generator(self, test: Test) -> Source:
        return Operations()

    def final_generator(self, test: Test) -> Source:
        """Each client has a lock once, and uses it: faults may have let nobody come so far."""
        own = [gen.limit(TRIES, Operations(own=f"last{thread}")) for thread in range(test.final_threads)]
        return gen.any_of(*(gen.on_threads(partial(eq, thread), one) for thread, one in enumerate(own)))

    def recovery_seconds(self, test: Test) -> float:
        # Long enough to see that the locks of the silent are free.
        return FREE_SECONDS + 2.0

    def probe(self) -> Operation:
        return Operation("read", key="probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return LockClient(await test.kv(cluster, node, "acquire", "use", "release", "read"))

    def checkers(self, test: Test) -> Sequence[Checker]:
        return Locks(fencing=True, free_seconds=FREE_SECONDS), *common_checkers(test)


class Mutex(Lock):
    """Mutual exclusion without fencing, which is what many take a lock for.

    A client that is paused for longer than its lease, or cut off, still believes to have the lock while
    another one gets it."""

    name = "mutex"

    def waits(self, operation: Operation) -> float:
        # The run closes a client whose answer is late. Its lock would end, but its hold would last for ever.
        return NEVER_LATE_SECONDS if operation.f in ("acquire", "use") else 0.0

    def checkers(self, test: Test) -> Sequence[Checker]:
        return Locks(free_seconds=FREE_SECONDS), *common_checkers(test)


class LockClient:
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        match operation.f:
            case "acquire":
                return await self._kv.acquire(key)
            case "use":
                await self._kv.use(key, operation.value)
                return operation.value
            case "release":
                try:
                    await self._kv.release(key)
                except Refused as error:  # it is not tried again, and an open session would keep the lock
                    raise Disconnected(str(error)) from error
                return None
            case "read":
                return await self._kv.read(key)
        raise ValueError(f"no such operation on a lock: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


class Held(msgspec.Struct, frozen=True):
    """What a process believes to hold, how often it is still going to use it, and when next."""

    process: int
    key: str
    token: Any
    uses: int
    at: int
    """In nanoseconds of the run."""


class Operations(msgspec.Struct, frozen=True):
    """Each process locks a key, uses it, and frees it. Never ends, unless it is for one key alone."""

    held: tuple[Held, ...] = ()
    own: str = ""
    """The one key, if there is but one; it is locked once."""
    over: bool = False

    def op(self, context: Context) -> Step:
        ready = [one for one in self.held if context.is_free(one.process)]
        holders = {one.process for one in self.held}
        others = [
            process for process in context.processes if process not in holders and context.is_free(process)
        ]
        next_ = min(ready, key=attrgetter("at"), default=None)
        if next_ is not None and (next_.at <= context.time or self.over or not others):
            return self._go_on(next_, max(next_.at, context.time))
        if self.over:
            return None if not self.held else PENDING
        if not others:
            return PENDING
        if not self.own and context.random.random() < READS:
            return Operation("read", None, "probe", context.random.choice(others), context.time), self
        key = self.own or f"l{context.random.randrange(KEYS)}"
        return Operation("acquire", None, key, context.random.choice(others), context.time), self

    def _go_on(self, one: Held, time: int) -> Step:
        rest = tuple(other for other in self.held if other is not one)
        if not one.uses:
            done = msgspec.structs.replace(self, held=rest, over=bool(self.own))
            return Operation("release", None, one.key, one.process, time), done
        later = msgspec.structs.replace(one, uses=one.uses - 1, at=time)
        use = Operation("use", one.token, one.key, one.process, time)
        return use, msgspec.structs.replace(self, held=(*rest, later))

    def update(self, context: Context, event: Op) -> Generator:
        if event.f == "acquire" and event.type == "ok" and context.is_free(event.process):
            assert isinstance(event.process, int)
            draw = hash(event.value)
            thinks = SLOW_NS if draw % SLOW == 0 and not self.own else 0
            uses = 1 + draw % USES_MAX
            new = Held(event.process, str(event.key), event.value, uses, context.time + thinks)
            return msgspec.structs.replace(self, held=(*self.held, new))
        if event.type == "info" and any(one.process == event.process for one in self.held):
            rest = tuple(one for one in self.held if one.process != event.process)
            return msgspec.structs.replace(self, held=rest)
        return self
