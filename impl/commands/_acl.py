"""What the commands of `proconsul acl` have in common: things found by parts of their ids, and shown.

Source: Consul, command/acl/acl_helpers.go and the formatters beside it.
"""

from __future__ import annotations

import base64
import json
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.impl.commands._base import FORMAT, Command, Flag, Given, Refused, say
from splitbrain.impl.commands._client import Client

KNOWN = {
    "token": {"anonymous": "00000000-0000-0000-0000-000000000002"},
    "policy": {"global-management": "00000000-0000-0000-0000-000000000001"},
}
"""Ids that have a name, by the kinds of things."""

LISTS = {"token": "tokens", "policy": "policies", "role": "roles"}

META = Flag("meta", "Show the hash of the content and the Raft indexes, too.", False)
SHOWN = (META, FORMAT)

Result = TypeVar("Result")

Thing = dict[str, Any]


def group(name: str, summary: str) -> Command:
    return Command(name, summary)


def trying(what: str, do: Callable[[], Result]) -> Result:
    """Raises Refused, which says what could not be done."""
    try:
        return do()
    except Refused as error:
        raise Refused(f"{what}: {error}") from error


def whole_id(client: Client, kind: str, part: str) -> str:
    """The id that begins so. Raises Refused."""
    known = KNOWN.get(kind, {}).get(part)
    if known is not None or len(part) == 36:
        return known or part
    id_name = "AccessorID" if kind == "token" else "ID"
    ids = [one[id_name] for one in client.ask("GET", f"/v1/acl/{LISTS[kind]}")]
    found = [id_ for id_ in ids if id_.startswith(part)]
    if len(found) > 1:
        raise Refused(f"Partial {kind} ID is not unique")
    if not found:
        raise Refused(f"No such {kind} ID with prefix: {part}")
    return str(found[0])


def named_id(client: Client, kind: str, given: Given) -> str:
    """What `-id` or `-name` mean. Raises Refused."""
    if not (given["id"] or given["name"]):
        raise Refused("Must specify either the -id or -name parameters")

    def find() -> str:
        if given["id"]:
            return whole_id(client, kind, given["id"])
        found = client.find(f"/v1/acl/{kind}/name/{given['name']}")
        if found is None:
            raise Refused(f"No such {kind} with name {given['name']}")
        return str(found["ID"])

    return trying(f"Error determining {kind} ID", find)


def deletion(kind: str) -> Callable[[Given], None]:
    """What `acl KIND delete` does."""

    def delete(given: Given) -> None:
        given.only(0)
        client = Client(given)
        id_ = named_id(client, kind, given)
        trying(f'Error deleting {kind} "{id_}"', lambda: client.ask("DELETE", f"/v1/acl/{kind}/{id_}"))
        say(f'{kind.capitalize()} "{id_}" deleted successfully')

    return delete


def content(source: str) -> str:
    """Itself, or what is in a file (`@FILE`) or on standard input (`-`). Raises Refused."""
    if source == "-":
        return sys.stdin.read()
    if not source.startswith("@"):
        return source
    try:
        return Path(source[1:]).read_text()
    except (OSError, UnicodeDecodeError) as error:
        raise Refused(f"Failed to read file: {error}") from error


# --- What somebody is to have


def linked(client: Client, kind: str, given: Given, prefix: str = "") -> list[Thing]:
    """What `-policy-id` and `-policy-name` say, or those of roles. Raises Refused."""
    links = [{"Name": name} for name in given[f"{prefix}{kind}-name"]]
    for part in given[f"{prefix}{kind}-id"]:
        try:
            links.append({"ID": whole_id(client, kind, part)})
        except Refused as error:
            raise Refused(f"Error resolving {kind} ID {part}: {error}") from error
    return links


def service_identities(texts: Sequence[str]) -> list[Thing]:
    """Of SERVICE or SERVICE:DATACENTER1,DATACENTER2. Raises Refused."""
    found: list[Thing] = []
    for text in texts:
        name, colon, datacenters = text.partition(":")
        if not name or (colon and not datacenters):
            raise Refused(f'Malformed -service-identity argument: "{text}"')
        found.append({"ServiceName": name, **({"Datacenters": datacenters.split(",")} if colon else {})})
    return found


def node_identities(texts: Sequence[str]) -> list[Thing]:
    """Of NODE:DATACENTER. Raises Refused."""
    found = []
    for text in texts:
        name, _, datacenter = text.partition(":")
        if not name or not datacenter or ":" in datacenter:
            raise Refused(f'Malformed -node-identity argument: "{text}"')
        found.append({"NodeName": name, "Datacenter": datacenter})
    return found


def link_flags(kind: str, prefix: str = "", about: str = "may be given several times") -> tuple[Flag, Flag]:
    return (
        Flag(f"{prefix}{kind}-id", f"Id of a {kind}, or its beginning: {about}.", (), "id"),
        Flag(f"{prefix}{kind}-name", f"Name of a {kind}: {about}.", (), "name"),
    )


def identity_flags(prefix: str = "") -> tuple[Flag, Flag]:
    several = "May be given several times."
    return (
        Flag(f"{prefix}service-identity", f"SERVICE or SERVICE:DATACENTER1,DATACENTER2,... {several}", ()),
        Flag(f"{prefix}node-identity", f"NODE:DATACENTER. {several}", ()),
    )


# --- Showing


def show(given: Given, value: Any, pretty: Callable[[Any, bool], Iterator[str]]) -> None:
    """`pretty` gives lines."""
    if given.json():
        say(json.dumps(value, indent=4, ensure_ascii=False))
    else:
        say("\n".join(pretty(value, given["meta"] if "meta" in given.flags else False)))


def about_meta(thing: Mapping[str, Any], width: int) -> Iterator[str]:
    yield f"{'Hash:':<{width}}{base64.b64decode(thing['Hash']).hex()}"
    yield f"{'Create Index:':<{width}}{thing['CreateIndex']}"
    yield f"{'Modify Index:':<{width}}{thing['ModifyIndex']}"


def about_links(thing: Mapping[str, Any]) -> Iterator[str]:
    """What it has: policies, roles and identities."""
    for kind in ("Policies", "Roles"):
        if thing.get(kind):
            yield f"{kind}:"
            yield from (f"   {link['ID']} - {link['Name']}" for link in thing[kind])
    if thing.get("ServiceIdentities"):
        yield "Service Identities:"
        for one in thing["ServiceIdentities"]:
            where = ", ".join(one.get("Datacenters") or ["all"])
            yield f"   {one['ServiceName']} (Datacenters: {where})"
    if thing.get("NodeIdentities"):
        yield "Node Identities:"
        for one in thing["NodeIdentities"]:
            yield f"   {one['NodeName']} (Datacenter: {one['Datacenter']})"


def time(text: str) -> str:
    """As Go prints one that JSON has."""
    found = re.fullmatch(r"(.{19})(\.\d+)?(Z|.\d\d:\d\d)", text)
    if found is None:
        return text
    whole, fraction, zone = found.groups("")
    offset = "+0000 UTC" if zone == "Z" else zone.replace(":", "")
    return f"{whole.replace('T', ' ')}{fraction} {offset}"
