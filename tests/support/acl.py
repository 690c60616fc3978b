"""Tokens, settings and requests for the tests of agents with access control."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from splitbrain.impl.acl.config import AclConfig, AgentTokenSecrets
from splitbrain.impl.features import kv
from splitbrain.impl.features.acl.changes import PolicyOrRoleLink
from splitbrain.impl.features.acl.leader_requests import (
    SetPolicy,
    SetToken,
)
from splitbrain.impl.features.acl.rows import Policy, Token
from splitbrain.impl.requests import FailureCode, Options, RequestFailed
from tests.support.agents import Cluster, Node

ROOT = "11111111-1111-4111-8111-111111111111"
SECRET = "22222222-2222-4222-8222-222222222222"
ACCESSOR = "33333333-3333-4333-8333-333333333333"
POLICY = "44444444-4444-4444-8444-444444444444"
DENY = AclConfig(
    enabled=True,
    default_allows=False,
    tokens=AgentTokenSecrets(initial_management=ROOT, agent=ROOT),
    token_ttl_ns=1,
)


async def ask(node: Node, request: Any, token: str = ROOT, **options: Any) -> Any:
    return (await node.agent.send_request(request, Options(token=token, **options))).result


async def refused(node: Node, request: Any, token: str) -> str:
    """Why."""
    with pytest.raises(RequestFailed) as caught:
        await ask(node, request, token)
    assert caught.value.code is FailureCode.DENIED
    return str(caught.value)


async def ready(cluster: Cluster, eventually: Callable[..., Any]) -> None:
    """The first token counts everywhere."""

    async def is_ready() -> bool:
        try:
            return all([await ask(node, kv.Set("a", b"1")) for node in cluster.nodes])
        except RequestFailed:
            return False

    await eventually(is_ready, "the first token")


async def make_token(node: Node, rules: str, **settings: Any) -> None:
    await ask(node, SetPolicy(Policy(POLICY, "some", rules=rules), is_new=True))
    await ask(node, SetToken(Token(ACCESSOR, SECRET), (PolicyOrRoleLink(POLICY),), is_new=True, **settings))
