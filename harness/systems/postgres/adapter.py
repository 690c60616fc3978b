"""PostgreSQL: a primary on the first node, and a streaming standby on each other node.

There is no failover; `patroni` has that. All clients write to the primary. They also read from it, unless
`--reads=stale` sends reads to the client's own node.

`--agent` is `postgres`, with `initdb` and `pg_basebackup` in the same directory.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from glob import glob
from posixpath import dirname
from typing import Any

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.support import remedies
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.postgres import login as postgres_login
from splitbrain.harness.systems.postgres import search as postgres_search
from splitbrain.harness.systems.postgres import settings as postgres_settings
from splitbrain.harness.systems.postgres.settings import SCHEMA, SETTINGS, get_setting
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.settings import (
    CONVERGENCE_SECONDS,
    list_options_before_and_after_upgrade,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError

ISOLATION = "PostgreSQL documentation, 13.2 Transaction Isolation"
FRESH = Promise("A query sees all transactions that committed before it began", ISOLATION)
NUMBERS = Promise("A sequence never repeats a number", "PostgreSQL documentation, 9.17 Sequences")
UNISOLATED = Promise("A transaction's reads are repeatable", ISOLATION, given=False)
STANDBY = "PostgreSQL documentation, 27.4 Hot Standby"
STALE = Promise("Data on the standby is eventually consistent with the primary", STANDBY, "consistent-prefix")
SNAPSHOTS = Promise(
    "A transaction on a standby sees the commits that were replayed before it began",
    STANDBY,
    "parallel-snapshot-isolation",
)
ONE_ORDER = Promise(
    "Primary and replicas show transactions in one order",
    "PostgreSQL documentation, 13.6 Caveats, has states that no order explains",
    given=False,
)
ASYNCHRONOUS = "PostgreSQL documentation, 30.4 Asynchronous Commit"
NON_DURABLE = "PostgreSQL documentation, 14.5 Non-Durable Settings"
MODELS = {
    "read-committed": "read-committed",
    "repeatable-read": "snapshot-isolation",
    "serializable": "serializable",
}
"""The consistency model of each isolation level."""

FOLDERS = "/usr/lib/postgresql/*/bin"
"""Debian installs each version's programs here, outside PATH."""
PROGRAMS = f'PATH="$PATH:$(ls -d {FOLDERS} 2>/dev/null | sort -V | tail -n 1)"'
INSTALL = f"""{PROGRAMS}
initdb --pgdata=data --username=postgres --auth=trust --encoding=UTF8 --locale=C --no-sync "$@"
echo "host all,replication all all trust" >> data/pg_hba.conf
cat defaults.conf >> data/postgresql.conf
if [ "$(cat data/PG_VERSION)" -ge 13 ]; then keep=wal_keep_size=1GB; else keep=wal_keep_segments=$0; fi
echo "$keep" >> data/postgresql.conf
postgres --single -j -D data -c exit_on_error=on postgres < schema.sql"""
"""Takes the number of WAL segments in 1 GB, then flags of initdb. A standby needs the WAL that it missed."""
START = f"""{PROGRAMS}
chmod 700 data  # the server refuses other modes
until [ -e data/PG_VERSION ]; do
    pg_basebackup -h "$0" -U postgres -D data --checkpoint=fast --write-recovery-conf || sleep 0.2
done
[ -s data/postmaster.pid ] || rm -f data/postmaster.pid
exec "$@" -D data"""
"""A crash during a start can leave an empty lock file. The server then refuses to start, and leaves the
removal to its start script, such as Debian's pg_ctlcluster."""
_DEFAULTS = """listen_addresses = '*'
unix_socket_directories = ''
deadlock_timeout = 20ms
log_checkpoints = on
log_autovacuum_min_duration = 0
log_replication_commands = on
"""
"""Appended to postgresql.conf, so that `--setting` can override them. The clients deadlock often, and would
spend most of a run waiting for the default timeout of 1 s."""

_BACKUP = f"""{PROGRAMS}
exec pg_basebackup -h "$0" -U postgres -D - --format=tar --wal-method=fetch --checkpoint=fast >/dev/null"""
STATEMENTS = {
    "checkpoint": "CHECKPOINT",
    "vacuum": "VACUUM (FREEZE, ANALYZE) kv",
    "vacuum-full": "VACUUM FULL kv",
    "reindex": "REINDEX SCHEMA CONCURRENTLY public",
    "switch-wal": "SELECT pg_switch_wal()::text",
}
"""The maintenance operations that are one statement. A standby refuses all but the checkpoint."""
_MAINTENANCE = "-c log_statement=all -c lock_timeout=2s"
"""Without the timeout, a statement that waits for an isolated client's lock would block all other clients."""
_MAINTENANCE_SECONDS = 20.0
_QUERY_SECONDS = 5.0


