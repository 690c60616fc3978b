"""`proconsul acl role`: create, read, update, delete and list roles.

Source: Consul, command/acl/role.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.impl.commands import _acl as acl
from splitbrain.impl.commands._acl import AclObject, call_with_error_prefix, resolve_id
from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage
from splitbrain.impl.commands._client import HTTP_FLAGS, Client


def _format_role(role: Mapping[str, Any], with_metadata: bool) -> Iterator[str]:
    yield f"ID:           {role['ID']}"
    yield f"Name:         {role['Name']}"
    yield f"Description:  {role['Description']}"
    if with_metadata:
        yield from acl.format_hash_and_indexes(role, 14)
    yield from acl.format_links_and_identities(role)
    yield ""


def _format_roles(roles: Sequence[Mapping[str, Any]], with_metadata: bool) -> Iterator[str]:
    for role in roles:
        yield f"{role['Name']}:"
        yield f"   ID:           {role['ID']}"
        yield f"   Description:  {role['Description']}"
        if with_metadata:
            yield from (f"   {line}" for line in acl.format_hash_and_indexes(role, 14))
        yield from (f"   {line}" for line in acl.format_links_and_identities(role))
    yield ""


def _parse_policy_and_identity_flags(client: Client, arguments: Arguments) -> AclObject:
    """Return the role's policies and identities from the flags, as JSON fields."""
    return {
        "Policies": acl.parse_policy_or_role_flags(client, "policy", arguments),
        "ServiceIdentities": acl.parse_service_identities(arguments["service-identity"]),
        "NodeIdentities": acl.parse_node_identities(arguments["node-identity"]),
    }


def _create_role(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    if not arguments["name"]:
        raise InvalidUsage("-name is required")
    client = Client(arguments)
    has = _parse_policy_and_identity_flags(client, arguments)
    if not any(has.values()):
        flags = "-policy-name, -policy-id, -service-identity, or -node-identity"
        raise CommandFailed(f"a role needs one of {flags}")
    role = {"Name": arguments["name"], "Description": arguments["description"], **has}
    made = call_with_error_prefix(
        "cannot create the role", lambda: client.request_json("PUT", "/v1/acl/role", role)
    )
    acl.print_acl_object(arguments, made, _format_role)


def _update_role(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    if not arguments["id"]:
        raise CommandFailed("-id is required")
    client = Client(arguments)
    id_ = resolve_id(client, "role", arguments)
    path, has = f"/v1/acl/role/{id_}", _parse_policy_and_identity_flags(client, arguments)
    known = client.get_json_or_none(path)
    if known is None:
        raise CommandFailed(f'no role has the ID "{id_}"')
    role = {"Name": arguments["name"], "Description": arguments["description"], **has}
    if not arguments["no-merge"]:
        replaced = {one["ServiceName"] for one in has["ServiceIdentities"]}
        services = [one for one in known.get("ServiceIdentities", ()) if one["ServiceName"] not in replaced]
        role = {
            "Name": arguments["name"] or known["Name"],
            "Description": arguments["description"] or known["Description"],
            "Policies": [*known.get("Policies", ()), *has["Policies"]],
            "ServiceIdentities": [*services, *has["ServiceIdentities"]],
            "NodeIdentities": [*known.get("NodeIdentities", ()), *has["NodeIdentities"]],
        }
    made = call_with_error_prefix(
        f'cannot change role "{id_}"', lambda: client.request_json("PUT", path, {"ID": id_, **role})
    )
    acl.print_acl_object(arguments, made, _format_role)


def _read_role(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    which = (
        resolve_id(client, "role", arguments)
        if arguments["id"] or not arguments["name"]
        else f"name/{arguments['name']}"
    )
    role = client.get_json_or_none(f"/v1/acl/role/{which}")
    if role is None:
        by, _, name = f"ID/{which}".removeprefix("ID/name/").rpartition("/")
        raise CommandFailed(f'''no role has the {by or "name"} "{name}"''')
    acl.print_acl_object(arguments, role, _format_role)


_list_roles = partial(acl.print_list, "roles", _format_roles)


ID = Flag("id", "The role's id, or a prefix of it.", value="id")
NAME = Flag("name", "The role's name.", value="name")
CONTENT = (
    Flag("description", "A description of the role.", value="text"),
    *acl.define_id_and_name_flags("policy"),
    *acl.define_identity_flags(),
)

COMMANDS = (
    acl.make_command_group("acl role", "Manage roles, which group policies and identities"),
    Command(
        "acl role create",
        "Add a role",
        _create_role,
        flags=(NAME, *CONTENT, *acl.OUTPUT_FLAGS, *HTTP_FLAGS),
    ),
    Command(
        "acl role update",
        "Change a role",
        _update_role,
        about="Adds the given policies and identities to the role.",
        flags=(
            ID,
            NAME,
            *CONTENT,
            Flag("no-merge", "Replace the role instead of merging.", False),
            *acl.OUTPUT_FLAGS,
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "acl role delete",
        "Remove a role",
        acl.make_delete_handler("role"),
        flags=(ID, NAME, *HTTP_FLAGS),
    ),
    Command("acl role read", "Show a role", _read_role, flags=(ID, NAME, *acl.OUTPUT_FLAGS, *HTTP_FLAGS)),
    Command("acl role list", "List ACL roles", _list_roles, flags=(*acl.OUTPUT_FLAGS, *HTTP_FLAGS)),
)
