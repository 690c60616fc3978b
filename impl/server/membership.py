"""Raft membership: bootstrapping the cluster, adding and removing servers, and leaving.

When gossip announces a server, the leader asks it for its identity at the advertised address. The leader does
not add a server that is unreachable, has another id, or belongs to another cluster; both sides log that
conflict. `reconciling` chooses the changes. Each change is committed before the next (Raft thesis 4.1).

`bootstrap_cluster` decides the initial configuration. (Consul: leader.go, reconcile; autopilot.go)
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from typing import Literal
from uuid import UUID

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features.cluster import (
    AssignClusterId,
    AutopilotConfig,
    ConfigureAutopilot,
    get_cluster_settings,
)
from splitbrain.impl.features.feature import LeaderContext
from splitbrain.impl.features.server_tags import ServerInfo, parse_server_tags
from splitbrain.impl.gossip import Member
from splitbrain.impl.ports import Ports
from splitbrain.impl.raft import (
    AddNonvoter,
    ConfigurationChange,
    ProposalRefused,
    Role,
)
from splitbrain.impl.requests import RequestFailed, ServerContext, ServerIdentity, ServerRequest
from splitbrain.impl.server.bootstrap import TURN_NS, Bootstrapper
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.reconciling import (
    NonVoterHealth,
    NonVoterStabilityTracker,
    ServerHealthView,
    choose_configuration_change,
)
from splitbrain.impl.server.routing import Router
from splitbrain.impl.server.rpc import ConnectionLost, ServerUnreachable

SECOND_NS = 1_000_000_000
RECONCILE_INTERVAL_NS = 60 * SECOND_NS
RETRY_NS = SECOND_NS // 5
RPC_TIMEOUT_SECONDS = 2.0
HEARTBEAT_NS = SECOND_NS // 10
REMOVAL_POLL_NS = SECOND_NS // 20
RECHECK_INTERVAL_NS = 3 * SECOND_NS
"""The reconcile interval while gossip and Raft disagree. A refused server may become reachable or be wiped,
and a silent one may turn out dead."""
SILENT_NS = 2 * SECOND_NS
"""How long Raft must not have heard from a server for it to count as dead. Gossip alone is not enough,
because a new leader may know few members yet."""
REMOVAL_TIMEOUT_NS = 5 * SECOND_NS
"""How long a leaving server waits for its removal from Raft (Consul: raftRemoveGracePeriod)."""

RefusalReason = Literal["unreachable", "mistaken", "foreign"]

log = logging.getLogger("agent.server")


class IdentifyServer(ServerRequest[ServerIdentity], frozen=True, tag="Membership.Identify"):
    """A request for a server's identity, which the leader sends before it adds the server."""

    cluster: str
    """The leader's cluster id, so that a server of another cluster logs the conflict; "" to log nothing."""

    async def execute(self, server: ServerContext) -> ServerIdentity:
        identity = server.get_identity()
        if self.cluster and identity.cluster not in ("", self.cluster):
            log.error(
                "another cluster (%s) tried to add this server, which belongs to %s",
                self.cluster,
                identity.cluster,
            )
        return identity


