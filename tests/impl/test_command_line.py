"""What an agent is told, and what it says to nonsense: one clear line, and an exit code of its own."""

from __future__ import annotations

import asyncio
import ipaddress
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from splitbrain.impl.config import AgentConfig, BrokenConfig
from splitbrain.impl.gossip import LAN
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.settings.flags import UsageError
from splitbrain.impl.settings.keys import KEYS
from splitbrain.impl.settings.load import _build_config, assign_node_id, load_agent_config

SECOND_NS = 1_000_000_000


def configured(*arguments: str, **environment: str) -> AgentConfig:
    config, warnings = load_agent_config(arguments, environment)
    assert not warnings
    return config


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "splitbrain.impl", *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )


@pytest.mark.parametrize("style", ["-node n7", "-node=n7", "--node n7", "--node=n7"])
def test_flags_are_taken_in_every_style_of_consul(style: str) -> None:
    assert configured("-dev", *style.split(" ")).node_name == "n7"


def test_switches_need_no_value_but_may_have_one() -> None:
    assert configured("-server", "-data-dir=x", "-bind=127.0.0.1").server
    assert not configured("-dev", "-server=false", "-bootstrap=false").server


def test_dev_is_a_server_of_its_own_on_loopback() -> None:
    config = configured("-dev")
    assert (config.server, config.bootstrap_expect, config.bind_addr) == (True, 1, "127.0.0.1")
    assert config.data_dir is None


def test_files_are_merged_in_order_and_flags_win(tmp_path: Path) -> None:
    first, second = tmp_path / "1.json", tmp_path / "2.json"
    first.write_text(
        json.dumps(
            {
                "node_name": "a",
                "retry_join": ["10.0.0.1"],
                "ports": {"http": 1, "server": 2},
                "gossip_lan": {"probe_interval": "300ms", "suspicion_mult": 3},
                "performance": {"raft_multiplier": 3},
                "raft_append_entries_max": 7,
                "raft_append_in_flight_max": 3,
            }
        )
    )
    second.write_text(json.dumps({"node_name": "b", "retry_join": ["10.0.0.2"], "ports": {"http": 3}}))
    config = configured("-dev", f"-config-dir={tmp_path}", "-node=c", "-retry-join=10.0.0.3")
    assert config.node_name == "c"
    assert config.retry_join == ("10.0.0.3", "10.0.0.1", "10.0.0.2")
    assert (config.http.port, config.server_port, config.raft_multiplier) == (3, 2, 3)
    assert config.raft_append_entries_max == 7
    assert config.raft_append_in_flight_max == 3
    assert config.gossip_lan == replace(LAN, probe_interval_ns=300_000_000, suspicion_multiplier=3)


def test_files_define_services_and_checks_one_by_one_or_in_lists(tmp_path: Path) -> None:
    web = {"name": "web", "port": 80, "check": {"id": "up", "tcp": "127.0.0.1:80", "interval": "10s"}}
    (tmp_path / "1.json").write_text(json.dumps({"service": web, "node_meta": {"rack": "7"}}))
    (tmp_path / "2.json").write_text(json.dumps({"services": [{"name": "db", "tags": ["main"]}]}))
    (tmp_path / "3.json").write_text(json.dumps({"check": {"name": "disk", "ttl": "30s"}}))
    config = configured("-dev", f"-config-dir={tmp_path}", "-node-meta=zone:a")
    assert [(one.name, one.port, one.tags) for one in config.services] == [
        ("web", 80, ()),
        ("db", 0, ("main",)),
    ]
    assert [(one.id, one.service_id) for one in config.checks] == [("up", "web"), ("disk", "")]
    assert config.node_meta == {"rack": "7", "zone": "a"}


def test_the_environment_may_hold_a_configuration() -> None:
    local = '{"datacenter": "DC7", "retry_interval": "1m30s"}'
    config = configured("-dev", CONSUL_LOCAL_CONFIG=local)
    assert (config.datacenter, config.retry_interval_ns) == ("dc7", 90 * SECOND_NS)


def test_keys_of_consul_that_are_not_known_here_are_tolerated_with_a_word(tmp_path: Path) -> None:
    file = tmp_path / "c.json"
    file.write_text(
        json.dumps({"peering": {"enabled": True}, "segments": None, "disable_update_check": True})
    )
    config, warnings = load_agent_config(["-dev", f"-config-file={file}"], {})
    assert config.dev
    assert warnings == ["peering has no effect: clusters are not peered"]


