"""The adapter for Redis Cluster: masters that share the hash slots, each with replicas that can replace it.

It needs redis-server, redis-cli and the library `redis`. All keys of a workload have one hash tag, and so one
master: a scan can read them at one moment, and that master is the leader that faults aim at.

As with Sentinel, a failover may lose acknowledged writes. What Redis does promise is that replicas end with
their master's data, and that all nodes agree on an owner for every slot (`topology`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import add_scheduling_margin
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Options, Promise, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.redis import admin as redis_admin
from splitbrain.harness.systems.redis.adapter import (
    Redis,
    build_start_script,
    find_setting_error,
    get_required_replica_acks,
    get_server_command,
)
from splitbrain.harness.systems.redis.admin import LOOKUP_SECONDS, PORT, send_command
from splitbrain.harness.systems.redis.client import ANSWER_SECONDS, RedisKV, build_tls_arguments
from splitbrain.harness.systems.redis.search import CLUSTER_SEARCH_SPACE
from splitbrain.harness.systems.redis_cluster.topology import (
    ClusterView,
    SlotMigrator,
    fetch_cluster_view,
    fetch_cluster_views,
    find_member_node_name,
)
from splitbrain.harness.systems.support.keys import KeyPrefixClient
from splitbrain.harness.systems.support.settings import collect_setting_values
from splitbrain.harness.systems.unsettled import NO_RESPONSE, Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.endpoints import USUAL, Endpoints, get_endpoints

if TYPE_CHECKING:
    from splitbrain.harness.history import VersionedValue

with suppress(ImportError):  # `find_setup_problem` reports it
    import redis
    from redis.backoff import NoBackoff
    from redis.cluster import ClusterNode
    from redis.exceptions import RedisClusterException, RedisError, ResponseError, SlotNotCoveredError
    from redis.retry import Retry

SPECIFICATION = "Redis Cluster specification, Write safety"

MASTERS = 3
SERVER = """protected-mode no
appendonly yes
repl-diskless-sync-delay 0
cluster-enabled yes
cluster-node-timeout 1000
cluster-config-file ../nodes.conf
cluster-require-full-coverage no
cluster-replica-validity-factor 0
"""
"""The last three lines let the cluster recover without an operator.

Redis does not always sync nodes.conf, so the file lives outside the disk that power cuts affect;
`--setting=cluster-config-file=nodes.conf` exposes it. The other two lines keep the cluster available after an
interrupted migration has left a slot without an owner, and after a replica was disconnected for long.
"""
TAG, SLOT = "{1}", 9842
"""The prefix of the workload's keys, and its hash slot."""

_POLL_SECONDS = 0.1
_FAILOVER_SECONDS = 3.0
"""How long to wait for a manual failover."""
_REMOVAL_SECONDS = 15.0
"""How long to wait for the automatic failover of a master that is being replaced."""


