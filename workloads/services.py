"""Service discovery: clients register and deregister instances at their own nodes, and query for all.

Some time after the last change, a query must return exactly the running instances. It must omit those that
were deregistered, and those whose nodes are dead or cut off. That time allows for failure detection, an
election, and the agents' synchronization with the catalog.

Half of the clients use blocking queries, each on one service and from the last index that it saw. One service
sometimes has no instance at all, and its index must still grow.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.membership.discovery import Discovery
from splitbrain.checkers.membership.indexes import LookupIndexes
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step, reserve
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._freshness import list_servers_with_monotonic_reads, must_reads_be_fresh

SERVICES = ("web", "db", "batch")
"""The services' names. The last has at most one instance, from one client, so it disappears entirely at
times."""
WAIT = 2.0
"""Seconds that a blocking query waits for a change."""
CHANGES = 0.15
"""The share of operations that register or deregister. It is low, so that results have time to converge."""
CHANGING = 0.6
"""The share of the run during which instances change. Afterwards an agent must retry a failed synchronization
by itself, because no later change triggers one."""
LAST_NS = 1_000_000_000
"""How long after the last heal one more instance is registered, which no fault can have removed."""
RENEWAL_NS = 3_000_000_000
"""How often that client registers a further instance, if faults may go on after the time limit."""
INSTANCES_MAX = 2
"""The most instances that one client has of one service at a time."""


class Services(WorkloadWithLongFaults):
    """A workload that registers and deregisters service instances, and checks that queries soon return
    exactly the running ones."""

    name = "services"
    time_limit = 60.0
    rate = 30.0
    profile = WorkloadProfile(
        follows_members=False,
        functions=("register", "deregister", "discover"),
        activity="register and deregister service instances, and ask which of them are healthy",
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        changing_ns, last_ns = round(CHANGING * test.time_limit * 1e9), round(test.time_limit * 1e9) + LAST_NS
        looking = test.concurrency - test.concurrency // 2
        renews = may_lose_instances_late(test)
        return reserve(
            (looking, ServiceGenerator(changing_ns, last_ns, renews=renews)),
            default=BlockingQueryGenerator((0,) * test.concurrency),
        )

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
        # The discovery bound, plus a second to observe the result.
        bound = _find_discovery_bound(declared, options)
        return 0.0 if bound is None else bound + 1.0

    def make_probe_operation(self) -> Operation:
        return Operation("discover", key="probe")

    def get_blocking_seconds(self, operation: Operation) -> float:
        return float(operation.value["wait"]) if operation.f == "discover" and operation.value else 0.0

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return LAST_NS / 1e9 + get_discovery_bound_seconds(test) + 5.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return ServicesClient(
            await test.open_system_client(cluster, node, "register", "deregister", "discover")
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return WritesAreSeen(_list_accesses, after_heal=False), FailureOutlastsBound(
            get_discovery_bound_seconds(test), test.nodes
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        fresh = must_reads_be_fresh(test)
        indexes: Checker = LookupIndexes(
            fresh=fresh, nodes=list_servers_with_monotonic_reads(test), required=False
        )
        if test.promise is not None and test.promise.model == "eventual":  # its indexes have no order
            indexes = apply_terms(LookupIndexes(required=False), Terms(given=False))
        return (
            Discovery(
                get_discovery_bound_seconds(test),
                test.nodes,
                () if fresh else test.nodes[: test.options.servers],
            ),
            indexes,
            *build_common_checkers(test, WAIT),
        )


class ServicesClient:
    """The client of the `services` workload. It executes each operation by calling the system's client."""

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


class ServiceInstance(msgspec.Struct, frozen=True):
    thread: int
    service: str
    name: str


