"""Network coordinates: compares the system's estimates of the latency between datacenters with the truth."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.membership.coordinates import Coordinates
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.generator import Context, Operation, Source, nanoseconds
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError

SETTLED = 40.0
"""The seconds after the start of the run, and after a fault, before estimates are checked."""
_SETTLED_AFTER_DELAY = 40.0
"""The most seconds that a long delay adds to that."""
_WATCHED = 5.0
"""For how many seconds estimates are then checked."""
MEDIAN = 0.25
"""The bound on the median relative error of the estimates."""
LATENCY_MIN = 5.0
"""The least `--wan-latency` in milliseconds. Below it, the delays of a busy machine would dominate."""


class CoordinatesWorkload(Workload):
    """A workload that checks the accuracy of the system's estimated round-trip times between datacenters."""

    name = "coordinates"
    time_limit = 90.0
    rate = 10.0
    sweep_rates = (10.0,)
    profile = WorkloadProfile(
        follows_members=False,
        functions=("coordinates",),
        activity="ask for the estimated latency between datacenters",
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        def draw_distance_request(context: Context) -> Operation:
            return Operation("coordinates", time=max(context.time, nanoseconds(SETTLED)))

        return draw_distance_request

    def make_probe_operation(self) -> Operation:
        return Operation("coordinates")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return SETTLED + _get_seconds_after_delay(test) + _WATCHED

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        if test.options.wan_latency < LATENCY_MIN:
            raise SetupError(f"coordinates: --wan-latency must be {LATENCY_MIN:g} ms at least")
        # Only servers have coordinates between datacenters. A client agent is asked about one of its servers.
        servers = {
            server for one in test.options.split_by_datacenter() for server in one.nodes[: one.servers]
        }
        origin = node if node in servers else test.options.restrict_to_datacenter_of(node).nodes[0]
        away = {
            other: 2 * shape.latency_ms / 1000
            for (one, other), shape in test.options.compute_wan_latencies().items()
            if one == origin and other in servers
        }
        return CoordinatesClient(
            await test.open_system_client(cluster, node, "estimate_round_trip_seconds"), origin, away
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["coordinates"], on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        extra = _get_seconds_after_delay(test)
        accuracy = Coordinates(
            MEDIAN, settle=SETTLED, settle_after_delay=extra, watch=_WATCHED if extra else None
        )
        return accuracy, Stats(), Performance()


def _get_seconds_after_delay(test: RunView) -> float:
    may_delay = any(get_fault_kind(kind).degrades_links for kind in test.fault_kinds)
    return _SETTLED_AFTER_DELAY if may_delay else 0.0


class CoordinatesClient:
    """The client of the `coordinates` workload.

    Each operation returns, for each other node, the system's estimate of the round-trip time and the true
    round-trip time.
    """

    def __init__(self, kv: Any, node: str, away: Mapping[str, float]) -> None:
        """Wrap `kv`, the system's client for `node`.

        `away` maps each other node to its true round-trip time from `node`, in seconds.
        """
        self._kv = kv
        self._node = node
        self._away = away

    async def invoke(self, operation: Operation) -> Any:
        believed = await self._kv.estimate_round_trip_seconds(self._node, [*self._away])
        return {
            other: {"estimate": seconds, "measured": self._away[other]}
            for other, seconds in zip(self._away, believed, strict=True)
        }

    async def close(self) -> None:
        await self._kv.close()
