"""Carries frames (`node.framing`) in order and once each, over one connection after the other.

The API server, or a proxy before it, may drop a connection at any time. So each end keeps its frames until
the other has confirmed them, and sends the rest again. Each batch begins with a header, which confirms frames
and has the number of the next one. A header without frames is a heartbeat. Both ends use this module.
"""

from __future__ import annotations

import struct
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import islice

from splitbrain.harness.worlds.node.framing import encode_frame, read_frame

LEASE_SECONDS = 20
"""How long faults last after the harness's last frame, and so how long it may take to connect again."""
HEARTBEAT_SECONDS = 2.0

_HEADER_CHANNEL = 0xFFFFFFFF
_HEADER = struct.Struct("!QQ")
_WINDOW_BYTES = 4 << 20


class Session:
    """One end. Any thread may use it."""

    def __init__(self, deliver: Callable[[int, bytes], object]) -> None:
        """`deliver` gets the channel and the data of each frame, and must not block."""
        self._deliver = deliver
        self._changed = threading.Condition()
        self._unconfirmed: deque[bytes] = deque()
        self._unconfirmed_bytes = 0
        self._confirmed_count = 0
        self._received_count = 0
        self._bytes_to_confirm = 0
        self._connection = 0
        """The number of the connection that may write."""
        self._heard = time.monotonic()

    @property
    def lease_seconds(self) -> float:
        """How much longer the other end may stay silent."""
        return self._heard + LEASE_SECONDS - time.monotonic()

    def send(self, channel: int, data: bytes) -> None:
        with self._changed:
            self._unconfirmed.append(frame := encode_frame(channel, data))
            self._unconfirmed_bytes += len(frame)
            self._changed.notify_all()

    def await_room(self) -> None:
        """Block while too much is unconfirmed, but no longer than the lease."""
        with self._changed:
            while self._unconfirmed_bytes > _WINDOW_BYTES and self.lease_seconds > 0:
                self._changed.wait(self.lease_seconds)

    def serve(self, read: Callable[[int], bytes], write: Callable[[bytes], object]) -> None:
        """Use a new connection until `read`, which returns an exact count of bytes, raises EOFError."""
        with self._changed:
            connection = self._connection = self._connection + 1
            self._heard = self._heard if connection > 1 else time.monotonic()
        threading.Thread(target=self._write_batches, args=[connection, write], daemon=True).start()
        try:
            with suppress(EOFError):
                self._read_batches(read)
        finally:
            with self._changed:
                self._connection += self._connection == connection
                self._changed.notify_all()

    def _read_batches(self, read: Callable[[int], bytes]) -> None:
        number = 0
        while True:
            channel, data = read_frame(read)
            with self._changed:
                self._heard, was_full = time.monotonic(), self._unconfirmed_bytes > _WINDOW_BYTES
                if channel == _HEADER_CHANNEL:
                    confirmed, number = _HEADER.unpack(data)
                    while self._confirmed_count < confirmed:
                        self._unconfirmed_bytes -= len(self._unconfirmed.popleft())
                        self._confirmed_count += 1
                elif (number := number + 1) > self._received_count:
                    self._received_count = number
                    self._bytes_to_confirm += len(data)
                    self._deliver(channel, data)
                if self._must_confirm() or (was_full and channel == _HEADER_CHANNEL):
                    self._changed.notify_all()

    def _must_confirm(self) -> bool:
        return self._bytes_to_confirm > _WINDOW_BYTES // 4

    def _write_batches(self, connection: int, write: Callable[[bytes], object]) -> None:
        written = -1

        def is_due() -> bool:
            is_behind = written < self._confirmed_count + len(self._unconfirmed)
            return is_behind or self._must_confirm() or connection != self._connection

        with suppress(OSError, ValueError):  # the connection is broken or closed
            while True:
                with self._changed:
                    self._changed.wait_for(is_due, HEARTBEAT_SECONDS)
                    if connection != self._connection:
                        return
                    first = max(written, self._confirmed_count)
                    written = self._confirmed_count + len(self._unconfirmed)
                    frames = [*islice(reversed(self._unconfirmed), written - first)]
                    frames.append(encode_frame(_HEADER_CHANNEL, _HEADER.pack(self._received_count, first)))
                    self._bytes_to_confirm = 0
                write(b"".join(reversed(frames)))