class RedisCluster(Redis):
    """The adapter for a Redis Cluster with three masters. The other nodes are divided equally among them as
    replicas."""

    name = "redis-cluster"
    default_nodes: int | None = 6
    ports = (PORT,)
    search_space = CLUSTER_SEARCH_SPACE
    settings = ("min-replicas-to-write", "wait", *(one.name for one in search_space.settings))

    def __init__(self) -> None:
        self._migrations = SlotMigrator()
        self._removed: set[str] = set()
        """The ids of the nodes that were replaced."""
        self._joining: dict[str, int] = {}
        """The shard, by its first slot, of each replacement that is not yet a replica."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        promised = super().promises(options)
        # A node pings a peer after half of the timeout, and suspects it a whole timeout later.
        timeout = max(map(_get_node_timeout_seconds, (options, options.apply_upgrade())))
        keeps_reading = "yes" in collect_setting_values(options, "cluster-allow-reads-when-down", "no")
        is_unbounded = keeps_reading or options.adopted
        cutoff = None if is_unbounded else add_scheduling_margin(2 * timeout, options.speed)
        return {
            name: replace(promise, source=SPECIFICATION, cutoff_seconds=cutoff)
            for name, promise in promised.items()
        }

    def find_setup_problem(self, options: Options) -> str | None:
        if len(options.nodes) % MASTERS or len(options.nodes) < 2 * MASTERS:
            return f"redis-cluster has {MASTERS} masters, each with as many replicas: --nodes=6, or 9"
        if foreign := [name for name in options.extra or {} if name.startswith("sentinel.")]:
            return f"redis-cluster has no sentinels: leave out --setting={foreign[0]}"
        programs = {get_server_command(options)[0]: "redis-server", "redis-cli": "redis-tools"}
        return describe_missing_dependency(programs, {"redis": "redis"}) or find_setting_error(
            options, len(options.nodes) // MASTERS - 1
        )

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.write(node, "redis.conf", SERVER.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.start(node, ["sh", "-c", build_start_script(options)], {})
        if node in self._joining:
            # If a fault is in the way, `has_finished_recovering` and `are_all_servers_members` try again.
            with suppress(TimeoutError):
                async with asyncio.timeout(2):
                    while node in self._joining:
                        await asyncio.sleep(_POLL_SECONDS)
                        await self._continue_node_replacements(
                            cluster, await fetch_cluster_views(cluster, options.nodes)
                        )

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        async def explain_not_ready(node: str) -> str:
            return "" if await send_command(cluster, node, "PING") == "PONG" else "it does not answer"

        await await_nodes(cluster, 30.0, explain_not_ready)
        addresses = [f"{cluster.address(node)}:6379" for node in options.nodes]
        replicas = str(len(addresses) // MASTERS - 1)
        create = ["redis-cli", "--cluster", "create", *addresses, "--cluster-replicas", replicas]
        (await cluster.run(options.nodes[0], [*create, "--cluster-yes"])).check()
        members = (await fetch_cluster_view(cluster, options.nodes[0])).members
        self._migrations = SlotMigrator(sorted(one.slots[0].start for one in members if one.slots), [SLOT])
        self._removed, self._joining = set(), {}

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        await super().await_ready(cluster, options, timeout)
        if options.adopted:
            await _verify_existing_cluster(cluster, options)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every node sees all nodes as healthy, and every replica is connected to its master.

        As a side effect, this method continues any node replacement that a fault has interrupted, as an
        operator would.
        """
        views = await fetch_cluster_views(cluster, options.nodes)
        await self._continue_node_replacements(cluster, views)
        if silent := [node for node in options.nodes if node not in views]:
            return Unsettled(NO_RESPONSE, silent[0])
        if self._joining:
            return Unsettled("has not rejoined its shard", min(self._joining))
        self._migrations.update_confirmed_migrations(list(views.values()))

        async def explain(node: str) -> str:
            members = views[node].members
            if len(members) != len(views):
                return f"knows {len(members)} nodes instead of {len(views)}"
            for member in members:
                if not member.is_healthy:
                    return f"does not see {find_member_node_name(cluster, member) or member.id} as healthy"
            info, role = await redis_admin.send_commands(cluster, node, [("CLUSTER", "INFO"), ("ROLE",)])
            if "cluster_state:ok" not in info:
                return "reports that the cluster is down"
            return "" if role[0] == "master" or role[3] == "connected" else "is not connected to its master"

        return await find_unsettled_node(options.nodes, explain)

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the node that a majority sees as the healthy master of the workload's keys."""
        views = await fetch_cluster_views(cluster, options.nodes, LOOKUP_SECONDS)
        owners = [view.find_slot_owner(SLOT) for view in views.values()]
        named = [find_member_node_name(cluster, owner) for owner in owners if owner and owner.is_healthy]
        return next((node for node in options.nodes if 2 * named.count(node) > len(options.nodes)), None)

    def get_max_recovery_seconds(self, options: Options) -> float:
        # A master that returns stays flagged as failed for two node timeouts.
        return max(15.0, 4 * _get_node_timeout_seconds(options))

    def get_fault_duration_seconds(self, options: Options) -> float:
        # A master counts as failed after one to two node timeouts, and its replica is elected 1 s later.
        return max(8.0, 2 * _get_node_timeout_seconds(options) + 2)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        addresses = tuple(cluster.address(other) for other in nearest_first)
        login = get_endpoints(cluster), await redis_admin.read_password(cluster, node)
        return KeyPrefixClient(
            TAG,
            await cluster.create_client_in_network(
                ClusterKV, addresses, get_required_replica_acks(options), *login, at=node
            ),
        )

    # --- Replicated

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        """Return the node's state, for comparison with the other nodes.

        The state consists of the slot owners that the node sees, and the workload's keys with their values.
        Those keys are all in one shard. If `node` is outside that shard, the keys are read from the server
        that `node` believes to be the shard's master.
        """
        from splitbrain.harness.history import VersionedValue

        view = await fetch_cluster_view(cluster, node)
        entries = self._migrations.describe_slot_owners(
            view, {cluster.address(one): one for one in options.nodes}, node
        )
        if owner := view.find_slot_owner(SLOT):
            is_in_shard = owner.id in (view.myself.id, view.myself.master)
            holder = node if is_in_shard else find_member_node_name(cluster, owner)
            if holder is None:
                raise Refused(f"{node} does not know the address of the keys' master")
            entries |= await redis_admin.read_keys(cluster, holder, f"{TAG}*", in_cluster=True)
        return {key: VersionedValue(value, 0) for key, value in entries.items()}

    # --- Maintainable

    operations = (*Redis.operations, "failover", "migration")
    """A failover promotes a replica of the node's shard. A migration moves a few slots between shards."""

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        match operation:
            case "failover":
                view = await fetch_cluster_view(cluster, node)
                replicas = [one for one in view.members if one.master == view.myself.id and one.is_healthy]
                replica = find_member_node_name(cluster, replicas[0]) if replicas else None
                await send_command(cluster, replica or node, "CLUSTER", "FAILOVER")
            case "migration":
                await self._migrations.reshard(cluster, options.nodes, node)
            case _:
                await super().perform_maintenance_operation(cluster, options, node, operation)

    # --- Reconfigurable

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Wait until the node owns no slot, and wipe it. Its replacement joins as a replica."""
        others = [one for one in options.nodes if one != node]
        async with asyncio.timeout(_REMOVAL_SECONDS), self._migrations.lock:
            while node not in self._joining:
                responses = (await fetch_cluster_views(cluster, others)).values()
                views = [view for view in responses if not self._is_shard_master(cluster, view, node)]
                records = [
                    one
                    for view in views
                    for one in view.members
                    if find_member_node_name(cluster, one) == node
                ]
                if records and 2 * len(views) > len(others):
                    self._removed.add(records[0].id)
                    self._joining[node] = self._find_least_replicated_shard(views[0], records[0].id)
                else:
                    await asyncio.sleep(_POLL_SECONDS)
            self._migrations.abandon_unconfirmed_migrations()
        await cluster.wipe(node)
        (await cluster.run(node, ["rm", "-f", f"{cluster.get_home_directory(node)}/nodes.conf"])).check()
        await self.install(cluster, options, node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        """Return whether the cluster has settled, and every master has a replica that can replace it."""
        if not self._migrations.shards or not await self.has_finished_recovering(cluster, options):
            return False
        members = [(await fetch_cluster_view(cluster, node)).myself for node in options.nodes]
        return {one.id for one in members if one.slots} <= {one.master for one in members}

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        """Fail over to the node, so that it becomes the master of its shard. Return whether that
        succeeded."""
        if (await send_command(cluster, node, "ROLE"))[0] != "master":
            await send_command(cluster, node, "CLUSTER", "FAILOVER")
        async for _ in Polls(_FAILOVER_SECONDS, _POLL_SECONDS):
            if (await send_command(cluster, node, "ROLE"))[0] == "master":
                return True
        return False

    def _is_shard_master(self, cluster: Cluster, view: ClusterView, node: str) -> bool:
        return any(
            find_member_node_name(cluster, view.find_slot_owner(shard)) == node
            for shard in self._migrations.shards
        )

    def _find_least_replicated_shard(self, view: ClusterView, leaving: str) -> int:
        """Return the shard with the fewest replicas, identified by its first hash slot.

        `leaving` is the ID of a member that is not counted as a replica.
        """
        masters = [one.master for one in view.members if one.id != leaving]

        def count_replicas(shard: int) -> int:
            owner = view.find_slot_owner(shard)
            return masters.count(owner.id) if owner else 0

        return min(self._migrations.shards, key=count_replicas)

    async def _continue_node_replacements(self, cluster: Cluster, views: Mapping[str, ClusterView]) -> None:
        """Advance the unfinished node replacements by one step, given each node's view of the cluster.

        Every node is told to forget the removed members, and each new node is told to meet the others and
        replicate its master. These are the steps of `redis-cli --cluster del-node` and `add-node`.
        """
        for node, view in views.items():
            for member in view.members:
                if member.id in self._removed:
                    with suppress(Refused, Indeterminate):  # a replica refuses until it has a new master
                        await send_command(cluster, node, "CLUSTER", "FORGET", member.id)
            if (shard := self._joining.get(node)) is None:
                continue
            with suppress(Refused, Indeterminate):
                known = {find_member_node_name(cluster, member) for member in view.members}
                for other in views.keys() - known - {node}:
                    await send_command(cluster, node, "CLUSTER", "MEET", cluster.address(other), PORT)
                master = view.find_slot_owner(shard)
                is_known = all(
                    any(one.id == view.myself.id for one in other.members) for other in views.values()
                )
                if master is not None and master.id not in self._removed and is_known:
                    await send_command(cluster, node, "CLUSTER", "REPLICATE", master.id)
                    self._joining.pop(node, None)


def _get_node_timeout_seconds(options: Options) -> float:
    """Return `cluster-node-timeout`. A user's containers are assumed to have Redis's default."""
    text = (options.extra or {}).get("cluster-node-timeout", "")
    default = 15.0 if options.adopted else 1.0
    return int(text) / 1000 if text.isdecimal() else default


async def _verify_existing_cluster(cluster: Cluster, options: Options) -> None:
    """Raise SetupError if a user's cluster has members that are not nodes, or cannot keep the time bounds."""
    first = options.nodes[0]
    for member in (await fetch_cluster_view(cluster, first)).members:
        if find_member_node_name(cluster, member) is None:
            raise SetupError(
                f"no node has the address {member.address}: let the servers announce their own IP"
            )
    with suppress(Refused):  # CONFIG may be disabled
        _, actual = await send_command(cluster, first, "CONFIG", "GET", "cluster-node-timeout")
        if int(actual) > 1000 * _get_node_timeout_seconds(options):
            raise SetupError(
                f"the node timeout is {actual} ms: say so with --setting=cluster-node-timeout={actual}"
            )


