"""Estimates the distances to other datacenters from their servers' gossip coordinates.

Source: Consul, agent/router/router.go (GetDatacentersByDistance, GetDatacenterMaps).
"""

from __future__ import annotations

from math import inf

from splitbrain.impl.features.server_tags import parse_server_tags
from splitbrain.impl.gossip import Coordinate, Gossip


def collect_server_coordinates(gossip: Gossip) -> dict[str, dict[str, Coordinate | None]]:
    """Return the network coordinates of the servers in a gossip pool, by datacenter and then by node name.

    Servers that have left are omitted. An unknown coordinate is None.
    """
    found: dict[str, dict[str, Coordinate | None]] = {}
    for member in gossip.list_members():
        datacenter = member.tags.get("dc", "")
        if member.status != "left" and parse_server_tags(member, datacenter) is not None:
            node = member.name.removesuffix(f".{datacenter}")  # WAN names have this suffix
            found.setdefault(datacenter, {})[node] = gossip.get_member_coordinate(member.name)
    return found


def list_datacenters_by_distance(gossip: Gossip, datacenter: str) -> list[str]:
    """Return the other datacenters, sorted by the median round-trip time to their servers, then by name."""
    here, away = gossip.coordinate, {}
    for name, places in collect_server_coordinates(gossip).items():
        if name != datacenter:
            found = sorted(inf if one is None else here.distance_to(one) for one in places.values())
            away[name] = found[len(found) // 2]
    return sorted(away, key=lambda name: (away[name], name))
