"""MariaDB with Galera: every node has all data and accepts writes. Clients talk to their own node.

A transaction runs on one node, which sends its writes to the others at commit. If two concurrent transactions
write the same row, one is aborted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.support.logins import read_login
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.settings import (
    CONVERGENCE_SECONDS,
    collect_setting_values,
    find_setting_value_error,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.endpoints import Endpoints, get_endpoints

LIMITATIONS = "MariaDB documentation, Galera Cluster: Known Limitations"
ISOLATED = Promise("No transaction overwrites a value that it has not seen", LIMITATIONS, given=False)
COMMITTED = Promise(
    "Transactions are read committed; updates may be lost",
    "MariaDB documentation, Tips on Converting to Galera",
    "read-committed",
)
FRESH = Promise(
    "A read waits for all writes that the cluster has committed", "MariaDB documentation, wsrep_sync_wait"
)
STALE = Promise("No write is lost, but reads may be stale", LIMITATIONS, "consistent-prefix")
ONE_CRASH = "MariaDB documentation, About Galera Replication"
FLUSH = "MariaDB documentation, innodb_flush_log_at_trx_commit"
SETTINGS = {
    "innodb_snapshot_isolation": ("OFF", "ON"),
    "innodb_flush_log_at_trx_commit": ("0", "1", "2", "3"),
    "wsrep_sync_wait": tuple(map(str, range(16))),
}
"""Variables of the server, and their values. No promise depends on `innodb_snapshot_isolation`, which is on
by default since 11.6.2: Galera loses updates with either value."""
SYNCED_READS = tuple(map(str, range(1, 16, 2)))
"""The values of `wsrep_sync_wait` that have the bit for reads."""

_CREATIONS = (
    "CREATE DATABASE IF NOT EXISTS splitbrain",
    "CREATE TABLE IF NOT EXISTS splitbrain.kv "
    "(name varchar(200) COLLATE utf8mb4_bin PRIMARY KEY, value longtext NOT NULL)",
)
SCHEMA = f"""{_CREATIONS[0]};
{_CREATIONS[1]};
FLUSH PRIVILEGES;
CREATE USER splitbrain;
GRANT ALL ON *.* TO splitbrain;
"""
INSTALL = """export TMPDIR="$PWD"  # names in /tmp are not unique to a node
mariadb-install-db --no-defaults --datadir="$PWD/data" --skip-test-db --extra-file=schema.sql"""
START = """export TMPDIR="$PWD"
if [ -e first ]; then
    rm first
    set -- "$@" --wsrep-new-cluster
elif [ -e data/grastate.dat ]; then
    found=$("$@" --wsrep-recover 2>&1 | sed -n 's/.*WSREP: Recovered position: *//p')
    set -- "$@" ${found:+--wsrep-start-position=$found}
fi
exec "$@" """
"""The first node bootstraps the cluster, and the others copy its data. A restarted node first recovers its
position in the replication stream."""


class Galera(System):
    """The adapter for a MariaDB Galera cluster."""

    name = "galera"
    settings = tuple(SETTINGS)
    ports: Sequence[int] = (3306,)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        promised = {"append": COMMITTED, "wr": COMMITTED, "bank": ISOLATED, "long-fork": ISOLATED}
        if len(options.nodes) == 1 or collect_setting_values(options, "wsrep_sync_wait", "0").issubset(
            SYNCED_READS
        ):
            promised |= {"register": FRESH, "set": FRESH}
        else:
            promised |= {"register": STALE, "set": replace(STALE, staleness=CONVERGENCE_SECONDS)}
        return {name: replace(one, unless=_list_exemptions(options)) for name, one in promised.items()}

    def find_setup_problem(self, options: Options) -> str | None:
        if wrong := find_setting_value_error(options, SETTINGS):
            return wrong
        # Debian's mariadb-server-core has mariadbd, but neither Galera nor its script for state transfers.
        programs = options.agent[:1] if options.agent else ["mariadbd", "wsrep_sst_rsync"]
        return describe_missing_dependency(
            dict.fromkeys(programs, "mariadb-server galera-4"), {"pymysql": "pymysql"}
        )

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("ib_logfile*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        if node == options.nodes[0]:
            await cluster.write(node, "schema.sql", SCHEMA.encode())
            await cluster.write(node, "first", b"")
            (await cluster.run(node, ["sh", "-ec", INSTALL], timeout=60, user="mysql")).check()

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        home = cluster.get_home_directory(node)
        variables = {
            "datadir": f"{home}/data",
            "socket": f"{home}/socket",
            "pid-file": f"{home}/pid",
            "bind-address": "0.0.0.0",
            "skip-name-resolve": "ON",  # the nodes have no DNS
            "binlog-format": "ROW",
            "innodb-autoinc-lock-mode": "2",
            "innodb-buffer-pool-size": "64M",
            "wsrep-on": "ON",
            "wsrep-provider": "/usr/lib/galera/libgalera_smm.so",
            "wsrep-cluster-name": "splitbrain",
            "wsrep-cluster-address": "gcomm://" + ",".join(map(cluster.address, options.nodes)),
            "wsrep-node-address": cluster.address(node),
            "wsrep-node-name": node,
            "wsrep-sst-method": "rsync",
            "wsrep-retry-autocommit": "0",  # the error of a retry says nothing about the first attempt
            **(options.extra or {}),
        }
        arguments = [f"--{name}={value}" for name, value in variables.items()]
        program = [*(options.agent or ["mariadbd"]), "--no-defaults", *arguments]
        await cluster.start(node, ["sh", "-c", START, "sh", *program], {}, user="mysql")

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        if options.adopted:
            await await_nodes(cluster, timeout, partial(_log_in_and_create_table, cluster))
        await super().await_ready(cluster, options, timeout)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return (await _run_query(cluster, options.nodes[0], "SELECT VERSION()"))[0]

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every node sees the full cluster and is synced."""
        query = (
            "SELECT variable_value FROM information_schema.global_status WHERE variable_name IN "
            "('wsrep_cluster_size', 'wsrep_local_state_comment') ORDER BY variable_name"
        )

        async def explain(node: str) -> str:
            match await _run_query(cluster, node, query):
                case [size, "Synced"]:
                    count = len(options.nodes)
                    return "" if size == str(count) else f"sees {size} of {count} nodes"
                case [_, state]:
                    return f"is in the state {state}, not Synced"
            return "reports no Galera status"

        return await find_unsettled_node(options.nodes, explain)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        from splitbrain.harness.systems.galera.client import MariaClient  # its library may be missing

        return await cluster.create_client_in_network(MariaClient, *await _find_login(cluster, node), at=node)

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 10.0  # a silent node is suspected after 5 s

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 40.0  # a node that has missed too much needs a full state transfer


