"""/v1/operator/: the Raft peers and their health, removal of a dead peer, and leadership transfer.

The leader handles all of these, because only it tracks the followers' progress. Without a leader, any server
lists the peers for a `?stale` request.

Source: Consul, agent/operator_endpoint.go.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.impl.features.cluster import get_cluster_settings
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.features.status import GetLeaderAddress
from splitbrain.impl.formats.durations import format_duration
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.raft import ProposalRefused, RemoveServer, Role, TransferRefused
from splitbrain.impl.requests import FailureCode, LeaderRequest, RequestFailed, ServerContext, ServerRequest

SECOND_NS = 1_000_000_000
LAST_CONTACT_NS_MIN = SECOND_NS // 2
"""The lower bound of the last-contact threshold, because an idle follower only responds to heartbeats."""
ALIVE_NS = 2 * SECOND_NS
"""How long a peer may go without contact with the leader and still count as alive."""


class RaftPeer(msgspec.Struct, frozen=True, rename={"id": "ID"}):
    """A member of the Raft cluster, as Consul's HTTP API shows it in JSON."""

    id: str
    node: str = msgspec.field(name="Node")
    address: str = msgspec.field(name="Address")
    leader: bool = msgspec.field(name="Leader")
    voter: bool = msgspec.field(name="Voter")
    last_index: int = msgspec.field(name="LastIndex")
    """The highest index up to which the peer's log is known to match the leader's."""
    alive: bool = msgspec.field(name="Alive")
    """Whether the leader has had recent contact with the peer. Consul has no such field."""
    protocol: str = msgspec.field(name="ProtocolVersion", default="3")


def list_peers(server: ServerContext) -> list[RaftPeer]:
    """Return the servers in the Raft configuration, with their replication progress. `server` must be the
    leader."""
    core, names = server.core, server.get_server_names()
    peers = []
    for one in core.configuration.servers:
        progress = core.progress.get(one.id)
        index = core.last_index if progress is None else progress.match_index
        peers.append(
            RaftPeer(
                one.id,
                names.get(one.id, "(unknown)"),
                one.address,
                one.id == core.id,
                one.voter,
                index,
                progress is None or server.now_ns() - progress.contact_ns <= ALIVE_NS,
            )
        )
    return peers


class ListPeers(LeaderRequest[list[RaftPeer]], frozen=True, tag="Operator.RaftGetConfiguration"):
    async def execute(self, server: ServerContext) -> list[RaftPeer]:
        return list_peers(server)


class ListKnownPeers(ServerRequest[list[RaftPeer]], frozen=True, tag="Operator.RaftGetKnownConfiguration"):
    """A request for the Raft configuration of any server, for use when there is no leader.

    Only a leader knows the others' logs, so their last index is 0. Gossip says whether they are alive.
    """

    async def execute(self, server: ServerContext) -> list[RaftPeer]:
        core, names = server.core, server.get_server_names()
        alive = {one.tags.get("id") for one in server.gossip.list_members() if one.status == "alive"}
        return [
            RaftPeer(
                one.id,
                names.get(one.id, "(unknown)"),
                one.address,
                one.id == core.leader,
                one.voter,
                core.last_index if one.id == core.id else 0,
                one.id in alive,
            )
            for one in core.configuration.servers
        ]


class RemovePeer(LeaderRequest[bool], frozen=True, tag="Operator.RaftRemovePeer"):
    """A request to remove a dead server from the Raft configuration, by id or address."""

    peer: str
    by: str = "id"
    """The parameter that `peer` came from, "id" or "address", for error messages."""

    async def execute(self, server: ServerContext) -> bool:
        peers = list_peers(server)
        found = next((peer for peer in peers if self.peer in (peer.id, peer.address)), None)
        if found is None:
            quoted = msgspec.json.encode(self.peer).decode()
            # The `tokens` workload matches Consul's "not found in the Raft".
            raise RequestFailed(f"{self.by} {quoted} is not found in the Raft cluster")
        if found.leader:
            raise RequestFailed(f"{found.node} is the leader: run transfer-leader first")
        if found.alive:
            raise RequestFailed(f"{found.node} is alive, and would be added again: tell it to leave")
        others = [peer for peer in peers if peer.voter and peer is not found]
        living = sum(peer.alive for peer in others)
        if found.voter and living <= len(others) // 2:
            raise RequestFailed(
                f"without {found.node} {len(others)} servers would vote, of which {living} live: no quorum"
            )
        try:
            await server.driver.commit_configuration(RemoveServer(found.id))
        except ProposalRefused as error:
            raise RequestFailed(str(error), FailureCode.BUSY) from error
        return True


class TransferLeader(LeaderRequest[bool], frozen=True, tag="Operator.TransferLeader"):
    """A request to transfer Raft leadership to the server `peer`.

    If `peer` is None, the target is the most up-to-date voter. Returns whether the leader stepped down.
    """

    peer: str | None = None

    async def execute(self, server: ServerContext) -> bool:
        try:
            server.driver.transfer_leadership(self.peer)
        except TransferRefused as error:
            raise RequestFailed(f"cannot find peer: {error}") from error
        except ProposalRefused as error:
            raise RequestFailed(str(error)) from error
        await server.driver.wait_for_leadership_transfer()
        return server.core.role is not Role.LEADER


class AutopilotServerHealth(msgspec.Struct, frozen=True):
    """The health of one server, as the leader sees it."""

    peer: RaftPeer
    silent_ns: int
    """The time since the leader's last contact with the server."""
    term: int
    healthy: bool


