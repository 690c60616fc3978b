"""A user-space switch that shapes links when the kernel has no netem, and holds messages.

The switch is a child process. It reads the packets of shaped links from their senders' bridge ports, and
writes them to their receivers' ports when they are due. The bridge drops its own copies of these packets, and
forwards all others itself (`links.bridge`).

Rules
-----
1. A packet's fate is decided when it is sent, by the link's shape at that time. A packet that is due after
   its link was cut or unshaped is lost.
2. Latency alone does not reorder: packets of a link that are due at the same time keep their order.
3. Packets are forwarded as the sender handed them over: with offloaded checksums, and unsegmented up to 64
   kB. (Kernels before 6.2 cannot describe unsegmented UDP, so that is lost.) Only a packet that is to be
   corrupted gets its checksum computed here, so that the receiver detects the damage. If it is unsegmented,
   it is dropped.
4. ARP is left to the bridge, as it is for cuts.
5. A packet that is due on a held or trickling link waits in a queue (`links.held_packets`). It is delivered
   before the request returns that cuts or opens its link.
6. TCP packets between watched nodes pass `links.call_watcher` before they are shaped.

Each request is one line of JSON: a step for the watcher, or the arguments of `UserspaceSwitch.configure`. The
response is a line with a result and an error message.
"""

from __future__ import annotations

import ctypes
import errno
import heapq
import itertools
import json
import math
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, NoReturn

from splitbrain.harness.faults.shape import PROTOCOLS, Shape
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links.call_watcher import CallWatcher
from splitbrain.harness.worlds.links.frames import RECEIVER, SENDER
from splitbrain.harness.worlds.links.held_packets import HeldPacketQueues
from splitbrain.harness.worlds.links.packet_fate import LinkModel, flip_bit

Route = tuple[str, str, str]
"""A route through the bridge: input port, receiver's MAC address, output port."""
Configuration = Sequence[tuple[Mapping[str, Any], Sequence[Route]]]
"""The switch's configuration: the fields of each `worlds.Shape`, and the routes that have that shape."""

FRAME_BYTES_MAX = 1 << 17
BATCH_PACKETS = 64
"""How many packets are read from one sender before the next sender's turn."""
BUFFER_BYTES = 4 << 20

_LONG_SLEEP_SECONDS, _WAKE_UP_SECONDS = 0.002, 0.0003
"""A long sleep ends late, so the switch wakes this much earlier and then sleeps for the rest."""

_ETH_P_ALL = 3
"""The protocol to bind to. With any other, the bridge takes the packet first and the socket sees nothing."""
_ETH_P_ARP = 0x0806
_SOL_PACKET, _PACKET_VNET_HDR, _PACKET_IGNORE_OUTGOING = 263, 15, 23
_SO_ATTACH_FILTER = 26
_HEADER_BYTES = 10
"""The size of the header that precedes each packet and describes its offloads (linux/virtio_net.h)."""
_PRIORITY = 1
"""The priority of forwarded packets. With 0, `families.NetdevTable` would take them for a new port's."""
_NEEDS_CHECKSUM = 1
_ETHERNET_BYTES = 14
_ETH_P_IP, _ETH_P_IPV6 = b"\x08\x00", b"\x86\xdd"


class UserspaceSwitch:
    """A handle on the child process that delays and drops packets when the kernel has no netem.

    The constructor forks, so call it before starting any threads.
    """

    def __init__(self) -> None:
        ours, theirs = socket.socketpair()
        if os.fork() == 0:
            ours.close()
            linux.die_with_parent()
            _run_switch(theirs)
        theirs.close()
        self._control = ours.makefile("rw")
        ours.close()

    def configure(self, configuration: Configuration, watched: Sequence[tuple[str, str, str]] = ()) -> None:
        """Replace the switch's configuration. `configuration` lists the links to forward, with their loss and
        delay. `watched` has a port, a MAC address and a name for each interface whose calls are watched.

        Raises OSError on failure, after which the switch's configuration is unknown.
        """
        self.send_request({"configuration": configuration, "watched": watched})

    def send_request(self, request: Mapping[str, Any]) -> Any:
        """Send a request to the switch, and return its result. Raises OSError."""
        try:
            self._control.write(json.dumps(request) + "\n")
            self._control.flush()
            result, error = json.loads(self._control.readline())
        except (OSError, ValueError):
            result, error = None, "the switch for shaped links has ended"
        if error:
            raise OSError(error)
        return result


def _run_switch(control: socket.socket) -> NoReturn:
    linux.minimize_timer_slack()
    forwarder, messages = _PacketForwarder(), control.makefile("rw")
    while True:
        ready, _, _ = select.select(
            [control, *forwarder.senders], [], [], forwarder.seconds_until_next_packet()
        )
        if control in ready:
            message = messages.readline()
            if not message:
                os._exit(0)
            try:
                response = forwarder.handle_request(json.loads(message)), ""
            except OSError as error:
                response = None, str(error)
            messages.write(json.dumps(response) + "\n")
            messages.flush()
            continue
        for sender in ready:
            forwarder.receive_packets(sender)
        forwarder.deliver_due_packets()


