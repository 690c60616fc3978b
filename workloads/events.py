"""Events that one node broadcasts to all others through gossip.

Each client fires events at its own node, and lists the events that the node has received. An event must
reach, within the system's bound, every node that stayed connected to its sender. No node may get it twice.

Every event is unique. With Consul's API, most of them share a few names, and differ only in their payloads.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.membership.rumours import UserEvents
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.consul_api.client import PAYLOAD_SEPARATOR, ServesConsulApi
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers

EVENTS_MAX = 200
"""The most events that a run fires. Agents keep only the latest ones (Consul: 256)."""
EVENTS_AFTER_HEAL = 60
"""How many of them a long run saves for its recovery."""
PAUSE_SECONDS = 0.4
"""The average time between two events."""
BURST_SIZE = 3
"""The average number of events that are fired at once. On different nodes, they get equal logical times."""


class Events(Workload):
    """A workload that broadcasts events through gossip, and checks that each reaches every node exactly
    once."""

    name = "events"
    time_limit = 30.0
    rate = 50.0
    sweep_rates = (20.0, 50.0)  # the events have their own pace
    profile = WorkloadProfile(
        follows_members=False,
        functions=("fire", "events"),
        activity="fire events at their own node, and list those that it has received",
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        random, seconds, fire = test.make_random_generator("events"), 0.0, []
        has_payloads, payloads = (
            isinstance(test.system, ServesConsulApi),
            test.make_random_generator("payloads"),
        )
        for number in range(EVENTS_MAX):
            if number == EVENTS_MAX - EVENTS_AFTER_HEAL:
                seconds = max(seconds, test.time_limit)
            if random.random() < 1 / BURST_SIZE:
                seconds += random.uniform(0, 2 * BURST_SIZE * PAUSE_SECONDS)
            event = _draw_event(number, payloads) if has_payloads else f"e{number}"
            fire.append(Operation("fire", event, time=gen.nanoseconds(seconds)))
        return gen.any_of(fire, gen.repeat(Operation("events")))

    def make_probe_operation(self) -> Operation:
        return Operation("events")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough for all nodes to rejoin, for a new event to spread, and for clients to read it.
        return _get_recovery_bound_seconds(test) + _get_dissemination_bound(test)[0] + 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return EventsClient(
            await test.open_system_client(cluster, node, "fire_event", "list_received_events")
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [WritesAreSeen(_list_accesses, after_heal=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return UserEvents(
            *_get_dissemination_bound(test), test.nodes, _get_recovery_bound_seconds(test)
        ), *build_common_checkers(test)


class EventsClient:
    """The client of the `events` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "fire":
                await self._kv.fire_event(operation.value)
                return operation.value
            case "events":
                return await self._kv.list_received_events()
        raise ValueError(f"no such operation on events: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


def _draw_event(number: int, random: Random) -> str:
    """Draw a unique name without a payload, or a shared name with a unique payload."""
    if random.random() < 0.2:
        return f"e{number}"
    padding = "." * random.choice((0, 0, 0, 10, 100))
    return f"{random.choice(('a', 'a', 'ab'))}{PAYLOAD_SEPARATOR}{number}{padding}"


def _get_recovery_bound_seconds(test: RunView) -> float:
    return test.declared.recovery_seconds


def _get_dissemination_bound(test: RunView) -> tuple[float, str]:
    bounds = test.declared.membership
    if bounds is None and test.options.client:  # a system file has no other bound
        return _get_recovery_bound_seconds(test), "the bound of the recovery"
    if bounds is None or not bounds.spread:
        raise SetupError(
            f"{test.declared.system_name} does not say how fast events spread (MembershipBounds.spread)"
        )
    return bounds.spread, "two exchanges of states, for an event that all its copies missed"


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "fire":
        yield "w", op.key, [op.value]
    elif op.f == "events":
        yield "r", op.key, op.value
