"""MongoDB 4.2 or newer: one replica set, or a sharded cluster with `--setting=shards=N`.

Every node has a member of every replica set, so a fault of a node hits all of them. In a sharded cluster a
client talks to the mongos on its own node. `--agent` is mongod, and mongos must be in the same directory.

PyMongo 4.18 and later refuse a server of 4.2.
"""

from __future__ import annotations

import asyncio
import math
import re
import shlex
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from posixpath import dirname, join
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.history import VersionedValue
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import ASYNCHRONOUS_REPLICATION
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Exemption, Options, Promise, System, format_log_tail
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.mongodb import settings as mongodb_settings
from splitbrain.harness.systems.mongodb.login import build_uri
from splitbrain.harness.systems.mongodb.settings import get_setting
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import (
    CONVERGENCE_SECONDS,
    list_options_before_and_after_upgrade,
    require_fresh_reads_of_lone_server,
)
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.endpoints import get_endpoints

LINEARIZABLE = Promise(
    "Reads and writes of one document are linearizable", 'MongoDB manual, Read Concern "linearizable"'
)
COMMITTED = Promise(
    "Majority writes are not rolled back; reads show only such writes, but may be stale",
    'MongoDB manual, Read Concern "majority"',
    "consistent-prefix",
)
SNAPSHOT = Promise(
    "Transactions have snapshot isolation", 'MongoDB manual, Read Concern "snapshot"', "snapshot-isolation"
)
UNJOURNALED = Exemption("crash", "MongoDB manual, writeConcernMajorityJournalDefault")

PORT = 27017
"""Of the process that clients talk to: mongos, or the mongod of the only replica set."""
FORM_SECONDS = 120.0
_FAILURES = (Refused, Indeterminate, TimeoutError)
_PRIMARY, _SECONDARY = 1, 2

_SUPERVISE = """trap 'kill $(jobs -p); wait; exit' TERM
{}
wait -n
status=$?
kill -KILL $(jobs -p) 2>/dev/null
exit $status"""
"""Runs the node's processes, and exits when one of them does, so that the harness sees a crash."""


@dataclass(frozen=True, slots=True)
class ReplicaSet:
    """The name, port and role of a MongoDB replica set. Every node runs one member of it, on that port."""

    name: str
    port: int
    role: str = ""
    """In a sharded cluster: `shardsvr` or `configsvr`."""

    def format_seed_list(self, cluster: Cluster, options: Options) -> str:
        return ",".join(f"{cluster.address(node)}:{self.port}" for node in options.nodes)


