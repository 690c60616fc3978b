"""`proconsul acl policy`: create, read, update, delete and list policies.

Source: Consul, command/acl/policy.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.impl.commands import _acl as acl
from splitbrain.impl.commands._acl import content, named_id, trying
from splitbrain.impl.commands._base import Command, Flag, Given, Refused, WrongCommand
from splitbrain.impl.commands._client import HTTP_FLAGS, Client


def _about(policy: Mapping[str, Any], meta: bool) -> Iterator[str]:
    yield f"ID:           {policy['ID']}"
    yield f"Name:         {policy['Name']}"
    yield f"Description:  {policy['Description']}"
    yield f"Datacenters:  {', '.join(policy.get('Datacenters') or ())}"
    if meta:
        yield from acl.about_meta(policy, 14)
    yield "Rules:"
    yield policy["Rules"]


def _about_all(policies: Sequence[Mapping[str, Any]], meta: bool) -> Iterator[str]:
    for policy in policies:
        yield f"{policy['Name']}:"
        yield f"   ID:           {policy['ID']}"
        yield f"   Description:  {policy['Description']}"
        yield f"   Datacenters:  {', '.join(policy['Datacenters'] or ())}"
        if meta:
            yield from (f"   {line}" for line in acl.about_meta(policy, 14))
    yield ""


def _create(given: Given) -> None:
    given.only(0)
    if not given["name"]:
        raise WrongCommand("Missing require '-name' flag")
    client = Client(given)
    policy = {
        "Name": given["name"],
        "Description": given["description"] or "",
        "Datacenters": given["valid-datacenter"],
        "Rules": content(given["rules"] or ""),
    }
    made = trying("Failed to create new policy", lambda: client.ask("PUT", "/v1/acl/policy", policy))
    acl.show(given, made, _about)


def _update(given: Given) -> None:
    given.only(0)
    client = Client(given)
    id_ = named_id(client, "policy", given)
    path = f"/v1/acl/policy/{id_}"
    said = {
        "Name": given["name"] or None,
        "Description": given["description"],
        "Rules": None if given["rules"] is None else content(given["rules"]),
        "Datacenters": given["valid-datacenter"] or None,
    }
    policy = {name: value for name, value in said.items() if value is not None}
    if not given["no-merge"]:
        known = trying(f'Error reading policy "{id_}"', lambda: client.ask("GET", path))
        policy = {name: known.get(name) for name in said} | policy
    made = trying(f'Error updating policy "{id_}"', lambda: client.ask("PUT", path, {"ID": id_, **policy}))
    acl.show(given, made, _about)


def _read(given: Given) -> None:
    given.only(0)
    client = Client(given)
    which = named_id(client, "policy", given) if given["id"] or not given["name"] else f"name/{given['name']}"
    policy = client.find(f"/v1/acl/policy/{which}")
    if policy is None:
        raise Refused(f"Error policy not found: {which.removeprefix('name/')}")
    acl.show(given, policy, _about)


def _list(given: Given) -> None:
    given.only(0)
    client = Client(given)
    policies = trying("Failed to retrieve the policy list", lambda: client.ask("GET", "/v1/acl/policies"))
    acl.show(given, policies, _about_all)


ID = Flag("id", "The policy's id, or a prefix of it.", value="id")
NAME = Flag("name", "The policy's name.", value="name")
CONTENT = (
    Flag("description", "What it is for.", None, "text"),
    Flag(
        "valid-datacenter",
        "A datacenter in which the policy is valid. Default: all. May be given several times.",
        (),
        "name",
    ),
    Flag("rules", "In HCL or JSON; from a file with @FILE, or from standard input with -.", None, "rules"),
)

COMMANDS = (
    acl.group("acl policy", "Manage Consul's ACL policies"),
    Command(
        "acl policy create",
        "Create an ACL policy",
        _create,
        flags=(NAME, *CONTENT, *acl.SHOWN, *HTTP_FLAGS),
    ),
    Command(
        "acl policy update",
        "Update an ACL policy",
        _update,
        about="Changes the given fields, and keeps the others.",
        flags=(
            ID,
            NAME,
            *CONTENT,
            Flag("no-merge", "Replace the policy instead of merging.", False),
            *acl.SHOWN,
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "acl policy delete", "Delete an ACL policy", acl.deletion("policy"), flags=(ID, NAME, *HTTP_FLAGS)
    ),
    Command("acl policy read", "Read an ACL policy", _read, flags=(ID, NAME, *acl.SHOWN, *HTTP_FLAGS)),
    Command("acl policy list", "List ACL policies", _list, flags=(*acl.SHOWN, *HTTP_FLAGS)),
)
