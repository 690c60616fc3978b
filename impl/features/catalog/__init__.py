"""/v1/catalog/: nodes, their services, and their checks.

Agents register their own services and checks, and clients can register external ones. The leader registers
the members of the gossip pool. `health` queries the checks, and `sessions` end when their checks fail.

Rules (Consul: agent/consul/state/catalog.go, agent/consul/leader.go)
---------------------------------------------------------------------
1. Node names, service names, service ids and check ids are case-insensitive.
2. A node is identified by its id. Registering the id under a new name renames the node, and removes what was
   registered under the old name. A name is reserved for as long as its node is alive.
3. Removing a service removes its checks. Removing a node removes its services and checks.
4. Registering identical data changes nothing and wakes no blocking query.
5. Each unit that a query reads has a version, the index of its last change: a service with its checks and
   nodes, a node with its services and checks, and each list.

`rows` has the tables, `changes` the commands, and `queries` the reads. `request_bodies` and `responses` are
the HTTP API, and `members` is the leader duty.
"""

from splitbrain.impl.features.catalog import request_bodies, responses
from splitbrain.impl.features.catalog.changes import (
    FALLEN,
    REMOVED,
    TOO_DEEP,
    Deregister,
    Impossible,
    Register,
    check_names,
    put_check,
    put_node,
    put_service,
    remove_check,
    remove_node,
    remove_service,
)
from splitbrain.impl.features.catalog.members import SERVERS, own_node, register_members
from splitbrain.impl.features.catalog.queries import (
    AtAddress,
    Instance,
    Instances,
    ListNodes,
    ListServices,
    OnNode,
    Proxies,
)
from splitbrain.impl.features.catalog.request_bodies import (
    GivenAddress,
    GivenCheck,
    GivenNode,
    GivenService,
    GivenWeights,
)
from splitbrain.impl.features.catalog.responses import (
    check_json,
    encoded,
    named,
    node_json,
    service_json,
    wanted_instances,
)
from splitbrain.impl.features.catalog.rows import (
    ALL_CHECKS,
    CHECK_IDS,
    CHECKS,
    MEMBER_CHECK,
    NODE_IDS,
    NODES,
    SERVICE_IDS,
    SERVICES,
    VERSIONS,
    Named,
    Node,
    check,
    is_too_deep,
    same,
    service,
    version,
)
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.records import CRITICAL, PASSING, WARNING, Check, Service

__all__ = [
    "ALL_CHECKS",
    "CHECKS",
    "CRITICAL",
    "FALLEN",
    "FEATURE",
    "MEMBER_CHECK",
    "NODES",
    "NODE_IDS",
    "PASSING",
    "REMOVED",
    "SERVERS",
    "SERVICES",
    "TOO_DEEP",
    "VERSIONS",
    "WARNING",
    "AtAddress",
    "Check",
    "Deregister",
    "GivenAddress",
    "GivenCheck",
    "GivenNode",
    "GivenService",
    "GivenWeights",
    "Impossible",
    "Instance",
    "Instances",
    "Named",
    "Node",
    "OnNode",
    "Proxies",
    "Register",
    "Service",
    "check",
    "check_json",
    "check_names",
    "encoded",
    "is_too_deep",
    "named",
    "node_json",
    "own_node",
    "put_check",
    "put_node",
    "put_service",
    "remove_check",
    "remove_node",
    "remove_service",
    "same",
    "service",
    "service_json",
    "version",
    "wanted_instances",
]

FEATURE = Feature(
    tables=(NODES, NODE_IDS, SERVICES, SERVICE_IDS, CHECKS, CHECK_IDS, VERSIONS),
    queries=(ListNodes, ListServices, Instances, Proxies, OnNode, AtAddress),
    commands=(Register, Deregister),
    routes={**request_bodies.ROUTES, **responses.ROUTES},
    duties=(register_members,),
)
