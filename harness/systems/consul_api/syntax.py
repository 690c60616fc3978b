"""Writes one agent configuration in many equivalent ways: `--setting=config_style=NUMBER`.

The number seeds each node's choice of JSON or HCL, files or flags, current or deprecated keys, and address
templates. Style 0 is one JSON file.

Source: Consul's reference of the agent's configuration; hashicorp/hcl; hashicorp/go-sockaddr.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from ipaddress import ip_network
from random import Random
from typing import Any

_FLAGS = {
    "server": "server", "datacenter": "datacenter", "node_name": "node", "data_dir": "data-dir",
    "bootstrap_expect": "bootstrap-expect", "retry_join": "retry-join", "retry_interval": "retry-interval",
    "retry_join_wan": "retry-join-wan", "bind_addr": "bind", "client_addr": "client", "encrypt": "encrypt",
}  # fmt: skip
_DEPRECATED_KEYS = {
    "acl.default_policy": "acl_default_policy",
    "acl.tokens.agent": "acl_agent_token",
    "acl.tokens.default": "acl_token",
    "acl.tokens.initial_management": "acl_master_token",
    "tls.defaults.ca_file": "ca_file",
    "tls.defaults.verify_incoming": "verify_incoming",
    "tls.internal_rpc.verify_server_hostname": "verify_server_hostname",
}
_OVERRIDDEN = {"datacenter": "overridden", "node_name": "overridden", "session_ttl_min": "1h"}
"""Wrong values in the first file. The cluster works only if later files and flags take precedence."""

PUBLIC_ADDRESS = "44.128.0.9"
"""An address that templates must tell from the node's own. No agent binds or contacts it."""


def draw_config_files(config: Mapping[str, Any], home: str, seed: str) -> tuple[dict[str, bytes], list[str]]:
    """Return files, by name, and an agent's arguments that together mean `config`.

    Each key's place depends only on `seed` and the key, so a reload finds its files where the start did.
    """
    random = Random(seed)
    directory = random.choice(("", "conf.d/"))
    names = [f"{directory}config-{number}.{random.choice(('hcl', 'json'))}" for number in range(3)]
    parts: list[dict[str, Any]] = [dict(_OVERRIDDEN), {}, {}]
    arguments = (
        [f"-config-dir={home}/conf.d"] if directory else [f"-config-file={home}/{one}" for one in names]
    )
    for key, value in _use_deprecated_keys(config, random).items():
        choice = Random(f"{seed}/{key}")
        if key in _FLAGS and choice.random() < 0.4:
            arguments += _format_flags(_FLAGS[key], value, choice)
        elif key in ("performance", "autopilot") and choice.random() < 0.4:
            arguments += ["-hcl", format_hcl({key: value}, choice)]
        elif key in ("gossip_lan", "ports"):  # sections are merged
            for name, inner in value.items():
                choice.choice(parts).setdefault(key, {})[name] = inner
        elif key == "retry_join":  # lists are concatenated
            parts[0][key], parts[2][key] = value[:1], value[1:]
        else:
            choice.choice(parts)[key] = value
    return {
        name: format_file(name, part, random).encode() for name, part in zip(names, parts, strict=True)
    }, arguments


def _use_deprecated_keys(config: Mapping[str, Any], random: Random) -> dict[str, Any]:
    changed = deepcopy(dict(config))
    for path, deprecated in _DEPRECATED_KEYS.items():
        *sections, key = path.split(".")
        section = changed
        for name in sections:
            section = section.get(name, {})
        if random.random() < 0.3 and key in section:
            changed.setdefault(deprecated, section.pop(key))
    return changed


def _format_flags(name: str, value: Any, random: Random) -> Iterator[str]:
    for one in value if isinstance(value, list) else [value]:
        flag = random.choice(("-", "--")) + name
        if isinstance(one, bool):
            yield flag + random.choice(("", "=true", "=1") if one else ("=false", "=0"))
        else:
            yield from random.choice(([flag, str(one)], [f"{flag}={one}"]))