def test_servers_stop_and_clients_leave_when_they_are_told_to_end() -> None:
    server, client = configured("-dev"), configured("-data-dir=x", "-bind=127.0.0.1")
    assert (server.leave_on_terminate, server.leave_on_interrupt) == (False, False)
    assert (client.leave_on_terminate, client.leave_on_interrupt) == (True, True)


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["-nonsense"], "unknown flag '-nonsense'"),
        (["positional"], "unknown flag 'positional'"),
        (["-dev", "--", "-server"], "unknown flag '-server'"),
        (["---dev"], "unknown flag '---dev'"),
        (["-config-format="], "flag -config-format: '' is neither json nor hcl"),
        (["-node"], "flag -node needs a value"),
        (["-bootstrap-expect=three"], "flag -bootstrap-expect: 'three' is not a whole number"),
        (["-server=perhaps"], "flag -server: 'perhaps' is neither true nor false"),
        (["-retry-interval=soon"], "flag -retry-interval: 'soon' is not a duration"),
        (["-node-meta=rack"], "flag -node-meta: 'rack' is not KEY:VALUE"),
        (["-config-format=yaml"], "flag -config-format: 'yaml' is neither json nor hcl"),
    ],
)
def test_a_wrong_flag_is_named(arguments: list[str], text: str) -> None:
    with pytest.raises(UsageError, match="flag") as caught:
        load_agent_config(arguments, {})
    assert text in str(caught.value)


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ('{\n"a": 1,\n oops}', "line 3"),
        ("[]", "a configuration is a JSON object"),
        ('{"bootstrap_expct": 3}', "invalid config key bootstrap_expct (did you mean bootstrap_expect?)"),
        ('{"encrypt": "c2VjcmV0"}', "encrypt: the key must be 16, 24 or 32 bytes"),
        ('{"encrypt": 123456}', "encrypt: it is not a text"),
        ('{"acl": {"default_policy": "maybe"}}', "acl.default_policy: 'maybe' is none of allow, deny"),
        ('{"auto_encrypt": {"tls": true}}', "auto_encrypt.tls: servers issue no certificates"),
        ('{"tls_min_version": "SSLv3"}', "tls.internal_rpc.tls_min_version: 'SSLv3' is none of"),
        ('{"server": "yes"}', "c.json: server: 'yes' is neither true nor false"),
        ('{"bootstrap_expect": true}', "bootstrap_expect: True is not a whole number"),
        ('{"bind_addr": "everywhere"}', "bind_addr: 'everywhere' is not an IP address"),
        ('{"advertise_addr": "0.0.0.0"}', "advertise_addr: other agents cannot reach 0.0.0.0"),
        ('{"auto_config": {"enabled": true}}', "auto_config.enabled: agents are configured by files"),
        ('{"auto_config": {"authorization": {"enabled": true}}}', "auto_config.authorization: agents are"),
        ('{"ports": {"http": 70000}}', "ports.http: 70000 is not a port"),
        ('{"retry_interval": "soon"}', "retry_interval: 'soon' is not a duration"),
        ('{"retry_join": [1]}', "retry_join: [1] is not a list of texts"),
        ('{"retry_join": ["10.0.0"]}', "retry_join: '10.0.0' is not an IP address"),
        ('{"retry_join": ["n2 or n3"]}', "'n2 or n3' is neither an IP address nor the name of a host"),
        (
            '{"ports": {"htp": 1}, "sever": true}',
            "ports.htp (did you mean ports.http?); invalid config key sever",
        ),
        ('{"ports": 8500}', "ports: 8500 is not one object"),
        (
            '{"client_addr": "{{ GetHome }}"}',
            "client_addr: {{ GetHome }} is not a supported address template",
        ),
        ('{"addresses": {"dns": "unix:///x"}}', "addresses.dns: DNS cannot be on a unix socket"),
        ('{"start_join": ["10.0.0.1:0"]}', "start_join: '10.0.0.1:0': the port must be a number"),
        ('{"limits": {"kv_max_value_size": 33554433}}', "limits.kv_max_value_size: 33554433 is not between"),
        ('{"limits": {"txn_max_req_len": 33554433}}', "limits.txn_max_req_len: 33554433 is not between"),
        ('{"limits": {"txn_max_req_len": -1}}', "limits.txn_max_req_len: -1 is not between"),
        ('{"performance": {"raft_multiplier": 11}}', "raft_multiplier: 11 is not between 1 and 10"),
        ('{"raft_append_entries_max": 0}', "raft_append_entries_max: 0 is less than 1"),
        ('{"raft_append_in_flight_max": -1}', "raft_append_in_flight_max: -1 is less than 1"),
        ('{"raft_snapshot_threshold": 0}', "raft_snapshot_threshold: 0 is less than 1"),
        ('{"raft_snapshot_interval": "0s"}', "raft_snapshot_interval: 0s is less than 1ms"),
        ('{"raft_trailing_logs": -1}', "raft_trailing_logs: -1 is less than 0"),
        ('{"retry_interval": "0s"}', "retry_interval: 0s is less than 1ms"),
        ('{"retry_interval": "-1s"}', "retry_interval: -1s is less than 1ms"),
        ('{"log_level": "loud"}', "log_level: 'loud' is none of"),
        ('{"services": [{"name": "a"}, {"port": 7}]}', "services, number 2: Missing service name"),
        ('{"service": {"name": "a", "prot": 7}}', 'services: a: json: unknown field "prot"'),
        ('{"service": {"name": "a", "connect": {"proxy": {}}}}', "a: connect: unknown key 'proxy'"),
        ('{"service": {"name": "a", "connect": {"sidecar_servce": {}}}}', "unknown key 'sidecar_servce'"),
        (
            '{"service": {"name": "a", "proxy": {"upstreams": [{"prot": 1}]}}}',
            "upstreams: unknown key 'prot'",
        ),
        ('{"check": {"name": "c", "service_id": "x"}}', 'checks: c: ServiceID "x" is defined nowhere'),
        ('{"gossip_lan": {"gossip_nodes": 0}}', "gossip_lan.gossip_nodes: 0 is less than 1"),
        ('{"datacenter": "East Coast"}', "datacenter: 'east coast' can have letters, digits,"),
        (f'{{"node_name": "{"n" * 126}"}}', "nn.dc1' has more than 128 bytes"),
        ('{"server": false, "retry_join_wan": ["10.0.0.1"]}', "only servers know other datacenters"),
        ('{"retry_join_wan": ["10.0.0.1"], "ports": {"serf_wan": -1}}', "there is nothing to join"),
    ],
)
def test_a_broken_configuration_names_the_line_or_the_key(tmp_path: Path, content: str, text: str) -> None:
    file = tmp_path / "c.json"
    file.write_text(content)
    with pytest.raises(BrokenConfig) as caught:
        load_agent_config(["-dev", f"-config-file={file}"], {})
    assert text in str(caught.value)


