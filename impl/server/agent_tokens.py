"""The agent's own ACL tokens, from its configuration or set through the API.

Source: Consul, agent/token/store.go and persistence.go.
"""

from __future__ import annotations

import asyncio
import logging

import msgspec

from splitbrain.impl.acl.config import AclConfig
from splitbrain.impl.formats.versions import to_versioned_dict
from splitbrain.impl.ports import Disk
from splitbrain.impl.state.errors import StateError

FILE = "acl-tokens.json"
"""The file that stores tokens set through the API, if `acl.enable_token_persistence` is on."""
FORMAT_VERSION = 1

NAMES = {
    "default": "default",
    "agent": "agent",
    "agent_recovery": "agent_recovery",
    "replication": "replication",
    "config_file_service_registration": "config_file_service_registration",
    # Legacy names.
    "acl_token": "default",
    "acl_agent_token": "agent",
    "acl_agent_master_token": "agent_recovery",
    "agent_master": "agent_recovery",
    "acl_replication_token": "replication",
}
"""Maps each token name that the HTTP API accepts to its canonical name."""

log = logging.getLogger("agent.acl")


class _TokenOverrides(msgspec.Struct, frozen=True, omit_defaults=True):
    """The tokens set through the API. They override the configured ones."""

    agent: str | None = None
    agent_recovery: str | None = None
    default: str | None = None
    replication: str | None = None
    config_file_service_registration: str | None = None

    def __repr__(self) -> str:
        return "_Told()"


class AgentTokens:
    """The ACL tokens that one agent uses for its own requests and as defaults."""

    def __init__(self, config: AclConfig, disk: Disk) -> None:
        """Load the persisted tokens. Raises StateError if the file is damaged."""
        self._config = config
        self._disk = disk
        self._api_tokens = _TokenOverrides()
        self._update_lock = asyncio.Lock()
        if config.enable_token_persistence and FILE in disk.list_file_names():
            try:
                self._api_tokens = msgspec.json.decode(disk.read(FILE), type=_TokenOverrides)
            except msgspec.MsgspecError as error:
                raise StateError(f"{FILE} in the data directory is damaged. Remove it") from error
        self.default = self._get_effective_token("default")
        """The token for requests that carry none."""

    def apply_config(self, config: AclConfig) -> None:
        """Use the tokens of a reloaded configuration. A token that was set through the API has priority."""
        before, self._config = self._config.tokens, config
        self.default = self._get_effective_token("default")
        for name in _TokenOverrides.__struct_fields__:
            if getattr(config.tokens, name) not in (getattr(before, name), self._get_effective_token(name)):
                log.warning("acl.tokens.%s is overridden: change it with `acl set-agent-token`", name)

    def _get_effective_token(self, name: str) -> str:
        overriding: str | None = getattr(self._api_tokens, name)
        configured: str = getattr(self._config.tokens, name)
        return configured if overriding is None else overriding

    @property
    def agent_token(self) -> str:
        """The token for the agent's internal operations."""
        return self._get_effective_token("agent") or self.default

    @property
    def agent_recovery_token(self) -> str:
        return self._get_effective_token("agent_recovery")

    @property
    def registration_token(self) -> str:
        """The token for registering the services and checks of the configuration files."""
        return self._get_effective_token("config_file_service_registration") or self.default

    async def set_token(self, name: str, token: str) -> None:
        """Set the agent token `name`, and save it if token persistence is on.

        Raises KeyError for an unknown name, and OSError if saving fails.
        """
        async with self._update_lock:  # concurrent updates must not overwrite each other
            overriding = msgspec.structs.replace(self._api_tokens, **{NAMES[name]: token})
            if self._config.enable_token_persistence:
                await self._disk.replace(
                    FILE, msgspec.json.encode(to_versioned_dict(overriding, FORMAT_VERSION))
                )
            self._api_tokens = overriding
        self.default = self._get_effective_token("default")
        log.info("updated the agent's token: %s", NAMES[name])
