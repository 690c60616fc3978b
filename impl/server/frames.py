"""Length-prefixed framing for connections: a big-endian u32, then that many bytes.

The first byte of a connection selects its protocol, as on Consul's server port (agent/pool/conn.go, RPCType).
Invalid input closes the connection and has no other effect.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Callable
from typing import Final, cast

import msgspec

RPC: Final = 0
RAFT: Final = 1

FRAME_BYTES_MAX = 64 * 1024 * 1024
"""The largest frame. A longer one closes the connection."""

DECODE_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
"""The exceptions that decoding arbitrary bytes can raise."""

_LENGTH = struct.Struct(">I")

log = logging.getLogger("agent.rpc")


class FramedConnection(asyncio.Protocol):
    """One end of a TCP connection that carries length-prefixed messages (frames). It calls `received` for
    each frame, and `lost` once when the connection closes."""

    def __init__(self, kind: int | None = None) -> None:
        """Create one end of a connection. For an outgoing connection, `kind` is the first byte to send, which
        selects the protocol. For an incoming one it is None."""
        self.kind = kind
        self.peer = "?"
        self.received: Callable[[bytes], None] = _discard_frame
        self.lost: Callable[[], None] = _do_nothing
        self.writable: Callable[[], None] = _do_nothing
        """Called when the peer has read enough for more to be sent."""
        self.is_writable = True
        """False while the transport's write buffer is full."""
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not subclass it
        peer = transport.get_extra_info("peername")
        if peer:  # None if the peer has already disconnected
            self.peer = f"{peer[0]}:{peer[1]}"
        if self.kind is not None:
            self._transport.write(bytes((self.kind,)))

    def on_protocol_byte(self, kind: int) -> None:
        """Handle the first byte from the peer, which selects the protocol (RPC or Raft). Subclasses set the
        `received` and `lost` callbacks, or call `log_and_abort`."""

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer
        if buffer:
            buffer += data
            del buffer[: self._deliver_frames(buffer)]
        else:
            taken = self._deliver_frames(data)
            if taken < len(data):
                buffer += data[taken:]

    def _deliver_frames(self, data: bytes | bytearray) -> int:
        """Deliver the complete frames in `data`, and return the number of bytes consumed."""
        start, size = 0, len(data)
        if self.kind is None:
            self.kind = data[0]
            start = 1
            self.on_protocol_byte(self.kind)
        while self._transport is not None and size - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(data, start)
            if length > FRAME_BYTES_MAX:
                self.log_and_abort(f"a frame of {length} bytes; the limit is {FRAME_BYTES_MAX}")
                break
            first, end = start + _LENGTH.size, start + _LENGTH.size + length
            if size < end:
                break
            start = end
            self.received(bytes(data[first:end]))
        return start

    def send(self, payload: bytes) -> None:
        """Send one frame, or drop it if the connection is closed."""
        if self._transport is not None:
            self._transport.write(_LENGTH.pack(len(payload)) + payload)

    def pause_writing(self) -> None:
        self.is_writable = False

    def resume_writing(self) -> None:
        self.is_writable = True
        self.writable()

    @property
    def is_open(self) -> bool:
        return self._transport is not None

    @property
    def partial_frame_bytes(self) -> int:
        """The number of bytes buffered for an incomplete frame."""
        return len(self._buffer)

    @property
    def unsent_bytes(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def log_and_abort(self, why: str) -> None:
        """Log a protocol violation by the peer, and abort the connection."""
        log.warning("closed the connection with %s: %s", self.peer, why)
        self.abort()

    def abort(self) -> None:
        transport, self._transport = self._transport, None
        self._buffer.clear()
        if transport is not None:
            transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.lost()


def _discard_frame(frame: bytes) -> None:
    """Drop a frame. This is the default for `FramedConnection.received`."""


def _do_nothing() -> None:
    """Ignore the event. This is the default for the `lost` and `writable` callbacks of `FramedConnection`."""
