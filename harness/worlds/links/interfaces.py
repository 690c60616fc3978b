"""Changes the calling thread's network interfaces with the standard library alone (netdevice(7))."""

from __future__ import annotations

import fcntl
import socket
import struct

_GET_FLAGS, _SET_FLAGS, _SET_ADDRESS, _GET_NETMASK, _SET_NETMASK = 0x8913, 0x8914, 0x8916, 0x891B, 0x891C
_UP = 0x1
_FLAGS = struct.Struct("16sH22x")
_ADDRESS = struct.Struct("16sH2x4s16x")


def set_down(interface: str, is_down: bool) -> None:
    """Set an interface down or up. Raises OSError."""
    name = interface.encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        _, flags = _FLAGS.unpack(fcntl.ioctl(sock, _GET_FLAGS, _FLAGS.pack(name, 0)))
        flags = flags & ~_UP if is_down else flags | _UP
        fcntl.ioctl(sock, _SET_FLAGS, _FLAGS.pack(name, flags))


def replace_address(interface: str, address: str) -> None:
    """Replace an interface's IPv4 address, and keep its netmask. Raises OSError."""
    name = interface.encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        netmask = fcntl.ioctl(sock, _GET_NETMASK, _ADDRESS.pack(name, 0, b""))
        fcntl.ioctl(sock, _SET_ADDRESS, _ADDRESS.pack(name, socket.AF_INET, socket.inet_aton(address)))
        fcntl.ioctl(sock, _SET_NETMASK, netmask)
