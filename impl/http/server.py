"""The HTTP/1.1 server, on the transports of any network port. llhttp (`httptools`) parses the requests.

Rules
-----
1. A connection's requests are handled one at a time, in order. A handler starts when the headers are
   complete, in a task with the context of the connection.
2. Reading pauses while a pipelined request waits, or more than `BUFFERED_BYTES_MAX` of a body are unread.
   A response waits while the transport's write buffer is full.
3. A request to switch protocols (`Upgrade`) is served as if it did not have that header.
4. An ordinary request costs one task and one write, and sets no timer.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections import deque
from collections.abc import Sequence
from typing import cast

import httptools

from splitbrain.impl.config import HttpConfig
from splitbrain.impl.http.application import AgentWithRoutes, Application
from splitbrain.impl.http.response import ClientDisconnected, Header
from splitbrain.impl.http.wire import PendingRequest, encode_final_error, encode_header, encode_long_body
from splitbrain.impl.net.addresses import UNIX
from splitbrain.impl.net.connection_limit import ConnectionLimiter
from splitbrain.impl.ports import Listener, Ports
from splitbrain.impl.tls.stream import TlsProtocol, TlsSession

log = logging.getLogger("agent.http")

KEEP_ALIVE_SECONDS = 90
"""The idle timeout of a connection. Go's clients use 90 s too, and so usually close first."""

HEAD_BYTES_MAX = 1024 * 1024
"""The size limit for a request's headers or trailers (Go's default: net/http, DefaultMaxHeaderBytes)."""

HEAD_SECONDS = 10.0
"""How long a client may take to send a request's headers after their first byte."""

BUFFERED_BYTES_MAX = 64 * 1024
"""How much of a body is read ahead of its handler."""

DISCARDED_BYTES_MAX = 4 * 1024 * 1024
"""How much of a body is read and discarded after the response was sent, before the connection is closed."""

CLOSE_SECONDS = 1.0
"""How long a closing server waits for requests in progress, both before and after it aborts their
connections."""

_INVALID = encode_final_error(400, "the request is not valid HTTP")
_HEAD_TOO_SLOW = encode_final_error(408, "Request Timeout")
_HEAD_TOO_LARGE = encode_final_error(431, "Request Header Fields Too Large")
_TOO_MANY_CONNECTIONS = encode_final_error(
    429, "this address has too many connections (limits.http_max_conns_per_client)\n"
)


class _ServerState:
    """The state that all connections of a server share."""

    def __init__(self, agent: AgentWithRoutes) -> None:
        self.application = Application(agent)
        self.common_headers = b"".join(map(encode_header, self.application.common_headers))
        self.keep_alive = (
            b"close" not in dict(self.application.common_headers).get(b"connection", b"").lower()
        )
        self.connection_limit = ConnectionLimiter(agent.config.http_max_conns_per_client)
        self.connections: dict[_Connection, None] = {}
        """Not a set, so that the connections close in the same order in each run."""
        self.tasks: dict[PendingRequest, asyncio.Task[None]] = {}


