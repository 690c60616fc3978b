"""What an agent knows of tokens: its own, and those that it has to ask for."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from splitbrain.impl.acl.config import AclConfig, DownPolicy
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features.acl.queries import ResolvedToken
from splitbrain.impl.real_ports import SystemDisk
from splitbrain.impl.requests import Options, Reply, Request, RequestFailed
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.server.guard import AclGuard

pytestmark = pytest.mark.anyio

SECRET = "22222222-2222-4222-8222-222222222222"


@pytest.mark.parametrize("down_policy", ["extend-cache", "async-cache"])
async def test_a_token_that_was_deleted_counts_no_more_even_when_the_servers_go_away(
    down_policy: DownPolicy,
) -> None:
    acl = AclConfig(enabled=True, default_allows=False, down_policy=down_policy)
    servers = SimpleNamespace(
        say=ResolvedToken("accessor", ('key "a" { policy = "read" }',)), away=False, now_ns=0
    )

    async def ask(request: Request[Any], options: Options) -> Reply[Any]:
        if servers.away:
            raise RequestFailed("No known Consul servers")
        return Reply(servers.say)

    clock = SimpleNamespace(monotonic_ns=lambda: servers.now_ns, wall_ns=lambda: servers.now_ns)
    ports = cast(Any, SimpleNamespace(clock=clock))
    config = AgentConfig(node_name="c1", node_id="", server=False, acl=acl)
    guard = AclGuard(config, ports, AgentTokens(acl, cast(Any, None)), ask, ())

    async def may_read() -> bool:
        try:
            return (await guard.resolve_token(SECRET)).is_allowed(Access.READ, "key", "a")
        except RequestFailed:
            return False

    assert await may_read()
    servers.say = None
    servers.now_ns += acl.token_ttl_ns
    assert await may_read() == (down_policy == "async-cache"), "which answers before it asks"
    await asyncio.sleep(0)
    assert not await may_read()
    servers.away = True
    assert not await may_read()


async def test_tokens_that_an_agent_is_told_at_once_are_all_there_after_a_restart(tmp_path: Path) -> None:
    acl = AclConfig(enabled=True, enable_token_persistence=True)
    disk = SystemDisk(tmp_path)
    tokens = AgentTokens(acl, disk)
    await asyncio.gather(tokens.set_token("agent", "a"), tokens.set_token("default", "b"))
    for known in (tokens, AgentTokens(acl, disk)):
        assert (known.agent_token, known.default) == ("a", "b")
    disk.close()
