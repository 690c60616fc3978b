"""The cluster shapes and read modes that the seeds of a sweep draw from."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from splitbrain.harness import registry


class Topology(NamedTuple):
    """The shape of a cluster. The servers and client agents are those of each datacenter."""

    datacenters: int
    servers: int
    clients: int


_BUILT_IN: Mapping[str, Sequence[Topology]] = {
    "proconsul": (
        # Three servers are cheap to simulate, and each of them matters for the quorum.
        *2 * (Topology(1, 3, 0), Topology(1, 3, 1), Topology(1, 3, 2), Topology(1, 5, 0)),
        # Autopilot removes dead servers only from an even number of voters.
        *(Topology(1, 4, 1), Topology(1, 6, 0)),
        *(Topology(2, 3, 0), Topology(2, 3, 1), Topology(3, 3, 0)),
    )
}
"""By the name of the system, so that a user's subclass for another program does not inherit them."""

READ_MODES = ("consistent", "consistent", "consistent", "default", "stale")
"""Consistent reads are the most frequent, because their promises are the strongest."""
WAN_LATENCIES_MS = (5.0, 20.0, 40.0)


def list_topologies(system: str) -> list[Topology]:
    """Return the shapes that sweeps try: the adapter's `topologies`, as (datacenters, servers, clients)."""
    declared = getattr(registry.create_system(system), "topologies", _BUILT_IN.get(system, ()))
    return [Topology(*one) for one in declared]


def list_drawable_fields(given_flags: Collection[str]) -> tuple[str, ...]:
    """Return the fields of a plan that seeds may draw, if the user has given flags such as "--nodes"."""
    fixed = {flag.removeprefix("--").replace("-", "_") for flag in given_flags}
    has_fixed_size = not fixed.isdisjoint({"nodes", "servers"})
    fields = () if has_fixed_size else ("datacenters", "nodes", "servers", "wan_latency", "reads")
    return tuple(name for name in fields if name not in fixed)


def draw_candidates(system: str, random: Random) -> list[dict[str, Any]]:
    """Return the plan's fields for each combination of a topology and a read mode, in random order."""
    latency = random.choice(WAN_LATENCIES_MS)
    candidates = [
        {
            "datacenters": datacenters,
            "nodes": datacenters * (servers + clients),
            "servers": servers,
            "wan_latency": latency if datacenters > 1 else 0.0,
            "reads": reads,
        }
        for datacenters, servers, clients in list_topologies(system)
        for reads in READ_MODES
    ]
    random.shuffle(candidates)
    return candidates
