"""The pool of all servers of all datacenters: by it they find each other, and whom to ask elsewhere.

Rules
-----
1. A server is called NODE.DATACENTER here, for each datacenter may have a node of that name.
2. One address of another datacenter is enough: whoever is in the LAN pool is brought along.
3. Only servers are members. A datacenter is one cluster: another one with its name is refused, aloud. But a
   server that is known to be of it stays so when the id changes, as after a recovery.
4. Whom to ask in a datacenter is any of its servers, another one after it has failed.

Source: Consul, agent/router/router.go, agent/router/serf_flooder.go, agent/consul/merge.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features.server_tags import ServerInfo, server_info
from splitbrain.impl.gossip import Gossip, Member
from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.server.joining import join_configured
from splitbrain.impl.server.keyring import PoolKeys
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.server.servers import FLAVOR, ServerList, describe_incompatibility, tags_of

SECOND_NS = 1_000_000_000
LOOK_AGAIN_NS = 60 * SECOND_NS
"""For servers that are in the LAN pool and not here, if nothing has changed there (Consul: flood.go)."""
SOON_NS = SECOND_NS
"""The same at first, if one could not join."""

log = logging.getLogger("agent.serf.wan")


class Wan:
    """One server's part in it. `changed` is called after each change of a member."""

    def __init__(
        self,
        config: AgentConfig,
        ports: Ports,
        gossip: type[Gossip],
        port: int,
        neighbours: Callable[[], Sequence[Member]],
        cluster: Callable[[], str],
        changed: Callable[[], None],
    ) -> None:
        """`neighbours`: the LAN pool's members. `cluster`: this datacenter's id, "" until it has one."""
        self._config = config
        self._ports = ports
        self._port = port
        self._neighbours = neighbours
        self._cluster = cluster
        self._changed = changed
        self._look_again = asyncio.Event()
        self._servers: dict[str, ServerList] = {}
        """By datacenter; an empty list if none of its servers is alive."""
        self.failed: set[Address] = set()
        """The ports of servers elsewhere that gossip calls so."""
        self.pool = Pool(
            gossip(
                f"{config.node_name}.{config.datacenter}",
                (config.advertise_addr_wan or config.advertise_addr, port),
                self._tags(),
                config.gossip_wan,
                ports.random,
                ports.clock.monotonic_ns(),
            ),
            ports,
            (config.serf_wan_addr or config.bind_addr, port),
            self._members_changed,
            lambda event: None,  # user events are each datacenter's own
            "wan",
            PoolKeys(config, ports, "wan"),
        )
        self.pool.gossip.objections = self._objections

    def _tags(self) -> dict[str, str]:
        return {**tags_of(self._config), "pool": "wan", "cluster": self._cluster()}

    def members(self) -> list[Member]:
        return self.pool.gossip.members()

    # --- Who is elsewhere

    def servers(self, datacenter: str) -> ServerList | None:
        """Whom to ask there, which may be nobody; None if there is no such datacenter."""
        return self._servers.get(datacenter)

    def datacenter_of(self, server: Address) -> str | None:
        """Of one that is elsewhere, and alive."""
        for datacenter, servers in self._servers.items():
            if any(one.address == server for one in servers):
                return datacenter
        return None

    def shuffle(self) -> None:
        """Have anybody asked first, wherever."""
        for servers in self._servers.values():
            servers.shuffle()

    @property
    def alive(self) -> set[Address]:
        """The ports of all servers elsewhere that can be asked."""
        return {server.address for servers in self._servers.values() for server in servers}

    def _members_changed(self) -> None:
        alive: dict[str, list[ServerInfo]] = {}
        self.failed = set()
        for member in self.members():
            datacenter = member.tags.get("dc", "")
            server = server_info(member, datacenter)
            if server is None or datacenter == self._config.datacenter or member.status == "left":
                continue
            there = alive.setdefault(datacenter, [])
            if member.status == "alive":
                there.append(server)
            elif member.status == "failed":  # who is leaving still answers
                self.failed.add(server.address)
        for datacenter in self._servers.keys() - alive.keys():
            del self._servers[datacenter]
        for datacenter, servers in alive.items():
            self._servers.setdefault(datacenter, ServerList(self._ports.random)).update(servers)
        self._changed()

    def _objections(self, news: Mapping[str, Mapping[str, str]]) -> Mapping[str, str]:
        """Which of these (tags by name) cannot be in this pool, and why."""
        clusters: dict[str, set[str]] = {}
        settled: set[tuple[str, str]] = set()
        """Names and node ids of those that are of one already."""
        owners: dict[tuple[str, str], str] = {}
        for member in self.members():
            if member.status == "alive":
                datacenter = member.tags.get("dc", "")
                owners[datacenter, member.tags.get("id", "")] = member.name
                if member.tags.get("cluster"):
                    clusters.setdefault(datacenter, set()).add(member.tags["cluster"])
                    if member.name != self.pool.gossip.name:  # who has our name is not we
                        settled.add((member.name, member.tags.get("id", "")))
        found = {}
        for name, tags in news.items():
            datacenter, cluster, id_ = (tags.get(key, "") for key in ("dc", "cluster", "id"))
            if tags.get("role") != "consul":
                found[name] = f"Member '{name}' is not a server"
            elif why := describe_incompatibility(name, tags):
                found[name] = why
            elif tags.get("flavor") != FLAVOR:
                found[name] = f"Member '{name}' is a server of another product (build {tags.get('build')})"
            elif tags.get("pool") != "wan":
                found[name] = f"Member '{name}' is in a LAN pool, and this is the WAN's port"
            elif (owner := owners.setdefault((datacenter, id_), name)) != name:
                found[name] = f"Member '{name}' has conflicting node ID '{id_}' with member '{owner}'"
            elif (
                cluster
                and cluster not in clusters.setdefault(datacenter, {cluster})
                and (name, id_) not in settled
            ):
                found[name] = (
                    f"Member '{name}' is of another cluster ({cluster}) that is called {datacenter}, too"
                )
        return found

    # --- Who is here

    def look_again(self) -> None:
        """The LAN pool's members or the cluster's id may have changed."""
        self._look_again.set()

    async def join_configured(self) -> None:
        config = self._config
        await join_configured(
            self.pool,
            self._ports.clock,
            config.start_join_wan,
            config.retry_join_wan,
            self._port,
            config.retry_interval_wan_ns,
            config.retry_max_wan,
        )

    async def bring_neighbours(self) -> None:
        """For as long as this server runs: have all of the LAN pool's servers in this one."""
        pause_ns = SOON_NS
        told: set[tuple[Address, str]] = set()
        while True:
            before = self.pool.tags.get("cluster")
            if self._cluster() != before:
                self.pool.set_tags(self._tags())
                if not before:
                    self._complain()
            missing = self._missing()
            errors = dict(zip(missing, await self.pool.join(missing), strict=True)) if missing else {}
            failed = {(address, error) for address, error in errors.items() if error}
            for address, error in sorted(failed - told):
                log.warning("%s:%d is in the LAN pool, and cannot join this one: %s", *address, error)
            told = failed
            pause_ns = min(2 * pause_ns, LOOK_AGAIN_NS) if failed else SOON_NS
            await self._wait(pause_ns if failed else LOOK_AGAIN_NS)

    def _complain(self) -> None:
        """Of whoever was taken for one of ours, before this cluster had its id."""
        for member in self.members():
            datacenter, cluster = member.tags.get("dc"), member.tags.get("cluster")
            if datacenter == self._config.datacenter and cluster not in ("", self._cluster()):
                log.error(
                    "%s is of another cluster that is called %s, too: they refuse each other until one of "
                    "them has another name",
                    member.name,
                    datacenter,
                )

    def _missing(self) -> list[Address]:
        """Whoever was here, and failed or left, comes back by itself."""
        known = {member.name for member in self.members()}
        return [
            (member.address[0], int(port))
            for member in self._neighbours()
            if member.status == "alive"
            and f"{member.name}.{self._config.datacenter}" not in known
            and (port := member.tags.get("wan_join_port", "")).isdecimal()
            and 0 < int(port) < 65536
        ]

    async def _wait(self, timeout_ns: int) -> None:
        clock = self._ports.clock
        timer = clock.call_at(clock.monotonic_ns() + timeout_ns, self._look_again.set)
        try:
            await self._look_again.wait()
        finally:
            timer.cancel()
        self._look_again.clear()