@cache
def _get_shared_client(
    addresses: tuple[str, ...], endpoints: Endpoints, password: str | None
) -> redis.RedisCluster:
    """Return the cached redis-py cluster client for these addresses. The workload's clients share it, because
    creating one is slow."""
    nodes = [ClusterNode(one, endpoints.get_port(PORT)) for one in addresses]
    return redis.RedisCluster(
        startup_nodes=nodes,
        retry=Retry(NoBackoff(), 0),
        socket_timeout=ANSWER_SECONDS,
        password=password,
        **build_tls_arguments(endpoints),
    )


class ClusterKV(RedisKV):
    """A workload's client of a Redis Cluster. It follows the nodes' redirections to the master that owns a
    key."""

    def __init__(
        self,
        addresses: tuple[str, ...],
        replicas: int = 0,
        endpoints: Endpoints = USUAL,
        password: str | None = None,
    ) -> None:
        self._replicas = replicas
        try:
            self._cluster = _get_shared_client(addresses, endpoints, password)
        except (RedisError, RedisClusterException) as error:
            raise Refused(f"no cluster: {error}") from error

    def close(self) -> None:
        """Do nothing. The connections are shared with other clients, so they must stay open."""

    def _has_command(self, name: str) -> bool:
        return name.lower() in self._cluster.commands_parser.commands

    def _execute(self, *command: Any, replicas: int = 0) -> Any:
        try:
            if replicas:
                return self._write_and_await_replicas(command, replicas)
            return self._cluster.execute_command(*command)
        except (ResponseError, SlotNotCoveredError) as error:
            # After a lost connection the library may reload the slots, and raise the error of that instead.
            outcome = Indeterminate if _is_caused_by_lost_connection(error) else Refused
            raise outcome(str(error)) from error
        except (RedisError, RedisClusterException) as error:
            raise Indeterminate(str(error)) from error

    def _write_and_await_replicas(self, command: tuple[Any, ...], replicas: int) -> Any:
        """Execute a write on the master, and wait until `replicas` replicas have confirmed it.

        Redis's WAIT command covers only its own connection, so this method bypasses the library's routing.
        """
        master = self._cluster.nodes_manager.get_node_from_slot(SLOT)
        self._master = self._cluster.get_redis_connection(master)
        try:
            return super()._execute(*command, replicas=replicas)
        except (Refused, Indeterminate):
            with suppress(RedisError, RedisClusterException):  # it must not replace the write's outcome
                self._cluster.nodes_manager.initialize()  # the slot may have a new master
            raise


