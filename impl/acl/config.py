"""An agent's ACL settings."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

SECOND_NS = 1_000_000_000

DownPolicy = Literal["allow", "deny", "extend-cache", "async-cache"]
"""The policy that applies while no server can resolve a token."""


@dataclass(frozen=True, kw_only=True)
class AgentTokenSecrets:
    """The secret ids of the agent's configured tokens. They are excluded from `repr`."""

    initial_management: str = field(default="", repr=False)
    """The secret from which the first leader creates a token with all permissions."""
    default: str = field(default="", repr=False)
    """The token for DNS queries and for requests without a token."""
    agent: str = field(default="", repr=False)
    """The token for the agent's own operations. If it is empty, `default` is used."""
    agent_recovery: str = field(default="", repr=False)
    """A token that can manage this agent while the servers are unreachable."""
    replication: str = field(default="", repr=False)
    config_file_service_registration: str = field(default="", repr=False)
    """The token for registering the services in configuration files. If it is empty, `default` is used."""


@dataclass(frozen=True, kw_only=True)
class AclConfig:
    enabled: bool = False
    default_allows: bool = True
    """Whether access is allowed if no rule matches."""
    down_policy: DownPolicy = "extend-cache"
    token_ttl_ns: int = 30 * SECOND_NS
    """How long an agent caches a token that the servers have resolved."""
    enable_key_list_policy: bool = False
    """Whether listing keys requires `list` access to the prefix."""
    enable_token_persistence: bool = False
    """Whether agent tokens that are set through the API survive a restart."""
    tokens: AgentTokenSecrets = AgentTokenSecrets()

    @property
    def default_policy(self) -> str:
        return "allow" if self.default_allows else "deny"
