"""/v1/acl/: ACL tokens, policies and roles, and the permissions that each request needs.

`rows` has the tables, `changes` the Raft commands, `leader_requests` the write RPCs, and `queries` the reads.

`permissions` lists what each request needs, and `visibility` how each result is filtered. A new request needs
an entry there; without one it requires `acl:write`. `endpoints` covers the agent's own HTTP endpoints.
`impl.server.guard` enforces these tables, and `impl.acl` interprets policies.
"""

from splitbrain.impl.features.acl import changes, leader_requests, queries
from splitbrain.impl.features.acl.api import ROUTES
from splitbrain.impl.features.acl.endpoints import add_acl_check_to_route
from splitbrain.impl.features.acl.rows import TABLES
from splitbrain.impl.features.feature import Feature

__all__ = ["FEATURE", "add_acl_check_to_route"]

FEATURE = Feature(
    tables=TABLES,
    queries=(*queries.QUERIES, *leader_requests.ORDERS),
    commands=changes.COMMANDS,
    routes=ROUTES,
)
