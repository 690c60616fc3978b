"""What proconsul can do: a file or a folder for each feature, and a line here.

It has the feature's rows, commands, queries, HTTP handlers and the leader's duties; common parameters,
headers, limits and consistency are dealt with before them.

Imports go one way: `near` <- `catalog` <- `sessions` <- `kv` <- `txn`; `health` and `coordinate` stand on
`catalog`, `query` on `sessions`, `snapshot` on `kv`, and `acl` on all of them. What follows from a change
below, in the same entry of the log, those above have put down there (`catalog.FALLEN`, `sessions.ENDED`).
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
ROUTES = {path: acl.guarded(path, route) for feature in FEATURES for path, route in feature.routes.items()}
DUTIES = tuple(duty for feature in FEATURES for duty in feature.duties)

QUERIES = tuple(query for feature in FEATURES for query in feature.queries)