def assess_server_health(server: ServerContext) -> list[AutopilotServerHealth]:
    """Return the health of every Raft peer. `server` must be the leader."""
    core, autopilot = server.core, get_cluster_settings(server.driver.machine.store).autopilot
    found = []
    for peer in list_peers(server):
        progress = core.progress.get(peer.id)
        silent_ns = 0 if progress is None else server.now_ns() - progress.contact_ns
        healthy = (
            silent_ns <= max(autopilot.last_contact_threshold_ns, LAST_CONTACT_NS_MIN)
            and core.last_index - peer.last_index <= autopilot.max_trailing_logs
        )
        found.append(AutopilotServerHealth(peer, silent_ns, core.term, healthy))
    return found


class GetServerHealth(LeaderRequest[list[AutopilotServerHealth]], frozen=True, tag="Operator.ServerHealth"):
    """A request for the health of every Raft peer, as the leader sees it."""

    async def execute(self, server: ServerContext) -> list[AutopilotServerHealth]:
        return assess_server_health(server)


def compute_failure_tolerance(servers: Sequence[AutopilotServerHealth]) -> int:
    """Return how many more voters can fail without losing the quorum."""
    voters = [one for one in servers if one.peer.voter]
    return max(0, sum(one.healthy for one in voters) - (len(voters) // 2 + 1))


def _map_versions_by_node_id(exchange: HttpExchange) -> dict[str, str]:
    """Return each member's version, by node id."""
    return {one.tags.get("id", ""): one.tags.get("build", "") for one in exchange.agent.list_members()}


async def _get_autopilot_health(exchange: HttpExchange) -> Response:
    """Return the servers' autopilot health, with status 429 if any is unhealthy."""
    servers, builds = (
        (await exchange.send_request(GetServerHealth(), non_blocking=True)).result,
        _map_versions_by_node_id(exchange),
    )
    shown = [
        {
            "ID": one.peer.id,
            "Name": one.peer.node,
            "Address": one.peer.address,
            "SerfStatus": "alive" if one.peer.alive else "failed",
            "Version": builds.get(one.peer.id, ""),
            "Leader": one.peer.leader,
            "LastContact": format_duration(one.silent_ns),
            "LastTerm": one.term,
            "LastIndex": one.peer.last_index,
            "Healthy": one.healthy,
            "Voter": one.peer.voter,
        }
        for one in servers
    ]
    healthy = all(one.healthy for one in servers)
    answer = {"Healthy": healthy, "FailureTolerance": compute_failure_tolerance(servers), "Servers": shown}
    return exchange.respond_with_json(answer)._replace(status=200 if healthy else 429)


async def _get_autopilot_state(exchange: HttpExchange) -> Response:
    """Return the autopilot state, with the servers keyed by id."""
    servers, builds = (
        (await exchange.send_request(GetServerHealth(), non_blocking=True)).result,
        _map_versions_by_node_id(exchange),
    )
    shown = {
        one.peer.id: {
            "Version": builds.get(one.peer.id, ""),
            "ID": one.peer.id,
            "Name": one.peer.node,
            "Address": one.peer.address,
            "NodeStatus": "alive" if one.peer.alive else "failed",
            "LastContact": format_duration(one.silent_ns),
            "LastTerm": one.term,
            "LastIndex": one.peer.last_index,
            "Healthy": one.healthy,
            "Status": "leader" if one.peer.leader else "voter" if one.peer.voter else "non-voter",
            "NodeType": "voter",
        }
        for one in servers
    }
    return exchange.respond_with_json(
        {
            "Healthy": all(one.healthy for one in servers),
            "FailureTolerance": compute_failure_tolerance(servers),
            "Leader": next((one.peer.id for one in servers if one.peer.leader), ""),
            "Voters": [one.peer.id for one in servers if one.peer.voter],
            "Servers": shown,
        }
    )


async def _get_raft_configuration(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json({"Servers": await _fetch_peers(exchange), "Index": 0})


async def _fetch_peers(exchange: HttpExchange) -> list[RaftPeer]:
    """Return the leader's list of peers. With `?stale`, any server's list will do if there is no leader."""
    is_stale = exchange.options.consistency == "stale"
    if not is_stale or (await exchange.send_request(GetLeaderAddress(), non_blocking=True)).result:
        try:
            return (await exchange.send_request(ListPeers(), non_blocking=True)).result
        except RequestFailed as error:
            if not is_stale or error.code is not FailureCode.NO_LEADER:
                raise
    return (await exchange.send_request(ListKnownPeers(), non_blocking=True)).result


async def _remove_peer(exchange: HttpExchange) -> Response:
    given = [(exchange.parameters[by], by) for by in ("id", "address") if by in exchange.parameters]
    if len(given) > 1:
        raise HttpError(400, "?id and ?address exclude each other")
    if not given or not given[0][0]:
        raise HttpError(400, "name the server by ?id=ID or ?address=IP:PORT")
    await exchange.send_request(RemovePeer(*given[0]), non_blocking=True)
    return Response(200)


async def _transfer_leader(exchange: HttpExchange) -> Response:
    peer = exchange.parameters.get("id") or None
    if not (await exchange.send_request(TransferLeader(peer), non_blocking=True)).result:
        raise RequestFailed("no server took over, so the leader is unchanged")
    return exchange.respond_with_json({"Success": True})


FEATURE = Feature(
    queries=(ListPeers, ListKnownPeers, RemovePeer, TransferLeader, GetServerHealth),
    routes={
        "/v1/operator/autopilot/health": Route(("GET",), _get_autopilot_health),
        "/v1/operator/autopilot/state": Route(("GET",), _get_autopilot_state),
        "/v1/operator/raft/configuration": Route(("GET",), _get_raft_configuration),
        "/v1/operator/raft/peer": Route(("DELETE",), _remove_peer),
        "/v1/operator/raft/transfer-leader": Route(("POST",), _transfer_leader),
    },
)
