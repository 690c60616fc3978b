"""Executes prepared queries: finds healthy instances in this datacenter, or fails over to others.

Rules (Consul: agent/consul/prepared_query_endpoint.go)
------------------------------------------------------
1. Instances are shuffled, or sorted by distance from the node that the client or else the query names. An
   instance on that node comes first.
2. If no local instance is healthy, other datacenters are tried in turn: the nearest ones, then those that the
   query names. Unknown and failing datacenters are skipped, and none is tried twice.
3. A datacenter that handles a failover does not fail over further.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from random import Random

import msgspec

from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import ServiceInstance
from splitbrain.impl.features.near import compute_distances_from
from splitbrain.impl.features.query.rows import PreparedQuery, ServiceQuery, find_query_by_id_or_name
from splitbrain.impl.requests import Options, Reply, RequestFailed, ServerContext, ServerRequest
from splitbrain.impl.state import Query, Store

FAILOVER_TIMEOUT_SECONDS = 2.0
"""The timeout for each failover. A slower datacenter is assumed to be partitioned."""
NEAR_SEARCH_LIMIT = 10
"""How many of the first results are searched for an instance on the `near` node."""

log = logging.getLogger("agent.prepared_query")


class ExecutionParameters(msgspec.Struct, frozen=True):
    """The parameters of one execution of a prepared query."""

    name: str
    """The query's name or id."""
    agent: str
    """The node of the agent that received the request; empty if that agent is in another datacenter."""
    address: str
    """The client's IP address."""
    chance: str
    """The seed for shuffling, so that servers with the same state give the same result."""
    near: str = ""
    """A node name, `_agent` or `_ip`; empty to use the query's setting."""
    limit: int = 0


class ExecutionResult(msgspec.Struct, frozen=True):
    """The result of executing a prepared query."""

    query: PreparedQuery
    """The query that was executed. A template is already rendered."""
    instances: tuple[ServiceInstance, ...]
    datacenter: str = ""
    failovers: int = 0
    """How many other datacenters were tried."""


class ResolvePreparedQuery(Query[PreparedQuery | None], frozen=True, tag="PreparedQuery.Explain"):
    """A query that finds a prepared query by name or id. If it finds a template, it fills in the
    placeholders."""

    name: str

    def execute(self, store: Store) -> tuple[int, PreparedQuery | None]:
        try:
            return 0, find_query_by_id_or_name(store, self.name)
        except ValueError as error:
            raise RequestFailed(str(error)) from None


class ExecuteLocalQuery(Query[ExecutionResult | None], frozen=True, tag="PreparedQuery.ExecuteHere"):
    """A query that executes a prepared query in this datacenter, without failover."""

    asked: ExecutionParameters

    def execute(self, store: Store) -> tuple[int, ExecutionResult | None]:
        asked = self.asked
        _, query = ResolvePreparedQuery(asked.name).execute(store)
        if query is None:
            return 0, None
        instances = find_instances(store, query.service, asked.chance)
        near = _resolve_near_parameter(store, asked, query)
        instances = _sort_by_distance(store, near, instances) if near else instances
        redacted = msgspec.structs.replace(query, token="")  # any peer on the server port may send this query
        return 0, ExecutionResult(redacted, tuple(instances[: asked.limit] if asked.limit > 0 else instances))


class ExecuteRemoteQuery(Query[tuple[ServiceInstance, ...]], frozen=True, tag="PreparedQuery.ExecuteRemote"):
    """A query for the healthy instances of a service, sent to another datacenter during failover.

    Failover happens when a prepared query finds no instance in the local datacenter.
    """

    wanted: ServiceQuery
    chance: str
    limit: int

    def execute(self, store: Store) -> tuple[int, tuple[ServiceInstance, ...]]:
        instances = find_instances(store, self.wanted, self.chance)
        return 0, tuple(instances[: self.limit] if self.limit > 0 else instances)


