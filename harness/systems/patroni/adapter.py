"""PostgreSQL under Patroni, which promotes a standby when the primary fails.

Each node runs PostgreSQL, Patroni and an etcd member. Clients find the primary through libpq, which tries one
server after another until one accepts writes. `patroni.settings` describes the settings.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.promises import ASYNCHRONOUS_REPLICATION
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, await_nodes
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.etcd.adapter import build_member_flags
from splitbrain.harness.systems.patroni import settings as patroni_settings
from splitbrain.harness.systems.patroni.settings import TTL, list_database_nodes
from splitbrain.harness.systems.postgres import adapter as postgres
from splitbrain.harness.systems.postgres import login as postgres_login
from splitbrain.harness.systems.postgres import settings as postgres_settings
from splitbrain.harness.systems.postgres.settings import SETTINGS
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import CONVERGENCE_SECONDS
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.worlds import Cluster, SetupError

MODES = "Patroni documentation, Replication modes"
PORT = 8008
START = f"""{postgres.PROGRAMS}
"$@" &
exec """
_CLONE = """for flag; do
    case $flag in --connstring=*) source=${flag#*=} ;; esac
done
cd data
rm -rf new old
pg_basebackup --dbname="$source" --pgdata=new --checkpoint=fast
[ ! -e postgres ] || mv postgres old
mv new postgres
sync .
rm -rf old"""
"""Creates a standby's data directory. Patroni's own method writes in place, and after a kill in the middle
of that it waits for an operator."""
_AFTER_SYNCING_HBA = ("sh", "-c", 'sync data/postgres/pg_hba.conf && exec "$@"', "sh")
"""Precedes the command that ends the bootstrap. See docs/found/patroni-pg-hba.md."""
_SYNCHRONOUS_STANDBYS = "SELECT pid FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')"
_REQUEST_SECONDS = 25.0


class Patroni(postgres.Postgres):
    """The adapter for a PostgreSQL cluster whose failover Patroni manages."""

    name = "patroni"
    leadership = replace(postgres.Postgres.leadership, has_foreign_raft_logs=True)
    # etcd's two formats, and PostgreSQL's
    log_patterns = LogPatterns(sidecars=(r'^\{"level"', r"^\S+ \S+ [A-Z] \| |^raft\d", r"\[\d+\] [A-Z]+:  "))
    ports = (postgres_login.PORT, PORT)
    choices: Mapping[str, Sequence[str]] = {**SETTINGS, **patroni_settings.CHOICES}
    operations = ("switchover", "restart", "reinitialize", "reload", "checkpoint", "vacuum")
    search_space = patroni_settings.SEARCH_SPACE

    def promises(self, options: Options) -> Mapping[str, Promise]:
        unless = []
        if _is_parameter_off(options, "synchronous_commit"):
            unless.append(Exemption("crash", postgres.ASYNCHRONOUS))
        if _is_parameter_off(options, "fsync") or _is_parameter_off(options, "full_page_writes"):
            unless.append(
                Exemption("power cut", postgres.NON_DURABLE, recovers=False, only_loses_writes=False)
            )
        if len(list_database_nodes(options)) == 1:  # there is no failover
            return dict.fromkeys(("set", "register"), replace(postgres.FRESH, unless=tuple(unless)))
        if not patroni_settings.is_synchronous(options):
            unless += ASYNCHRONOUS_REPLICATION
        kept = Promise(
            "Only a node with all acknowledged writes becomes the primary",
            MODES,
            "consistent-prefix",
            unless=tuple(unless),
            # A commit whose wait for the standby is cancelled becomes visible, and may still be lost.
            durable_reads=False,
        )
        lag = CONVERGENCE_SECONDS if options.reads == "stale" else None
        return {"set": replace(kept, staleness=lag), "register": kept}

    def find_setup_problem(self, options: Options) -> str | None:
        if wrong := patroni_settings.find_setting_error(options, _get_patroni_command(options)):
            return wrong
        own = {name: text for name, text in (options.extra or {}).items() if name in postgres_settings.OWN}
        extra = own | patroni_settings.select_postgres_parameters(options)
        wrong = super().find_setup_problem(replace(options, agent=None, upgrade_to=(), extra=extra))
        return wrong or describe_missing_dependency(
            {_get_patroni_command(options)[0]: "patroni", "etcd": "etcd-server"}, {}
        )

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("postgres/pg_wal/*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        address, user = cluster.address(node), {"username": "postgres"}
        flags = ["encoding=UTF8", "locale=C", *postgres_settings.build_initdb_flags(options)]
        post_init = ["psql", "--no-psqlrc", f"--command={postgres_settings.build_schema_sql(options)}"]
        if patroni_settings.should_sync_pg_hba(options):
            post_init = [*_AFTER_SYNCING_HBA, *post_init]
        configuration = {
            "scope": "splitbrain",
            "name": node,
            "restapi": {"listen": f"0.0.0.0:{PORT}", "connect_address": f"{address}:{PORT}"},
            "etcd3": {
                "hosts": [f"{cluster.address(one)}:2379" for one in patroni_settings.list_etcd_nodes(options)]
            },
            "bootstrap": {
                "dcs": patroni_settings.build_dynamic_configuration(options),
                "initdb": [dict([flag.split("=")]) if "=" in flag else flag for flag in flags],
                "pg_hba": ["host all,replication all all trust"],
                "post_init": shlex.join(post_init),
            },
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{address}:5432",
                "data_dir": "data/postgres",
                "pgpass": "pgpass",
                "authentication": {"superuser": user, "replication": user},
                "parameters": {"unix_socket_directories": ""},
                "create_replica_methods": ["clone"],
                "clone": {"command": "sh -e clone.sh", "keep_data": True},
            },
        }
        await cluster.write(node, "clone.sh", _CLONE.encode())
        await cluster.write(node, "patroni.yml", json.dumps(configuration).encode())  # JSON is valid YAML

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        command = (
            _build_etcd_command(cluster, options, node)
            if node in patroni_settings.list_etcd_nodes(options)
            else ["true"]
        )
        if node in list_database_nodes(options):
            command = [
                "sh",
                "-c",
                START + shlex.join([*_get_patroni_command(options), "patroni.yml"]),
                "sh",
                *command,
            ]
        await cluster.start(node, command, {}, user="postgres")

    async def _prepare_existing_cluster(self, cluster: Cluster, options: Options, timeout: float) -> None:
        await await_nodes(cluster, timeout, partial(_verify_existing_configuration, cluster, options))
        primary = await _find_primary_by_role(cluster) or options.nodes[0]
        is_asynchronous = _is_parameter_off(options, "synchronous_commit")
        await postgres.prepare_existing_primary(cluster, primary, timeout, is_asynchronous=is_asynchronous)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        response = await _call_rest_api(cluster, options.nodes[0], "GET", "patroni")
        return str(json.loads(response)["patroni"]["version"])

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the leader that a majority of the responding nodes names, or None.

        A majority is needed because an isolated node may still name an earlier leader.
        """
        if options.adopted:
            return await _find_primary_by_role(cluster)
        votes = [
            next((one["name"] for one in view["members"] if one["role"] == "leader"), None)
            for view in (await _fetch_from_each(cluster, list_database_nodes(options), "cluster")).values()
        ]
        return next((name for name, count in Counter(votes).items() if 2 * count > len(votes)), None)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        primary = await self.fetch_leader_node(cluster, options)
        if primary is None:
            return Unsettled("no leader is named by a majority of the responding nodes")
        # Until Patroni has chosen a synchronous standby, it would promote none.
        is_awaited = patroni_settings.is_synchronous(options) and len(list_database_nodes(options)) > 1
        if is_awaited and not await postgres.query_first_row(cluster, primary, _SYNCHRONOUS_STANDBYS):
            return Unsettled("reports no synchronous standby", primary)
        return await postgres.have_standbys_caught_up(
            cluster, replace(options, nodes=list_database_nodes(options)), primary
        )

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(list_database_nodes(options), key=lambda other: other != node)
        hosts = ",".join(map(cluster.address, nearest_first))
        if node not in nearest_first:  # it has no server for stale reads
            options = replace(options, reads="consistent")
        return await postgres.open_client(
            cluster, options, node, f"host={hosts} target_session_attrs=read-write"
        )

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        """Perform a maintenance operation on the node.

        For "switchover", the node hands the leadership to another node if it is the leader, and otherwise
        takes the leadership over.
        """
        if operation in postgres.STATEMENTS:
            await super().perform_maintenance_operation(cluster, options, node, operation)
            return
        body = {}
        if operation == "switchover":
            leader = await self.fetch_leader_node(cluster, options)
            if leader is None:
                raise Refused("there is no leader")
            body = {"leader": leader} if node == leader else {"leader": leader, "candidate": node}
        await _call_rest_api(cluster, node, "POST", operation, json.dumps(body).encode())

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return list_database_nodes(options)

    def get_fault_duration_seconds(self, options: Options) -> float:
        # The key expires, and the new primary serves for a while.
        return patroni_settings.get_ttl_seconds(options) + 10.0

    def get_max_recovery_seconds(self, options: Options) -> float:
        # A failover, and a rewind of the old primary. That takes several loops, by default of 10 s each.
        return max(TTL, patroni_settings.get_ttl_seconds(options)) + (90.0 if options.adopted else 30.0)


async def _find_primary_by_role(cluster: Cluster) -> str | None:
    """Return the node that calls itself the primary, on the newest timeline if several do.

    This works even if Patroni's members do not have the nodes' names.
    """
    timelines = {
        node: status.get("timeline", 0)
        for node, status in (await _fetch_from_each(cluster, cluster.nodes, "patroni")).items()
        if status.get("role") in ("master", "primary") and status.get("state") == "running"
    }
    return max(timelines, key=timelines.__getitem__, default=None)


async def _fetch_from_each(cluster: Cluster, nodes: Sequence[str], path: str) -> dict[str, Any]:
    async def fetch(node: str) -> Any:
        return json.loads(await _call_rest_api(cluster, node, "GET", path, timeout=1.5))

    return await query_nodes(filter(cluster.is_process_running, nodes), fetch, ValueError)


async def _verify_existing_configuration(cluster: Cluster, options: Options, node: str) -> str:
    """Raise SetupError if a user's configuration cannot keep the recovery bound.

    Return why the node is not ready, or "" if it is.
    """
    configuration = json.loads(await _call_rest_api(cluster, node, "GET", "config"))
    ttl = int(configuration.get("ttl", patroni_settings.DEFAULT_TTL))
    if ttl > patroni_settings.get_ttl_seconds(options):
        raise SetupError(f"the leader's key lasts {ttl} s: say so with --setting=ttl={ttl}")
    repairs = ("use_pg_rewind", "remove_data_directory_on_diverged_timelines")
    if len(cluster.nodes) > 1 and not any(map(configuration.get("postgresql", {}).get, repairs)):
        raise SetupError(
            "a deposed primary could never rejoin: set postgresql.use_pg_rewind to true in Patroni's dynamic "
            "configuration"
        )
    return "" if await _find_primary_by_role(cluster) else "Patroni has no primary"


def _is_parameter_off(options: Options, parameter: str) -> bool:
    """Return whether the run's settings turn off a PostgreSQL parameter for any of Patroni's server roles
    (`ROLES`)."""
    values = [
        patroni_settings.select_postgres_parameters(options, one).get(parameter, "on")
        for one in patroni_settings.ROLES
    ]
    return any(postgres_settings.is_parameter_off([f"--{parameter}={value}"], parameter) for value in values)


def _get_patroni_command(options: Options) -> Sequence[str]:
    return options.agent or ["patroni"]


def _build_etcd_command(cluster: Cluster, options: Options, node: str) -> list[str]:
    flags = build_member_flags(cluster, patroni_settings.list_etcd_nodes(options), node)
    # Pre-vote is the default since 3.5: a member that rejoins forces no election.
    return ["etcd", "--data-dir=data/etcd", "--pre-vote=true", *map("=".join, flags.items())]


async def _call_rest_api(
    cluster: Cluster, node: str, method: str, path: str, body: bytes = b"", timeout: float = _REQUEST_SECONDS
) -> str:
    """Call Patroni's REST API and return the body. Raises Refused, Indeterminate or TimeoutError."""
    async with use_client(HttpClient(cluster, node, PORT), timeout) as client:
        response = await client.request(method, f"/{path}", body)
    if response.status >= 300:
        raise Refused(response.text())
    return response.text()


_SYNCHRONOUS = "--setting=synchronous_mode=true --setting=synchronous_mode_strict=true"

KNOWN = (
    KnownResult(
        "A failover loses acknowledged writes, as replication is asynchronous by default",
        # With an etcd member on each node, 3.0.2 also shows the bug of the last row, and the run is invalid.
        "--workload=set --nodes=4 --nemesis=partition:leader --time-limit=80 --setting=etcd=dedicated",
        "allowed",
        MODES,
        keys=("lost-write",),
    ),
    KnownResult(
        "In synchronous mode no write is lost if the primary is killed",
        f"--workload=set --nodes=3 --nemesis=kill:leader --time-limit=80 {_SYNCHRONOUS}",
        "valid",
        MODES,
    ),
    KnownResult(
        "Up to 3.0.2 an isolated primary takes the leader lock back, which loses writes even in "
        "synchronous mode",
        f"--workload=set --nodes=3 --nemesis=partition:leader --time-limit=80 {_SYNCHRONOUS}",
        "invalid",
        "https://github.com/patroni/patroni/commit/d98d6d0b",
        keys=("lost-write",),
    ),
)
