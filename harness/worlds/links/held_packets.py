"""Holds the packets of a link, and releases them in a random order (`Shape.held` and `Shape.trickle_ms`).

`links.switch` and `ssh.nfqueue` both pass their packets through `HeldPacketQueues`.

Rules
-----
1. Each TCP connection has its own queue, so its bytes keep their order. All other packets of a link share one
   queue, which is released in a random order.
2. Each queue releases one piece after each random gap, independently of the others. After a hold, they start
   at different times. Otherwise one queue would seldom get more than a few pieces ahead of another.
3. TCP merges the messages that it could not send. A merged segment is therefore split into pieces of the size
   of the connection's smallest segment, which is about one message.
4. Segments without data pass at once, so that holding one direction does not stall the other.
5. Nothing is acknowledged on the receiver's behalf. TCP therefore recovers from any packet that is dropped
   here: a retransmission of held data, or a packet that finds its queue full.
6. In most releases, the queues start in turn, roughly the oldest first. An old message does harm mostly while
   its receiver has not yet learned what happened since. In the others, each starts at a random time.
"""

from __future__ import annotations

import math
import random
import struct
from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from splitbrain.harness.faults.shape import PROTOCOLS, Shape

QUEUE_PACKETS_MAX = 1000
START_GAPS_MAX = 400
"""The latest start of a queue after a hold, in mean gaps. It is log-uniform, so that a queue may be a few
messages behind another, or all of them."""
IN_TURN_CHANCE = 0.8
_SAME_AGE_SECONDS = 0.3
"""Queues that began within this time may start in any order."""
_LEAD_GAPS_MAX = 20
"""How far a queue may get beyond its held packets, into its sender's backlog, before the next one starts."""
_RELEASED_MAX = 50
PIECE_BYTES_MIN = 32
PIECE_BYTES_MAX = 1200
"""The longest payload of a piece. With its headers, it fits IPv6's smallest MTU."""

FIN, SYN, RST, ACK = 0x01, 0x02, 0x04, 0x10
SEQUENCE_SPACE = 1 << 32

_Link = TypeVar("_Link", bound=Hashable)


class TcpSegment(NamedTuple):
    """A TCP segment."""

    ip_header: bytes
    tcp_header: bytes
    payload: bytes

    @classmethod
    def parse(cls, packet: bytes) -> TcpSegment | None:
        """Return the segment in an IP packet, or None if the packet is not TCP."""
        if len(packet) < 40 or packet[0] >> 4 not in (4, 6):
            return None
        is_ipv6 = packet[0] >> 4 == 6
        tcp = 40 if is_ipv6 else 4 * (packet[0] & 0xF)
        if packet[6 if is_ipv6 else 9] != PROTOCOLS["tcp"] or len(packet) < tcp + 20:
            return None
        payload = tcp + 4 * (packet[tcp + 12] >> 4)
        # Ethernet pads short packets. The length is 0 if the packet is too long for the field.
        length = int.from_bytes(packet[4:6] if is_ipv6 else packet[2:4])
        end = length + 40 * is_ipv6 if length else len(packet)
        return cls(packet[:tcp], packet[tcp:payload], packet[payload:end])

    @property
    def addresses(self) -> bytes:
        return self.ip_header[8:40] if self.ip_header[0] >> 4 == 6 else self.ip_header[12:20]

    @property
    def sequence(self) -> int:
        return int.from_bytes(self.tcp_header[4:8])

    @property
    def acknowledgement(self) -> int:
        return int.from_bytes(self.tcp_header[8:12])

    @property
    def length(self) -> int:
        """The segment's length in TCP sequence numbers: one for each byte of payload, and one for a FIN."""
        return len(self.payload) + (self.tcp_header[13] & FIN)

    def split(self, size: int) -> tuple[TcpSegment, TcpSegment]:
        """Split the segment in two after `size` bytes of payload. A FIN flag goes to the second segment."""
        first, rest = bytearray(self.tcp_header), bytearray(self.tcp_header)
        first[13] &= ~FIN
        rest[4:8] = ((self.sequence + size) % SEQUENCE_SPACE).to_bytes(4)
        return (
            TcpSegment(self.ip_header, bytes(first), self.payload[:size]),
            TcpSegment(self.ip_header, bytes(rest), self.payload[size:]),
        )

    def encode(self, *, is_offloaded: bool = False) -> bytes:
        """Return the IP packet, with its lengths and checksums. An offloaded one sums only the addresses."""
        ip, tcp = bytearray(self.ip_header), bytearray(self.tcp_header)
        size = len(tcp) + len(self.payload)
        if ip[0] >> 4 == 6:
            ip[4:6] = size.to_bytes(2)
        else:
            ip[2:4], ip[10:12] = (len(ip) + size).to_bytes(2), bytes(2)
            ip[10:12] = compute_checksum(ip)
        tcp[16:18], pseudo_header = bytes(2), self.addresses + struct.pack("!HH", PROTOCOLS["tcp"], size)
        if is_offloaded:
            tcp[16:18] = (int.from_bytes(pseudo_header) % 0xFFFF).to_bytes(2)
        else:
            tcp[16:18] = compute_checksum(pseudo_header + tcp + self.payload)
        return bytes(ip + tcp) + self.payload