def format_file(name: str, config: Mapping[str, Any], random: Random) -> str:
    """Return the text of a file whose name ends in .json or .hcl."""
    if name.endswith(".hcl"):
        return format_hcl(config, random)
    return json.dumps(config, indent=random.choice((None, 2)))


def format_hcl(config: Mapping[str, Any], random: Random) -> str:
    """Format an object's keys as HCL, with a random choice among equivalent notations."""
    lines = []
    for key, value in config.items():
        name = key if re.fullmatch(r"[a-z_]+", key) and random.random() < 0.8 else json.dumps(key)
        lines.append(random.choice(("", "", "", "", "# a = 1\n", '// "\n', "/* { \n */ ")))
        if isinstance(value, dict):
            lines.append(f"{name}{random.choice((' ', ' = '))}{_format_value(value, random)}\n")
        elif key in ("services", "checks") and isinstance(value, list) and random.random() < 0.5:
            lines += [f"{name} {_format_value(one, random)}\n" for one in value]
        elif value is not None:
            lines.append(f"{name} = {_format_value(value, random)}\n")
    return "".join(lines)


def _format_value(value: Any, random: Random) -> str:
    match value:
        case dict():
            return f"{{\n{format_hcl(value, random)}}}"
        case [_, *_]:
            return f"[{', '.join(_format_value(one, random) for one in value)}{random.choice(('', ','))}]"
        case int() if not isinstance(value, bool) and value > 0:
            return random.choice((str(value), str(value), hex(value), f"0{value:o}"))
        case str() if value.endswith("\n") and random.random() < 0.7:
            indent = random.choice(("", "  "))
            lines = [*value.splitlines(), "END"]
            return f"<<{'-' if indent else ''}END\n" + "".join(f"{indent}{line}\n" for line in lines)
        case str() if value[:1].isalnum() and value.isascii() and random.random() < 0.2:
            escape = random.choice(("\\x%02x", "\\%03o", "\\u%04x", "\\U%08x")) % ord(value[0])
            return f'"{escape}{json.dumps(value[1:])[1:]}'
    return json.dumps(value, ensure_ascii=False)


def format_interfaces(address: str) -> str:
    """Return the value of `PROCONSUL_INTERFACES` under which `draw_address_template` selects `address`."""
    return f"eth0={address}/16 lo=127.0.0.1/8 lo=::1/128 eth1={PUBLIC_ADDRESS}/24"


def draw_address_template(address: str, random: Random) -> str:
    """Return a template that selects `address`, which is in 10.0.0.0/8."""
    if random.random() < 0.25:
        shortcuts = ("GetPrivateIP", "GetPrivateIPs", 'GetInterfaceIP "eth0"', "GetInterfaceIPs `0$`")
        return f"{{{{ {random.choice(shortcuts)} }}}}"
    network = ip_network(f"{address}/16", strict=False)
    host = int(ip_network(address)[0]) - int(network[0])
    selections = (
        'include "name" "^eth0$"',
        f'include "network" "{network}"',
        'include "rfc" "1918"',
        'include "size" "16"',
        'include "address" "^10"',
        'exclude "flags" "loopback" | sort "-name" | offset 1',
        'include "type" "IPv4" | sort "address" | limit 1',
        'include "flags" "forwardable" | sort "private,size" | limit 1',
    )
    identities = ('unique "name"', 'math "address" "+3" | math "address" "-3"', f'math "network" "+{host}"')
    sources = (
        "GetPrivateInterfaces",
        "GetDefaultInterfaces",
        *(f"GetAllInterfaces | {one}" for one in selections),
    )
    steps = map(random.choice, (sources, identities, ('attr "address"', 'join "address" " "')))
    return f"{{{{ {' | '.join(steps)} }}}}"
