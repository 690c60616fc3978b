"""Parsing and formatting of the local addresses in a configuration.

    10.0.0.1                                 one address
    127.0.0.1 {{ GetPrivateIP }}             several addresses
    unix:///run/consul.sock                  a unix socket, for settings that allow one

`impl.net.address_templates` expands the templates.
"""

from __future__ import annotations

import ipaddress
import socket

from splitbrain.impl.net import address_templates

UNIX = "unix://"


def parse_listen_addresses(text: str) -> tuple[str, ...]:
    """Parse a space-separated list of listen addresses, and return them normalized and without duplicates.

    Templates such as `{{ GetPrivateIP }}` are expanded first. Raises ValueError.
    """
    found = address_templates.expand_templates(text).split()
    return tuple(dict.fromkeys(one if one.startswith(UNIX) else normalize_ip(one) for one in found))


def normalize_ip(text: str) -> str:
    """Return an IP address in canonical form, without brackets. Raises ValueError."""
    try:
        return str(ipaddress.ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address") from None


def join_host_port(host: str, port: int) -> str:
    """Return "host:port", with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def find_default_route_address(family: socket.AddressFamily = socket.AF_INET) -> str:
    """Return this machine's source address on the default route, or "" if there is no such route."""
    outside = "2001:db8::9" if family == socket.AF_INET6 else "203.0.113.1"  # RFC 3849, RFC 5737
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((outside, 9))  # sends nothing: only asks for a route
        except OSError:
            return ""
        address: str = probe.getsockname()[0]
        return address
