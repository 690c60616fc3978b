"""etcd, over its JSON gateway: a system that nobody here wrote, lest the harness assume its own child.

Needs Debian's etcd-server (3.4) or any etcd 3.4 or newer in PATH. What it promises follows
https://etcd.io/docs/v3.4/learning/api_guarantees/.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from splitbrain.harness.history import Versioned
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.etcd_client import LOCK_SECONDS as LOCK_SECONDS
from splitbrain.harness.systems.etcd_client import EtcdKV as EtcdKV
from splitbrain.harness.systems.etcd_client import Expired as Expired
from splitbrain.harness.systems.http import HttpClient
from splitbrain.harness.systems.known import Known
from splitbrain.harness.systems.log_patterns import LogPatterns
from splitbrain.harness.systems.settings import CONVERGENCE_SECONDS, configurations
from splitbrain.harness.systems.streams import open_stream
from splitbrain.harness.worlds import Cluster

GUARANTEES = "etcd documentation, KV API guarantees"
WATCHES = "Watches are ordered, unique, reliable, atomic, resumable and bookmarkable"
LOCKS = Promise(
    "A holder may lose the lock without knowing it; revisions are fencing tokens",
    "etcd documentation, Notes on the usage of lock and lease",
)
MUTEX = Promise(
    "A lock has one holder at a time",
    "etcd documentation, Notes on the usage of lock and lease",
    given=False,
)
UNSYNCED = Exemption(
    "power cut", "etcd documentation, Configuration options: unsafe-no-fsync", recovers=False
)

CLIENT_PORT = 2379
PEER_PORT = 2380
STATE = "cluster-state"
"""The file that says what a member without data finds when it starts: a new cluster, or an existing one."""

CHANGE_SECONDS = 15.0
"""For a change of members: if it was the leader that is gone, another one has to be elected first."""
JOIN_SECONDS = 30.0
"""For the others to be there again, when a member starts that has to ask them who they are."""
_ANY_KEY = {"key": "AA=="}
BEHIND_MAX = 500
"""Entries that a member may lack and still be a full one."""


KNOWN = (
    Known(
        "Serializable reads are stale",
        "--reads=stale --workload=register --nemesis=partition --nodes=3 --time-limit=20",
        "allowed",
        "https://github.com/jepsen-io/etcd",
        shown="stale",
        short=True,
    ),
    Known(
        "Transactions are strict serializable",
        "--workload=append --nemesis=partition,kill,pause --time-limit=30",
        "valid",
        "https://jepsen.io/analyses/etcd-3.4.3",
    ),
    Known(
        "A lock has two holders while one of them is paused",
        "--workload=mutex --nemesis=pause --nodes=3 --time-limit=20",
        "allowed",
        "https://jepsen.io/analyses/etcd-3.4.3",
        shown="two holders",
    ),
    Known(
        "Fencing tokens stop the writes of a holder whose lease has expired",
        "--workload=lock --nemesis=pause --nodes=3 --time-limit=20",
        "valid",
        "https://etcd.io/docs/v3.5/learning/why/",
    ),
    Known(
        "A power cut loses no acknowledged write",
        "--workload=set --rate=200 --nemesis=power:all --nodes=3 --time-limit=12",
        "valid",
        "https://etcd.io/docs/v3.4/learning/api_guarantees/",
    ),
    Known(
        "Without fsync a power cut loses acknowledged writes",
        "--agent='etcd --unsafe-no-fsync' --workload=set --rate=200 --nemesis=power:all --nodes=3 "
        "--time-limit=12",
        "allowed",
        "https://etcd.io/docs/v3.6/op-guide/configuration/",
        shown="lost",
    ),
)

LOG_PATTERNS = LogPatterns(role=re.compile(r"\bbecame ([\w-]+) at term (\d+)"))


class Etcd(System):
    """One etcd cluster; every node is a member of it."""

    name = "etcd"
    settings = None
    """Flags of its command line, without the dashes."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        keys, transactions = "Linearizable, reads included", "Strict serializable"
        model, single = "strict-serializable", "linearizable"
        if options.reads == "stale":
            keys = (
                "Writes are linearizable; any member answers serializable reads from its own state, which "
                "may be stale"
            )
            transactions = (
                "Serializable: any member answers serializable reads from its own state, at one revision"
            )
            model, single = "serializable", "consistent-prefix"
        lag = CONVERGENCE_SECONDS if options.reads == "stale" else None
        promised = {
            "register": Promise(keys, GUARANTEES, single),
            "set": Promise(keys, GUARANTEES, single, lag),
            "session": Promise(keys, GUARANTEES, single),
            **dict.fromkeys(("append", "wr", "bank", "long-fork"), Promise(transactions, GUARANTEES, model)),
            "revisions": Promise(f"{keys}. {WATCHES}", "etcd documentation, API guarantees", single),
            "lock": LOCKS,
            "mutex": MUTEX,
        }
        unless = (UNSYNCED,) if any(map(_skips_fsync, configurations(options))) else ()
        return {workload: replace(promise, unless=unless) for workload, promise in promised.items()}

    def missing(self, options: Options) -> str | None:
        if options.agent is None and shutil.which("etcd") is None:
            return "etcd is not installed: apt-get install etcd-server"
        return _refusal(options) or (_refusal(options.upgraded()) if options.upgrade_to else None)

    def files(self, record: str) -> Sequence[str]:
        return ("member/wal/*.wal",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.write(node, STATE, b"new")

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        peers = ",".join(f"{name}=http://{cluster.address(name)}:{PEER_PORT}" for name in options.nodes)
        address = cluster.address(node)
        arguments = {
            "--name": node,
            "--data-dir": f"{cluster.home(node)}/data",
            "--listen-client-urls": f"http://0.0.0.0:{CLIENT_PORT}",
            "--advertise-client-urls": f"http://{address}:{CLIENT_PORT}",
            "--listen-peer-urls": f"http://{address}:{PEER_PORT}",
            "--initial-advertise-peer-urls": f"http://{address}:{PEER_PORT}",
            "--initial-cluster": peers,
            "--initial-cluster-state": (await cluster.read(node, STATE)).decode(),
            "--logger": "zap",
            **_flags(options),
        }
        if arguments["--initial-cluster-state"] == "existing" and not await self._has_joined(cluster, node):
            await self._await_others(cluster, options, node)
        program = options.agent or ["etcd"]
        await cluster.start(node, [*program, *(f"{name}={value}" for name, value in arguments.items())], {})

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        async def not_ready(node: str) -> str:
            kv = EtcdKV(HttpClient(cluster, node, CLIENT_PORT), serializable=False)
            try:
                await kv.read("ready")
            finally:
                await kv.close()
            return ""

        await await_nodes(cluster, timeout, not_ready)

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether every member has caught up. A member answers serializable reads long before that."""
        if options.reads == "stale":
            try:
                for node in options.nodes:
                    await self._ask(cluster, node, "kv/range", _ANY_KEY)
            except (Refused, Indeterminate, TimeoutError):
                return False
        return True

    async def version(self, cluster: Cluster, options: Options) -> str:
        client = HttpClient(cluster, options.nodes[0], CLIENT_PORT)
        try:
            told = msgspec.json.decode((await client.request("GET", "/version")).body)
            return str(told["etcdserver"])
        finally:
            await client.close()

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The member that most members call leader."""

        async def ask(node: str) -> tuple[str, str, str] | None:
            client = HttpClient(cluster, node, CLIENT_PORT)
            try:
                async with asyncio.timeout(1):
                    answer = await client.request("POST", "/v3/maintenance/status", b"{}")
                status = msgspec.json.decode(answer.body)
                return node, status["header"]["member_id"], status.get("leader", "0")
            except (Refused, Indeterminate, TimeoutError, msgspec.DecodeError, KeyError):
                return None
            finally:
                await client.close()

        nodes = [node for node in options.nodes if cluster.running(node)]
        answers = [answer for answer in await asyncio.gather(*map(ask, nodes)) if answer is not None]
        node_of = {member: node for node, member, _ in answers}
        called = [leader for _, _, leader in answers if leader in node_of]
        return node_of[max(called, key=called.count)] if called else None

    # --- Operated

    operations = ("compaction", "defragmentation", "snapshot")

    async def operate(self, cluster: Cluster, options: Options, node: str, operation: str) -> None:
        match operation:
            case "compaction":  # of all that is past: somebody else may have done it already
                revision = (await self._ask(cluster, node, "kv/range", _ANY_KEY))["header"]["revision"]
                try:
                    await self._ask(cluster, node, "kv/compaction", {"revision": revision, "physical": True})
                except Indeterminate as error:
                    if "has been compacted" not in str(error):
                        raise
            case "defragmentation":
                await self._ask(cluster, node, "maintenance/defragment", {})
            case "snapshot":
                await self._ask(cluster, node, "maintenance/snapshot", {}, decoded=False)

    # --- Reconfigurable

    async def forget(self, cluster: Cluster, options: Options, node: str) -> None:
        others = [one for one in options.nodes if one != node]
        url = f"http://{cluster.address(node)}:{PEER_PORT}"
        async with asyncio.timeout(CHANGE_SECONDS):
            while (gone := (await self._members(cluster, others)).get(node)) is not None:
                await self._attempt(cluster, others, "cluster/member/remove", {"ID": gone})
            await cluster.wipe(node)
            await cluster.write(node, STATE, b"existing")
            while node not in await self._members(cluster, others):
                await self._attempt(cluster, others, "cluster/member/add", {"peerURLs": [url]})

    async def is_whole(self, cluster: Cluster, options: Options) -> bool:
        for node in options.nodes:
            await self._ask(cluster, node, "kv/range", _ANY_KEY)  # who is cut off answers none
        members = await self._members(cluster, options.nodes)
        states = [await self._ask(cluster, node, "maintenance/status", {}) for node in options.nodes]
        applied = [int(state.get("raftAppliedIndex", 0)) for state in states]
        ours = [state["header"]["member_id"] for state in states]
        return set(ours) == set(members.values()) and max(applied) - min(applied) < BEHIND_MAX

    async def hand_over(self, cluster: Cluster, options: Options, node: str) -> bool:
        leader, members = await self.leader(cluster, options), await self._members(cluster, options.nodes)
        if leader is None or node not in members:
            return False
        if leader != node:
            await self._ask(cluster, leader, "maintenance/transfer-leadership", {"targetID": members[node]})
        return True

    async def _has_joined(self, cluster: Cluster, node: str) -> bool:
        """Whether it has a log. A power cut may take what a new member has written."""
        files = await cluster.run(node, ["ls", f"{cluster.home(node)}/data/member/wal"])
        return b".wal" in files.stdout

    async def _await_others(self, cluster: Cluster, options: Options, node: str) -> None:
        """Until each that runs, and a majority, knows all members: a member without a log asks any of them,
        and exits if the answer lacks one, as that of one that has just started does."""
        others = [one for one in options.nodes if one != node]
        deadline = asyncio.get_running_loop().time() + JOIN_SECONDS
        while asyncio.get_running_loop().time() < deadline:
            known = await asyncio.gather(*(self._knows(cluster, options, other) for other in others))
            if False not in known and 2 * known.count(True) > len(options.nodes):
                return
            await asyncio.sleep(0.2)

    async def _knows(self, cluster: Cluster, options: Options, node: str) -> bool | None:
        """Whether the member is with a majority and knows all others; None if it answers nobody."""
        if not cluster.running(node):
            return None
        try:
            await self._ask(cluster, node, "kv/range", _ANY_KEY)
            listed = await self._ask(cluster, node, "cluster/member/list", {})
        except TimeoutError:
            return None
        except (Refused, Indeterminate):
            return False
        return len(listed["members"]) == len(options.nodes)

    async def _attempt(self, cluster: Cluster, nodes: Sequence[str], what: str, request: Any) -> None:
        """A change of members, which the members tell of if it succeeds. There may be no leader just now."""
        try:
            await self._ask_any(cluster, nodes, what, request)
        except (Refused, Indeterminate, TimeoutError):
            await asyncio.sleep(0.2)

    async def _members(self, cluster: Cluster, nodes: Sequence[str]) -> dict[str, str]:
        """Their ids, by node. One that was added and has never run has no name yet."""
        listed = await self._ask_any(cluster, nodes, "cluster/member/list", {})
        node_of = {f"http://{cluster.address(node)}:{PEER_PORT}": node for node in cluster.nodes}
        return {node_of[member["peerURLs"][0]]: member["ID"] for member in listed["members"]}

    async def _ask_any(self, cluster: Cluster, nodes: Sequence[str], what: str, request: Any) -> Any:
        """The first that is with a majority: it has just answered a read, so that what it knows is no older.
        Refused if none is."""
        for node in nodes:
            if cluster.running(node):
                with suppress(Refused, Indeterminate, TimeoutError):
                    await self._ask(cluster, node, "kv/range", _ANY_KEY)
                    return await self._ask(cluster, node, what, request)
        raise Refused("no member is with a majority")

    async def _ask(
        self, cluster: Cluster, node: str, what: str, request: Any, *, decoded: bool = True
    ) -> Any:
        client = HttpClient(cluster, node, CLIENT_PORT)
        try:
            async with asyncio.timeout(2):
                answer = await client.request("POST", f"/v3/{what}", msgspec.json.encode(request))
        finally:
            await client.close()
        if answer.status != 200:
            raise Indeterminate(f"{what}: {answer.status} {answer.text()}")
        return msgspec.json.decode(answer.body) if decoded else None  # some come in many pieces

    async def kv(self, cluster: Cluster, options: Options, node: str) -> KV:
        client, connect = (
            HttpClient(cluster, node, CLIENT_PORT),
            partial(open_stream, cluster, node, CLIENT_PORT),
        )
        return EtcdKV(client, serializable=options.reads == "stale", connect=connect)

    def replicas(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def copy(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, Versioned]:
        kv = EtcdKV(HttpClient(cluster, node, CLIENT_PORT), serializable=True)
        try:
            return await kv.everything()
        finally:
            await kv.close()

    def fault_seconds(self, options: Options) -> float:
        return 6.0  # an election takes 1 to 2 s, and as long again each time that votes split

    def recovery_bound(self, options: Options) -> float:
        # An election (1 to 2 s, several if votes split), and TCP's backoff on streams that outlived a cut.
        return 15.0


def _flags(options: Options) -> dict[str, str]:
    """Its settings as its command line has them."""
    return {f"--{name.lstrip('-')}": value for name, value in (options.extra or {}).items()}


def _skips_fsync(options: Options) -> bool:
    """Whether `unsafe-no-fsync` is on: as a flag of the agent, in its environment, or as a setting."""
    words = [*(options.agent or ()), *(f"{name}={value}" for name, value in _flags(options).items())]
    found = [re.fullmatch(r"(?:--?unsafe-no-fsync|ETCD_UNSAFE_NO_FSYNC)(?:=(.*))?", word) for word in words]
    given = [match[1] or "true" for match in found if match]
    return bool(given) and given[-1].lower() in ("1", "t", "true")  # Go's flags: the last one counts


def _refusal(options: Options) -> str | None:
    """What etcd has against these settings, in its own words: it reads them before it tells its version."""
    flags = [f"{name}={value}" for name, value in _flags(options).items()]
    if not flags:
        return None
    told = subprocess.run(
        [*(options.agent or ["etcd"]), *flags, "--version"], capture_output=True, text=True, check=False
    )
    why = (told.stderr or told.stdout).strip().partition("\n")[0]
    return f"etcd refuses {' '.join(flags)}: {why}" if told.returncode else None
