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
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

_NETLINK_SOCK_DIAG = 4
_BY_FAMILY, _DESTROY = 20, 21
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_ERROR, _DONE = 2, 3
_HEADER = struct.Struct("=IHHII")
_ASKED = struct.Struct("=BBBxI")
_OPEN_STATES = sum(1 << state for state in (1, 4, 5, 8))
"""The mask of the established and half-closed states in tcp_states.h."""
_ESTABLISHED, _LISTENING = 1 << 1, 1 << 10
_CONNECTED_STATES = 0xFFE & ~(_LISTENING | 1 << 7)
"""The mask of all states except "listening" and "closed"."""
_USER, _INODE = slice(64, 68), slice(68, 72)
_ID = slice(4, 52)
"""The socket id within an inet_diag message: ports, addresses, interface and cookie."""
_ANSWER_BYTES = 1 << 16
_IPV4_PREFIX = bytes(10) + b"\xff\xff"
"""The prefix of IPv4-mapped IPv6 addresses."""


RESET_CAPABILITIES = frozenset({"resets"})
"""The capability of worlds whose kernels can destroy sockets."""

Connection = tuple[tuple[str, int], tuple[str, int]]
"""A TCP connection as its two (address, port) endpoints, sorted so that both ends report the same value."""


class TcpSocket(NamedTuple):
    """A socket as the kernel lists it."""

    family: int
    id: bytes
    inode: int
    """0 if no process has it open."""


def main() -> None:
    try:
        found = reset_connections(**json.loads(sys.argv[1]))
    except OSError as error:
        sys.exit(error.strerror)
    sys.stdout.write(json.dumps(found) + "\n")


def reset_connections(peers: Collection[str], spared: Collection[int] = ()) -> list[Connection]:
    """Reset the connections between the calling thread's network namespace and `peers`, and return them.

    Connections with a port in `spared`, at either end, are left alone. Raises OSError if the kernel refuses.
    """
    wanted, spared_ports = {_pack_address(peer) for peer in peers}, set(spared)
    found: list[Connection] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            for socket_id in list(_list_connections(kernel, family)):
                ports = struct.unpack_from("!HH", socket_id)
                here, there = (_to_ipv6_form(family, socket_id[start : start + 16]) for start in (4, 20))
                if (
                    there in wanted
                    and spared_ports.isdisjoint(ports)
                    and _destroy_socket(kernel, family, socket_id)
                ):
                    one, other = sorted(zip(map(_format_address, (here, there)), ports, strict=True))
                    found.append((one, other))
    return found


def list_connected_sockets() -> list[TcpSocket]:
    """Return this network namespace's connections, also those that are closing, or [] without sock_diag."""
    found: list[TcpSocket] = []
    with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            found += _list_sockets(kernel, family, _CONNECTED_STATES)
    return found


def destroy_sockets(sockets: Iterable[TcpSocket]) -> None:
    """Destroy the sockets as far as the kernel can. `explain_why_unavailable` tells whether it can at all."""
    with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for one in sockets:
            with suppress(OSError):  # older kernels keep a socket in TIME-WAIT, which sends nothing
                _destroy_socket(kernel, one.family, one.id)


def count_listening_sockets() -> int:
    """Return the number of listening TCP sockets in this network namespace, or 0 without sock_diag.

    /proc/net/tcp has them too, but each read of it walks the whole machine's table of connections.
    """
    count = 0
    with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            count += len([*_list_connections(kernel, family, _LISTENING)])
    return count


def count_accepted_connections() -> int | None:
    """Return the number of established TCP connections to listening ports here, or None without sock_diag."""
    count = 0
    with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            if ports := {socket_id[:2] for socket_id in _list_connections(kernel, family, _LISTENING)}:
                established = _list_connections(kernel, family, _ESTABLISHED)
                count += sum(socket_id[:2] in ports for socket_id in established)
        return count
    return None


