"""The flags, configuration keys, routes and metrics of release ba1630d still work."""

import json
from functools import reduce

import pytest

from splitbrain.impl.settings.load import load_agent_config
from tests.support.addresses import subnet
from tests.support.processes import Process, await_true
from tests.support.proconsul_releases import config_flag, send

SECOND_NS = 1_000_000_000
NODE_ID = "00000000-0000-4000-8000-000000000007"

SETTINGS = [
    # The flag, if there is one; the key; the value; the field of AgentConfig; the field's value.
    ("bootstrap", "bootstrap", True, "bootstrap_expect", 1),
    ("bootstrap-expect", "bootstrap_expect", 3, "bootstrap_expect", 3),
    ("dev", "dev", True, "dev", True),
    ("server", "server", True, "server", True),
    ("bind", "bind_addr", "127.0.0.7", "bind_addr", "127.0.0.7"),
    ("advertise", "advertise_addr", "127.0.0.7", "advertise_addr", "127.0.0.7"),
    ("client", "client_addr", "127.0.0.7", "http.addresses", ("127.0.0.7",)),
    ("data-dir", "data_dir", "elsewhere", "data_dir.name", "elsewhere"),
    ("node", "node_name", "n7", "node_name", "n7"),
    ("node-id", "node_id", NODE_ID, "node_id", NODE_ID),
    ("datacenter", "datacenter", "East", "datacenter", "east"),
    ("join", "start_join", ["127.0.0.7"], "start_join", ("127.0.0.7",)),
    ("retry-join", "retry_join", ["127.0.0.7:7"], "retry_join", ("127.0.0.7:7",)),
    ("retry-interval", "retry_interval", "7s", "retry_interval_ns", 7 * SECOND_NS),
    ("http-port", "ports.http", 7, "http.port", 7),
    ("server-port", "ports.server", 7, "server_port", 7),
    ("serf-lan-port", "ports.serf_lan", 7, "serf_lan_port", 7),
    ("log-level", "log_level", "TRACE", "log_level", "trace"),
    (None, "addresses.http", "127.0.0.7", "http.addresses", ("127.0.0.7",)),
    (None, "performance.raft_multiplier", 7, "raft_multiplier", 7),
    (None, "performance.rpc_hold_timeout", "9s", "rpc_hold_timeout_ns", 9 * SECOND_NS),
    (None, "raft_snapshot_threshold", 7, "raft_snapshot_threshold", 7),
    (None, "raft_snapshot_interval", "7s", "raft_snapshot_interval_ns", 7 * SECOND_NS),
    (None, "raft_trailing_logs", 0, "raft_trailing_logs", 0),
    (None, "raft_append_entries_max", 7, "raft_append_entries_max", 7),
    (None, "raft_append_in_flight_max", 7, "raft_append_in_flight_max", 7),
    (None, "limits.kv_max_value_size", 7, "kv_max_value_size", 7),
    (None, "limits.txn_max_req_len", 700_000, "txn_max_req_len", 700_000),
    (None, "leave_on_terminate", True, "leave_on_terminate", True),
    (None, "skip_leave_on_interrupt", False, "leave_on_interrupt", True),
    (None, "gossip_lan.probe_interval", "7s", "gossip_lan.probe_interval_ns", 7 * SECOND_NS),
    (None, "gossip_lan.probe_timeout", "7ms", "gossip_lan.probe_timeout_ns", 7_000_000),
    (None, "gossip_lan.gossip_interval", "7s", "gossip_lan.gossip_interval_ns", 7 * SECOND_NS),
    (None, "gossip_lan.push_pull_interval", "7s", "gossip_lan.push_pull_interval_ns", 7 * SECOND_NS),
    (None, "gossip_lan.reconnect_interval", "7s", "gossip_lan.reconnect_interval_ns", 7 * SECOND_NS),
    (None, "gossip_lan.tcp_timeout", "7s", "gossip_lan.stream_timeout_ns", 7 * SECOND_NS),
    (None, "gossip_lan.gossip_nodes", 7, "gossip_lan.gossip_nodes", 7),
    (None, "gossip_lan.suspicion_mult", 7, "gossip_lan.suspicion_multiplier", 7),
    (None, "gossip_lan.retransmit_mult", 7, "gossip_lan.retransmit_multiplier", 7),
]

