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
the HTTP API, `selectors` has the fields of its filters, and `members` is the leader duty.
"""

from splitbrain.impl.features.catalog import request_bodies, responses, selectors
from splitbrain.impl.features.catalog.changes import (
    CHECK_FAILED_HOOKS,
    NODE_REMOVED_HOOKS,
    TOO_DEEP,
    Deregister,
    InvalidChange,
    Register,
    put_check,
    put_node,
    put_service,
    reject_names_with_nul,
    remove_check,
    remove_node,
    remove_service,
)
from splitbrain.impl.features.catalog.members import (
    NODE_IN_USE_HOOKS,
    SERVERS,
    make_agent_node,
    sync_catalog_with_gossip,
)
from splitbrain.impl.features.catalog.queries import (
    FindAddressOwner,
    GetNodeWithServicesAndChecks,
    ListAllInstances,
    ListInstances,
    ListMeshEndpoints,
    ListNodes,
    ListServices,
    ServiceInstance,
)
from splitbrain.impl.features.catalog.request_bodies import (
    AddressBody,
    CheckBody,
    NodeBody,
    ServiceBody,
    WeightsBody,
)
from splitbrain.impl.features.catalog.responses import (
    check_to_json,
    filter_and_sort_instances,
    make_caching_instance_encoder,
    node_to_json,
    parse_name_from_path,
    service_to_json,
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
    Node,
    SecondaryIndexRow,
    get_check,
    get_last_change_index,
    get_service,
    is_equal_ignoring_raft_indexes,
    is_nested_too_deeply,
)
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.records import CRITICAL, PASSING, WARNING, Check, Service

__all__ = [
    "ALL_CHECKS",
    "CHECKS",
    "CHECK_FAILED_HOOKS",
    "CRITICAL",
    "FEATURE",
    "MEMBER_CHECK",
    "NODES",
    "NODE_IDS",
    "NODE_IN_USE_HOOKS",
    "NODE_REMOVED_HOOKS",
    "PASSING",
    "SERVERS",
    "SERVICES",
    "TOO_DEEP",
    "VERSIONS",
    "WARNING",
    "AddressBody",
    "Check",
    "CheckBody",
    "Deregister",
    "FindAddressOwner",
    "GetNodeWithServicesAndChecks",
    "InvalidChange",
    "ListAllInstances",
    "ListInstances",
    "ListMeshEndpoints",
    "Node",
    "NodeBody",
    "Register",
    "SecondaryIndexRow",
    "Service",
    "ServiceBody",
    "ServiceInstance",
    "WeightsBody",
    "check_to_json",
    "filter_and_sort_instances",
    "get_check",
    "get_last_change_index",
    "get_service",
    "is_equal_ignoring_raft_indexes",
    "is_nested_too_deeply",
    "make_agent_node",
    "make_caching_instance_encoder",
    "node_to_json",
    "parse_name_from_path",
    "put_check",
    "put_node",
    "put_service",
    "reject_names_with_nul",
    "remove_check",
    "remove_node",
    "remove_service",
    "selectors",
    "service_to_json",
    "sync_catalog_with_gossip",
]

FEATURE = Feature(
    tables=(NODES, NODE_IDS, SERVICES, SERVICE_IDS, CHECKS, CHECK_IDS, VERSIONS),
    queries=(
        ListNodes,
        ListServices,
        ListAllInstances,
        ListInstances,
        ListMeshEndpoints,
        GetNodeWithServicesAndChecks,
        FindAddressOwner,
    ),
    commands=(Register, Deregister),
    routes={**request_bodies.ROUTES, **responses.ROUTES},
    duties=(sync_catalog_with_gossip,),
)
