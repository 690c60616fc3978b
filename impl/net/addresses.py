"""Addresses of this machine, as a configuration may name them.

    10.0.0.1                                 one
    127.0.0.1 {{ GetPrivateIP }}             several
    unix:///run/consul.sock                  a unix socket, where it says so

`impl.net.address_templates` expands the templates.
"""

from __future__ import annotations

import ipaddress
import socket

from splitbrain.impl.net import address_templates

UNIX = "unix://"


def own(text: str) -> tuple[str, ...]:
    """Addresses to listen on, each once. Raises ValueError."""
    found = address_templates.expand(text).split()
    return tuple(dict.fromkeys(one if one.startswith(UNIX) else normal(one) for one in found))


def normal(text: str) -> str:
    """An IP address as it is usually written. Raises ValueError."""
    try:
        return str(ipaddress.ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address") from None


def host_port(host: str, port: int) -> str:
    """As it is written where both are needed."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def route_out(family: socket.AddressFamily = socket.AF_INET) -> str:
    """This machine's address on the way out, or "" without one."""
    outside = "2001:db8::9" if family == socket.AF_INET6 else "203.0.113.1"  # RFC 3849, RFC 5737
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((outside, 9))  # sends nothing: only asks for a route
        except OSError:
            return ""
        address: str = probe.getsockname()[0]
        return address