def compute_checksum(data: bytes | bytearray) -> bytes:
    """Return the Internet checksum (RFC 1071) of `data`, which must not be all zeros."""
    # 0x10000 is 1 modulo 0xFFFF, so this is the ones' complement sum of the 16-bit words.
    return (-int.from_bytes(data + bytes(len(data) % 2)) % 0xFFFF).to_bytes(2)


@dataclass(slots=True)
class _DatagramQueue:
    """A queue of the non-TCP packets that are held back on one link. They are released in random order."""

    created: float
    items: list[bytes] = field(default_factory=list)
    due: float = math.inf

    def count_pieces(self) -> int:
        return len(self.items)

    def add(self, frame: bytes) -> None:
        if len(self.items) < QUEUE_PACKETS_MAX:
            self.items.append(frame)

    def pop_next_frame(self, *, is_flushing: bool) -> bytes:
        return self.items.pop(random.randrange(len(self.items)))


@dataclass(slots=True)
class _TcpSegmentQueue:
    """A queue of the TCP segments that are held back in one direction of one connection."""

    created: float
    prefix: bytes
    """The bytes that precede the IP packet in each released frame."""
    items: deque[TcpSegment] = field(default_factory=deque)
    due: float = math.inf
    piece_bytes: int = PIECE_BYTES_MAX
    released: list[TcpSegment] = field(default_factory=list)
    """The pieces released since the queue was last empty. Their acknowledgements may be on the way."""

    def count_pieces(self) -> int:
        return sum(math.ceil(one.length / self.piece_bytes) for one in self.items)

    def add(self, segment: TcpSegment) -> None:
        if len(self.items) >= QUEUE_PACKETS_MAX:
            return
        size = len(segment.payload)
        for queued in (*self.released, *self.items):  # a retransmission may merge several, and add new data
            overlap = queued.length - (segment.sequence - queued.sequence) % SEQUENCE_SPACE
            if overlap >= segment.length:
                return
            if overlap > 0:
                _, segment = segment.split(overlap)
        self.items.append(segment)
        if size:
            self.piece_bytes = max(PIECE_BYTES_MIN, min(self.piece_bytes, size))

    def pop_next_frame(self, *, is_flushing: bool) -> bytes:
        segment, size = self.items.popleft(), PIECE_BYTES_MAX if is_flushing else self.piece_bytes
        if len(segment.payload) > size:
            segment, rest = segment.split(size)
            self.items.appendleft(rest)
        self.released = [*self.released[-_RELEASED_MAX:], segment] if self.items else []
        return self.prefix + segment.encode()


