"""Service failover: while a datacenter has no instance of a service, its clients are sent to another one.

One node of each datacenter has an instance. One of these instances is deregistered before the first fault,
and registered again after the last heal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from operator import eq
from typing import Any

from splitbrain.checkers.evidence.requirement import Observed, Requirement
from splitbrain.checkers.membership.failover import Datacenter, Failover
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Context, Generator, Operation, Source, nanoseconds
from splitbrain.harness.history import Op
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads.services import (
    RENEWAL_NS,
    ServicesClient,
    get_discovery_bound_seconds,
    may_lose_instances_late,
)

SERVICE = "shop"
JUDGED_SECONDS = 10.0
"""How long a long fault lasts beyond the discovery bound. Results are checked during that time."""
LOST_NS = 1_000_000_000
"""The time at which the instance is deregistered."""
BACK_SECONDS = 1.0
"""How long after the last heal the instance is registered again."""


class FailoverWorkload(WorkloadWithLongFaults):
    """A workload that removes a service from one datacenter, and later restores it.

    It checks that queries for the service fail over to another datacenter, and then come back.
    """

    name = "failover"
    time_limit = 90.0
    rate = 20.0
    sweep_rates = (10.0, 20.0)
    profile = WorkloadProfile(
        follows_members=False,
        functions=("register", "deregister", "discover", "nearest"),
        activity="ask for the nearest instance of a service, while one datacenter's instance is removed",
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        owners = dict(_choose_registration_threads(test))
        lost = test.make_random_generator("failover").choice(sorted(owners))
        back_ns = nanoseconds(test.time_limit + BACK_SECONDS)
        changes = [
            gen.on_threads(
                partial(eq, owner),
                _schedule_service_outage(datacenter, back_ns)
                if datacenter == lost
                else _register_service_until_ok(datacenter),
            )
            for datacenter, owner in owners.items()
        ]
        if may_lose_instances_late(test):
            renewals = partial(_build_registration, lost, back_ns + RENEWAL_NS)
            changes.append(gen.on_threads(partial(eq, owners[lost]), gen.delay(RENEWAL_NS / 1e9, renewals)))
        return gen.any_of(*changes, gen.repeat(Operation("nearest", None, SERVICE)))

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
        bounds = declared.membership
        return 0.0 if bounds is None else bounds.discover + JUDGED_SECONDS

    def make_probe_operation(self) -> Operation:
        return Operation("nearest", key="probe")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return BACK_SECONDS + get_discovery_bound_seconds(test) + 5.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return FailoverClient(
            await test.open_system_client(cluster, node, "register", "deregister", "find_nearest_instances")
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        def has_failed_over(op: Op) -> bool:
            return op.f == "nearest" and op.value[0] not in ("", test.options.get_datacenter_of(str(op.node)))

        return [Observed("a query found the service in another datacenter", has_failed_over)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        datacenters = {
            test.options.get_datacenter_of(one.nodes[0]): Datacenter(one.nodes, one.servers)
            for one in test.options.split_by_datacenter()
        }
        return (
            Failover(
                get_discovery_bound_seconds(test),
                get_discovery_bound_seconds(test) + test.declared.recovery_seconds,
                datacenters,
            ),
            *build_common_checkers(test),
        )


class FailoverClient(ServicesClient):
    """The client of the `failover` workload. It adds the `nearest` query to the operations of
    `ServicesClient`."""

    async def invoke(self, operation: Operation) -> Any:
        if operation.f == "nearest":
            return await self._kv.find_nearest_instances(str(operation.key))
        return await super().invoke(operation)


def _choose_registration_threads(test: Test) -> Iterator[tuple[str, int]]:
    """Yield each datacenter's name with the client thread that registers the service there.

    That is the first thread that connects to the datacenter's last node.
    """
    for one in test.options.split_by_datacenter():
        threads = [
            thread for thread in range(test.concurrency) if test.get_node_of_thread(thread) == one.nodes[-1]
        ]
        if not threads:
            raise SetupError(f"--concurrency={test.concurrency}: there must be a client for each node")
        yield test.options.get_datacenter_of(one.nodes[-1]), threads[0]


def _register_service_until_ok(datacenter: str, at_ns: int = 0) -> Generator:
    """Return a generator that retries the registration of a service instance until it succeeds.

    Each attempt uses a new instance name, because an earlier attempt with an unknown outcome may have taken
    effect.
    """
    return gen.until_ok(partial(_build_registration, datacenter, at_ns))


def _build_registration(datacenter: str, at_ns: int, context: Context) -> Operation:
    time = max(context.time, at_ns)
    return Operation("register", f"{datacenter}-{time}", SERVICE, time=time)


def _schedule_service_outage(datacenter: str, back_ns: int) -> Source:
    first = f"{datacenter}-first"
    return (
        Operation("register", first, SERVICE),
        gen.until_ok(gen.repeat(Operation("deregister", first, SERVICE, time=LOST_NS))),
        _register_service_until_ok(datacenter, back_ns),
    )
