"""Consul's address templates, such as `{{ GetPrivateInterfaces | include "name" "^eth" | attr "address" }}`.

A template is a pipeline: a source, any number of filters, and `attr` or `join`.

    sources     GetAllInterfaces, GetDefaultInterfaces, GetPrivateInterfaces, GetPublicInterfaces
    filters     include and exclude (by address, flags, name, network, rfc, size or type), sort, unique,
                limit, offset, math (address or network)
    shortcuts   GetPrivateIP, GetPublicIP, GetInterfaceIP "eth0", each also with an `s` for all addresses

Go's control structures, variables and parentheses are not supported. Where go-sockaddr's `GetPrivateIP` or
`GetInterfaceIP` finds nothing, these also accept an address that is not forwardable, such as that of "lo".

Source: github.com/hashicorp/go-sockaddr v1.0.2, the version in Consul 1.15.
"""

from __future__ import annotations

import functools
import ipaddress
import json
import re
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from splitbrain.impl.formats import regexp
from splitbrain.impl.net import interfaces
from splitbrain.impl.net.interfaces import Interface

_Value = TypeVar("_Value")

_TEMPLATE = re.compile(r"\{\{(?:-\s)?((?:\"(?:\\.|[^\"\\])*+\"|`[^`]*+`|[^\"`{}])*?)(?:\s-)?\}\}")
_TOKEN = re.compile(r"\"(?:\\.|[^\"\\])*+\"|`[^`]*+`|\||[^\s|\"`]+")
_LENGTH_MAX = 4096

_DOCUMENTATION = "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24"
_PRIVATE = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16"
_NOT_FORWARDABLE = (
    f"0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 {_DOCUMENTATION} 240.0.0.0/4 ::/127 ::ffff:0:0/96 "
    "2001:db8::/32 2001:10::/28 fe80::/10"
)
_RFCS = {
    "1122": "0.0.0.0/8 127.0.0.0/8",
    "1918": _PRIVATE,
    "2544": "198.18.0.0/15",
    "3849": "2001:db8::/32",
    "3927": "169.254.0.0/16",
    "4193": "fc00::/7",
    "4291": "::/96 ::ffff:0:0/96 fe80::/10 fec0::/10 ff00::/8",
    "5735": f"{_DOCUMENTATION} 198.18.0.0/15",
    "5737": _DOCUMENTATION,
    "6598": "100.64.0.0/10",
    "6890": f"{_NOT_FORWARDABLE} {_PRIVATE} 100.64.0.0/10 192.88.99.0/24 198.18.0.0/15 64:ff9b::/96 100::/64 "
    "2001::/16 2002::/16 fc00::/7",
}
"""The networks that each RFC reserves, as go-sockaddr lists them."""

_INTERFACE_FLAGS = {
    "up": interfaces.UP,
    "down": 0,  # go-sockaddr matches every interface for "down"
    "broadcast": interfaces.BROADCAST,
    "loopback": interfaces.LOOPBACK,
    "point-to-point": interfaces.POINT_TO_POINT,
    "multicast": interfaces.MULTICAST,
}
_ADDRESS_FLAGS: dict[str, Callable[[Interface], bool]] = {
    "forwardable": lambda one: not _is_in_networks(one, _NOT_FORWARDABLE),
    "global unicast": lambda one: not _is_in_networks(one, "127.0.0.0/8 169.254.0.0/16 ::/127 fe80::/10"),
    "link-local unicast": lambda one: one.address.ip.is_link_local,
    "loopback": lambda one: one.address.ip.is_loopback,
    "unspecified": lambda one: one.address.ip.is_unspecified,
    **dict.fromkeys(
        ("multicast", "link-local multicast", "interface-local multicast"),
        lambda one: one.address.ip.is_multicast,
    ),
}
_ATTRIBUTES: dict[str, Callable[[Interface], str]] = {
    "address": lambda one: str(one.address.ip),
    "name": lambda one: one.name,
    "network": lambda one: str(one.address.network.network_address),
    "first_usable": lambda one: str(next(iter(one.address.network.hosts()))),
    "mask_bits": lambda one: str(one.address.network.prefixlen),
}
_SORT_KEYS: dict[str, Callable[[Interface], Any]] = {
    "address": lambda one: int(one.address.ip),
    "default": lambda one: not one.is_default,
    "name": lambda one: one.name,
    "port": lambda one: 0,
    "private": lambda one: not _is_in_networks(one, _RFCS["6890"]),
    "size": lambda one: one.address.network.prefixlen,
    "type": lambda one: one.address.version,
}


