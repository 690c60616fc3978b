"""Shapes links in user space with netfilter's packet queues, for hosts without netem.

iptables rules put outgoing packets into a queue by destination address, with one queue per shape. The kernel
reports each packet over netlink (linux/netfilter/nfnetlink_queue.h), and holds it until a thread here sends a
verdict. If this process exits, the held packets are lost and the rules let all others pass.

A packet on a held or trickling link is dropped, and its contents wait in a queue (`links.held_packets`). They
are sent through a raw socket.
"""

from __future__ import annotations

import heapq
import ipaddress
import itertools
import math
import select
import socket
import struct
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from splitbrain.harness.faults.shape import Shape
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links.held_packets import HeldPacketQueues
from splitbrain.harness.worlds.links.packet_fate import LinkModel, flip_bit
from splitbrain.harness.worlds.ssh import iptables

_PLACE = ("splitbrain_queues", "mangle", "POSTROUTING")
_QUEUES = range(0x5B11, 0x5B20)
"""The queue numbers, chosen so that other programs are unlikely to use them."""
_COPY = 0x5B11
"""The packet mark on duplicates and released packets, which keeps them from being queued again."""
_GATE_POLL_SECONDS = 0.002
"""How soon the thread notices that a held link has begun to trickle."""

_PACKETS_MAX = 100_000
"""The packet limit of a queue. It is high because overflow would cause loss that no fault asked for."""
_BUFFER_BYTES = 8 << 20
_MESSAGE_BYTES_MAX = 1 << 17

_NETLINK_NETFILTER = 12
_SOL_NETLINK, _NETLINK_NO_ENOBUFS = 270, 5
_SO_RCVBUFFORCE, _SO_MARK = 33, 36
_REQUEST, _ACKNOWLEDGE = 1, 4
_ERROR, _PACKET, _VERDICT, _CONFIGURE = 2, 0x300, 0x301, 0x302
_COMMAND, _PARAMETERS, _LENGTH_MAX = 1, 2, 3
_BIND, _COPY_PACKET = 1, 2
_PACKET_HEADER, _VERDICT_HEADER, _PAYLOAD = 1, 2, 10
_DROP, _ACCEPT = 0, 1


class _HeldPacket(NamedTuple):
    """A delayed packet, with the time at which to release it or to send its duplicate."""

    due: float
    number: int
    """A tie-breaker that keeps packets with the same due time in order."""
    queue: int
    packet: int
    """The kernel's id of the packet in its queue."""
    wrong: bytes | None
    """The corrupted contents that replace the packet's, or None."""
    content: bytes
    is_duplicate: bool


class NfqueueShaper:
    """An injector that delays, drops or duplicates outgoing packets, using netfilter queues.

    It works only as long as this process lives.
    """

    def __init__(
        self, ports: Sequence[int], on_packet: Callable[[bytes], None] = lambda packet: None
    ) -> None:
        """Bind the netfilter queues, and start the thread that serves them.

        Traffic on the SSH `ports` is never queued. The thread calls `on_packet` with each queued packet.
        Raises OSError if iptables or netfilter queues are unavailable.
        """
        self._on_packet = on_packet
        self._shapes: dict[int, Shape] = {}
        """The shape of each queue, by queue number."""
        self._models: dict[tuple[int, bytes], LinkModel] = {}
        """The model of each link, by queue number and destination address."""
        self._kernel = _bind_queues()
        self._waiting: list[_HeldPacket] = []
        self._numbers = itertools.count()
        self._held_packet_queues = HeldPacketQueues[bytes]()
        """The queues of held packets, by destination address."""
        self._has_held_or_trickling_link = False
        self._gate_lock = threading.Lock()
        self._chain = iptables.Chain(*_PLACE, ports)
        self._thread = threading.Thread(target=self._run_packet_loop, daemon=True)
        self._thread.start()

    def shape(self, shapes: Sequence[tuple[Mapping[str, Any], Sequence[Sequence[str]]]]) -> None:
        """Delay, drop or otherwise impair outgoing packets as `shapes` specifies (see `shaping.Shapes`).

        Traffic to all other destinations returns to normal. Raises OSError on failure.
        """
        if len(shapes) > len(_QUEUES):
            raise OSError(f"there can be {len(_QUEUES)} shapes at a time, and not {len(shapes)}")
        rules = []
        for queue, (shape, receivers) in zip(_QUEUES, shapes, strict=False):
            self._shapes[queue] = Shape(**shape)
            protocol = f"-p {shape['protocol']} " if shape["protocol"] else ""
            hold = f"{protocol}-m mark ! --mark {_COPY} -j NFQUEUE --queue-num {queue} --queue-bypass"
            rules += [(one, f"-d {one} {hold}") for addresses in receivers for one in addresses]
        by_address = {
            ipaddress.ip_address(one).packed: Shape(**shape)
            for shape, receivers in shapes
            for addresses in receivers
            for one in addresses
        }
        with self._gate_lock:
            self._has_held_or_trickling_link = any(
                shape.is_held_or_trickling for shape in by_address.values()
            )
            for _, packet in self._held_packet_queues.configure(by_address, time.monotonic()):
                _send_raw_packet(packet)
        self._chain.set_rules(rules)
        if not self._thread.is_alive():
            raise OSError("the thread that delays packets has exited, so links were not shaped")

    def _run_packet_loop(self) -> None:
        linux.minimize_timer_slack()
        with self._kernel:
            while True:
                ready, _, _ = select.select([self._kernel], [], [], self._compute_seconds_to_sleep())
                if ready:
                    self._handle_packet(self._kernel.recv(_MESSAGE_BYTES_MAX))
                with self._gate_lock:
                    while self._waiting and self._waiting[0].due <= time.monotonic():
                        self._release_packet(heapq.heappop(self._waiting))
                    for _, packet in self._held_packet_queues.release_due_frames(time.monotonic()):
                        _send_raw_packet(packet)

    def _compute_seconds_to_sleep(self) -> float | None:
        now = time.monotonic()
        due = self._waiting[0].due if self._waiting else math.inf
        with self._gate_lock:
            if self._has_held_or_trickling_link:
                due = min(due, self._held_packet_queues.find_next_release_time(), now + _GATE_POLL_SECONDS)
        return max(0.0, due - now) if due < math.inf else None

    def _handle_packet(self, message: bytes) -> None:
        kind, attributes = _parse_message(message)
        if kind != _PACKET:
            return
        queue = int.from_bytes(message[18:20])
        packet = int.from_bytes(attributes[_PACKET_HEADER][:4])
        content = attributes[_PAYLOAD]
        self._on_packet(content)
        six = content[0] >> 4 == 6
        link, shape = (queue, _parse_destination_ip(content)), self._shapes[queue]
        if (model := self._models.get(link)) is None or model.shape != shape:
            model = self._models[link] = LinkModel(shape)
        arrivals = model.draw_arrivals(len(content), time.monotonic())
        wrong = None
        if arrivals and arrivals[0].damaged:
            wrong = flip_bit(content, 40 if six else 4 * (content[0] & 0xF))
            arrivals = arrivals if wrong else []
        if not arrivals:
            self._send_verdict(queue, packet, _DROP)
        for i, (due, _) in enumerate(arrivals):
            held = _HeldPacket(due, next(self._numbers), queue, packet, wrong, content, is_duplicate=i > 0)
            heapq.heappush(self._waiting, held)

    def _release_packet(self, held: _HeldPacket) -> None:
        link = _parse_destination_ip(held.content)
        # The queue would repair the checksum of a corrupted packet, which its receiver drops anyway.
        is_queued = held.wrong is None and self._held_packet_queues.try_to_hold_frame(
            link, held.content, time.monotonic()
        )
        if not held.is_duplicate:
            self._send_verdict(held.queue, held.packet, _DROP if is_queued else _ACCEPT, held.wrong)
        elif not is_queued:
            _send_raw_packet(held.content)

    def _send_verdict(self, queue: int, packet: int, verdict: int, content: bytes | None = None) -> None:
        """Tell the kernel whether to accept or drop (`verdict`) the queued packet with the id `packet`.

        `content`, if given, replaces the packet's bytes.
        """
        attributes = {_VERDICT_HEADER: struct.pack("!II", verdict, packet)}
        if content is not None:
            attributes[_PAYLOAD] = content
        with suppress(OSError):  # the packet's interface is gone
            self._kernel.send(_encode_message(_VERDICT, queue, attributes))