class MongoDB(System):
    """The adapter for MongoDB, as either one replica set or a sharded cluster."""

    name = "mongodb"
    leadership = Leadership("primary", has_routing_clients=True)
    settings = None
    """`mongodb.settings` lists them."""
    choices = mongodb_settings.OWN
    ports: Sequence[int] = (PORT,)
    operations = ("step-down", "reconfiguration", "compaction", "fsync")
    search_space = mongodb_settings.SEARCH_SPACE

    def __init__(self) -> None:
        self._major_versions: dict[tuple[str, ...], int] = {}

    def promises(self, options: Options) -> Mapping[str, Promise]:
        concern = _choose_read_concern(options)
        converges = replace(COMMITTED, staleness=CONVERGENCE_SECONDS)
        promised = {"register": COMMITTED, "set": converges, "counter": converges}
        if concern == "linearizable":
            promised |= {"register": LINEARIZABLE, "counter": LINEARIZABLE}
        # A local read shows writes that may be rolled back. Transactions have their own read concern.
        reads_uncommitted = {*promised} if concern == "local" else set()
        promised |= dict.fromkeys(("append", "wr", "bank", "long-fork"), SNAPSHOT)
        promised["inserts"] = replace(SNAPSHOT, sentence="Transactions that create documents are isolated")
        is_majority = get_setting(options, "write_concern") == "majority"
        if is_majority:  # any other write may be acknowledged before a majority read can see it
            promised = require_fresh_reads_of_lone_server(promised, options)
        unjournaled = () if mongodb_settings.is_journaled(options) else (UNJOURNALED,)
        for name, one in promised.items():
            may_roll_back = name in reads_uncommitted or not is_majority
            promised[name] = replace(one, unless=ASYNCHRONOUS_REPLICATION if may_roll_back else unjournaled)
        return promised

    def find_setup_problem(self, options: Options) -> str | None:
        if wrong := mongodb_settings.find_setting_error(options):
            return wrong
        for one in list_options_before_and_after_upgrade(options):
            for program in (_get_mongod_command(one)[0], *[_get_mongos_path(one)] * _is_sharded(one)):
                if shutil.which(program) is None:
                    return f"{program} is not installed: conda-forge's package mongodb has it"
            if wrong := mongodb_settings.find_flag_error(_get_mongod_command(one), one):
                return wrong
        return describe_missing_dependency({"bash": "bash"}, {"pymongo": "pymongo<4.18"})

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("*/journal/*",) if record == "log" else ("**",)

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        common = ["--bind_ip_all", "--nounixsocket", "--quiet"]
        is_quiescing = await self._fetch_major_version(cluster, options, node) >= 5
        lines = []
        for one in _list_replica_sets(options):
            command = [*_get_mongod_command(options), *common, *mongodb_settings.build_flags(options)]
            command += [f"--replSet={one.name}", f"--port={one.port}", f"--dbpath=data/{one.name}"]
            command += [f"--{one.role}"] * bool(one.role)
            # The default of 15 s is longer than the harness waits after SIGTERM.
            command += ["--setParameter=shutdownTimeoutMillisForSignaledShutdown=1500"] * is_quiescing
            lines.append(f"mkdir -p data/{one.name}; {shlex.join(command)} &")
        if _is_sharded(options):
            config = _list_replica_sets(options)[-1]
            command = [
                _get_mongos_path(options),
                *common,
                f"--configdb={config.name}/{config.format_seed_list(cluster, options)}",
            ]
            command += ["--setParameter=mongosShutdownTimeoutMillisForSignaledShutdown=1500"] * is_quiescing
            lines.append(f"{shlex.join(command)} &")
        await cluster.start(node, ["bash", "-c", _SUPERVISE.format("\n".join(lines))], {})

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        first = options.nodes[0]

        async def initiate_replica_set(replica_set: ReplicaSet) -> None:
            hosts = replica_set.format_seed_list(cluster, options).split(",")
            config = {
                **mongodb_settings.build_replica_set_config(options),
                "_id": replica_set.name,
                "members": [{"_id": number, "host": host} for number, host in enumerate(hosts)],
                **({"configsvr": True} if replica_set.role == "configsvr" else {}),
            }
            for node in options.nodes:
                await _retry_setup_step(
                    cluster, partial(_run_command, cluster, node, replica_set.port, {"ping": 1})
                )
            try:
                await _run_command(
                    cluster, first, replica_set.port, {"replSetInitiate": config}, timeout=FORM_SECONDS
                )
            except _FAILURES as error:
                raise SetupError(
                    f"mongod did not initiate the replica set {replica_set.name}: {error}"
                ) from error
            await _retry_setup_step(cluster, lambda: _find_primary(cluster, options, replica_set))

        await asyncio.gather(*map(initiate_replica_set, _list_replica_sets(options)))
        if _is_sharded(options):
            await self._set_up_sharding(cluster, options)
        else:
            await _create_collection(cluster, options)

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        if options.adopted and not _is_sharded(options):
            await _prepare_existing_replica_set(cluster, options)
        await super().await_ready(cluster, options, timeout)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return str((await _run_command(cluster, options.nodes[0], PORT, {"buildInfo": 1}))["version"])

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the primary of the first shard, or of the only replica set."""
        return await _find_primary(cluster, options, _list_replica_sets(options)[0])

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether each replica set has one primary, and all its other members are secondaries that
        have caught up."""
        for one in _list_replica_sets(options):
            statuses = await _fetch_member_statuses(cluster, options, one)
            for node in options.nodes:
                if node not in statuses:
                    return Unsettled(f"reports no status for the replica set {one.name}", node)
                if (state := statuses[node]["myState"]) not in (_PRIMARY, _SECONDARY):
                    return Unsettled(f"is neither primary nor secondary of {one.name} (state {state})", node)
            primaries = [node for node in options.nodes if statuses[node]["myState"] == _PRIMARY]
            if not primaries:
                return Unsettled(f"the replica set {one.name} has no primary")
            if len(primaries) > 1:
                return Unsettled(f"the replica set {one.name} has several primaries: {', '.join(primaries)}")
            try:
                await _await_replication(cluster, options, one, len(options.nodes))
            except _FAILURES:
                return Unsettled(f"cannot replicate a write to all members of {one.name}", primaries[0])
        return True

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        from splitbrain.harness.systems.mongodb.client import MongoKV  # its library may be missing

        first = _list_replica_sets(options)[0]
        uri = await build_uri(
            cluster,
            [node] if _is_sharded(options) else options.nodes,
            PORT,
            retryWrites=get_setting(options, "retry_writes"),
            heartbeatFrequencyMS=1000,
            serverSelectionTimeoutMS=2000,
            socketTimeoutMS=1500,
            # The driver discovers the name of a user's replica set.
            **({} if _is_sharded(options) or options.adopted else {"replicaSet": first.name}),
        )
        concerns = get_setting(options, "write_concern"), _choose_read_concern(options)
        return await cluster.create_client_in_network(
            MongoKV, uri, *concerns, options.reads == "stale", at=node
        )

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        """Perform the maintenance operation on each of the node's mongod processes (one for each replica
        set).

        A refusal or timeout is raised only if the operation fails on all of those processes.
        """

        async def run_maintenance_on_replica_set(replica_set: ReplicaSet) -> None:
            match operation:
                case "step-down":
                    await _run_command(
                        cluster,
                        node,
                        replica_set.port,
                        {"replSetStepDown": 2, "secondaryCatchUpPeriodSecs": 1},
                    )
                case "reconfiguration":
                    await _toggle_election_priority(cluster, options, replica_set, node)
                case "compaction":
                    command = {"compact": "kv", "force": True}
                    await _run_command(cluster, node, replica_set.port, command, database="splitbrain")
                case "fsync":
                    await _run_command(cluster, node, replica_set.port, {"fsync": 1})

        outcomes = await asyncio.gather(
            *map(run_maintenance_on_replica_set, _list_replica_sets(options)), return_exceptions=True
        )
        for outcome in outcomes:
            if outcome is not None and (None not in outcomes or not isinstance(outcome, _FAILURES)):
                raise outcome

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Wipe the node's disk, so that the node copies all data from another member (an initial sync) at its
        next start.

        First wait until the other members have the latest writes. Otherwise wiping this disk could leave an
        acknowledged write on less than a majority.
        """
        async with asyncio.timeout(15):
            for one in _list_replica_sets(options):
                async for _ in Polls(math.inf, 0.2):
                    with suppress(*_FAILURES):
                        await _await_replication(cluster, options, one, len(options.nodes) - 1)
                        break
        await cluster.wipe(node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        return bool(await self.has_finished_recovering(cluster, options))

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        await _run_command(cluster, node, _list_replica_sets(options)[0].port, {"replSetStepUp": 1})
        return await self.fetch_leader_node(cluster, options) == node

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        copy = {}
        for one in _list_replica_sets(options):
            if one.role != "configsvr":
                for document in await _call_admin_method(cluster, node, one.port, "read_documents"):
                    version = document.get("writes", 0)
                    copy[f"{one.name}/{document['_id']}"] = VersionedValue(document["value"], version)
        return copy

    def get_fault_duration_seconds(self, options: Options) -> float:
        # A user's replica set is assumed to have the default election timeout of 10 s.
        return 20.0 if options.adopted else super().get_fault_duration_seconds(options)

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 60.0  # a mongos of 4.2 looks for primaries every 30 s

    async def _fetch_major_version(self, cluster: Cluster, options: Options, node: str) -> int:
        program = tuple(_get_mongod_command(options))
        if program not in self._major_versions:
            output = (await cluster.run(node, [*program, "--version"], timeout=60)).check().stdout
            found = re.search(rb"db version v(\d+)", output)
            if found is None:
                raise SetupError(f"{program[0]} is not mongod: --version does not print `db version`")
            self._major_versions[program] = int(found[1])
        return self._major_versions[program]

    async def _set_up_sharding(self, cluster: Cluster, options: Options) -> None:
        """Add the shards, and spread the collection over them by the hash of the key."""
        shards = _list_replica_sets(options)[:-1]
        commands: list[dict[str, Any]] = [
            *({"addShard": f"{one.name}/{one.format_seed_list(cluster, options)}"} for one in shards),
            {"enableSharding": "splitbrain"},
            {"shardCollection": "splitbrain.kv", "key": {"_id": "hashed"}},
        ]
        for command in commands:
            await _retry_setup_step(
                cluster, partial(_run_command, cluster, options.nodes[0], PORT, command, timeout=30)
            )


async def _create_collection(cluster: Cluster, options: Options) -> None:
    """Create the clients' collection in the only replica set. In 4.2, a transaction cannot create it."""

    async def create() -> None:
        primary = await _find_primary(cluster, options, _list_replica_sets(options)[0])
        # Unlike `create`, this succeeds if an earlier attempt has made the collection.
        index = {"createIndexes": "kv", "indexes": [{"key": {"_id": 1}, "name": "_id_"}]}
        await _run_command(cluster, primary, PORT, index, database="splitbrain")

    await _retry_setup_step(cluster, create)


