"""Addresses of this machine, as a configuration may name them.

    10.0.0.1                                 one
    127.0.0.1 {{ GetPrivateIP }}             several
    unix:///run/consul.sock                  a unix socket, where it says so

Templates (github.com/hashicorp/go-sockaddr/template)
-----------------------------------------------------
`GetPrivateIP`, `GetPublicIP`, `GetInterfaceIP "eth0"`, each also with an `s` for all of them. Or, with `|`
between them: `GetAllInterfaces`, `GetPrivateInterfaces`, `GetPublicInterfaces` or `GetDefaultInterfaces`; any
number of `include` and `exclude` by "name", "network" or "type"; `attr "address"` for one, and
`join "address" " "` for all.
"""

from __future__ import annotations

import fcntl
import ipaddress
import re
import socket
import struct
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

UNIX = "unix://"

IP = ipaddress.IPv4Address | ipaddress.IPv6Address

SIOCGIFADDR = 0x8915
"""Linux: the IPv4 address of an interface."""


class Interface(NamedTuple):
    """One address of one."""

    name: str
    address: IP


def own(text: str) -> tuple[str, ...]:
    """Addresses to listen on, each once. Raises ValueError."""
    found = expanded(text).split()
    return tuple(dict.fromkeys(one if one.startswith(UNIX) else normal(one) for one in found))


def expanded(text: str) -> str:
    """The text with addresses in place of its templates. Raises ValueError."""
    return _TEMPLATE.sub(lambda match: _expand(match[1]), text)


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


# --- Templates

_TEMPLATE = re.compile(r"\{\{(.*?)\}\}")
_WORD = re.compile(r'\s*(?:"([^"]*)"|([^\s"]+))')


def _expand(template: str) -> str:
    """What a template is replaced with. Raises ValueError."""
    try:
        steps = [_words(step) for step in template.split("|")]
        (name, *arguments), *others = steps
        if name in _LISTS and not arguments:
            found = _sieve(_LISTS[name](interfaces()), others)
        elif re.fullmatch("Get(Private|Public|Interface)IPs?", name) and not others:
            found = _addresses(name.removeprefix("Get").partition("IP")[0], arguments)
            found = found if name.endswith("s") else found[:1]
        else:
            raise ValueError
    except (ValueError, TypeError, re.error):
        raise ValueError(f"{{{{{template}}}}} is no template that is known here") from None
    if not found:
        raise ValueError(f"{{{{{template}}}}} is no address on this machine")
    return " ".join(str(one.address) for one in found)


def _words(step: str) -> list[str]:
    return [quoted or plain for quoted, plain in _WORD.findall(step)]


def _addresses(which: str, arguments: list[str]) -> list[Interface]:
    if which == "Interface":
        (name,) = arguments
        return [one for one in interfaces() if one.name == name]
    if arguments:
        raise ValueError
    return [one for one in _LISTS[f"Get{which}Interfaces"](interfaces()) if one.address.version == 4]


def _sieve(found: list[Interface], steps: list[list[str]]) -> list[Interface]:
    for step in steps:
        match step:
            case ["include" | "exclude" as verb, kind, wanted]:
                if kind not in _FITS:
                    raise ValueError
                fits = _FITS[kind]
                found = [one for one in found if fits(one, wanted) is (verb == "include")]
            case ["attr", "address"]:
                found = found[:1]
            case ["join", "address", _]:
                pass
            case _:
                raise ValueError
    return found


_FITS: dict[str, Callable[[Interface, str], bool]] = {
    "name": lambda one, wanted: re.search(wanted, one.name) is not None,
    "network": lambda one, wanted: one.address in ipaddress.ip_network(wanted, strict=False),
    "type": lambda one, wanted: wanted.lower() in ("ip", f"ipv{one.address.version}"),
}


def _on_the_way_out(found: Iterable[Interface]) -> list[Interface]:
    ways = {route_out(), route_out(socket.AF_INET6)}
    names = {one.name for one in found if str(one.address) in ways}
    return [one for one in found if one.name in names]


def _private(found: Iterable[Interface]) -> list[Interface]:
    return [one for one in _on_the_way_out(found) if one.address.is_private]


def _public(found: Iterable[Interface]) -> list[Interface]:
    return [one for one in _on_the_way_out(found) if not one.address.is_private]


_LISTS: dict[str, Callable[[list[Interface]], list[Interface]]] = {
    "GetAllInterfaces": list,
    "GetDefaultInterfaces": _on_the_way_out,
    "GetPrivateInterfaces": _private,
    "GetPublicInterfaces": _public,
}


def interfaces() -> list[Interface]:
    """All addresses of this machine, by interface. Raises ValueError where it cannot say."""
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        for _, name in socket.if_nameindex():
            try:
                answer = fcntl.ioctl(any_socket, SIOCGIFADDR, struct.pack("256s", name.encode()))
            except OSError:  # it has none
                continue
            found.append(Interface(name, ipaddress.IPv4Address(answer[20:24])))
    try:
        lines = Path("/proc/net/if_inet6").read_text().splitlines()
    except OSError:  # no IPv6
        lines = []
    for line in lines:
        digits, *_, name = line.split()
        address = ipaddress.IPv6Address(bytes.fromhex(digits))
        if not address.is_link_local:  # it would need a zone
            found.append(Interface(name, address))
    return found
