"""The commands and functions that change the catalog. Each maintains the package's rules."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from splitbrain.impl.features.catalog.rows import (
    ALL_CHECKS,
    ALL_NODES,
    ALL_SERVICES,
    CHECK_IDS,
    CHECKS,
    DEPTH_MAX,
    GONE,
    MEMBER_CHECK,
    NODE_IDS,
    NODES,
    SERVICE_IDS,
    SERVICES,
    VERSIONS,
    LastChangeIndex,
    Node,
    SecondaryIndexRow,
    get_check,
    get_service,
    is_nested_too_deeply,
    list_node_checks,
    list_node_services,
    make_composite_key,
)
from splitbrain.impl.records import CRITICAL, Check, Service
from splitbrain.impl.state import Command, Store

TOO_DEEP = f"a value is nested more than {DEPTH_MAX} levels deep"


class InvalidChange(Exception):
    """A requested change to the state is invalid.

    The code that catches this error must roll back the changes that it has already made.
    """


CHECK_FAILED_HOOKS: list[Callable[[Store, int, str, str], None]] = []
"""Hooks that get the node and id of each check that is set critical or removed, within the same log entry."""
NODE_REMOVED_HOOKS: list[Callable[[Store, int, str], None]] = []
"""Hooks that get the name of each removed node, within the same log entry."""


def _record_last_change_index(store: Store, index: int, *keys: str) -> None:
    for key in keys:
        store[VERSIONS].put(index, LastChangeIndex(key, index))


def _mark_node_changed(store: Store, index: int, node: str) -> None:
    """Record that a node and all its services changed at the log index `index`, for blocking queries.

    A second call with the same node and index does nothing. That is safe even if a service was added in
    between, because adding a service records a change to it.
    """
    whole = store[VERSIONS].get(f"all/{node.lower()}")
    if whole is not None and whole.index == index:
        return
    names = {one.name.lower() for one in list_node_services(store, node)}
    _record_last_change_index(
        store,
        index,
        f"all/{node.lower()}",
        f"node/{node.lower()}",
        *(f"service/{name}" for name in sorted(names)),
    )


def _delete_last_change_index(store: Store, index: int, key: str) -> None:
    """Delete the `LastChangeIndex` row `key` of a removed node or service, and set the row `GONE` to `index`.

    All removed nodes and services share `GONE`: a query for any of them reports that row's index.
    """
    if store[VERSIONS].get(key) is not None:
        store[VERSIONS].remove(index, key)
    _record_last_change_index(store, index, GONE)


def reject_names_with_nul(*names: str) -> None:
    """Raise InvalidChange if a name contains NUL, which separates the parts of a row's key."""
    for name in names:
        if "\0" in name:
            raise InvalidChange(f"{msgspec.json.encode(name).decode()} cannot be a name")


def put_node(store: Store, index: int, new: Node) -> None:
    """Register or update a node.

    Raises InvalidChange if its name is invalid, or belongs to a live node with another id.
    """
    reject_names_with_nul(new.name, new.id)
    old = store[NODES].get(new.name.lower())
    if new.id:
        named = store[NODE_IDS].get(new.id)
        renames = named is not None and named.name != new.name.lower()
        if old is not None and old.id != new.id and (old.id or renames) and _is_node_alive(store, old.name):
            taken = f"the name {new.name} is taken: node {old.id} is called {old.name} ({old.address})"
            who = f'"{new.id}" ({new.address})' if renames else f'"{new.id}"'
            raise InvalidChange(f"cannot rename node {who}: {taken}")
        if named is not None and renames:
            remove_node(store, index, named.name)
    if old is not None:
        new = msgspec.structs.replace(new, create_index=old.create_index, modify_index=old.modify_index)
        if msgspec.structs.replace(new, name=old.name) == old:  # ignore the name's case
            return
        if old.id and old.id != new.id:
            store[NODE_IDS].remove(index, old.id)
    created = index if old is None else old.create_index
    store[NODES].put(index, msgspec.structs.replace(new, create_index=created, modify_index=index))
    if new.id:
        store[NODE_IDS].put(index, SecondaryIndexRow(new.id, new.name.lower()))
    _record_last_change_index(store, index, ALL_NODES)
    _mark_node_changed(store, index, new.name)


