"""/v1/catalog/: nodes, the services on them, and their checks.

Agents register what they have, and others what has no agent; what the members of the gossip pool are, the
leader registers by itself. `health` asks who is well, `sessions` end with what they rest on.

Rules (Consul: agent/consul/state/catalog.go, agent/consul/leader.go)
---------------------------------------------------------------------
1. Names of nodes and services are the same in any case, and so are the ids of services and checks.
2. A node's id is its own: with a new name it is the same node, and what was registered under the old one is
   gone. A name belongs to a node for as long as that lives.
3. A check of a service ends with it, and all of these with their node.
4. To register what is there already changes nothing and wakes nobody.
5. What a query's answer rests on has a version, the index of its last change: a service with its checks and
   its nodes, a node with all that is on it, and each list.

`rows` has the tables, `changes` the commands, `queries` what can be asked; `given` is what clients say and
`shown` what they are told; `members` is the leader's part.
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