class RaftMembershipManager:
    """One server's manager of Raft membership. Call `on_members_changed` after each change in the gossip
    pool."""

    def __init__(
        self,
        config: AgentConfig,
        ports: Ports,
        driver: Driver,
        bootstrapper: Bootstrapper,
        router: Router,
        members: Callable[[], Sequence[Member]],
    ) -> None:
        self._config = config
        self._ports = ports
        self._driver = driver
        self._bootstrapper = bootstrapper
        self._router = router
        self._members = members
        self._changed = asyncio.Event()
        self._known: set[str] = set()
        """The ids of the servers that gossip lists."""
        self._forgotten: set[str] = set()
        """The ids of the servers that gossip has dropped: reaped long after a failure, or pruned by an
        operator."""
        self._stability = NonVoterStabilityTracker(0, 0)
        self._refused: dict[str, RefusalReason] = {}
        """Why each server was not added, by id. The leader keeps retrying, and logs only a change of
        reason."""
        driver.observers.configuration.append(self._changed.set)

    def on_members_changed(self) -> None:
        shown = {
            info.id for member in self._members() if (info := self._parse_server_info(member)) is not None
        }
        self._forgotten = (self._forgotten | self._known) - shown
        self._known = shown
        self._changed.set()

    def _parse_server_info(self, member: Member) -> ServerInfo | None:
        return parse_server_tags(member, self._config.datacenter)

    def _list_servers_with_status(self, status: str) -> list[ServerInfo]:
        found = [self._parse_server_info(member) for member in self._members() if member.status == status]
        return [server for server in found if server is not None]

    async def _wait_for_membership_change(self, timeout_ns: int) -> None:
        """Wait until the gossip pool or the Raft configuration changes, for at most `timeout_ns`."""
        clock = self._ports.clock
        timer = clock.call_at(clock.monotonic_ns() + timeout_ns, self._changed.set)
        try:
            await self._changed.wait()
        finally:
            timer.cancel()
        self._changed.clear()

    # --- Bootstrapping

    async def bootstrap_cluster(self) -> None:
        """Wait until `bootstrap_expect` servers are alive in gossip, and form a new Raft cluster with them.

        Return without forming one if a cluster already exists, or if `bootstrap_expect` is not set.
        """
        expect, own_id = self._config.bootstrap_expect, self._config.node_id
        waited = 0
        await self._bootstrapper.finish_interrupted_bootstrap()
        while expect and not self._bootstrapper.has_cluster and not self._bootstrapper.is_waiting_to_be_added:
            # Servers without `bootstrap_expect` wait to be added.
            servers = sorted(
                (one for one in self._list_servers_with_status("alive") if one.expect), key=_get_server_id
            )
            if len(servers) < expect:
                await self._wait_for_membership_change(RECONCILE_INTERVAL_NS)
                continue
            ids = [server.id for server in servers]
            if own_id not in ids:  # this server is leaving
                return
            if any(server.expect != expect for server in servers):
                log.error("not bootstrapping: not all servers have bootstrap_expect %d", expect)
                await self._wait_for_membership_change(RECONCILE_INTERVAL_NS)
                continue
            if waited < ids.index(own_id):
                waited += 1
                await self._ports.clock.sleep(TURN_NS)
                continue
            waited = 0
            if await self._bootstrapper.try_to_form_cluster(servers, expect, self._router, self._ports):
                break
        if expect and not self._bootstrapper.has_cluster:
            log.info("there is a cluster already: waiting to be added")

    # --- Reconciling, on the leader

    async def reconcile_raft_with_gossip(self, leader: LeaderContext) -> None:
        """Keep the Raft configuration in line with the gossip pool, one change at a time. This is a leader
        duty."""
        core = self._driver.core
        self._stability = NonVoterStabilityTracker(
            self._ports.clock.monotonic_ns(), 2 * HEARTBEAT_NS * self._config.raft_multiplier
        )
        forced = core.is_configuration_from_recovery
        if not get_cluster_settings(leader.store).id:
            autopilot = AutopilotConfig(
                *(getattr(self._config, name) for name in AutopilotConfig.__struct_fields__)
            )
            # `AssignClusterId` sets the stabilization time.
            if autopilot != AutopilotConfig(server_stabilization_ns=autopilot.server_stabilization_ns):
                await leader.apply(ConfigureAutopilot(autopilot, modify_index=0))
        if forced or not get_cluster_settings(leader.store).id:
            name = str(UUID(int=self._ports.random.getrandbits(128), version=4))
            # A lost server may return with entries that the recovery discarded. A new id keeps it out.
            await leader.apply(AssignClusterId(name, self._config.server_stabilization_ns, forced))
        if forced:
            self._driver.replicate_recovery_configuration()
        while True:
            change = await self._choose_configuration_change(leader)
            if change is not None:
                try:
                    self._driver.propose_configuration_change(change)
                    log.info("changing the configuration: %s", change)
                except ProposalRefused as error:
                    log.debug("%s: %s", change, error)
            members = core.configuration.servers
            if change is not None or len(core.configuration.voters) < len(members):
                pause_ns = RETRY_NS
            elif {(one.id, one.address_text) for one in self._list_servers_with_status("alive")} != {
                (one.id, one.address) for one in members
            }:
                pause_ns = RECHECK_INTERVAL_NS
            else:
                pause_ns = RECONCILE_INTERVAL_NS
            await self._wait_for_membership_change(pause_ns)

    async def _choose_configuration_change(self, leader: LeaderContext) -> ConfigurationChange | None:
        row = get_cluster_settings(leader.store)
        configuration = self._driver.core.configuration
        alive = self._list_servers_with_status("alive")
        change = choose_configuration_change(
            configuration,
            self._build_server_health_view(alive, row.autopilot),
            remove_dead_servers=row.autopilot.cleanup_dead_servers,
            voters_min=row.autopilot.min_quorum,
        )
        if change is not None:
            return change
        known = {(one.id, one.address) for one in configuration.servers}
        strangers = [server for server in alive if (server.id, server.address_text) not in known]
        ours = await asyncio.gather(*(self._can_add_server_to_raft(server, row.id) for server in strangers))
        # AddNonvoter does not demote a voter whose address has changed.
        return next(
            (
                AddNonvoter(one.id, one.address_text)
                for one, is_ours in zip(strangers, ours, strict=True)
                if is_ours
            ),
            None,
        )

    def _build_server_health_view(
        self, alive: Sequence[ServerInfo], autopilot: AutopilotConfig
    ) -> ServerHealthView:
        core, now_ns = self._driver.core, self._ports.clock.monotonic_ns()
        here = frozenset(server.id for server in alive)  # perhaps under another name
        heard = {id_ for id_, one in core.progress.items() if now_ns - one.contact_ns <= SILENT_NS}
        answering = {id_ for id_ in heard if core.progress[id_].has_answered}
        return ServerHealthView(
            alive=here,
            heard=frozenset({core.id, *heard}),
            answering=frozenset({core.id, *answering}),
            failed=frozenset(server.id for server in self._list_servers_with_status("failed")) - here,
            gone=frozenset(
                {server.id for server in self._list_servers_with_status("left")} | self._forgotten
            ),
            steady=self._stability.update_promotable_servers(
                self._assess_non_voter_health(here, now_ns), autopilot, now_ns
            ),
        )

    async def _can_add_server_to_raft(self, server: ServerInfo, own_cluster: str) -> bool:
        """Contact `server`, and return whether it may be added to Raft.

        It must respond, have the id that it advertises in gossip, and not belong to another cluster.
        `own_cluster` is this cluster's id.
        """
        is_reported = self._refused.get(server.id) == "foreign"
        try:
            async with asyncio.timeout(RPC_TIMEOUT_SECONDS):
                identity = await self._router.call_server(
                    server.address, IdentifyServer("" if is_reported else own_cluster)
                )
        except (ServerUnreachable, ConnectionLost, RequestFailed, TimeoutError) as error:
            why = f"it cannot be reached at {server.address_text}: {str(error) or 'no answer'}"
            return self._refuse_to_add_server(server, "unreachable", why)
        if (identity.id, identity.datacenter) != (server.id, self._config.datacenter):
            return self._refuse_to_add_server(
                server, "mistaken", f"{server.address_text} is {identity.id} of {identity.datacenter}"
            )
        core = self._driver.core
        if identity.cluster:
            ours = identity.cluster == own_cluster
        else:
            # It left or was partitioned before the cluster had an id, or has not applied that entry yet.
            known = {peer.id for peer in core.configuration.servers}
            ours = identity.era == core.era and not known.isdisjoint(identity.peers)
        if identity.peers and not ours:
            why = f"it belongs to another cluster ({identity.cluster}): empty its data directory to add it"
            return self._refuse_to_add_server(server, "foreign", why)
        self._refused.pop(server.id, None)
        return True

    def _refuse_to_add_server(self, server: ServerInfo, obstacle: RefusalReason, why: str) -> bool:
        """Log the message `why`, which explains why `server` is not added to Raft. Always return False.

        `obstacle` is the kind of reason. Nothing is logged if the server was last refused for the same kind
        of reason.
        """
        if self._refused.get(server.id) != obstacle:
            self._refused[server.id] = obstacle
            log.error("server %s (%s) is not added: %s", server.name, server.id, why)
        return False

    def _assess_non_voter_health(self, alive: frozenset[str], now_ns: int) -> Iterator[NonVoterHealth]:
        core = self._driver.core
        for server in core.configuration.servers:
            progress = core.progress.get(server.id)
            if not server.voter and progress is not None:
                yield NonVoterHealth(
                    id=server.id,
                    alive=server.id in alive,
                    missing=core.commit_index - progress.match_index if progress.match_index else None,
                    silent_ns=now_ns - progress.contact_ns,
                )

    # --- Leaving

    async def hand_over_leadership(self) -> None:
        """Transfer leadership, if this server is the leader and has another voter (Consul: server.go,
        Leave)."""
        core = self._driver.core
        if core.role is not Role.LEADER or len(core.configuration.voters) < 2:
            return
        try:
            self._driver.transfer_leadership()
        except ProposalRefused as error:
            log.warning("cannot hand over leadership: %s", error)
            return
        await self._driver.wait_for_leadership_transfer()
        if core.role is Role.LEADER:
            log.warning("no server took over leadership: there is no leader until the next election")

    async def wait_until_removed_from_raft(self) -> None:
        """Wait until this server is removed from the Raft configuration, for at most `REMOVAL_TIMEOUT_NS`."""
        if len(self._driver.core.configuration.voters) < 2:
            return
        try:
            async with asyncio.timeout(REMOVAL_TIMEOUT_NS / 1e9):
                while not await self._is_removed_from_raft():
                    await self._ports.clock.sleep(REMOVAL_POLL_NS)
        except TimeoutError:
            log.warning(
                "not removed from the Raft configuration in time: the quorum still includes this server"
            )

    async def _is_removed_from_raft(self) -> bool:
        """Ask the other live servers for their Raft configurations, and return whether any omits this server.

        This server's own configuration may never show the removal, because the leader need not replicate to a
        server that it removes.
        """
        own_id = self._config.node_id
        others = [server for server in self._list_servers_with_status("alive") if server.id != own_id]
        answers = await asyncio.gather(*(self._fetch_peers(server) for server in others))
        return any(peers and own_id not in peers for peers in answers)

    async def _fetch_peers(self, server: ServerInfo) -> Sequence[str]:
        """Return the ids in a server's Raft configuration, or an empty sequence if it does not respond."""
        try:
            async with asyncio.timeout(RPC_TIMEOUT_SECONDS):
                return (await self._router.call_server(server.address, IdentifyServer(""))).peers
        except (ServerUnreachable, ConnectionLost, RequestFailed, TimeoutError) as error:
            log.debug("asking %s for its peers: %s", server.name, error)
            return ()


def _get_server_id(server: ServerInfo) -> str:
    return server.id


REQUESTS = (IdentifyServer,)
