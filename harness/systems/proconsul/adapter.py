"""The adapter for proconsul, the reference system, over Consul's HTTP API.

It uses only the API and the command line, so Consul's adapter inherits from it. The promises of
both are in `consul_api.promises`.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from splitbrain import ROOT
from splitbrain.harness.history import VersionedValue
from splitbrain.harness.records import raft_logs
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.support.import_path import is_found_by_environment
from splitbrain.harness.systems import MembershipBounds, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.consul_api import promises as consul_promises
from splitbrain.harness.systems.consul_api import resizing, timing
from splitbrain.harness.systems.consul_api.availability import build_availability_promise
from splitbrain.harness.systems.consul_api.client import (
    DATACENTERS_MAX,
    MEMBER_STATUSES,
    ConsulKV,
    check_response,
)
from splitbrain.harness.systems.consul_api.features import (
    FEATURE_OF_OPERATION,
    FEATURE_SETS,
    FEATURES,
    HTTP_PORT,
    RECOVERY_TOKEN,
    add_features,
    build_feature_config,
    decode_settings,
    find_features_error,
    get_config_style,
    get_features,
)
from splitbrain.harness.systems.consul_api.files import AgentFiles
from splitbrain.harness.systems.consul_api.fixtures import add_fixtures
from splitbrain.harness.systems.consul_api.http import call_agent, open_agent_client
from splitbrain.harness.systems.consul_api.operator import Operator
from splitbrain.harness.systems.consul_api.syntax import draw_address_template, format_interfaces
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.proconsul.joining import (
    JOIN_KEYS,
    JOIN_MODES,
    find_join_error,
    is_joined_once,
    join_agents,
    remove_retry_join,
)
from splitbrain.harness.systems.proconsul.search import SEARCH_SPACE, draw_settings
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse, request_once
from splitbrain.harness.systems.support.keys import decode_base64_value
from splitbrain.harness.systems.support.majorities import has_known_timing
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import require_fresh_reads_of_lone_server
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster

_OPERATOR_PROMISES = {
    "security": "No agent accepts plaintext, an invalid certificate, or a key that all agents have removed.",
    "snapshot": "A snapshot has all acknowledged writes, and a restore atomically brings back its state.",
    "configuration": "A reload applies a valid configuration, and refuses a broken one as a whole.",
}

LOG_PATTERNS = raft_logs.CONSUL_STYLE


class Proconsul(System):
    """The adapter for a cluster of proconsul agents.

    The first `servers` nodes of each datacenter are servers, and the rest are client agents. Subclass it to
    test another program with Consul's API and configuration file.
    """

    name = "proconsul"
    leadership = Leadership(has_client_agents=True)
    log_patterns: LogPatterns | None = LOG_PATTERNS
    ports: Sequence[int] = (HTTP_PORT,)
    settings = None
    """Any key of the agent's configuration file."""
    choices: Mapping[str, Sequence[str]] = {"features": FEATURE_SETS, "join": JOIN_MODES}
    datacenters_max = DATACENTERS_MAX
    search_space = SEARCH_SPACE
    _kv_type = ConsulKV
    packages: tuple[str, ...] = (
        *("httptools", "msgpack", "msgspec", "sortedcontainers", "uvloop"),
        *("cryptography", "dns", "re2"),  # imported on first use
    )

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        """The current names of the nodes that were renamed."""
        self._impostors: dict[str, str] = {}
        """The ID that each cloned node has taken from another node."""
        self._reloads: dict[str, int] = {}
        self._gossip_keys: dict[str, int] = {}
        """The cluster's key when each node was last wiped. Its keyring file must override that key later."""
        self._needs_retry_join: set[str] = set()
        """The nodes that cannot rely on remembered members, even with `join=once`."""
        self._added: set[str] = set()
        """The servers that were added to a running cluster. They must not form one of their own."""
        self._agent_files = AgentFiles()
        self._maintenance = Operator()

    def get_agent_files(self) -> AgentFiles:
        """Return the writer of the agents' configuration files."""
        return self._agent_files

    def get_maintenance_operator(self) -> Operator:
        """Return the object that performs maintenance operations, and tracks the rotation of keys."""
        return self._maintenance

    def promises(self, options: Options) -> Mapping[str, Promise]:
        multiplier = (
            timing.RAFT_MULTIPLIER_MAX if options.adopted else timing.get_max_raft_multiplier(options)
        )
        own = (
            {}
            if options.adopted or options.datacenters > 1 or not self._runs_proconsul(options)
            else _OPERATOR_PROMISES
        )
        promises = consul_promises.build_proconsul_promises(
            options, self._get_gossip_bounds_if_known(options), timing.LEASE * multiplier + timing.SLACK
        )
        if self._runs_proconsul(options) and not (options.agent or options.upgrade_to):
            # Consul, like earlier releases, answers a stale read while it still applies its log.
            promises = require_fresh_reads_of_lone_server(promises, options)
        if "leases" in promises and type(self) is Proconsul and not options.adopted:
            promises["leases"] = consul_promises.AGENT_LEASES
        return promises | {name: Promise(text, consul_promises.MANUAL) for name, text in own.items()}

    def _runs_proconsul(self, options: Options) -> bool:
        """Return False for a subclass that has its own name and may start another program."""
        methods = ("start", "_build_agent_command")
        inherits_start = all(getattr(type(self), one) is getattr(Proconsul, one) for one in methods)
        return self.name == Proconsul.name or (inherits_start and not options.agent)

    def explain_fixed_address(self, options: Options, node: str) -> str | None:
        """Return None for proconsul's own agents, which learn new addresses by gossip."""
        if options.adopted or not self._runs_proconsul(options):
            return "the other agents may know it only by its address"
        if is_joined_once(options) and node == options.restrict_to_datacenter_of(node).nodes[0]:
            return "with join=once, agents that move together find each other only through it"
        return None

    def add_required_settings(
        self, settings: Mapping[str, str], features: Collection[str], operations: Collection[str]
    ) -> Mapping[str, str]:
        """Turn on the features that the workload and the named maintenance operations need."""
        needed = {*features, *map(FEATURE_OF_OPERATION.get, operations)}
        known = [one for one in FEATURES if one in needed]
        return add_features(settings, known) if known else settings

    def _get_gossip_bounds_if_known(self, options: Options) -> MembershipBounds | None:
        """Return the time bounds of gossip, or None if they are unknown.

        They are unknown if the user has changed the gossip settings, or if the harness did not start the
        agents.
        """
        tuned = {"gossip_lan", "gossip_wan"} & (options.apply_upgrade().extra or {}).keys()
        return None if options.adopted or tuned else self.membership_bounds(options)

    def find_setup_problem(self, options: Options) -> str | None:
        return find_features_error(options) or find_join_error(options)

    def draw_join_settings(self, options: Options, workload: str, seed: int) -> Mapping[str, str]:
        """Choose `join=once` for the odd seeds of `gossip`. Other programs may not remember their members."""
        is_own = type(self) is Proconsul and not (options.agent or options.upgrade_to or options.adopted)
        is_free = is_own and JOIN_KEYS.isdisjoint(options.extra or {})
        return {"join": "once"} if is_free and workload == "gossip" and seed % 2 else {}

    def draw_random_settings(self, random: Random) -> Mapping[str, str]:
        return draw_settings(random)

    def list_deliberate_bugs(self) -> Mapping[str, str]:
        command = [sys.executable, "-P", "-m", "splitbrain.impl.bugs"]
        listed = subprocess.run(command, capture_output=True, text=True, check=True)
        return dict(line.split(": ", 1) for line in listed.stdout.splitlines())

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("log-*",) if record == "log" else ("**",)

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        self._maintenance.rotation.restarts += 1
        arguments = await self._write_config(cluster, options, node)
        program = options.agent or self._build_agent_command(cluster, options, node)
        environment = {} if options.agent else _build_import_environment()
        if self.has_address_templates(cluster, options, node):
            environment["PROCONSUL_INTERFACES"] = format_interfaces(cluster.address(node))
        await cluster.start(node, [*program, "agent", *arguments], environment)

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        if is_joined_once(options):
            await join_agents(cluster, options)
        if options.upgrade_to and options.apply_upgrade().agent:  # releases before 0.6.0 remember no members
            self._needs_retry_join.update(options.nodes)

    def has_address_templates(self, cluster: Cluster, options: Options, node: str) -> bool:
        """Return whether the node's configuration may use `consul_api.syntax.draw_address_template`."""
        is_wanted = get_config_style(options) > 0 or "overlay" in get_features(options)
        return (
            is_wanted
            and self._runs_proconsul(options)
            and not options.agent
            and cluster.address(node).startswith("10.")
        )

    def _build_agent_command(self, cluster: Cluster, options: Options, node: str) -> Sequence[str]:
        module = ["splitbrain.impl.bugs", options.bug] if options.bug else ["splitbrain.impl"]
        return [*cluster.get_python_command(node), "-m", *module]

    async def _write_config(self, cluster: Cluster, options: Options, node: str) -> list[str]:
        """Write the node's files, and return the agent's arguments. Each reload has a new certificate."""
        config = self._build_config(cluster, options, node)
        if self.has_address_templates(cluster, options, node) and config["bind_addr"] == cluster.address(
            node
        ):
            random = Random(f"{get_config_style(options)}/{node}/address")
            config["bind_addr"] = draw_address_template(cluster.address(node), random)
        return await self._agent_files.write_config(
            cluster, options, node, config, self._reloads.get(node, 0) + 1
        )

    def _build_config(self, cluster: Cluster, global_options: Options, node: str) -> dict[str, Any]:
        options = global_options.restrict_to_datacenter_of(node)
        server = node in options.nodes[: options.servers]
        settings = dict(options.extra or {})
        settings.pop("features", None)
        settings.pop("config_style", None)
        settings.pop("join", None)
        if options.agent or not self._runs_proconsul(options):  # another program would refuse the key
            settings.pop("test_sizes", None)
        expect = settings.pop("bootstrap_expect", options.servers)
        if expect == "majority":
            expect = options.servers // 2 + 1
        config: dict[str, Any] = {
            "node_name": self._get_current_node_name(node),
            **({"node_id": self._impostors[node]} if node in self._impostors else {}),
            "server": server,
            "datacenter": global_options.get_datacenter_of(node),
            **({"bootstrap_expect": int(expect)} if server and node not in self._added else {}),
            "bind_addr": cluster.address(node),
            "client_addr": "0.0.0.0",
            "ports": {"dns": -1, "serf_wan": 8302 if global_options.datacenters > 1 else -1},
            "data_dir": f"{cluster.get_home_directory(node)}/data",
            "retry_join": [cluster.address(name) for name in options.nodes if name != node],
            "retry_interval": f"{timing.RETRY_INTERVAL}s",
            "log_level": "info",
            "performance": {"raft_multiplier": 1},
            "autopilot": {"server_stabilization_time": "1s"},
            "session_ttl_min": "1s",
            "limits": {"http_max_conns_per_client": 0},  # all of the harness's clients have one address
            "gossip_lan": self._build_gossip_config(timing.PROBE_INTERVAL, timing.PROBE_TIMEOUT),
            **(
                self._build_wan_config(cluster, global_options, node)
                if server and global_options.datacenters > 1
                else {}
            ),
        }
        if is_joined_once(options) and node not in self._needs_retry_join:
            config = remove_retry_join(config)
        features = build_feature_config(
            options, cluster.get_home_directory(node), self._gossip_keys.get(node, 0)
        )
        config |= features | {"ports": config["ports"] | features["ports"]}
        config = add_fixtures(config, get_features(options), global_options, node)
        for name, value in decode_settings(settings).items():
            is_merged = name in ("gossip_lan", "gossip_wan", "acl") and isinstance(value, dict)
            config[name] = config.get(name, {}) | value if is_merged else value
        return config | (
            {"services": [self._build_reload_test_service(node)]} if node in self._reloads else {}
        )

    def _build_wan_config(self, cluster: Cluster, global_options: Options, node: str) -> dict[str, Any]:
        """Return a server's configuration for the WAN gossip pool, which it joins through the first server of
        each other datacenter."""
        others = [one for one in global_options.split_by_datacenter() if node not in one.nodes]
        there_and_back = 2 * global_options.wan_latency / 1000
        return {
            "retry_join_wan": [cluster.address(one.nodes[0]) for one in others],
            "retry_interval_wan": f"{timing.RETRY_INTERVAL}s",
            "gossip_wan": self._build_gossip_config(
                timing.WAN_PROBE_INTERVAL + there_and_back, timing.WAN_PROBE_TIMEOUT + there_and_back
            ),
        }

    def _build_gossip_config(self, probe_interval: float, probe_timeout: float) -> dict[str, Any]:
        return {
            "probe_interval": f"{probe_interval}s",
            "probe_timeout": f"{probe_timeout}s",
            "gossip_interval": f"{timing.GOSSIP_INTERVAL}s",
            "suspicion_mult": timing.SUSPICION_MULT,
            "push_pull_interval": f"{timing.PUSH_PULL_INTERVAL}s",
            "reconnect_interval": f"{timing.RECONNECT_INTERVAL}s",
            "dead_node_reclaim_time": f"{timing.DEAD_NODE_RECLAIM_TIME}s",
            "tcp_timeout": f"{timing.STREAM_TIMEOUT}s",
        }

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        clients = {node: HttpClient(cluster, node, HTTP_PORT) for node in options.nodes}

        async def explain_not_ready(node: str) -> str:
            why = await self._explain_not_ready(clients[node], options.restrict_to_datacenter_of(node))
            why = why or await self._explain_unreachable_datacenter(clients[node], options)
            if not why:
                await clients[node].close()
            return why

        try:
            await await_nodes(cluster, timeout, explain_not_ready, nodes=options.nodes)
        finally:
            await asyncio.gather(*(client.close() for client in clients.values()))

    async def _explain_not_ready(self, client: HttpClient, options: Options) -> str:
        """Return why the client's node is not ready, or "" if it is.

        A node is ready when it sees all members alive, knows all Raft peers, and serves a consistent read.
        """
        try:
            members = self._parse_members(await client.request("GET", "/v1/agent/members"))
            alive = sum(status == "alive" for status in members.values())
            if alive < len(options.nodes):
                return f"it sees {alive} of {len(options.nodes)} members alive"
            peers = msgspec.json.decode((await client.request("GET", "/v1/status/peers")).body)
            if len(peers) < options.servers:
                return f"it knows {len(peers)} of {options.servers} Raft peers"
            path = "/v1/kv/ready?consistent"
            answer = await client.request("GET", path)
            return "" if answer.status in (200, 404) else f"GET {path} got {answer.status}: {answer.text()}"
        except msgspec.DecodeError as error:
            return str(error)

    async def _explain_unreachable_datacenter(self, client: HttpClient, options: Options) -> str:
        """Read from every datacenter through `client`, and return an error message for the first read that
        fails.

        Return "" if all reads succeed, or if there is only one datacenter.
        """
        for number in range(1, options.datacenters + 1) if options.datacenters > 1 else ():
            try:
                async with asyncio.timeout(2 + 4 * options.wan_latency / 1000):
                    answer = await client.request("GET", f"/v1/kv/ready?consistent&dc=dc{number}")
            except TimeoutError:
                return f"dc{number}: no response"
            if answer.status not in (200, 404):
                return f"dc{number}: {answer.text()}"
        return ""

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every node can read from every datacenter.

        An interrupted key rotation is finished first, because a node that was wiped during it lacks a key.
        """
        if self._maintenance.rotation.is_switching:
            try:
                await self._maintenance.rotation.rotate(cluster, options, options.nodes[0])
            except (Refused, Indeterminate, OSError) as error:
                why = str(error) or "a request timed out"
                return Unsettled(f"cannot finish the rotation of the gossip key ({why})", options.nodes[0])

        async def explain(node: str) -> str:
            async with use_client(HttpClient(cluster, node, HTTP_PORT)) as client:
                why = await self._explain_unreachable_datacenter(client, options)
            return why and f"cannot read from {why}"

        return await find_unsettled_node(options.nodes if options.datacenters > 1 else (), explain)

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        async def fetch_leader(node: str) -> str | None:
            response = await request_once(cluster, node, HTTP_PORT, "/v1/status/leader", timeout=1)
            address = msgspec.json.decode(response.body, type=str).rpartition(":")[0]
            return next((n for n in options.nodes if cluster.address(n) == address), None)

        servers = filter(cluster.is_process_running, options.nodes[: options.servers])
        named = [*filter(None, (await query_nodes(servers, fetch_leader, msgspec.DecodeError)).values())]
        return max(named, key=named.count, default=None)

    # --- Maintainable

    operations: Sequence[str] = (
        "reload",
        "snapshot",
        "autopilot",
        "remove-peer",
        "force-leave",
        "prune",
        "transfer-leader",
        "join",
        *FEATURE_OF_OPERATION,
    )
    shrinking_operations: Sequence[str] = ("remove-peer", "force-leave", "prune")

    def is_operation_available(self, options: Options, operation: str) -> bool:
        """Return whether the run has the feature that a maintenance operation needs."""
        return FEATURE_OF_OPERATION.get(operation) in (None, *get_features(options))

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        """Perform an operation of `consul_api.operator`, or a reload.

        A reload changes a test service in the node's configuration, and its certificate. Services that were
        registered through the API must survive it.
        """
        if operation != "reload":
            await self._maintenance.perform(cluster, options, node, operation)
            return
        self._reloads[node] = self._reloads.get(node, 0) + 1
        await self._write_config(cluster, options, node)
        await call_agent(cluster, options, node, "PUT", "/v1/agent/reload", token=RECOVERY_TOKEN)

    def _build_reload_test_service(self, node: str) -> Mapping[str, Any]:
        return {"name": "reloaded", "meta": {"times": str(self._reloads[node])}}

    # --- Renamable

    def _get_current_node_name(self, node: str) -> str:
        return self._names.get(node, node)

    def assign_generated_name(self, node: str) -> None:
        name, _, number = self._get_current_node_name(node).partition("-")
        self._names[node] = f"{name}-{int(number or 0) + 1}"

    def record_disk_swap(self, node: str, other: str) -> None:
        self._needs_retry_join.update((node, other))  # each remembers the other at its own new address
        self._names[node], self._names[other] = (
            self._get_current_node_name(other),
            self._get_current_node_name(node),
        )

    async def impersonate(self, cluster: Cluster, options: Options, node: str, other: str) -> None:
        known = (await self._fetch_live_member_ids(cluster, options, other)).get(
            self._get_current_node_name(other)
        )
        if known is None:
            raise Refused(f"{other} does not know itself")
        self._impostors[node] = known
        await self._wipe(cluster, node)

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        self._impostors.pop(node, None)
        # The others forget a dead server once a new one votes in its place.
        await self._wipe(cluster, node)

    async def _wipe(self, cluster: Cluster, node: str) -> None:
        self._needs_retry_join.add(node)
        self._maintenance.record_wipe()
        self._gossip_keys[node] = self._maintenance.rotation.key
        await cluster.wipe(node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        path = "/v1/operator/raft/configuration"
        answer = await self._request_from_any_server(cluster, options, "GET", path)
        voters = {peer["ID"] for peer in msgspec.json.decode(answer.body)["Servers"] if peer["Voter"]}
        # The others may confuse a new server with the one that had its address.
        servers = options.nodes[: options.servers]
        ids = await asyncio.gather(*(self._fetch_live_member_ids(cluster, options, node) for node in servers))
        if not self._maintenance.is_wipe_safe():
            return False
        return all(set(known.values()) >= voters for known in ids) and voters == {
            known.get(self._get_current_node_name(node), "") for node, known in zip(servers, ids, strict=True)
        }

    async def _fetch_live_member_ids(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, str]:
        """Return a mapping from member name to node ID, for the gossip members that `node` considers
        alive."""
        answer = await call_agent(cluster, options, node, "GET", "/v1/agent/members", token=RECOVERY_TOKEN)
        members = msgspec.json.decode(answer.body)
        alive = (member for member in members if MEMBER_STATUSES.get(member["Status"]) == "alive")
        return {member["Name"]: member["Tags"]["id"] for member in alive}

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        answer = await self._request_from_any_server(
            cluster, options, "GET", "/v1/operator/raft/configuration"
        )
        peers = {peer["Node"]: peer["ID"] for peer in msgspec.json.decode(answer.body)["Servers"]}
        path = f"/v1/operator/raft/transfer-leader?id={peers.get(self._get_current_node_name(node), node)}"
        answer = await self._request_from_any_server(cluster, options, "POST", path)
        return bool(msgspec.json.decode(answer.body)["Success"])

    async def _request_from_any_server(
        self, cluster: Cluster, options: Options, method: str, path: str
    ) -> HttpResponse:
        """Send a request to the first running server, and return the response. Raises Refused if no server is
        running."""
        for node in options.nodes[: options.servers]:
            if cluster.is_process_running(node):
                try:
                    return await call_agent(cluster, options, node, method, path)
                except Refused as error:  # a server that is stopping closes its API first
                    if not isinstance(error.__cause__, ConnectionRefusedError):
                        raise
        raise Refused("no server runs")

    # --- Resizable

    async def announce_node(self, cluster: Cluster, options: Options, node: str) -> None:
        if self._maintenance.rotation.is_switching:
            raise Refused("the gossip key is being rotated")
        self._added.add(node)
        self._needs_retry_join.add(node)
        self._gossip_keys[node] = self._maintenance.rotation.key
        await cluster.wipe(node)

    async def admit_node(self, cluster: Cluster, options: Options, node: str) -> None:
        await resizing.confirm_voter(cluster, options, node)

    async def remove_node(self, cluster: Cluster, options: Options, node: str) -> None:
        if not self._maintenance.is_removal_safe():
            raise Refused("a node has just been replaced")
        await resizing.remove_server(cluster, options, node, self._get_current_node_name(node))

    def open_http_client(self, cluster: Cluster, options: Options, node: str) -> HttpClient:
        """Return a client of the node's HTTP API.

        With the feature `acl`, it sends the management token, unless a request has its own `X-Consul-Token`.
        """
        return open_agent_client(cluster, options, node)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        client = open_agent_client(cluster, options, node, route_keys=options.datacenters > 1)
        return self._kv_type(client, options.reads, self._get_current_node_name)

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes[: options.servers]

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        async with use_client(self.open_http_client(cluster, options, node)) as client:
            answer = await client.request("GET", "/v1/kv/?recurse&stale")
        if answer.status == 404:
            return {}
        entries = msgspec.json.decode(check_response(answer).body, type=list[dict[str, Any]])
        # No workload sets flags, so a node that has any must differ from the others.
        values = [decode_base64_value(entry["Value"]) for entry in entries]
        return {
            entry["Key"]: VersionedValue(
                [value, flags] if (flags := entry["Flags"]) else value, entry["ModifyIndex"]
            )
            for entry, value in zip(entries, values, strict=True)
        }

    async def read_member_statuses(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        path = "/v1/agent/members"
        return self._parse_members(
            await call_agent(cluster, options, node, "GET", path, token=RECOVERY_TOKEN, timeout=None)
        )

    async def read_wan_member_statuses(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        """Return this server's view of the WAN pool, in the form of `read_member_statuses`."""
        path = "/v1/agent/members?wan=1"
        answer = await call_agent(cluster, options, node, "GET", path, token=RECOVERY_TOKEN, timeout=None)
        return self._parse_members(answer, wan=True)

    def _parse_members(self, answer: HttpResponse, *, wan: bool = False) -> dict[str, str]:
        """Return each member's status by node, ignoring the former names of renamed nodes."""
        members = msgspec.json.decode(check_response(answer).body, type=list[dict[str, Any]])
        if wan:
            for member in members:
                member["Name"] = member["Name"].removesuffix(f".{member['Tags'].get('dc')}")
        nodes = {name: node for node, name in self._names.items()}
        return {
            nodes.get(member["Name"], member["Name"]): MEMBER_STATUSES.get(member["Status"], "unknown")
            for member in members
            if member["Name"] in nodes or member["Name"] not in self._names
        }

    def membership_bounds(self, options: Options) -> MembershipBounds:
        return timing.compute_membership_bounds(options)

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Promise service without a minority of the servers. A subclass inherits no such promise."""
        if not has_known_timing(self, Proconsul, options, workload):
            return None
        # Autopilot removes a dead server only from an even number of voters.
        may_leave = any(
            (one.extra or {}).get("leave_on_terminate") == "true"
            for one in (options, options.apply_upgrade())
        )
        removes_servers = options.servers % 2 == 0 or may_leave or bool(options.agent or options.spares)
        return build_availability_promise(
            options, self._get_gossip_bounds_if_known(options), removes_servers=removes_servers
        )

    def get_max_recovery_seconds(self, options: Options) -> float:
        return timing.compute_max_recovery_seconds(options)


def _build_import_environment() -> dict[str, str]:
    """Return the variables that make an agent import the copy of splitbrain that this process has imported.

    In a second clone, pytest imports that clone, but the environment's Python finds the first.
    """
    if is_found_by_environment():
        return {}
    return {"PYTHONPATH": os.pathsep.join(filter(None, [str(ROOT), os.environ.get("PYTHONPATH")]))}
