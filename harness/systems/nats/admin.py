"""What an operator does with a NATS cluster: monitoring, step-downs, backups and changes of replicas.

Rules
-----
1. An operation concerns the stream in use, which is the one with the most writes, unless clients
   update its configuration themselves.
2. A replica is removed only while the stream has at least three, and all are current. Losing more is beyond
   what replication can survive.
3. A server that has lost its disk returns under a new name, as the documentation requires.

Source: https://docs.nats.io/running-a-nats-service/configuration/clustering/jetstream_clustering/administration
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.support.waiting import require
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.nats.client import QUEUES, STREAM, connect
from splitbrain.harness.systems.nats.objects import PREFIXES, RECONFIGURED
from splitbrain.harness.systems.nats.settings import MONITOR_PORT, get_replica_count
from splitbrain.harness.systems.support.http import request_once
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.worlds import Cluster

MOVES = ("peer-removal", "scaling")
"""The operations that add or remove replicas."""
OPERATIONS = ("stream-step-down", "consumer-step-down", "meta-step-down", *MOVES, "backup", "reload")

_MOVE_SECONDS = 4.0
"""How long an operation waits for each change of a stream's replicas."""
_REMOVAL_SECONDS = 30.0
_HAND_OVER_SECONDS = 3.0
_RELOAD_SECONDS = 3.0
_RELOAD_REQUEST_VERSION = 2, 10
"""Earlier servers reload only at a signal."""
_NAME_FILE = "server_name"
_GENERATION = "~"
"""Separates the node's name from the number of its replacements in a server's name."""
_POLL_SECONDS = 0.1
_FAILURES = (Refused, Indeterminate, OSError)


async def fetch_monitoring_data(cluster: Cluster, node: str, path: str) -> Any:
    """Request `path` from the node's HTTP monitoring endpoint, and return the decoded JSON response."""
    try:
        return msgspec.json.decode((await request_once(cluster, node, MONITOR_PORT, path, timeout=1)).body)
    except msgspec.DecodeError as error:
        raise Refused(f"{node} does not serve {path} yet") from error


@dataclass(frozen=True, slots=True)
class StreamReplica:
    """The state of a stream, and its leader and followers, as one NATS server reports them."""

    stream: str
    state: Mapping[str, int]
    leader: str | None
    followers: Mapping[str, bool]
    """Whether each is current, by node. Only the leader knows."""
    description: str = ""


