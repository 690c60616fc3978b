"""Finds the hosts outside a Compose project that it names, closes its networks, and checks its subnets.

A fixed subnet must not overlap one of the user's networks. A project that shares a route to the outside
needs `--egress=allow`. Older engines may still resolve outside names on a closed network.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.engine import BRIDGE_NAME, Engine, format_bridge_name
from splitbrain.harness.worlds.docker.labels import WATCHED_VARIABLES
from splitbrain.harness.worlds.outside_hosts import describe_outside_hosts, find_hosts, parse_address

_Subnet = ipaddress.IPv4Network | ipaddress.IPv6Network


def list_host_names(model: Mapping[str, Any]) -> dict[str, str]:
    """Return the service behind each name that the project's DNS resolves. The names are in lower case."""
    services = model["services"]
    names = {name: name for name in services}
    for name, service in services.items():
        aliases = [service.get("container_name"), service.get("hostname"), f"{model.get('name')}-{name}-1"]
        if "hostname" in service and "domainname" in service:
            aliases.append(f"{service['hostname']}.{service['domainname']}")
        for attachment in filter(None, service.get("networks", {}).values()):
            aliases += attachment.get("aliases", ())
        names = dict.fromkeys(filter(None, aliases), name) | names
        names = {link.rpartition(":")[2]: link.partition(":")[0] for link in service.get("links", ())} | names
    return {host.lower(): name for host, name in names.items()}


def warn_of_outside_hosts(model: Mapping[str, Any], *, is_closed: bool) -> list[str]:
    """Return a sentence for each outside host in a service's variables. Those of `env_file` are included."""
    names = list_host_names(model)
    subnets = [one for network in model.get("networks", {}).values() for one in _list_subnets(network)]

    def is_inside(extra_hosts: Mapping[str, str], host: str) -> bool:
        host = extra_hosts.get(host, host)
        if address := parse_address(host):
            is_fixed = any(address in subnet and address != gateway for subnet, gateway in subnets)
            return is_fixed or not find_hosts("host", f"[{host}]")
        return host in names

    warnings = []
    for name, service in model["services"].items():
        hooks = [hook for key in ("pre_start", "post_start", "pre_stop") for hook in service.get(key, ())]
        inside = partial(is_inside, _read_extra_hosts(service))
        for part in (service, *hooks):
            variables = part.get("environment", {})
            targets = {key: value for key, value in variables.items() if key not in WATCHED_VARIABLES}
            warnings += describe_outside_hosts(name, targets, inside, is_closed=is_closed)
    return warnings


def _read_extra_hosts(service: Mapping[str, Any]) -> dict[str, str]:
    hosts = service.get("extra_hosts") or ()  # a list or a mapping, depending on the version
    pairs = hosts.items() if isinstance(hosts, dict) else (re.split("[=:]", one, maxsplit=1) for one in hosts)
    return {name.lower(): str(address).strip("[]") for name, address in pairs}


def close_networks(model: Mapping[str, Any], run: str) -> None:
    """Make the project's networks internal. The hub closes the way to the engine's host, by bridge name."""
    for number, network in enumerate(model.get("networks", {}).values()):
        network["internal"] = True
        if network.get("driver", "bridge") == "bridge":
            network.setdefault("driver_opts", {})[BRIDGE_NAME] = f"{format_bridge_name(run)}-{number}"


def check_subnets_are_free(engine: Engine, file: str, model: Mapping[str, Any]) -> None:
    """Raise SetupError if a fixed subnet of the project overlaps a network that the engine already has."""
    networks = model.get("networks", {}).items()
    wanted = [
        (key, subnet)
        for key, network in networks
        if not network.get("external")
        for subnet, _ in _list_subnets(network)
    ]
    with engine.translate_errors("list networks"):
        existing = engine.api.networks() if wanted else ()
    for other in existing:
        pools = [{"subnet": one.get("Subnet")} for one in other["IPAM"].get("Config") or ()]
        for taken, _ in _list_subnets({"ipam": {"config": pools}}):
            for key, subnet in wanted:
                if subnet.version == taken.version and subnet.overlaps(taken):
                    raise SetupError(
                        f"{file}: the network {key} has the fixed subnet {subnet}, which overlaps that of "
                        f"your network {other['Name']}: remove that one (`docker compose down` does, for "
                        "your own stack), or give the run other addresses in an override file"
                    )


def _list_subnets(network: Mapping[str, Any]) -> Iterator[tuple[_Subnet, object]]:
    """Yield a network's fixed subnets, each with its gateway, which is an address of the engine's host."""
    for pool in (network.get("ipam") or {}).get("config") or ():
        with suppress(ValueError, IndexError):  # the engine explains what is wrong with it
            subnet = ipaddress.ip_network(pool.get("subnet") or "", strict=False)
            yield subnet, parse_address(pool.get("gateway", "")) or subnet[1]