class _Connection(asyncio.Protocol):
    """One client's connection. It also implements the callbacks of its parser."""

    def __init__(self, server: _ServerState) -> None:
        self._server = server
        self._loop = asyncio.get_running_loop()
        self._parser = self._make_parser()
        self._requests: deque[PendingRequest] = deque()
        """The requests without a complete response. Only the first has a handler."""
        self._writable = asyncio.Event()
        self._writable.set()
        self._is_reading_paused = False
        self._active_at = self._loop.time()
        self._head_timer: asyncio.TimerHandle | None = None
        # The request that is arriving:
        self._url = b""
        self._headers: list[Header] = []
        self._expects_continue = False
        self._in_body = False
        self._head_bytes = 0
        """The approximate number of bytes received of headers that are still incomplete."""
        self._discarded_bytes = 0

    def _make_parser(self) -> httptools.HttpRequestParser:
        parser = httptools.HttpRequestParser(self)
        parser.set_dangerous_leniencies(lenient_data_after_close=True)  # such data is ignored
        return parser

    # --- Callbacks of the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        peer = transport.get_extra_info("peername")
        self._client = str(peer[0]) if isinstance(peer, tuple) else ""
        if self._server.connection_limit.try_acquire(self._client):
            self._server.connections[self] = None
            self._start_idle_timer()
        else:
            log.warning("refused a connection from %s: it has reached its connection limit", self._client)
            self._send_error_and_close(_TOO_MANY_CONNECTIONS)

    def connection_lost(self, exc: Exception | None) -> None:
        if self in self._server.connections:
            del self._server.connections[self]
            self._server.connection_limit.release(self._client)
            self._idle_timer.cancel()
        self._cancel_head_timer()
        for request in self._requests:
            request.close()
        self._writable.set()
        self.transport.close()
        self._parser = httptools.HttpRequestParser(None)  # breaks the reference cycle

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        if self.transport.is_closing():
            return
        self._head_bytes += len(data)
        self._parse(data)
        if self._head_bytes > HEAD_BYTES_MAX:
            self._send_error_and_close(_HEAD_TOO_LARGE)
        elif self._head_bytes and not self._in_body and self._head_timer is None:
            self._head_timer = self._loop.call_later(HEAD_SECONDS, self._on_head_timeout)

    def _parse(self, data: bytes) -> None:
        while True:
            try:
                self._parser.feed_data(data)
                return
            except httptools.HttpParserUpgrade as upgrade:
                # The parser has skipped the body, which it takes for the start of another protocol.
                method, version = self._parser.get_method(), self._parser.get_http_version().encode()
                kept = [b"%b: %b\r\n" % one for one in self._headers if one[0] != b"upgrade"]
                if len(kept) == len(self._headers):  # CONNECT
                    break
                lines = b"".join(kept)
                data = b"%b %b HTTP/%b\r\n%b\r\n%b" % (
                    method,
                    self._url,
                    version,
                    lines,
                    data[upgrade.args[0] :],
                )
                self._parser = self._make_parser()
            except httptools.HttpParserError:
                break
        log.warning("invalid request from %s", self._client or "local")
        if len(self._requests) > (1 if self._in_body else 0):
            # An earlier request may take effect, and the client would take the error for its response.
            self._requests[0].keep_alive = False
        elif not self.transport.is_closing():
            self.transport.write(_INVALID)
            self.transport.close()

    # --- Callbacks of the parser. An exception in one makes the request invalid.

    def on_message_begin(self) -> None:
        self._url, self._headers, self._expects_continue = b"", [], False

    def on_url(self, part: bytes) -> None:
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        if name == b"expect" and value.lower() == b"100-continue":
            self._expects_continue = True
        self._headers.append((name, value))

    def on_headers_complete(self) -> None:
        parser = self._parser
        if parser.should_upgrade():
            return
        self._cancel_head_timer()
        self._head_bytes, self._discarded_bytes, self._in_body = 0, 0, True
        url = httptools.parse_url(self._url.replace(b"#", b"%23"))  # a request has no fragment
        if url.path is None or not url.path.isascii():
            raise ValueError("the URL has no valid path")
        request = PendingRequest(
            parser.get_method().decode(),
            url.path,
            url.query or b"",
            self._headers,
            self._server.keep_alive and parser.should_keep_alive() and parser.get_http_version() != "1.0",
            self._expects_continue,
            self.transport,
            self._update_reading,
        )
        self._requests.append(request)
        if len(self._requests) == 1:
            self._start_handler(request)
        else:
            self._update_reading()

    def on_body(self, data: bytes) -> None:
        self._head_bytes = 0
        if self._requests:
            self._requests[-1].add_to_body(data)
            self._update_reading()
            return
        self._active_at = self._loop.time()
        self._discarded_bytes += len(data)
        if self._discarded_bytes > DISCARDED_BYTES_MAX:
            self.transport.close()

    def on_message_complete(self) -> None:
        if self._in_body and self._requests:
            self._requests[-1].end_body()
        self._head_bytes, self._in_body = 0, False

    # --- Responding

    def _start_handler(self, request: PendingRequest) -> None:
        self._server.tasks[request] = self._loop.create_task(self._serve(request))

    async def _serve(self, request: PendingRequest) -> None:
        server, keep_alive = self._server, False
        try:
            response = await server.application.respond(
                request.method, request.path, request.query, request.headers, request.receive, self._client
            )
            if not self._writable.is_set():
                await self._writable.wait()
            request.start_response(response, server.common_headers)
            if response.pieces or response.stream is not None:
                async for data in encode_long_body(response):
                    await self._writable.wait()
                    request.continue_response(data)
            keep_alive = request.keep_alive
        except ClientDisconnected:
            pass
        except Exception:
            log.exception("cannot send the response to a %s request", request.method)
        finally:
            del server.tasks[request]
            self._requests.popleft()
            if not keep_alive:
                self.transport.close()
        self._active_at = self._loop.time()
        if self._is_reading_paused:
            self._update_reading()
        if self._requests and not self.transport.is_closing():
            self._start_handler(self._requests[0])

    def _update_reading(self) -> None:
        waiting = len(self._requests)
        must_pause = waiting > 1 or (waiting == 1 and len(self._requests[0].body) > BUFFERED_BYTES_MAX)
        if must_pause != self._is_reading_paused and not self.transport.is_closing():
            self._is_reading_paused = must_pause
            if must_pause:
                self.transport.pause_reading()
            else:
                self.transport.resume_reading()

    # --- Closing

    def close_after_responses(self) -> None:
        if self._requests:
            self._requests[-1].keep_alive = False
        else:
            self.transport.close()

    def _start_idle_timer(self) -> None:
        since = self._active_at
        self._idle_timer = self._loop.call_at(since + KEEP_ALIVE_SECONDS, self._close_if_idle, since)

    def _close_if_idle(self, since: float) -> None:
        if self._requests or self._head_timer is not None:
            self._active_at = self._loop.time()
        elif self._active_at == since:
            self.transport.close()
            return
        self._start_idle_timer()

    def _on_head_timeout(self) -> None:
        if self._requests:  # such as a blocking query that a stray line break has followed
            self.close_after_responses()
        else:
            self._send_error_and_close(_HEAD_TOO_SLOW)

    def _cancel_head_timer(self) -> None:
        if self._head_timer is not None:
            self._head_timer.cancel()
            self._head_timer = None

    def _send_error_and_close(self, response: bytes) -> None:
        if not self.transport.is_closing():
            if not self._requests:  # otherwise the client would take it for the pending response
                self.transport.write(response)
            self.transport.close()


