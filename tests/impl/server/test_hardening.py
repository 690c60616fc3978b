"""What an operator expects of a server that outsiders can reach."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from hostile.sandbox import Sandbox
from hostile.targets import HTTP, LAN, LOCKED, request

from splitbrain.impl.commands.agent import _read_runtime_gauges
from splitbrain.impl.config import BrokenConfig
from splitbrain.impl.gossip import wire
from splitbrain.impl.server.pool import EXCHANGES_MAX
from splitbrain.impl.settings.load import load_agent_config
from tests.support.certificates import Authority

TOKEN = LOCKED["acl"].tokens.initial_management


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Sandbox]:
    sandbox = Sandbox(acl=LOCKED["acl"], tls=Authority(tmp_path, "ca").mutual(), min_quorum=3)
    yield sandbox
    sandbox.stop()


def test_idle_streams_of_one_address_do_not_keep_others_from_joining(server: Sandbox) -> None:
    idle = [server.connect(LAN)[1] for _ in range(EXCHANGES_MAX)]
    protocol, socket = server.connect(LAN, ("127.0.0.3", 1))
    idle += [server.connect(LAN)[1] for _ in range(2 * EXCHANGES_MAX)]
    protocol.data_received(wire.encode(wire.PushPull(True, (), b"")))
    assert b"n1" in socket.written
    assert sum(not one.is_closing() for one in idle) == EXCHANGES_MAX - 1


def test_a_denied_request_is_logged_without_its_token(
    server: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    request(server, b"PUT /v1/kv/a?token=hunter2\n\n")
    assert "denied PUT /v1/kv/ from 127.0.0.2: ACL not found" in caplog.text
    assert "hunter2" not in caplog.text


def test_the_body_of_a_refused_request_is_not_read_to_its_end(server: Sandbox) -> None:
    protocol, socket = server.connect(HTTP)
    protocol.data_received(b"PUT /v1/snapshot HTTP/1.1\r\ncontent-length: 200000000\r\n\r\n")
    server.advance()
    protocol.data_received(bytes(5_000_000))
    assert socket.written.startswith(b"HTTP/1.1 403") and socket.is_closing()


def test_a_new_cluster_takes_autopilots_settings_from_the_configuration(server: Sandbox) -> None:
    assert load_agent_config(["-dev", "-hcl=autopilot { min_quorum = 3 }"], {})[0].min_quorum == 3
    assert b'"MinQuorum":3' in request(
        server, f"GET /v1/operator/autopilot/configuration?token={TOKEN}\n\n".encode()
    )


def test_the_documented_metrics_are_those_of_a_leader(server: Sandbox, monkeypatch) -> None:
    monkeypatch.setattr("splitbrain.impl.features.metrics.PROCESS_GAUGE_READERS", {_read_runtime_gauges})
    request(server, f"PUT /v1/kv/a?token={TOKEN}\n\n".encode())
    request(server, f"PUT /v1/txn?token={TOKEN}\n\n".encode() + b'[{"KV": {"Verb": "set", "Key": "b"}}]')
    answer = request(server, f"GET /v1/agent/metrics?token={TOKEN}\n\n".encode()).decode()
    page = (Path(__file__).parents[3] / "docs/proconsul/configuration.md").read_text()
    rows = re.findall(r"^\| `(consul\.[a-z.]*)` (.*)", page, re.M)
    documented = {prefix + name for prefix, names in rows for name in re.findall("`(.*?)`", names)}
    assert set(re.findall('"Name":"(.*?)"', answer)) == documented
    assert server.agent.collect_counters()["consul.raft.state.candidate"] == 1


def test_cloud_auto_join_is_refused_without_showing_its_credentials() -> None:
    with pytest.raises(BrokenConfig, match="cloud auto-join") as refusal:
        load_agent_config(["-dev", "-retry-join=provider=aws secret_access_key=hunter2"], {})
    assert "hunter2" not in str(refusal.value)
