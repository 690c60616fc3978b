"""/v1/catalog/datacenters: all datacenters that the servers know, the nearest first."""

from __future__ import annotations

from splitbrain.impl.features.feature import Feature
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import Response
from splitbrain.impl.requests import ServerContext, ServerRequest


class ListDatacenters(ServerRequest[list[str]], frozen=True, tag="Catalog.ListDatacenters"):
    """A request for the names of all known datacenters.

    The responding server's datacenter is listed first. The others follow, nearest first.
    """

    async def execute(self, server: ServerContext) -> list[str]:
        return [server.get_identity().datacenter, *server.list_other_datacenters()]


async def _list_datacenters(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json((await exchange.send_request(ListDatacenters())).result)


FEATURE = Feature(
    queries=(ListDatacenters,),
    routes={"/v1/catalog/datacenters": Route(("GET",), _list_datacenters)},
)
