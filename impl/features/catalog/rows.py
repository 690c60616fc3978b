"""The catalog's tables of nodes, services and checks, with their indexes and lookup functions."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

import msgspec

from splitbrain.impl.records import Check, Service
from splitbrain.impl.state import Store, TableSchema

MEMBER_CHECK = "serfHealth"
"""The id of the check that reflects a node's gossip status."""


class Node(msgspec.Struct, frozen=True, array_like=True):
    name: str
    id: str = ""
    address: str = ""
    tagged_addresses: dict[str, str] = {}
    meta: dict[str, str] = {}
    create_index: int = 0
    modify_index: int = 0


class SecondaryIndexRow(msgspec.Struct, frozen=True, array_like=True):
    """One entry of a secondary index. `key` is the value to search by, and `name` identifies the row it leads
    to.

    For example, in the index of nodes by id, `key` is a node's id and `name` is the node's lowercase name.
    """

    key: str
    name: str


class LastChangeIndex(msgspec.Struct, frozen=True, array_like=True):
    """A row with the log index of the last change to one part of the catalog, such as a node or a service.

    A blocking query on that part reports this index as X-Consul-Index.
    """

    key: str
    index: int


DEPTH_MAX = 100
"""The nesting limit for free-form fields of services and checks; the HTTP API accepts less. A much deeper
value could be stored, but would fail to decode and close the reader's connection."""


def is_nested_too_deeply(row: Service | Check) -> bool:
    free_form = (row.proxy, row.connect) if isinstance(row, Service) else (row.definition,)
    return any(_exceeds_nesting_depth(one, DEPTH_MAX) for one in free_form if one)


def _exceeds_nesting_depth(value: Any, depth_max: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    within = value.values() if isinstance(value, dict) else value
    return not depth_max or any(_exceeds_nesting_depth(one, depth_max - 1) for one in within)


def make_composite_key(*parts: str) -> str:
    """Join the parts of a composite key with NUL, which no part may contain."""
    return "\0".join(parts)


NODES = TableSchema("nodes", Node, lambda node: node.name.lower(), watched=False)
NODE_IDS = TableSchema("node-ids", SecondaryIndexRow, attrgetter("key"), watched=False)
SERVICES = TableSchema(
    "services",
    Service,
    lambda one: make_composite_key(one.name.lower(), one.node.lower(), one.id.lower()),
    watched=False,
)
SERVICE_IDS = TableSchema("service-ids", SecondaryIndexRow, attrgetter("key"), watched=False)
"""A service's name, by its node and its id."""
CHECKS = TableSchema(
    "checks",
    Check,
    lambda one: make_composite_key(one.node.lower(), one.service_id.lower(), one.id.lower()),
    watched=False,
)
CHECK_IDS = TableSchema("check-ids", SecondaryIndexRow, attrgetter("key"), watched=False)
"""The id of a check's service, by the check's node and id."""
VERSIONS = TableSchema("catalog-versions", LastChangeIndex, attrgetter("key"))

ALL_NODES, ALL_SERVICES, ALL_CHECKS, GONE = "nodes", "services", "checks", "gone"
"""Keys in `VERSIONS`: one for each list, and `GONE` for the last removal of a node or service."""


def get_last_change_index(store: Store, key: str) -> int:
    row = store[VERSIONS].get(key) or store[VERSIONS].get(GONE)
    return 0 if row is None else row.index


def get_service(store: Store, node: str, id_: str) -> Service | None:
    """Return the service instance with this id on a node, or None."""
    named = store[SERVICE_IDS].get(make_composite_key(node.lower(), id_.lower()))
    return (
        None
        if named is None
        else store[SERVICES].get(make_composite_key(named.name, node.lower(), id_.lower()))
    )


def list_node_services(store: Store, node: str) -> list[Service]:
    ids = [
        row.key.partition("\0")[2]
        for row in store[SERVICE_IDS].list_rows_with_prefix(make_composite_key(node.lower(), ""))
    ]
    return [one for id_ in ids if (one := get_service(store, node, id_)) is not None]


def list_node_checks(store: Store, node: str) -> list[Check]:
    """Return a node's own checks and those of its services."""
    return store[CHECKS].list_rows_with_prefix(make_composite_key(node.lower(), ""))


def get_check(store: Store, node: str, id_: str) -> Check | None:
    named = store[CHECK_IDS].get(make_composite_key(node.lower(), id_.lower()))
    return (
        None
        if named is None
        else store[CHECKS].get(make_composite_key(node.lower(), named.name, id_.lower()))
    )


def is_equal_ignoring_raft_indexes(old: Any, new: Any) -> bool:
    """Return whether `old` exists and equals `new`, ignoring their Raft indexes."""
    return old is not None and _clear_raft_indexes(old) == _clear_raft_indexes(new)


def _clear_raft_indexes(row: Any) -> Any:
    """Return a copy of a row with its Raft indexes set to 0."""
    return msgspec.structs.replace(row, create_index=0, modify_index=0)