def _is_node_alive(store: Store, node: str) -> bool:
    seen = get_check(store, node, MEMBER_CHECK)
    return seen is not None and seen.status != CRITICAL


def put_service(store: Store, index: int, new: Service) -> None:
    """Register or update a service. Raises InvalidChange if a name is invalid or the node is missing."""
    reject_names_with_nul(new.id, new.name)
    if store[NODES].get(new.node.lower()) is None:
        # The `model` workload matches Consul's "Missing node".
        raise InvalidChange("Missing node registration")
    old = get_service(store, new.node, new.id)
    if old is not None:
        new = msgspec.structs.replace(new, create_index=old.create_index, modify_index=old.modify_index)
        if new == old:
            return
        if old.name.lower() != new.name.lower():
            _remove_service_row(store, index, old)
    created = index if old is None else old.create_index
    store[SERVICES].put(index, msgspec.structs.replace(new, create_index=created, modify_index=index))
    store[SERVICE_IDS].put(
        index, SecondaryIndexRow(make_composite_key(new.node.lower(), new.id.lower()), new.name.lower())
    )
    _record_last_change_index(
        store, index, ALL_SERVICES, f"service/{new.name.lower()}", f"node/{new.node.lower()}"
    )
    for one in store[CHECKS].list_rows_with_prefix(make_composite_key(new.node.lower(), new.id.lower(), "")):
        put_check(store, index, one)  # refresh its copy of the service's name and tags


def put_check(store: Store, index: int, new: Check) -> None:
    """Register or update a check. Raises InvalidChange if an id is invalid, or its node or service is
    missing."""
    reject_names_with_nul(new.id, new.service_id)
    if store[NODES].get(new.node.lower()) is None:
        raise InvalidChange("Missing node registration")
    if new.service_id:
        of = get_service(store, new.node, new.service_id)
        if of is None:
            # The `model` workload matches Consul's "Missing service".
            raise InvalidChange("Missing service registration")
        new = msgspec.structs.replace(new, service_name=of.name, service_tags=of.tags)
    old = get_check(store, new.node, new.id)
    if new.status == CRITICAL:
        _run_hooks_for_failed_check(store, index, new)
    if old is not None:
        new = msgspec.structs.replace(new, create_index=old.create_index, modify_index=old.modify_index)
        if new == old:
            return
        if old.service_id != new.service_id:
            store[CHECKS].remove(index, CHECKS.key(old))
            _mark_check_changed(store, index, old)
    created = index if old is None else old.create_index
    store[CHECKS].put(index, msgspec.structs.replace(new, create_index=created, modify_index=index))
    store[CHECK_IDS].put(
        index, SecondaryIndexRow(make_composite_key(new.node.lower(), new.id.lower()), new.service_id.lower())
    )
    _mark_check_changed(store, index, new)


def _mark_check_changed(store: Store, index: int, changed: Check) -> None:
    _record_last_change_index(store, index, ALL_CHECKS)
    if changed.service_id:
        _record_last_change_index(
            store, index, f"service/{changed.service_name.lower()}", f"node/{changed.node.lower()}"
        )
    else:
        _mark_node_changed(store, index, changed.node)


def _run_hooks_for_failed_check(store: Store, index: int, check: Check) -> None:
    for follow in CHECK_FAILED_HOOKS:
        follow(store, index, check.node, check.id)


def remove_check(store: Store, index: int, node: str, id_: str) -> None:
    """Remove a check, if it exists."""
    old = get_check(store, node, id_)
    if old is not None:
        store[CHECKS].remove(index, CHECKS.key(old))
        store[CHECK_IDS].remove(index, make_composite_key(node.lower(), id_.lower()))
        _mark_check_changed(store, index, old)
        _run_hooks_for_failed_check(store, index, old)


