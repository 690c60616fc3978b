"""Packets that do not go their ordinary way, where the kernel cannot do it: a process of ours carries them.

It takes the packets of shaped links off their senders' ports on a bridge, and puts them on their receivers'
when it is their time. The bridge leaves these links to it meanwhile, and all others are the kernel's alone
(`worlds.bridge`).

Rules
-----
1. A packet is judged when it is sent, by the shape that its link has then. What is due after its link was cut
   or is ordinary again is lost.
2. Latency alone lets nothing overtake: packets of a link that are due at the same time keep their order.
3. Packets arrive as they were sent: with checksums that are left to interfaces, and up to 64 kB in one piece,
   as senders hand them over. (Kernels before 6.2 cannot tell of such pieces of UDP, and they are lost.)
   Only one that is damaged gets its checksum here, for the receiver to see that; and of a piece larger than
   a packet nothing arrives then.
4. ARP is left to the bridge, as it is by cuts.

Messages are lines of JSON, each answered by a line, which is empty or says what went wrong: all that is
carried from now on, `[[fields of Shape, [[port in, address of the receiver's interface, port out], ...]],
...]`.
"""

from __future__ import annotations

import ctypes
import errno
import heapq
import itertools
import json
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, NoReturn

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links.packet_fate import Passage, damaged
from splitbrain.harness.worlds.shapes import PROTOCOLS, Shape

Way = tuple[str, str, str]
"""Port in, address of the receiver's interface, port out."""
Carried = Sequence[tuple[Mapping[str, Any], Sequence[Way]]]
"""Each shape, as the fields of `worlds.Shape`, and where it holds."""

FRAME_BYTES_MAX = 1 << 17
AT_A_TIME = 64
"""Packets of one sender, until others have their turn."""
BUFFER_BYTES = 4 << 20

_ETH_P_ALL = 3
"""With any other protocol the bridge has the packet first, and nothing is seen of it."""
_ETH_P_ARP = 0x0806
_SOL_PACKET, _PACKET_VNET_HDR, _PACKET_IGNORE_OUTGOING = 263, 15, 23
_SO_ATTACH_FILTER = 26
_HEADER_BYTES = 10
"""Before each packet, here and where it goes: what is left to interfaces (linux/virtio_net.h)."""
_NEEDS_CHECKSUM = 1
_ETHERNET_BYTES = 14
_ETH_P_IP, _ETH_P_IPV6 = b"\x08\x00", b"\x86\xdd"


class Switch:
    """The process, as the bridge sees it. Whoever has threads makes it before them."""

    def __init__(self) -> None:
        ours, theirs = socket.socketpair()
        if os.fork() == 0:
            ours.close()
            linux.die_with_parent()
            _run(theirs)
        theirs.close()
        self._control = ours.makefile("rw")
        ours.close()

    def carry(self, carried: Carried) -> None:
        """Carry this, and nothing else. Raises OSError: nobody knows then what is carried."""
        try:
            self._control.write(json.dumps(carried) + "\n")
            self._control.flush()
            answer = self._control.readline()
        except OSError:
            answer = ""
        if answer != "\n":
            raise OSError(answer.strip() or "the switch for shaped links has ended")


def _run(control: socket.socket) -> NoReturn:
    linux.wake_in_time()
    carrier, messages = _Carrier(), control.makefile("rw")
    while True:
        ready, _, _ = select.select([control, *carrier.senders], [], [], carrier.seconds_left())
        if control in ready:
            message = messages.readline()
            if not message:
                os._exit(0)
            try:
                carrier.replace(json.loads(message))
            except OSError as error:
                messages.write(f"{error}\n")
            else:
                messages.write("\n")
            messages.flush()
            continue
        for sender in ready:
            carrier.receive(sender)
        carrier.deliver()


class _Link(NamedTuple):
    """From a port to the address of an interface."""

    sender: str
    receiver: bytes


