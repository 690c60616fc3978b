"""The part of a system file that says what runs: commands, services, their roles and their settings.

`--agent` replaces a top-level `command`. It cannot be used with `first_command`, or with several services.
"""

from __future__ import annotations

import itertools
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.systems.described.action_reader import read_shared_rules
from splitbrain.harness.systems.described.commands import COMMAND_PLACEHOLDERS
from splitbrain.harness.systems.described.reading import Count, Names, Reader, Text
from splitbrain.harness.systems.described.service import (
    Service,
    ServiceKeys,
    list_join_names,
    read_restart_policy,
    read_service,
    read_stop_signal,
    read_top_service,
)
from splitbrain.harness.systems.described.templates import (
    format_value,
    list_placeholders,
)
from splitbrain.harness.systems.described.traffic import TrafficKeys
from splitbrain.harness.worlds.services import ALL_SERVICES

_SOURCES = ("compose", "manifests")
_PEER_KEYS = ("first_command", "leader", "membership")
_KEYS_THAT_CONFIGURE_NODES = ("command", "arguments", "env", "prepare", "after_start", "setup", "settings")
_PEER_PLACEHOLDERS = ("nodes", "addresses", "first")
_REPLICAS = 3
_CONFLICTS = (
    *((key, "service", "remove one") for key in ("command", "image")),
    *((key, "manifests", "remove one") for key in ("command", "compose")),
    ("grace", "manifests", "set `terminationGracePeriodSeconds` in the pods"),
    ("restart", "manifests", "Kubernetes restarts every container"),
    *((key, "manifests", "set it in the pods") for key in ("env", "user")),
    *((key, "service", "set a service's `replicas`") for key in ("nodes", "hunt.nodes")),
    ("http.via", "requests_to", "remove it"),
    ("grace", "compose", "set `stop_grace_period` in the Compose file"),
    *((key, "compose", "set it in the Compose file") for key in ("restart", "env", "user")),
    *(("prepare", source, "use `setup`, which runs once the services are ready") for source in _SOURCES),
    *(("third_party", other, "move it into a service's table") for other in ("service", *_SOURCES)),
    *(
        (key, "service", "move it into a service's table")
        for key in ("first_command", "prepare", "preset", "arguments")
    ),
    *(("preset", source, "the project starts its own services") for source in _SOURCES),
)


class DeploymentKeys(ServiceKeys, msgspec.Struct):
    image: str | None = None
    nodes: Count | None = None
    compose: str | list[str] | None = None
    manifests: str | list[str] | None = None
    share: list[str] | None = None
    egress: Literal["allow", "deny"] | None = None
    services: list[str] | None = None
    requests_to: Names | None = None
    service: dict[str, Any] = {}
    settings: dict[str, Any] = {}


