"""TLS over any asyncio transport, using an in-memory session.

The event loop's built-in TLS works only with its own transports. This module works with any `ports.Network`.

Rules
-----
1. On a server, the inner protocol is notified of a connection before the handshake, so that it can count and
   close it. On a client, it is notified after the handshake has authenticated the peer.
2. Invalid data or an invalid certificate from the peer causes an alert and closes the connection.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from typing import Any, cast

READ_BYTES = 16 * 1024
"""The most plaintext in a TLS record (RFC 8446, 5.1). One read returns one whole record."""

log = logging.getLogger("agent.tls")


class TlsSession:
    """One end of a TLS connection, without I/O."""

    def __init__(self, context: ssl.SSLContext, *, server_side: bool, server_name: str | None = None) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ssl = context.wrap_bio(
            self._incoming, self._outgoing, server_side=server_side, server_hostname=server_name
        )
        self._unsent: list[bytes] = []
        """The plaintext that waits for the handshake to finish."""
        self.is_open = False
        self.has_ended = False
        """Whether the peer has sent close_notify."""

    def decrypt_received_bytes(self, data: bytes) -> bytes:
        """Process bytes from the peer, and return the decrypted plaintext. Raises ssl.SSLError."""
        self._incoming.write(data)
        try:
            if not self.is_open:
                self._ssl.do_handshake()
                self.is_open = True
                unsent, self._unsent = self._unsent, []
                for text in unsent:
                    self.write_plaintext(text)
            return self._read_plaintext()
        except ssl.SSLWantReadError:
            return b""

    def _read_plaintext(self) -> bytes:
        pieces = []
        try:
            # A read without input would raise, which costs more than decrypting a short record.
            while self._incoming.pending:
                piece = self._ssl.read(READ_BYTES)
                if not piece:
                    self.has_ended = True
                    break
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        return b"".join(pieces)

    def write_plaintext(self, text: bytes | bytearray | memoryview) -> None:
        if not self.is_open:
            self._unsent.append(bytes(text))
            return
        left = memoryview(text)
        while left:
            left = left[self._ssl.write(left) :]

    def send_close_notify(self) -> None:
        """Queue the TLS alert that announces the end of the connection. The peer's own alert is not
        awaited."""
        try:
            self._ssl.unwrap()
        except ssl.SSLError:
            pass  # Do not wait for the peer's close_notify. The peer may also be gone.

    def take_outgoing_bytes(self) -> bytes:
        """Return the encrypted bytes that must be sent to the peer."""
        return self._outgoing.read()

    def get_peer_dns_names(self) -> list[str]:
        """Return the DNS names in the peer's certificate, or [] if no certificate was required."""
        certificate: dict[str, Any] = dict(self._ssl.getpeercert() or {})
        return [name for kind, name in certificate.get("subjectAltName", ()) if kind == "DNS"]


class TlsTransport(asyncio.Transport):
    """A transport that encrypts writes and passes them to an underlying transport."""

    def __init__(self, beneath: asyncio.Transport, session: TlsSession) -> None:
        super().__init__()
        self.underlying = beneath
        self._session = session

    def flush(self) -> None:
        data = self._session.take_outgoing_bytes()
        if data and not self.underlying.is_closing():
            self.underlying.write(data)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self.underlying.is_closing():
            self._session.write_plaintext(data)
            self.flush()

    def close(self) -> None:
        if not self.underlying.is_closing():
            self._session.send_close_notify()
            self.flush()
            self.underlying.close()

    def abort(self) -> None:
        self.underlying.abort()

    def is_closing(self) -> bool:
        return self.underlying.is_closing()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self.underlying.get_extra_info(name, default)

    def get_write_buffer_size(self) -> int:
        return self.underlying.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self.underlying.set_write_buffer_limits(high, low)

    def pause_reading(self) -> None:
        self.underlying.pause_reading()

    def resume_reading(self) -> None:
        self.underlying.resume_reading()


class TlsProtocol(asyncio.Protocol):
    """A protocol that runs the `inner` protocol over a TLS session."""

    def __init__(
        self, inner: asyncio.Protocol, session: TlsSession, *, greeting: bytes | None = None
    ) -> None:
        """Wrap `inner`. A client passes `greeting`, which is sent in plaintext before the handshake."""
        self.opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """A future that completes after the handshake, or fails with an OSError."""
        self.opened.add_done_callback(_mark_exception_retrieved)
        self._inner = inner
        self._session = session
        self._greeting = greeting
        self._is_inner_connected = False
        """Whether the inner protocol's `connection_made` has been called."""
        self._peer = "?"
        self._error: Exception | None = None

    @property
    def transport(self) -> TlsTransport:
        return self._transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        beneath = cast(asyncio.Transport, transport)
        self._transport = TlsTransport(beneath, self._session)
        peer = transport.get_extra_info("peername")
        if peer:
            self._peer = f"{peer[0]}:{peer[1]}"
        if self._greeting is None:
            self._connect_inner_protocol()
        else:
            beneath.write(self._greeting)
            self._session.decrypt_received_bytes(b"")
            self._transport.flush()

    def _connect_inner_protocol(self) -> None:
        self._is_inner_connected = True
        self._inner.connection_made(self._transport)

    def data_received(self, data: bytes) -> None:
        try:
            text = self._session.decrypt_received_bytes(data)
        except (ssl.SSLError, ssl.CertificateError) as error:
            self._error = ConnectionError(explain_tls_error(error))
            log.warning("ended the connection with %s: %s", self._peer, self._error)
            self._transport.flush()
            self._transport.underlying.close()
            return
        self._transport.flush()
        if self._session.is_open and not self.opened.done():
            if not self._is_inner_connected:
                self._connect_inner_protocol()
            self.opened.set_result(None)
        if text:
            self._inner.data_received(text)
        if self._session.has_ended and not self._transport.is_closing():
            self._transport.close()

    def pause_writing(self) -> None:
        if self._is_inner_connected:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._is_inner_connected:
            self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.opened.done():
            self.opened.set_exception(
                self._error or exc or ConnectionResetError("closed in the TLS handshake")
            )
        if self._is_inner_connected:
            self._inner.connection_lost(exc or self._error)


def explain_tls_error(error: ssl.SSLError | ssl.CertificateError) -> str:
    """Return a readable message for a TLS error, without its location in the C source."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verification failed: {error.verify_message}"
    return f"TLS: {(getattr(error, 'reason', None) or str(error)).lower().replace('_', ' ')}"


def _mark_exception_retrieved(opened: asyncio.Future[None]) -> None:
    """Retrieve the future's exception, so that asyncio does not log it if the future is never awaited."""
    if not opened.cancelled():
        opened.exception()
