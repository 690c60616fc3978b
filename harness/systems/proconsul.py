"""proconsul, the reference system, over Consul's HTTP API.

The adapter knows nothing but the API and the command line: that of Consul itself (`consul.py`) inherits it.
What it promises follows https://developer.hashicorp.com/consul/docs/architecture/consistency.
"""

from __future__ import annotations

import asyncio
import math
import subprocess
import sys
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from splitbrain.harness.history import Versioned
from splitbrain.harness.systems import MembershipBounds, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.consul_client import DATACENTERS_MAX, ConsulKV, FederatedClient, checked
from splitbrain.harness.systems.http import Answer, HttpClient
from splitbrain.harness.systems.keys import legible
from splitbrain.harness.worlds import Cluster

HTTP_PORT = 8500

# What every agent of a test cluster runs with: gossip that is faster than Consul's on a LAN, so that a run of
# half a minute sees deaths confirmed and healed; raft_multiplier 1, as Consul recommends for production.
PROBE_INTERVAL = 0.2
PROBE_TIMEOUT = 0.1
GOSSIP_INTERVAL = 0.1
SUSPICION_MULT = 5
WAN_PROBE_INTERVAL = 0.5
WAN_PROBE_TIMEOUT = 0.25
PUSH_PULL_INTERVAL = 3.0
RECONNECT_INTERVAL = 0.25
DEAD_NODE_RECLAIM_TIME = 0.5
RETRY_INTERVAL = 3.0
STREAM_TIMEOUT = 1.0

# What cannot be configured, as in memberlist (config.go).
SUSPICION_MAX_TIMEOUT_MULT = 6
AWARENESS_MAX = 8

SYNC_INTERVAL = 3.75
"""After which an agent that could not tell the catalog what it has tries again, at the latest
(impl/server/local.py)."""

LEADERLESS = 10.0
"""An election (a few rounds of 1 to 2 s), and streams that outlived the cut and break after 5 s."""

SLACK = 1.0
"""For an agent that gets no processor for a while, and for the time between two looks."""

LEASE = 0.5
"""For which a leader relies on what a quorum said last (impl/raft/types.py)."""

_STATUS = {1: "alive", 2: "left", 3: "left", 4: "failed"}
"""Serf's member status (serf.go): alive, leaving, left, failed."""


_READS: Mapping[str, Promise] = {
    "consistent": Promise("Linearizable: each consistent read is confirmed with a quorum."),
    "default": Promise(
        "Linearizable but for a short window: a leader that was cut off or paused may serve stale values "
        "until its lease runs out.",
        model="consistent-prefix",
        staleness=LEASE + SLACK,
    ),
    "stale": Promise(
        "Writes are linearizable. Reads may be stale: any server answers from its own state.",
        model="consistent-prefix",
    ),
}

_ANYWHERE = ("register", "set", "append", "wr", "bank", "long-fork")
"""Workloads whose clients may be in another datacenter than what they ask for."""

_STALE_SESSIONS = Promise(
    "Any server answers from its own state, which only moves forward through one log. A session may miss "
    "its own writes."
)

_TRANSACTIONS: Mapping[str, Promise] = {
    "consistent": Promise(
        "Strict serializable: a transaction is one log entry, and a read-only transaction is confirmed with "
        "a quorum.",
        model="strict-serializable",
    ),
    "default": Promise(
        "Serializable, and strict but for a short window: a leader that was cut off or paused may answer "
        "read-only transactions from an old state until its lease runs out.",
        model="serializable",
    ),
    "stale": Promise(
        "Serializable: any server answers read-only transactions from its own state. That state may be old, "
        "but it is the result of a prefix of the log.",
        model="serializable",
    ),
}


