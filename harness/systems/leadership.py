"""What a report needs to know about a system's leaders."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from splitbrain.harness.records.leadership import LeadershipRecord, format_pattern
from splitbrain.harness.records.log_patterns import EVENTS, LogPatterns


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
    has_client_agents: bool = False
    """Whether only the first `--servers` nodes of each datacenter are servers, which can lead."""

    def to_record(self, log_patterns: LogPatterns | None) -> LeadershipRecord:
        """Return what a run stores of this and of the adapter's `log_patterns`."""
        events = {name: getattr(log_patterns, name, None) for name in EVENTS}
        return LeadershipRecord(
            title=self.title,
            announcement=self.announcement and format_pattern(self.announcement),
            has_routing_clients=self.has_routing_clients,
            group_by_workload=dict(self.group_by_workload),
            has_foreign_raft_logs=self.has_foreign_raft_logs,
            has_client_agents=self.has_client_agents,
            event_patterns={name: format_pattern(pattern) for name, pattern in events.items() if pattern},
        )
