"""/v1/query: prepared queries, which are stored service lookups that can fail over to other datacenters.

`rows` stores them, `templates` expands those that match a name prefix, `execution` finds the instances, and
`api` has the HTTP handlers. DNS uses them for NAME.query.consul (`impl.dns.answers`).
"""

from splitbrain.impl.features.feature import Feature
from splitbrain.impl.features.query.api import ROUTES
from splitbrain.impl.features.query.execution import (
    ExecuteLocalQuery,
    ExecutePreparedQuery,
    ExecuteRemoteQuery,
    ResolvePreparedQuery,
)
from splitbrain.impl.features.query.rows import (
    KEYS,
    QUERIES,
    GetPreparedQuery,
    ListPreparedQueries,
    PutPreparedQuery,
    RemovePreparedQuery,
)

FEATURE = Feature(
    tables=(QUERIES, KEYS),
    queries=(
        GetPreparedQuery,
        ListPreparedQueries,
        ResolvePreparedQuery,
        ExecuteLocalQuery,
        ExecuteRemoteQuery,
        ExecutePreparedQuery,
    ),
    commands=(PutPreparedQuery, RemovePreparedQuery),
    routes=ROUTES,
)
