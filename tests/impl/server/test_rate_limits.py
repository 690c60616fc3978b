"""`limits.rpc_rate` and `limits.request_limits`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from hostile.sandbox import Sandbox
from hostile.targets import request

from splitbrain.impl.acl.config import AclConfig
from splitbrain.impl.config import RateLimitConfig
from splitbrain.impl.features import COMMANDS, QUERIES, keyring
from splitbrain.impl.requests import FailureCode, RequestFailed
from splitbrain.impl.server.rate_limits import EXEMPT
from splitbrain.impl.server.server_port import BETWEEN_SERVERS
from splitbrain.impl.settings.load import load_agent_config


@pytest.fixture
def server() -> Iterator[Sandbox]:
    sandbox = Sandbox(disable_coordinates=True)
    yield sandbox
    sandbox.stop()


def limit(server: Sandbox, hcl: str) -> None:
    config, warnings = load_agent_config(["-dev", f"-hcl=limits {{ {hcl} }}"], {})
    assert not warnings
    server.agent.limits.apply_config(config.rate_limits)


def statuses(server: Sandbox, line: str, times: int = 1) -> list[int]:
    return [int(request(server, f"{line}\n\n".encode()).split()[1]) for _ in range(times)]


def test_an_agent_has_a_burst_and_then_its_rate(server: Sandbox) -> None:
    limit(server, "rpc_rate = 2.5, rpc_max_burst = 3")
    assert statuses(server, "PUT /v1/kv/a", 4) == [200, 200, 200, 429]
    assert statuses(server, "GET /v1/agent/self") == [200], "it needs no server"
    server.wait(1)
    assert statuses(server, "GET /v1/kv/a", 3) == [200, 200, 429]
    assert server.agent.collect_counters()["consul.client.rpc.exceeded"] == 2
    server.wait(5)
    assert statuses(server, "GET /v1/kv/a", 4) == [200, 200, 200, 429]


def test_a_server_limits_reads_and_writes_separately_and_stays_operable(server: Sandbox) -> None:
    limit(server, 'request_limits { mode = "enforcing", read_rate = 2, write_rate = 1 }')
    assert statuses(server, "PUT /v1/kv/a", 10) == [200] * 10
    assert statuses(server, "PUT /v1/kv/refused") == [503]
    assert statuses(server, "GET /v1/kv/refused", 21) == [404] * 20 + [429]
    for path in "status/leader", "operator/raft/configuration", "operator/autopilot/configuration":
        assert statuses(server, f"GET /v1/{path}") == [200]


@pytest.mark.parametrize(("mode", "counted"), [("permissive", 2), ("disabled", 0)])
def test_the_other_modes_refuse_nothing(server: Sandbox, mode: str, counted: int) -> None:
    limit(server, f'request_limits {{ mode = "{mode}", write_rate = 1 }}')
    assert statuses(server, "PUT /v1/kv/a", 12) == [200] * 12
    assert server.agent.collect_counters().get("consul.rpc.rate_limit.exceeded", 0) == counted


def test_every_exemption_names_a_request() -> None:
    names = [str(kind.__struct_config__.tag) for kind in (*COMMANDS, *QUERIES, *BETWEEN_SERVERS)]
    assert all(any(name.startswith(prefix) for name in names) for prefix in EXEMPT)


@pytest.mark.anyio
async def test_limits_hold_for_client_agents_and_do_not_trigger_the_down_policy(
    cluster: Any, eventually: Any
) -> None:
    closed = RateLimitConfig(mode="enforcing", read_rate=0, write_rate=0)
    async with cluster(1, 1, acl=AclConfig(enabled=True, down_policy="allow")) as c:
        leader, client = await c.leader(), c["c1"]
        await eventually(lambda: client.statuses().get("s1") == "alive", "the client has joined")
        leader.agent.limits.apply_config(closed)
        with pytest.raises(RequestFailed) as refusal:
            await client.put("a", b"1")
        assert refusal.value.code is FailureCode.RETRY_LATER
        client.agent.limits.apply_config(RateLimitConfig(rpc_rate=0, rpc_max_burst=0))
        with pytest.raises(RequestFailed, match="ACL not found"):
            await client.agent.resolve_token("forged")


def test_the_catalog_catches_up_under_the_smallest_burst(server: Sandbox) -> None:
    limit(server, "rpc_rate = 100, rpc_max_burst = 1")
    request(server, b'PUT /v1/agent/service/register\n\n{"Name": "web"}')
    server.wait(10)
    assert b'"web"' in request(server, b"GET /v1/catalog/services\n\n")


def test_a_refused_event_says_that_it_was_not_fired(server: Sandbox) -> None:
    limit(server, "rpc_rate = 0, rpc_max_burst = 0")
    assert statuses(server, "PUT /v1/event/fire/deploy") == [429]


@pytest.mark.anyio
async def test_a_keyring_change_that_another_datacenter_limits_does_not_claim_to_have_no_effect() -> None:
    limited = AsyncMock(side_effect=RequestFailed("rate limit exceeded", FailureCode.RETRY_ELSEWHERE))
    with pytest.raises(RequestFailed, match="dc2") as refusal:
        await keyring.KeyringOperation("install-key").execute(
            Mock(pools=[], list_other_datacenters=lambda: ["dc2"], send_request=limited)
        )
    assert not refusal.value.is_rate_limited