class Postgres(System):
    """The adapter for a PostgreSQL primary and its standbys."""

    name = "postgres"
    leadership = Leadership(
        "primary", re.compile("database system is ready to accept connections"), has_routing_clients=True
    )
    settings: Sequence[str] | None = None
    """`postgres.settings` lists the adapter's own. The server checks the others."""
    choices: Mapping[str, Sequence[str]] = SETTINGS
    operations: Sequence[str] = (*STATEMENTS, "backup")
    search_space = postgres_search.SEARCH_SPACE
    ports: Sequence[int] = (postgres_login.PORT,)

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Declare that the standbys never take over. A subclass with its own `start` may add a failover."""
        is_own = type(self).start is Postgres.start
        return AvailabilityPromise(without=()) if is_own and options.nodes[1:] else None

    def promises(self, options: Options) -> Mapping[str, Promise]:
        level = get_setting(options, "isolation")
        promised = dict.fromkeys(("register", "set"), FRESH)
        transactions = Promise(f"Transactions are {level}", ISOLATION, MODELS.get(level))
        promised |= dict.fromkeys(("append", "wr", "bank", "long-fork"), transactions)
        promised["inserts"] = replace(transactions, sentence=f"Transactions that create rows are {level}")
        promised |= {"counter": FRESH, "ids": NUMBERS}
        if options.reads == "stale" and len(options.nodes) > 1:
            promised["register"] = STALE
            promised |= dict.fromkeys(("set", "counter"), replace(STALE, staleness=CONVERGENCE_SECONDS))
            if level != "read-committed":
                promised |= dict.fromkeys(("append", "inserts", "wr", "bank"), SNAPSHOTS)
                promised["long-fork"] = ONE_ORDER
        if level == "read-committed":
            promised |= dict.fromkeys(("bank", "long-fork"), UNISOLATED)
        if _has_asynchronous_commits(options):
            promised["bank"] = replace(promised["bank"], model="constant-total")
        return {name: replace(one, unless=_list_exemptions(options, name)) for name, one in promised.items()}

    def find_setup_problem(self, options: Options) -> str | None:
        if wrong := postgres_settings.find_setting_error(options):
            return wrong
        if not glob(f"{FOLDERS}/postgres") and shutil.which((options.agent or ["postgres"])[0]) is None:
            return f"postgres is not installed: {remedies.suggest_package_install('postgresql')}"
        for one in list_options_before_and_after_upgrade(options):
            program = ["sh", "-c", f'{PROGRAMS}\nexec "$@"', "sh", (one.agent or ["postgres"])[0]]
            if wrong := postgres_settings.find_parameter_error(
                program, postgres_settings.select_server_parameters(one)
            ):
                return wrong
        return describe_missing_dependency({}, {"psycopg": "psycopg[binary]"})

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("pg_wal/*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        if node != options.nodes[0]:
            return
        await cluster.write(node, "defaults.conf", _DEFAULTS.encode())
        await cluster.write(node, "schema.sql", postgres_settings.build_schema_sql(options).encode())
        segments = str(1024 // postgres_settings.get_wal_segment_megabytes(options))
        flags = [f"--{flag}" for flag in postgres_settings.build_initdb_flags(options)]
        command = ["sh", "-ec", _build_shell_path_assignment(options) + INSTALL, segments, *flags]
        (await cluster.run(node, command, timeout=60, user="postgres")).check()

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        script, primary = _build_shell_path_assignment(options) + START, cluster.address(options.nodes[0])
        await cluster.start(
            node, ["sh", "-c", script, primary, *_build_server_command(options)], {}, user="postgres"
        )

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        if options.adopted:
            await self._prepare_existing_cluster(cluster, options, timeout)
        await super().await_ready(cluster, options, timeout)

    async def _prepare_existing_cluster(self, cluster: Cluster, options: Options, timeout: float) -> None:
        is_asynchronous = _is_parameter_off(options, "synchronous_commit")
        await prepare_existing_primary(cluster, options.nodes[0], timeout, is_asynchronous=is_asynchronous)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return await query_first_row(cluster, options.nodes[0], "SHOW server_version")

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        return options.nodes[0]

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        return await have_standbys_caught_up(cluster, options, options.nodes[0])

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await open_client(cluster, options, node, f"host={cluster.address(options.nodes[0])}")

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        if operation in STATEMENTS:
            await run_query(cluster, node, STATEMENTS[operation], _MAINTENANCE, _MAINTENANCE_SECONDS)
            return
        command = ["sh", "-c", _build_shell_path_assignment(options) + _BACKUP, cluster.address(node)]
        done = await cluster.run(node, command, timeout=_MAINTENANCE_SECONDS)
        if done.returncode:
            raise Refused(done.stderr.decode(errors="replace").strip() or "pg_basebackup was killed")

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        rows = await run_query(cluster, node, "SELECT key, value FROM kv")
        return {key: VersionedValue(value, 0) for key, value in rows}

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 15.0  # the server replays its log from the last checkpoint


async def prepare_existing_primary(
    cluster: Cluster, primary: str, timeout: float, *, is_asynchronous: bool
) -> None:
    """Create the clients' table in a schema of its own, and verify what the promises assume.

    `is_asynchronous` says whether the promises allow for `synchronous_commit=off`.
    """
    login = f"cannot log in to {primary} with POSTGRES_PASSWORD or PATRONI_SUPERUSER_PASSWORD"
    async for _ in Polls(timeout, 0.2):
        try:
            [(is_standby, commit)] = await run_query(
                cluster, primary, "SELECT pg_is_in_recovery(), current_setting('synchronous_commit')"
            )
            break
        except (Refused, Indeterminate, TimeoutError) as error:
            why = " ".join(str(error).split()) or "it does not answer"
            if "password" in why:
                raise SetupError(f"{login}: {why}") from error
    else:
        raise SetupError(f"{login}: {why}")
    if is_standby:
        raise SetupError(f"{primary} is a standby: name the primary first")
    if commit == "off" and not is_asynchronous:
        raise SetupError(f"{primary} commits asynchronously: say so with --setting=synchronous_commit=off")
    schema = re.sub("CREATE (TABLE|SEQUENCE)", r"\g<0> IF NOT EXISTS", SCHEMA)
    await run_query(cluster, primary, f"CREATE SCHEMA IF NOT EXISTS {postgres_login.SCHEMA_NAME}; {schema}")


def _build_shell_path_assignment(options: Options) -> str:
    """Return a shell line that puts the directory of the `--agent` program first in PATH. Return "" if
    `--agent` names no directory.

    The line ensures that initdb and pg_basebackup have the same version as the server.
    """
    directory = dirname(options.agent[0]) if options.agent else ""
    return f'PATH={shlex.quote(directory)}:"$PATH"\n' if directory else ""


def _build_server_command(options: Options) -> list[str]:
    """Return the command line that starts the server, including the settings that are PostgreSQL
    parameters."""
    parameters = [
        f"--{name}={value}" for name, value in postgres_settings.select_server_parameters(options).items()
    ]
    return [*(options.agent or ["postgres"]), *parameters]


def _is_parameter_off(options: Options, parameter: str) -> bool:
    """Return whether the server's command line turns a parameter off, before or after an upgrade."""
    return any(
        postgres_settings.is_parameter_off(_build_server_command(one), parameter)
        for one in list_options_before_and_after_upgrade(options)
    )


