"""proconsul's features. Each has a module or a package, and a line in `FEATURES`.

A feature defines its tables, commands, queries, HTTP handlers and leader duties. Common parameters, headers,
limits and consistency modes are handled before a request reaches it.

Imports go one way: `near` <- `catalog` <- `sessions` <- `kv` <- `txn`. `health` and `coordinate` import
`catalog`, `query` imports `sessions`, `snapshot` imports `kv`, and `acl` imports all of them. To react to a
lower feature's change within the same log entry, a feature registers a hook there
(`catalog.CHECK_FAILED_HOOKS`, `sessions.INVALIDATED_HOOKS`).

No feature imports `impl.server`: `impl.requests` and `impl.http.backend` declare what it may use of an agent.
"""

from __future__ import annotations

from splitbrain.impl.features import (
    acl,
    agent,
    catalog,
    cluster,
    coordinate,
    datacenters,
    events,
    health,
    keyring,
    kv,
    mesh,
    metrics,
    operator,
    query,
    services,
    sessions,
    snapshot,
    status,
    txn,
    usage,
)

FEATURES = (
    kv.FEATURE,
    txn.FEATURE,
    catalog.FEATURE,
    health.FEATURE,
    coordinate.FEATURE,
    sessions.FEATURE,
    services.FEATURE,
    query.FEATURE,
    events.FEATURE,
    status.FEATURE,
    agent.FEATURE,
    cluster.FEATURE,
    datacenters.FEATURE,
    operator.FEATURE,
    mesh.FEATURE,
    keyring.FEATURE,
    snapshot.FEATURE,
    metrics.FEATURE,
    usage.FEATURE,
    acl.FEATURE,
)

TABLES = tuple(table for feature in FEATURES for table in feature.tables)
COMMANDS = tuple(command for feature in FEATURES for command in feature.commands)
ROUTES = {
    path: acl.add_acl_check_to_route(path, route)
    for feature in FEATURES
    for path, route in feature.routes.items()
}
DUTIES = tuple(duty for feature in FEATURES for duty in feature.duties)

QUERIES = tuple(query for feature in FEATURES for query in feature.queries)
