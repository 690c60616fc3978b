"""`proconsul services`: register and deregister services on the local agent.

Source: Consul, command/services.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    parse_key_value_pairs,
    print_line,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client, ErrorResponse


def _read_service_files(files: Sequence[str]) -> list[Mapping[str, Any]]:
    """Return the service definitions in these configuration files. Raises CommandFailed if a file is
    invalid."""
    from splitbrain.impl.config import BrokenConfig
    from splitbrain.impl.settings.files import read_settings_files

    services: list[Mapping[str, Any]] = []
    for file in files:
        try:
            for settings in read_settings_files(Path(file), "", []):
                services += settings.get("services", [])
        except BrokenConfig as error:
            raise CommandFailed(f"Error: {error}") from error
    return services


def _register_services(arguments: Arguments) -> None:
    if not arguments.words and not arguments["name"]:
        raise InvalidUsage("give a configuration file, or describe the service with flags")
    if arguments.words and arguments["name"]:
        raise InvalidUsage("files and a service's flags exclude each other")
    services = (
        _read_service_files(arguments.words) if arguments.words else [_build_service_from_flags(arguments)]
    )
    client = Client(arguments)
    for service in services:
        name = service.get("name") or service.get("Name")
        try:
            client.request_json("PUT", "/v1/agent/service/register", service)
        except ErrorResponse as error:
            raise CommandFailed(f'cannot register service "{name}": {error}') from error
        print_line(f"Registered service: {name}")


def _build_service_from_flags(arguments: Arguments) -> Mapping[str, Any]:
    addresses = {}
    for name, address in parse_key_value_pairs(arguments["tagged-address"], "tagged-address").items():
        host, colon, port = address.rpartition(":")
        if not colon or not port.isdecimal():
            raise InvalidUsage(f"-tagged-address: {address!r} is not ADDRESS:PORT")
        addresses[name] = {"Address": host.strip("[]"), "Port": int(port)}
    service = {
        "Kind": arguments["kind"],
        "ID": arguments["id"],
        "Name": arguments["name"],
        "Address": arguments["address"],
        "Port": arguments["port"],
        "SocketPath": arguments["socket"],
        "Tags": list(arguments["tag"]),
        "Meta": parse_key_value_pairs(arguments["meta"], "meta"),
        "TaggedAddresses": addresses,
    }
    return {name: value for name, value in service.items() if value}


def _deregister_services(arguments: Arguments) -> None:
    if not arguments.words and not arguments["id"]:
        raise InvalidUsage("give a configuration file or -id")
    if arguments.words and arguments["id"]:
        raise InvalidUsage("files and -id exclude each other")
    services = _read_service_files(arguments.words) if arguments.words else [{"id": arguments["id"]}]
    client = Client(arguments)
    for service in services:
        id_ = service.get("id") or service.get("ID") or service.get("name") or service.get("Name")
        try:
            client.request_json("PUT", f"/v1/agent/service/deregister/{id_}")
        except ErrorResponse as error:
            raise CommandFailed(f'cannot deregister service "{id_}": {error}') from error
        print_line(f"Deregistered service: {id_}")


COMMANDS = (
    Command("services", "Register services at the agent"),
    Command(
        "services register",
        "Register services",
        _register_services,
        "[FILE...]",
        "Registers the services of configuration files, or the one that the flags describe.",
        (
            Flag("id", "The service's id. Default: its name.", value="id"),
            Flag("name", "The service's name.", value="name"),
            Flag("address", "The service's address. Default: the node's.", value="address"),
            Flag("port", "The service's port.", 0, "port"),
            Flag("socket", "The path of the service's unix socket.", value="path"),
            Flag("meta", "Metadata of the service. May be given several times.", (), "key=value"),
            Flag("tag", "A tag of the service. May be given several times.", (), "tag"),
            Flag(
                "tagged-address",
                "An additional named address. May be given several times.",
                (),
                "name=addr:port",
            ),
            Flag("kind", "The service's kind, for a proxy or a gateway.", value="kind"),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "services deregister",
        "Deregister services",
        _deregister_services,
        "[FILE...]",
        "Deregisters the services of configuration files, or one service by id. Run it against the agent "
        "that registered them.",
        (Flag("id", "The service's id.", value="id"), *HTTP_FLAGS),
    ),
)