@dataclass(frozen=True, slots=True)
class NatsAdmin:
    """Monitors and maintains a NATS cluster, as an operator would.

    Its methods raise `Refused`, `Indeterminate` or TimeoutError if a request fails.
    """

    cluster: Cluster
    options: Options

    # --- Monitoring

    async def read_server_name(self, node: str) -> str:
        try:
            return (await self.cluster.read(node, _NAME_FILE)).decode()
        except FileNotFoundError:
            return node

    async def are_nodes_healthy(self, nodes: Iterable[str]) -> bool:
        responses = await asyncio.gather(
            *(fetch_monitoring_data(self.cluster, node, "/healthz") for node in nodes)
        )
        return all(response["status"] == "ok" for response in responses)

    async def find_leader(self) -> str | None:
        views = await self._fetch_replicas_by_node()
        stream = _find_workload_stream(views)
        named = [view[stream].leader for view in views.values() if stream in view and view[stream].leader]
        return max(named, key=named.count) if named else None

    async def fetch_stream_sizes(self, node: str) -> dict[str, tuple[str | None, int]]:
        """Map each stream's name to its size (as text) and its last sequence number on this node.

        If the node is not meant to have a replica of a stream, the leader's values are used. That way, the
        missing replica does not count as a difference between the nodes.
        """
        views = await self._fetch_replicas_by_node()
        if node not in views:
            raise Refused(f"{node} does not report its streams")
        sizes: dict[str, tuple[str | None, int]] = {}
        for stream in sorted({stream for view in views.values() for stream in view}):
            leading = _find_leader_replica(views, stream)
            replica = views[node].get(stream) if node in leading.followers else leading
            if replica is None:
                sizes[stream] = None, 0
            elif stream == STREAM:  # each server of a work queue removes consumed messages in its own time
                sizes[stream] = "a work queue", replica.state["last_seq"]
            else:
                size = f"{replica.state['messages']} messages of {replica.state['bytes']} bytes"
                if stream.startswith(RECONFIGURED):
                    consumers = replica.state["consumer_count"]
                    size += f", {consumers} consumers, configuration {replica.description}"
                last = replica.state["last_seq"]
                # A purge or an update keeps the sequence number, so it is no version of these streams.
                sizes[stream] = (f"{size}, up to {last}", 0) if stream.startswith(PREFIXES) else (size, last)
        return sizes

    async def can_tolerate_server_loss(self) -> bool:
        views = await self._fetch_replicas_by_node()
        streams = {stream for view in views.values() for stream in view}
        are_redundant = all(
            _has_redundant_replicas(_find_leader_replica(views, stream)) for stream in streams
        )
        return are_redundant and await self.are_nodes_healthy(self.options.nodes)

    async def _fetch_replicas_by_node(self) -> dict[str, dict[str, StreamReplica]]:
        """Ask each running server for the state of its streams.

        The result is {node: {stream: replica}}. Servers that do not respond are left out.
        """

        async def fetch_node_replicas(node: str) -> dict[str, StreamReplica]:
            response = await fetch_monitoring_data(self.cluster, node, "/jsz?streams=true&config=true")
            accounts = response.get("account_details", ())
            details = [one for account in accounts for one in account.get("stream_detail", ())]
            return {one["name"]: _parse_replica(one, self.options) for one in details}

        running = filter(self.cluster.is_process_running, self.options.nodes)
        return await query_nodes(running, fetch_node_replicas, OSError)

    # --- Operations

    async def run_maintenance(self, node: str, operation: str) -> None:
        """Perform a maintenance operation, one of `OPERATIONS`, by sending its requests to the node."""
        if operation in MOVES:
            await (
                self._relocate_replica(node) if operation == "peer-removal" else self._rescale_stream(node)
            )
            return
        stream = _find_workload_stream(await self._fetch_replicas_by_node())
        async with self._connect(node, is_admin=operation in ("meta-step-down", "reload")) as client:
            match operation:
                case "stream-step-down":
                    await client.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{stream}")
                case "consumer-step-down":
                    await client.request(f"$JS.API.CONSUMER.LEADER.STEPDOWN.{STREAM}.{QUEUES[0]}")
                case "meta-step-down":
                    await client.request("$JS.API.META.LEADER.STEPDOWN")
                case "backup":
                    await client.download_snapshot(stream)
                case "reload":
                    server = await fetch_monitoring_data(self.cluster, node, "/varz")
                    if tuple(map(int, server["version"].split(".")[:2])) >= _RELOAD_REQUEST_VERSION:
                        await client.request(f"$SYS.REQ.SERVER.{server['server_id']}.RELOAD")
                    else:
                        await self._reload_by_signal(node, server["config_load_time"])

    async def _reload_by_signal(self, node: str, load_time: str) -> None:
        async def has_reloaded() -> bool:
            server = await fetch_monitoring_data(self.cluster, node, "/varz")
            return bool(server["config_load_time"] != load_time)

        # A PID file would change at each start, and no crash image can be built around such a change.
        script = 'exec pkill -HUP --newest --ns $$ --nslist net --full "$0"'
        pattern = re.escape(f"{self.cluster.get_home_directory(node)}/nats.conf") + "$"
        result = await self.cluster.run(node, ["sh", "-c", script, pattern])
        if result.returncode:
            raise Refused(result.stderr.decode(errors="replace").strip() or "the server is not running")
        await require(has_reloaded, _RELOAD_SECONDS, _POLL_SECONDS, ignoring=_FAILURES)

    async def transfer_leadership_to(self, node: str) -> bool:
        """Try to make the node the leader of the workload's stream, and return whether that succeeded.

        Older servers cannot be told which successor to prefer, so each leader is made to step down until the
        node is elected.
        """

        async def try_elect_node() -> bool:
            views = await self._fetch_replicas_by_node()
            leading = _find_leader_replica(views, _find_workload_stream(views))
            if node in leading.followers:
                async with self._connect(node) as client:
                    await client.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{leading.stream}")
            return node not in leading.followers

        await require(try_elect_node, _HAND_OVER_SECONDS, _POLL_SECONDS, ignoring=_FAILURES)
        return await self.find_leader() == node

    async def _relocate_replica(self, node: str) -> None:
        """Move one replica of the workload's stream to a server that has none. If `node` has a replica, that
        one is moved.

        If every running server has a replica, lower the stream's number of replicas by one instead, and then
        restore it.
        """
        leading = await self._require_redundant_replicas()
        peers = [str(leading.leader), *leading.followers]
        spares = [
            one for one in self.options.nodes if one not in peers and self.cluster.is_process_running(one)
        ]
        if not spares:
            await self._change_and_restore_replica_count(node, leading.stream, len(peers) - 1)
            return
        peer = node if node in peers else peers[-1]
        async with self._connect(node) as client:
            request = {"peer": await self.read_server_name(peer)}
            await client.request(f"$JS.API.STREAM.PEER.REMOVE.{leading.stream}", request)
        await self._await_caught_up_replicas(leading.stream, len(peers), without=peer)

    async def _rescale_stream(self, node: str) -> None:
        """Change the number of replicas of the workload's stream, and then change it back.

        The stream grows to five replicas, or to one per node in a smaller cluster. If it is that large
        already, it shrinks by one replica instead.
        """
        leading = await self._require_redundant_replicas()
        count, most = len(leading.followers) + 1, min(5, len(self.options.nodes))
        await self._change_and_restore_replica_count(
            node, leading.stream, most if count < most else count - 1
        )

    async def _change_and_restore_replica_count(self, node: str, stream: str, count: int) -> None:
        try:
            await self._set_replica_count(node, stream, count)
            await self._await_caught_up_replicas(stream, count)
        finally:
            await self._restore_replica_count(node, stream)

    async def _restore_replica_count(self, node: str, stream: str) -> None:
        count = get_replica_count(self.options)
        await self._set_replica_count(node, stream, count)
        await self._await_caught_up_replicas(stream, count)

    async def _require_redundant_replicas(self) -> StreamReplica:
        """Check that the workload's stream has at least three replicas, all up to date. Raises Refused if
        not.

        Return the stream's state as its leader reports it. An interrupted resize may have left the stream
        with fewer replicas than configured. In that case, the configured number is restored before the check.
        """
        views = await self._fetch_replicas_by_node()
        leading = _find_leader_replica(views, _find_workload_stream(views))
        if len(leading.followers) + 1 < get_replica_count(self.options):
            await self._restore_replica_count(str(leading.leader), leading.stream)
            leading = _find_leader_replica(await self._fetch_replicas_by_node(), leading.stream)
        if not _has_redundant_replicas(leading) or not await self.are_nodes_healthy(leading.followers):
            raise Refused("the stream needs three or more replicas that are all current")
        return leading

    async def _set_replica_count(self, node: str, stream: str, count: int) -> None:
        async with self._connect(node) as client:
            config = (await client.request(f"$JS.API.STREAM.INFO.{stream}"))["config"]
            if count < config["num_replicas"]:
                leading = _find_leader_replica(await self._fetch_replicas_by_node(), stream)
                if not _has_redundant_replicas(leading):
                    raise Refused("scaling down now could remove the current replicas")
            await client.request(f"$JS.API.STREAM.UPDATE.{stream}", {**config, "num_replicas": count})

    async def _await_caught_up_replicas(self, stream: str, count: int, without: str = "") -> None:
        async def has_expected_peers() -> bool:
            leading = _find_leader_replica(await self._fetch_replicas_by_node(), stream)
            peers = {leading.leader, *leading.followers}
            return len(peers) == count and without not in peers and all(leading.followers.values())

        await require(has_expected_peers, _MOVE_SECONDS, _POLL_SECONDS, ignoring=_FAILURES)

    async def remove_server(self, node: str) -> None:
        """Remove the stopped node's server from the cluster, empty its disk, and give it a new name."""
        name = await self.read_server_name(node)
        others = [one for one in self.options.nodes if one != node]

        async def try_remove_server_via(other: str) -> bool:
            group = (await fetch_monitoring_data(self.cluster, other, "/jsz")).get("meta_cluster", {})
            if _convert_server_name_to_node(group.get("leader", "")) != other:
                return False
            if all(peer["name"] != name for peer in group.get("replicas", ())):
                return int(group["cluster_size"]) == len(others)
            async with self._connect(other, is_admin=True) as client:
                await client.request("$JS.API.SERVER.REMOVE", {"peer": name})
            return False

        async def try_remove_server_via_any_peer() -> bool:
            return True in await asyncio.gather(*map(try_remove_server_via, others), return_exceptions=True)

        await require(try_remove_server_via_any_peer, _REMOVAL_SECONDS, _POLL_SECONDS, ignoring=_FAILURES)
        await self.cluster.wipe(node)
        generation = int(name.partition(_GENERATION)[2] or 0) + 1
        await self.cluster.write(node, _NAME_FILE, f"{node}{_GENERATION}{generation}".encode())

    @asynccontextmanager
    async def _connect(self, node: str, *, is_admin: bool = False) -> AsyncIterator[Any]:
        client = await self.cluster.create_client_in_network(connect, self.cluster.address(node), 0, is_admin)
        async with use_client(client):
            yield client


