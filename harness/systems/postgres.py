"""PostgreSQL: a primary, and where there are more nodes, replicas that follow it by streaming.

Nobody takes the primary's place when it is gone: that is `patroni`'s business. Clients of every node write to
the primary, and read there, too, unless reads may be stale (`--reads=stale`): then they ask their own node.
"""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from glob import glob
from posixpath import dirname
from typing import Any

from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.settings import CONVERGENCE_SECONDS, configurations, find_fixed, find_invalid
from splitbrain.harness.worlds import Cluster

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
"""What each isolation level promises: "Repeatable Read ... is implemented using a technique known as Snapshot
Isolation"."""

FOLDERS = "/usr/lib/postgresql/*/bin"
"""Where Debian has the programs, by version, and not in PATH."""
PROGRAMS = f'PATH="$PATH:$(ls -d {FOLDERS} 2>/dev/null | sort -V | tail -n 1)"'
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

_ON, _OFF = ("on", "true", "yes", "1"), ("off", "false", "no", "0")
SETTINGS = {
    "isolation": ("serializable", "repeatable-read", "read-committed"),
    "synchronous_commit": (*_ON, *_OFF, "local", "remote_write", "remote_apply", "mixed"),
    "fsync": (*_ON, *_OFF),
    "full_page_writes": (*_ON, *_OFF),
}
"""The values of each setting, the default first. Clients set `isolation`. With `synchronous_commit=mixed`
the first node's clients commit synchronously, and the others do not. The rest are the server's parameters."""


class Postgres(System):
    """One server, or one and its replicas."""

    name = "postgres"
    settings: Sequence[str] = tuple(SETTINGS)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        level = _setting(options, "isolation")
        promised = dict.fromkeys(("register", "set"), FRESH)
        transactions = Promise(f"Transactions are {level}", ISOLATION, MODELS.get(level))
        promised |= dict.fromkeys(("append", "wr", "bank", "long-fork"), transactions)
        promised |= {"counter": FRESH, "ids": NUMBERS}
        if options.reads == "stale" and len(options.nodes) > 1:
            promised["register"] = STALE
            promised |= dict.fromkeys(("set", "counter"), replace(STALE, staleness=CONVERGENCE_SECONDS))
            if level != "read-committed":
                promised |= {"append": SNAPSHOTS, "wr": SNAPSHOTS, "bank": SNAPSHOTS, "long-fork": ONE_ORDER}
        if level == "read-committed":
            promised |= dict.fromkeys(("bank", "long-fork"), UNISOLATED)
        return {name: replace(one, unless=_exemptions(options, name)) for name, one in promised.items()}

    def missing(self, options: Options) -> str | None:
        if wrong := find_invalid(options, SETTINGS) or find_fixed(options, ["isolation"]):
            return wrong
        is_mixed = any(_setting(one, "synchronous_commit") == "mixed" for one in configurations(options))
        if is_mixed and (wrong := find_fixed(options, ["synchronous_commit"])):
            return wrong
        if not glob(f"{FOLDERS}/postgres") and shutil.which((options.agent or ["postgres"])[0]) is None:
            return "postgres is not installed: apt-get install postgresql"
        return lacking({}, {"psycopg": "psycopg[binary]"})

    def files(self, record: str) -> Sequence[str]:
        return ("pg_wal/*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        if node == options.nodes[0]:
            script = _prefer_agent(options) + INSTALL
            (await cluster.run(node, ["sh", "-ec", script], timeout=60, user="postgres")).check()

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        script, primary = _prefer_agent(options) + START, cluster.address(options.nodes[0])
        await cluster.start(node, ["sh", "-c", script, primary, *_command(options)], {}, user="postgres")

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
    return (options.extra or {}).get(name, SETTINGS[name][0]).lower()


def _prefer_agent(options: Options) -> str:
    """Return a shell line that takes initdb and pg_basebackup from the agent's directory, and so version."""
    directory = dirname(options.agent[0]) if options.agent else ""
    return f'PATH={shlex.quote(directory)}:"$PATH"\n' if directory else ""


def _command(options: Options) -> list[str]:
    """Return the server's command line, with the settings that are its parameters."""
    parameters = [
        f"--{name}={value}"
        for name, value in (options.extra or {}).items()
        if name != "isolation" and value.lower() != "mixed"
    ]
    return [*(options.agent or ["postgres"]), *parameters]


def _is_off(options: Options, parameter: str) -> bool:
    """Whether the server's command line turns a parameter off, before or after an upgrade."""
    for configuration in configurations(options):
        value = "on"
        for word in _command(configuration):
            found = re.fullmatch(r"(?:--|-c)?([\w-]+)=(.+)", "fsync=off" if word == "-F" else word)
            if found and found[1].lower().replace("-", "_") == parameter:
                value = found[2].lower()
        # The server accepts any unambiguous prefix of a Boolean.
        if value != "o" and any(off.startswith(value) for off in _OFF):
            return True
    return False


def _exemptions(options: Options, workload: str) -> tuple[Exemption, ...]:
    """Return the faults after which the server's parameters permit the workload's anomalies."""
    found = []
    is_asynchronous = (
        _is_off(options, "synchronous_commit") or _setting(options, "synchronous_commit") == "mixed"
    )
    # A crash loses only the last commits, each as a whole, so the total of a bank stays the same.
    if is_asynchronous and workload != "bank":
        found.append(Exemption("crash", ASYNCHRONOUS, nodes=options.nodes[:1]))
    if _is_off(options, "fsync") or _is_off(options, "full_page_writes"):
        found.append(Exemption("power cut", NON_DURABLE, recovers=False))  # the files may be corrupt
    return tuple(found)


async def client(cluster: Cluster, options: Options, node: str, primary: str) -> Any:
    """A client of the primary, wherever libpq finds that, which may read from its own node."""
    from splitbrain.harness.systems.postgres_client import PostgresClient  # its library may be missing

    near = f"host={cluster.address(node)}" if options.reads == "stale" else primary
    commit = None
    if _setting(options, "synchronous_commit") == "mixed":
        commit = "on" if node == options.nodes[0] else "off"
    return await cluster.client(
        PostgresClient, primary, near, _setting(options, "isolation"), commit, at=node
    )


async def followed(cluster: Cluster, options: Options, primary: str) -> bool:
    """Whether all other nodes stream from the primary, and have replayed what it had when asked.

    The state alone is no proof: it stays "streaming" while TCP backs off after a partition.
    """
    query = "SELECT count(*), pg_current_wal_flush_lsn() FROM pg_stat_replication WHERE state = 'streaming'"
    streaming, _, position = (await ask(cluster, primary, query)).partition("|")
    if streaming != str(len(options.nodes) - 1):
        return False
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{position}'"
    return all([await ask(cluster, node, replayed) == "t" for node in options.nodes if node != primary])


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
        ASYNCHRONOUS,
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
