"""Performs operations with the HTTP requests of a system file.

Rules
-----
1. A response that the file does not list has an unknown outcome, and so has one without the expected value.
2. A request is sent to another node only after a response that the file lists under `redirect`, which says
   that it had no effect.
3. Keys have no slashes, because many routers reject or decode `%2F`.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import quote

import msgspec

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.file import (
    ARGUMENTS,
    PLACEHOLDER,
    Description,
    Meaning,
    Request,
    format_value,
)
from splitbrain.harness.systems.http import HttpClient, HttpResponse
from splitbrain.harness.worlds import Cluster

_SHOWN_MAX = 200
_MISSING = object()
_EMPTY_RESULTS: Mapping[str, Any] = {
    "read": None,
    "dequeue": None,
    "scan": {},
    "read_counter_value": 0,
    "cas": False,
}
"""What a method returns if the response has no value. The other methods need one."""
_RESULT_TYPES: Mapping[str, tuple[type, ...] | type] = {
    "cas": bool,
    "scan": (dict, list),
    "read_counter_value": int,
    "execute_one_shot_transaction": list,
}
_WITHOUT_RESULT = ("write", "delete", "add", "enqueue")


class UnexpectedResponse(Indeterminate):
    """A response does not fit the system file. If that persists, the file is probably wrong."""


def fill_placeholders(template: str, values: Mapping[str, object], encode: Callable[[str], str] = str) -> str:
    """Replace each placeholder in `template` with its value, passed through `encode`."""

    def fill(match: re.Match[str]) -> str:
        text = os.environ[match[2]] if match[1] else format_value(values[match[2]])
        return encode(base64.b64encode(text.encode()).decode() if match[3] else text)

    return PLACEHOLDER.sub(fill, template)


class TableClient:
    """A client of one node. It has a method for each request in the file's `[http]` table."""

    def __init__(self, description: Description, cluster: Cluster, node: str, turns: Iterator[int]) -> None:
        """`turns` is a counter that all clients share, so that they do not all try the same node first."""
        self._description = description
        self._cluster = cluster
        self._node = node
        self._turns = turns
        self._connections: dict[str, HttpClient] = {}
        self._last_server: str | None = None
        for name in description.requests.keys() - {"create"}:
            setattr(self, name, self._make_method(name))

    async def close(self) -> None:
        for connection in self._connections.values():
            await connection.close()

    def _make_method(self, name: str) -> Callable[..., Awaitable[Any]]:
        async def perform(*arguments: Any) -> Any:
            values = dict(zip(ARGUMENTS[name], arguments, strict=True))
            values |= {key: one.replace("/", "_") for key, one in values.items() if isinstance(one, str)}
            is_creation = name == "cas" and values["old"] is None and "create" in self._description.requests
            request = self._description.requests["create" if is_creation else name]
            return _convert_response(name, request, *await self._send_following_redirects(request, values))

        return perform

    async def fetch_value(self, request: Request) -> Any:
        """Send a request without arguments to this client's node, and return the value in its response."""
        value = _extract_value(request, await self.send(request))
        return None if value is _MISSING else value

    async def send(self, request: Request) -> HttpResponse:
        """Send a request without arguments to this client's node. Raises unless its response means `ok`."""
        meaning, response = await self._send(self._node, request, {})
        if meaning != "ok":
            raise Refused(_describe_response(response))
        return response

    async def _send_following_redirects(
        self, request: Request, values: Mapping[str, object]
    ) -> tuple[Meaning, HttpResponse]:
        meaning, response = await self._send(self._description.via or self._node, request, values)
        for node in self._list_other_nodes(response) if meaning == "redirect" else ():
            try:
                meaning, response = await self._send(node, request, values)
            except Refused:  # the request was not sent
                continue
            if meaning != "redirect":
                self._last_server = node
                break
        return meaning, response

    def _list_other_nodes(self, redirection: HttpResponse) -> Sequence[str]:
        """Return the nodes to try: the one that the response names, the last one that served, and the
        rest."""
        others = [node for node in self._cluster.nodes if node != self._node and not self._description.via]
        turn = next(self._turns) % max(1, len(others))
        named = find_named_node(
            self._cluster, redirection.headers.get("location", "").partition("//")[2].split("/")[0]
        )
        return sorted(
            others[turn:] + others[:turn], key=lambda node: (node != named, node != self._last_server)
        )

    async def _send(
        self, node: str, request: Request, values: Mapping[str, object]
    ) -> tuple[Meaning, HttpResponse]:
        assert self._description.port is not None
        if node not in self._connections:
            self._connections[node] = HttpClient(self._cluster, node, self._description.port)
        values = {**values, "node": self._node if node == self._description.via else node}
        headers = {name: fill_placeholders(text, values) for name, text in request.headers.items()}
        if request.body and "content-type" not in map(str.lower, headers):
            headers["Content-Type"] = "application/json"
        path = fill_placeholders(request.path, values, lambda text: quote(text, safe=""))
        body = fill_placeholders(request.body, values).encode()
        response = await self._connections[node].request(request.method, path, body, headers)
        for rule in request.rules:
            if rule.status == response.status and rule.text.encode() in response.body:
                return rule.meaning, response
        # A server that is starting or has no quorum may well answer with 5xx.
        kind = UnexpectedResponse if response.status < 500 else Indeterminate
        hint = f"; add redirect = {response.status} to [http]" if 300 <= response.status < 400 else ""
        raise kind(f"{request.place} does not list the response {_describe_response(response)}{hint}")