def _has_asynchronous_commits(options: Options) -> bool:
    return (
        _is_parameter_off(options, "synchronous_commit")
        or get_setting(options, "synchronous_commit") == "mixed"
    )


def _list_exemptions(options: Options, workload: str) -> tuple[Exemption, ...]:
    """Return the faults after which PostgreSQL may violate the workload's promise, because the run has turned
    off a durability parameter such as `fsync`."""
    found = []
    # A crash loses only the last commits, each as a whole, so the total of a bank stays the same.
    if _has_asynchronous_commits(options) and workload != "bank":
        found.append(Exemption("crash", ASYNCHRONOUS, nodes=options.nodes[:1]))
    if _is_parameter_off(options, "fsync") or _is_parameter_off(options, "full_page_writes"):
        # The files may be corrupt.
        found.append(Exemption("power cut", NON_DURABLE, recovers=False, only_loses_writes=False))
    return tuple(found)


async def open_client(cluster: Cluster, options: Options, node: str, primary: str) -> Any:
    """Open a workload's client for the node.

    The client writes to the server at the libpq connection string `primary`. It also reads from there, unless
    the run uses stale reads, which go to `node`.
    """
    from splitbrain.harness.systems.postgres.clients import PostgresClient  # its library may be missing

    near = f"host={cluster.address(node)}" if options.reads == "stale" else primary
    if login := await postgres_login.build_login(cluster):
        primary, near = f"{primary} {login}", f"{near} {login}"
    commit = None
    if get_setting(options, "synchronous_commit") == "mixed":
        commit = "on" if node == options.nodes[0] else "off"
    isolation, write, think_ms = (get_setting(options, name) for name in ("isolation", "write", "think_time"))
    return await cluster.create_client_in_network(
        PostgresClient, primary, near, isolation, commit, write, float(think_ms), at=node
    )