class _Carrier:
    def __init__(self) -> None:
        self.senders: dict[socket.socket, str] = {}
        """Their ports."""
        self._passages: dict[_Link, tuple[Passage, str]] = {}
        """What happens there, and the receiver's port."""
        self._receivers: dict[str, socket.socket] = {}
        self._waiting: list[tuple[float, int, _Link, bytes]] = []
        """When each packet is due."""
        self._numbers = itertools.count()

    def replace(self, carried: Carried) -> None:
        before, self._passages = self._passages, {}
        for shape, ways in carried:
            for sender, address, receiver in ways:
                link, passage = (
                    _Link(sender, bytes.fromhex(address.replace(":", ""))),
                    Passage(Shape(**shape)),
                )
                there, _ = before.get(link, (passage, ""))
                # One that stays has packets on their way, which others are not to overtake.
                self._passages[link] = (there if there.shape == passage.shape else passage), receiver
        wanted: dict[str, set[bytes]] = {}
        for link in self._passages:
            wanted.setdefault(link.sender, set()).add(link.receiver)
        unwanted = []
        for sock, port in list(self.senders.items()):
            if port in wanted:
                _choose(sock, wanted.pop(port))
            else:
                del self.senders[sock]
                unwanted.append(sock)
        for port, addresses in wanted.items():
            with _perhaps_gone():
                self.senders[_listen(port, addresses)] = port
        ends = {receiver for _, receiver in self._passages.values()}
        unwanted += [self._receivers.pop(port) for port in self._receivers.keys() - ends]
        for port in ends - self._receivers.keys():
            with _perhaps_gone():
                self._receivers[port] = _open(port, 0)
        # The kernel takes 20 ms for each, and neither packets nor a heal wait for that.
        threading.Thread(target=_close, args=(unwanted,), daemon=True).start()

    def receive(self, sock: socket.socket) -> None:
        port, now = self.senders[sock], time.monotonic()
        for _ in range(AT_A_TIME):
            try:
                frame = sock.recv(FRAME_BYTES_MAX)
            except OSError:
                return  # there is no more, or the port is gone
            link = _Link(port, frame[_HEADER_BYTES : _HEADER_BYTES + 6])
            if link not in self._passages:
                continue
            passage, _ = self._passages[link]
            if passage.shape.protocol and _protocol(frame) != PROTOCOLS[passage.shape.protocol]:
                continue
            for due, is_damaged in passage.arrivals(len(frame) - _HEADER_BYTES, now):
                carried = _damaged(frame) if is_damaged else frame
                if carried is not None:
                    heapq.heappush(self._waiting, (due, next(self._numbers), link, carried))

    def seconds_left(self) -> float | None:
        return max(0.0, self._waiting[0][0] - time.monotonic()) if self._waiting else None

    def deliver(self) -> None:
        now = time.monotonic()
        while self._waiting and self._waiting[0][0] <= now:
            _, _, link, frame = heapq.heappop(self._waiting)
            _, port = self._passages.get(link, (None, ""))
            if port in self._receivers:
                with suppress(OSError):  # the port is full, or gone: the packet is lost
                    self._receivers[port].send(frame)


def _protocol(frame: bytes) -> int | None:
    """The number of what is spoken in it; None if that is not IP."""
    packet = frame[_HEADER_BYTES + _ETHERNET_BYTES :]
    kind = frame[_HEADER_BYTES + _ETHERNET_BYTES - 2 : _HEADER_BYTES + _ETHERNET_BYTES]
    return packet[9] if kind == _ETH_P_IP else packet[6] if kind == _ETH_P_IPV6 else None


def _damaged(frame: bytes) -> bytes | None:
    """The frame with a bit of it wrong, and with the checksum that it had with the right one; None if it
    cannot arrive."""
    flags, pieces, _, _, begin, place = struct.unpack("=BBHHHH", frame[:_HEADER_BYTES])
    packet = bytearray(frame[_HEADER_BYTES:])
    if pieces:
        return None  # the kernel would cut it up, and give each piece a checksum that is right
    if flags & _NEEDS_CHECKSUM:
        # What is there is the sum of the addresses: the rest is added, as an interface would.
        summed = bytes(packet[begin:]) + bytes(len(packet[begin:]) % 2)
        total = sum(struct.unpack(f"!{len(summed) // 2}H", summed)) % 0xFFFF
        packet[begin + place : begin + place + 2] = struct.pack("!H", 0xFFFF - total)
    six = packet[_ETHERNET_BYTES - 2 : _ETHERNET_BYTES] == _ETH_P_IPV6
    header = 40 if six else 4 * (packet[_ETHERNET_BYTES] & 0xF)
    wrong = damaged(bytes(packet), _ETHERNET_BYTES + header)
    return None if wrong is None else bytes(_HEADER_BYTES) + wrong


@contextmanager
def _perhaps_gone() -> Iterator[None]:
    """A port goes with its node's network, and nobody sends there any more."""
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise


def _close(socks: Sequence[socket.socket]) -> None:
    for sock in socks:
        sock.close()


def _open(port: str, protocol: int) -> socket.socket:
    """`protocol`: of what is received; 0 for nothing."""
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    sock.setblocking(False)
    sock.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
    sock.bind((port, protocol))
    return sock


def _listen(port: str, addresses: Iterable[bytes]) -> socket.socket:
    """To what comes in there for these addresses."""
    sock = _open(port, 0)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    sock.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    _choose(sock, addresses)
    sock.bind((port, _ETH_P_ALL))
    return sock


def _choose(sock: socket.socket, addresses: Iterable[bytes]) -> None:
    """Have the kernel show what goes to these addresses, and nothing else: a program for it (socket(7)).

    It looks at their last four bytes, so there may be more. The bridge has that, too, and delivers it.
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
