"""The cluster shapes and read modes that the seeds of a sweep draw from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.store.spec import generate_node_names

DRAWABLE_FIELDS = ("datacenters", "nodes", "servers", "wan_latency", "reads")


class Topology(NamedTuple):
    """The shape of a cluster. The servers and client agents are those of each datacenter."""

    datacenters: int
    servers: int
    clients: int

    def build_spec_fields(self) -> dict[str, Any]:
        """Return the fields of a `Spec` that describe this shape."""
        nodes = generate_node_names(self.datacenters * (self.servers + self.clients), self.datacenters)
        return {"datacenters": self.datacenters, "servers": self.servers, "nodes": nodes}


_BUILT_IN: Mapping[str, Sequence[Topology]] = {
    "proconsul": (
        # Three servers are cheap to simulate, and each of them matters for the quorum.
        *2 * (Topology(1, 3, 0), Topology(1, 3, 1), Topology(1, 3, 2), Topology(1, 5, 0)),
        # Autopilot removes dead servers only from an even number of voters. Six survive two failures.
        *(Topology(1, 4, 1), Topology(1, 6, 0), Topology(1, 6, 0)),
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
    if not isinstance(declared, list | tuple | set | frozenset) or any(
        isinstance(one, str) for one in declared
    ):
        return []  # an older adapter's own data
    try:
        return msgspec.convert(declared, list[Topology])
    except msgspec.ValidationError as error:
        raise ValueError(
            f"the `topologies` of {system} must be a list of (datacenters, servers, clients): {error}"
        ) from None


def draw_candidates(topologies: Sequence[Topology], random: Random) -> list[dict[str, Any]]:
    """Return the `DRAWABLE_FIELDS` of each combination of a topology and a read mode, in random order."""
    latency = random.choice(WAN_LATENCIES_MS)
    candidates = [
        one.build_spec_fields() | {"wan_latency": latency if one.datacenters > 1 else 0.0, "reads": reads}
        for one in topologies
        for reads in READ_MODES
    ]
    random.shuffle(candidates)
    return candidates