class HttpServer:
    """The running HTTP and HTTPS listeners of one agent."""

    def __init__(self, listeners: Sequence[Listener], state: _ServerState) -> None:
        self._listeners = listeners
        self._state = state

    @property
    def port(self) -> int:
        """The port of the first listener."""
        return self._listeners[0].address[1]

    async def close(self) -> None:
        """Stop accepting connections, wait briefly for requests in progress, and cancel the rest."""
        for listener in self._listeners:
            listener.close()
        for connection in list(self._state.connections):
            connection.close_after_responses()
        await self._wait_for_pending_requests()
        # Handlers see this as a client disconnect, and finish by themselves.
        for connection in list(self._state.connections):
            connection.transport.abort()
        await self._wait_for_pending_requests()
        for task in list(self._state.tasks.values()):
            task.cancel()

    def abort(self) -> None:
        """Drop all connections, and cancel the requests in progress."""
        for connection in list(self._state.connections):
            connection.transport.abort()
        for task in list(self._state.tasks.values()):
            task.cancel()

    async def _wait_for_pending_requests(self) -> None:
        if self._state.tasks:
            await asyncio.wait(list(self._state.tasks.values()), timeout=CLOSE_SECONDS)


def _set_socket_permissions(path: str, config: HttpConfig) -> None:
    """Give a Unix socket its configured owner and mode."""
    if config.socket_owner != (-1, -1):
        os.chown(path, *config.socket_owner)
    if config.socket_mode is not None:
        os.chmod(path, config.socket_mode)


class _CloseOnConnectProtocol(asyncio.Protocol):
    """A protocol that closes each connection at once. HTTPS uses it while there is no certificate."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


async def start_http_server(agent: AgentWithRoutes, ports: Ports) -> HttpServer:
    """Start the HTTP server on the configured addresses. Raises OSError if a port is taken."""
    state = _ServerState(agent)
    loop = asyncio.get_running_loop()

    def make_protocol() -> asyncio.Protocol:
        return _Connection(state)

    def make_tls_protocol() -> asyncio.Protocol:
        """Create the protocol for one HTTPS connection.

        The certificate is looked up for each connection, because a configuration reload may replace it.
        """
        context = agent.tls.https
        if context is None:
            return _CloseOnConnectProtocol()
        made = TlsProtocol(make_protocol(), TlsSession(context, server_side=True))
        deadline = loop.call_later(
            agent.config.https_handshake_timeout_ns / 1e9, lambda: made.transport.abort()
        )
        made.opened.add_done_callback(lambda _: deadline.cancel())
        return made

    where, https_port = agent.config.http, agent.config.https_port
    if https_port >= 0 and agent.tls.https is None:
        log.warning("ports.https is disabled: there is no certificate (tls.https.cert_file, key_file)")
        https_port = -1
    listeners: list[Listener] = []
    try:
        for addresses, port, factory in (
            (where.addresses, where.port, make_protocol),
            (where.https_addresses, https_port, make_tls_protocol),
        ):
            for host in addresses:
                is_socket = host.startswith(UNIX)
                if port >= 0 or (is_socket and factory is make_protocol):
                    listeners.append(await ports.network.listen(factory, (host, port)))
                    if is_socket:
                        _set_socket_permissions(host.removeprefix(UNIX), where)
    except BaseException:
        for listener in listeners:
            listener.close()
        raise
    return HttpServer(listeners, state)