def _convert_server_name_to_node(server: str) -> str:
    return server.partition(_GENERATION)[0]


def _parse_replica(detail: Mapping[str, Any], options: Options) -> StreamReplica:
    group = detail.get("cluster") or {}
    # A server that runs no Raft node for a stream names itself as the leader (`clusterInfo` in nats-server),
    # which is true only of an unreplicated stream. Version 2.9 never sends `raft_group`, but lists the peers.
    has_raft_node = bool(group.get("raft_group") or group.get("replicas"))
    is_leader_known = has_raft_node or detail["config"]["num_replicas"] == 1
    leader = _convert_server_name_to_node(group.get("leader", "")) if is_leader_known else None
    if len(options.nodes) == 1:
        leader = options.nodes[0]
    followers = {
        _convert_server_name_to_node(peer["name"]): peer["current"] and not peer.get("offline")
        for peer in group.get("replicas") or ()
    }
    return StreamReplica(
        detail["name"],
        detail["state"],
        leader if leader in options.nodes else None,
        followers,
        detail.get("config", {}).get("description", ""),
    )


def _find_workload_stream(views: Mapping[str, Mapping[str, StreamReplica]]) -> str:
    """Return the name of the stream that the workload uses: the one with the highest sequence number."""
    every = [view[name] for view in views.values() for name in view if not name.startswith(RECONFIGURED)]
    return max(every, key=lambda replica: replica.state["last_seq"]).stream if every else STREAM


def _find_leader_replica(views: Mapping[str, Mapping[str, StreamReplica]], stream: str) -> StreamReplica:
    """Return the state of `stream` as its leader reports it.

    `views` has each server's report, as {node: {stream: replica}}. Raises Refused unless exactly one server
    claims to be the leader.
    """
    leading = [view[stream] for node, view in views.items() if stream in view and view[stream].leader == node]
    if len(leading) != 1:
        raise Refused(f"the stream {stream} has {len(leading) or 'no'} leaders")
    return leading[0]


def _has_redundant_replicas(leader_replica: StreamReplica) -> bool:
    return len(leader_replica.followers) >= 2 and all(leader_replica.followers.values())
