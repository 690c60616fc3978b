"""An HTTP client for one node, which distinguishes requests that were not sent from those in doubt.

Rules
-----
1. A request that was not sent had no effect. A failed connection, or one that was lost before the first byte
   went out, is `Refused`. Once a byte may have left, anything but a complete response is `Indeterminate`.
2. No request is sent twice. If a client resent a PUT after a dropped connection, the first attempt could
   apply as a write that the history lacks, and the checker would raise a false alarm. Most HTTP clients retry
   "idempotent" methods by themselves, which is why this one is built directly on llhttp's parser.
3. A response belongs to the one request in flight. The connection is closed on data that arrives without a
   request or after a cancelled one, on data that is not HTTP, and on a response that exceeds the limits.
4. A keep-alive connection is checked before it is reused, and replaced if the server has closed it. If the
   close arrives only after the request has left, the outcome is `Indeterminate`: the order is unknown.

It is an `asyncio.Protocol` on the cluster's transport, without buffers, tasks or timeouts of its own.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from ssl import SSLContext
from typing import Any, cast

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.compression import decompress_body
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.tls_client import connect_with_tls
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.endpoints import get_endpoints

HEAD_BYTES_MAX = 64 * 1024
"""The most bytes that may arrive before the status line and headers are complete."""

ANSWER_BYTES_MAX = 256 * 1024 * 1024
"""The most bytes of a whole response. proconsul's may have 64 MiB before base64 encoding."""

_HEAD_END = re.compile(rb"\n\r?\n")
_FOLD = re.compile(rb"\r?\n[ \t]+")


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """An HTTP response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    closed_after: float | None = field(default=None, compare=False, repr=False)
    """If only the end of the connection ended the body, the seconds from the last byte until then. Such a
    body is incomplete if the server died meanwhile."""

    def text(self) -> str:
        """Return the body as text, without surrounding whitespace."""
        return self.body.decode(errors="replace").strip()

    def json(self) -> Any:
        """Return the body's JSON value. Raises ValueError."""
        return json.loads(self.body)


def decompress_response(response: HttpResponse) -> HttpResponse:
    """Return the response with a plain body, and without its `Content-Encoding`. Raises ValueError."""
    if not response.body or "content-encoding" not in response.headers:
        return response
    headers = {**response.headers}
    body = decompress_body(response.body, headers.pop("content-encoding"), ANSWER_BYTES_MAX)
    return response if body is response.body else HttpResponse(response.status, headers, body)