@dataclass(frozen=True, kw_only=True)
class Deployment:
    command: Sequence[str] | None = None
    nodes: int | None = 3
    """None if the file does not show whether its `command` is a single server or a replica."""
    has_peers: bool = True
    """False for copies of a `command` that the file connects neither to each other nor to a service."""
    port: int | None = None
    via: str | None = None
    """A proxy that passes each request on to the client's own node. Any other `via` is in `requests_to`."""
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The values of each setting. The first is the default."""
    requests_to: Sequence[str] = ()
    """The services or replicas that get the requests. If empty, all nodes do."""
    start_order: Sequence[Service] = (Service(),)
    """All services and jobs. The top level is one of them, unless the tables have the commands."""
    services: Mapping[str, Service] = field(default_factory=dict)
    """The `[service.NAME]` tables that have a command."""
    node_names: Sequence[str] = ()
    """Those of their replicas that get faults."""
    grace_seconds: float = 10.0
    join_names: Sequence[str] = ()
    """The placeholders that have a value only on a node which has joined as a new member."""
    is_application: bool = False
    """Whether the nodes may be unlike services. A proxy in `via` alone does not make them so."""


def read_deployment(reader: Reader) -> Deployment:
    top, traffic = reader.read_top(DeploymentKeys), reader.read_top(TrafficKeys)
    _check_combinations(reader, reader.content)
    proxy = read_shared_rules(reader).via
    settings = {
        name: _read_values(reader, values, f"settings.{name}") for name, values in top.settings.items()
    }
    grace_seconds = Service.grace_seconds if top.grace is None else reader.read_seconds(top.grace, "grace")
    order = _read_services(reader, top)
    if _has_commands_in_tables(top):
        _check_roles(reader, top, order, proxy)
    services = {one.name: one for one in order if one.name and one.command}
    chosen = top.services or services
    node_names = [host for name, one in services.items() if name in chosen for host in one.hosts]
    names_node = any(match[2] == "node" for match in list_placeholders(str(traffic.http)))
    via = proxy if names_node or traffic.client else None
    requests_to = top.requests_to or (None if via else proxy) or ()
    deployment = Deployment(
        command=None if top.command is None else order[0].command,
        nodes=len(node_names) or top.nodes or _infer_node_count(reader.content),
        has_peers=top.command is None or bool(top.service) or _infer_node_count(reader.content) is not None,
        port=top.port,
        via=via,
        settings=settings,
        requests_to=[requests_to] if isinstance(requests_to, str) else requests_to,
        start_order=order,
        services=services,
        node_names=node_names,
        grace_seconds=grace_seconds,
        join_names=list_join_names(reader.content),
        is_application=bool(top.requests_to or (traffic.checks and (proxy or services)))
        or _are_unlike_services(services, node_names, proxy),
    )
    _check_settings(reader, top)
    limits.NODES.check(deployment.nodes or 1, f"{reader.file}: nodes")
    return deployment


def list_deployment_options(reader: Reader) -> dict[str, Any]:
    """Return the run options that this part implies, by name."""
    top, locate = reader.read_top(DeploymentKeys), reader.locate
    if top.image is not None and top.command is None:
        raise reader.fail("image", "it needs a `command` to run in it")
    if top.command is not None and top.compose is not None:
        raise reader.fail("compose", "the nodes come from either `command` or `compose`; remove one")
    is_application = bool(
        (top.compose or top.manifests) and (top.requests_to or read_shared_rules(reader).via)
    )
    return {
        **{
            name: ",".join(map(locate, paths)) if isinstance(paths, list) else paths and locate(paths)
            for name, paths in (("compose", top.compose), ("manifests", top.manifests))
        },
        "share": top.share and ",".join(top.share),
        "egress": top.egress,
        "services": not _has_commands_in_tables(top)
        and ",".join(top.services or [ALL_SERVICES] * is_application),
        "image": top.image and (locate(top.image) if os.path.exists(locate(top.image)) else top.image),
    }


def count_named_peers(text: str) -> int | None:
    """Return the size of the cluster whose nodes a text refers to, or None if it shows no cluster."""
    numbers = {*re.findall(r"(?<![A-Za-z0-9-])n([0-9]+)(?![A-Za-z0-9])", text)}
    last = next(number for number in itertools.count(1) if str(number + 1) not in numbers)
    if last >= _REPLICAS:
        return last
    return _REPLICAS if any(match[2] in _PEER_PLACEHOLDERS for match in list_placeholders(text)) else None


def _infer_node_count(content: Mapping[str, Any]) -> int | None:
    """Return the number of nodes for a file without `nodes`, or None if that would be a guess.

    Copies of a single server would be blamed for sharing no data. And replicas may find each other in ways
    that the file does not show, so one node would pass without a test of the replication.
    """
    texts = [content.get(key) for key in _KEYS_THAT_CONFIGURE_NODES]
    named = count_named_peers(str(texts).replace("\\n", " "))
    return named or (_REPLICAS if any(key in content for key in _PEER_KEYS) else None)


def _are_unlike_services(services: Mapping[str, Service], nodes: Sequence[str], via: str | None) -> bool:
    """Return whether `via` is one of the nodes, and no two of the others run the same program."""
    if via is None or via not in services or services[via].hosts[0] not in nodes:
        return False
    others = [one for name, one in services.items() if name != via]
    programs = [one.preset or one.command[0] for one in others for host in one.hosts if host in nodes]
    return 1 < len(programs) == len(set(programs))


def _check_combinations(reader: Reader, content: Mapping[str, Any]) -> None:
    given = {
        *content,
        *(f"{table}.{key}" for table in ("http", "hunt") for key in content.get(table, ())),
    }
    for key, other, remedy in _CONFLICTS:
        if {key, other} <= given:
            raise reader.fail(key, f"it cannot be combined with `{other}`; {remedy}")
    if "first_command" in given and "command" not in given:
        raise reader.fail("first_command", "the other nodes need a `command`")
    if "arguments" in given and "command" not in given:
        raise reader.fail("arguments", "they need a `command` or a `preset`")
    for key in ("ready", "after_start") if "service" in given and given.isdisjoint(_SOURCES) else ():
        if key in given:
            raise reader.fail(key, "it cannot be combined with `service`; move it into a service's table")


def _read_values(reader: Reader, values: object, key: str) -> list[str]:
    listed = values if isinstance(values, list) else [values]
    if not listed or not all(isinstance(one, Text) for one in listed):
        raise reader.fail(key, "must be a list of values, with the default first")
    return [format_value(one) for one in listed]


def _check_settings(reader: Reader, top: DeploymentKeys) -> None:
    """Check that the file uses each setting. Those of a Compose file are checked later."""
    users = {key: one for key, one in reader.content.items() if key not in ("settings", "client")}
    used = {match[2] for match in list_placeholders(str(users))}
    for name in top.settings if top.command or _has_commands_in_tables(top) else ():
        if name in COMMAND_PLACEHOLDERS or name in top.service:
            why = f"{{{name}}} is a built-in placeholder; rename the setting"
            raise reader.fail(f"settings.{name}", why)
        if name not in used:
            raise reader.fail(f"settings.{name}", f"it would have no effect; use {{{name}}} in `command`")


def _read_services(reader: Reader, top: DeploymentKeys) -> list[Service]:
    """Return the file's services and jobs in their order."""
    # A mistake in a default must not be blamed on a service.
    read_restart_policy(reader, top.restart, "restart")
    read_stop_signal(reader, top.stop_signal, "stop_signal")
    services = [] if _has_commands_in_tables(top) else [read_top_service(reader)]
    for name, table in top.service.items():
        services.append(read_service(reader, name, table))
        replicas = sum(len(one.hosts) for one in services)
        limits.NODES.check(replicas, f"{reader.file}: the replicas of all services up to service.{name}")
    for service in services:
        for other in top.service.keys() & {*service.hosts} - {service.name}:
            raise reader.fail(f"service.{other}", f"a replica of {service.name} has this name; rename it")
    return services


def _has_commands_in_tables(top: DeploymentKeys) -> bool:
    return bool(top.service) and top.compose is None and top.manifests is None


def _check_roles(reader: Reader, top: DeploymentKeys, order: Sequence[Service], proxy: str | None) -> None:
    """Check that the services which get requests or faults keep running."""
    known = [one.name for one in order if one.command]
    if not known:
        raise reader.fail("service", "all are jobs that run once; one needs a `command`")
    if known[1:] and not (top.requests_to or proxy):
        why = f"list the services that get the requests; there are {', '.join(known)}"
        raise reader.fail("requests_to", why)
    requested = [top.requests_to] if isinstance(top.requests_to, str) else top.requests_to
    for key, names in (("services", top.services), ("requests_to", requested), ("http.via", [proxy])):
        for job in (one.name for one in order if one.is_job and one.name in (names or ())):
            raise reader.fail(key, f"{job} has no `command`, so it is a job that runs once; leave it out")
    for name in (name for name in top.services or () if name not in known):
        raise reader.fail("services", f"no service {name!r}; there are {', '.join(known)}")
