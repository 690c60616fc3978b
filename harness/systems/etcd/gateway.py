"""Requests to one etcd member, over its JSON gateway. Keys and values travel in base64."""

from __future__ import annotations

import base64
from typing import Any

import msgspec

from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse
from splitbrain.harness.worlds import SetupError

ROOT = "root"
"""The name of the administrator and of its role. etcd requires both before it enables authentication."""
PASSWORD = "splitbrain"
"""The password of every user that a run creates."""

_NEEDS_LOGIN = (
    "user name is empty",
    "invalid auth token",
    "revision of auth store is old",
    "revision in header is old",
)
"""Errors for a request that was rejected because its token is missing or out of date."""
_NO_GATEWAY = "404 page not found"
"""The response of Go's HTTP server. The gateway answers an unknown route with "Not Found"."""
_LOGINS_MAX = 3
_NO_SUCH_REVISION = "mvcc: required revision"
"""In the errors for a compacted and for a future revision."""
_DENIED = ("permission denied", "authentication failed")


class NotFound(Refused):
    """The error for a request whose route or object, such as a member, does not exist."""


class LeaseExpired(NotFound):
    """The error for a request that names a lease which no longer exists."""


class AccessDenied(Refused):
    """The error for a request whose user lacks the permission, or does not exist."""


class GatewayConnection:
    """A connection to an etcd member's JSON API (its gRPC gateway). It logs in when the member requires that.

    `tokens` caches each user's authentication token, and several connections may share it. If `tokens` is
    None, the connection never logs in.
    """

    def __init__(self, client: HttpClient, tokens: dict[str, str] | None = None) -> None:
        self._client = client
        self._tokens = tokens

    async def call(self, method: str, request: Any, user: str = ROOT) -> dict[str, Any]:
        """Send a request such as "kv/put", and return the decoded response."""
        return msgspec.json.decode(
            await self.call_without_decoding(method, request, user), type=dict[str, Any]
        )

    async def call_without_decoding(self, method: str, request: Any, user: str = ROOT) -> bytes:
        """Send a request, and return the body of the response. Raises Refused or Indeterminate."""
        for _ in range(_LOGINS_MAX):
            token = (self._tokens or {}).get(user)
            response = await self._post(method, request, token)
            if not _needs_login(response, token):
                return _get_body_or_raise(response)
            if self._tokens is None:
                break
            self._tokens[user] = await self._log_in(user)
        raise Refused(response.text())

    async def close(self) -> None:
        await self._client.close()

    async def _log_in(self, user: str) -> str:
        try:
            body = _get_body_or_raise(
                await self._post("auth/authenticate", {"name": user, "password": PASSWORD})
            )
        except Indeterminate as error:  # the caller's own request is not under way
            raise Refused(f"{user} cannot log in: {error}") from error
        return str(msgspec.json.decode(body)["token"])

    async def _post(self, method: str, request: Any, token: str | None = None) -> HttpResponse:
        headers = {"Authorization": token} if token else None
        return await self._client.request("POST", f"/v3/{method}", msgspec.json.encode(request), headers)


def _needs_login(response: HttpResponse, token: str | None) -> bool:
    if response.status == 200:
        return False
    # Some versions look up the empty user name of a request that has no token.
    errors = _NEEDS_LOGIN if token else (*_NEEDS_LOGIN, "user name not found")
    return any(error in response.text() for error in errors)


def _get_body_or_raise(response: HttpResponse) -> bytes:
    """Return the body of a successful response. For an error, raise LeaseExpired, AccessDenied, Refused or
    Indeterminate."""
    if response.status == 200:
        return response.body
    text = response.text()
    if response.status == 404 and text.strip() == _NO_GATEWAY:
        raise SetupError(
            "etcd serves no JSON gateway at /v3: it needs version 3.4 or later, and with --config-file also "
            "`enable-grpc-gateway: true`"
        )
    if response.status == 404:
        kind = LeaseExpired if "lease not found" in text else NotFound
        raise kind(text, code=ErrorCode.CONFLICT, status=response.status)
    if any(error in text for error in _DENIED):
        raise AccessDenied(text, status=response.status)
    if response.status == 400 and _NO_SUCH_REVISION in text:
        raise Refused(text, code=ErrorCode.CONFLICT, status=response.status)
    # "request timed out", "leader changed" and the like do not prove that the request had no effect.
    raise Indeterminate(f"{response.status} {text}", status=response.status)


def build_prefix_range(prefix: str) -> dict[str, Any]:
    """Return the `key` and `range_end` fields that select all keys with this prefix. The prefix must not be
    empty."""
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": encode_base64(prefix), "range_end": encode_base64(end)}


def encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def decode_base64(text: str) -> str:
    return base64.b64decode(text).decode(errors="backslashreplace")


def encode_value(value: Any) -> str:
    return base64.b64encode(msgspec.json.encode(value)).decode()