def find_instances(store: Store, wanted: ServiceQuery, seed: str) -> list[ServiceInstance]:
    """Return the healthy instances that match `wanted`, shuffled with `seed`."""
    ignored = wanted.ignore_check_ids or ()
    bad = (catalog.CRITICAL, catalog.WARNING) if wanted.only_passing else (catalog.CRITICAL,)
    tags = {tag.lower() for tag in wanted.tags or ()}
    without = {tag[1:] for tag in tags if tag.startswith("!")}
    tags = {tag for tag in tags if not tag.startswith("!")}

    def matches_query(one: ServiceInstance) -> bool:
        own = {tag.lower() for tag in one.service.tags}
        return (
            not any(check.status in bad and check.id not in ignored for check in one.checks)
            and _matches_meta_filter(one.node.meta, wanted.node_meta)
            and _matches_meta_filter(one.service.meta, wanted.service_meta)
            and tags <= own
            and not without & own
        )

    instances = [one for one in catalog.ListInstances(wanted.service).execute(store)[1] if matches_query(one)]
    Random(seed).shuffle(instances)
    return instances


def _matches_meta_filter(meta: Mapping[str, str], wanted: Mapping[str, str] | None) -> bool:
    return meta.items() >= (wanted or {}).items()


def _resolve_near_parameter(store: Store, asked: ExecutionParameters, query: PreparedQuery) -> str:
    near = asked.near or query.service.near
    if near == "_agent":
        return asked.agent
    if near == "_ip":
        return next((node.name for node in store[catalog.NODES] if node.address == asked.address), "")
    return near


def _sort_by_distance(store: Store, near: str, instances: list[ServiceInstance]) -> list[ServiceInstance]:
    away = compute_distances_from(store, near, [one.node.name for one in instances])
    if away:
        order = sorted(range(len(instances)), key=away.__getitem__)
        instances = [instances[place] for place in order]
    for place, one in enumerate(instances[:NEAR_SEARCH_LIMIT]):
        if one.node.name.lower() == near.lower():
            instances[0], instances[place] = one, instances[0]
            break
    return instances


class ExecutePreparedQuery(
    ServerRequest[Reply[ExecutionResult | None]], frozen=True, tag="PreparedQuery.Execute"
):
    """A request to execute a prepared query, with failover. The result is None if the query does not
    exist."""

    asked: ExecutionParameters
    options: Options
    """The consistency mode and token for the local and the remote lookups."""

    async def execute(self, server: ServerContext) -> Reply[ExecutionResult | None]:
        reply = await server.send_request(ExecuteLocalQuery(self.asked), self.options)
        if reply.result is None:
            return reply
        found = msgspec.structs.replace(reply.result, datacenter=server.get_identity().datacenter)
        if not found.instances:
            _, own = ResolvePreparedQuery(self.asked.name).execute(server.driver.machine.store)
            options = self.options
            # `ExecuteLocalQuery` strips the token, so read it from the local state.
            if own is not None and own.token:
                options = msgspec.structs.replace(options, token=own.token)
            found = await try_failover_datacenters(server, found, self.asked, options)
        return msgspec.structs.replace(reply, result=found)


async def try_failover_datacenters(
    server: ServerContext, found: ExecutionResult, asked: ExecutionParameters, options: Options
) -> ExecutionResult:
    """Try a prepared query in each of its failover datacenters, until one has instances.

    `found` is the empty result from the local datacenter. Returns a copy of it with the instances, their
    datacenter and the number of datacenters tried.
    """
    failover, known = found.query.service.failover, server.list_other_datacenters()
    request = ExecuteRemoteQuery(found.query.service, asked.chance, asked.limit)
    for datacenter in set(failover.listed_datacenters) - {*known, found.datacenter}:
        log.warning("%s: unknown datacenter %s", found.query.name, datacenter)
    for datacenter in _order_failover_datacenters(known, failover.nearest_n, failover.listed_datacenters):
        tried = found.failovers + 1
        found = msgspec.structs.replace(found, failovers=tried)
        try:
            elsewhere = msgspec.structs.replace(options, datacenter=datacenter)
            async with asyncio.timeout(FAILOVER_TIMEOUT_SECONDS):
                instances = (await server.send_request(request, elsewhere)).result
        except (RequestFailed, TimeoutError) as error:
            log.warning("%s in %s: %s", found.query.service.service, datacenter, str(error) or "no answer")
            continue
        found = msgspec.structs.replace(found, instances=instances, datacenter=datacenter)
        if instances:
            break
    return found


def _order_failover_datacenters(
    by_distance: Sequence[str], nearest_count: int, named: Sequence[str]
) -> list[str]:
    return list(dict.fromkeys([*by_distance[:nearest_count], *(one for one in named if one in by_distance)]))