class Proconsul(System):
    """One cluster of proconsul agents: the first `servers` nodes are servers, the rest client agents."""

    name = "proconsul"
    settings = None
    """Keys of its configuration file."""
    datacenters_max = DATACENTERS_MAX

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        """Of the nodes that are called otherwise by now."""
        self._impostors: dict[str, str] = {}
        """Nodes that take themselves for another, by its id."""
        self._reloads: dict[str, int] = {}

    def promises(self, options: Options) -> Mapping[str, Promise]:
        promised = self._promises(options)
        if options.datacenters == 1:
            return promised
        return {
            **{name: promise for name, promise in promised.items() if name in _ANYWHERE},
            "cross-dc": Promise(
                f"{promised['register'].sentence} This holds for each datacenter's keys, and for clients in "
                "any datacenter.",
                "Consul documentation, multi-datacenter",
            ),
            "failover": Promise(
                "A query for a lost service finds it in another datacenter, and locally again once it is "
                f"back. Each switch takes at most {self.membership_bounds(options).discover:.1f} s",
                "Consul documentation, prepared queries",
            ),
            "coordinates": Promise(
                "Every server knows its distance to the others, with a median error of at most 25%",
                "Consul documentation, network coordinates",
            ),
        }

    def _promises(self, options: Options) -> Mapping[str, Promise]:
        bounds = self.membership_bounds(options)
        reads = _READS[options.reads]
        sessions = _STALE_SESSIONS if options.reads == "stale" else reads
        gossip = {
            "gossip": Promise(
                f"A dead agent is seen failed by all others within {bounds.detect:.1f} s, a live one never, "
                f"and all agents agree again within {bounds.converge:.1f} s after a heal."
            ),
            "events": Promise(f"An event reaches every agent within {bounds.spread:.1f} s, and none twice."),
            "services": Promise(
                f"Clients find exactly the running instances, once {bounds.discover:.1f} s have passed "
                "without a change. The index of the answers does not go back."
            ),
        }
        return {
            **dict.fromkeys(("register", "set"), reads),
            "session": sessions,
            "watch": Promise(
                "A blocking query is answered at the first version after its index, or when its wait is "
                "over. Its index does not go back",
                "Consul documentation, blocking queries",
            ),
            "lock": Promise(
                "Each holder of a lock has a greater index than all earlier holders. A write that checks "
                "the session is refused once the lock is lost. Two clients may believe that they hold the "
                "lock",
                "Consul documentation, sessions",
            ),
            "mutex": Promise(
                "A lock has one holder at a time",
                "Consul documentation, sessions",
                given=False,
            ),
            "leader": Promise(
                "After each renewal, the holder of a key is the only holder for its session's TTL plus the "
                "lock delay. Each holder has a greater index than all earlier holders",
                "Consul documentation, sessions and application leader election",
            ),
            "semaphore": Promise(
                "Holders never exceed the limit, as long as their sessions cannot have ended",
                "Consul documentation, semaphore",
            ),
            **dict.fromkeys(("append", "wr", "bank", "long-fork"), _TRANSACTIONS[options.reads]),
            # The bounds are those of the parameters that `start` gives.
            **({} if options.adopted else gossip),
        }

    def missing(self, options: Options) -> str | None:
        return None

    def knobs(self, random: Random) -> Mapping[str, str]:
        if random.random() < 0.5:
            return {}
        return {
            "raft_snapshot_threshold": str(random.choice((4, 20, 60))),
            "raft_snapshot_interval": "1s",
            "raft_trailing_logs": str(random.choice((0, 3, 20))),
            "raft_append_entries_max": str(random.choice((1, 4, 512))),
            "raft_append_in_flight_max": str(random.choice((1, 16))),
            # The others have to be added.
            "bootstrap_expect": "majority",
            # Who is restarted leaves with a word, and comes back.
            "leave_on_terminate": random.choice(("true", "false")),
        }

    def bugs(self) -> Mapping[str, str]:
        command = [sys.executable, "-m", "splitbrain.impl.bugs"]
        listed = subprocess.run(command, capture_output=True, text=True, check=True)
        return dict(line.split(": ", 1) for line in listed.stdout.splitlines())

    def files(self, record: str) -> Sequence[str]:
        return ("log-*",) if record == "log" else ("**",)

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        await self._write_config(cluster, options, node)
        program = options.agent or self._program(cluster, options, node)
        await cluster.start(
            node, [*program, "agent", "-config-file", f"{cluster.home(node)}/config.json"], {}
        )

    def _program(self, cluster: Cluster, options: Options, node: str) -> Sequence[str]:
        module = ["splitbrain.impl.bugs", options.bug] if options.bug else ["splitbrain.impl"]
        return [*cluster.python(node), "-m", *module]

    async def _write_config(self, cluster: Cluster, options: Options, node: str) -> None:
        config = msgspec.json.format(msgspec.json.encode(self._config(cluster, options, node)))
        await cluster.write(node, "config.json", config)

    def _config(self, cluster: Cluster, everywhere: Options, node: str) -> dict[str, Any]:
        options = everywhere.home(node)
        server = node in options.nodes[: options.servers]
        settings = dict(options.extra or {})
        expect = settings.pop("bootstrap_expect", options.servers)
        if expect == "majority":
            expect = options.servers // 2 + 1
        return {
            "node_name": self._name(node),
            **({"node_id": self._impostors[node]} if node in self._impostors else {}),
            "server": server,
            "datacenter": everywhere.datacenter(node),
            **({"bootstrap_expect": int(expect)} if server else {}),
            "bind_addr": cluster.address(node),
            "client_addr": "0.0.0.0",
            # No workload asks for names.
            "ports": {"dns": -1, "serf_wan": 8302 if everywhere.datacenters > 1 else -1},
            "data_dir": f"{cluster.home(node)}/data",
            "retry_join": [cluster.address(name) for name in options.nodes if name != node],
            "retry_interval": f"{RETRY_INTERVAL}s",
            "log_level": "info",
            "performance": {"raft_multiplier": 1},
            "autopilot": {"server_stabilization_time": "1s"},
            "session_ttl_min": "1s",
            "limits": {"http_max_conns_per_client": 0},  # all of the harness's clients have one address
            **_settings(settings),
            **({"services": [self._defined(node)]} if node in self._reloads else {}),
            "gossip_lan": _gossip(PROBE_INTERVAL, PROBE_TIMEOUT),
            **(self._wan(cluster, everywhere, node) if server and everywhere.datacenters > 1 else {}),
        }

    def _wan(self, cluster: Cluster, everywhere: Options, node: str) -> dict[str, Any]:
        """One address of each other datacenter is enough."""
        others = [one for one in everywhere.apart() if node not in one.nodes]
        there_and_back = 2 * everywhere.wan_latency / 1000
        return {
            "retry_join_wan": [cluster.address(one.nodes[0]) for one in others],
            "retry_interval_wan": f"{RETRY_INTERVAL}s",
            "gossip_wan": _gossip(WAN_PROBE_INTERVAL + there_and_back, WAN_PROBE_TIMEOUT + there_and_back),
        }

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        clients = {node: HttpClient(cluster, node, HTTP_PORT) for node in options.nodes}

        async def not_ready(node: str) -> str:
            why = await self._not_ready(clients[node], options.home(node))
            why = why or await self._unacquainted(clients[node], options)
            if not why:
                await clients[node].close()
            return why

        try:
            await await_nodes(cluster, timeout, not_ready)
        finally:
            await asyncio.gather(*(client.close() for client in clients.values()))

    async def _not_ready(self, client: HttpClient, options: Options) -> str:
        """What keeps the node from seeing every member alive, knowing the leader and serving; or nothing."""
        try:
            members = self._members(await client.request("GET", "/v1/agent/members"))
            alive = sum(status == "alive" for status in members.values())
            if alive < len(options.nodes):
                return f"it sees {alive} of {len(options.nodes)} members alive"
            peers = msgspec.json.decode((await client.request("GET", "/v1/status/peers")).body)
            if len(peers) < options.servers:
                return f"it knows {len(peers)} of {options.servers} Raft peers"
            answer = await client.request("GET", "/v1/kv/ready?consistent")
            return "" if answer.status in (200, 404) else answer.text()
        except msgspec.DecodeError as error:
            return str(error)

    async def _unacquainted(self, client: HttpClient, options: Options) -> str:
        """What keeps the node from having every datacenter asked; or nothing."""
        for number in range(1, options.datacenters + 1) if options.datacenters > 1 else ():
            answer = await client.request("GET", f"/v1/kv/ready?consistent&dc=dc{number}")
            if answer.status not in (200, 404):
                return f"dc{number}: {answer.text()}"
        return ""

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether every node has every datacenter asked again."""
        nodes = options.nodes if options.datacenters > 1 else ()
        clients = [HttpClient(cluster, node, HTTP_PORT) for node in nodes]
        try:
            return not any(await asyncio.gather(*(self._unacquainted(one, options) for one in clients)))
        finally:
            await asyncio.gather(*(client.close() for client in clients))

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        async def ask(node: str) -> str | None:
            client = HttpClient(cluster, node, HTTP_PORT)
            try:
                async with asyncio.timeout(1):
                    answer = await client.request("GET", "/v1/status/leader")
                address = msgspec.json.decode(answer.body, type=str).rpartition(":")[0]
                return next((n for n in options.nodes if cluster.address(n) == address), None)
            except (Refused, Indeterminate, TimeoutError, msgspec.DecodeError):
                return None
            finally:
                await client.close()

        servers = [node for node in options.nodes[: options.servers] if cluster.running(node)]
        answers = [node for node in await asyncio.gather(*map(ask, servers)) if node is not None]
        return max(answers, key=answers.count) if answers else None

    # --- Operated

    operations = ("reload",)

    async def operate(self, cluster: Cluster, options: Options, node: str, operation: str) -> None:
        """Each time the node's files define another version of a service. What programs have registered is
        to stay."""
        self._reloads[node] = self._reloads.get(node, 0) + 1
        await self._write_config(cluster, options, node)
        client = HttpClient(cluster, node, HTTP_PORT)
        try:
            async with asyncio.timeout(2):
                checked(await client.request("PUT", "/v1/agent/reload"))
        finally:
            await client.close()

    def _defined(self, node: str) -> Mapping[str, Any]:
        return {"name": "reloaded", "meta": {"times": str(self._reloads[node])}}

    # --- Renamable

    def _name(self, node: str) -> str:
        return self._names.get(node, node)

    def rename(self, node: str) -> None:
        name, _, number = self._name(node).partition("-")
        self._names[node] = f"{name}-{int(number or 0) + 1}"

    def exchange(self, node: str, other: str) -> None:
        self._names[node], self._names[other] = self._name(other), self._name(node)

    async def impersonate(self, cluster: Cluster, options: Options, node: str, other: str) -> None:
        known = (await self._ids(cluster, other)).get(self._name(other))
        if known is None:
            raise Refused(f"{other} does not know itself")
        self._impostors[node] = known
        await cluster.wipe(node)

    async def forget(self, cluster: Cluster, options: Options, node: str) -> None:
        self._impostors.pop(node, None)
        await cluster.wipe(node)  # the others forget a dead server once a new one votes in its place

    async def is_whole(self, cluster: Cluster, options: Options) -> bool:
        path = "/v1/operator/raft/configuration"
        answer = await self._ask_any(cluster, options, "GET", path)
        voters = {peer["ID"] for peer in msgspec.json.decode(answer.body)["Servers"] if peer["Voter"]}
        # The others may take a new server for the one that was at its address.
        servers = options.nodes[: options.servers]
        ids = await asyncio.gather(*(self._ids(cluster, node) for node in servers))
        return all(set(known.values()) >= voters for known in ids) and voters == {
            known.get(self._name(node), "") for node, known in zip(servers, ids, strict=True)
        }

    async def _ids(self, cluster: Cluster, node: str) -> Mapping[str, str]:
        """Of all who live, by the node's word and by their names."""
        client = HttpClient(cluster, node, HTTP_PORT)
        try:
            async with asyncio.timeout(2):
                answer = checked(await client.request("GET", "/v1/agent/members"))
        finally:
            await client.close()
        members = msgspec.json.decode(answer.body)
        alive = (member for member in members if _STATUS.get(member["Status"]) == "alive")
        return {member["Name"]: member["Tags"]["id"] for member in alive}

    async def hand_over(self, cluster: Cluster, options: Options, node: str) -> bool:
        answer = await self._ask_any(cluster, options, "GET", "/v1/operator/raft/configuration")
        peers = {peer["Node"]: peer["ID"] for peer in msgspec.json.decode(answer.body)["Servers"]}
        path = f"/v1/operator/raft/transfer-leader?id={peers.get(self._name(node), node)}"
        answer = await self._ask_any(cluster, options, "PUT", path)
        return bool(msgspec.json.decode(answer.body)["Success"])

    async def _ask_any(self, cluster: Cluster, options: Options, method: str, path: str) -> Answer:
        """Whichever server runs. Refused if none does."""
        for node in options.nodes[: options.servers]:
            if cluster.running(node):
                client = HttpClient(cluster, node, HTTP_PORT)
                try:
                    async with asyncio.timeout(2):
                        return checked(await client.request(method, path))
                finally:
                    await client.close()
        raise Refused("no server runs")

    async def kv(self, cluster: Cluster, options: Options, node: str) -> KV:
        client = FederatedClient if options.datacenters > 1 else HttpClient
        return ConsulKV(client(cluster, node, HTTP_PORT), options.reads, self._name)

    def replicas(self, options: Options) -> Sequence[str]:
        return options.nodes[: options.servers]

    async def copy(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, Versioned]:
        client = HttpClient(cluster, node, HTTP_PORT)
        try:
            answer = await client.request("GET", "/v1/kv/?recurse&stale")
        finally:
            await client.close()
        if answer.status == 404:
            return {}
        entries = msgspec.json.decode(checked(answer).body, type=list[dict[str, Any]])
        # Flags are nobody's in these workloads: where a node has some, they are part of what differs.
        values = [legible(entry["Value"]) for entry in entries]
        return {
            entry["Key"]: Versioned(
                [value, flags] if (flags := entry["Flags"]) else value, entry["ModifyIndex"]
            )
            for entry, value in zip(entries, values, strict=True)
        }

    async def members(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        client = HttpClient(cluster, node, HTTP_PORT)
        try:
            return self._members(await client.request("GET", "/v1/agent/members"))
        finally:
            await client.close()

    def _members(self, answer: Answer) -> dict[str, str]:
        """By node, whatever it was called before."""
        members = msgspec.json.decode(checked(answer).body, type=list[dict[str, Any]])
        nodes = {name: node for node, name in self._names.items()}
        return {
            nodes.get(member["Name"], member["Name"]): _STATUS.get(member["Status"], "unknown")
            for member in members
            if member["Name"] in nodes or member["Name"] not in self._names
        }

    def membership_bounds(self, options: Options) -> MembershipBounds:
        """The protocol's worst cases, for datagrams that are not lost.

        Detection: each live member probes every other within 2(n-1)-1 probe intervals (round robin over a
        list that is shuffled at each wrap: SWIM, section 4.3); an agent that hears from nobody stretches each
        of these as far as the awareness score goes (Lifeguard); and nobody may confirm its suspicion
        (memberlist, suspicion.go).
        Convergence: who has lost as many members as it has, or more, tries one of them at a time, again and
        again (serf.go, reconnect), and each once before any comes again (`Serf._reconnect_tick`); an attempt
        on one that is silent ends at the time-out, as does the one that the heal finds under way. Over one
        that succeeds each side learns that it is thought dead, suspects, is refuted, and whoever missed it
        hears at a push/pull.
        """
        n = len(options.nodes) // options.datacenters
        probing, suspicion = detection(n)
        # Nemeses cut and kill servers, and a client agent at most.
        attempts = _attempts(min(n, options.servers + 1))
        reconnecting = attempts * (STREAM_TIMEOUT + RECONNECT_INTERVAL)
        detect = probing + suspicion + SLACK
        converge = reconnecting + suspicion + PUSH_PULL_INTERVAL + SLACK
        return MembershipBounds(
            detect=detect,
            converge=converge,
            formula=(
                f"detect = probing {probing:g} s + longest suspicion {suspicion:g} s + {SLACK:g} s, "
                f"converge = {attempts} attempts to reconnect {reconnecting:g} s + longest suspicion "
                f"+ push/pull interval {PUSH_PULL_INTERVAL:g} s + {SLACK:g} s"
            ),
            # An event that all its copies missed comes with an exchange of states, or with the next one's.
            spread=2 * PUSH_PULL_INTERVAL + SLACK,
            # The leader has to be there, and to know who lives; then agents tell it what they have.
            discover=max(detect, converge, LEADERLESS) + SYNC_INTERVAL + SLACK,
        )

    def recovery_bound(self, options: Options) -> float:
        if options.datacenters == 1:
            return LEADERLESS
        # Servers that lost each other try one at a time, and know within a push/pull that all are back.
        attempts = _attempts(options.datacenters * options.servers)
        return LEADERLESS + attempts * (STREAM_TIMEOUT + RECONNECT_INTERVAL) + PUSH_PULL_INTERVAL


def detection(members: int) -> tuple[float, float]:
    """How many seconds it may take until a member is probed, and then for how long it is suspected."""
    suspicion = SUSPICION_MULT * max(1.0, math.log10(members)) * PROBE_INTERVAL * SUSPICION_MAX_TIMEOUT_MULT
    return (2 * (members - 1) - 1) * AWARENESS_MAX * PROBE_INTERVAL, suspicion


def _attempts(members: int) -> int:
    """How many attempts to reconnect may be needed, one after the other, until all that live are together.

    With `dead` of them dead, each part of the living reaches another one by its attempt number dead + 1, so
    that there are at most half as many parts then; and there may have been as many parts as living members.
    """
    return (
        max((dead + 1) * int(math.log2(members - dead)) for dead in range(members - 1)) if members > 1 else 1
    )


def _gossip(probe_interval: float, probe_timeout: float) -> dict[str, Any]:
    return {
        "probe_interval": f"{probe_interval}s",
        "probe_timeout": f"{probe_timeout}s",
        "gossip_interval": f"{GOSSIP_INTERVAL}s",
        "suspicion_mult": SUSPICION_MULT,
        "push_pull_interval": f"{PUSH_PULL_INTERVAL}s",
        "reconnect_interval": f"{RECONNECT_INTERVAL}s",
        "dead_node_reclaim_time": f"{DEAD_NODE_RECLAIM_TIME}s",
        "tcp_timeout": f"{STREAM_TIMEOUT}s",
    }


def _settings(extra: Mapping[str, str]) -> dict[str, Any]:
    """`--setting=NAME=VALUE` as keys of the configuration file: numbers and booleans as JSON has them."""

    def value(text: str) -> Any:
        try:
            return msgspec.json.decode(text)
        except msgspec.DecodeError:
            return text

    return {name: value(text) for name, text in extra.items()}