class _Link(NamedTuple):
    """A directed link: the sender's port, and the receiver's MAC address."""

    sender: str
    receiver: bytes


class _PacketForwarder:
    def __init__(self) -> None:
        self.senders: dict[socket.socket, str] = {}
        """The port on which each capturing socket listens."""
        self._models: dict[_Link, tuple[LinkModel, str]] = {}
        """The model and the output port of each shaped link."""
        self._receivers: dict[str, socket.socket] = {}
        self._waiting: list[tuple[float, int, _Link, bytes]] = []
        """A heap of the packets in flight, ordered by due time."""
        self._numbers = itertools.count()
        self._held_packet_queues = HeldPacketQueues[_Link](_HEADER_BYTES, _ETHERNET_BYTES)
        self._watcher = CallWatcher()
        self._watched: dict[bytes, tuple[str, str]] = {}
        """The port and the node's name for each watched MAC address."""

    def handle_request(self, request: Mapping[str, Any]) -> Any:
        if "step" in request:
            result = self._watcher.handle_request(request, time.monotonic())
            self._empty_outbox(time.monotonic())
            return result
        for port, address, name in request["watched"]:
            self._watched[bytes.fromhex(address.replace(":", ""))] = port, name
        self.replace_configuration(request["configuration"])
        return None

    def replace_configuration(self, configuration: Configuration) -> None:
        """Forward packets on the links in `configuration` from now on, with the loss and delay that it
        specifies.

        Opens the packet sockets that the new links need, and closes those that are no longer used.
        """
        before, self._models = self._models, {}
        for shape, routes in configuration:
            for sender, address, receiver in routes:
                link, model = (
                    _Link(sender, bytes.fromhex(address.replace(":", ""))),
                    LinkModel(Shape(**shape)),
                )
                there, _ = before.get(link, (model, ""))
                # Keep the model of an unchanged link, so that new packets do not overtake queued ones.
                self._models[link] = (there if there.shape == model.shape else model), receiver
        shapes = {link: model.shape for link, (model, _) in self._models.items()}
        for link, frame in self._held_packet_queues.configure(shapes, time.monotonic()):
            self._send_frame(before[link][1], frame)
        wanted: dict[str, set[bytes]] = {}
        for link in self._models:
            wanted.setdefault(link.sender, set()).add(link.receiver)
        unwanted = []
        for sock, port in list(self.senders.items()):
            if port in wanted:
                _attach_mac_address_filter(sock, wanted.pop(port))
            else:
                del self.senders[sock]
                unwanted.append(sock)
        for port, addresses in wanted.items():
            with _ignore_missing_port():
                self.senders[_open_capture_socket(port, addresses)] = port
        ends = {receiver for _, receiver in self._models.values()}
        unwanted += [self._receivers.pop(port) for port in self._receivers.keys() - ends]
        for port in ends - self._receivers.keys():
            with _ignore_missing_port():
                self._receivers[port] = _open_packet_socket(port, 0)
        # Closing a packet socket takes 20 ms, which must not delay packets or a heal.
        threading.Thread(target=_close_sockets, args=(unwanted,), daemon=True).start()

    def receive_packets(self, sock: socket.socket) -> None:
        port, now = self.senders[sock], time.monotonic()
        for _ in range(BATCH_PACKETS):
            try:
                frame = sock.recv(FRAME_BYTES_MAX)
            except OSError:
                break  # no more packets, or the port is gone
            link = _Link(port, frame[RECEIVER])
            if link not in self._models:
                continue
            sender = self._watched.get(frame[SENDER])
            if sender and _parse_ip_protocol(frame) == PROTOCOLS["tcp"]:
                self._watcher.inspect(frame, sender[1], self._watched[link.receiver][1], now)
                self._empty_outbox(now)
            elif self._is_shaped(link, frame):
                self._shape_frame(link, frame, now)
        self._watcher.note_work(time.monotonic() - now)

    def _empty_outbox(self, now: float) -> None:
        for frame in self._watcher.release_due_frames(now):
            link = _Link(self._watched[frame[SENDER]][0], frame[RECEIVER])
            if link not in self._models:
                continue
            if self._is_shaped(link, frame):
                self._shape_frame(link, frame, now)
            else:
                self._send_frame(self._models[link][1], frame)

    def _is_shaped(self, link: _Link, frame: bytes) -> bool:
        protocol = self._models[link][0].shape.protocol
        return not protocol or _parse_ip_protocol(frame) == PROTOCOLS[protocol]

    def _shape_frame(self, link: _Link, frame: bytes, now: float) -> None:
        model, _ = self._models[link]
        for due, is_damaged in model.draw_arrivals(len(frame) - _HEADER_BYTES, now):
            if is_damaged and model.shape.is_held_or_trickling:
                continue  # the queue would repair its checksum
            carried = _corrupt_frame(frame) if is_damaged else frame
            if carried is not None:
                heapq.heappush(self._waiting, (due, next(self._numbers), link, carried))

    def seconds_until_next_packet(self) -> float | None:
        due = min(
            self._waiting[0][0] if self._waiting else math.inf,
            self._held_packet_queues.find_next_release_time(),
            self._watcher.find_next_release_time(),
        )
        seconds = max(0.0, due - time.monotonic())
        if seconds > _LONG_SLEEP_SECONDS:
            seconds -= _WAKE_UP_SECONDS
        return seconds if due < math.inf else None

    def deliver_due_packets(self) -> None:
        now = time.monotonic()
        self._empty_outbox(now)
        while self._waiting and self._waiting[0][0] <= now:
            _, _, link, frame = heapq.heappop(self._waiting)
            if link in self._models and not self._held_packet_queues.try_to_hold_frame(link, frame, now):
                self._send_frame(self._models[link][1], frame)
        for link, frame in self._held_packet_queues.release_due_frames(now):
            self._send_frame(self._models[link][1], frame)

    def _send_frame(self, port: str, frame: bytes) -> None:
        if port in self._receivers:
            with suppress(OSError):  # the port is full, or gone: the packet is lost
                self._receivers[port].send(frame)


