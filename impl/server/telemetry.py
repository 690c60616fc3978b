"""An agent's statistics and metrics, under Consul's names. A client agent has no `driver`."""

from __future__ import annotations

from splitbrain.impl.features.catalog import NODES
from splitbrain.impl.features.kv import PAIRS
from splitbrain.impl.features.operator import assess_server_health, compute_failure_tolerance
from splitbrain.impl.features.usage import count_usage
from splitbrain.impl.http.backend import Agent
from splitbrain.impl.raft import Role
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.routing import Router
from splitbrain.impl.server.servers import RPC_VERSION
from splitbrain.impl.version import VERSION

GAUGE_ALIASES = {
    "consul.kv.keys": "consul.state.kv_entries",
    "consul.raft.appliedIndex": "consul.raft.applied_index",
    "consul.raft.commitIndex": "consul.raft.commit_index",
    "consul.raft.lastIndex": "consul.raft.last_index",
}
"""The names that release ba1630d gave these gauges. Dashboards and alerts depend on them."""


def collect_stats(agent: Agent, router: Router, driver: Driver | None) -> dict[str, dict[str, str]]:
    """Return the agent's statistics in groups, as in Consul's `/v1/agent/self`."""
    groups = {
        "agent": {
            "check_monitors": str(sum(check.type == "script" for check in agent.local.checks.values())),
            "checks": str(len(agent.local.checks)),
            "services": str(len(agent.local.services)),
        },
        "build": {"prerelease": "", "revision": "", "version": VERSION, "rpc_protocol": str(RPC_VERSION)},
        "consul": {"server": str(agent.config.server).lower(), "known_datacenters": "1"},
        "serf_lan": {"members": str(len(agent.list_members()))},
    }
    if agent.wan is not None:
        groups["consul"]["known_datacenters"] = str(1 + len(router.list_other_datacenters()))
        groups["serf_wan"] = {"members": str(len(agent.wan.list_members()))}
    if driver is not None:
        core = driver.core
        leader = None if core.leader is None else router.find_server_address(core.leader)
        groups["consul"] |= {
            "leader": str(core.role is Role.LEADER).lower(),
            "leader_addr": "" if leader is None else f"{leader[0]}:{leader[1]}",
        }
        groups["raft"] = {
            "state": core.role.value.capitalize(),
            "term": str(core.term),
            "last_log_index": str(core.last_index),
            "commit_index": str(core.commit_index),
            "applied_index": str(core.applied_index),
            "num_peers": str(max(0, len(core.configuration.voters) - 1)),
            "last_snapshot_index": str(core.get_snapshot_index()),
        }
    return groups


def collect_gauges(agent: Agent, router: Router, driver: Driver | None) -> dict[str, float]:
    """Return the current value of each gauge, under Consul's name where there is one."""
    roles = [member.tags.get("role") for member in agent.list_members() if member.status == "alive"]
    gauges = {
        "consul.members.clients": float(roles.count("node")),
        "consul.members.servers": float(roles.count("consul")),
        "consul.serf.lan.members": float(len(agent.list_members())),
    }
    if agent.tls.expires is not None:
        gauges["consul.agent.tls.cert.expiry"] = agent.tls.expires - router.wall_ns() / 1e9
    if driver is not None:
        core, store = driver.core, driver.machine.store
        leads = core.role is Role.LEADER
        counted = count_usage(store)
        gauges |= {
            "consul.raft.term": float(core.term),
            "consul.raft.commit_index": float(core.commit_index),
            "consul.raft.applied_index": float(core.applied_index),
            "consul.raft.last_index": float(core.last_index),
            "consul.server.isLeader": float(leads),
            "consul.state.nodes": float(len(store[NODES])),
            "consul.state.services": float(counted.services),
            "consul.state.service_instances": float(counted.service_instances),
            "consul.state.billable_service_instances": float(counted.billable_service_instances),
            "consul.state.kv_entries": float(len(store[PAIRS])),
            "consul.session_ttl.active": float(len(driver.session_renewals)),
        }
        if leads:
            servers = assess_server_health(router)
            gauges["consul.raft.leader.lastContact"] = (
                max((one.silent_ns for one in servers), default=0) / 1e6
            )
            gauges["consul.autopilot.healthy"] = float(all(one.healthy for one in servers))
            gauges["consul.autopilot.failure_tolerance"] = float(compute_failure_tolerance(servers))
    return gauges | {alias: gauges[name] for alias, name in GAUGE_ALIASES.items() if name in gauges}


def collect_counters(router: Router, driver: Driver | None) -> dict[str, int]:
    """Return the value of each counter since the agent started."""
    counters = {"consul.rpc.request": router.requests}
    if driver is not None:
        counts = driver.counts
        counters |= {
            "consul.raft.apply": counts.proposals,
            "consul.raft.state.candidate": counts.elections,
            "consul.raft.state.leader": counts.elections_won,
            "consul.raft.leader.changes": counts.leader_changes,
            "consul.raft.disk.syncs": counts.syncs,
            "consul.raft.messages.sent": counts.messages_sent,
            "consul.raft.messages.received": counts.messages_received,
            "consul.raft.snapshots": counts.snapshots,
        }
    return counters
