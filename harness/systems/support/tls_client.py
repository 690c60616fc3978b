"""The client's side of TLS, over a connection of any world. The simulated event loop has no TLS."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import suppress
from typing import cast

from splitbrain.harness.worlds import Cluster


async def connect_with_tls(
    cluster: Cluster,
    inner: asyncio.Protocol,
    node: str,
    port: int,
    context: ssl.SSLContext,
    greeting: bytes = b"",
    server_name: str | None = None,
) -> TlsConnection:
    """Connect `inner` to a node's port, and return its transport after the handshake. Raises OSError.

    `greeting` is sent in plaintext first. In TLS 1.3 a server rejects the client's certificate only after the
    client's handshake is complete, so `inner` sees that as a lost connection.
    """
    connection = TlsConnection(inner, context, greeting, server_name)
    transport, _ = await cluster.connect(lambda: connection, node, port)
    try:
        await connection.await_handshake()
    except BaseException:
        transport.abort()
        raise
    return connection


class TlsConnection(asyncio.Protocol, asyncio.Transport):
    """The protocol of a TCP connection, and the transport of the protocol inside its TLS session."""

    def __init__(
        self,
        inner: asyncio.Protocol,
        context: ssl.SSLContext,
        greeting: bytes,
        server_name: str | None = None,
    ) -> None:
        super().__init__()
        self._inner = inner
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._outgoing.write(greeting)
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=server_name)
        self._handshake_ended = asyncio.Event()
        self._is_established = False
        self._error: Exception | None = None

    async def await_handshake(self) -> None:
        await self._handshake_ended.wait()
        if not self._is_established:
            raise ConnectionResetError(f"no TLS handshake: {self._error or 'the connection was closed'}")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.data_received(b"")

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        try:
            with suppress(ssl.SSLWantReadError):
                if not self._is_established:
                    self.session.do_handshake()
                    self._is_established = True
                    self._inner.connection_made(self)
                    self._handshake_ended.set()
                while text := self.session.read(1 << 16):
                    self._inner.data_received(text)
                self._inner.eof_received()
                self.abort()
        except ssl.SSLError as error:
            self._error = ConnectionResetError(f"TLS: {error.reason}")
            self.abort()
        self._flush()

    def eof_received(self) -> None:
        if self._is_established:  # many servers close the connection without ending the TLS session
            self._inner.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handshake_ended.set()
        if self._is_established:
            self._inner.connection_lost(self._error or exc)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        left = memoryview(data)
        while left and not self.is_closing():
            left = left[self.session.write(left) :]
        self._flush()

    def _flush(self) -> None:
        if (data := self._outgoing.read()) and not self.is_closing():
            self._transport.write(data)

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def abort(self) -> None:
        self._transport.abort()
