"""Takes over an open TCP connection, so that bytes can be added to it and removed from it.

The ends then count different bytes, so all further segments must pass the splice.

Rules
-----
1. A byte is acknowledged to its sender once the receiver has acknowledged all that was written up to then.
   Windows, keepalives, closes and resets pass too, so both ends still notice a cut or a dead peer.
2. The splice retransmits what it has written. It drops a segment behind a gap, which its sender repeats.
3. Positions count from the takeover. Earlier bytes may still be under way, and pass as they are.
4. Segments have no options. Linux accepts that on a connection with timestamps.
5. After a forged response, the caller gets nothing until the callee's TCP has answered a keepalive. So a
   callee that is gone, unreachable or rebooted sends no error. The caller's retransmissions repeat the probe.
6. A splice must not slow its connection for life. Long segments stay whole. The sender obeys the receiver's
   window, so as many bytes may be in flight as it has sent, except while the splice retransmits.
"""

from __future__ import annotations

import math
import struct
from collections import deque
from collections.abc import Iterator

from splitbrain.harness.worlds.links.frames import build_frame, reverse_frame, subtract_sequences
from splitbrain.harness.worlds.links.held_packets import (
    ACK,
    FIN,
    RST,
    SEQUENCE_SPACE,
    SYN,
    TcpSegment,
)

_PUSH = 0x08
_FLIGHT_BYTES = 32 << 10
"""The least room in an open window, whose scale is unknown if the handshake was not seen."""
_SEGMENT_BYTES_MAX = (1 << 16) - 256
"""The longest payload that fits into an IP packet with any headers."""
_FIRST_WINDOW = 64
_RETRY_SECONDS_MIN, _RETRY_SECONDS_MAX = 0.2, 3.2


class Pipe:
    """One direction of a spliced connection. `frame` and `segment` give its addresses."""

    def __init__(self, frame: bytes, segment: TcpSegment, origin: int, acknowledged: int) -> None:
        self._frame, self._segment, self.origin = frame, segment, origin
        self.received = 0
        """The position of the sender's next byte."""
        self.has_ended = self.is_closed = False
        """Whether the sender's FIN has come, and whether one has been written."""
        self.delivered = self._confirmed = min(0, subtract_sequences(acknowledged, origin))
        """The position that the receiver has acknowledged, and the one that the sender may be told."""
        self.written = self.sent = self.sent_max = 0
        self.window = _FIRST_WINDOW
        """The receiver's window, as in its header."""
        self.reported: tuple[int, int] | None = self.delivered, self.window
        """The acknowledgement and the window that the sender last got. None if it has asked again."""
        self.is_probed = False
        self.retry_at, self._retry_seconds = math.inf, _RETRY_SECONDS_MIN
        self._unacknowledged = bytearray()
        self._marks = deque[tuple[int, int]]()
        """Pairs of `written` and `received`."""
        self._shift = self._retried = 0
        """`written` less `received` at the last confirmed mark, and `sent_max` at the last retry."""

    def write(self, data: bytes | bytearray) -> None:
        if not self.is_closed:
            self._unacknowledged += data
            self.written += len(data)

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self.written += 1

    def locate(self, sequence: int, near: int) -> int:
        """Return the position of a sequence number, which wraps."""
        return near + subtract_sequences(sequence, self.origin + near)

    def acknowledge(self, sequence: int, window: int) -> None:
        position = self.locate(sequence, self.delivered)
        if not self.delivered <= position <= self.sent_max:
            return
        if position > self.delivered:
            del self._unacknowledged[: max(0, position) - max(0, self.delivered)]
            self.retry_at, self._retry_seconds = math.inf, _RETRY_SECONDS_MIN
        self.sent = max(self.sent if window else 0, position)
        self.delivered, self.window = position, window
        if self.is_probed:
            self.is_probed, self.reported = False, None

    def confirm(self) -> int:
        """Return the position that may be acknowledged to the sender."""
        if self.received > (self._marks[-1][1] if self._marks else self._confirmed):
            self._marks.append((self.written, self.received))
        self._confirmed = max(self._confirmed, min(0, self.delivered))
        while self._marks and self._marks[0][0] <= self.delivered:
            written, self._confirmed = self._marks.popleft()
            self._shift = written - self._confirmed
        return self._confirmed

    def take_due_pieces(self, now: float) -> Iterator[tuple[int, int, bytes]]:
        """Yield the position, flags and payload of each segment to send."""
        first = max(0, self.delivered)
        room = _FLIGHT_BYTES if self.window else 0
        if now >= self.retry_at:
            self.sent, self.retry_at, room, self._retried = first, math.inf, max(room, 1), self.sent_max
            self._retry_seconds = min(2 * self._retry_seconds, _RETRY_SECONDS_MAX)
        elif self.window and first >= self._retried:
            room = max(room, self.received + self._shift - first)
        while (position := self.sent) < min(self.written, first + room):
            offset = position - first
            payload = bytes(self._unacknowledged[offset : min(room, offset + _SEGMENT_BYTES_MAX)])
            self.sent += len(payload) or 1
            self.sent_max = max(self.sent_max, self.sent)
            yield position, _PUSH if payload else FIN, payload
        if first < self.written:
            self.retry_at = min(self.retry_at, now + self._retry_seconds)

    def build(self, back: Pipe, position: int, flags: int = 0, payload: bytes = b"") -> bytes:
        """Return a frame for the receiver. `back` is the opposite direction."""
        back.reported = confirmed, window = back.confirm(), back.window
        numbers = (one % SEQUENCE_SPACE for one in (self.origin + position, back.origin + confirmed))
        header = self._segment.tcp_header[:4] + struct.pack("!IIBBH4x", *numbers, 5 << 4, ACK | flags, window)
        return build_frame(self._frame, TcpSegment(self._segment.ip_header, header, payload))