def expand_templates(text: str, machine: Sequence[Interface] | None = None) -> str:
    """Replace each template in `text`, such as `{{ GetPrivateIP }}`, with the addresses that it selects.

    A template that selects no address is not an error. `machine` lists the network interfaces to choose from,
    by default those of this machine. Raises ValueError.
    """
    if "{{" not in text:
        return text
    if len(text) > _LENGTH_MAX:
        raise ValueError(f"a template has at most {_LENGTH_MAX} characters")
    try:
        found = interfaces.list_interfaces() if machine is None else machine
    except OSError as error:
        raise ValueError(f"the addresses of this machine cannot be listed: {error}") from None

    def expand_template(template: re.Match[str]) -> str:
        try:
            return _evaluate_pipeline(template[1], list(found))
        except ValueError as error:
            raise ValueError(f"{template[0]} is not a supported address template: {error}") from None

    return _TEMPLATE.sub(expand_template, text)


def _evaluate_pipeline(pipeline: str, found: list[Interface]) -> str:
    steps: list[list[str]] = [[]]
    for token in _TOKEN.findall(pipeline):
        if token == "|":
            steps.append([])
        else:
            steps[-1].append(json.loads(token) if token.startswith('"') else token.strip("`"))
    if len(steps) == 1 and (addresses := _evaluate_get_ip_function(steps[0], found)) is not None:
        return " ".join(str(one.address.ip) for one in addresses)
    found = _evaluate_get_interfaces_function(steps[0], found)
    for step in steps[1:-1]:
        found = _filter_interfaces(step, found)
    match steps[-1]:
        case ["attr", name]:
            return "".join(map(_look_up_ignoring_case(_ATTRIBUTES, name), found[:1]))
        case ["join", name, separator]:
            return separator.join(map(_look_up_ignoring_case(_ATTRIBUTES, name), found))
    raise ValueError('it must end in attr "address" or join "address" " "')


def _evaluate_get_ip_function(step: list[str], found: list[Interface]) -> list[Interface] | None:
    match step:
        case ["GetPrivateIP"]:
            unroutable = [one for one in found if one.is_default and one.address.ip.is_private]
            return (_evaluate_get_interfaces_function(["GetPrivateInterfaces"], found) or unroutable)[:1]
        case ["GetPublicIP"]:
            return _evaluate_get_interfaces_function(["GetPublicInterfaces"], found)[:1]
        case ["GetPrivateIPs"]:
            private = _filter_interfaces(["include", "rfc", "6890"], _sort_interfaces("type,size", found))
            return _filter_interfaces(["include", "flags", "forwardable"], private)
        case ["GetPublicIPs"]:
            return _filter_interfaces(["exclude", "rfc", "6890"], _sort_interfaces("type,size", found))
        case ["GetInterfaceIPs", name]:
            return _filter_interfaces(["include", "name", name], _sort_interfaces("type,size", found))
        case ["GetInterfaceIP", name]:
            named = _filter_interfaces(["include", "name", name], _sort_interfaces("type,size", found))
            return (_filter_interfaces(["include", "flags", "forwardable"], named) or named)[:1]
    return None


def _evaluate_get_interfaces_function(step: list[str], found: list[Interface]) -> list[Interface]:
    match step:
        case ["GetAllInterfaces" | "."]:
            return found
        case ["GetDefaultInterfaces"]:
            return [one for one in found if one.is_default]
        case ["GetPrivateInterfaces" | "GetPublicInterfaces" as name]:
            usable = [one for one in found if one.flags & interfaces.UP and _has_flags(one, "forwardable")]
            verb = "include" if name == "GetPrivateInterfaces" else "exclude"
            return _filter_interfaces([verb, "rfc", "6890"], _sort_interfaces("default,type,size", usable))
    raise ValueError("it must begin with a function such as GetPrivateIP or GetAllInterfaces")


