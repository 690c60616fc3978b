"""The table of the ACL permissions that each request needs before it is executed.

List queries need none: `visibility` filters their results instead.

Source: Consul, agent/consul/*_endpoint.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.impl.acl.authority import Denied
from splitbrain.impl.acl.policy import Resource
from splitbrain.impl.features import (
    catalog,
    cluster,
    coordinate,
    datacenters,
    events,
    keyring,
    kv,
    mesh,
    operator,
    sessions,
    snapshot,
    status,
    txn,
    usage,
)
from splitbrain.impl.features.acl import changes, leader_requests
from splitbrain.impl.features.acl import queries as acl
from splitbrain.impl.features.acl.rows import TOKENS
from splitbrain.impl.features.acl.visibility import (
    ANSWERED,
    LIST,
    READ,
    SHOWN,
    WRITE,
    Case,
    has_acl_name,
)
from splitbrain.impl.features.catalog import Check, Node, Service
from splitbrain.impl.features.query import rows as prepared
from splitbrain.impl.features.query.execution import Execute
from splitbrain.impl.gossip import keys
from splitbrain.impl.requests import RequestFailed

Permission = Callable[[Any, Case], None]
"""A function that authorizes a request. It raises Denied, or RequestFailed if Consul reports another error
first."""


def _nobody(request: Any, case: Case) -> None:
    """Refuse a command that only the leader may propose. The leader's own proposals bypass this table."""
    raise Denied("Permission denied: only the leader does that, by itself")


def _needs(access: Any, resource: Resource, name: Callable[[Any], str] = lambda request: "") -> Permission:
    def permit(request: Any, case: Case) -> None:
        case.authority.require(access, resource, name(request))

    return permit


def _key(request: Any) -> str:
    key: str = request.key
    return key


# --- Keys


def _list_keys(request: kv.List | kv.ListKeys, case: Case) -> None:
    if case.lists_keys:
        case.authority.require(LIST, "key", request.prefix)


def _write_tree(request: kv.DeleteTree, case: Case) -> None:
    if not case.authority.may_write_tree(request.prefix):
        raise case.authority.denial(WRITE, "key", request.prefix)


# --- Transactions


def failures(operations: txn.Operations, case: Case) -> Iterator[txn.Failed]:
    """Yield a failure for each forbidden operation of a transaction. Forbidden reads are filtered instead."""
    registered = {(one.node, one.id): one.name for operation in operations if (one := operation.service)}
    for number, operation in enumerate(operations):
        try:
            _operate(operation, case, registered)
        except (Denied, RequestFailed) as error:
            yield txn.Failed(number, str(error))


def _operate(operation: txn.Operation, case: Case, registered: Mapping[tuple[str, str], str]) -> None:
    """Authorize one operation. `registered` maps (node, id) to the name of each service in the
    transaction."""
    require, verb = case.authority.require, operation.verb
    if operation.node is not None:
        if verb != "get":
            _write_node(operation.node, case)
    elif operation.service is not None:
        if verb != "get":
            _write_service(operation.service, case)
    elif operation.check is not None:
        if verb != "get":
            _write_check(operation.check, case, registered)
    elif verb == "delete-tree":
        _write_tree(kv.DeleteTree(operation.key), case)
    elif verb in ("check-session", "check-index"):
        require(READ, "key", operation.key)
    elif verb not in ("get", "get-tree", "get-or-empty"):
        require(WRITE, "key", operation.key)


# --- The catalog


def _write_node(new: Node, case: Case) -> None:
    """Require write access to a node, and to the node that has its id now, which the write would delete."""
    case.authority.require(WRITE, "node", new.name)
    named = case.store[catalog.NODE_IDS].get(new.id) if new.id else None
    old = None if named is None else case.store[catalog.NODES].get(named.name)
    if old is not None and old.name.lower() != new.name.lower():
        case.authority.require(WRITE, "node", old.name)


def _write_service(new: Service, case: Case) -> None:
    """Require write access to a service, under both its new and its current name."""
    old = catalog.service(case.store, new.node, new.id)
    for one in (new, *([] if old is None else [old])):
        case.authority.require(WRITE, "service", one.name)


def _write_check(new: Check, case: Case, registered: Mapping[tuple[str, str], str] = {}) -> None:
    """Require write access to the service, or else the node, of both the new check and the one it
    replaces."""
    for one in (new, catalog.check(case.store, new.node, new.id)):
        if one is None:
            continue
        if not one.service_id:
            case.authority.require(WRITE, "node", one.node)
            continue
        of = catalog.service(case.store, one.node, one.service_id)
        name = registered.get((one.node, one.service_id)) if of is None else of.name
        if name is None:
            raise RequestFailed(f"Unknown service ID '{one.service_id}' for check ID '{one.id}'")
        case.authority.require(WRITE, "service", name)


def _register(request: catalog.Register, case: Case) -> None:
    old = case.store[catalog.NODES].get(request.node.name.lower())
    if old is None or not (request.skip_node_update or catalog.same(old, request.node)):
        _write_node(request.node, case)
    for service in request.services:
        _on_that_node(service, request.node)
        _write_service(service, case)
    with_them = {service.id for service in request.services}
    for check in request.checks:
        _on_that_node(check, request.node)
        if check.service_id not in with_them:
            _write_check(check, case)


def _on_that_node(row: Service | Check, node: Node) -> None:
    if row.node.lower() != node.name.lower():
        raise RequestFailed(
            f"Node '{row.node}' for '{row.id}' doesn't match register request node '{node.name}'"
        )


