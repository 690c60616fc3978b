"""The adapter for HashiCorp's Consul: proconsul's adapter, without the settings that Consul lacks.

It runs `consul` from PATH, or `--agent=/path/to/consul`. A setting is a key of the configuration file, or:

    setup_files=protected   or exposed: whether power cuts can damage `node-id` and `server_metadata.json`,
                            which Consul never syncs
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import msgspec

from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import MembershipBounds, Options, Promise
from splitbrain.harness.systems.consul.search import SEARCH_SPACE
from splitbrain.harness.systems.consul_api import promises as consul_promises
from splitbrain.harness.systems.consul_api.availability import build_availability_promise
from splitbrain.harness.systems.consul_api.client import ConsulKV
from splitbrain.harness.systems.consul_api.features import HTTP_PORT
from splitbrain.harness.systems.consul_api.timing import (
    PROBE_INTERVAL,
    SLACK,
    compute_max_leaderless_seconds,
    compute_pool_bounds,
    compute_wan_bounds,
)
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.http import request_once
from splitbrain.harness.systems.support.majorities import has_known_timing
from splitbrain.harness.systems.support.settings import find_setting_value_error, read_program_version
from splitbrain.harness.worlds import Cluster

_GOSSIP_KEYS = ("probe_interval", "probe_timeout", "gossip_interval", "suspicion_mult")
"""The gossip parameters that Consul lets users set. The others keep Serf's defaults."""
PUSH_PULL_INTERVAL = 30.0
RECONNECT_INTERVAL = 30.0
TCP_TIMEOUT = 10.0
WAN_PUSH_PULL_INTERVAL = 60.0
WAN_TCP_TIMEOUT = 30.0
DEAD_NODE_RECLAIM_TIME = 30.0
"""Seconds for which gossip refuses a new address for a dead member (agent/consul/config.go)."""
RAFT_TRANSPORT_TIMEOUT = 10.0
"""Seconds for which a server waits on a connection to a lost one (agent/consul/server.go)."""
SYNC_INTERVAL = 120.0
"""Seconds until an agent repairs a failed sync with the catalog: the anti-entropy interval of a minute, and a
random stagger of as much again (agent/ae/ae.go)."""

_CHOICES = {"setup_files": ("protected", "exposed")}
_START_PROTECTED = """rm -f data/server_metadata.json
if [ ! -e data/node-id ]; then
    cat /proc/sys/kernel/random/uuid > data/new-id && sync data/new-id && mv data/new-id data/node-id
fi
sync data
exec "$@\""""
"""Keeps an early power cut from stopping the agent for good (docs/found/consul-empty-files.md).

The ID stays in `data`, because it must move and vanish with the disk. The metadata is rewritten in place at
every start, so no earlier sync can protect it. It serves only to keep out a server that was down for a week.
"""

_LIMITS = "https://developer.hashicorp.com/consul/api-docs/features/consistency"

KNOWN: Sequence[KnownResult] = (
    KnownResult(
        "Consistent reads and all writes are linearizable",
        "--workload=register --reads=consistent --nemesis=partition --nodes=5 --time-limit=30",
        "valid",
        _LIMITS,
    ),
    KnownResult(
        "Stale reads return old values during a partition",
        "--workload=register --reads=stale --nemesis=partition --nodes=5 --time-limit=30",
        "allowed",
        _LIMITS,
    ),
    KnownResult(
        "A lock has two holders while one of them is paused",
        "--workload=mutex --nemesis=pause --nodes=3 --time-limit=30",
        "allowed",
        "https://developer.hashicorp.com/consul/docs/dynamic-app-config/sessions",
    ),
    KnownResult(
        "A semaphore admits no more holders than its limit",
        "--workload=semaphore --nemesis=partition --nodes=3 --time-limit=20",
        "valid",
        "Consul documentation, Distributed Semaphore",
    ),
)


class _HashiCorpConsulKV(ConsulKV):
    """A client for HashiCorp's Consul, as opposed to proconsul. It relies only on behaviour that Consul
    guarantees."""

    resends = True

    async def _create_election_session(self, seconds: float) -> str:
        # Consul checks a lock delay before it commits an acquire, and calls the delay "not bulletproof".
        return await self._create_ttl_only_session(seconds, {"LockDelay": "0s"})


