"""Checks the referential integrity of a snapshot that a client restores.

Commands assume a consistent state. One that finds it broken crashes every server, and again at each restart.

Removing a row also removes its secondary index rows, so those must exist. A dangling index row is harmless.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.impl.features import catalog, kv, sessions
from splitbrain.impl.features.catalog.rows import (
    CHECK_IDS,
    SERVICE_IDS,
    SecondaryIndexRow,
    make_composite_key,
)
from splitbrain.impl.features.query import rows as query
from splitbrain.impl.state import TableSchema

Rows = Mapping[str, Mapping[str, Any]]
"""The rows of a state, by table name and then by key."""

RowsOf = Callable[[TableSchema[Any]], Mapping[str, Any]]
ExpectedIndexes = Iterator[tuple[TableSchema[Any], list[Any]]]
"""Index tables, each with the rows that it must have."""

MORE_INDEXES: list[Callable[[RowsOf], ExpectedIndexes]] = []
"""Features that import this one add their indexes here."""


def find_inconsistency(rows: Rows) -> str:
    """Check that the state's tables agree with each other. Describe the first problem, or return "" if there
    is none.

    `rows` has the rows of each table. A problem is a reference to a missing node or service, or a missing
    entry in a secondary index.
    """

    def get_table_rows(schema: TableSchema[Any]) -> Mapping[str, Any]:
        return rows.get(schema.name, {})

    nodes, services, checks = (
        get_table_rows(catalog.NODES),
        get_table_rows(catalog.SERVICES),
        get_table_rows(catalog.CHECKS),
    )
    ids = {make_composite_key(one.node.lower(), one.id.lower()) for one in services.values()}
    of_services = [one for one in checks.values() if one.service_id]
    if any(one.node.lower() not in nodes for one in (*services.values(), *checks.values())):
        return "a service or check refers to a missing node"
    if not ids.issuperset(
        make_composite_key(one.node.lower(), one.service_id.lower()) for one in of_services
    ):
        return "a check refers to a missing service"
    for schema, expected in _compute_expected_secondary_indexes(get_table_rows):
        if not set(get_table_rows(schema).values()).issuperset(expected):
            return f"the index {schema.name} lacks an entry"
    return ""


def _compute_expected_secondary_indexes(rows_of: RowsOf) -> ExpectedIndexes:
    """Yield (table, expected rows) for each secondary index, computed from the primary tables.

    `rows_of` returns the rows of a table.
    """
    nodes = rows_of(catalog.NODES).values()
    yield catalog.NODE_IDS, [SecondaryIndexRow(one.id, one.name.lower()) for one in nodes if one.id]
    yield (
        SERVICE_IDS,
        [
            SecondaryIndexRow(make_composite_key(one.node.lower(), one.id.lower()), one.name.lower())
            for one in rows_of(catalog.SERVICES).values()
        ],
    )
    yield (
        CHECK_IDS,
        [
            SecondaryIndexRow(make_composite_key(one.node.lower(), one.id.lower()), one.service_id.lower())
            for one in rows_of(catalog.CHECKS).values()
        ],
    )
    yield (
        sessions.OF_NODES,
        [
            SecondaryIndexRow(f"{one.node.lower()}\0{one.id}", one.id)
            for one in rows_of(sessions.SESSIONS).values()
        ],
    )
    pairs = rows_of(kv.PAIRS).values()
    yield kv.LOCKS, [kv.Lock(one.session, one.key) for one in pairs if one.session is not None]
    for indexes in MORE_INDEXES:
        yield from indexes(rows_of)
    queries = rows_of(query.QUERIES).values()
    yield (
        query.KEYS,
        [SecondaryIndexRow(key, one.id) for one in queries for key in query.list_secondary_index_keys(one)],
    )