class ServiceGenerator(msgspec.Struct, frozen=True):
    """An endless generator in which each client registers and deregisters service instances at its own node,
    and queries the instances of all nodes."""

    changing_ns: int
    """The time at which the changes stop."""
    last_ns: int
    """The time from which any client registers the last instance."""
    last_due: bool = True
    running: tuple[ServiceInstance, ...] = ()
    """The instances that are registered."""
    count: int = 0
    """How many registrations have been invoked."""
    has_deregistered: bool | None = None
    """Whether any deregistration has succeeded, or None before the first one completes."""
    to_deregister: ServiceInstance | None = None
    """An instance to deregister after the last heal, because faults defeated every earlier deregistration."""
    has_retried: bool = False
    """Whether that has been tried. It is tried once, so that the run ends with a registered instance."""
    renews: bool = False
    renewal: tuple[int, int] | None = None
    """The thread and the time of the next further instance. Other agents must still sync unprompted."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        chance, time = context.random, context.time
        thread = process % context.concurrency
        if (due := self.to_deregister) is not None and due.thread == thread:
            again = msgspec.structs.replace(self, to_deregister=None, last_due=True)
            return Operation("deregister", due.name, due.service, process, time), again
        is_renewal = self.renewal is not None and thread == self.renewal[0] and time >= self.renewal[1]
        last = is_renewal or (self.last_due and time >= self.last_ns)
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
        renewal = (thread, time + RENEWAL_NS) if last and self.renews else None
        later = msgspec.structs.replace(self, count=self.count + 1, last_due=last_due, renewal=renewal)
        return register, later

    def update(self, context: Context, event: Op) -> Generator:
        if event.f == "discover" or event.type == "invoke" or not isinstance(event.process, int):
            return self
        if event.f == "deregister":
            return msgspec.structs.replace(self, has_deregistered=self.has_deregistered or event.type == "ok")
        # If the last registration fails, any client retries it: this client's agent may be dead.
        if event.type != "ok":
            return msgspec.structs.replace(self, last_due=self.last_due or event.time >= self.last_ns)
        new = ServiceInstance(event.process % context.concurrency, str(event.key), event.value)
        if event.time >= self.last_ns and self.has_deregistered is False and not self.has_retried:
            return msgspec.structs.replace(self, to_deregister=new, has_retried=True)
        return msgspec.structs.replace(self, running=(*self.running, new))


class BlockingQueryGenerator(msgspec.Struct, frozen=True):
    """An endless generator in which each client sends blocking queries for one service."""

    seen: tuple[int, ...]
    """The last index that each thread saw, or 0."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        thread = process % context.concurrency
        asked = {"index": self.seen[thread], "wait": WAIT}
        return Operation("discover", asked, _get_watched_service(thread), process, context.time), self

    def update(self, context: Context, event: Op) -> Generator:
        if event.type != "ok" or not isinstance(event.process, int) or not context.is_free(event.process):
            return self  # no result, or a late one: the thread has continued without it
        thread = event.process % context.concurrency
        if event.key != _get_watched_service(thread):
            return self
        shown = event.version or 0
        index = shown if shown >= self.seen[thread] else 0  # Consul requires a reset if the index went back
        return BlockingQueryGenerator((*self.seen[:thread], index, *self.seen[thread + 1 :]))


def _get_watched_service(thread: int) -> str:
    return SERVICES[thread % len(SERVICES)]


def may_lose_instances_late(test: Test) -> bool:
    """Return whether a fault after the time limit may keep the checkers from judging all earlier instances.

    A run then repeats the kinds of fault that have missed, and those with unknown victims may replace nodes.
    """
    nemesis = test.nemesis
    return bool(nemesis.series) and not all(get_fault_kind(kind).victims_known for kind in nemesis.kinds)


def get_discovery_bound_seconds(test: RunView) -> float:
    """Return the promised limit, in seconds, on how long a change may take to appear in service queries.

    Raises SetupError if the system promises no limit.
    """
    if not (bound := _find_discovery_bound(test.declared, test.options)):
        name = test.declared.system_name
        raise SetupError(f"{name} does not say how soon services are found (MembershipBounds.discover)")
    return bound


def _find_discovery_bound(declared: Declarations, options: Options) -> float | None:
    if declared.membership is not None:
        return declared.membership.discover
    return declared.recovery_seconds if options.client else None  # a system file has no other


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "register":
        yield "w", op.key, [op.value]
    elif op.f == "discover":
        yield "r", op.key, op.value