async def _prepare_existing_replica_set(cluster: Cluster, options: Options) -> None:
    """Verify that the user's servers admit the clients and are a replica set, and create the collection."""
    first, endpoints = options.nodes[0], get_endpoints(cluster)
    if endpoints.key != endpoints.certificate:
        raise SetupError("MongoDB's driver needs the certificate and its key in one file: give --tls=FILE")

    async def verify_membership(node: str) -> None:
        try:
            status = await _run_command(cluster, node, PORT, {"isMaster": 1})
            if not ("setName" in status or status.get("isreplicaset")):
                raise SetupError(
                    f"{node} is not in a replica set: start it with --replSet, and initiate that"
                )
            if status.get("arbiterOnly"):
                raise SetupError(f"{node} is an arbiter, which has no data: leave it out of the nodes")
            await _run_command(cluster, node, PORT, {"replSetGetStatus": 1})
        except Indeterminate as error:
            # Other nodes reject the login until they have copied the users.
            if node == first and "authentication" in str(error).lower():
                raise SetupError(
                    f"cannot log in to {node} as MONGO_INITDB_ROOT_USERNAME with "
                    f"MONGO_INITDB_ROOT_PASSWORD: {error}"
                ) from error
            raise

    for node in options.nodes:
        await _retry_setup_step(cluster, partial(verify_membership, node))
    await _create_collection(cluster, options)


