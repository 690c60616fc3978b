"""Which of a system file's services get the requests, and whether its nodes form a majority."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.records.availability import LEADER
from splitbrain.harness.records.losable_nodes import find_unknown_entry_error, is_target
from splitbrain.harness.records.options import Options, Roles
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.worlds import SetupError

_INTERPRETER = re.compile(r"python[\d.]*|node|ruby|perl|php")


def assign_roles(
    description: Description,
    nodes: Sequence[str],
    compose: str | None,
    selected: str | None,
    manifests: str | None = None,
) -> Roles:
    """Return the roles in a run with these nodes, `--compose`, `--services` and `--manifests`.

    Raises SetupError.
    """
    services = {one.name: tuple(one.hosts) for one in description.start_order if one.hosts}
    has_one_image = False
    programs: dict[str, object] = {
        name: one.preset or _name_program(one.command) for name, one in description.services.items()
    }
    if source := compose or manifests:
        from splitbrain.harness.worlds.docker.compose_file import read_project
        from splitbrain.harness.worlds.kubernetes.manifests import read_manifests

        project = read_project(source, {}, selected) if compose else read_manifests(source)
        services = {name: tuple(project.list_replicas(name)) for name in project.services}
        has_one_image = project.has_one_image(name for name, hosts in services.items() if {*hosts} & {*nodes})
        programs = {name: _name_image(service) for name, service in project.services.items()}
        for name in (one.name for one in description.start_order if one.name not in ("", *services)):
            there = ", ".join(services)
            raise SetupError(
                f"{description.file}: service.{name}: {source} has no such service; it has {there}"
            )
    try:
        limits.NODES.check(
            sum(map(len, services.values())), f"{description.file}: the replicas of all services"
        )
    except limits.LimitExceeded as error:
        raise SetupError(str(error)) from error
    known = {host: (host,) for hosts in (nodes, *services.values()) for host in hosts} | services
    for name in filter(None, (*description.requests_to, description.via)):
        if not known.get(name):
            running = ", ".join(one for one, hosts in known.items() if hosts)
            raise SetupError(f"{description.file}: requests cannot go to {name!r}; there are {running}")
    requested = tuple(dict.fromkeys(host for name in description.requests_to for host in known[name]))
    is_application = description.is_application or (
        len(nodes) == 1 and bool(requested or description.services)
    )
    # The nodes of a replicated store remain equal behind a proxy.
    is_proxied_store = (
        has_one_image and len(nodes) > 1 and not (description.invariant or {*nodes} & {*requested})
    )
    are_equal = (is_proxied_store or description.leader is not None) and len(
        {node in requested for node in nodes}
    ) == 1
    proxies = {*requested, *known.get(description.via or "", ())}
    behind = [
        one for name, one in programs.items() for host in services.get(name, ()) if host in {*nodes} - proxies
    ]
    has_proxy = bool(proxies) and not proxies.issuperset(nodes)
    are_unlike = has_proxy and description.leader is None and 0 < len(behind) == len(set(behind))
    # A project's own files connect its services, and without `requests_to` each service gets requests.
    apart = description.unconnected_services if requested and not source else ()
    roles = Roles(
        services,
        requested,
        has_majority=are_equal or not is_application,
        has_replicas=not are_unlike,
        unconnected=tuple(host for name in apart for host in services.get(name, ())),
        failover_seconds=None if "failover" in description.default_bounds else description.failover_seconds,
    )
    _check_availability(description, Options(tuple(nodes), len(nodes), roles=roles))
    return roles


def _check_availability(description: Description, options: Options) -> None:
    if (promise := description.available) is None:
        return
    for key, without in (("without", promise.without), *((one.key, [one.without]) for one in promise.bounds)):
        error = find_unknown_entry_error(without, options)
        if LEADER in without and is_target(LEADER, options) and description.leader is None:
            error = '"leader" needs a [leader] table that says how to find it; or write "one"'
        if error:
            raise SetupError(f"{description.file}: available.{key}: {error}")


def _name_program(command: Sequence[str] | None) -> object:
    """Return what replicas have in common: the program, and for an interpreter also its script or module."""
    program, *arguments = command or [""]
    program = os.path.basename(program)  # each version may have its own directory
    if not _INTERPRETER.fullmatch(program) or "-c" in arguments:
        return program
    return program, next((one for one in arguments if not one.startswith("-")), None)


def _name_image(service: Any) -> object:
    """Return the build of a Compose service, or else its or a manifest's image, in any version."""
    if "spec" in service:
        service = service["spec"]["template"]["spec"]["containers"][0]
    if service.get("build"):
        return json.dumps(service["build"], sort_keys=True)
    return re.split("[:@]", str(service.get("image")).rpartition("/")[2])[0]
