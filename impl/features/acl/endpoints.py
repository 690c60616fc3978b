"""The permissions for the /v1/agent/ endpoints, which the agent checks because no server is involved.

Handlers that return lists, or act on one service or check, do their own checks (`services`, `agent`).

Source: Consul, agent/agent_endpoint.go.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from typing import Literal, NamedTuple, cast

from splitbrain.impl.acl.authority import PermissionDenied
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import Response
from splitbrain.impl.requests import RequestFailed


class RequiredPermission(NamedTuple):
    """The ACL permission that an HTTP endpoint requires.

    For the resources `agent` and `node`, the permission is checked against this agent's node name.
    """

    access: Access
    resource: Literal["agent", "node", "operator"]


RECHECK_NS = 1_000_000_000
"""How often a streaming response checks its token again."""

READS, WRITES = RequiredPermission(Access.READ, "agent"), RequiredPermission(Access.WRITE, "agent")

NEEDS: Mapping[str, RequiredPermission | None] = {
    "/v1/agent/self": READS,
    "/v1/agent/metrics": READS,
    "/v1/agent/metrics/stream": READS,
    "/v1/agent/monitor": READS,
    "/v1/agent/host": RequiredPermission(Access.READ, "operator"),
    "/v1/agent/version": None,
    "/v1/agent/reload": WRITES,
    "/v1/agent/leave": WRITES,
    "/v1/agent/join/": WRITES,
    "/v1/agent/token/": WRITES,
    "/v1/agent/force-leave/": RequiredPermission(Access.WRITE, "operator"),
    "/v1/agent/maintenance": RequiredPermission(Access.WRITE, "node"),
    "/v1/agent/members": None,
    **dict.fromkeys(
        (
            "/v1/agent/connect/authorize",
            "/v1/agent/connect/ca/roots",
            "/v1/agent/connect/ca/leaf/",
            "/v1/agent/services",
            "/v1/agent/service/",
            "/v1/agent/service/register",
            "/v1/agent/service/deregister/",
            "/v1/agent/service/maintenance/",
            "/v1/agent/checks",
            "/v1/agent/check/register",
            "/v1/agent/check/deregister/",
            "/v1/agent/check/pass/",
            "/v1/agent/check/warn/",
            "/v1/agent/check/fail/",
            "/v1/agent/check/update/",
            "/v1/agent/health/service/id/",
            "/v1/agent/health/service/name/",
        )
    ),
}
"""The permission for each path. None means that the handler checks it or needs none. An unlisted path
requires `agent:write`."""


def add_acl_check_to_route(path: str, route: Route) -> Route:
    """Return `route` wrapped in an ACL check if `path` is under /v1/agent/, and unchanged otherwise.

    The required permission is looked up in this module's table `NEEDS`, where None means no check. A path
    that is not listed requires `agent:write`.
    """
    need = NEEDS.get(path, WRITES) if path.startswith("/v1/agent/") else None
    if need is None:
        return route

    async def require_permission(exchange: HttpExchange) -> None:
        """Raise PermissionDenied or RequestFailed unless the request's token has the permission."""
        name = "" if need.resource == "operator" else exchange.agent.config.node_name
        (await exchange.resolve_token()).require_access(need.access, need.resource, name)

    async def handle_if_authorized(exchange: HttpExchange) -> Response:
        if not exchange.agent.config.acl.enabled:
            return await route.handler(exchange)
        await require_permission(exchange)
        response = await route.handler(exchange)
        if response.stream is None:
            return response
        return response._replace(
            stream=_stream_while_authorized(lambda: require_permission(exchange), exchange, response.stream)
        )

    return Route(route.methods, handle_if_authorized)


async def _stream_while_authorized(
    require_permission: Callable[[], Awaitable[None]], exchange: HttpExchange, stream: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    """Yield the pieces of a streaming response for as long as the caller is authorized.

    A stream can stay open for days, so `require_permission` is called periodically to check the token again.
    If it raises, the stream ends with the error message.
    """
    looked_ns = exchange.agent.now_ns()
    async with contextlib.aclosing(cast(AsyncGenerator[bytes, None], stream)):
        async for piece in stream:
            if exchange.agent.now_ns() - looked_ns >= RECHECK_NS:
                try:
                    await require_permission()
                except (PermissionDenied, RequestFailed) as error:
                    yield f"{error}\n".encode()
                    return
                looked_ns = exchange.agent.now_ns()
            yield piece
