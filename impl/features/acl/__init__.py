"""/v1/acl/: tokens, and what they allow.

`rows` has the tables, `changes` the log's commands and `orders` what clients have the leader do; `queries` is
what can be asked.

Which permissions anything needs is in two tables: `permissions` of requests, `visibility` of answers. Whoever
adds a request adds a line there; without one it is for those who manage access. `endpoints` has what is asked
of an agent itself. `impl.server.guard` holds requests against them, and `impl.acl` knows what policies mean.
"""

from splitbrain.impl.features.acl import changes, leader_requests, queries
from splitbrain.impl.features.acl.api import ROUTES
from splitbrain.impl.features.acl.endpoints import guarded
from splitbrain.impl.features.acl.rows import TABLES
from splitbrain.impl.features.feature import Feature

__all__ = ["FEATURE", "guarded"]

FEATURE = Feature(
    tables=TABLES,
    queries=(*queries.QUERIES, *leader_requests.ORDERS),
    commands=changes.COMMANDS,
    routes=ROUTES,
)