GAUGES = {
    *("consul.serf.lan.members", "consul.server.isLeader", "consul.kv.keys", "consul.raft.term"),
    *("consul.raft.commitIndex", "consul.raft.appliedIndex", "consul.raft.lastIndex"),
}
COUNTERS = {
    *("consul.rpc.request", "consul.raft.apply", "consul.raft.state.leader", "consul.raft.leader.changes"),
    *("consul.raft.disk.syncs", "consul.raft.messages.sent", "consul.raft.messages.received"),
    "consul.raft.snapshots",
}


@pytest.mark.parametrize(
    ("flag", "key", "value", "field", "expected"), SETTINGS, ids=[s[1] for s in SETTINGS]
)
def test_a_setting_has_its_effect(tmp_path, flag, key, value, field, expected):
    base = {"server": True, "data_dir": "data", "bind_addr": "127.0.0.1"}
    setting = reduce(lambda inner, name: {name: inner}, reversed(key.split(".")), value)
    file = config_flag(tmp_path, base | setting)
    loaded = [load_agent_config([file], {}), load_agent_config([f"-config-dir={tmp_path}"], {})]
    loaded.append(load_agent_config([], {"CONSUL_LOCAL_CONFIG": json.dumps(base | setting)}))
    if flag is not None:
        text = value[0] if isinstance(value, list) else value
        loaded.append(load_agent_config([config_flag(tmp_path, base), f"-{flag}={text}"], {}))
    for config, _ in loaded:
        assert reduce(getattr, field.split("."), config) == expected


def test_two_servers_on_one_address_answer_every_route_and_report_every_metric(tmp_path):
    host = f"{subnet()}.1"
    first = Process(tmp_path / "first", host, ["-server", "-bootstrap"])
    second = None

    def get(path):
        return json.loads(send(first, "GET", path))

    def members():
        return {member["Name"]: member["Status"] for member in get("/v1/agent/members")}

    try:
        first.await_serving(60)
        send(first, "PUT", "/v1/kv/a", b"1")
        send(first, "PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": "b", "Value": ""}}])
        assert get("/v1/status/leader") in get("/v1/status/peers")

        ports = ["-http-port=8510", "-server-port=8310", "-serf-lan-port=8311"]
        second = Process(tmp_path / "second", host, ["-server", *ports])
        await_true(lambda: "started" in second.log or second.process.poll(), "the second starts", 60)
        assert "no WAN pool" in second.log
        send(first, "PUT", f"/v1/agent/join/{host}:8311")
        assert members() == {"first": 1, "second": 1}

        assert get("/v1/agent/host")["Host"]["hostname"] == "first"
        assert get("/v1/agent/version")["HumanVersion"]
        assert get("/v1/agent/self")["Stats"]["agent"]["check_monitors"] == "0"

        metrics = get("/v1/agent/metrics")
        gauges = {gauge["Name"]: gauge["Value"] for gauge in metrics["Gauges"]}
        assert gauges.keys() >= GAUGES
        assert {counter["Name"] for counter in metrics["Counters"]} >= COUNTERS
        assert gauges["consul.kv.keys"] == gauges["consul.serf.lan.members"] == 2
        for name in ("applied", "commit", "last"):
            assert gauges[f"consul.raft.{name}Index"] == gauges[f"consul.raft.{name}_index"] > 0
        assert b"\nconsul_kv_keys 2" in send(first, "GET", "/v1/agent/metrics?format=prometheus")

        second.kill()
        send(first, "PUT", "/v1/agent/force-leave/second")
        send(first, "PUT", "/v1/agent/leave")
        assert first.ended(60) == 0
    finally:
        for agent in filter(None, (first, second)):
            agent.kill()