def find_peer_user(sock: socket.socket) -> int | None:
    """Return the user who owns the other end of an IPv4 connection on loopback, or None if that is closed.

    Raises OSError if the kernel cannot tell.
    """
    (peer, peer_port), (own, own_port) = sock.getpeername(), sock.getsockname()
    ports = struct.pack("!HH", peer_port, own_port)
    any_cookie = b"\xff" * 8
    socket_id = ports + struct.pack("16s16s4x8s", socket.inet_aton(peer), socket.inet_aton(own), any_cookie)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        _send_request(kernel, _BY_FAMILY, 0, socket.AF_INET, socket_id)
        response = kernel.recv(_ANSWER_BYTES)
    if _HEADER.unpack_from(response)[1] == _ERROR:
        _raise_on_error(response)
    message = response[_HEADER.size :]
    # The kernel reports root for a closed socket, and falls back to a listener if there is no socket.
    is_open = any(message[_INODE]) and message[_ID].startswith(ports)
    return int.from_bytes(message[_USER], sys.byteorder) if is_open else None


def explain_why_unavailable() -> str | None:
    """Return why TCP connections cannot be reset in this network namespace, or None if they can.

    Calling this does not affect any connection.
    """
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
            _destroy_socket(kernel, socket.AF_INET, bytes(48))
    except OSError as error:
        return error.strerror
    return None


def _list_connections(kernel: socket.socket, family: int, states: int = _OPEN_STATES) -> Iterator[bytes]:
    """Yield the socket id of each TCP socket of the address family `family` in one of the `states`.

    `kernel` is the netlink socket over which the kernel is queried.
    """
    return (one.id for one in _list_sockets(kernel, family, states))


def _list_sockets(kernel: socket.socket, family: int, states: int) -> Iterator[TcpSocket]:
    _send_request(kernel, _BY_FAMILY, _DUMP, family, bytes(48), states)
    while True:
        response = kernel.recv(_ANSWER_BYTES)
        while response:
            length, kind, *_ = _HEADER.unpack_from(response)
            if kind == _DONE:
                return
            if kind == _ERROR:
                _raise_on_error(response)
            message = response[_HEADER.size : length]
            yield TcpSocket(family, message[_ID], int.from_bytes(message[_INODE], sys.byteorder))
            response = response[length + 3 & ~3 :]


def _destroy_socket(kernel: socket.socket, family: int, socket_id: bytes) -> bool:
    """Destroy the socket with this id, and return whether it still existed."""
    _send_request(kernel, _DESTROY, _ACKNOWLEDGE, family, socket_id)
    try:
        _raise_on_error(kernel.recv(_ANSWER_BYTES))
    except FileNotFoundError:
        return False
    return True


def _send_request(
    kernel: socket.socket,
    message_type: int,
    flags: int,
    family: int,
    socket_id: bytes,
    states: int = _OPEN_STATES,
) -> None:
    body = _ASKED.pack(family, socket.IPPROTO_TCP, 0, states) + socket_id
    kernel.send(_HEADER.pack(_HEADER.size + len(body), message_type, _REQUEST | flags, 0, 0) + body)


def _raise_on_error(response: bytes) -> None:
    """Raise OSError if the netlink response reports an error."""
    (code,) = struct.unpack_from("=i", response, _HEADER.size)
    if -code == errno.EOPNOTSUPP:
        raise OSError(-code, "this kernel cannot reset connections: it was built without INET_DIAG_DESTROY")
    if code:
        raise OSError(-code, f"the kernel refuses to reset connections: {os.strerror(-code)}")


def _pack_address(address: str) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return _to_ipv6_form(family, socket.inet_pton(family, address).ljust(16, b"\0"))


def _format_address(address: bytes) -> str:
    """Format a 16-byte address from `_to_ipv6_form` as text."""
    four = address.startswith(_IPV4_PREFIX)
    return (
        socket.inet_ntop(socket.AF_INET, address[12:]) if four else socket.inet_ntop(socket.AF_INET6, address)
    )


def _to_ipv6_form(family: int, address: bytes) -> bytes:
    """Return the address in its 16-byte form, so that IPv4 and IPv4-mapped IPv6 addresses compare equal."""
    return _IPV4_PREFIX + address[:4] if family == socket.AF_INET else address


if __name__ == "__main__":
    main()
