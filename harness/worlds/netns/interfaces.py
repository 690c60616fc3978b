"""Creates and configures interfaces in the calling thread's network namespace (rtnetlink(7)).

Importing a netlink library would take longer than creating the whole cluster. All functions raise OSError.
"""

from __future__ import annotations

import os
import socket
import struct

_NEW_LINK, _NEW_ADDRESS = 16, 20
_REQUEST, _ACKNOWLEDGE, _CREATE = 0x1, 0x4, 0x400
_HEADER = struct.Struct("=IHH8x")
_UP = 0x1
# The attributes of <linux/if_link.h>, <linux/veth.h> and <linux/if_addr.h>:
_MAC, _NAME, _MASTER, _LINK_INFO, _NAMESPACE_PID = 1, 3, 10, 18, 19
_INFO_KIND, _INFO_DATA, _VETH_PEER = 1, 2, 1
_LOCAL = 2


def add_bridge(name: str, mac: str) -> None:
    kind = _encode(_LINK_INFO, _encode(_INFO_KIND, b"bridge"))
    _request(_NEW_LINK, _encode_link(name, _UP) + _encode_mac(mac) + kind)


def add_veth_pair(bridge: str, port: str, peer: str, peer_mac: str, pid: int) -> None:
    """Add a port to the bridge. Its peer is in the network namespace of the process `pid`, and is down."""
    other = _encode_link(peer, 0) + _encode_mac(peer_mac) + _encode(_NAMESPACE_PID, struct.pack("=I", pid))
    info = _encode(_INFO_KIND, b"veth") + _encode(_INFO_DATA, _encode(_VETH_PEER, other))
    master = _encode(_MASTER, struct.pack("=I", socket.if_nametoindex(bridge)))
    _request(_NEW_LINK, _encode_link(port, _UP) + master + _encode(_LINK_INFO, info))


def bring_up(name: str) -> None:
    _request(_NEW_LINK, _encode_link(name, _UP))


def add_address(name: str, address: str, prefix_length: int) -> None:
    header = struct.pack("=BB2xI", socket.AF_INET, prefix_length, socket.if_nametoindex(name))
    _request(_NEW_ADDRESS, header + _encode(_LOCAL, socket.inet_aton(address)))


def _encode_link(name: str, flags: int) -> bytes:
    return struct.pack("=8xII", flags, _UP) + _encode(_NAME, name.encode() + b"\0")


def _encode_mac(mac: str) -> bytes:
    return _encode(_MAC, bytes.fromhex(mac.replace(":", "")))


def _encode(attribute: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), attribute) + value + bytes(-len(value) % 4)


def _request(kind: int, body: bytes) -> None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | _ACKNOWLEDGE | _CREATE) + body)
        if error := -struct.unpack_from("=i", kernel.recv(4096), _HEADER.size)[0]:
            raise OSError(error, os.strerror(error))
