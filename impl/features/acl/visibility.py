"""Filters query results by the caller's ACL permissions.

A list loses its forbidden rows, and a response header says so. A single forbidden object is either refused or
reported as missing. The server that evaluates the query filters it, each time a blocking query is evaluated.

Source: Consul, agent/structs/aclfilter/filter.go and the endpoints that use it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import msgspec

from splitbrain.impl import records
from splitbrain.impl.acl.authority import Authority, Denied
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.features import catalog, coordinate, health, kv, mesh, near, sessions, txn, usage
from splitbrain.impl.features.acl import queries as acl
from splitbrain.impl.features.acl.rows import HIDDEN, TokenView
from splitbrain.impl.features.catalog import Check, Instance, Node, Service
from splitbrain.impl.features.catalog.queries import Everything, ListNodes, ListServices, Place, Proxies
from splitbrain.impl.features.cluster import Get as GetAutopilot
from splitbrain.impl.features.query import rows as prepared
from splitbrain.impl.features.query.execution import FindHere, FindThere, Found, Resolve
from splitbrain.impl.features.query.rows import PreparedQuery
from splitbrain.impl.state import Query, Store

READ, LIST, WRITE = Access.READ, Access.LIST, Access.WRITE

Row = TypeVar("Row")


class Case(NamedTuple):
    """The inputs of an ACL decision: the caller's permissions, the state, and the time."""

    authority: Authority
    store: Store
    now_ns: int
    """The wall-clock time in nanoseconds since the Unix epoch."""
    lists_keys: bool = False
    """Whether listing keys requires `list` access (`enable_key_list_policy`)."""


Shown = tuple[Any, bool]
"""A filtered result, and whether anything was removed from it."""


def _some(rows: Sequence[Row], may: Callable[[Row], bool]) -> tuple[list[Row], bool]:
    left = [row for row in rows if may(row)]
    return left, len(left) < len(rows)


def _one(may: Callable[[Authority, Any], bool]) -> Callable[[Any, Case], Shown]:
    """Return a filter that replaces a single result with None unless `may` allows it."""

    def show(result: Any, case: Case) -> Shown:
        hidden = result is not None and not may(case.authority, result)
        return (None if hidden else result), hidden

    return show


def _each(may: Callable[[Authority, Any], bool]) -> Callable[[Any, Case], Shown]:
    def show(result: Any, case: Case) -> Shown:
        left, filtered = _some(result, lambda row: may(case.authority, row))
        return (tuple(left) if isinstance(result, tuple) else left), filtered

    return show


# --- Read permissions for each kind of row


def _may_see_pair(authority: Authority, pair: kv.Pair) -> bool:
    return authority.may(READ, "key", pair.key)


def _may_see_node(authority: Authority, node: Node) -> bool:
    return authority.may(READ, "node", node.name)


def _may_see_instance(authority: Authority, one: Instance) -> bool:
    return _may_see_node(authority, one.node) and authority.may(READ, "service", one.service.name)


def _may_see_check(authority: Authority, check: Check) -> bool:
    of_service = not check.service_name or authority.may(READ, "service", check.service_name)
    return of_service and authority.may(READ, "node", check.node)


def _may_see_session(authority: Authority, session: sessions.Session) -> bool:
    return authority.may(READ, "session", session.node)


def _may_see_place(authority: Authority, place: records.Place) -> bool:
    return authority.may(READ, "node", place.node)


# --- The catalog


def _services(result: Mapping[str, list[str]], case: Case) -> Shown:
    left = {name: tags for name, tags in result.items() if case.authority.may(READ, "service", name)}
    return left, len(left) < len(result)


def _on_node(result: Everything | None, case: Case) -> Shown:
    if result is None:
        return None, False
    if not _may_see_node(case.authority, result.node):
        return None, True

    def may_see_service(one: Service) -> bool:
        return case.authority.may(READ, "service", one.name)

    services, fewer_services = _some(result.services, may_see_service)
    checks, fewer_checks = _some(result.checks, lambda check: _may_see_check(case.authority, check))
    return Everything(result.node, tuple(services), tuple(checks)), fewer_services or fewer_checks


def _at_address(result: Place | None, case: Case) -> Shown:
    hidden = result is not None and not case.authority.may(READ, result.kind, result.name)
    return (None if hidden else result), hidden


# --- Transactions


def outcome(result: txn.Outcome, case: Case) -> Shown:
    """Remove the pairs and rows that the caller may not read from a transaction's result."""
    is_seen = [_may_see_pair(case.authority, pair) for pair in result.pairs]
    rows = tuple(
        msgspec.structs.replace(row, after=sum(is_seen[: row.after]))
        for row in result.rows
        if _may_see_found(case.authority, row)
    )
    pairs = tuple(pair for pair, seen in zip(result.pairs, is_seen, strict=True) if seen)
    filtered = len(pairs) < len(result.pairs) or len(rows) < len(result.rows)
    return msgspec.structs.replace(result, pairs=pairs, rows=rows), filtered


def _may_see_found(authority: Authority, row: txn.Found) -> bool:
    if row.node is not None:
        return _may_see_node(authority, row.node)
    if row.service is not None:
        return authority.may(READ, "service", row.service.name)
    assert row.check is not None
    if row.check.service_name:
        return authority.may(READ, "service", row.check.service_name)
    return authority.may(READ, "node", row.check.node)


# --- Prepared queries