def _get_mongod_command(options: Options) -> Sequence[str]:
    return options.agent or ["mongod"]


def _get_mongos_path(options: Options) -> str:
    return join(dirname(_get_mongod_command(options)[0]), "mongos")


def _is_sharded(options: Options) -> bool:
    return get_setting(options, "shards") != "0"


def _choose_read_concern(options: Options) -> str:
    concern = get_setting(options, "read_concern")
    return "majority" if options.reads == "stale" and concern == "linearizable" else concern


def _list_replica_sets(options: Options) -> Sequence[ReplicaSet]:
    """Return the cluster's replica sets. A sharded cluster has one for each shard, and then one for the
    config servers."""
    if not _is_sharded(options):
        return [ReplicaSet("rs", PORT)]
    count = int(get_setting(options, "shards"))
    shards = [ReplicaSet(f"shard{number}", PORT + 2 + number, "shardsvr") for number in range(count)]
    return [*shards, ReplicaSet("configs", PORT + 1, "configsvr")]


async def _call_admin_method(
    cluster: Cluster, node: str, port: int, method: str, *arguments: Any, timeout: float = 10.0
) -> Any:
    """Connect a `MongoAdminClient` to the process at this node and port, call its `method`, and return
    the result.

    Raises one of the exceptions in `_FAILURES` if the call fails or times out.
    """
    from splitbrain.harness.systems.mongodb.client import MongoAdminClient  # its library may be missing

    uri = await build_uri(
        cluster,
        [node],
        port,
        directConnection="true",
        serverSelectionTimeoutMS=1000,
        socketTimeoutMS=30000,
        readPreference="secondaryPreferred",
    )
    async with asyncio.timeout(timeout):
        administrator = await cluster.create_client_in_network(MongoAdminClient, uri, at=node)
        async with use_client(administrator):
            return await getattr(administrator, method)(*arguments)


