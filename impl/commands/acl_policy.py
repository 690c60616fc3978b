"""`proconsul acl policy`: create, read, update, delete and list policies.

Source: Consul, command/acl/policy.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.impl.commands import _acl as acl
from splitbrain.impl.commands._acl import call_with_error_prefix, read_text_argument, resolve_id
from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage
from splitbrain.impl.commands._client import HTTP_FLAGS, Client


def _format_policy(policy: Mapping[str, Any], with_metadata: bool) -> Iterator[str]:
    yield f"ID:           {policy['ID']}"
    yield f"Name:         {policy['Name']}"
    yield f"Description:  {policy['Description']}"
    yield f"Datacenters:  {', '.join(policy.get('Datacenters') or ())}"
    if with_metadata:
        yield from acl.format_hash_and_indexes(policy, 14)
    yield "Rules:"
    yield policy["Rules"]


def _format_policies(policies: Sequence[Mapping[str, Any]], with_metadata: bool) -> Iterator[str]:
    for policy in policies:
        yield f"{policy['Name']}:"
        yield f"   ID:           {policy['ID']}"
        yield f"   Description:  {policy['Description']}"
        yield f"   Datacenters:  {', '.join(policy['Datacenters'] or ())}"
        if with_metadata:
            yield from (f"   {line}" for line in acl.format_hash_and_indexes(policy, 14))
    yield ""


def _create_policy(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    if not arguments["name"]:
        raise InvalidUsage("-name is required")
    client = Client(arguments)
    policy = {
        "Name": arguments["name"],
        "Description": arguments["description"] or "",
        "Datacenters": arguments["valid-datacenter"],
        "Rules": read_text_argument(arguments["rules"] or ""),
    }
    made = call_with_error_prefix(
        "cannot create the policy", lambda: client.request_json("PUT", "/v1/acl/policy", policy)
    )
    acl.print_acl_object(arguments, made, _format_policy)


def _update_policy(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    id_ = resolve_id(client, "policy", arguments)
    path = f"/v1/acl/policy/{id_}"
    changes = {
        "Name": arguments["name"] or None,
        "Description": arguments["description"],
        "Rules": None if arguments["rules"] is None else read_text_argument(arguments["rules"]),
        "Datacenters": arguments["valid-datacenter"] or None,
    }
    policy = {name: value for name, value in changes.items() if value is not None}
    if not arguments["no-merge"]:
        known = call_with_error_prefix(
            f'cannot read policy "{id_}"', lambda: client.request_json("GET", path)
        )
        policy = {name: known.get(name) for name in changes} | policy
    made = call_with_error_prefix(
        f'cannot change policy "{id_}"', lambda: client.request_json("PUT", path, {"ID": id_, **policy})
    )
    acl.print_acl_object(arguments, made, _format_policy)


def _read_policy(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    which = (
        resolve_id(client, "policy", arguments)
        if arguments["id"] or not arguments["name"]
        else f"name/{arguments['name']}"
    )
    policy = client.get_json_or_none(f"/v1/acl/policy/{which}")
    if policy is None:
        raise CommandFailed(f"there is no policy {which.removeprefix('name/')}")
    acl.print_acl_object(arguments, policy, _format_policy)


_list_policies = partial(acl.print_list, "policies", _format_policies)


ID = Flag("id", "The policy's id, or a prefix of it.", value="id")
NAME = Flag("name", "The policy's name.", value="name")
CONTENT = (
    Flag("description", "A description of the policy.", None, "text"),
    Flag(
        "valid-datacenter",
        "A datacenter in which the policy is valid. Default: all. May be given several times.",
        (),
        "name",
    ),
    Flag("rules", "The rules, in HCL or JSON. @FILE reads a file, and - standard input.", None, "rules"),
)

COMMANDS = (
    acl.make_command_group("acl policy", "Manage policies, which are named sets of rules"),
    Command(
        "acl policy create",
        "Add a policy",
        _create_policy,
        flags=(NAME, *CONTENT, *acl.OUTPUT_FLAGS, *HTTP_FLAGS),
    ),
    Command(
        "acl policy update",
        "Change a policy",
        _update_policy,
        about="Changes the given fields, and keeps the others.",
        flags=(
            ID,
            NAME,
            *CONTENT,
            Flag("no-merge", "Replace the policy instead of merging.", False),
            *acl.OUTPUT_FLAGS,
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "acl policy delete",
        "Remove a policy",
        acl.make_delete_handler("policy"),
        flags=(ID, NAME, *HTTP_FLAGS),
    ),
    Command(
        "acl policy read",
        "Show a policy",
        _read_policy,
        flags=(ID, NAME, *acl.OUTPUT_FLAGS, *HTTP_FLAGS),
    ),
    Command("acl policy list", "List ACL policies", _list_policies, flags=(*acl.OUTPUT_FLAGS, *HTTP_FLAGS)),
)
