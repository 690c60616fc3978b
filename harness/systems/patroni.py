"""PostgreSQL under Patroni, which makes another server the primary when that is gone.

On every node are a server, its Patroni, and a member of the etcd that they agree by.

Clients find the primary as libpq does: by asking one server after the other whether it takes writes.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.systems import Options, Promise, postgres
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.http import HttpClient
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.search import SearchSpace
from splitbrain.harness.systems.settings import CONVERGENCE_SECONDS, find_fixed
from splitbrain.harness.worlds import Cluster

MODES = "Patroni documentation, Replication modes"
PORT = 8008
TTL = 20
"""Seconds after which the leader's key expires. Since 3.2 Patroni raises any lower value to 20."""
PERIOD = 1
"""Seconds from one look around to the next."""
RETRY = 7
"""Seconds for which etcd may be silent before a leader gives up: a third of the ttl, as by default."""
START = f"""{postgres.PROGRAMS}
"$@" &
exec """


class Patroni(postgres.Postgres):
    """A cluster with failover."""

    name = "patroni"
    settings = ("synchronous_mode", "synchronous_mode_strict", "isolation")
    operations = tuple(postgres.STATEMENTS)
    search_space = SearchSpace(nodes=(3,))

    def promises(self, options: Options) -> Mapping[str, Promise]:
        if len(options.nodes) == 1:  # there is no failover
            return dict.fromkeys(("set", "register"), postgres.FRESH)
        kept = Promise(
            "Only a node with all acknowledged writes becomes the primary",
            MODES,
            "consistent-prefix",
            given=_is_on(options, "synchronous_mode"),
            # A commit whose wait for the standby is cancelled becomes visible, and may still be lost.
            durable_reads=False,
        )
        lag = CONVERGENCE_SECONDS if options.reads == "stale" else None
        return {"set": replace(kept, staleness=lag), "register": kept}

    def missing(self, options: Options) -> str | None:
        for name in ("synchronous_mode", "synchronous_mode_strict"):
            if (said := (options.extra or {}).get(name, "false")) not in ("true", "false"):
                return f"--setting={name}={said}: it is true or false"
        if _is_on(options, "synchronous_mode_strict") and not _is_on(options, "synchronous_mode"):
            return "synchronous_mode_strict has no effect without --setting=synchronous_mode=true"
        return (
            find_fixed(options, self.settings)
            or super().missing(replace(options, agent=None, upgrade_to=()))
            or lacking({_program(options)[0]: "patroni", "etcd": "etcd-server"}, {})
        )

    def files(self, record: str) -> Sequence[str]:
        return ("postgres/pg_wal/*",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        address, everybody = cluster.address(node), [cluster.address(one) for one in options.nodes]
        user = {"username": "postgres"}
        configuration = {
            "scope": "splitbrain",
            "name": node,
            "restapi": {"listen": f"0.0.0.0:{PORT}", "connect_address": f"{address}:{PORT}"},
            "etcd3": {"hosts": [f"{one}:2379" for one in everybody]},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL,
                    "loop_wait": PERIOD,
                    "retry_timeout": RETRY,
                    "synchronous_mode": _is_on(options, "synchronous_mode"),
                    "synchronous_mode_strict": _is_on(options, "synchronous_mode_strict"),
                    "postgresql": {
                        "use_pg_rewind": True,
                        # Who is cut off does not end before its replicas have all, or this is over.
                        # Whoever gave up an operation leaves a connection that still waits for a replica.
                        "parameters": {"wal_sender_timeout": "5s", "max_connections": 300},
                    },
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
                "pg_hba": ["host all,replication all all trust"],
                "post_init": f"psql --no-psqlrc --command={shlex.quote(postgres.SCHEMA)}",
            },
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{address}:5432",
                "data_dir": "data/postgres",
                "pgpass": "pgpass",
                "authentication": {"superuser": user, "replication": user},
                "parameters": {"unix_socket_directories": ""},
            },
        }
        await cluster.write(node, "patroni.yml", json.dumps(configuration).encode())  # which is YAML, too

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        address = cluster.address(node)
        members = ",".join(f"{one}=http://{cluster.address(one)}:2380" for one in options.nodes)
        etcd = {
            "--name": node,
            "--data-dir": "data/etcd",
            "--listen-client-urls": "http://0.0.0.0:2379",
            "--advertise-client-urls": f"http://{address}:2379",
            "--listen-peer-urls": f"http://{address}:2380",
            "--initial-advertise-peer-urls": f"http://{address}:2380",
            "--initial-cluster": members,
            "--logger": "zap",
            "--pre-vote": "true",  # the default since 3.5: a member that rejoins forces no election
        }
        script = START + shlex.join([*_program(options), "patroni.yml"])
        command = ["sh", "-c", script, "sh", "etcd", *(f"{name}={value}" for name, value in etcd.items())]
        await cluster.start(node, command, {}, user="postgres")

    async def version(self, cluster: Cluster, options: Options) -> str:
        told = await cluster.run(options.nodes[0], [*_program(options), "--version"])
        return told.stdout.decode().removeprefix("patroni").strip()

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The node that most call leader. One that is cut off may still know an old one."""
        called: Counter[str] = Counter()
        for node in filter(cluster.running, options.nodes):
            client = HttpClient(cluster, node, PORT)
            try:
                answer = await client.request("GET", "/cluster")
                members = msgspec.json.decode(answer.body)["members"]
                called.update(member["name"] for member in members if member["role"] == "leader")
            except (Refused, Indeterminate, msgspec.DecodeError):
                continue
            finally:
                await client.close()
        ((name, votes),) = called.most_common(1) or [("", 0)]
        return name if 2 * votes > len(options.nodes) else None

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        primary = await self.leader(cluster, options)
        return primary is not None and await postgres.followed(cluster, options, primary)

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        hosts = ",".join(cluster.address(other) for other in nearest_first)
        return await postgres.client(cluster, options, node, f"host={hosts} target_session_attrs=read-write")

    def fault_seconds(self, options: Options) -> float:
        return TTL + 10.0  # until the key is gone, and for the new primary to serve a while

    def recovery_bound(self, options: Options) -> float:
        return TTL + 30.0  # a failover, and the old primary's data are rewound


def _program(options: Options) -> Sequence[str]:
    return options.agent or ["patroni"]


def _is_on(options: Options, setting: str) -> bool:
    return (options.extra or {}).get(setting) == "true"


_SYNCHRONOUS = "--setting=synchronous_mode=true --setting=synchronous_mode_strict=true"

KNOWN = (
    Known(
        "A failover loses acknowledged writes, as replication is asynchronous by default",
        "--workload=set --nodes=3 --nemesis=partition --time-limit=80",
        "allowed",
        MODES,
        shown="Lost",
    ),
    Known(
        "In synchronous mode no write is lost if the primary is killed",
        f"--workload=set --nodes=3 --nemesis=kill:leader --time-limit=80 {_SYNCHRONOUS}",
        "valid",
        MODES,
    ),
    Known(
        "Up to 3.0.2 an isolated primary takes the leader lock back, which loses writes even in "
        "synchronous mode",
        f"--workload=set --nodes=3 --nemesis=partition:leader --time-limit=80 {_SYNCHRONOUS}",
        "invalid",
        "https://github.com/patroni/patroni/commit/d98d6d0b",
        shown="Lost",
    ),
)