async def have_standbys_caught_up(cluster: Cluster, options: Options, primary: str) -> bool | Unsettled:
    """Return whether all other nodes stream from the primary, and have replayed its log up to the current
    position.

    The replication state "streaming" is not enough: a standby keeps that state after a partition, even while
    TCP is still backing off and no data arrives.
    """
    count = "SELECT count(*), pg_current_wal_flush_lsn() FROM pg_stat_replication WHERE state = 'streaming'"
    streaming, _, position = (await query_first_row(cluster, primary, count)).partition("|")
    if not streaming:
        return Unsettled("does not respond as the primary", primary)
    standbys = [node for node in options.nodes if node != primary]
    is_one_missing = int(streaming) < len(options.nodes) - 1

    async def explain(node: str) -> str:
        if is_one_missing:
            receivers = await run_query(cluster, node, "SELECT pid FROM pg_stat_wal_receiver")
            return "" if receivers else f"does not stream from the primary {primary}"
        rows = await run_query(cluster, node, f"SELECT (pg_last_wal_replay_lsn() >= '{position}')::text")
        return "" if rows[0][0] == "true" else f"has not replayed the log of the primary {primary}"

    result = await find_unsettled_node(standbys, explain)
    if result and is_one_missing:
        return Unsettled(f"streams to {streaming} of {len(standbys)} standbys", primary)
    return result


async def run_query(
    cluster: Cluster, node: str, statement: str, parameters: str = "", timeout: float = _QUERY_SECONDS
) -> list[tuple[Any, ...]]:
    """Run an SQL statement on the node, and return its rows. Raises Refused, Indeterminate or TimeoutError.

    `parameters` sets PostgreSQL parameters for the session, as in "-c name=value". It does not fill
    placeholders in the statement.
    """
    from splitbrain.harness.systems.postgres.clients import PostgresAdminSession  # its library may be missing

    async with asyncio.timeout(timeout):
        session = await cluster.create_client_in_network(
            PostgresAdminSession,
            cluster.address(node),
            parameters,
            await postgres_login.build_login(cluster),
            at=node,
        )
        async with use_client(session):
            rows: list[tuple[Any, ...]] = await session.query(statement)
            return rows


async def query_first_row(cluster: Cluster, node: str, statement: str) -> str:
    """Run an SQL statement on the node, and return its first row as text, with "|" between columns.

    Return "" if there is no row, or if the statement fails.
    """
    try:
        rows = await run_query(cluster, node, statement)
    except (Refused, Indeterminate, TimeoutError):
        return ""
    return "|".join(map(str, rows[0])) if rows else ""


KNOWN = (
    KnownResult(
        "Repeatable read allows write skew (G2-item)",
        "--workload=append --nodes=1 --setting=isolation=repeatable-read --time-limit=10",
        "allowed",
        "https://jepsen.io/analyses/postgresql-12.3",
        keys=("transactions:g2-item",),
        short=True,
    ),
    KnownResult(
        "Serializable transactions are serializable",
        "--workload=append --nodes=1 --time-limit=10",
        "valid",
        ISOLATION,
    ),
    KnownResult(
        "Read committed loses updates, so the total of a bank changes",
        "--workload=bank --nodes=1 --setting=isolation=read-committed --time-limit=8",
        "allowed",
        ISOLATION,
        keys=("bank:wrong-total",),
    ),
    KnownResult(
        "A sequence repeats no number, even if the server is killed",
        "--workload=ids --nodes=1 --nemesis=kill --time-limit=12",
        "valid",
        NUMBERS.source,
    ),
    KnownResult(
        "Killing the server loses asynchronous commits",
        "--workload=set --nodes=1 --nemesis=kill --setting=synchronous_commit=off --time-limit=12",
        "allowed",
        ASYNCHRONOUS,
        keys=("lost-write",),
    ),
    KnownResult(
        "A replica serves stale reads",
        "--workload=register --nodes=2 --reads=stale --time-limit=10",
        "allowed",
        STALE.source,
        keys=("stale-read",),
    ),
    KnownResult(
        "Repeatable read on one server has no long forks",
        "--workload=long-fork --nodes=1 --setting=isolation=repeatable-read --time-limit=5",
        "valid",
        ISOLATION,
    ),
)