def remove_service(store: Store, index: int, node: str, id_: str) -> None:
    old = get_service(store, node, id_)
    if old is None:
        return
    for one in store[CHECKS].list_rows_with_prefix(make_composite_key(node.lower(), id_.lower(), "")):
        remove_check(store, index, node, one.id)
    _remove_service_row(store, index, old)
    store[SERVICE_IDS].remove(index, make_composite_key(node.lower(), id_.lower()))
    _record_last_change_index(store, index, f"node/{node.lower()}")


def _remove_service_row(store: Store, index: int, old: Service) -> None:
    """Delete the row of one service instance, and record for blocking queries that the service changed."""
    name = old.name.lower()
    store[SERVICES].remove(index, SERVICES.key(old))
    _record_last_change_index(store, index, ALL_SERVICES)
    if store[SERVICES].list_rows_with_prefix(make_composite_key(name, "")):
        _record_last_change_index(store, index, f"service/{name}")
    else:
        _delete_last_change_index(store, index, f"service/{name}")


def remove_node(store: Store, index: int, name: str) -> None:
    """Remove a node with its services and checks, if it exists."""
    old = store[NODES].get(name.lower())
    if old is None:
        return
    for one in list_node_services(store, name):
        remove_service(store, index, name, one.id)
    for left in list_node_checks(store, name):
        remove_check(store, index, name, left.id)
    store[NODES].remove(index, name.lower())
    if old.id:
        store[NODE_IDS].remove(index, old.id)
    _record_last_change_index(store, index, ALL_NODES)
    if store[VERSIONS].get(f"all/{name.lower()}") is not None:
        store[VERSIONS].remove(index, f"all/{name.lower()}")
    _delete_last_change_index(store, index, f"node/{name.lower()}")
    for follow in NODE_REMOVED_HOOKS:
        follow(store, index, name)


class Register(Command[str], frozen=True, tag="register"):
    """A command that registers a node, services and checks atomically. Returns an error message or
    ""."""

    node: Node
    services: tuple[Service, ...] = ()
    checks: tuple[Check, ...] = ()
    skip_node_update: bool = False
    """Whether to leave an existing node unchanged."""

    def find_validation_error(self) -> str:
        rows: tuple[Service | Check, ...] = (*self.services, *self.checks)
        return TOO_DEEP if any(map(is_nested_too_deeply, rows)) else ""

    def apply(self, store: Store, index: int) -> str:
        store.begin_transaction()
        failure = ""
        try:
            if not self.skip_node_update or store[NODES].get(self.node.name.lower()) is None:
                put_node(store, index, self.node)
            for one in self.services:
                put_service(store, index, one)
            for checked in self.checks:
                of = checked.service_id
                if of and get_service(store, checked.node, of) is None:
                    # The `model` workload matches Consul's "Unknown service".
                    raise InvalidChange(f"Unknown service '{of}' in the check '{checked.id}'")
                put_check(store, index, checked)
        except InvalidChange as error:
            failure = str(error)
        store.end_transaction(keep=not failure)
        return failure


class Deregister(Command[bool], frozen=True, tag="deregister"):
    """A command that removes a service, a check or, if neither is given, the whole node. Always returns
    True."""

    node: str
    service_id: str = ""
    check_id: str = ""
    only_id: str = ""
    """If set, the command applies only while the node has this id. Another node may have taken the name."""

    def apply(self, store: Store, index: int) -> bool:
        node = store[NODES].get(self.node.lower())
        if self.only_id and (node is None or node.id != self.only_id):
            return True
        if self.service_id:
            remove_service(store, index, self.node, self.service_id)
        elif self.check_id:
            remove_check(store, index, self.node, self.check_id)
        else:
            remove_node(store, index, self.node)
        return True
