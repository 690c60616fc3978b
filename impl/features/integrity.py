"""Whether rows that come from outside make one state: each command counts on it, and one that finds something
else ends every server, at each start again.

A row of an index says by what another row is found. Whoever takes that one out takes it out as well, and so
it has to be there; one that leads nowhere does no harm.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.impl.features import catalog, kv, sessions
from splitbrain.impl.features.catalog.rows import CHECK_IDS, SERVICE_IDS, Named, key_of
from splitbrain.impl.features.query import rows as query
from splitbrain.impl.state import Schema

Rows = Mapping[str, Mapping[str, Any]]
"""By their tables' names and their own keys."""

RowsOf = Callable[[Schema[Any]], Mapping[str, Any]]
ExpectedIndexes = Iterator[tuple[Schema[Any], list[Any]]]
"""Index tables, each with the rows that it must have."""

MORE_INDEXES: list[Callable[[RowsOf], ExpectedIndexes]] = []
"""Features that import this one add their indexes here."""


def contradiction(rows: Rows) -> str:
    """Which rows are at odds with the others; or nothing."""

    def all_of(schema: Schema[Any]) -> Mapping[str, Any]:
        return rows.get(schema.name, {})

    nodes, services, checks = all_of(catalog.NODES), all_of(catalog.SERVICES), all_of(catalog.CHECKS)
    ids = {key_of(one.node.lower(), one.id.lower()) for one in services.values()}
    of_services = [one for one in checks.values() if one.service_id]
    if any(one.node.lower() not in nodes for one in (*services.values(), *checks.values())):
        return "a service or check refers to a missing node"
    if not ids.issuperset(key_of(one.node.lower(), one.service_id.lower()) for one in of_services):
        return "a check refers to a missing service"
    for schema, expected in _indexes(all_of):
        if not set(all_of(schema).values()).issuperset(expected):
            return f"there is something that {schema.name} do not lead to"
    return ""


def _indexes(all_of: RowsOf) -> ExpectedIndexes:
    """What each index has to have."""
    nodes = all_of(catalog.NODES).values()
    yield catalog.NODE_IDS, [Named(one.id, one.name.lower()) for one in nodes if one.id]
    yield (
        SERVICE_IDS,
        [
            Named(key_of(one.node.lower(), one.id.lower()), one.name.lower())
            for one in all_of(catalog.SERVICES).values()
        ],
    )
    yield (
        CHECK_IDS,
        [
            Named(key_of(one.node.lower(), one.id.lower()), one.service_id.lower())
            for one in all_of(catalog.CHECKS).values()
        ],
    )
    yield (
        sessions.OF_NODES,
        [Named(f"{one.node.lower()}\0{one.id}", one.id) for one in all_of(sessions.SESSIONS).values()],
    )
    pairs = all_of(kv.PAIRS).values()
    yield kv.LOCKS, [kv.Lock(one.session, one.key) for one in pairs if one.session is not None]
    for indexes in MORE_INDEXES:
        yield from indexes(all_of)
    queries = all_of(query.QUERIES).values()
    yield query.KEYS, [Named(key, one.id) for one in queries for key in query.keys_of(one)]
