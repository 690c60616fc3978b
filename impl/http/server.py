"""uvicorn's HTTP protocol on the agent's own listener, without uvicorn's server.

The protocol class speaks HTTP/1.1 on whatever transport it is given; what its server adds (signals, workers,
sockets, the Date header) belongs to the agent or is not needed.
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
from splitbrain.impl.http.application import Application, RoutedAgent
from splitbrain.impl.net.addresses import UNIX
from splitbrain.impl.net.connection_limit import Guests
from splitbrain.impl.ports import Listener, Ports
from splitbrain.impl.tls.stream import Session, TlsProtocol

log = logging.getLogger("agent.http")

KEEP_ALIVE_SECONDS = 90
"""An idle connection is closed after this (Go's default for clients, so that they close first, is 90 s)."""

HEAD_BYTES_MAX = 1024 * 1024
"""More in front of a body, or behind it, is not taken (Go's default, net/http, DefaultMaxHeaderBytes)."""

HEAD_SECONDS = 10.0
"""A head that has begun has to be over by then."""

DISCARDED_BYTES_MAX = 4 * 1024 * 1024
"""How much of a body is still read after its request was answered. Then the connection is closed."""

CLOSE_SECONDS = 1.0
"""How long requests in progress have when the server closes, and once more to notice that it has."""


class _InOrder(dict[Any, None]):
    """As much of a set as uvicorn needs, in the order in which it was filled.

    Of connections, a plain one has the order of addresses in memory: they would be closed in another one each
    time.
    """

    def add(self, value: Any) -> None:
        self[value] = None

    def discard(self, value: Any) -> None:
        self.pop(value, None)


class _Protocol(HttpToolsProtocol):
    """uvicorn's, which would take in a head without end, in any time, and from any number of connections."""

    guests: Guests
    _guest: str | None = None
    """The client's address, as long as it counts."""
    _head_bytes = 0
    """What has come since the parser last had something to show for it, roughly: the head is not over yet."""
    _discarded_bytes = 0
    _in_message = False
    """Between the end of a head and that of its body."""
    _deadline: asyncio.TimerHandle | None = None
    """When the connection ends unless the head does; before the first byte, unless one comes."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        address = self.client[0] if self.client else ""
        if self.guests.admit(address):
            self._guest = address
            self._deadline = self.loop.call_later(KEEP_ALIVE_SECONDS, transport.close)
        else:
            log.warning("%s has as many connections as it may have: one more is refused", address)
            self._refuse(_TOO_MANY_CONNECTIONS)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._end_deadline()
        if self._guest is not None:
            self.guests.leave(self._guest)

    def data_received(self, data: bytes) -> None:
        if self.transport.is_closing():
            return
        self._head_bytes += len(data)
        super().data_received(data)
        if self._head_bytes > HEAD_BYTES_MAX:
            self._refuse(_HEAD_TOO_LARGE)
        elif not self._head_bytes or self._in_message:
            self._end_deadline()
        elif self._deadline is None or self._head_bytes == len(data):
            self._end_deadline()
            self._deadline = self.loop.call_later(HEAD_SECONDS, self._refuse, _HEAD_TOO_SLOW)

    def _end_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _refuse(self, answer: bytes) -> None:
        if not self.transport.is_closing():
            if self.cycle is None or self.cycle.response_complete:  # else it would pass for that answer
                self.transport.write(answer)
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


def _refusal(status: str, text: str) -> bytes:
    head = "content-type: text/plain; charset=utf-8\r\nconnection: close"
    return f"HTTP/1.1 {status}\r\n{head}\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode()


_HEAD_TOO_LARGE = _refusal("431 Request Header Fields Too Large", "Request Header Fields Too Large")
_HEAD_TOO_SLOW = _refusal("408 Request Timeout", "Request Timeout")
_TOO_MANY_CONNECTIONS = _refusal(  # in Consul's words (agent/http.go)
    "429 Too Many Requests",
    "Your IP is issuing too many concurrent connections, please rate limit your calls\n",
)


class HttpServer:
    """A listening API."""

    def __init__(self, listeners: Sequence[Listener], state: ServerState) -> None:
        self._listeners = listeners
        self._state = state

    @property
    def port(self) -> int:
        """Of the first address."""
        return self._listeners[0].address[1]

    async def close(self) -> None:
        """Take no more connections, give requests in progress a moment, and end the rest."""
        for listener in self._listeners:
            listener.close()
        for protocol in list(self._state.connections):
            cast(Any, protocol).shutdown()
        await self._await_requests()
        # Handlers notice that their client has gone, and end by themselves.
        for protocol in list(self._state.connections):
            cast(Any, protocol).transport.abort()
        await self._await_requests()
        for task in list(self._state.tasks):
            task.cancel()

    async def _await_requests(self) -> None:
        if self._state.tasks:
            await asyncio.wait(list(self._state.tasks), timeout=CLOSE_SECONDS)


def _hand_over(path: str, where: HttpConfig) -> None:
    """Let those use a unix socket who may."""
    if where.socket_owner != (-1, -1):
        os.chown(path, *where.socket_owner)
    if where.socket_mode is not None:
        os.chmod(path, where.socket_mode)


class _Closed(asyncio.Protocol):
    """For whom there is nobody."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


async def serve(agent: RoutedAgent, ports: Ports) -> HttpServer:
    """Listen where the configuration says. Raises OSError if the port is taken."""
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
    state.connections = cast(Any, _InOrder())
    state.tasks = cast(Any, _InOrder())
    loop = asyncio.get_running_loop()

    guests = Guests(agent.config.http_max_conns_per_client)

    def protocol() -> asyncio.Protocol:
        made = _Protocol(config, state, {}, loop)
        made.guests = guests
        return made

    def secure() -> asyncio.Protocol:
        """With the certificate of the present, which a reload may exchange, and may take away."""
        context = agent.tls.https
        if context is None:
            return _Closed()
        made = TlsProtocol(protocol(), Session(context, server_side=True))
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
            (where.addresses, where.port, protocol),
            (where.https_addresses, https_port, secure),
        ):
            for host in addresses:
                is_socket = host.startswith(UNIX)
                if port >= 0 or (is_socket and factory is protocol):
                    listeners.append(await ports.network.listen(factory, (host, port)))
                    if is_socket:
                        _hand_over(host.removeprefix(UNIX), where)
    except BaseException:
        for listener in listeners:
            listener.close()
        raise
    return HttpServer(listeners, state)
