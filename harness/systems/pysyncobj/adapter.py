"""PySyncObj, a Raft library for Python. Each node runs the key-value server in `node.py`.

`--agent` is a Python interpreter that has the library. It does not inherit PYTHONPATH. Settings are arguments
of `SyncObjConf`, with JSON values. Reads go through the log, unless `--reads=stale` serves them from the
node's own state.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.support import remedies
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import (
    CONVERGENCE_SECONDS,
    find_in_any_version,
    is_lone_server,
    list_options_before_and_after_upgrade,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster

PORT = 8080
PROGRAM = Path(__file__).with_name("node.py")
"""Read as text, because the harness's own interpreter may lack the library."""

RAFT = "PySyncObj's README: log replication by the Raft protocol"
UNSYNCED = Exemption(
    "power cut", "https://github.com/bakwc/PySyncObj/issues/84", recovers=False, only_loses_writes=False
)
"""The library never syncs its journal."""
IN_MEMORY = Exemption(
    "crash",
    "PySyncObj documentation, SyncObjConf.journalFile",
    recovers=False,
    only_loses_writes=False,
    covers_clean_stops=True,
)

_FILES = {"journalFile": "data/journal", "fullDumpFile": "data/dump"}
_REQUIRED = {"autoTick": True, "dynamicMembershipChange": True}
_DEFAULTS = {**_FILES, **_REQUIRED}

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("logCompactionMinEntries", ("5", "50")),
        Setting("logCompactionMinTime", ("1", "3")),
        Setting("logCompactionBatchSize", ("100",)),
        Setting("appendEntriesUseBatch", ("false",)),
        Setting("appendEntriesBatchSizeBytes", ("1000",)),
        Setting("commandsWaitLeader", ("false",)),
        Setting("leaderFallbackTimeout", ("2",)),
        Setting("connectionRetryTime", ("0.2", "2")),
        Setting("useFork", ("false",)),
    ),
    moments={"compaction": "writing a dump"},
    events={
        "a node wrote a dump": "writing a dump",
        "a node loaded a dump": "loading a dump",
        "a node was replaced": "joined as a new member",
    },
)


