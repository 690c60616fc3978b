"""Server discovery: the gossip tags that agents advertise, and the list of live servers.

Every agent advertises its role in its tags, under Consul's names (agent/metadata/server.go), so no agent
needs the servers' addresses in its configuration.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator, Mapping

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.formats.versions import USE_NEWER
from splitbrain.impl.gossip import Member
from splitbrain.impl.version import VERSION

FLAVOR = "proconsul"
"""The tag value that distinguishes proconsul's servers from Consul's, whose Raft protocol differs."""

RPC_VERSION = 2
"""The version of the protocol between agents (`rpc`, `frames` and Raft's messages).

Agents of different versions do not join each other. A new request or an optional field needs no new version.
Version 2 is implied by the `flavor` tag, as in release d0c180e. A later version must add the tag `rpc_vsn`.
"""

_BUILD_OF_RPC_1 = "1.0.0"
"""Identifies the agents of release ba1630d, which have no `flavor` tag. Consul's builds include a commit."""


def build_common_gossip_tags(config: AgentConfig) -> dict[str, str]:
    """Return the tags that this agent advertises in every pool."""
    tags = {
        "role": "consul" if config.server else "node",
        "dc": config.datacenter,
        "id": config.node_id,
        "vsn": "2",
        "vsn_min": "2",
        "vsn_max": "3",
        "build": VERSION,
        "flavor": FLAVOR,
    }
    if config.server:
        tags |= {"port": str(config.server_port), "raft_vsn": "3"}
        if config.bootstrap_expect:
            tags["expect"] = str(config.bootstrap_expect)
    return tags


def build_lan_tags(config: AgentConfig) -> dict[str, str]:
    """Return this agent's tags for the LAN pool. A server adds its WAN port."""
    tags = build_common_gossip_tags(config)
    if config.server and config.serf_wan_port is not None:
        tags["wan_join_port"] = str(config.serf_wan_port)
    return tags


def describe_incompatibility(name: str, tags: Mapping[str, str]) -> str:
    """Return an error message if the member `name` uses an RPC protocol that this agent does not speak.

    The member's gossip `tags` tell which protocol it uses. Return "" if no incompatibility is found.
    """
    if "flavor" not in tags and tags.get("build") == _BUILD_OF_RPC_1:
        return (
            f"Member '{name}' runs proconsul ba1630d (RPC protocol 1), which cannot share a cluster with "
            "this version. Stop all agents, upgrade them, and start them on their data directories: "
            "no data is lost"
        )
    version = tags.get("rpc_vsn", "2")
    if tags.get("flavor") == FLAVOR and version != str(RPC_VERSION):
        return f"Member '{name}' speaks RPC protocol {version}, and this agent {RPC_VERSION}: {USE_NEWER}"
    return ""


def find_reasons_to_reject_members(
    candidates: Mapping[str, Mapping[str, str]], members: Iterable[Member], datacenter: str
) -> Mapping[str, str]:
    """Return the candidates that may not join a LAN pool with `members`, as a map from name to reason.

    `candidates` maps each name to its gossip tags.
    """
    owners = {member.tags.get("id"): member.name for member in members if member.status == "alive"}
    found = {}
    for name, tags in candidates.items():
        role, id_ = tags.get("role"), tags.get("id")
        if role not in ("consul", "node"):
            found[name] = f"Member '{name}' is not a Consul agent"
        elif tags.get("pool") == "wan":
            found[name] = f"Member '{name}' is in the WAN pool, and this is the LAN's port"
        elif tags.get("dc") != datacenter:
            found[name] = f"Member '{name}' belongs to another datacenter, '{tags.get('dc')}'"
        elif why := describe_incompatibility(name, tags):
            found[name] = why
        elif role == "consul" and tags.get("flavor") != FLAVOR:
            found[name] = f"Member '{name}' is a server of another product (build {tags.get('build')})"
        elif id_ and owners.setdefault(id_, name) != name:
            found[name] = f"Member '{name}' claims the node ID '{id_}' of '{owners[id_]}'"
    return found


class ServerList:
    """The live servers of a datacenter, in order of preference. The first is used until it fails.

    Source: Consul, agent/router/manager.go.
    """

    def __init__(self, source: random.Random) -> None:
        self._random = source
        self._servers: list[ServerInfo] = []
        self.names: dict[str, str] = {}
        """The name of every server that was ever listed, by id."""

    def __iter__(self) -> Iterator[ServerInfo]:
        return iter(self._servers)

    def update(self, servers: Iterable[ServerInfo]) -> None:
        """Replace the servers. Known ones keep their order, and new ones are inserted at random positions."""
        present = {server.id: server for server in servers}
        self.names |= {server.id: server.name for server in present.values()}
        self._servers = [present.pop(old.id) for old in self._servers if old.id in present]
        for server in present.values():
            self._servers.insert(self._random.randrange(len(self._servers) + 1), server)

    def get_preferred_server(self) -> ServerInfo | None:
        """Return the preferred server, or None if the list is empty."""
        return self._servers[0] if self._servers else None

    def shuffle(self) -> None:
        """Reorder the servers at random, so that those that joined late get their share of the load."""
        self._random.shuffle(self._servers)

    def mark_failed(self, server: ServerInfo) -> None:
        """Move `server`, to which a call has failed, to the end of the list.

        Do nothing unless it is still the preferred (first) server.
        """
        if self._servers and self._servers[0].id == server.id:
            self._servers.append(self._servers.pop(0))
