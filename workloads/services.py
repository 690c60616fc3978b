"""Services: instances are registered and deregistered where they run, and everybody looks for them.

Some time after the last change whoever looks finds all that run, and no others: neither those that have
been deregistered, nor those whose nodes are dead or cut off. The time has to be long enough for gossip to
know, for a leader to be there, and for agents to tell it what they have.

Half of the clients look by blocking queries: each waits for changes of one service, from the index on that it
was shown last. One service is left without any instance now and then, and has to go on counting.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.membership.discovery import Discovery
from splitbrain.checkers.membership.indexes import Indexes
from splitbrain.checkers.unpromised import Hoped
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step, reserve
from splitbrain.harness.history import Op
from splitbrain.harness.systems import Options, System
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import common_checkers
from splitbrain.workloads._freshness import has_fresh_reads, ordered_servers

SERVICES = ("web", "db", "batch")
"""All clients that register anything have instances of the first ones. Of the last one a single client has a
single instance, so that it comes and goes as a whole."""
WAIT = 2.0
"""Seconds that a blocking query waits for a change."""
CHANGES = 0.15
"""Share of the operations that register or deregister: what is found must have time to settle."""
CHANGING = 0.6
"""Share of the time in which there are changes. What an agent could not tell the catalog then, it has to tell
later by itself: else the next change would bring it along."""
LAST_NS = 1_000_000_000
"""After the last heal one more is registered: something that no fault can have taken away."""
INSTANCES_MAX = 2
"""Of one service, at one client, at a time."""


class Services(Workload):
    """Service discovery."""

    name = "services"
    time_limit = 60.0
    rate = 30.0

    def generator(self, test: Test) -> Source:
        changing_ns, last_ns = round(CHANGING * test.time_limit * 1e9), round(test.time_limit * 1e9) + LAST_NS
        looking = test.concurrency - test.concurrency // 2
        return reserve((looking, Operations(changing_ns, last_ns)), default=Waits((0,) * test.concurrency))

    def long_fault_seconds(self, system: System, options: Options) -> float:
        # The bound, and a second in which it is looked at.
        bounds = system.membership_bounds(options)
        return 0.0 if bounds is None else bounds.discover + 1.0

    def probe(self) -> Operation:
        return Operation("discover", key="probe")

    def waits(self, operation: Operation) -> float:
        return float(operation.value["wait"]) if operation.f == "discover" and operation.value else 0.0

    def recovery_seconds(self, test: Test) -> float:
        return LAST_NS / 1e9 + bound(test) + 5.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return ServicesClient(await test.kv(cluster, node, "register", "deregister", "discover"))

    def checkers(self, test: Test) -> Sequence[Checker]:
        fresh = has_fresh_reads(test)
        indexes: Checker = Indexes(fresh=fresh, nodes=ordered_servers(test), required=False)
        if test.promise is not None and test.promise.model == "eventual":  # its indexes have no order
            indexes = Hoped(Indexes(required=False))
        return (
            Discovery(bound(test), test.nodes, () if fresh else test.nodes[: test.options.servers]),
            indexes,
            *common_checkers(test),
        )


class ServicesClient:
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        service = str(operation.key)
        match operation.f:
            case "discover":
                asked = operation.value or {"index": 0, "wait": 0.0}
                return await self._kv.discover(service, asked["index"], asked["wait"])
            case "register":
                await self._kv.register(service, operation.value)
            case "deregister":
                await self._kv.deregister(service, operation.value)
            case _:
                raise ValueError(f"no such operation on services: {operation.f}")
        return operation.value

    async def close(self) -> None:
        await self._kv.close()


class Instance(msgspec.Struct, frozen=True):
    thread: int
    service: str
    name: str


class Operations(msgspec.Struct, frozen=True):
    """Each client has some instances at its own node, and looks for all. Never ends."""

    changing_ns: int
    """Until then."""
    last_ns: int
    """From then on one more is registered, by whoever can."""
    last_due: bool = True
    running: tuple[Instance, ...] = ()
    """Those that are registered."""
    count: int = 0
    """How many there have been."""

    def op(self, context: Context) -> Step:
        process = context.some_free_process()
        if not isinstance(process, int):
            return PENDING
        chance, time = context.random, context.time
        thread = process % context.concurrency
        last = self.last_due and time >= self.last_ns
        if self.count and not last and (time >= self.changing_ns or chance.random() >= CHANGES):
            return Operation("discover", None, chance.choice(SERVICES), process, time), self
        service = chance.choice(SERVICES[:-1] if thread or last else SERVICES)
        most = 1 if service == SERVICES[-1] else INSTANCES_MAX
        own = [one for one in self.running if (one.thread, one.service) == (thread, service)]
        if not last and chance.randrange(most) < len(own):
            one = chance.choice(own)
            rest = tuple(other for other in self.running if other is not one)
            fewer = msgspec.structs.replace(self, running=rest)
            return Operation("deregister", one.name, service, process, time), fewer
        register = Operation("register", f"i{self.count}", service, process, time)
        last_due = self.last_due and not last
        return register, msgspec.structs.replace(self, count=self.count + 1, last_due=last_due)

    def update(self, context: Context, event: Op) -> Generator:
        if event.f != "register" or event.type == "invoke" or not isinstance(event.process, int):
            return self
        if (
            event.type != "ok"
        ):  # if it was the last one, another client tries it: this one's agent may be dead
            return msgspec.structs.replace(self, last_due=self.last_due or event.time >= self.last_ns)
        new = Instance(event.process % context.concurrency, str(event.key), event.value)
        return msgspec.structs.replace(self, running=(*self.running, new))


class Waits(msgspec.Struct, frozen=True):
    """Each client waits for changes of one service. Never ends."""

    seen: tuple[int, ...]
    """The index that each thread was shown last; 0: none."""

    def op(self, context: Context) -> Step:
        process = context.some_free_process()
        if not isinstance(process, int):
            return PENDING
        thread = process % context.concurrency
        asked = {"index": self.seen[thread], "wait": WAIT}
        return Operation("discover", asked, _waits_for(thread), process, context.time), self

    def update(self, context: Context, event: Op) -> Generator:
        if event.type != "ok" or not isinstance(event.process, int) or not context.is_free(event.process):
            return self  # nothing was shown, or too late: the thread has gone on without it
        thread = event.process % context.concurrency
        if event.key != _waits_for(thread):
            return self
        shown = event.version or 0
        index = shown if shown >= self.seen[thread] else 0  # as Consul asks of clients if it has fallen
        return Waits((*self.seen[:thread], index, *self.seen[thread + 1 :]))


def _waits_for(thread: int) -> str:
    return SERVICES[thread % len(SERVICES)]


def bound(test: Test) -> float:
    """Seconds without a change after which services have to be found."""
    bounds = test.system.membership_bounds(test.options)
    if bounds is None or not bounds.discover:
        raise SetupError(
            f"{test.system.name} does not say how soon services are found (MembershipBounds.discover)"
        )
    return bounds.discover
