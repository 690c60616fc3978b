"""`?near=NODE`: lists that begin with what is nearest to a node, by its coordinate.

`coordinate` fills the table. A node that is not in it comes last, and if NODE is not, nothing is sorted.

Source: Consul, agent/consul/rtt.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import TypeVar

from splitbrain.impl.http.exchange import Exchange
from splitbrain.impl.records import Place
from splitbrain.impl.state import Query, Schema, Store

Item = TypeVar("Item")

AT_A_TIME = 1000
"""Of the nodes that a server is asked about: it takes it a millisecond."""


PLACES = Schema("coordinates", Place, lambda place: place.node.lower())


def distances(store: Store, near: str, nodes: Sequence[str]) -> list[float]:
    """Of each, in seconds; nothing if nobody knows where the one is that they are to be near."""
    here = store[PLACES].get(near.lower())
    if here is None:
        return []
    places = [store[PLACES].get(node.lower()) for node in nodes]
    return [
        here.coordinate.distance_to(place.coordinate)
        if place is not None and here.coordinate.fits(place.coordinate)
        else inf
        for place in places
    ]


class Distances(Query[list[float]], frozen=True, tag="Coordinate.Distances"):
    """`distances`, with their index."""

    near: str
    nodes: tuple[str, ...]

    def answer(self, store: Store) -> tuple[int, list[float]]:
        return store[PLACES].index, distances(store, self.near, self.nodes)


async def nearest_first(
    exchange: Exchange, items: Sequence[Item], node_of: Callable[[Item], str]
) -> Sequence[Item]:
    """The items as the client wants them sorted. Raises RequestFailed or HttpError."""
    near = exchange.parameters.get("near") if b"near" in exchange.query else None
    if not near or len(items) < 2:
        return items
    if near == "_agent":
        if exchange.datacenter != exchange.agent.config.datacenter:
            return items  # a node of that name there is somebody else
        near = exchange.agent.config.node_name
    nodes = tuple(dict.fromkeys(map(node_of, items)))
    away: dict[str, float] = {}
    for start in range(0, len(nodes), AT_A_TIME):
        some = nodes[start : start + AT_A_TIME]
        found = (await exchange.ask(Distances(near, some), at_once=True)).result
        away |= zip(some, found, strict=False)
    return sorted(items, key=lambda item: away.get(node_of(item), inf))