def _deregister(request: catalog.Deregister, case: Case) -> None:
    """Authorize a deregistration. Write access to a node also covers its services and checks."""
    if case.authority.may(WRITE, "node", request.node):
        return
    if request.service_id:
        service = catalog.service(case.store, request.node, request.service_id)
        if service is None:
            raise RequestFailed(f"Unknown service ID '{request.service_id}'")
        case.authority.require(WRITE, "service", service.name)
    elif request.check_id:
        check = catalog.check(case.store, request.node, request.check_id)
        if check is None:
            raise RequestFailed(f"Unknown check ID '{request.check_id}'")
        _write_check(check, case)
    else:
        case.authority.require(WRITE, "node", request.node)


# --- Sessions and prepared queries


def _session(request: sessions.Destroy | sessions.Renew, case: Case) -> None:
    session = case.store[sessions.SESSIONS].get(request.id)
    if session is not None:
        case.authority.require(WRITE, "session", session.node)


def _put_query(request: prepared.Put, case: Case) -> None:
    if has_acl_name(request.query):
        case.authority.require(WRITE, "query", request.query.name)
    _change_query(request.query.id, case)


def _change_query(id_: str, case: Case) -> None:
    old = case.store[prepared.QUERIES].get(id_)
    if old is not None and has_acl_name(old):
        case.authority.require(WRITE, "query", old.name)


# --- Tokens


def _delete_token(request: leader_requests.DeleteToken, case: Case) -> None:
    case.authority.require(WRITE, "acl")
    if request.accessor == case.authority.accessor and case.store[TOKENS].get(request.accessor) is not None:
        raise RequestFailed("Deletion of the request's authorization token is not permitted")


_READS_OPERATOR, _WRITES_OPERATOR = _needs(READ, "operator"), _needs(WRITE, "operator")
_READS_ACL, _WRITES_ACL = _needs(READ, "acl"), _needs(WRITE, "acl")
_WRITES_KEY = _needs(WRITE, "key", _key)


def _exchange_keys(request: keyring.KeyringOperation, case: Case) -> None:
    case.authority.require(READ if request.question == keys.LIST else WRITE, "keyring")


OPEN = frozenset(
    (
        status.Leader,
        status.Peers,
        datacenters.Datacenters,
        coordinate.Datacenters,
        # The root certificate is public. The first request creates it, and it signs nothing.
        mesh.ConfigEntries,
        mesh.Roots,
        mesh.Make,
        Execute,  # it looks up the instances with the caller's token
        # Knowing the secret is enough for these.
        acl.ResolveToken,
        acl.ReadOwnToken,
        leader_requests.BootstrapTokens,
    )
)
"""The requests that need no permission, and not even a valid token."""

PERMISSIONS: Mapping[type[Any], Permission] = {
    kv.Get: _needs(READ, "key", _key),
    kv.List: _list_keys,
    kv.ListKeys: _list_keys,
    kv.Set: _WRITES_KEY,
    kv.CompareAndSet: _WRITES_KEY,
    kv.Delete: _WRITES_KEY,
    kv.CompareAndDelete: _WRITES_KEY,
    kv.Acquire: _WRITES_KEY,
    kv.Release: _WRITES_KEY,
    kv.DeleteTree: _write_tree,
    kv.ReapTombstones: _nobody,
    txn.Read: lambda request, case: None,  # `failures` authorizes each operation
    txn.Transaction: lambda request, case: None,
    catalog.Register: _register,
    catalog.Deregister: _deregister,
    coordinate.Get: _needs(READ, "node", lambda request: str(request.node)),
    coordinate.Tell: _needs(WRITE, "node", lambda request: str(request.place.node)),
    coordinate.Write: _nobody,
    sessions.Create: _needs(WRITE, "session", lambda request: str(request.session.node)),
    sessions.Destroy: _session,
    sessions.Renew: _session,
    sessions.Allow: _nobody,
    prepared.Put: _put_query,
    prepared.Remove: lambda request, case: _change_query(request.id, case),
    events.Fire: _needs(WRITE, "event", lambda request: str(request.name)),
    mesh.Begin: _nobody,
    cluster.Name: _nobody,
    cluster.Get: _READS_OPERATOR,
    cluster.Configure: _WRITES_OPERATOR,
    operator.ListPeers: _READS_OPERATOR,
    operator.ServerHealth: _READS_OPERATOR,
    operator.RemovePeer: _WRITES_OPERATOR,
    operator.TransferLeader: _WRITES_OPERATOR,
    keyring.KeyringOperation: _exchange_keys,
    usage.Count: _READS_OPERATOR,
    usage.CountAll: _READS_OPERATOR,
    # A snapshot contains every token.
    **dict.fromkeys((snapshot.Take, snapshot.TakeStale), _WRITES_ACL),
    **dict.fromkeys((snapshot.Expect, snapshot.Stage, snapshot.Discard, snapshot.Restore), _WRITES_ACL),
    acl.ReadToken: _READS_ACL,
    acl.ListTokens: _READS_ACL,
    acl.ReadPolicy: _READS_ACL,
    acl.ListPolicies: _READS_ACL,
    acl.ReadRole: _READS_ACL,
    acl.ListRoles: _READS_ACL,
    **dict.fromkeys(leader_requests.ORDERS, _WRITES_ACL),  # `OPEN` overrides BootstrapTokens
    leader_requests.DeleteToken: _delete_token,
    **dict.fromkeys(changes.COMMANDS, _nobody),
}


def permit(request: Any, case: Case) -> None:
    """Raise Denied or RequestFailed unless the caller may make this request."""
    permission = PERMISSIONS.get(type(request))
    if permission is not None:
        permission(request, case)
    elif type(request) not in SHOWN and type(request) not in ANSWERED:  # a request that no table lists
        case.authority.require(WRITE, "acl")
