"""Prepared queries, executed: who is well here, or else in another datacenter.

Rules (Consul: agent/consul/prepared_query_endpoint.go)
------------------------------------------------------
1. Instances come in any order; or the nearest first, to the node that the client names, or else the query. If
   that is one of them it is the very first.
2. If nobody is well here, other datacenters are asked, one after another: the nearest ones, then those that
   the query names. One that nobody knows is skipped, one that fails too, and none is asked twice.
3. Who is asked for another datacenter does not ask on.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from random import Random

import msgspec

from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import Instance
from splitbrain.impl.features.near import distances
from splitbrain.impl.features.query.rows import PreparedQuery, Wanted, resolve
from splitbrain.impl.requests import Inquiry, Options, Reply, RequestFailed, Standing
from splitbrain.impl.state import Query, Store

ANSWER_SECONDS = 2.0
"""A datacenter that takes longer has just been cut off, for all that its neighbours know."""
OWN_PLACES = 10
"""The node that all are to be near is looked for among so many."""

log = logging.getLogger("agent.prepared_query")


class Asked(msgspec.Struct, frozen=True):
    """How somebody wants a query executed."""

    name: str
    """Or its id."""
    agent: str
    """The node whose agent was asked; empty if it is of another datacenter, where others have its name."""
    address: str
    """The client's."""
    chance: str
    """Decides the order, so that a server with the same state gives the same answer."""
    near: str = ""
    """A node, `_agent` or `_ip`; empty: as the query has it."""
    limit: int = 0


class Found(msgspec.Struct, frozen=True):
    """What came of it."""

    query: PreparedQuery
    """A template is filled in."""
    instances: tuple[Instance, ...]
    datacenter: str = ""
    failovers: int = 0
    """How many others were asked."""


class Resolve(Query[PreparedQuery | None], frozen=True, tag="PreparedQuery.Explain"):
    """The query that a name or an id stands for."""

    name: str

    def answer(self, store: Store) -> tuple[int, PreparedQuery | None]:
        try:
            return 0, resolve(store, self.name)
        except ValueError as error:
            raise RequestFailed(str(error)) from None


class FindHere(Query[Found | None], frozen=True, tag="PreparedQuery.ExecuteHere"):
    """In this datacenter."""

    asked: Asked

    def answer(self, store: Store) -> tuple[int, Found | None]:
        asked = self.asked
        _, query = Resolve(asked.name).answer(store)
        if query is None:
            return 0, None
        instances = find(store, query.service, asked.chance)
        near = _node_that_is_meant(store, asked, query)
        instances = _nearest_first(store, near, instances) if near else instances
        told = msgspec.structs.replace(query, token="")  # anybody on the server port may ask
        return 0, Found(told, tuple(instances[: asked.limit] if asked.limit > 0 else instances))


class FindThere(Query[tuple[Instance, ...]], frozen=True, tag="PreparedQuery.ExecuteRemote"):
    """For another datacenter, which has the query."""

    wanted: Wanted
    chance: str
    limit: int

    def answer(self, store: Store) -> tuple[int, tuple[Instance, ...]]:
        instances = find(store, self.wanted, self.chance)
        return 0, tuple(instances[: self.limit] if self.limit > 0 else instances)


def find(store: Store, wanted: Wanted, chance: str) -> list[Instance]:
    """Those that are wanted and well, in any order."""
    ignored = wanted.ignore_check_ids or ()
    bad = (catalog.CRITICAL, catalog.WARNING) if wanted.only_passing else (catalog.CRITICAL,)
    tags = {tag.lower() for tag in wanted.tags or ()}
    without = {tag[1:] for tag in tags if tag.startswith("!")}
    tags = {tag for tag in tags if not tag.startswith("!")}

    def is_wanted(one: Instance) -> bool:
        own = {tag.lower() for tag in one.service.tags}
        return (
            not any(check.status in bad and check.id not in ignored for check in one.checks)
            and _has(one.node.meta, wanted.node_meta)
            and _has(one.service.meta, wanted.service_meta)
            and tags <= own
            and not without & own
        )

    instances = [one for one in catalog.Instances(wanted.service).answer(store)[1] if is_wanted(one)]
    Random(chance).shuffle(instances)
    return instances


def _has(meta: Mapping[str, str], wanted: Mapping[str, str] | None) -> bool:
    return meta.items() >= (wanted or {}).items()


def _node_that_is_meant(store: Store, asked: Asked, query: PreparedQuery) -> str:
    near = asked.near or query.service.near
    if near == "_agent":
        return asked.agent
    if near == "_ip":
        return next((node.name for node in store[catalog.NODES] if node.address == asked.address), "")
    return near


def _nearest_first(store: Store, near: str, instances: list[Instance]) -> list[Instance]:
    away = distances(store, near, [one.node.name for one in instances])
    if away:
        order = sorted(range(len(instances)), key=away.__getitem__)
        instances = [instances[place] for place in order]
    for place, one in enumerate(instances[:OWN_PLACES]):
        if one.node.name.lower() == near.lower():
            instances[0], instances[place] = one, instances[0]
            break
    return instances


class Execute(Inquiry[Reply[Found | None]], frozen=True, tag="PreparedQuery.Execute"):
    """Here, or else elsewhere; None if there is no such query."""

    asked: Asked
    options: Options
    """How fresh the answer has to be, here and there."""

    async def answer(self, server: Standing) -> Reply[Found | None]:
        reply = await server.request(FindHere(self.asked), self.options)
        if reply.result is None:
            return reply
        found = msgspec.structs.replace(reply.result, datacenter=server.identity().datacenter)
        if not found.instances:
            _, own = Resolve(self.asked.name).answer(server.driver.machine.store)
            options = self.options
            if own is not None and own.token:  # which no other agent has told us
                options = msgspec.structs.replace(options, token=own.token)
            found = await fail_over(server, found, self.asked, options)
        return msgspec.structs.replace(reply, result=found)


async def fail_over(server: Standing, found: Found, asked: Asked, options: Options) -> Found:
    """What other datacenters have."""
    failover, known = found.query.service.failover, server.datacenters()
    request = FindThere(found.query.service, asked.chance, asked.limit)
    for datacenter in set(failover.named) - {*known, found.datacenter}:
        log.warning("%s: nobody knows a datacenter %s", found.query.name, datacenter)
    for datacenter in _to_ask(known, failover.nearest_n, failover.named):
        tried = found.failovers + 1
        found = msgspec.structs.replace(found, failovers=tried)
        try:
            elsewhere = msgspec.structs.replace(options, datacenter=datacenter)
            async with asyncio.timeout(ANSWER_SECONDS):
                instances = (await server.request(request, elsewhere)).result
        except (RequestFailed, TimeoutError) as error:
            log.warning("%s in %s: %s", found.query.service.service, datacenter, error or "no answer")
            continue
        found = msgspec.structs.replace(found, instances=instances, datacenter=datacenter)
        if instances:
            break
    return found


def _to_ask(known: Sequence[str], nearest: int, named: Sequence[str]) -> list[str]:
    return list(dict.fromkeys([*known[:nearest], *(one for one in named if one in known)]))
