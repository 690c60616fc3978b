"""Helpers for the `proconsul acl` commands: resolving id prefixes and names, and formatting output.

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

from splitbrain.impl.commands._base import FORMAT, Arguments, Command, CommandFailed, Flag, print_line
from splitbrain.impl.commands._client import Client

KNOWN = {
    "token": {"anonymous": "00000000-0000-0000-0000-000000000002"},
    "policy": {"global-management": "00000000-0000-0000-0000-000000000001"},
}
"""The ids of the built-in objects, by kind and name."""

LISTS = {"token": "tokens", "policy": "policies", "role": "roles"}

META = Flag("meta", "Show the hash of the content and the Raft indexes, too.", False)
OUTPUT_FLAGS = (META, FORMAT)

Result = TypeVar("Result")

AclObject = dict[str, Any]


def make_command_group(name: str, summary: str) -> Command:
    return Command(name, summary)


def call_with_error_prefix(prefix: str, action: Callable[[], Result]) -> Result:
    """Call `action` and return its result. If it raises CommandFailed, prefix the message with `prefix`."""
    try:
        return action()
    except CommandFailed as error:
        raise CommandFailed(f"{prefix}: {error}") from error


def expand_id_prefix(client: Client, kind: str, part: str) -> str:
    """Return the full id of the token, policy or role (`kind`) whose id starts with `part`.

    `part` may also be the name of a built-in object, such as "anonymous". Raises CommandFailed unless exactly
    one id matches.
    """
    known = KNOWN.get(kind, {}).get(part)
    if known is not None or len(part) == 36:
        return known or part
    id_name = "AccessorID" if kind == "token" else "ID"
    ids = [one[id_name] for one in client.request_json("GET", f"/v1/acl/{LISTS[kind]}")]
    found = [id_ for id_ in ids if id_.startswith(part)]
    if len(found) > 1:
        raise CommandFailed(f"several {kind} IDs have this prefix")
    if not found:
        raise CommandFailed(f"no {kind} has an ID that starts with {part}")
    return str(found[0])


def resolve_id(client: Client, kind: str, arguments: Arguments) -> str:
    """Return the id of the policy or role that `-id` or `-name` selects. Raises CommandFailed if there is
    none."""
    if not (arguments["id"] or arguments["name"]):
        raise CommandFailed("give -id or -name")

    def look_up_id() -> str:
        if arguments["id"]:
            return expand_id_prefix(client, kind, arguments["id"])
        found = client.get_json_or_none(f"/v1/acl/{kind}/name/{arguments['name']}")
        if found is None:
            raise CommandFailed(f"no {kind} is named {arguments['name']}")
        return str(found["ID"])

    return call_with_error_prefix(f"cannot identify the {kind}", look_up_id)


def make_delete_handler(kind: str) -> Callable[[Arguments], None]:
    """Return the function that implements the command `acl policy delete` or `acl role delete`.

    `kind` is "policy" or "role".
    """

    def run_delete(arguments: Arguments) -> None:
        arguments.require_positional_arguments(0)
        client = Client(arguments)
        id_ = resolve_id(client, kind, arguments)
        call_with_error_prefix(
            f'cannot delete {kind} "{id_}"', lambda: client.request_json("DELETE", f"/v1/acl/{kind}/{id_}")
        )
        print_line(f'{kind.capitalize()} "{id_}" deleted successfully')

    return run_delete


def read_text_argument(source: str) -> str:
    """Return an argument's text: from a file for `@FILE`, from standard input for `-`, or else as given.

    Raises CommandFailed if the file cannot be read.
    """
    if source == "-":
        return sys.stdin.read()
    if not source.startswith("@"):
        return source
    try:
        return Path(source[1:]).read_text()
    except (OSError, UnicodeDecodeError) as error:
        raise CommandFailed(f"cannot read the file: {error}") from error


# --- Parsing links and identities


def parse_policy_or_role_flags(
    client: Client, kind: str, arguments: Arguments, prefix: str = ""
) -> list[AclObject]:
    """Return the policies or roles that the command line names, each as `{"ID": ...}` or `{"Name": ...}`.

    `kind` is "policy" or "role". The flags read are `-<prefix><kind>-id` and `-<prefix><kind>-name`, such as
    `-append-policy-id`. Raises CommandFailed for an unknown id.
    """
    links = [{"Name": name} for name in arguments[f"{prefix}{kind}-name"]]
    for part in arguments[f"{prefix}{kind}-id"]:
        try:
            links.append({"ID": expand_id_prefix(client, kind, part)})
        except CommandFailed as error:
            raise CommandFailed(f"cannot resolve {kind} ID {part}: {error}") from error
    return links


def parse_service_identities(texts: Sequence[str]) -> list[AclObject]:
    """Parse values of the form SERVICE or SERVICE:DATACENTER1,DATACENTER2. Raises CommandFailed."""
    found: list[AclObject] = []
    for text in texts:
        name, colon, datacenters = text.partition(":")
        if not name or (colon and not datacenters):
            raise CommandFailed(f'Malformed -service-identity argument: "{text}"')
        found.append({"ServiceName": name, **({"Datacenters": datacenters.split(",")} if colon else {})})
    return found


def parse_node_identities(texts: Sequence[str]) -> list[AclObject]:
    """Parse values of the form NODE:DATACENTER. Raises CommandFailed."""
    found = []
    for text in texts:
        name, _, datacenter = text.partition(":")
        if not name or not datacenter or ":" in datacenter:
            raise CommandFailed(f'Malformed -node-identity argument: "{text}"')
        found.append({"NodeName": name, "Datacenter": datacenter})
    return found


def define_id_and_name_flags(
    kind: str, prefix: str = "", about: str = "may be given several times"
) -> tuple[Flag, Flag]:
    """Return the definitions of the flags `-<prefix><kind>-id` and `-<prefix><kind>-name`.

    `kind` is "policy" or "role". `about` is appended to the help text of both flags.
    """
    return (
        Flag(f"{prefix}{kind}-id", f"Id of a {kind}, or a prefix of it: {about}.", (), "id"),
        Flag(f"{prefix}{kind}-name", f"Name of a {kind}: {about}.", (), "name"),
    )


def define_identity_flags(prefix: str = "") -> tuple[Flag, Flag]:
    several = "May be given several times."
    return (
        Flag(f"{prefix}service-identity", f"SERVICE or SERVICE:DATACENTER1,DATACENTER2,... {several}", ()),
        Flag(f"{prefix}node-identity", f"NODE:DATACENTER. {several}", ()),
    )


# --- Output


def print_acl_object(arguments: Arguments, value: Any, pretty: Callable[[Any, bool], Iterator[str]]) -> None:
    """Print `value` as JSON if `-format` selects JSON. Otherwise print the lines that `pretty` yields for
    it."""
    if arguments.is_json_format():
        print_line(json.dumps(value, indent=4, ensure_ascii=False))
    else:
        print_line("\n".join(pretty(value, arguments["meta"] if "meta" in arguments.flags else False)))


def format_hash_and_indexes(acl_object: Mapping[str, Any], width: int) -> Iterator[str]:
    yield f"{'Hash:':<{width}}{base64.b64decode(acl_object['Hash']).hex()}"
    yield f"{'Create Index:':<{width}}{acl_object['CreateIndex']}"
    yield f"{'Modify Index:':<{width}}{acl_object['ModifyIndex']}"


def format_links_and_identities(token_or_role: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines that list the policies, roles and identities of a token or role."""
    for kind in ("Policies", "Roles"):
        if token_or_role.get(kind):
            yield f"{kind}:"
            yield from (f"   {link['ID']} - {link['Name']}" for link in token_or_role[kind])
    if token_or_role.get("ServiceIdentities"):
        yield "Service Identities:"
        for one in token_or_role["ServiceIdentities"]:
            where = ", ".join(one.get("Datacenters") or ["all"])
            yield f"   {one['ServiceName']} (Datacenters: {where})"
    if token_or_role.get("NodeIdentities"):
        yield "Node Identities:"
        for one in token_or_role["NodeIdentities"]:
            yield f"   {one['NodeName']} (Datacenter: {one['Datacenter']})"


def format_go_timestamp(text: str) -> str:
    """Convert an RFC 3339 timestamp to Go's default format, such as `2024-01-02 15:04:05 +0000 UTC`."""
    found = re.fullmatch(r"(.{19})(\.\d+)?(Z|.\d\d:\d\d)", text)
    if found is None:
        return text
    whole, fraction, zone = found.groups("")
    offset = "+0000 UTC" if zone == "Z" else zone.replace(":", "")
    return f"{whole.replace('T', ' ')}{fraction} {offset}"


def print_list(plural: str, pretty: Callable[[Any, bool], Iterator[str]], arguments: Arguments) -> None:
    """Print all policies, roles or tokens, as `plural` says."""
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    found = call_with_error_prefix(
        f"cannot list the {plural}", lambda: client.request_json("GET", f"/v1/acl/{plural}")
    )
    print_acl_object(arguments, found, pretty)