def find_named_node(cluster: Cluster, text: str) -> str | None:
    """Return the node whose name or address is a whole word of `text`, as in "http://n2:8080", or None."""
    words = set(re.findall(r"[\w.-]+", text))
    return next((node for node in cluster.nodes if {node, cluster.address(node)} & words), None)


def _convert_response(name: str, request: Request, meaning: Meaning, response: HttpResponse) -> Any:
    """Return the result of the client method `name`. Raises Refused or UnexpectedResponse."""
    if meaning in ("fail", "redirect"):
        raise Refused(_describe_response(response))
    if name in _WITHOUT_RESULT:
        return None
    if name == "cas" and (meaning == "mismatch" or request.value is None):
        return meaning == "ok" and response.text() != "false"  # some systems answer `false` with 200
    value = _MISSING if meaning == "missing" else _extract_value(request, response)
    if name in _EMPTY_RESULTS and (value is _MISSING or value is None):
        return _EMPTY_RESULTS[name]
    if value is _MISSING or value is None:
        raise UnexpectedResponse(f"{request.place}: no value in {_describe_response(response)}")
    if not isinstance(value, _RESULT_TYPES.get(name, object)):
        raise UnexpectedResponse(
            f"{request.place}: {name} cannot return {format_json(value)}; set `value` or `decode`"
        )
    if name == "scan" and isinstance(value, list):  # the workload `set` needs only the values
        return {str(number): one for number, one in enumerate(value)}
    return value


def _extract_value(request: Request, response: HttpResponse) -> Any:
    """Return the value that the request's `value` selects, or `_MISSING` if that ends with "?" and is
    absent."""
    path = request.value or ""
    try:
        body = msgspec.json.decode(response.body)
    except (msgspec.DecodeError, UnicodeDecodeError):
        if path:
            raise UnexpectedResponse(f"{request.place}: not JSON: {_describe_response(response)}") from None
        body = response.text()
    try:
        value = _follow_path(body, [step for step in path.removesuffix("?").split(".") if step])
    except (LookupError, TypeError, ValueError):
        if path.endswith("?"):
            return _MISSING
        raise UnexpectedResponse(
            f"{request.place}: no `{path}` in {_describe_response(response)}; correct the path, or "
            f'write "{path}?" if it may be absent'
        ) from None
    try:
        return _decode(value, request.decode)
    except (ValueError, msgspec.DecodeError):
        raise UnexpectedResponse(f"{request.place}: cannot decode {format_json(value)}") from None


def _follow_path(value: Any, steps: Sequence[str]) -> Any:
    for number, step in enumerate(steps):
        if step == "*" and isinstance(value, list | dict):
            items = value.values() if isinstance(value, dict) else value
            try:
                return [_follow_path(item, steps[number + 1 :]) for item in items]
            except (
                LookupError,
                TypeError,
                ValueError,
            ) as error:  # "?" must not turn this into an empty result
                raise UnexpectedResponse(f"an item has no `{'.'.join(steps[number + 1 :])}`") from error
        value = value[int(step) if isinstance(value, list) else step]
    return value


def _decode(value: Any, steps: Sequence[str]) -> Any:
    """Apply the decoding steps to a text, or to each text in a list or an object."""
    if isinstance(value, list):
        return [_decode(one, steps) for one in value]
    if isinstance(value, dict):
        return {key: _decode(one, steps) for key, one in value.items()}
    for step in steps:
        if isinstance(value, str):
            value = (
                base64.b64decode(value, validate=True).decode()
                if step == "base64"
                else msgspec.json.decode(value)
            )
    return value


def format_json(value: object) -> str:
    """Format a value as JSON for a message, and shorten it if it is long."""
    return msgspec.json.encode(value).decode()[:_SHOWN_MAX]


def _describe_response(response: HttpResponse) -> str:
    return f"{response.status} {' '.join(response.text()[:_SHOWN_MAX].split())}".rstrip()
