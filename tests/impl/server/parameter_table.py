"""What proconsul does with each query parameter and header that Consul 1.15.4's handler of a route reads.

A name that begins with a capital letter is a header. `pretty` applies to all JSON, and is left out.

Source: Consul 1.15.4, agent/http_register.go, agent/http.go and agent/*_endpoint.go.
"""

from typing import NamedTuple


class Row(NamedTuple):
    """The parameters of one route, by what happens to them. Each string holds names, separated by spaces."""

    applied: str = ""
    refused: str = ""
    different: str = ""
    """Those that are accepted without Consul's effect. The manual lists them."""
    unused: str = ""
    """Those that cannot change the response: Consul parses and drops them, or they select from nothing."""
    is_unsupported: bool = False
    """Whether every request is refused, whatever its parameters are."""

    def add(self, **more):
        return self._replace(**{kind: f"{getattr(self, kind)} {names}" for kind, names in more.items()})

    def move(self, names, to):
        """Return the row with these applied parameters in the column `to`."""
        applied = " ".join(name for name in self.applied.split() if name not in names.split())
        return self._replace(applied=applied).add(**{to: names})


TOKEN = "token X-Consul-Token Authorization"
CONSISTENCY = "stale max_stale consistent"
BLOCKING = "index wait"
CACHE = "cached Cache-Control"
PARTITION = "partition X-Consul-Partition"
ENTERPRISE = f"ns X-Consul-Namespace {PARTITION}"

# `leader` only overrides the setting `discovery_max_stale`, which proconsul reports as ignored.
FILTERED = Row(f"dc {TOKEN} {CONSISTENCY} {BLOCKING} filter", different=CACHE, unused="leader")
READ = FILTERED.move("filter", "unused")
READ_AT_ONCE = READ.move(BLOCKING, "unused")
ASK_LEADER = READ_AT_ONCE.move("stale max_stale", "different")
STATUS = READ_AT_ONCE.move(f"{TOKEN} {CONSISTENCY}", "unused")
WRITE = Row(f"dc {TOKEN}")
PARSED_WRITE = READ_AT_ONCE.move(CONSISTENCY, "unused")
"""A write whose handler parses the parameters of a read."""
AGENT = Row(TOKEN)
UNSUPPORTED = Row(is_unsupported=True)

SCOPED_READ = READ.add(refused=ENTERPRISE)
SCOPED_WRITE = WRITE.add(refused=ENTERPRISE)
SCOPED_AGENT = AGENT.add(refused=ENTERPRISE)
CATALOG = FILTERED.add(refused=ENTERPRISE)
ON_NODES = CATALOG.add(applied="near node-meta", unused="X-Forwarded-For")
INSTANCES = ON_NODES.add(applied="tag", different="merge-central-config")
HEALTH = INSTANCES.add(applied="passing", refused="peer")

