"""`proconsul services`: register and deregister services on the local agent.

Source: Consul, command/services.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.impl.commands._base import Command, Flag, Given, Refused, WrongCommand, pairs, say
from splitbrain.impl.commands._client import HTTP_FLAGS, Answered, Client


def _of_files(files: Sequence[str]) -> list[Mapping[str, Any]]:
    """Return the service definitions in these configuration files. Raises Refused if a file is invalid."""
    from splitbrain.impl.config import BrokenConfig
    from splitbrain.impl.settings.files import read

    services: list[Mapping[str, Any]] = []
    for file in files:
        try:
            for settings in read(Path(file), "", []):
                services += settings.get("services", [])
        except BrokenConfig as error:
            raise Refused(f"Error: {error}") from error
    return services


def _register(given: Given) -> None:
    if not given.words and not given["name"]:
        raise WrongCommand("Service registration requires at least one argument or flags.")
    if given.words and given["name"]:
        raise WrongCommand("Service registration requires arguments or -id, not both.")
    services = _of_files(given.words) if given.words else [_of_flags(given)]
    client = Client(given)
    for service in services:
        name = service.get("name") or service.get("Name")
        try:
            client.ask("PUT", "/v1/agent/service/register", service)
        except Answered as error:
            raise Refused(f'Error registering service "{name}": {error}') from error
        say(f"Registered service: {name}")


def _of_flags(given: Given) -> Mapping[str, Any]:
    addresses = {}
    for name, address in pairs(given["tagged-address"], "tagged-address").items():
        host, colon, port = address.rpartition(":")
        if not colon or not port.isdecimal():
            raise WrongCommand(f"Invalid Tagged Address: {address!r} is not ADDRESS:PORT")
        addresses[name] = {"Address": host.strip("[]"), "Port": int(port)}
    service = {
        "Kind": given["kind"],
        "ID": given["id"],
        "Name": given["name"],
        "Address": given["address"],
        "Port": given["port"],
        "SocketPath": given["socket"],
        "Tags": list(given["tag"]),
        "Meta": pairs(given["meta"], "meta"),
        "TaggedAddresses": addresses,
    }
    return {name: value for name, value in service.items() if value}


def _deregister(given: Given) -> None:
    if not given.words and not given["id"]:
        raise WrongCommand("Service deregistration requires at least one argument or -id.")
    if given.words and given["id"]:
        raise WrongCommand("Service deregistration requires arguments or -id, not both.")
    services = _of_files(given.words) if given.words else [{"id": given["id"]}]
    client = Client(given)
    for service in services:
        id_ = service.get("id") or service.get("ID") or service.get("name") or service.get("Name")
        try:
            client.ask("PUT", f"/v1/agent/service/deregister/{id_}")
        except Answered as error:
            raise Refused(f'Error deregistering service "{id_}": {error}') from error
        say(f"Deregistered service: {id_}")


COMMANDS = (
    Command("services", "Register services at the agent"),
    Command(
        "services register",
        "Register services",
        _register,
        "[FILE...]",
        "Registers the services of configuration files, or the one that the flags describe.",
        (
            Flag("id", "Default: its name.", value="id"),
            Flag("name", "Of the service.", value="name"),
            Flag("address", "Default: the node's.", value="address"),
            Flag("port", "Where it listens.", 0, "port"),
            Flag("socket", "The path of the service's unix socket.", value="path"),
            Flag("meta", "Metadata of the service. May be given several times.", (), "key=value"),
            Flag("tag", "May be given several times.", (), "tag"),
            Flag(
                "tagged-address",
                "An additional named address. May be given several times.",
                (),
                "name=addr:port",
            ),
            Flag("kind", "Of a proxy or a gateway.", value="kind"),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "services deregister",
        "Take services away",
        _deregister,
        "[FILE...]",
        "Deregisters the services of configuration files, or one service by id. Run it against the agent "
        "that registered them.",
        (Flag("id", "Of the service.", value="id"), *HTTP_FLAGS),
    ),
)