def _list_exemptions(options: Options) -> tuple[Exemption, ...]:
    """Return the faults after which Galera's documentation permits an outage, or the loss of data.

    A cluster of several nodes survives the crash of one node. If two are down at once it may lose its quorum,
    and an operator may have to bootstrap it again. Whether a crash or a power cut may then take data, as it
    may from a single node, depends on `innodb_flush_log_at_trx_commit`. In containers it is unknown.
    """
    count = min(len(options.nodes), 2)
    default = "0" if options.adopted and count > 1 else "1"
    flushes = collect_setting_values(options, "innodb_flush_log_at_trx_commit", default)
    found = [Exemption("crash", ONE_CRASH, count, recovers=False, permits_loss=False)] if count > 1 else []
    if flushes & {"0", "2"}:
        found.append(Exemption("crash" if "0" in flushes else "power cut", FLUSH, count))
    return tuple(found)


async def _log_in_and_create_table(cluster: Cluster, node: str) -> str:
    """Log in to a user's node, and create the table on the first. Return "", as `await_nodes` expects."""
    try:
        for statement in _CREATIONS if node == cluster.nodes[0] else ("SELECT 1",):
            await _run_query(cluster, node, statement)
    except Refused as error:
        if node == cluster.nodes[0] and "Access denied" in str(error):
            raise SetupError(
                f"cannot log in to {node}: set MARIADB_ROOT_PASSWORD in its environment ({error})"
            ) from error
        raise
    return ""


async def _find_login(cluster: Cluster, node: str) -> tuple[str, Endpoints, str | None]:
    """Return the node's address and endpoints, and root's password if a user's container has it."""
    login = await read_login(cluster, {"password": ("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD")})
    return cluster.address(node), get_endpoints(cluster), login.get("password")


async def _run_query(cluster: Cluster, node: str, query: str) -> list[str]:
    """Return the first column of a query's rows. Raises Refused, Indeterminate or TimeoutError."""
    from splitbrain.harness.systems.galera.client import MariaAdminSession  # its library may be missing

    async with asyncio.timeout(4):
        login = await _find_login(cluster, node)
        session = await cluster.create_client_in_network(MariaAdminSession, *login, at=node)
        async with use_client(session):
            rows: list[str] = await session.query(query)
            return rows


KNOWN = (
    KnownResult(
        "A healthy cluster loses updates without innodb_snapshot_isolation",
        "--workload=append --nodes=3 --time-limit=15 --setting=innodb_snapshot_isolation=OFF",
        "allowed",
        "https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2",
        keys=("transactions:g-single-item", "transactions:g-single"),
    ),
    KnownResult(
        "A healthy cluster serves stale reads",
        # They seldom show at a low rate.
        "--workload=register --nodes=3 --rate=500 --time-limit=15",
        "allowed",
        "https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2",
        keys=("stale-read",),
    ),
    KnownResult(
        "Killing one node loses no acknowledged write",
        # The long interval keeps a kill from hitting the donor of a recovering node.
        "--workload=set --nodes=3 --nemesis=kill:one --rate=30 --time-limit=90 --interval=44",
        "valid",
        ONE_CRASH,
    ),
)
