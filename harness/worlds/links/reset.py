"""Streams that are ended from outside: the kernel's own way, as `ss --kill` has it (sock_diag(7)).

Both ends find out at once, in whatever they do: theirs was reset, or aborted. Who listens goes on.

    python -m splitbrain.harness.worlds.links.reset '{"peers": [address, ...], "spared": [port, ...]}'

does it in the network where it runs, and tells which there were: a line of JSON.
"""

from __future__ import annotations

import errno
import json
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterator

_NETLINK_SOCK_DIAG = 4
_BY_FAMILY, _DESTROY = 20, 21
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_ERROR, _DONE = 2, 3
_HEADER = struct.Struct("=IHHII")
_ASKED = struct.Struct("=BBBxI")
_STANDING = sum(1 << state for state in (1, 4, 5, 8))
"""Of tcp_states.h: established, and half closed."""
_ID = slice(4, 52)
"""Of a stream, in what is told of it: ports, addresses, interface, cookie."""
_ANSWER_BYTES = 1 << 16
_FOUR = bytes(10) + b"\xff\xff"
"""How addresses of IPv4 begin among those of IPv6."""


RESETS = frozenset({"resets"})
"""What worlds can do whose kernels have it."""

Stream = tuple[tuple[str, int], tuple[str, int]]
"""By its ends, address and port, whichever end tells of it."""


def main() -> None:
    try:
        found = reset(**json.loads(sys.argv[1]))
    except OSError as error:
        sys.exit(error.strerror)
    sys.stdout.write(json.dumps(found) + "\n")


def reset(peers: Collection[str], spared: Collection[int] = ()) -> list[Stream]:
    """Reset what stands between the network that the calling thread is in and these addresses; which it was.

    `spared`: ports at either end whose streams go on. Raises OSError if the kernel refuses.
    """
    wanted, spared_ports = {_packed(peer) for peer in peers}, set(spared)
    found: list[Stream] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            for stream in list(_standing(kernel, family)):
                ports = struct.unpack_from("!HH", stream)
                here, there = (_comparable(family, stream[start : start + 16]) for start in (4, 20))
                if there in wanted and spared_ports.isdisjoint(ports) and _destroy(kernel, family, stream):
                    one, other = sorted(zip(map(_in_words, (here, there)), ports, strict=True))
                    found.append((one, other))
    return found


def missing() -> str | None:
    """Why no streams can be reset here; None if they can. Nothing is."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
            _destroy(kernel, socket.AF_INET, bytes(48))
    except OSError as error:
        return error.strerror
    return None


def _standing(kernel: socket.socket, family: int) -> Iterator[bytes]:
    """What the kernel calls each stream that stands."""
    _ask(kernel, _BY_FAMILY, _DUMP, family, bytes(48))
    while True:
        answer = kernel.recv(_ANSWER_BYTES)
        while answer:
            length, kind, *_ = _HEADER.unpack_from(answer)
            if kind == _DONE:
                return
            if kind == _ERROR:
                _raise(answer)
            yield answer[_HEADER.size : length][_ID]
            answer = answer[length + 3 & ~3 :]


def _destroy(kernel: socket.socket, family: int, stream: bytes) -> bool:
    """Whether it was still there."""
    _ask(kernel, _DESTROY, _ACKNOWLEDGE, family, stream)
    try:
        _raise(kernel.recv(_ANSWER_BYTES))
    except FileNotFoundError:
        return False
    return True


def _ask(kernel: socket.socket, kind: int, flags: int, family: int, stream: bytes) -> None:
    body = _ASKED.pack(family, socket.IPPROTO_TCP, 0, _STANDING) + stream
    kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body)


def _raise(answer: bytes) -> None:
    """What an answer complains of, if it does."""
    (code,) = struct.unpack_from("=i", answer, _HEADER.size)
    if -code == errno.EOPNOTSUPP:
        raise OSError(-code, "this kernel resets no streams: it was built without INET_DIAG_DESTROY")
    if code:
        raise OSError(-code, f"the kernel refuses to reset streams: {os.strerror(-code)}")


def _packed(address: str) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return _comparable(family, socket.inet_pton(family, address).ljust(16, b"\0"))


def _in_words(address: bytes) -> str:
    """As `_comparable` has it."""
    four = address.startswith(_FOUR)
    return (
        socket.inet_ntop(socket.AF_INET, address[12:]) if four else socket.inet_ntop(socket.AF_INET6, address)
    )


def _comparable(family: int, address: bytes) -> bytes:
    """An address of IPv4 is the same to a socket of IPv6."""
    return _FOUR + address[:4] if family == socket.AF_INET else address


if __name__ == "__main__":
    main()
