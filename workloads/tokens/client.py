"""The client of the `tokens` workload. Token number N has a policy and a role of its own, both named `tN`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.harness.worlds.attempts import exclude_from_current_attempt
from splitbrain.workloads._consul_api import ConsulApi
from splitbrain.workloads.tokens.endpoints import BY_AUTHORIZER, ENDPOINTS

PREFIXES: Mapping[str, str | None] = {
    **dict.fromkeys(("agent", "node", "session"), ""),
    **dict.fromkeys(("key", "service", "event", "query"), "guarded"),
    **dict.fromkeys(("operator", "keyring", "acl")),
}
"""The prefix on which a token gets its right to each resource. None is for a resource without names."""

LEAK_SECONDS = 1.0
"""How long a revocation waits for the query that was blocking with its token."""


class TokensClient:
    """A client of one agent. `checkers.agent.tokens` describes its operations."""

    def __init__(self, connect: Callable[[], ConsulApi]) -> None:
        self._connect = connect
        self._api = connect()
        self.close = self._api.close

    async def invoke(self, operation: Operation) -> Any:
        number = int(operation.key or 0)
        match operation.f:
            case "create":
                await self._create(number, operation.value)
            case "revoke":
                return await self._revoke_during_query(number, *operation.value)
            case "use":
                with exclude_from_current_attempt():  # one request may write a key, and the next be refused
                    return [row for request in operation.value if (row := await self._try(number, request))]
            case "ping":
                await self._api.call("GET catalog/nodes?consistent")
            case _:
                raise ValueError(f"no such operation on tokens: {operation.f}")
        return operation.value

    async def _create(self, number: int, token: Mapping[str, Any]) -> None:
        name = {"Name": f"t{number}"}
        datacenters = ["dc1"] if token["scope"] == "policy" else []
        await self._api.call(
            "PUT acl/policy", {**name, "Rules": _format_rules(token["rights"]), "Datacenters": datacenters}
        )
        if token["role"]:
            await self._api.call("PUT acl/role", {**name, "Policies": [name]})
        fields = {
            "AccessorID": _make_id("a", number),
            "SecretID": _make_id("5", number),
            "Roles" if token["role"] else "Policies": [name],
            "Local": token["scope"] == "token",
            **({"ExpirationTTL": f"{token['expires']}s"} if token["expires"] else {}),
        }
        await self._api.call("PUT acl/token?dc=dc1", fields)
        if fields.pop("ExpirationTTL", None) and number % 2:  # an update must keep the expiration time
            with suppress(Refused, Indeterminate):
                await self._api.call(f"PUT acl/token/{fields['AccessorID']}?dc=dc1", fields)

    async def _revoke(self, number: int, method: str, kind: str) -> None:
        """DELETE the token, its role or its policy, or PUT it back without rights."""
        name = _make_id("a", number) if kind == "token" else f"name/t{number}"
        old = await self._api.call(f"GET acl/{kind}/{name}?dc=dc1&consistent")
        emptied = {field: old[field] for field in ("Name", "Local") if field in old}
        await self._api.call(f"{method} acl/{kind}/{old.get('ID', name)}?dc=dc1", emptied)

    async def _revoke_during_query(self, number: int, method: str, kind: str) -> bool:
        """Revoke a token while a query blocks with it, and return whether that query sees a later write."""
        path, other = f"kv/guarded/{number}?dc=dc1", self._connect()
        await self._api.call(f"GET acl/token/{_make_id('a', number)}?dc=dc1")  # its creation must be over
        index = (await self._api.send(f"GET {path}")).headers.get("x-consul-index", "1")
        query = asyncio.ensure_future(_send_with_token(other, number, f"GET {path}&raw&index={index}"))
        try:
            await self._revoke(number, method, kind)
            with suppress(Refused, Indeterminate, TimeoutError):
                async with asyncio.timeout(LEAK_SECONDS):
                    await self._api.call(f"PUT {path}", b"secret")
                    return (await query).body == b"secret"
            return False
        finally:
            query.cancel()
            await other.close()
            await asyncio.gather(query, return_exceptions=True)

    async def _try(self, number: int, request: str) -> list[Any] | None:
        """Send a request with a token. Returns None if the response does not tell whether it was allowed."""
        endpoint = ENDPOINTS[request]

        def is_allowed(response: HttpResponse) -> bool:
            return re.search(endpoint.allowed, f"{response.status} {response.text()}", re.DOTALL) is not None

        # An empty list is a denial only if the administrator sees more.
        if endpoint.created_by and not is_allowed(await self._api.send(request)):
            await self._api.send(endpoint.created_by, ENDPOINTS[endpoint.created_by].body)
            return None
        response = await _send_with_token(self._api, number, request, endpoint.body)
        is_refused = re.search("Permission denied|ACL not found", response.text()) is not None
        if not (is_refused or is_allowed(response) or response.status in (200, 404)):
            return None
        authorizer = next(name for name, requests in BY_AUTHORIZER.items() if request in requests)
        return [request, endpoint.needed, authorizer, is_allowed(response) and not is_refused]


async def _send_with_token(api: ConsulApi, number: int, request: str, body: Any = b"") -> HttpResponse:
    """Send a request with a token, in one of three ways. An empty header turns off the administrator's."""
    secret = _make_id("5", number)
    if number % 3 == 0:
        return await api.send(request, body, {"X-Consul-Token": secret})
    if number % 3 == 1:
        return await api.send(request, body, {"X-Consul-Token": "", "Authorization": f"Bearer {secret}"})
    return await api.send(
        f"{request}{'&' if '?' in request else '?'}token={secret}", body, {"X-Consul-Token": ""}
    )


def _make_id(digit: str, number: int) -> str:
    return f"{digit * 8}-0000-4000-8000-{number:012}"


def _format_rules(rights: Mapping[str, str]) -> str:
    """Return a policy with `rights`, and with write access to names that no request uses."""
    rules = [
        f'{resource} "public" {{ policy = "write" }}'
        for resource, prefix in PREFIXES.items()
        if prefix is not None
    ]
    for resource, level in sorted(rights.items()):
        prefix = PREFIXES[resource]
        rules.append(
            f'{resource} = "{level}"'
            if prefix is None
            else f'{resource}_prefix "{prefix}" {{ policy = "{level}" }}'
        )
    return "\n".join(rules)