class PySyncObj(System):
    """The adapter for a cluster that uses the Raft library PySyncObj. Each node has a journal and a dump
    file."""

    name = "pysyncobj"
    settings = None
    packages = ("pysyncobj",)
    operations = ("compaction",)
    search_space = SEARCH_SPACE

    def promises(self, options: Options) -> Mapping[str, Promise]:
        ordered = Promise("All nodes apply the same committed commands in the same order", RAFT)
        promised = dict.fromkeys(("register", "set", "append", "counter", "ids"), ordered)
        if options.reads == "stale" and not is_lone_server(options):
            stale = Promise("A node's state is a prefix of the committed log", RAFT, "consistent-prefix")
            promised["register"] = stale
            promised |= dict.fromkeys(("set", "counter"), replace(stale, staleness=CONVERGENCE_SECONDS))
        is_durable = all(
            _build_syncobj_conf(one)[name]
            for one in list_options_before_and_after_upgrade(options)
            for name in _FILES
        )
        unless = (UNSYNCED if is_durable else IN_MEMORY,)
        return {workload: replace(promise, unless=unless) for workload, promise in promised.items()}

    def find_setup_problem(self, options: Options) -> str | None:
        return find_in_any_version(options, _find_setup_error)

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("journal",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.write(node, "node.py", PROGRAM.read_bytes())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        addresses = [cluster.address(one) for one in sorted(options.nodes, key=lambda one: one != node)]
        python = options.agent or cluster.get_python_command(node)
        command = [*python, "node.py", "serve", json.dumps(_build_syncobj_conf(options)), *addresses]
        await cluster.start(node, command, _build_environment(options))

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        async def explain_not_ready(node: str) -> str:
            return "" if (await _call_node(cluster, node, "status"))["leader"] else "it knows no leader"

        await await_nodes(cluster, timeout, explain_not_ready)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return str((await _call_node(cluster, options.nodes[0], "status"))["version"])

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        statuses = await _call_all_nodes(cluster, options, "status", timeout=0.5)
        votes = Counter(status["leader"] for status in statuses)
        return next((one for one in options.nodes if 2 * votes[cluster.address(one)] > len(statuses)), None)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether the cluster has recovered enough for the final reads.

        With stale reads, every node must be able to commit, and must see all members. In the other read
        modes, the result is always True.
        """

        async def explain(node: str) -> str:
            await _call_node(cluster, node, "commit", timeout=1.5)
            members = (await _call_node(cluster, node, "status", timeout=1.5))["members"]
            return "" if members == len(options.nodes) else f"sees {members} of {len(options.nodes)} members"

        return options.reads != "stale" or await find_unsettled_node(options.nodes, explain)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> PySyncObjClient:
        return PySyncObjClient(HttpClient(cluster, node, PORT), is_stale=options.reads == "stale")

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        await _call_node(cluster, node, "compact")

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Wipe the node's disk, and mark the node as replaced.

        At its next start, the node asks its peers to remove it from the cluster and to add it back as a new
        member.
        """
        await cluster.write(node, "replaced", b"")
        await cluster.wipe(node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        size = len(options.nodes)
        if len(await _call_all_nodes(cluster, options, "commit")) < size:
            return False
        return [one["members"] for one in await _call_all_nodes(cluster, options, "status")] == [size] * size

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        leader = await self.fetch_leader_node(cluster, options)
        if leader is not None and leader != node:
            await _call_node(cluster, leader, "transfer", cluster.address(node))
            await asyncio.sleep(0.3)  # the transfer is a request for an election
        return await self.fetch_leader_node(cluster, options) == node

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        (values,) = await _call_node(cluster, node, "local", ["scan", "", None])
        return {key: VersionedValue(value, 0) for key, value in values.items()}

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 5.0  # an election takes up to 1.4 s, and a new connection up to 5 s

    def get_max_recovery_seconds(self, options: Options) -> float:
        conf = _build_syncobj_conf(options)
        return 15.0 + float(conf.get("connectionTimeout", 3.5)) + float(conf.get("connectionRetryTime", 5.0))


class PySyncObjClient:
    """A workload's client of one node. Implements `KV`, `Counting`, `UniqueIds` and one-shot transactions."""

    def __init__(self, http: HttpClient, is_stale: bool) -> None:
        self._http = http
        self._reads = "local" if is_stale else "commit"

    async def read(self, key: str) -> Any:
        return await self._send_single_operation(self._reads, "r", key)

    async def scan(self, prefix: str) -> dict[str, Any]:
        return dict(await self._send_single_operation(self._reads, "scan", prefix))

    async def write(self, key: str, value: Any) -> None:
        await self._send_single_operation("commit", "w", key, value)

    async def delete(self, key: str) -> None:
        await self.write(key, None)

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        return bool(await self._send_single_operation("commit", "cas", key, [old, new]))

    async def add(self, key: str, amount: int) -> None:
        await self._send_single_operation("commit", "add", key, amount)

    async def read_counter_value(self, key: str) -> int:
        return await self.read(key) or 0

    async def generate_unique_id(self, name: str) -> Any:
        return await self._send_single_operation("commit", "add", name, 1)

    async def execute_one_shot_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        results = await _post_request(self._http, "commit", micros)
        return [
            [f, key, result if f == "r" else argument]
            for (f, key, argument), result in zip(micros, results, strict=True)
        ]

    async def close(self) -> None:
        await self._http.close()

    async def _send_single_operation(
        self, request: str, function: str, key: str, argument: Any = None
    ) -> Any:
        (result,) = await _post_request(self._http, request, [[function, key, argument]])
        return result


async def _post_request(http: HttpClient, name: str, arguments: Sequence[Any]) -> Any:
    response = await http.request("POST", f"/{name}", json.dumps(arguments).encode())
    if response.status != 200:
        raise (Refused if response.status == 409 else Indeterminate)(response.text())
    return json.loads(response.body)


async def _call_node(cluster: Cluster, node: str, name: str, *arguments: Any, timeout: float = 5.0) -> Any:
    """Call the HTTP endpoint `name` of the node over a new connection, and return its result.

    Raises Refused, Indeterminate or TimeoutError.
    """
    async with use_client(HttpClient(cluster, node, PORT), timeout) as http:
        return await _post_request(http, name, arguments)


async def _call_all_nodes(cluster: Cluster, options: Options, name: str, timeout: float = 1.5) -> list[Any]:
    """Call the HTTP endpoint `name` of every node, and return the results that arrive in time.

    Calls that fail are left out.
    """
    results = await query_nodes(options.nodes, lambda node: _call_node(cluster, node, name, timeout=timeout))
    return list(results.values())


def _build_syncobj_conf(options: Options) -> dict[str, Any]:
    """Return the keyword arguments for `SyncObjConf`: the adapter's defaults, overridden by the run's
    settings.

    A setting's value is parsed as JSON if possible, and otherwise kept as a string.
    """
    conf: dict[str, Any] = dict(_DEFAULTS)
    for name, text in (options.extra or {}).items():
        try:
            conf[name] = json.loads({"True": "true", "False": "false", "None": "null"}.get(text, text))
        except ValueError:
            conf[name] = text
    return conf


def _build_environment(options: Options) -> dict[str, str]:
    """Return the variables to add to the node program's environment."""
    # A copy of the library on the harness's PYTHONPATH would hide the agent's version.
    return {"PYTHONPATH": ""} if options.agent else {}


def _find_setup_error(options: Options) -> str | None:
    """Return an error message if the nodes' Python interpreter lacks PySyncObj, or if a setting is
    invalid."""
    conf = _build_syncobj_conf(options)
    for name, value in _REQUIRED.items():
        if conf[name] != value:
            return f"--setting={name}: the node program needs it to be true"
    for name, path in _FILES.items():
        if conf[name] not in (path, None):
            return f"--setting={name}: the adapter chooses the path; null keeps the data in memory"
    python = options.agent or [sys.executable]
    # Standard input, because Python would put the directory of the program's file on its path.
    command = [*python, "-", "check", json.dumps(conf)]
    env = os.environ | _build_environment(options)
    try:
        done = subprocess.run(
            command, input=PROGRAM.read_text(), env=env, capture_output=True, text=True, check=False
        )
    except OSError as error:
        return f"--agent must be a Python interpreter: {error}"
    if "No module named 'pysyncobj'" in done.stderr:
        own = remedies.suggest_python_install("pysyncobj")
        remedy = f"{python[0]} -m pip install pysyncobj" if options.agent else own
        return f"the library pysyncobj is not installed: {remedy}"
    if done.returncode:
        return done.stderr.strip().rpartition("\n")[2] or f"{python[0]} exited with status {done.returncode}"
    return None


KNOWN = (
    KnownResult(
        "Reads through the log are linearizable under partitions",
        "--workload=register --nodes=3 --nemesis=partition --time-limit=15",
        "valid",
        RAFT,
    ),
)