def has_acl_name(one: PreparedQuery) -> bool:
    """Return whether ACLs apply to a prepared query. An unnamed one is protected only by its id."""
    return bool(one.name or one.template.type)


def _without_token(one: PreparedQuery, case: Case) -> PreparedQuery:
    hides = bool(one.token) and not case.authority.may(WRITE, "acl")
    return msgspec.structs.replace(one, token=HIDDEN) if hides else one


def _prepared_query(result: PreparedQuery | None, case: Case) -> Shown:
    if result is None:
        return None, False
    manages = case.authority.may(WRITE, "acl")
    if has_acl_name(result) and not (manages or case.authority.may(READ, "query", result.name)):
        raise Denied("Permission denied")
    return _without_token(result, case), False


def _prepared_queries(result: Sequence[PreparedQuery], case: Case) -> Shown:
    if case.authority.may(WRITE, "acl"):
        return result, False
    named = [one for one in result if has_acl_name(one)]
    left, filtered = _some(named, lambda one: case.authority.may(READ, "query", one.name))
    return [_without_token(one, case) for one in left], filtered


# --- Tokens


def _token(result: TokenView | None, case: Case) -> Shown:
    """Hide an expired token, and redact the secret unless the caller has `acl:write`."""
    if result is None or result.token.is_expired(case.now_ns):
        return None, False
    if case.authority.may(WRITE, "acl"):
        return result, False
    return msgspec.structs.replace(result, token=msgspec.structs.replace(result.token, secret=HIDDEN)), False


def _own_token(result: TokenView | None, case: Case) -> Shown:
    return (None if result is None or result.token.is_expired(case.now_ns) else result), False


def _tokens(result: Sequence[TokenView], case: Case) -> Shown:
    shown = (_token(one, case)[0] for one in result)
    return [one for one in shown if one is not None], False


def _as_it_is(result: Any, case: Case) -> Shown:
    return result, False


SHOWN: Mapping[type[Query[Any]], Callable[[Any, Case], Shown]] = {
    kv.Get: _as_it_is,
    kv.List: _each(_may_see_pair),
    txn.Read: outcome,
    ListNodes: _each(_may_see_node),
    ListServices: _services,
    catalog.Instances: _each(_may_see_instance),
    Proxies: _each(_may_see_instance),
    catalog.OnNode: _on_node,
    catalog.AtAddress: _at_address,
    health.InState: _each(_may_see_check),
    coordinate.Get: _as_it_is,
    coordinate.List: _each(_may_see_place),
    near.Distances: _as_it_is,
    sessions.Get: _one(_may_see_session),
    sessions.List: _each(_may_see_session),
    prepared.Get: _prepared_query,
    prepared.List: _prepared_queries,
    Resolve: _prepared_query,
    GetAutopilot: _as_it_is,
    acl.ResolveToken: _as_it_is,
    acl.ReadToken: _token,
    acl.ReadOwnToken: _own_token,
    acl.ListTokens: _tokens,
    acl.ReadPolicy: _as_it_is,
    acl.ListPolicies: _as_it_is,
    acl.ReadRole: _as_it_is,
    acl.ListRoles: _as_it_is,
    mesh.ConfigEntries: _as_it_is,
    mesh.Roots: _as_it_is,
    usage.Count: _as_it_is,
}


# --- Queries that truncate their results, and so must be filtered first


def _keys(asked: kv.ListKeys, case: Case) -> tuple[int, list[str], bool]:
    index, pairs = kv.get_tree(case.store, asked.prefix)
    left, filtered = _some(pairs, lambda pair: _may_see_pair(case.authority, pair))
    return index, kv.shortened([pair.key for pair in left], asked.prefix, asked.separator), filtered


def _found_here(asked: FindHere, case: Case) -> tuple[int, Found | None, bool]:
    all_of_them = msgspec.structs.replace(asked, asked=msgspec.structs.replace(asked.asked, limit=0))
    index, found = all_of_them.answer(case.store)
    if found is None:
        return index, None, False
    left, filtered = _instances(found.instances, asked.asked.limit, case)
    return index, msgspec.structs.replace(found, instances=left), filtered


def _found_there(asked: FindThere, case: Case) -> tuple[int, tuple[Instance, ...], bool]:
    index, found = msgspec.structs.replace(asked, limit=0).answer(case.store)
    return index, *_instances(found, asked.limit, case)


def _instances(found: Sequence[Instance], limit: int, case: Case) -> tuple[tuple[Instance, ...], bool]:
    left, filtered = _some(found, lambda one: _may_see_instance(case.authority, one))
    return tuple(left[:limit] if limit > 0 else left), filtered


ANSWERED: Mapping[type[Query[Any]], Callable[[Any, Case], tuple[int, Any, bool]]] = {
    kv.ListKeys: _keys,
    FindHere: _found_here,
    FindThere: _found_there,
}


def answer(asked: Query[Any], case: Case) -> tuple[int, Any, bool]:
    """Evaluate a query. Returns its index, its filtered result, and whether anything was removed.

    Raises Denied if the result may not be seen at all.
    """
    instead = ANSWERED.get(type(asked))
    if instead is not None:
        return instead(asked, case)
    show = SHOWN.get(type(asked))
    if show is None:  # a query that no table lists
        case.authority.require(WRITE, "acl")
        show = _as_it_is
    index, result = asked.answer(case.store)
    return index, *show(result, case)
