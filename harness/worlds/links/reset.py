"""Resets TCP connections from outside their processes, as `ss --kill` does (sock_diag(7)).

Both ends get an error at once: their connection was reset or aborted. Listening sockets are not affected.

    python -m splitbrain.harness.worlds.links.reset '{"peers": [address, ...], "spared": [port, ...]}'

resets connections in the current network namespace, and prints them as one line of JSON.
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
"""The mask of the established and half-closed states in tcp_states.h."""
_ID = slice(4, 52)
"""The socket id within an inet_diag message: ports, addresses, interface and cookie."""
_ANSWER_BYTES = 1 << 16
_FOUR = bytes(10) + b"\xff\xff"
"""The prefix of IPv4-mapped IPv6 addresses."""


RESETS = frozenset({"resets"})
"""The capability of worlds whose kernels can destroy sockets."""

Stream = tuple[tuple[str, int], tuple[str, int]]
"""A TCP connection as its two (address, port) endpoints, sorted so that both ends report the same value."""


def main() -> None:
    try:
        found = reset(**json.loads(sys.argv[1]))
    except OSError as error:
        sys.exit(error.strerror)
    sys.stdout.write(json.dumps(found) + "\n")


def reset(peers: Collection[str], spared: Collection[int] = ()) -> list[Stream]:
    """Reset the connections between the calling thread's network namespace and `peers`, and return them.

    Connections with a port in `spared`, at either end, are left alone. Raises OSError if the kernel refuses.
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
    """Return why connections cannot be reset here, or None if they can. The test resets nothing."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
            _destroy(kernel, socket.AF_INET, bytes(48))
    except OSError as error:
        return error.strerror
    return None


def _standing(kernel: socket.socket, family: int) -> Iterator[bytes]:
    """Yield the socket id of each established or half-closed connection."""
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
    """Destroy the socket with this id, and return whether it still existed."""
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
    """Raise OSError if the netlink response reports an error."""
    (code,) = struct.unpack_from("=i", answer, _HEADER.size)
    if -code == errno.EOPNOTSUPP:
        raise OSError(-code, "this kernel resets no streams: it was built without INET_DIAG_DESTROY")
    if code:
        raise OSError(-code, f"the kernel refuses to reset streams: {os.strerror(-code)}")


def _packed(address: str) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return _comparable(family, socket.inet_pton(family, address).ljust(16, b"\0"))


def _in_words(address: bytes) -> str:
    """Format a 16-byte address from `_comparable` as text."""
    four = address.startswith(_FOUR)
    return (
        socket.inet_ntop(socket.AF_INET, address[12:]) if four else socket.inet_ntop(socket.AF_INET6, address)
    )


def _comparable(family: int, address: bytes) -> bytes:
    """Return the address in its 16-byte form, so that IPv4 and IPv4-mapped IPv6 addresses compare equal."""
    return _FOUR + address[:4] if family == socket.AF_INET else address


if __name__ == "__main__":
    main()