class HeldPacketQueues(Generic[_Link]):
    """The queues of packets that are held back (`Shape.held`) or released slowly (`Shape.trickle_ms`).

    Times are those of `time.monotonic`.
    """

    def __init__(self, offload_bytes: int = 0, link_header_bytes: int = 0) -> None:
        """Create empty queues for frames with the given header sizes.

        A frame starts with a header of `offload_bytes` bytes that describes its checksum and segmentation
        offloads. A link-layer header of `link_header_bytes` bytes follows, and then the IP packet.
        """
        self._offload_bytes = offload_bytes
        self._ip_offset = offload_bytes + link_header_bytes
        self._shapes: Mapping[_Link, Shape] = {}
        self._queues: dict[tuple[_Link, bytes], _TcpSegmentQueue | _DatagramQueue] = {}

    def configure(self, shapes: Mapping[_Link, Shape], now: float) -> list[tuple[_Link, bytes]]:
        """Set which links hold back their packets, according to each link's `Shape`.

        Links that no longer hold back packets are flushed. Returns their queued (link, frame) pairs, which
        the caller must deliver.
        """
        self._shapes = {link: shape for link, shape in shapes.items() if shape.is_held_or_trickling}
        flushed = []
        for (link, connection), queue in list(self._queues.items()):
            if link in self._shapes:
                continue
            while queue.items:
                flushed.append((link, queue.pop_next_frame(is_flushing=True)))
            del self._queues[link, connection]
        self._schedule_starts(now)
        return flushed

    def _schedule_starts(self, now: float) -> None:
        is_in_turn, turn = random.random() < IN_TURN_CHANCE, 0.0
        for (link, _), queue in sorted(
            self._queues.items(), key=lambda item: item[1].created + random.uniform(0, _SAME_AGE_SECONDS)
        ):
            gaps = min(turn, START_GAPS_MAX) if is_in_turn else START_GAPS_MAX ** random.random()
            self._schedule_next_release(link, queue, now + gaps * self._shapes[link].trickle_ms / 1000)
            if queue.due < math.inf:
                turn += queue.count_pieces() + random.uniform(0, _LEAD_GAPS_MAX)

    def try_to_hold_frame(self, link: _Link, frame: bytes, now: float) -> bool:
        """Queue the frame if its link is holding back packets, and return whether it was queued.

        If the result is False, the caller must deliver the frame now. TCP SYNs, and segments with neither
        data nor a FIN, are never queued.
        """
        if link not in self._shapes:
            return False
        segment = TcpSegment.parse(frame[self._ip_offset :])
        if segment is None:
            queue = self._queues.setdefault((link, b""), _DatagramQueue(now))
            assert isinstance(queue, _DatagramQueue)
            queue.add(frame)
        elif not segment.length or segment.tcp_header[13] & SYN:
            return False
        else:
            # A piece has complete checksums, and needs no offload.
            prefix = bytes(self._offload_bytes) + frame[self._offload_bytes : self._ip_offset]
            connection = segment.addresses + segment.tcp_header[:4]
            queue = self._queues.setdefault((link, connection), _TcpSegmentQueue(now, prefix))
            assert isinstance(queue, _TcpSegmentQueue)
            queue.add(segment)
        if queue.due == math.inf:
            self._schedule_next_release(link, queue, now)
        return True

    def release_due_frames(self, now: float) -> Iterator[tuple[_Link, bytes]]:
        """Remove and yield one (link, frame) pair from each queue whose next release time has come."""
        due = [(link, queue) for (link, _), queue in self._queues.items() if queue.due <= now]
        for link, queue in sorted(due, key=lambda item: item[1].due):
            yield link, queue.pop_next_frame(is_flushing=False)
            self._schedule_next_release(link, queue, now)

    def find_next_release_time(self) -> float:
        """Return when the next queued frame is due for release, or infinity if none is scheduled."""
        return min((queue.due for queue in self._queues.values()), default=math.inf)

    def _schedule_next_release(
        self, link: _Link, queue: _TcpSegmentQueue | _DatagramQueue, now: float
    ) -> None:
        shape = self._shapes[link]
        is_waiting = shape.held or not queue.items
        queue.due = math.inf if is_waiting else now + random.expovariate(1000 / shape.trickle_ms)
