"""The HTTP handlers for prepared queries."""

from __future__ import annotations

import ipaddress
from typing import Any

import msgspec

from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import ServiceInstance
from splitbrain.impl.features.query.execution import (
    ExecutePreparedQuery,
    ExecutionParameters,
    ExecutionResult,
    ResolvePreparedQuery,
)
from splitbrain.impl.features.query.rows import (
    GetPreparedQuery,
    ListPreparedQueries,
    PreparedQuery,
    PutPreparedQuery,
    RemovePreparedQuery,
    find_validation_error,
)
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.requests import RequestFailed

# Clients match this text of Consul's.
NOT_FOUND = "Query not found"


async def _list_or_create_queries(exchange: HttpExchange) -> Response:
    if exchange.method == "GET":
        reply = await exchange.send_request(ListPreparedQueries())
        return await exchange.respond_with_list(reply.result, lambda query: query, *make_query_headers(reply))
    query = await body.read_json_body(exchange, PreparedQuery)
    if query.id:
        raise RequestFailed("omit ID: the servers choose that of a new query")
    query = msgspec.structs.replace(query, id=exchange.agent.generate_uuid())
    await _store_query(exchange, query, is_new=True)
    return exchange.respond_with_json({"ID": query.id})


async def _store_query(exchange: HttpExchange, query: PreparedQuery, *, is_new: bool) -> None:
    failure = find_validation_error(query) or await exchange.apply_command(PutPreparedQuery(query, is_new))
    if failure:
        raise RequestFailed(failure)


async def _handle_query_request(exchange: HttpExchange) -> Response:
    for ending, handler in ((b"/execute", _execute_query), (b"/explain", _explain_query)):
        if exchange.path.endswith(ending):
            if exchange.method != "GET":
                raise HttpError(405, f"method {exchange.method} not allowed", (b"allow", b"GET"))
            return await handler(exchange, decode_url_path(exchange.path.removesuffix(ending)))
    id_ = decode_url_path(exchange.path).lower()
    if len(id_) != 36:  # probably a name instead of an id
        raise RequestFailed("the ID of the query is not a UUID")
    if exchange.method == "GET":
        reply = await exchange.send_request(GetPreparedQuery(id_))
        if reply.result is None:
            raise HttpError(404, NOT_FOUND)
        return exchange.respond_with_json([reply.result], *make_query_headers(reply))
    if exchange.method == "PUT":
        query = await body.read_json_body(exchange, PreparedQuery, optional=True)
        await _store_query(exchange, msgspec.structs.replace(query, id=id_), is_new=False)
    elif failure := await exchange.apply_command(RemovePreparedQuery(id_)):
        raise RequestFailed(failure)
    return Response(200)


async def _explain_query(exchange: HttpExchange, name: str) -> Response:
    reply = await exchange.send_request(ResolvePreparedQuery(name), non_blocking=True)
    if reply.result is None:
        raise HttpError(404, NOT_FOUND)
    return exchange.respond_with_json({"Query": reply.result}, *make_query_headers(reply))


async def _execute_query(exchange: HttpExchange, name: str) -> Response:
    agent, parameters = exchange.agent, exchange.parameters
    if parameters.get("connect", "false").lower() not in ("", "0", "f", "false"):
        raise HttpError(400, "?connect: there is no service mesh")
    limit = parameters.get("limit") or "0"
    if not limit.removeprefix("-").isdecimal():
        raise RequestFailed(f"?limit: {limit!r} is not a number")
    near = parameters.get("near", "")
    node = agent.config.node_name if exchange.datacenter == agent.config.datacenter else ""
    asked = ExecutionParameters(
        name, node, _get_client_address(exchange), agent.generate_uuid(), near, int(limit)
    )
    here = msgspec.structs.replace(exchange.options, datacenter="", min_index=0)
    reply = (await exchange.send_request(ExecutePreparedQuery(asked, here), non_blocking=True)).result
    if reply.result is None:
        raise HttpError(404, NOT_FOUND)
    return exchange.respond_with_json(_result_to_json(exchange, reply.result), *make_query_headers(reply))


def _get_client_address(exchange: HttpExchange) -> str:
    """Return the HTTP client's IP address.

    This is the first address in the X-Forwarded-For header. If that is missing or invalid, it is the remote
    address of the connection.
    """
    headers = dict(exchange.headers)
    forwarded = headers.get(b"x-forwarded-for", b"").decode(errors="replace").split(",")[0].strip()
    try:
        return str(ipaddress.ip_address(forwarded))
    except ValueError:
        return exchange.client


def _result_to_json(exchange: HttpExchange, found: ExecutionResult) -> dict[str, Any]:
    def instance_to_json(one: ServiceInstance) -> dict[str, Any]:
        return {
            "Node": {**catalog.node_to_json(exchange, one.node), "Datacenter": found.datacenter},
            "Service": catalog.service_to_json(one.service),
            "Checks": [catalog.check_to_json(check) for check in one.checks],
        }

    return {
        "Service": found.query.service.service,
        "Nodes": [instance_to_json(one) for one in found.instances],
        "DNS": found.query.dns,
        "Datacenter": found.datacenter,
        "PeerName": "",
        "Failovers": found.failovers,
    }


ROUTES = {
    "/v1/query": Route(("GET", "POST"), _list_or_create_queries),
    "/v1/query/": Route(("GET", "PUT", "DELETE"), _handle_query_request),
}
