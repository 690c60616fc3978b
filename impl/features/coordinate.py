"""/v1/coordinate/: the nodes' network coordinates, whose distances estimate round-trip times.

Each agent computes its coordinate from gossip probes (`impl.gossip.coordinates`), and sends it to the leader
periodically. `near` and `query` use the coordinates for sorting.

Rules (Consul: agent/agent.go, sendCoordinate; agent/consul/coordinate_endpoint.go)
----------------------------------------------------------------------------------
1. All agents together send the leader at most 64 updates a second, whatever the cluster's size.
2. The leader replicates up to 128 pending updates once a second, and keeps the rest for the next batch.
   (Consul writes 5 times as many every 5 seconds, and drops the rest.)
3. A coordinate is removed with its node, and ignored if the node is not registered.
4. `/datacenters` reports the responding server's view of the WAN pool, and needs no leader.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Any

import msgspec

from splitbrain.impl.features import catalog, distances
from splitbrain.impl.features.feature import Feature, LeaderContext
from splitbrain.impl.features.near import PLACES, GetDistances
from splitbrain.impl.gossip import Coordinate
from splitbrain.impl.http import body
from splitbrain.impl.http.backend import Agent
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.ports import Ports
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.requests import LeaderRequest, Options, RequestFailed, ServerContext, ServerRequest
from splitbrain.impl.state import Command, Query, Store

SECOND_NS = 1_000_000_000

UPDATE_INTERVAL_NS_MIN = 15 * SECOND_NS
UPDATES_PER_SECOND = 64
WRITE_NS = SECOND_NS
WRITTEN_AT_ONCE = 128
WAITING_MAX = 16 * WRITTEN_AT_ONCE
"""The limit of pending updates. Agents stay far below it, but HTTP clients can send updates too."""

log = logging.getLogger("agent.coordinate")


class WriteCoordinates(Command[bool], frozen=True, tag="coordinates"):
    """A command that stores the coordinates of registered nodes. Always returns True."""

    places: tuple[NodeCoordinate, ...]

    def apply(self, store: Store, index: int) -> bool:
        for place in self.places:
            known = store[catalog.NODES].get(place.node.lower()) is not None
            if known and store[PLACES].get(place.node.lower()) != place:
                store[PLACES].put(index, place)
        return True


def _remove_coordinate(store: Store, index: int, node: str) -> None:
    if store[PLACES].get(node.lower()) is not None:
        store[PLACES].remove(index, node.lower())


catalog.NODE_REMOVED_HOOKS.append(_remove_coordinate)


class UpdateCoordinate(LeaderRequest[bool], frozen=True, tag="Coordinate.Update"):
    """A request that queues a coordinate update for the leader's next batch. Always returns True."""

    place: NodeCoordinate

    async def execute(self, server: ServerContext) -> bool:
        if not self.place.coordinate.is_finite:
            raise RequestFailed("invalid coordinate")
        if not server.gossip.coordinate.is_compatible_with(self.place.coordinate):
            raise RequestFailed("incompatible coordinate")
        places, node = server.driver.pending_coordinates, self.place.node.lower()
        if len(places) >= WAITING_MAX and node not in places:
            raise RequestFailed(f"{len(places)} coordinate updates are pending: try again later")
        places[node] = self.place
        return True


class GetCoordinate(Query[NodeCoordinate | None], frozen=True, tag="Coordinate.Node"):
    node: str

    def execute(self, store: Store) -> tuple[int, NodeCoordinate | None]:
        return store[PLACES].index, store[PLACES].get(self.node.lower())


class ListCoordinates(Query[list[NodeCoordinate]], frozen=True, tag="Coordinate.ListNodes"):
    def execute(self, store: Store) -> tuple[int, list[NodeCoordinate]]:
        return store[PLACES].index, store[PLACES].list_rows_with_prefix("")


class ListWanCoordinates(
    ServerRequest[dict[str, list[NodeCoordinate]]], frozen=True, tag="Coordinate.ListDatacenters"
):
    """A request for the WAN coordinates of all servers, by datacenter."""

    async def execute(self, server: ServerContext) -> dict[str, list[NodeCoordinate]]:
        return {
            datacenter: [
                NodeCoordinate(node, where) for node, where in sorted(places.items()) if where is not None
            ]
            for datacenter, places in sorted(distances.collect_server_coordinates(server.gossip).items())
        }