class HttpClient:
    """A keep-alive connection to one port of a node. It opens on first use, and again after it was lost.

    It sends one request at a time, and never retries after the set-up. It has no timeout: cancelling a
    request closes the connection. For example::

        client = HttpClient(cluster, "n1", 8500)
        response = await client.request("GET", "/v1/status/leader")
        print(response.status, response.text())
        await client.close()
    """

    def __init__(
        self,
        cluster: Cluster,
        node: str,
        port: int,
        headers: Mapping[str, str] | None = None,
        tls: SSLContext | None = None,
        server_name: str | None = None,
    ) -> None:
        """Create a client. Every request has `headers`, unless it has its own with the same names.

        With `tls`, it speaks HTTPS, and asks for the certificate of `server_name` if that is given.
        """
        endpoints = get_endpoints(cluster)
        actual_port, default_port = endpoints.get_port(port), 443 if tls or endpoints.has_tls else 80
        self._host = node if actual_port == default_port else f"{node}:{actual_port}"
        self._server_name = server_name
        self._tls = tls
        self._headers = headers or {}
        self._cluster = cluster
        self._node = node
        self._port = port
        self._connection: _Connection | None = None

    async def request(
        self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> HttpResponse:
        """Send one request, and return the response, whatever its status.

        `path` includes the query, and must be percent-encoded. Raises `Refused` if the request was not sent,
        and `Indeterminate` if it was sent but no complete response arrived. A body in gzip or deflate is
        decompressed, unless the caller has sent its own `Accept-Encoding`.
        """
        given = {**self._headers, **(headers or {})}
        if not path.isascii() or not path.isprintable() or " " in path:
            raise ValueError(f"{path!r} is not percent-encoded")
        names = {*map(str.lower, given)}
        host_line = "" if "host" in names else f"Host: {self._host}\r\n"
        head = f"{method} {path} HTTP/1.1\r\n{host_line}Content-Length: {len(body)}\r\n"
        for name, value in given.items():
            if not f"{name}{value}".isprintable():
                raise ValueError(f"the header {name!r} has a control character")
            head += f"{name}: {value}\r\n"
        connection = self._connection
        if connection is None or not connection.is_open():
            connection = self._connection = await self._connect()
        response = await connection.send_request(head.encode() + b"\r\n" + body)
        try:
            return response if "accept-encoding" in names else decompress_response(response)
        except ValueError as error:
            raise Indeterminate(f"{self._node}: {error}") from error

    async def _connect(self) -> _Connection:
        connection = _Connection(self._node)
        try:
            if self._tls is None:
                await self._cluster.connect(lambda: connection, self._node, self._port)
            else:
                await connect_with_tls(
                    self._cluster,
                    connection,
                    self._node,
                    self._port,
                    self._tls,
                    server_name=self._server_name,
                )
        except ConnectionRefusedError as error:
            raise Refused(
                f"{self._node}: nothing listens on port {self._port}", code=ErrorCode.NO_CONNECTION
            ) from error
        except OSError as error:
            raise Refused(f"{self._node}: {error}", code=ErrorCode.NO_CONNECTION) from error
        if not connection.is_open():
            raise Refused(f"{self._node}: the connection was closed at once", code=ErrorCode.NO_CONNECTION)
        return connection

    async def close(self) -> None:
        """Close the connection, without waiting for the node."""
        if self._connection is not None:
            self._connection.abort()


async def request_once(
    cluster: Cluster, node: str, port: int, path: str, timeout: float | None = None
) -> HttpResponse:
    """GET `path` over a new connection. Raises `Refused`, `Indeterminate` or TimeoutError."""
    async with use_client(HttpClient(cluster, node, port), timeout) as client:
        return await client.request("GET", path)


def _normalize_head(head: bytes) -> bytes:
    """Remove what llhttp rejects and other clients accept: folds, bare line feeds, and a repeated length."""
    lines, lengths = [], set[bytes]()
    for line in _FOLD.sub(b" ", head).splitlines():
        name, _, value = line.partition(b":")
        if name.lower() == b"content-length":
            if value.strip() in lengths:
                continue
            lengths.add(value.strip())
        lines.append(line)
    return b"\r\n".join(lines) + b"\r\n"


class _Connection(asyncio.Protocol):
    """The asyncio protocol for one HTTP connection. It also implements the callbacks of the response
    parser."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._answer: asyncio.Future[HttpResponse] | None = None
        """The response to the request in flight."""
        self._is_head_request = False
        # The part of the response that has arrived:
        self._unparsed_head = b""
        self._parser = HttpResponseParser(self)
        self._bytes = 0
        self._status = 0
        """0 until the headers are complete."""
        self._headers: dict[str, str] = {}
        self._body: list[bytes] = []
        self._keep_alive = False
        self._last_data_at = 0.0
        self._closed_after: float | None = None

    def is_open(self) -> bool:
        """Return whether the connection is not known to be closed."""
        return self._transport is not None and not self._transport.is_closing()

    async def send_request(self, request: bytes) -> HttpResponse:
        """Send the request and return its response. Raises Indeterminate if no complete response arrives."""
        if self._answer is not None:
            raise RuntimeError("one request at a time")
        assert self._transport is not None
        self._reset_response()
        answer: asyncio.Future[HttpResponse] = self._loop.create_future()
        self._answer, self._is_head_request = answer, request.startswith(b"HEAD ")
        self._transport.write(request)
        try:
            return await answer
        finally:
            self._answer = None
            if not self._keep_alive:
                self.abort()

    def abort(self) -> None:
        # An orderly close would wait for minutes if the peer is paused or cut off.
        if self._transport is not None:
            self._transport.abort()

    def _reset_response(self) -> None:
        """Reset the state for the next response."""
        self._bytes, self._status, self._keep_alive = 0, 0, False
        self._headers, self._body = {}, []

    def _fail_request(self, why: str) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(Indeterminate(f"{self._node}: {why}"))
        self._keep_alive = False
        self.abort()

    def _parse(self, data: bytes) -> None:
        """Give the data to the parser, but a status line and its headers only once they are complete."""
        data, self._unparsed_head = self._unparsed_head + data, b""
        while self._answer is not None and not self._status and b"HTTP/".startswith(data[:5]):
            if (end := _HEAD_END.search(data)) is None:
                self._unparsed_head = data
                return
            self._parser.feed_data(_normalize_head(data[: end.end()]))
            data = data[end.end() :]
        if self._is_head_request and self._status and self._answer is not None:
            self.on_message_complete()
            self._keep_alive = False  # the parser would take the next response for the announced body
        elif data:
            self._parser.feed_data(data)

    # --- Callbacks of the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports are not subclasses

    def data_received(self, data: bytes) -> None:
        try:
            self._parse(data)
        except (HttpParserError, HttpParserUpgrade) as error:
            self._fail_request(f"the answer is not HTTP/1.1: {error.__context__ or error}")
            return
        self._bytes += len(data)
        self._last_data_at = self._loop.time()
        if self._bytes > (ANSWER_BYTES_MAX if self._status else HEAD_BYTES_MAX):
            self._fail_request(
                f"the answer is too long: {self._bytes} bytes, and no end of its headers or body"
            )

    def eof_received(self) -> None:
        ends_with_connection = (
            self._status and not {"content-length", "transfer-encoding"} & self._headers.keys()
        )
        if ends_with_connection and self._answer is not None:
            self._closed_after = self._loop.time() - self._last_data_at
            self.on_message_complete()
        self._fail_request("the connection ended before the answer did")

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail_request(str(exc) if exc else "the connection was lost")
        self._transport = None

    # --- Callbacks of the parser

    def on_message_begin(self) -> None:
        if self._answer is None or self._answer.done():
            raise ValueError("nothing was asked")

    def on_header(self, name: bytes, value: bytes) -> None:
        if self._status:
            return  # trailers are ignored
        key, text = name.decode("latin-1").lower(), value.decode("latin-1")
        known = self._headers.get(key)
        self._headers[key] = text if known is None else f"{known}, {text}"

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()

    def on_body(self, data: bytes) -> None:
        self._body.append(data)

    def on_message_complete(self) -> None:
        assert self._answer is not None
        if self._status < 200:  # "100 Continue" and the like: the final response follows
            self._reset_response()
            return
        self._keep_alive = self._parser.should_keep_alive()
        if not self._answer.done():  # the caller may have just cancelled it
            self._answer.set_result(
                HttpResponse(self._status, self._headers, b"".join(self._body), self._closed_after)
            )
