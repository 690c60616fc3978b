"""What a report needs to know about each system's leaders, without loading the system's adapter."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace


@dataclass(frozen=True, slots=True)
class Leadership:
    """How a system announces its leaders, and whether its clients look for them."""

    title: str = "leader"
    announcement: re.Pattern[str] | None = None
    """The line that a node logs when it takes over. Its group, if it has one, names what the node leads."""
    has_routing_clients: bool = False
    """Whether a client may send its requests to another node than its own."""
    group_by_workload: Mapping[str, str] = field(default_factory=dict)
    """The group of `announcement` that serves each workload. The other groups' leaders do not matter."""
    has_foreign_raft_logs: bool = False
    """Whether the nodes' logs include a coordinator's, such as etcd's, which has its own leader."""


_POSTGRES = Leadership(
    "primary", re.compile("database system is ready to accept connections"), has_routing_clients=True
)
_ROUTED = Leadership("primary", has_routing_clients=True)

LEADERSHIP_BY_SYSTEM: Mapping[str, Leadership] = {
    "mongodb": _ROUTED,
    "nats": Leadership(
        "stream leader",
        re.compile(r"new stream leader for '\S+ > (\S+)'"),
        group_by_workload={"queue": "queues", "register": "KV_keys", "stream": "log"},
    ),
    "patroni": replace(_POSTGRES, has_foreign_raft_logs=True),
    "postgres": _POSTGRES,
    "redis": _ROUTED,
    "redis-cluster": _ROUTED,
}
"""The systems that `LogPatterns` cannot describe, because they log no Raft terms."""