ROWS = {
    # Keys
    "GET /v1/kv/": SCOPED_READ.add(applied="keys recurse raw separator seperator"),
    "PUT /v1/kv/": PARSED_WRITE.add(applied="flags cas acquire release", refused=ENTERPRISE, unused="keys"),
    "DELETE /v1/kv/": PARSED_WRITE.add(applied="recurse cas", refused=ENTERPRISE, unused="keys"),
    "PUT /v1/txn": READ_AT_ONCE,
    "GET /v1/snapshot": WRITE.add(applied="stale"),
    "PUT /v1/snapshot": WRITE.add(unused="stale"),
    # The catalog
    "PUT /v1/catalog/register": SCOPED_AGENT,
    "PUT /v1/catalog/deregister": SCOPED_AGENT,
    "GET /v1/catalog/datacenters": Row(different=CACHE, unused=f"{CONSISTENCY} leader"),
    "GET /v1/catalog/nodes": FILTERED.add(
        applied="near node-meta", refused=PARTITION, unused="X-Forwarded-For"
    ),
    "GET /v1/catalog/services": CATALOG.add(applied="node-meta"),
    "GET /v1/catalog/service/": INSTANCES,
    "GET /v1/catalog/connect/": INSTANCES,
    "GET /v1/catalog/node/": CATALOG,
    "GET /v1/catalog/node-services/": CATALOG.add(different="merge-central-config"),
    "GET /v1/catalog/gateway-services/": SCOPED_READ,
    "GET /v1/health/node/": CATALOG,
    "GET /v1/health/checks/": ON_NODES,
    "GET /v1/health/state/": ON_NODES,
    "GET /v1/health/service/": HEALTH,
    "GET /v1/health/connect/": HEALTH,
    "GET /v1/health/ingress/": SCOPED_READ.add(
        unused="near node-meta X-Forwarded-For tag passing peer merge-central-config"
    ),
    "GET /v1/coordinate/datacenters": Row(),
    "GET /v1/coordinate/nodes": READ.add(applied="segment", refused=PARTITION),
    "GET /v1/coordinate/node/": READ.add(applied="segment", refused=PARTITION),
    "PUT /v1/coordinate/update": SCOPED_WRITE,
    # Sessions, prepared queries and events
    "PUT /v1/session/create": SCOPED_WRITE,
    "PUT /v1/session/destroy/": SCOPED_WRITE,
    "PUT /v1/session/renew/": ASK_LEADER.move("consistent", "unused").add(refused=ENTERPRISE),
    "GET /v1/session/info/": SCOPED_READ,
    "GET /v1/session/list": SCOPED_READ,
    "GET /v1/session/node/": SCOPED_READ,
    "GET /v1/query": READ,
    "POST /v1/query": WRITE,
    "GET /v1/query/": READ,
    "PUT /v1/query/": WRITE,
    "DELETE /v1/query/": WRITE,
    "GET /v1/query/ ID/execute": READ_AT_ONCE.add(applied="near limit X-Forwarded-For", refused="connect"),
    "GET /v1/query/ ID/explain": READ_AT_ONCE.add(unused="near limit X-Forwarded-For"),
    "PUT /v1/event/fire/": WRITE.add(applied="node service tag"),
    "GET /v1/event/list": AGENT.add(applied=f"name {BLOCKING}"),
    # The agent
    "GET /v1/agent/self": AGENT,
    "GET /v1/agent/host": AGENT,
    "GET /v1/agent/version": Row(),  # Consul has this route from 1.16
    "GET /v1/agent/members": AGENT.add(applied="wan", refused=f"segment {PARTITION}"),
    "PUT /v1/agent/join/": AGENT.add(applied="wan", refused=PARTITION),
    "PUT /v1/agent/force-leave/": AGENT.add(applied="prune wan", refused=PARTITION),
    "PUT /v1/agent/leave": AGENT,
    "PUT /v1/agent/reload": AGENT,
    "PUT /v1/agent/token/": AGENT,
    "PUT /v1/agent/maintenance": AGENT.add(applied="enable reason"),
    "GET /v1/agent/metrics": AGENT.add(applied="format Accept"),
    "GET /v1/agent/monitor": AGENT.add(applied="loglevel logjson"),
    "GET /v1/agent/services": SCOPED_AGENT.add(applied="filter"),
    "GET /v1/agent/service/": SCOPED_AGENT.add(applied="hash wait", unused="index"),
    "PUT /v1/agent/service/register": SCOPED_AGENT.add(applied="replace-existing-checks"),
    "PUT /v1/agent/service/deregister/": SCOPED_AGENT,
    "PUT /v1/agent/service/maintenance/": SCOPED_AGENT.add(applied="enable reason"),
    "GET /v1/agent/checks": SCOPED_AGENT.add(applied="filter"),
    "PUT /v1/agent/check/register": SCOPED_AGENT,
    "PUT /v1/agent/check/deregister/": SCOPED_AGENT,
    "PUT /v1/agent/check/pass/": SCOPED_AGENT.add(applied="note"),
    "PUT /v1/agent/check/warn/": SCOPED_AGENT.add(applied="note"),
    "PUT /v1/agent/check/fail/": SCOPED_AGENT.add(applied="note"),
    "PUT /v1/agent/check/update/": SCOPED_AGENT,
    "GET /v1/agent/health/service/id/": SCOPED_AGENT.add(applied="format Accept"),
    "GET /v1/agent/health/service/name/": SCOPED_AGENT.add(applied="format Accept"),
    # The servers
    "GET /v1/status/leader": STATUS,
    "GET /v1/status/peers": STATUS,
    "GET /v1/operator/raft/configuration": READ_AT_ONCE.move("consistent", "unused"),
    "DELETE /v1/operator/raft/peer": WRITE.add(applied="id address"),
    "POST /v1/operator/raft/transfer-leader": AGENT.add(applied="id", refused=PARTITION),
    "GET /v1/operator/autopilot/configuration": READ_AT_ONCE,
    "PUT /v1/operator/autopilot/configuration": WRITE.add(applied="cas"),
    "GET /v1/operator/autopilot/health": ASK_LEADER.move("consistent", "unused"),
    "GET /v1/operator/autopilot/state": ASK_LEADER.move("consistent", "unused"),
    "GET /v1/operator/keyring": AGENT.add(applied="relay-factor local-only"),
    **dict.fromkeys(
        ("POST /v1/operator/keyring", "PUT /v1/operator/keyring", "DELETE /v1/operator/keyring"),
        AGENT.add(applied="relay-factor", refused="local-only"),
    ),
    "GET /v1/operator/usage": SCOPED_READ.add(applied="global"),
    # ACLs
    "PUT /v1/acl/bootstrap": Row(),
    "GET /v1/acl/replication": Row(
        different=f"dc {CONSISTENCY} {CACHE}", unused=f"{TOKEN} {BLOCKING} filter leader near X-Forwarded-For"
    ),
    "GET /v1/acl/tokens": SCOPED_READ.add(applied="policy role authmethod", refused="authmethod-ns"),
    "GET /v1/acl/token/self": READ,
    "GET /v1/acl/token/": SCOPED_READ.add(applied="expanded"),
    "PUT /v1/acl/token/ ID/clone": SCOPED_AGENT,
    "GET /v1/acl/policies": SCOPED_READ,
    "GET /v1/acl/policy/": SCOPED_READ,
    "GET /v1/acl/policy/name/": SCOPED_READ,
    "GET /v1/acl/roles": SCOPED_READ.add(applied="policy"),
    "GET /v1/acl/role/": SCOPED_READ,
    "GET /v1/acl/role/name/": SCOPED_READ,
    **{
        route: SCOPED_AGENT
        for kind in ("token", "policy", "role")
        for route in (f"PUT /v1/acl/{kind}", f"PUT /v1/acl/{kind}/", f"DELETE /v1/acl/{kind}/")
    },
    "GET /v1/acl/auth-methods": SCOPED_READ,
    "GET /v1/acl/binding-rules": SCOPED_READ.add(unused="authmethod"),
    **{
        route: UNSUPPORTED
        for path in ("/v1/acl/auth-method", "/v1/acl/binding-rule")
        for route in (f"PUT {path}", f"GET {path}/", f"PUT {path}/", f"DELETE {path}/")
    },
    "POST /v1/acl/login": UNSUPPORTED,
    "POST /v1/acl/logout": UNSUPPORTED,
    # The service mesh
    "GET /v1/config/": SCOPED_READ,
    "DELETE /v1/config/": Row(refused=ENTERPRISE, different=f"dc {TOKEN} cas"),
    "GET /v1/connect/ca/roots": READ.add(applied="pem"),
    "GET /v1/agent/connect/ca/roots": READ,
    "PUT /v1/config": UNSUPPORTED,
    "POST /v1/agent/connect/authorize": UNSUPPORTED,
    "GET /v1/agent/connect/ca/leaf/": UNSUPPORTED,
    "GET /v1/connect/ca/configuration": UNSUPPORTED,
    "PUT /v1/connect/ca/configuration": UNSUPPORTED,
    "GET /v1/connect/intentions": UNSUPPORTED,
    "POST /v1/connect/intentions": UNSUPPORTED,
    "GET /v1/connect/intentions/": UNSUPPORTED,
    "PUT /v1/connect/intentions/": UNSUPPORTED,
    "DELETE /v1/connect/intentions/": UNSUPPORTED,
    "GET /v1/discovery-chain/": UNSUPPORTED,
    "POST /v1/discovery-chain/": UNSUPPORTED,
    "POST /v1/peering/token": UNSUPPORTED,
    "POST /v1/peering/establish": UNSUPPORTED,
    "GET /v1/peering/": UNSUPPORTED,
    "DELETE /v1/peering/": UNSUPPORTED,
    "GET /v1/peerings": UNSUPPORTED,
}
"""The rows by method and route. A third word is the rest of a path that has its own handler."""
