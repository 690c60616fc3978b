"""Runs uvicorn's HTTP protocol on the agent's own listeners, without uvicorn's server.

The protocol class speaks HTTP/1.1 on any transport. What uvicorn's server adds (signals, workers, sockets,
the Date header) is done by the agent or is not needed.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Sequence
from typing import Any, cast

from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.server import ServerState

from splitbrain.impl.config import HttpConfig
from splitbrain.impl.http.application import AgentWithRoutes, Application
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

DISCARDED_BYTES_MAX = 4 * 1024 * 1024
"""How much of a body is read and discarded after the response was sent, before the connection is closed."""

CLOSE_SECONDS = 1.0
"""How long a closing server waits for requests in progress, both before and after it aborts their
connections."""


class _OrderedSet(dict[Any, None]):
    """An insertion-ordered set, with only the methods that uvicorn uses.

    A plain set orders connections by memory address, so they would close in a different order in each run.
    """

    def add(self, value: Any) -> None:
        self[value] = None

    def discard(self, value: Any) -> None:
        self.pop(value, None)


class _HttpProtocolWithLimits(HttpToolsProtocol):
    """uvicorn's protocol, with limits on header size, header time and connections per client."""

    connection_limit: ConnectionLimiter
    _counted_address: str | None = None
    """The client's IP address, if the connection counts toward the limit per client."""
    _head_bytes = 0
    """The approximate number of bytes received of headers that are still incomplete."""
    _discarded_bytes = 0
    _in_message = False
    """Whether a request's headers are complete and its body is not."""
    _deadline: asyncio.TimerHandle | None = None
    """The timer that closes the connection if the first byte, or the end of the headers, comes too late."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        address = self.client[0] if self.client else ""
        if self.connection_limit.try_acquire(address):
            self._counted_address = address
            self._deadline = self.loop.call_later(KEEP_ALIVE_SECONDS, transport.close)
        else:
            log.warning("refused a connection from %s: it has reached its connection limit", address)
            self._send_error_and_close(_TOO_MANY_CONNECTIONS)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._cancel_close_timer()
        if self._counted_address is not None:
            self.connection_limit.release(self._counted_address)

    def data_received(self, data: bytes) -> None:
        if self.transport.is_closing():
            return
        self._head_bytes += len(data)
        super().data_received(data)
        if self._head_bytes > HEAD_BYTES_MAX:
            self._send_error_and_close(_HEAD_TOO_LARGE)
        elif not self._head_bytes or self._in_message:
            self._cancel_close_timer()
        elif self._deadline is None or self._head_bytes == len(data):
            self._cancel_close_timer()
            self._deadline = self.loop.call_later(HEAD_SECONDS, self._send_error_and_close, _HEAD_TOO_SLOW)

    def _cancel_close_timer(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _send_error_and_close(self, response: bytes) -> None:
        if not self.transport.is_closing():
            # otherwise the client would take it for the pending response
            if self.cycle is None or self.cycle.response_complete:
                self.transport.write(response)
            self.transport.close()

    def on_headers_complete(self) -> None:
        self._head_bytes, self._in_message = 0, True
        self._discarded_bytes = 0
        super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        self._head_bytes = 0
        super().on_body(body)
        if self.cycle.response_complete:
            self._discarded_bytes += len(body)
            if self._discarded_bytes > DISCARDED_BYTES_MAX:
                self.transport.close()

    def on_message_complete(self) -> None:
        self._head_bytes, self._in_message = 0, False
        super().on_message_complete()


def _encode_error_response(status: str, text: str) -> bytes:
    head = "content-type: text/plain; charset=utf-8\r\nconnection: close"
    return f"HTTP/1.1 {status}\r\n{head}\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode()


_HEAD_TOO_LARGE = _encode_error_response(
    "431 Request Header Fields Too Large", "Request Header Fields Too Large"
)
_HEAD_TOO_SLOW = _encode_error_response("408 Request Timeout", "Request Timeout")
_TOO_MANY_CONNECTIONS = _encode_error_response(  # Consul's message (agent/http.go)
    "429 Too Many Requests",
    "Your IP is issuing too many concurrent connections, please rate limit your calls\n",
)


class HttpServer:
    """The running HTTP and HTTPS listeners of one agent."""

    def __init__(self, listeners: Sequence[Listener], state: ServerState) -> None:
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
        for make_protocol in list(self._state.connections):
            cast(Any, make_protocol).shutdown()
        await self._wait_for_pending_requests()
        # Handlers see this as a client disconnect, and finish by themselves.
        for make_protocol in list(self._state.connections):
            cast(Any, make_protocol).transport.abort()
        await self._wait_for_pending_requests()
        for task in list(self._state.tasks):
            task.cancel()

    async def _wait_for_pending_requests(self) -> None:
        if self._state.tasks:
            await asyncio.wait(list(self._state.tasks), timeout=CLOSE_SECONDS)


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
    config = Config(
        cast(Any, Application(agent)),
        interface="asgi3",
        lifespan="off",
        ws="none",
        log_config=None,
        access_log=False,
        server_header=False,
        date_header=False,
        proxy_headers=False,
        timeout_keep_alive=KEEP_ALIVE_SECONDS,
    )
    config.load()
    state = ServerState()
    state.connections = cast(Any, _OrderedSet())
    state.tasks = cast(Any, _OrderedSet())
    loop = asyncio.get_running_loop()

    connection_limit = ConnectionLimiter(agent.config.http_max_conns_per_client)

    def make_protocol() -> asyncio.Protocol:
        made = _HttpProtocolWithLimits(config, state, {}, loop)
        made.connection_limit = connection_limit
        return made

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
