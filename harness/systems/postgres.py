"""PostgreSQL: a primary, and where there are more nodes, replicas that follow it by streaming.

Nobody takes the primary's place when it is gone: that is `patroni`'s business. Clients of every node write to
the primary, and read there, too, unless reads may be stale (`--reads=stale`): then they ask their own node.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from glob import glob
from typing import Any

from splitbrain.harness.systems import Options, Promise, System
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.worlds import Cluster

ISOLATION = "PostgreSQL documentation, 13.2 Transaction Isolation"
FRESH = Promise("A query sees all transactions that committed before it began", ISOLATION)
NUMBERS = Promise("A sequence never repeats a number", "PostgreSQL documentation, 9.17 Sequences")
UNISOLATED = Promise("A transaction's reads are repeatable", ISOLATION, given=False)
STALE = Promise(
    "Data on the standby is eventually consistent with the primary",
    "PostgreSQL documentation, 27.4 Hot Standby",
    "consistent-prefix",
)
HASTY = Promise(
    "Asynchronous commits survive a crash",
    "PostgreSQL documentation, 30.4 Asynchronous Commit",
    "consistent-prefix",
    given=False,
)
BEHIND = Promise("Replicas show the primary's commits at once", STALE.source, given=False)
ELSEWHERE = Promise(
    "Primary and replicas show transactions in one order",
    "PostgreSQL documentation, 13.6 Caveats, has states that no order explains",
    "snapshot-isolation",
    given=False,
)
MODELS = {
    "read-committed": "read-committed",
    "repeatable-read": "snapshot-isolation",
    "serializable": "serializable",
}
"""What each isolation level promises: "Repeatable Read ... is implemented using a technique known as Snapshot
Isolation"."""

FOLDERS = "/usr/lib/postgresql/*/bin"
"""Where Debian has the programs, by version, and not in PATH."""
PROGRAMS = f'PATH="$PATH:$(ls -d {FOLDERS} | sort -V | tail -n 1)"'
SCHEMA = "CREATE TABLE kv (key text PRIMARY KEY, value jsonb NOT NULL); CREATE SEQUENCE ids"
INSTALL = f"""{PROGRAMS}
initdb --pgdata=data --username=postgres --auth=trust --encoding=UTF8 --locale=C --no-sync
echo "host all,replication all all trust" >> data/pg_hba.conf
echo "{SCHEMA}" | postgres --single -j -D data postgres"""
START = f"""{PROGRAMS}
chmod 700 data  # it takes no other
until [ -e data/PG_VERSION ]; do
    pg_basebackup -h "$0" -U postgres -D data --checkpoint=fast --write-recovery-conf || sleep 0.2
done
exec "$@" -D data -c listen_addresses='*' -c unix_socket_directories= -c wal_keep_size=1GB"""

SETTINGS = {
    "isolation": ("serializable", "repeatable-read", "read-committed"),
    "synchronous_commit": ("on", "off", "mixed"),
}
"""What clients ask for: the first if nobody says anything. mixed: those of the first node wait until it is on
disk, and the others do not."""