# --- Sending and replicating updates


async def send_coordinate_updates(agent: Agent, ports: Ports) -> None:
    """Send this agent's coordinate to the leader periodically, until cancelled."""
    config = agent.config
    while not config.disable_coordinates:
        pause_ns = max(UPDATE_INTERVAL_NS_MIN, len(agent.list_members()) * SECOND_NS // UPDATES_PER_SECOND)
        await ports.clock.sleep(pause_ns + ports.random.randrange(pause_ns))
        try:
            options = Options(token=agent.tokens.agent_token)
            await agent.send_request(
                UpdateCoordinate(NodeCoordinate(config.node_name, agent.coordinate)), options
            )
        except RequestFailed as error:
            log.debug("cannot send this node's coordinate to the leader: %s", error)


async def replicate_coordinates(leader: LeaderContext) -> None:
    """Replicate the pending coordinate updates in batches. This is a leader duty."""
    pending = leader.pending_coordinates
    pending.clear()  # drop the updates of an earlier term
    while True:
        await leader.clock.sleep(WRITE_NS)
        some = [pending.pop(node) for node in list(islice(pending, WRITTEN_AT_ONCE))]
        if some:
            await leader.apply(WriteCoordinates(tuple(some)))


# --- HTTP


class CoordinateBody(msgspec.Struct, frozen=True, rename="pascal"):
    node: str = ""
    segment: str = ""
    coord: Coordinate = Coordinate()
    partition: str = ""
    datacenter: str = ""
    token: str = ""


def _coordinate_to_json(row: NodeCoordinate) -> dict[str, Any]:
    return {"Node": row.node, "Segment": "", "Coord": row.coordinate}


async def _list_datacenter_coordinates(exchange: HttpExchange) -> Response:
    found = (await exchange.send_request(ListWanCoordinates(), non_blocking=True)).result
    return exchange.respond_with_json(
        [
            {
                "Datacenter": name,
                "AreaID": "wan",
                "Coordinates": [_coordinate_to_json(place) for place in places],
            }
            for name, places in found.items()
        ]
    )


async def _list_node_coordinates(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(ListCoordinates())
    return await exchange.respond_with_list(
        reply.result if _is_request_for_default_segment(exchange) else [],
        _coordinate_to_json,
        *make_query_headers(reply),
    )


async def _get_node_coordinate(exchange: HttpExchange) -> Response:
    name = decode_url_path(exchange.path)
    reply = await exchange.send_request(GetCoordinate(name))
    if reply.result is None or not _is_request_for_default_segment(exchange):
        return Response(404, make_query_headers(reply))
    return exchange.respond_with_json(
        [_coordinate_to_json(NodeCoordinate(name, reply.result.coordinate))], *make_query_headers(reply)
    )


def _is_request_for_default_segment(exchange: HttpExchange) -> bool:
    """Return whether the request is for the default network segment, which is the only one."""
    return not exchange.parameters.get("segment")


async def _update_coordinate(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, CoordinateBody)
    if given.segment:
        raise HttpError(400, f"Segment {given.segment!r}: there are no network segments")
    await exchange.send_request(UpdateCoordinate(NodeCoordinate(given.node, given.coord)), non_blocking=True)
    return Response(200)


def _make_coordinate_route(method: str, handler: Callable[[HttpExchange], Awaitable[Response]]) -> Route:
    """Return a route that calls `handler`, or responds with 401 if network coordinates are disabled."""

    async def handle_if_enabled(exchange: HttpExchange) -> Response:
        if exchange.agent.config.disable_coordinates:
            raise HttpError(401, "Coordinate support disabled")
        return await handler(exchange)

    return Route((method,), handle_if_enabled)


FEATURE = Feature(
    tables=(PLACES,),
    queries=(GetCoordinate, ListCoordinates, GetDistances, ListWanCoordinates, UpdateCoordinate),
    commands=(WriteCoordinates,),
    routes={
        "/v1/coordinate/datacenters": _make_coordinate_route("GET", _list_datacenter_coordinates),
        "/v1/coordinate/nodes": _make_coordinate_route("GET", _list_node_coordinates),
        "/v1/coordinate/node/": _make_coordinate_route("GET", _get_node_coordinate),
        "/v1/coordinate/update": _make_coordinate_route("PUT", _update_coordinate),
    },
    duties=(replicate_coordinates,),
)