class Consul(Proconsul):
    """A cluster of Consul agents, in one or more datacenters."""

    name = "consul"
    packages = ()
    _kv_type = _HashiCorpConsulKV
    search_space = SEARCH_SPACE
    operations = ("reload", "snapshot", "autopilot", "agent-token", "key-rotation")

    def promises(self, options: Options) -> Mapping[str, Promise]:
        return consul_promises.build_consul_promises(options, self._get_gossip_bounds_if_known(options))

    def find_setup_problem(self, options: Options) -> str | None:
        if wrong := super().find_setup_problem(options) or find_setting_value_error(options, _CHOICES):
            return wrong
        version = partial(read_program_version, *options.agent or ["consul"], "version", prefix="Consul v")
        if "raft_logstore" in (options.extra or {}) and () < version() < (1, 15):
            return "--setting=raft_logstore needs Consul 1.15"
        return (
            None
            if options.agent
            else describe_missing_dependency({"consul": "consul, from HashiCorp's repository"}, {})
        )

    def draw_random_settings(self, random: Random) -> Mapping[str, str]:
        own = ("raft_append_entries_max", "raft_append_in_flight_max", "bootstrap_expect", "test_sizes")
        return {
            name: value for name, value in super().draw_random_settings(random).items() if name not in own
        }

    def list_deliberate_bugs(self) -> Mapping[str, str]:
        return {}

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("raft/raft.db", "raft/wal/*.wal") if record == "log" else ("**",)

    def _build_agent_command(self, cluster: Cluster, options: Options, node: str) -> Sequence[str]:
        return ["consul"]

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        if (options.extra or {}).get("setup_files", "").lower() != "exposed":
            program = options.agent or self._build_agent_command(cluster, options, node)
            options = replace(options, agent=("sh", "-c", _START_PROTECTED, "sh", *program))
        await super().start(cluster, options, node)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        response = await request_once(cluster, options.nodes[0], HTTP_PORT, "/v1/agent/self")
        return str(msgspec.json.decode(response.body)["Config"]["Version"])

    def _build_config(self, cluster: Cluster, global_options: Options, node: str) -> dict[str, Any]:
        config = {"disable_update_check": True, **super()._build_config(cluster, global_options, node)}
        return {key: value for key, value in config.items() if key not in _CHOICES}

    def _build_gossip_config(self, probe_interval: float, probe_timeout: float) -> dict[str, Any]:
        pool = super()._build_gossip_config(probe_interval, probe_timeout)
        return {key: pool[key] for key in _GOSSIP_KEYS}

    def membership_bounds(self, options: Options) -> MembershipBounds:
        """Return how long Consul's gossip may take to detect a failure and to converge after a heal.

        Detection takes as long as in proconsul. Convergence depends on Serf's default interval for
        reconnecting.
        """
        members = len(options.nodes) // options.datacenters
        lan = compute_pool_bounds(
            members, PROBE_INTERVAL, RECONNECT_INTERVAL + TCP_TIMEOUT, PUSH_PULL_INTERVAL
        )
        return replace(
            lan,
            wan=compute_wan_bounds(options, RECONNECT_INTERVAL + WAN_TCP_TIMEOUT, WAN_PUSH_PULL_INTERVAL),
            spread=2 * PUSH_PULL_INTERVAL + SLACK,
            discover=max(lan.detect, lan.converge, compute_max_leaderless_seconds(options))
            + SYNC_INTERVAL
            + SLACK,
        )

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        if not has_known_timing(self, Consul, options, workload):
            return None
        gossip = self._get_gossip_bounds_if_known(options)
        return build_availability_promise(
            options, gossip, removes_servers=True, hold_seconds=RAFT_TRANSPORT_TIMEOUT
        )

    def get_max_recovery_seconds(self, options: Options) -> float:
        """Return how many seconds Consul may take to recover, either from a partition or from a change of a
        server's address, whichever takes longer.

        A server whose address has changed is first declared dead at its old address. The other members accept
        the new address at the first gossip state exchange (push/pull) after `DEAD_NODE_RECLAIM_TIME`. Until
        then, they cannot forward requests to that server if it is the leader.
        """
        after_move = self.membership_bounds(options).detect + DEAD_NODE_RECLAIM_TIME + PUSH_PULL_INTERVAL
        return max(compute_max_leaderless_seconds(options) + RECONNECT_INTERVAL, after_move)
