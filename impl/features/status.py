"""/v1/status/: the leader and the Raft peers, as the responding server sees them.

Source: Consul, agent/status_endpoint.go.
"""

from __future__ import annotations

from splitbrain.impl.features.feature import Feature
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import Response
from splitbrain.impl.net.addresses import join_host_port
from splitbrain.impl.requests import ServerContext, ServerRequest


class GetLeaderAddress(ServerRequest[str], frozen=True, tag="Status.Leader"):
    """A request for the leader's RPC address as "ip:port". The result is "" if no leader is known."""

    async def execute(self, server: ServerContext) -> str:
        leader = server.core.leader
        address = None if leader is None else server.find_server_address(leader)
        return "" if address is None else join_host_port(*address)


class ListPeerAddresses(ServerRequest[list[str]], frozen=True, tag="Status.Peers"):
    """A request for the RPC addresses of the Raft peers."""

    async def execute(self, server: ServerContext) -> list[str]:
        return [peer.address for peer in server.core.configuration.servers]


async def _get_leader(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json((await exchange.send_request(GetLeaderAddress())).result)


async def _list_peers(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json((await exchange.send_request(ListPeerAddresses())).result)


FEATURE = Feature(
    queries=(GetLeaderAddress, ListPeerAddresses),
    routes={
        "/v1/status/leader": Route(("GET",), _get_leader),
        "/v1/status/peers": Route(("GET",), _list_peers),
    },
)
