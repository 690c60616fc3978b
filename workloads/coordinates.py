"""Network coordinates: how far the system believes its datacenters to be, and how far they are."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.membership.coordinates import Coordinates
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.generator import Context, Operation, Source, nanoseconds
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster, SetupError

SETTLED = 40.0
"""Seconds after the beginning, and after a fault, from which on estimates count."""
MEDIAN = 0.25
"""That half of them may be wrong by, as a share of what is true."""
LATENCY_MIN = 5.0
"""Milliseconds, below which what a busy machine adds would count as much."""


class CoordinatesWorkload(Workload):
    """Distances between datacenters."""

    name = "coordinates"
    time_limit = 90.0
    rate = 10.0

    def generator(self, test: Test) -> Source:
        def ask(context: Context) -> Operation:
            return Operation("coordinates", time=max(context.time, nanoseconds(SETTLED)))

        return ask

    def probe(self) -> Operation:
        return Operation("coordinates")

    def recovery_seconds(self, test: Test) -> float:
        return SETTLED + 5.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        if test.options.wan_latency < LATENCY_MIN:
            raise SetupError(f"coordinates: --wan-latency must be {LATENCY_MIN:g} ms at least")
        # Only servers have coordinates between datacenters. A client agent is asked about one of its servers.
        servers = {server for one in test.options.apart() for server in one.nodes[: one.servers]}
        origin = node if node in servers else test.options.home(node).nodes[0]
        away = {
            other: 2 * shape.latency_ms / 1000
            for (one, other), shape in test.options.distances().items()
            if one == origin and other in servers
        }
        return CoordinatesClient(await test.kv(cluster, node, "distances"), origin, away)

    def checkers(self, test: Test) -> Sequence[Checker]:
        return Coordinates(MEDIAN, settle=SETTLED), Stats(), Performance()


class CoordinatesClient:
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, kv: Any, node: str, away: Mapping[str, float]) -> None:
        """`away`: seconds to each other node and back, as they are."""
        self._kv = kv
        self._node = node
        self._away = away

    async def invoke(self, operation: Operation) -> Any:
        believed = await self._kv.distances(self._node, [*self._away])
        return {
            other: {"estimate": seconds, "measured": self._away[other]}
            for other, seconds in zip(self._away, believed, strict=True)
        }

    async def close(self) -> None:
        await self._kv.close()
