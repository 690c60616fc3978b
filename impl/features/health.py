"""/v1/health/: the health checks of nodes and services.

Source: Consul, agent/health_endpoint.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any

import msgspec

from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import Check, ServiceInstance
from splitbrain.impl.features.catalog.queries import ListNodes
from splitbrain.impl.features.catalog.responses import parse_node_meta
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.features.near import sort_by_distance
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.requests import Reply
from splitbrain.impl.state import Query, Store


class ListChecksInState(Query[list[Check]], frozen=True, tag="Health.ChecksInState"):
    """A query for the health checks whose status is `state`, or for all checks if `state` is "any"."""

    state: str
    node_meta: dict[str, str] = msgspec.field(default_factory=dict)

    def execute(self, store: Store) -> tuple[int, list[Check]]:
        checks = [one for one in store[catalog.CHECKS] if self.state in ("any", one.status)]
        index = catalog.get_last_change_index(store, catalog.ALL_CHECKS)
        if not self.node_meta:
            return index, checks
        nodes_index, nodes = ListNodes().execute(store)
        names = {node.name.lower() for node in nodes if node.meta.items() >= self.node_meta.items()}
        return max(index, nodes_index), [one for one in checks if one.node.lower() in names]


async def _list_node_checks(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(
        catalog.GetNodeWithServicesAndChecks(catalog.parse_name_from_path(exchange, "node"))
    )
    checks = () if reply.result is None else reply.result.checks
    return await _respond_with_checks(exchange, checks, reply)


async def _list_service_checks(exchange: HttpExchange) -> Response:
    """List the checks of a service on all nodes."""
    reply = await exchange.send_request(
        catalog.ListInstances(catalog.parse_name_from_path(exchange, "service"))
    )
    instances = await catalog.filter_and_sort_instances(exchange, reply.result)
    own = [check for one in instances for check in one.checks if check.service_id]
    return await _respond_with_checks(exchange, own, reply)


async def _list_checks_in_state(exchange: HttpExchange) -> Response:
    state = exchange.path.decode(errors="replace")
    if not state:
        raise HttpError(400, "Missing check state")
    reply = await exchange.send_request(ListChecksInState(state, parse_node_meta(exchange)))
    checks = await sort_by_distance(exchange, reply.result, attrgetter("node"))
    return await _respond_with_checks(exchange, checks, reply)


async def _respond_with_checks(
    exchange: HttpExchange, checks: Sequence[Check], reply: Reply[Any]
) -> Response:
    return await exchange.respond_with_filtered_list(
        checks, catalog.check_to_json, *make_query_headers(reply), fields=catalog.selectors.CHECK
    )


async def _list_instances(exchange: HttpExchange) -> Response:
    _reject_peer_parameter(exchange)
    return await _respond_with_instances(
        exchange,
        await exchange.send_request(catalog.ListInstances(catalog.parse_name_from_path(exchange, "service"))),
    )


async def _list_mesh_endpoints(exchange: HttpExchange) -> Response:
    _reject_peer_parameter(exchange)
    return await _respond_with_instances(
        exchange,
        await exchange.send_request(
            catalog.ListMeshEndpoints(catalog.parse_name_from_path(exchange, "service"))
        ),
    )


def _reject_peer_parameter(exchange: HttpExchange) -> None:
    """Raise HttpError 400 for `?peer=`, whose caller would take local instances for another cluster's."""
    if exchange.parameters.get("peer"):
        raise HttpError(400, "?peer: this agent has no peering; for a federated datacenter, use ?dc")


async def _respond_with_instances(
    exchange: HttpExchange, reply: Reply[tuple[ServiceInstance, ...]]
) -> Response:
    instances = await catalog.filter_and_sort_instances(exchange, reply.result)
    if _parse_passing_parameter(exchange):
        instances = [one for one in instances if is_passing(one)]

    return await exchange.respond_with_filtered_list(
        instances,
        catalog.make_caching_instance_encoder(exchange, _instance_to_json),
        *make_query_headers(reply),
        fields=catalog.selectors.INSTANCE,
    )


def _instance_to_json(exchange: HttpExchange, one: ServiceInstance) -> dict[str, Any]:
    return {
        "Node": catalog.node_to_json(exchange, one.node),
        "Service": catalog.service_to_json(one.service),
        "Checks": [catalog.check_to_json(check) for check in one.checks],
    }


def _parse_passing_parameter(exchange: HttpExchange) -> bool:
    given = exchange.parameters.get("passing")
    if given in (None, "false", "False", "FALSE", "f", "F", "0"):
        return False
    if given in ("", "true", "True", "TRUE", "t", "T", "1"):
        return True
    raise HttpError(400, "?passing is neither true nor false")


def is_passing(instance: ServiceInstance) -> bool:
    """Return whether all checks of an instance and of its node are passing."""
    return all(check.status == catalog.PASSING for check in instance.checks)


FEATURE = Feature(
    queries=(ListChecksInState,),
    routes={
        "/v1/health/node/": Route(("GET",), _list_node_checks),
        "/v1/health/checks/": Route(("GET",), _list_service_checks),
        "/v1/health/state/": Route(("GET",), _list_checks_in_state),
        "/v1/health/service/": Route(("GET",), _list_instances),
        "/v1/health/connect/": Route(("GET",), _list_mesh_endpoints),
    },
)