def explain_why_unavailable() -> str | None:
    """Return why netfilter queues are unavailable, or None. Call this only in a private network namespace."""
    try:
        chain = iptables.Chain(*_PLACE, [22])
        chain.set_rules([("192.0.2.1", f"-d 192.0.2.1 -j NFQUEUE --queue-num {_QUEUES[0]} --queue-bypass")])
        _bind_queues().close()
    except OSError as error:
        return str(error)
    return None


def remove_rules() -> None:
    """Remove the rules that queue packets, if there are any."""
    iptables.remove(*_PLACE)


def _parse_destination_ip(packet: bytes) -> bytes:
    return packet[24:40] if packet[0] >> 4 == 6 else packet[16:20]


def _send_raw_packet(packet: bytes) -> None:
    """Send a complete IP packet through a raw socket, marked so that it bypasses the netfilter queues.

    Errors are ignored, so the packet is lost if there is no longer a route to its destination.
    """
    family = socket.AF_INET6 if packet[0] >> 4 == 6 else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as sock:
        sock.setsockopt(socket.SOL_SOCKET, _SO_MARK, _COPY)
        sock.sendto(packet, (socket.inet_ntop(family, _parse_destination_ip(packet)), 0))


def _bind_queues() -> socket.socket:
    """Return a netlink socket that receives the packets of all netfilter queues in `_QUEUES`.

    Raises OSError if the kernel refuses.
    """
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    kernel.bind((0, 0))
    kernel.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
    kernel.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
    for queue in _QUEUES:
        for settings in (
            {_COMMAND: struct.pack("!BBH", _BIND, 0, 0)},
            {
                _PARAMETERS: struct.pack("!IB", 0, _COPY_PACKET),
                _LENGTH_MAX: struct.pack("!I", _PACKETS_MAX),
            },
        ):
            kernel.send(_encode_message(_CONFIGURE, queue, settings, _ACKNOWLEDGE))
            answer = kernel.recv(_MESSAGE_BYTES_MAX)
            if code := -struct.unpack_from("=i", answer, 16)[0]:
                kernel.close()
                raise OSError(code, "the kernel has no queue for netfilter's packets")
    return kernel


def _encode_message(message_type: int, queue: int, attributes: Mapping[int, bytes], flags: int = 0) -> bytes:
    body = struct.pack("!BBH", socket.AF_UNSPEC, 0, queue)
    for name, value in attributes.items():
        body += struct.pack("=HH", 4 + len(value), name) + value + bytes(-len(value) % 4)
    return struct.pack("=IHHII", 16 + len(body), message_type, _REQUEST | flags, 0, 0) + body


def _parse_message(message: bytes) -> tuple[int, dict[int, bytes]]:
    """Return the type and the attributes of a netlink message."""
    length, kind = struct.unpack_from("=IH", message)
    attributes, at = {}, 20
    while at < length:
        size, name = struct.unpack_from("=HH", message, at)
        attributes[name & 0x3FFF] = message[at + 4 : at + size]
        at += size + 3 & ~3
    return kind, attributes
