"""Events: word that one node sends to all others, through gossip.

Each client fires events at its own node and asks what that has heard. Whoever was undisturbed together with
the sender has heard of it within the time that a rumour takes, and nobody hears anything twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.membership.rumours import Rumours
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import common_checkers

EVENTS_MAX = 200
"""Agents remember the last ones alone (Consul: 256), and a run that fires more would see them forget."""
PAUSE_SECONDS = 0.4
"""Between two events, on average."""


class Events(Workload):
    """Rumours reach everybody, once."""

    name = "events"
    time_limit = 30.0
    rate = 50.0

    def generator(self, test: Test) -> Source:
        fire = gen.stagger(PAUSE_SECONDS, [Operation("fire", f"e{number}") for number in range(EVENTS_MAX)])
        return gen.any_of(fire, gen.repeat(Operation("events")))

    def probe(self) -> Operation:
        return Operation("events")

    def recovery_seconds(self, test: Test) -> float:
        # For all to be members, for what is fired then to spread, and for a look at it.
        return _join(test) + _spread(test)[0] + 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return EventsClient(await test.kv(cluster, node, "fire", "events"))

    def checkers(self, test: Test) -> Sequence[Checker]:
        return Rumours(*_spread(test), test.nodes, _join(test)), *common_checkers(test)


class EventsClient:
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "fire":
                await self._kv.fire(operation.value)
                return operation.value
            case "events":
                return await self._kv.events()
        raise ValueError(f"no such operation on events: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


def _join(test: Test) -> float:
    return test.system.recovery_bound(test.options)


def _spread(test: Test) -> tuple[float, str]:
    bounds = test.system.membership_bounds(test.options)
    if bounds is None or not bounds.spread:
        raise SetupError(f"{test.system.name} does not say how fast events spread (MembershipBounds.spread)")
    return bounds.spread, "two exchanges of states, for an event that all its copies missed"
