"""The IP addresses of this machine's network interfaces, read from Linux by rtnetlink(7)."""

from __future__ import annotations

import ipaddress
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

Address = ipaddress.IPv4Interface | ipaddress.IPv6Interface

UP, BROADCAST, LOOPBACK, POINT_TO_POINT, MULTICAST = 0x1, 0x2, 0x8, 0x10, 0x1000
"""Flags of an interface, from netdevice(7)."""

_HEADER = struct.Struct("IHHII")
_RTM_GETLINK, _RTM_GETADDR = 18, 22
_DUMP_REQUEST = 0x301
_ERROR, _DONE = 2, 3
_IFA_ADDRESS, _IFA_LOCAL = 1, 2


class Interface(NamedTuple):
    """A network interface of this machine, such as eth0, with one of its IP addresses."""

    name: str
    address: Address
    """The IP address with its prefix length."""
    flags: int
    is_default: bool
    """Whether the default route leaves through the interface."""


def list_interfaces() -> list[Interface]:
    """Return one `Interface` for each IP address of this machine, sorted by interface index. Raises OSError.

    Link-local IPv6 addresses are left out, because they cannot be bound without a zone.

    The variable `PROCONSUL_INTERFACES` replaces the kernel's list where there is no netlink, as in a
    simulator. For example, "eth0=10.0.0.1/16 lo=127.0.0.1/8" has the default route on its first interface.
    """
    if given := os.environ.get("PROCONSUL_INTERFACES"):
        return [_parse_interface(text, is_default=not at) for at, text in enumerate(given.split())]
    names = dict(socket.if_nameindex())
    flags = dict(struct.unpack_from("4xiI", link) for link in _request_netlink_dump(_RTM_GETLINK))
    default = _find_default_interface()
    found = []
    for message in _request_netlink_dump(_RTM_GETADDR):
        family, prefix, index = struct.unpack_from("BBxxI", message)
        if family not in (socket.AF_INET, socket.AF_INET6) or index not in names:
            continue
        attributes = dict(_parse_attributes(message[8:]))
        # On a point-to-point link, IFA_ADDRESS is the peer's address.
        ip = ipaddress.ip_address(attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS])
        if not (ip.version == 6 and ip.is_link_local):
            address = ipaddress.ip_interface(f"{ip}/{prefix}")
            found.append(
                (index, Interface(names[index], address, flags.get(index, 0), names[index] == default))
            )
    return [interface for _, interface in sorted(found, key=lambda one: one[0])]


def _parse_interface(text: str, *, is_default: bool) -> Interface:
    name, _, cidr = text.partition("=")
    try:
        address = ipaddress.ip_interface(cidr)
    except ValueError:
        raise OSError(f"PROCONSUL_INTERFACES: {text!r} is not like eth0=10.0.0.1/16") from None
    return Interface(name, address, UP | (LOOPBACK if address.ip.is_loopback else BROADCAST), is_default)


def _find_default_interface() -> str | None:
    with suppress(OSError):
        for name, destination, *others in map(str.split, Path("/proc/net/route").read_text().splitlines()):
            if destination == others[5] == "00000000":  # others[5] is the mask
                return name
    return None


def _request_netlink_dump(request: int) -> Iterator[bytes]:
    """Ask the kernel for a list over netlink, and yield the payload of each message in the response.

    `request` is the netlink message type, such as RTM_GETADDR for the list of IP addresses.
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as netlink:
        netlink.send(_HEADER.pack(_HEADER.size + 16, request, _DUMP_REQUEST, 1, 0) + bytes(16))
        while data := netlink.recv(1 << 16):
            while data:
                length, kind, *_ = _HEADER.unpack_from(data)
                if kind == _DONE:
                    return
                if kind == _ERROR:
                    raise OSError("the kernel does not list its interfaces")
                yield data[_HEADER.size : length]
                data = data[(length + 3) & ~3 :]


def _parse_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    while data:
        length, kind = struct.unpack_from("HH", data)
        yield kind, data[4:length]
        data = data[(length + 3) & ~3 :]