def test_a_service_keeps_the_nested_tables_that_consul_knows(tmp_path: Path) -> None:
    (tmp_path / "c.hcl").write_text(
        'service { name = "a"\n connect { native = true }\n'
        'proxy { config { any = 1 }\n upstreams = [{ DestinationName = "b" }] } }'
    )
    config, _ = load_agent_config(["-dev", f"-config-file={tmp_path / 'c.hcl'}"], {})
    assert [service.connect for service in config.services] == [{"native": True}]


def test_hcl_says_the_same_as_json(tmp_path: Path) -> None:
    (tmp_path / "c.hcl").write_text(
        """
        node_name  = "n7"            # as people write it
        retry_join = ["consul.internal", "[fd00::1]:8301"]
        ports { http = 8501 }
        node_meta { rack = "7" }
        service {
          name = "web"
          port = 80
          check { tcp = "127.0.0.1:80" interval = "10s" }
        }
        service { name = "db" }
        """
    )
    config = configured("-dev", f"-config-dir={tmp_path}", "-hcl=ports { dns = 8601 }")
    assert (config.node_name, config.http.port, config.dns.port) == ("n7", 8501, 8601)
    assert config.retry_join == ("consul.internal", "[fd00::1]:8301")
    assert config.node_meta == {"rack": "7"}
    assert [one.name for one in config.services] == ["web", "db"]