def _is_caused_by_lost_connection(error: BaseException) -> bool:
    """Return whether the chain of exceptions that led to `error` has a connection error or a timeout."""
    earlier = error.__context__
    if earlier is None:
        return False
    return isinstance(earlier, (redis.ConnectionError, redis.TimeoutError)) or _is_caused_by_lost_connection(
        earlier
    )


_WRITE_SAFETY = "https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#write-safety"
_CUT = "--nemesis=partition:leader --nodes=6 --time-limit=20"

KNOWN = (
    KnownResult(
        "An isolated master acknowledges writes until its node timeout, and loses them",
        f"--workload=set {_CUT}",
        "allowed",
        _WRITE_SAFETY,
        keys=("lost-write",),
        short=True,
    ),
    KnownResult(
        "After a failover INCR repeats numbers",
        f"--workload=ids {_CUT}",
        "allowed",
        _WRITE_SAFETY,
        keys=("unique-ids:duplicate",),
    ),
    KnownResult(
        "With WAIT an isolated master acknowledges nothing, so INCR repeats no number",
        # With six nodes, a new master has no replica left to confirm writes.
        "--workload=ids --nemesis=partition:leader --nodes=9 --time-limit=20 --setting=wait=1",
        "valid",
        "https://redis.io/docs/latest/commands/wait/",
    ),
)
