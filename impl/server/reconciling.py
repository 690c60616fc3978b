"""Chooses the next change of the Raft configuration from the leader's view of the servers (autopilot).

Rules
-----
1. No change may leave the live servers without a quorum. If dead servers block the removal of a leaving one,
   they are removed first, while the leaving server still responds.
2. A new server becomes a voter once it has caught up and stayed healthy for the stabilization time.
3. A server that left, or that an operator forced to leave, is removed.
4. A failed server stays, because it may return, unless its removal shrinks the quorum. That is so when the
   number of voters is even, as it is once a dead server has been replaced.
5. Servers are identified only by their ids. Addresses may be reused, and a wiped disk makes a new server.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from splitbrain.impl.features.cluster import AutopilotConfig
from splitbrain.impl.raft import AddVoter, Configuration, ConfigurationChange, RemoveServer
from splitbrain.impl.raft.membership import apply_change


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerHealthView:
    """The leader's view of the servers' health, as sets of server ids."""

    alive: frozenset[str]
    """The servers that gossip reports alive."""
    heard: frozenset[str]
    """The servers with recent Raft contact, and the leader itself. A new leader includes all servers for a
    grace period, so that they are not taken for dead."""
    answering: frozenset[str]
    """The servers in `heard` that have really responded to this leader. Only they count toward a quorum."""
    failed: frozenset[str] = frozenset()
    """The servers that gossip reports failed."""
    gone: frozenset[str] = frozenset()
    """The servers that left, were forced to leave, or were reaped."""
    steady: frozenset[str] = frozenset()
    """The non-voters that are ready for promotion."""


def choose_configuration_change(
    configuration: Configuration, health: ServerHealthView, *, remove_dead_servers: bool, voters_min: int
) -> ConfigurationChange | None:
    """Return the next change of the Raft configuration, or None if none is needed.

    A change promotes a non-voter or removes a server. It is skipped if it would leave the cluster without a
    responsive quorum. `health` is the leader's view of the servers' health.

    If `remove_dead_servers` is true, dead non-voters are removed. A dead voter is removed too, but only if
    the number of voters is even and greater than both 2 and `voters_min`. Regardless of these two settings, a
    dead server is removed if it blocks the removal of a leaving server (rule 1 of this module).
    """

    answering = health.answering - health.failed  # either Raft or gossip may notice a failure first

    def would_keep_quorum(change: ConfigurationChange) -> bool:
        voters = apply_change(configuration, change).voters
        return 2 * sum(voter in answering for voter in voters) > len(voters)

    servers, voters = configuration.servers, configuration.voters
    dead = [server for server in servers if server.id not in health.alive | health.heard]
    gone = [server for server in servers if server.id in health.gone and server.id not in health.alive]
    wanted: list[ConfigurationChange] = [
        AddVoter(server.id, server.address)
        for server in servers
        if server.id in health.steady and not server.voter
    ]
    removable = [RemoveServer(server.id) for server in gone if voters != (server.id,)]
    wanted += removable
    if removable:  # removing a leaving server may need the dead ones removed first
        wanted += [RemoveServer(server.id) for server in dead if server not in gone]
    if remove_dead_servers:
        wanted += [RemoveServer(server.id) for server in dead if not server.voter]
        if len(voters) % 2 == 0 and len(voters) > max(2, voters_min):
            wanted += [RemoveServer(server.id) for server in dead if server.voter]
    return next((change for change in wanted if would_keep_quorum(change)), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class NonVoterHealth:
    """The health of a server that is not a voter yet."""

    id: str
    alive: bool
    """Whether gossip reports the server alive."""
    missing: int | None
    """How many committed entries the server lacks; None if it has acknowledged none."""
    silent_ns: int
    """The time since the last Raft contact."""


class NonVoterStabilityTracker:
    """A tracker of how long each non-voter has been healthy during one leader's term."""

    def __init__(self, begun_ns: int, heartbeats_ns: int) -> None:
        """Create the tracker for a leadership that began at `begun_ns`.

        A non-voter may be silent for up to `heartbeats_ns`, or for autopilot's last contact threshold if that
        is longer, and still count as healthy.
        """
        self._begun_ns = begun_ns
        self._heartbeats_ns = heartbeats_ns
        self._healthy_since_ns: dict[str, int] = {}

    def update_promotable_servers(
        self, non_voters: Iterable[NonVoterHealth], autopilot: AutopilotConfig, now_ns: int
    ) -> frozenset[str]:
        """Record the non-voters' health, and return the ids of those that are ready for promotion."""
        needed_ns = autopilot.server_stabilization_ns
        if now_ns - self._begun_ns < needed_ns * 11 // 10:
            # the leader is too new to have observed that long (Consul: ServerStabilizationTime)
            needed_ns = 0
        silence_ns = max(autopilot.last_contact_threshold_ns, self._heartbeats_ns)
        healthy = {
            one.id
            for one in non_voters
            if one.alive
            and one.missing is not None
            and one.missing <= autopilot.max_trailing_logs
            and one.silent_ns <= silence_ns
        }
        self._healthy_since_ns = {id_: self._healthy_since_ns.get(id_, now_ns) for id_ in healthy}
        return frozenset(
            id_ for id_, since_ns in self._healthy_since_ns.items() if now_ns - since_ns >= needed_ns
        )