def _filter_interfaces(step: list[str], found: list[Interface]) -> list[Interface]:
    match step:
        case ["include" | "exclude" as verb, selector, wanted]:
            return [
                one
                for one in found
                if _matches_selector(one, selector.lower(), wanted) == (verb == "include")
            ]
        case ["sort", keys]:
            return _sort_interfaces(keys, found)
        case ["unique", name]:
            values = list(map(_look_up_ignoring_case(_ATTRIBUTES, name), found))
            return [one for at, one in enumerate(found) if at == 0 or values[at] != values[at - 1]]
        case ["limit", count] if count.isdecimal():
            return found[: int(count)]
        case ["offset", count] if re.fullmatch(r"-?\d+", count):
            return found[int(count) :]
        case ["math", "address" | "network" as base, amount] if re.fullmatch(r"[+-]\d+", amount):
            return [
                _add_offset_to_address(one, int(amount), within_network=base == "network") for one in found
            ]
    raise ValueError(f"{' '.join(step)!r} is none of include, exclude, sort, unique, limit, offset, math")


def _matches_selector(one: Interface, selector: str, wanted: str) -> bool:
    match selector:
        case "name" | "address":
            is_single = one.address.network.num_addresses == 1
            text = one.name if selector == "name" else str(one.address.ip if is_single else one.address)
            return regexp.make_matcher(wanted)(text)
        case "flag" | "flags":
            return _has_flags(one, wanted)
        case "network":
            return _is_in_networks(one, wanted.replace("|", " "))
        case "rfc" | "rfcs":
            return _is_in_networks(
                one, " ".join(_look_up_ignoring_case(_RFCS, number) for number in wanted.split("|"))
            )
        case "size":
            return one.address.network.prefixlen == int(wanted)
        case "type":
            versions = [
                _look_up_ignoring_case({"ip": 0, "ipv4": 4, "ipv6": 6, "unix": -1}, name)
                for name in wanted.split("|")
            ]
            return 0 in versions or one.address.version in versions
    raise ValueError(f"{selector!r} is none of address, flags, name, network, rfc, size, type")


def _has_flags(one: Interface, wanted: str) -> bool:
    """Return whether the interface `one` matches `wanted`, a list of flags such as "up|broadcast".

    Some flags describe the device, such as "up". Others describe its address, such as "forwardable". The
    interface matches if it has all of the listed device flags, or any of the listed address flags.
    """
    names = wanted.lower().split("|")
    for name in names:
        _look_up_ignoring_case(dict.fromkeys([*_INTERFACE_FLAGS, *_ADDRESS_FLAGS]), name)
    flags = [_INTERFACE_FLAGS[name] for name in names if name in _INTERFACE_FLAGS]
    if flags and all(one.flags & flag == flag for flag in flags):
        return True
    return any(_ADDRESS_FLAGS[name](one) for name in names if name in _ADDRESS_FLAGS)


def _is_in_networks(one: Interface, networks: str) -> bool:
    return any(one.address.ip in ipaddress.ip_network(network, strict=False) for network in networks.split())


def _sort_interfaces(keys: str, found: list[Interface]) -> list[Interface]:
    def compare_interfaces(first: Interface, second: Interface) -> int:
        for key in map(str.strip, keys.split(",")):
            name = key.lstrip("+-").lower()
            value = _look_up_ignoring_case(_SORT_KEYS, name)
            if name in ("address", "size") and first.address.version != second.address.version:
                continue
            if value(first) != value(second):
                return -1 if (value(first) < value(second)) != key.startswith("-") else 1
        return 0

    return sorted(found, key=functools.cmp_to_key(compare_interfaces))


def _add_offset_to_address(one: Interface, amount: int, *, within_network: bool) -> Interface:
    network = one.address.network
    if within_network:
        ip = network[amount % network.num_addresses]
    else:
        ip = type(one.address.ip)((int(one.address.ip) + amount) % 2**network.max_prefixlen)
    return one._replace(address=ipaddress.ip_interface(f"{ip}/{network.prefixlen}"))


def _look_up_ignoring_case(table: dict[str, _Value], name: str) -> _Value:
    if name.lower() not in table:
        raise ValueError(f"{name!r} is none of {', '.join(table)}")
    return table[name.lower()]
