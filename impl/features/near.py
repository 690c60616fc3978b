"""`?near=NODE`: sorts results by their estimated round-trip time from a node.

`coordinate` fills the table of coordinates. A node without one sorts last. If NODE has none, the order is
unchanged.

Source: Consul, agent/consul/rtt.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import TypeVar

from splitbrain.impl.http.exchange import HttpExchange
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.state import Query, Store, TableSchema

Item = TypeVar("Item")

BATCH_SIZE = 1000
"""How many nodes one `GetDistances` query covers. That takes a server about a millisecond."""


PLACES = TableSchema("coordinates", NodeCoordinate, lambda place: place.node.lower())


def compute_distances_from(store: Store, near: str, nodes: Sequence[str]) -> list[float]:
    """Return the estimated round-trip time in seconds from the node `near` to each of `nodes`.

    The list is empty if `near` has no network coordinate.
    """
    here = store[PLACES].get(near.lower())
    if here is None:
        return []
    places = [store[PLACES].get(node.lower()) for node in nodes]
    return [
        here.coordinate.distance_to(place.coordinate)
        if place is not None and here.coordinate.is_compatible_with(place.coordinate)
        else inf
        for place in places
    ]


class GetDistances(Query[list[float]], frozen=True, tag="Coordinate.Distances"):
    """A query for the distances from the node `near` to each of `nodes`."""

    near: str
    nodes: tuple[str, ...]

    def execute(self, store: Store) -> tuple[int, list[float]]:
        return store[PLACES].index, compute_distances_from(store, self.near, self.nodes)


async def sort_by_distance(
    exchange: HttpExchange, items: Sequence[Item], node_of: Callable[[Item], str]
) -> Sequence[Item]:
    """Return `items` sorted by estimated round-trip time from the node that the request's `?near` names.

    `node_of` returns the name of an item's node. Without `?near`, the order is unchanged. Raises
    RequestFailed or HttpError.
    """
    near = exchange.parameters.get("near") if b"near" in exchange.query else None
    if not near or len(items) < 2:
        return items
    if near == "_agent":
        if exchange.datacenter != exchange.agent.config.datacenter:
            return items  # a node of the same name there is a different node
        near = exchange.agent.config.node_name
    nodes = tuple(dict.fromkeys(map(node_of, items)))
    away: dict[str, float] = {}
    for start in range(0, len(nodes), BATCH_SIZE):
        some = nodes[start : start + BATCH_SIZE]
        found = (await exchange.send_request(GetDistances(near, some), non_blocking=True)).result
        away |= zip(some, found, strict=False)
    return sorted(items, key=lambda item: away.get(node_of(item), inf))