class Postgres(System):
    """One server, or one and its replicas."""

    name = "postgres"
    settings: Sequence[str] = tuple(SETTINGS)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        level, single = _setting(options, "isolation"), dict.fromkeys(("register", "set"), FRESH)
        transactions = Promise(f"Transactions are {level}", ISOLATION, MODELS.get(level))
        alike = dict.fromkeys(("append", "wr", "bank", "long-fork"), transactions)
        if level == "read-committed":
            alike |= dict.fromkeys(("bank", "long-fork"), UNISOLATED)
        if options.reads == "stale":
            single = {"register": BEHIND, "set": STALE}
            alike = dict.fromkeys(alike, ELSEWHERE)
        if _setting(options, "synchronous_commit") != "on":
            single["set"] = HASTY
        return {**single, **alike, "counter": FRESH, "ids": NUMBERS}

    def missing(self, options: Options) -> str | None:
        for name, values in SETTINGS.items():
            if (said := _setting(options, name)) not in values:
                return f"--setting={name}={said}: there are {', '.join(values)}"
        if not glob(f"{FOLDERS}/postgres") and shutil.which("postgres") is None:
            return "postgres is not installed: apt-get install postgresql"
        return lacking({}, {"psycopg": "psycopg"})

    def files(self, record: str) -> Sequence[str]:
        return ("pg_wal/*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        if node == options.nodes[0]:
            (await cluster.run(node, ["sh", "-ec", INSTALL], timeout=60, user="postgres")).check()

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        program = options.agent or ["postgres"]
        primary = cluster.address(options.nodes[0])
        await cluster.start(node, ["sh", "-c", START, primary, *program], {}, user="postgres")

    async def version(self, cluster: Cluster, options: Options) -> str:
        return await ask(cluster, options.nodes[0], "SHOW server_version")

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        return options.nodes[0]

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        return await followed(cluster, options, options.nodes[0])

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await client(cluster, options, node, f"host={cluster.address(options.nodes[0])}")

    def recovery_bound(self, options: Options) -> float:
        return 15.0  # the log since the last checkpoint is read again


def _setting(options: Options, name: str) -> str:
    return (options.extra or {}).get(name, SETTINGS[name][0])


async def client(cluster: Cluster, options: Options, node: str, primary: str) -> Any:
    """A client of the primary, wherever libpq finds that, which may read from its own node."""
    from splitbrain.harness.systems.postgres_client import PostgresClient  # its library may be missing

    near = f"host={cluster.address(node)}" if options.reads == "stale" else primary
    commit = _setting(options, "synchronous_commit")
    if commit == "mixed":
        commit = "on" if node == options.nodes[0] else "off"
    return await cluster.client(
        PostgresClient, primary, near, _setting(options, "isolation"), commit, at=node
    )


async def followed(cluster: Cluster, options: Options, primary: str) -> bool:
    """Whether all others have caught up with the primary: only then are they "streaming"."""
    query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    return await ask(cluster, primary, query) == str(len(options.nodes) - 1)


async def ask(cluster: Cluster, node: str, query: str) -> str:
    """What the node's server answers; "" if it does not."""
    connection = f"host={cluster.address(node)} user=postgres connect_timeout=2"
    told = await cluster.run(node, ["psql", connection, "--no-psqlrc", "-Atc", query], timeout=3)
    return told.stdout.decode().strip()


KNOWN = (
    Known(
        "Repeatable read allows write skew (G2-item)",
        "--workload=append --nodes=1 --setting=isolation=repeatable-read --time-limit=10",
        "allowed",
        "https://jepsen.io/analyses/postgresql-12.3",
        shown="G2-item",
        short=True,
    ),
    Known(
        "Serializable transactions are serializable",
        "--workload=append --nodes=1 --time-limit=10",
        "valid",
        ISOLATION,
    ),
    Known(
        "Read committed loses updates, so the total of a bank changes",
        "--workload=bank --nodes=1 --setting=isolation=read-committed --time-limit=8",
        "allowed",
        ISOLATION,
        shown="Wrong total",
    ),
    Known(
        "A sequence repeats no number, even if the server is killed",
        "--workload=ids --nodes=1 --nemesis=kill --time-limit=12",
        "valid",
        NUMBERS.source,
    ),
    Known(
        "Killing the server loses asynchronous commits",
        "--workload=set --nodes=1 --nemesis=kill --setting=synchronous_commit=off --time-limit=12",
        "allowed",
        HASTY.source,
        shown="Lost",
    ),
    Known(
        "A replica serves stale reads",
        "--workload=register --nodes=2 --reads=stale --time-limit=10",
        "allowed",
        STALE.source,
        shown="Stale read",
    ),
    Known(
        "Repeatable read on one server has no long forks",
        "--workload=long-fork --nodes=1 --setting=isolation=repeatable-read --time-limit=5",
        "valid",
        ISOLATION,
    ),
)
