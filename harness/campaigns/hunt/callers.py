"""Guesses which services of an application call which, from its system file or its Compose project.

A wrong guess makes the checklist restart a service that is no caller.
"""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.records.options import map_services
from splitbrain.harness.systems.described.launcher import find_direct_dependencies
from splitbrain.harness.test import Test


def map_callers(options: RunOptions, test: Test) -> dict[str, tuple[str, ...]]:
    """Return each service that others may call, with those callers. The likeliest dependency comes first."""
    services = map_services(test.nodes, test.options.roles)
    names = [name for name in dict.fromkeys(services.values()) if name]
    if not names:
        return {}
    fronts = {services[node] for node in test.options.roles.requests_to if node in services}
    needs = _map_dependencies(options, services, fronts)
    callers = {
        name: tuple(other for other in names if other != name and name in needs.get(other, ()))
        for name in names
    }
    called = sorted(filter(callers.get, names), key=lambda name: (name in fronts, -len(callers[name])))
    return {name: callers[name] for name in called}


def _map_dependencies(
    options: RunOptions, services: Mapping[str, str], fronts: set[str]
) -> dict[str, set[str]]:
    """Return the services that each one may need. `fronts` get the clients' requests."""
    if options.compose:
        from splitbrain.harness.worlds.docker.compose_dependencies import list_dependencies
        from splitbrain.harness.worlds.docker.compose_file import read_project

        hosts = list_dependencies(read_project(options.compose, {}, options.services))
        return {
            service: {services[host] for host in hosts.get(node, ()) if host in services}
            for node, service in services.items()
        }
    description = resolve.read_system_file(options)
    if description is None or options.manifests:
        return {name: {*services.values()} - fronts for name in services.values()}
    needs = find_direct_dependencies(description)
    # A program may have the name of a later service in its source.
    listeners = {service.name for service in description.start_order if service.port or service.ready}
    return {name: needed | listeners if name in fronts else needed for name, needed in needs.items()}


def map_ports(options: RunOptions) -> dict[str, int | None]:
    """Return the port of each service that has one, and None for each that is taken not to listen.

    Those have neither `port` nor `ready`, in a file that gives other services' ports.
    """
    description = resolve.read_system_file(options)
    services = description.start_order if description else ()
    has_ports = any(service.port for service in services)
    return {one.name: one.port for one in services if one.port or (has_ports and not one.ready)}
