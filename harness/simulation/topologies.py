"""The cluster shapes and read modes that the seeds of a sweep draw from."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.systems.search import SearchSpace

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


READ_MODES = ("consistent", "consistent", "consistent", "default", "stale")
"""Consistent reads are the most frequent, because their promises are the strongest."""
WAN_LATENCIES_MS = (5.0, 20.0, 40.0)


def list_topologies(system: str) -> list[Topology]:
    """Return the shapes that sweeps try, from the search space or the adapter's own `topologies`."""
    adapter = registry.create_system(system)
    space, declared = adapter.search_space, adapter.topologies
    # A user's subclass of a built-in adapter may run another program, so it does not inherit the shapes.
    built_in = (base for base in type(adapter).__mro__ if base.__module__.startswith("splitbrain."))
    if declared is None and not (
        ":" in system and any(getattr(base, "search_space", None) is space for base in built_in)
    ):
        sizes = () if space.nodes is SearchSpace().nodes else space.nodes
        declared = tuple(space.topologies or [(1, count, 0) for count in sizes])
    try:
        return msgspec.convert(declared or (), list[Topology])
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