def test_a_directory_is_read_without_what_is_no_configuration(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text('node_name = "a"')
    (tmp_path / "README").write_text("Do not read me.")
    (tmp_path / "old.json").mkdir()
    config, warnings = load_agent_config(["-dev", f"-config-file={tmp_path}"], {})
    assert config.node_name == "a"
    assert warnings == [f"{tmp_path}/README is skipped: a configuration file must end in .json or .hcl"]
    with pytest.raises(BrokenConfig, match="README: a configuration ends in"):
        load_agent_config(["-dev", f"-config-file={tmp_path}/README"], {})


def test_a_broken_hcl_file_is_named_with_its_line(tmp_path: Path) -> None:
    (tmp_path / "c.hcl").write_text("server = true\nports { http = }\n")
    with pytest.raises(BrokenConfig, match=r"c\.hcl, line 2: "):
        load_agent_config(["-dev", f"-config-dir={tmp_path}"], {})


def test_every_key_either_has_an_effect_or_says_that_it_has_none() -> None:
    _, asked = _build_config({}, dev=True)
    assert asked == {name for name, key in KEYS.items() if not key.without and not key.now}
    assert {key.now for key in KEYS.values() if key.now} <= KEYS.keys()


def test_old_keys_mean_what_has_taken_their_place(tmp_path: Path) -> None:
    (tmp_path / "c.json").write_text('{"ui": true, "acl_datacenter": "dc1"}')
    _, warnings = load_agent_config(["-dev", f"-config-dir={tmp_path}"], {})
    assert f"{tmp_path}/c.json: ui is now called ui_config.enabled" in warnings
    assert "ui_config.enabled has no effect: there is no web interface" in warnings


def test_clients_may_have_several_addresses_and_a_unix_socket() -> None:
    config = configured(
        "-dev", "-client=127.0.0.1 ::1", '-hcl=addresses { http = "127.0.0.2 unix:///run/consul.sock" }'
    )
    assert config.http.addresses == ("127.0.0.2", "unix:///run/consul.sock")
    assert config.dns.addresses == ("127.0.0.1", "::1")


def test_templates_name_addresses_of_this_machine() -> None:
    assert configured("-dev", '-client={{ GetInterfaceIP "lo" }}').http.addresses == ("127.0.0.1",)
    template = '{{ GetAllInterfaces | include "network" "127.0.0.0/8" | attr "address" }}'
    assert configured("-dev", f"-bind={template}").bind_addr == "127.0.0.1"


def test_a_node_id_is_kept_on_the_disk(tmp_path: Path) -> None:
    async def scenario() -> None:
        config = configured("-dev")
        disk = SystemDisk(tmp_path)
        ports = make_system_ports(disk)
        first = await assign_node_id(config, ports)
        assert await assign_node_id(config, ports) == first
        given = replace(config, node_id="6F6C7A3E-0000-4000-8000-000000000001")
        assert (await assign_node_id(given, ports)).node_id == "6f6c7a3e-0000-4000-8000-000000000001"
        with pytest.raises(BrokenConfig, match="not a UUID"):
            await assign_node_id(replace(config, node_id="me"), ports)
        disk.close()

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ([], 127, "Usage: proconsul [--version] [--help] <command> [<args>]"),
        (["agent", "-nonsense"], 64, "unknown flag"),
        (["agent"], 65, "data_dir: must be given"),
        (["agent", "-dev", "-config-file=/nowhere.json"], 65, "/nowhere.json: No such file"),
        (["agent", "-data-dir=/proc/none", "-bind=127.0.0.1"], 71, "/proc/none"),
    ],
)
def test_each_kind_of_trouble_has_its_exit_code_and_no_traceback(
    arguments: list[str], code: int, text: str
) -> None:
    finished = run(*arguments)
    assert finished.returncode == code
    assert text in finished.stderr
    assert "Traceback" not in finished.stderr


@pytest.mark.parametrize("arguments", [["version"], ["--help"], ["agent", "-help"]])
def test_help_and_version_are_no_errors(arguments: list[str]) -> None:
    finished = run(*arguments)
    assert finished.returncode == 0
    assert "proconsul" in finished.stdout


def test_port_zero_closes_a_client_port() -> None:
    config = configured("-dev", "-hcl=ports { http = 0, https = 0, dns = 0 }")
    assert (config.http.port, config.https_port, config.dns.port) == (-1, -1, -1)
    assert configured("-dev").dns.port is None


@pytest.mark.parametrize(
    "piece",
    [
        "auto_config { enabled = false }",
        "acl_enforce_version_8 = true",
        "limits { http_max_conns_per_client = -1, rpc_max_conns_per_client = -1 }",
        'http_config { allow_write_http_from = ["127.0.0.1/8"] }',
    ],
)
def test_ordinary_settings_of_consul_are_accepted(piece: str) -> None:
    config, _ = load_agent_config(["-dev", f"-hcl={piece}"], {})
    assert min(config.http_max_conns_per_client, config.rpc_max_conns_per_client) >= 0
    for network in config.http.writers:
        ipaddress.ip_network(network)


def test_an_address_to_join_may_be_a_template() -> None:
    assert configured("-dev", '-retry-join={{ GetInterfaceIP "lo" }}:8301').retry_join == ("127.0.0.1:8301",)


@pytest.mark.parametrize("piece", ['acl { tokens = "hunter2" }', 'retry_join = "provider=aws key=hunter2"'])
def test_a_misplaced_secret_is_not_shown(piece: str) -> None:
    with pytest.raises(BrokenConfig) as caught:
        load_agent_config(["-dev", f"-hcl={piece}"], {})
    assert "hunter2" not in str(caught.value)