class Splice:
    """A connection that was taken over just before one of the caller's segments."""

    def __init__(self, frame: bytes, segment: TcpSegment, callee_sequence: int, callee_ack: int) -> None:
        self.requests = Pipe(frame, segment, segment.sequence, callee_ack)
        self.responses = Pipe(*reverse_frame(frame, segment), callee_sequence, segment.acknowledgement)
        self.awaits_callee = False
        """Set this after writing a forged response (rule 5)."""
        self._is_reset = False
        self._passed: list[tuple[Pipe, bytes]] = []

    @property
    def retry_at(self) -> float:
        return min((pipe.retry_at for pipe in self._list_sending_pipes()), default=math.inf)

    def receive(self, pipe: Pipe, segment: TcpSegment) -> bytes:
        """Return the new bytes in a segment of the pipe's sender. Write them before `take_due_frames`."""
        back, flags = self._get_opposite(pipe), segment.tcp_header[13]
        self.awaits_callee &= pipe is self.requests
        if flags & RST:
            self._is_reset = True
            for position in sorted({pipe.delivered, pipe.sent_max}):  # only the exact one is accepted
                self._pass(pipe, position, RST)
        elif self._is_reset:
            self._pass(back, back.locate(segment.acknowledgement, back.delivered), RST)
        if self._is_reset or flags & SYN:
            return b""
        back.acknowledge(segment.acknowledgement, int.from_bytes(segment.tcp_header[14:16]))
        start = pipe.locate(segment.sequence, pipe.received)
        if start < 0 and segment.payload:
            self._pass(pipe, start, _PUSH, segment.payload[: min(-start, _SEGMENT_BYTES_MAX)])
        if start < pipe.confirm() and segment.length:  # an acknowledgement was lost
            pipe.reported = None
        elif start < pipe.confirm():  # a keepalive, or a probe of a closed window
            pipe.is_probed = True
            self._pass(pipe, pipe.delivered - 1)
        if not start <= pipe.received < start + segment.length:
            return b""
        data = segment.payload[pipe.received - start :]
        pipe.received, pipe.has_ended = start + segment.length, bool(flags & FIN)
        return data

    def take_due_frames(self, now: float) -> list[tuple[Pipe, bytes]]:
        """Return the frames to send, each with the pipe whose receiver gets it."""
        if self.awaits_callee and not self._is_reset:  # Linux limits its answers to probes without a byte
            self._pass(self.requests, self.requests.delivered - 1, payload=b"\0")
        for pipe in self._list_sending_pipes():
            for piece in pipe.take_due_pieces(now):
                self._pass(pipe, *piece)
            if _has_news(self._get_opposite(pipe)):
                self._pass(pipe, pipe.sent if pipe.window else pipe.delivered)
        frames, self._passed = self._passed, []
        return frames

    def _list_sending_pipes(self) -> list[Pipe]:
        if self._is_reset:
            return []
        return [self.requests] if self.awaits_callee else [self.requests, self.responses]

    def _get_opposite(self, pipe: Pipe) -> Pipe:
        return self.responses if pipe is self.requests else self.requests

    def _pass(self, pipe: Pipe, position: int, flags: int = 0, payload: bytes = b"") -> None:
        self._passed.append((pipe, pipe.build(self._get_opposite(pipe), position, flags, payload)))


def _has_news(pipe: Pipe) -> bool:
    """Return whether the sender needs an acknowledgement. A closed socket would answer one with a reset."""
    confirmed = pipe.confirm()
    if pipe.reported is None or pipe.reported[0] != confirmed:
        return True
    return pipe.reported[1] != pipe.window and not pipe.has_ended
