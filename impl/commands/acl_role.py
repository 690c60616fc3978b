"""`proconsul acl role`: create, read, update, delete and list roles.

Source: Consul, command/acl/role.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.impl.commands import _acl as acl
from splitbrain.impl.commands._acl import Thing, named_id, trying
from splitbrain.impl.commands._base import Command, Flag, Given, Refused, WrongCommand
from splitbrain.impl.commands._client import HTTP_FLAGS, Client


def _about(role: Mapping[str, Any], meta: bool) -> Iterator[str]:
    yield f"ID:           {role['ID']}"
    yield f"Name:         {role['Name']}"
    yield f"Description:  {role['Description']}"
    if meta:
        yield from acl.about_meta(role, 14)
    yield from acl.about_links(role)
    yield ""


def _about_all(roles: Sequence[Mapping[str, Any]], meta: bool) -> Iterator[str]:
    for role in roles:
        yield f"{role['Name']}:"
        yield f"   ID:           {role['ID']}"
        yield f"   Description:  {role['Description']}"
        if meta:
            yield from (f"   {line}" for line in acl.about_meta(role, 14))
        yield from (f"   {line}" for line in acl.about_links(role))
    yield ""


def _given(client: Client, given: Given) -> Thing:
    """Return the role's policies and identities from the flags, as JSON fields."""
    return {
        "Policies": acl.linked(client, "policy", given),
        "ServiceIdentities": acl.service_identities(given["service-identity"]),
        "NodeIdentities": acl.node_identities(given["node-identity"]),
    }


def _create(given: Given) -> None:
    given.only(0)
    if not given["name"]:
        raise WrongCommand("Missing require '-name' flag")
    client = Client(given)
    has = _given(client, given)
    if not any(has.values()):
        flags = "-policy-name, -policy-id, -service-identity, or -node-identity"
        raise Refused(f"Cannot create a role without specifying {flags} at least once")
    role = {"Name": given["name"], "Description": given["description"], **has}
    made = trying("Failed to create new role", lambda: client.ask("PUT", "/v1/acl/role", role))
    acl.show(given, made, _about)


def _update(given: Given) -> None:
    given.only(0)
    if not given["id"]:
        raise Refused("Cannot update a role without specifying the -id parameter")
    client = Client(given)
    id_ = named_id(client, "role", given)
    path, has = f"/v1/acl/role/{id_}", _given(client, given)
    known = client.find(path)
    if known is None:
        raise Refused(f'Role not found with ID "{id_}"')
    role = {"Name": given["name"], "Description": given["description"], **has}
    if not given["no-merge"]:
        replaced = {one["ServiceName"] for one in has["ServiceIdentities"]}
        services = [one for one in known.get("ServiceIdentities", ()) if one["ServiceName"] not in replaced]
        role = {
            "Name": given["name"] or known["Name"],
            "Description": given["description"] or known["Description"],
            "Policies": [*known.get("Policies", ()), *has["Policies"]],
            "ServiceIdentities": [*services, *has["ServiceIdentities"]],
            "NodeIdentities": [*known.get("NodeIdentities", ()), *has["NodeIdentities"]],
        }
    made = trying(f'Error updating role "{id_}"', lambda: client.ask("PUT", path, {"ID": id_, **role}))
    acl.show(given, made, _about)


def _read(given: Given) -> None:
    given.only(0)
    client = Client(given)
    which = named_id(client, "role", given) if given["id"] or not given["name"] else f"name/{given['name']}"
    role = client.find(f"/v1/acl/role/{which}")
    if role is None:
        by, _, name = f"ID/{which}".removeprefix("ID/name/").rpartition("/")
        raise Refused(f'Role not found with {by or "name"} "{name}"')
    acl.show(given, role, _about)


def _list(given: Given) -> None:
    given.only(0)
    client = Client(given)
    roles = trying("Failed to retrieve the role list", lambda: client.ask("GET", "/v1/acl/roles"))
    acl.show(given, roles, _about_all)


ID = Flag("id", "The role's id, or a prefix of it.", value="id")
NAME = Flag("name", "The role's name.", value="name")
CONTENT = (
    Flag("description", "What it is for.", value="text"),
    *acl.link_flags("policy"),
    *acl.identity_flags(),
)

COMMANDS = (
    acl.group("acl role", "Manage Consul's ACL roles"),
    Command(
        "acl role create", "Create an ACL role", _create, flags=(NAME, *CONTENT, *acl.SHOWN, *HTTP_FLAGS)
    ),
    Command(
        "acl role update",
        "Update an ACL role",
        _update,
        about="Adds the given policies and identities to the role.",
        flags=(
            ID,
            NAME,
            *CONTENT,
            Flag("no-merge", "Replace the role instead of merging.", False),
            *acl.SHOWN,
            *HTTP_FLAGS,
        ),
    ),
    Command("acl role delete", "Delete an ACL role", acl.deletion("role"), flags=(ID, NAME, *HTTP_FLAGS)),
    Command("acl role read", "Read an ACL role", _read, flags=(ID, NAME, *acl.SHOWN, *HTTP_FLAGS)),
    Command("acl role list", "List ACL roles", _list, flags=(*acl.SHOWN, *HTTP_FLAGS)),
)