async def _run_command(
    cluster: Cluster,
    node: str,
    port: int,
    command: Mapping[str, Any],
    *,
    database: str = "admin",
    timeout: float = 10.0,
) -> Any:
    return await _call_admin_method(cluster, node, port, "run_command", database, command, timeout=timeout)


async def _retry_setup_step(cluster: Cluster, step: Callable[[], Awaitable[Any]]) -> None:
    """Call `step` until it succeeds. Raises SetupError if a node exits, or if FORM_SECONDS pass."""
    timeout, remedy = limits.adjust_if_setting_up(FORM_SECONDS)
    async for _ in Polls(timeout, 0.2):
        for node in cluster.nodes:
            if not cluster.is_process_running(node):
                raise SetupError(f"a process of {node} exited\n{format_log_tail(cluster, node)}")
        try:
            await step()
            return
        except _FAILURES as error:
            if "PyMongo requires" in str(error):
                raise SetupError(f"the cluster did not form: {error}") from error
            why = str(error) or "timeout"
    raise SetupError(f"the cluster did not form: {why}{remedy}")


async def _fetch_member_statuses(
    cluster: Cluster, options: Options, replica_set: ReplicaSet
) -> dict[str, Any]:
    """Run replSetGetStatus on each running member of `replica_set`, and return the replies by node.

    Members that fail, or do not respond within a second, are left out.
    """
    fetch = partial(_run_command, cluster, port=replica_set.port, command={"replSetGetStatus": 1}, timeout=1)
    return await query_nodes(filter(cluster.is_process_running, options.nodes), fetch)


async def _find_primary(cluster: Cluster, options: Options, replica_set: ReplicaSet) -> str:
    """Return the node that is the primary of `replica_set`. Raises Refused if there is none.

    If several members claim to be the primary, the one with the highest term is returned.
    """
    statuses = await _fetch_member_statuses(cluster, options, replica_set)
    primaries = [node for node, status in statuses.items() if status["myState"] == _PRIMARY]
    if not primaries:
        raise Refused(f"{replica_set.name} has no primary")
    return max(primaries, key=lambda node: statuses[node]["term"])


async def _await_replication(
    cluster: Cluster, options: Options, replica_set: ReplicaSet, members: int
) -> None:
    """Wait until `members` members of `replica_set` have all of the primary's writes so far.

    The writes must be on disk, unless journaling is off. Raises one of `_FAILURES` on an error or a timeout.
    """
    concern = {"w": members, "j": mongodb_settings.is_journaled(options), "wtimeout": 1000}
    note = {"appendOplogNote": 1, "data": {"from": "splitbrain"}, "writeConcern": concern}
    await _run_command(cluster, await _find_primary(cluster, options, replica_set), replica_set.port, note)


async def _toggle_election_priority(
    cluster: Cluster, options: Options, replica_set: ReplicaSet, node: str
) -> None:
    """Switch the node's election priority in `replica_set` between 1 and 2.

    A member with a higher priority than the primary takes over from it.
    """
    primary = await _find_primary(cluster, options, replica_set)
    config = (await _run_command(cluster, primary, replica_set.port, {"replSetGetConfig": 1}))["config"]
    member = config["members"][options.nodes.index(node)]
    member["priority"] = 3 - member["priority"]
    config["version"] += 1
    await _run_command(cluster, primary, replica_set.port, {"replSetReconfig": config})


KNOWN = (
    KnownResult(
        "A failover loses writes that only the primary acknowledged",
        "--workload=set --nodes=3 --nemesis=partition:leader --setting=write_concern=1 --time-limit=20",
        "allowed",
        "https://www.mongodb.com/docs/manual/core/replica-set-rollbacks/",
        keys=("lost-write",),
    ),
    KnownResult(
        "Majority writes and linearizable reads are linearizable",
        "--workload=register --nodes=3 --nemesis=partition,kill --time-limit=20",
        "valid",
        LINEARIZABLE.source,
    ),
)