def _parse_ip_protocol(frame: bytes) -> int | None:
    """Return the IP protocol number of the frame, or None if it is not an IP packet."""
    packet = frame[_HEADER_BYTES + _ETHERNET_BYTES :]
    kind = frame[_HEADER_BYTES + _ETHERNET_BYTES - 2 : _HEADER_BYTES + _ETHERNET_BYTES]
    return packet[9] if kind == _ETH_P_IP else packet[6] if kind == _ETH_P_IPV6 else None


def _corrupt_frame(frame: bytes) -> bytes | None:
    """Return a copy of the Ethernet frame with one bit flipped, or None if it must be dropped instead.

    If the sender left the checksum to the network device, it is computed first, so that the flipped bit
    invalidates it.
    """
    flags, pieces, _, _, begin, place = struct.unpack("=BBHHHH", frame[:_HEADER_BYTES])
    packet = bytearray(frame[_HEADER_BYTES:])
    if pieces:
        return None  # the kernel would segment it and compute valid checksums
    if flags & _NEEDS_CHECKSUM:
        # The field holds only the pseudo-header's sum. Complete it, as a network card would.
        summed = bytes(packet[begin:]) + bytes(len(packet[begin:]) % 2)
        total = sum(struct.unpack(f"!{len(summed) // 2}H", summed)) % 0xFFFF
        packet[begin + place : begin + place + 2] = struct.pack("!H", 0xFFFF - total)
    six = packet[_ETHERNET_BYTES - 2 : _ETHERNET_BYTES] == _ETH_P_IPV6
    header = 40 if six else 4 * (packet[_ETHERNET_BYTES] & 0xF)
    wrong = flip_bit(bytes(packet), _ETHERNET_BYTES + header)
    return None if wrong is None else bytes(_HEADER_BYTES) + wrong


@contextmanager
def _ignore_missing_port() -> Iterator[None]:
    """Suppress ENODEV errors in the block.

    A bridge port disappears when its node's network is destroyed, and then has no packets to forward.
    """
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise


def _close_sockets(socks: Sequence[socket.socket]) -> None:
    for sock in socks:
        sock.close()


def _open_packet_socket(port: str, protocol: int) -> socket.socket:
    """Open a raw packet socket on a bridge port.

    It receives frames of the Ethernet protocol `protocol`. With 0, it receives nothing and is only for
    sending.
    """
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    sock.setblocking(False)
    sock.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, _PRIORITY)
    sock.bind((port, protocol))
    return sock


def _open_capture_socket(port: str, addresses: Iterable[bytes]) -> socket.socket:
    """Open a socket that captures incoming packets on the bridge port `port`.

    A filter selects the packets whose destination is one of the MAC `addresses`.
    """
    sock = _open_packet_socket(port, 0)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    sock.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    _attach_mac_address_filter(sock, addresses)
    sock.bind((port, _ETH_P_ALL))
    return sock


def _attach_mac_address_filter(sock: socket.socket, addresses: Iterable[bytes]) -> None:
    """Make the socket receive only non-ARP packets that are sent to one of the MAC `addresses`.

    The BPF filter (socket(7)) compares only the last four bytes of an address, so the socket may get a few
    other packets too. They are ignored, and the bridge delivers them as usual.
    """
    load_half, load_word, equals, give = 0x28, 0x20, 0x15, 0x06
    program = [(load_half, 0, 0, 12), (equals, 0, 1, _ETH_P_ARP), (give, 0, 0, 0), (load_word, 0, 0, 2)]
    for address in addresses:
        program += [(equals, 0, 1, int.from_bytes(address[2:])), (give, 0, 0, FRAME_BYTES_MAX)]
    program.append((give, 0, 0, 0))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
    sock.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HL", len(program), ctypes.addressof(code))
    )
