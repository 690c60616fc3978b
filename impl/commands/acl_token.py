"""`proconsul acl token`: create, read, update, clone, delete and list tokens.

Source: Consul, command/acl/token.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.impl.commands import _acl as acl
from splitbrain.impl.commands._acl import AclObject, call_with_error_prefix, expand_id_prefix
from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage, print_line
from splitbrain.impl.commands._client import HTTP_FLAGS, Client
from splitbrain.impl.formats.durations import parse_duration


def format_token(token: Mapping[str, Any], with_metadata: bool) -> Iterator[str]:
    yield f"AccessorID:       {token['AccessorID']}"
    yield f"SecretID:         {token['SecretID']}"
    yield f"Description:      {token['Description']}"
    yield f"Local:            {str(token['Local']).lower()}"
    yield f"Create Time:      {acl.format_go_timestamp(token['CreateTime'])}"
    if token.get("ExpirationTime"):
        yield f"Expiration Time:  {acl.format_go_timestamp(token['ExpirationTime'])}"
    if with_metadata:
        yield from acl.format_hash_and_indexes(token, 18)
    yield from acl.format_links_and_identities(token)
    yield ""


def _format_tokens(tokens: Sequence[Mapping[str, Any]], with_metadata: bool) -> Iterator[str]:
    for token in tokens:
        yield from format_token(token, with_metadata)


def _resolve_accessor_id(client: Client, arguments: Arguments) -> str:
    """Return the full accessor id that `-accessor-id` selects. Raises CommandFailed if it is missing or
    ambiguous."""
    part = arguments["accessor-id"] or arguments["id"]
    if not part:
        raise CommandFailed("-accessor-id is required")
    return call_with_error_prefix(
        "cannot identify the token", lambda: expand_id_prefix(client, "token", part)
    )


def _create_token(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    token = {
        "AccessorID": arguments["accessor"],
        "SecretID": arguments["secret"],
        "Description": arguments["description"],
        "Local": arguments["local"],
        "Policies": acl.parse_policy_or_role_flags(client, "policy", arguments),
        "Roles": acl.parse_policy_or_role_flags(client, "role", arguments),
        "ServiceIdentities": acl.parse_service_identities(arguments["service-identity"]),
        "NodeIdentities": acl.parse_node_identities(arguments["node-identity"]),
    }
    if not any(token[name] for name in ("Policies", "Roles", "ServiceIdentities", "NodeIdentities")):
        flags = "-policy-name, -policy-id, -role-name, -role-id, -service-identity, or -node-identity"
        raise CommandFailed(f"a token needs one of {flags}")
    if arguments["expires-ttl"]:
        try:
            token["ExpirationTTL"] = parse_duration(arguments["expires-ttl"])
        except ValueError as error:
            raise InvalidUsage(f"-expires-ttl: {error}") from None
    made = call_with_error_prefix(
        "cannot create the token", lambda: client.request_json("PUT", "/v1/acl/token", token)
    )
    acl.print_acl_object(arguments, made, format_token)


MERGES = {
    "merge-policies": ("policy-id", "policy-name"),
    "merge-roles": ("role-id", "role-name"),
    "merge-service-identities": ("service-identity",),
    "merge-node-identities": ("node-identity",),
}
"""Older switches, and the flags that each turns into its `-append-` form."""


def _convert_merge_flags_to_append_flags(arguments: Arguments) -> Arguments:
    flags = dict(arguments.flags)
    for name in (name for switch, names in MERGES.items() if arguments[switch] for name in names):
        flags[f"append-{name}"] += flags[name]
        flags[name] = ()
    return Arguments(flags, arguments.words)


def _update_token(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    arguments, client = _convert_merge_flags_to_append_flags(arguments), Client(arguments)
    accessor = _resolve_accessor_id(client, arguments)
    path = f"/v1/acl/token/{accessor}"
    token: AclObject = call_with_error_prefix(
        "cannot read the token", lambda: client.request_json("GET", path)
    )
    if arguments["description"]:
        token["Description"] = arguments["description"]
    for kind, name in (("policy", "Policies"), ("role", "Roles")):
        new, more = (
            acl.parse_policy_or_role_flags(client, kind, arguments),
            acl.parse_policy_or_role_flags(client, kind, arguments, "append-"),
        )
        _reject_mixed_replace_and_append_flags(kind, new, more)
        token[name] = new or [*(token.get(name) or []), *more]
    services, more_services = (
        acl.parse_service_identities(arguments[f"{prefix}service-identity"]) for prefix in ("", "append-")
    )
    _reject_mixed_replace_and_append_flags("service-identity", services, more_services)
    replaced = {one["ServiceName"] for one in more_services}
    kept = [one for one in token.get("ServiceIdentities") or [] if one["ServiceName"] not in replaced]
    token["ServiceIdentities"] = (
        [*kept, *more_services] if more_services or arguments["merge-service-identities"] else services
    )
    nodes, more_nodes = (
        acl.parse_node_identities(arguments[f"{prefix}node-identity"]) for prefix in ("", "append-")
    )
    _reject_mixed_replace_and_append_flags("node-identity", nodes, more_nodes)
    appends = more_nodes or arguments["merge-node-identities"]
    token["NodeIdentities"] = [*(token.get("NodeIdentities") or []), *more_nodes] if appends else nodes
    made = call_with_error_prefix(
        f"cannot change token {accessor}", lambda: client.request_json("PUT", path, token)
    )
    acl.print_acl_object(arguments, made, format_token)


def _reject_mixed_replace_and_append_flags(
    flag: str, replacements: Sequence[AclObject], additions: Sequence[AclObject]
) -> None:
    if replacements and additions:
        raise CommandFailed(
            f"Cannot combine -{flag} flags, which replace, with -append-{flag} flags, which add"
        )


def _clone_token(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    accessor = _resolve_accessor_id(client, arguments)
    path, body = f"/v1/acl/token/{accessor}/clone", {"Description": arguments["description"]}
    made = call_with_error_prefix("cannot copy the token", lambda: client.request_json("PUT", path, body))
    acl.print_acl_object(arguments, made, format_token)


def _delete_token(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    accessor = _resolve_accessor_id(client, arguments)
    call_with_error_prefix(
        f'cannot delete token "{accessor}"',
        lambda: client.request_json("DELETE", f"/v1/acl/token/{accessor}"),
    )
    print_line(f'Token "{accessor}" deleted successfully')


def _read_token(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    if arguments["self"]:
        if arguments["expanded"]:
            raise CommandFailed("-expanded needs -accessor-id in place of -self")
        own = call_with_error_prefix(
            "cannot read token", lambda: client.request_json("GET", "/v1/acl/token/self")
        )
        acl.print_acl_object(arguments, own, format_token)
        return
    accessor, expanded = _resolve_accessor_id(client, arguments), "true" if arguments["expanded"] else None
    what = f'cannot read token "{accessor}"'
    token = call_with_error_prefix(
        what, lambda: client.request_json("GET", f"/v1/acl/token/{accessor}", expanded=expanded)
    )
    acl.print_acl_object(arguments, token, _format_expanded_token if expanded else format_token)


def _format_expanded_token(token: Mapping[str, Any], with_metadata: bool) -> Iterator[str]:
    """Yield the lines that describe a token, its roles, and the rules of all its effective policies."""
    yield from format_token(token, with_metadata)
    for role in token["ExpandedRoles"] or ():
        yield f"Role Name: {role['Name']}"
        yield from (f"  {line}" for line in acl.format_links_and_identities(role))
        yield ""
    for policy in token["ExpandedPolicies"] or ():
        yield from (f"Policy Name: {policy['Name']}", f"  Description: {policy['Description']}", "  Rules:")
        yield from (f"    {line}" for line in policy["Rules"].splitlines())
        yield ""
    yield f'Resolved By Agent: "{token["ResolvedByAgent"]}"'
    yield f"Default Policy: {token['AgentACLDefaultPolicy']}"
    yield f"Down Policy: {token['AgentACLDownPolicy']}"


_list_tokens = partial(acl.print_list, "tokens", _format_tokens)


WHICH = (
    Flag("accessor-id", "The token's accessor id, or a prefix of it.", value="id"),
    Flag("id", "Deprecated name of -accessor-id.", value="id"),
)
DESCRIPTION = Flag("description", "A description of the token.", value="text")

COMMANDS = (
    acl.make_command_group("acl token", "Manage tokens"),
    Command(
        "acl token create",
        "Add a token",
        _create_token,
        flags=(
            Flag("accessor", "Accessor id, a UUID. Default: a new one.", value="id"),
            Flag("secret", "Secret id, a UUID. Default: a new one.", value="id"),
            Flag("local", "Make the token valid only in this datacenter.", False),
            DESCRIPTION,
            *acl.define_id_and_name_flags("policy"),
            *acl.define_id_and_name_flags("role"),
            *acl.define_identity_flags(),
            Flag("expires-ttl", "The token's lifetime, between 1m and 24h.", value="duration"),
            *acl.OUTPUT_FLAGS,
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "acl token update",
        "Change a token",
        _update_token,
        flags=(
            *WHICH,
            DESCRIPTION,
            *acl.define_id_and_name_flags("policy", about="replaces the token's list"),
            *acl.define_id_and_name_flags("policy", "append-", "appended to the token's list"),
            *acl.define_id_and_name_flags("role", about="replaces the token's list"),
            *acl.define_id_and_name_flags("role", "append-", "appended to the token's list"),
            *acl.define_identity_flags(),
            *acl.define_identity_flags("append-"),
            *(Flag(switch, "Keep the existing ones, as the -append- flags do.", False) for switch in MERGES),
            *acl.OUTPUT_FLAGS,
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "acl token clone",
        "Copy a token's rights to a new token",
        _clone_token,
        flags=(*WHICH, DESCRIPTION, *acl.OUTPUT_FLAGS, *HTTP_FLAGS),
    ),
    Command("acl token delete", "Remove a token", _delete_token, flags=(*WHICH, *HTTP_FLAGS)),
    Command(
        "acl token read",
        "Show a token",
        _read_token,
        flags=(
            *WHICH,
            Flag("self", "Read the token that this command uses.", False),
            Flag("expanded", "Show the rules of all the token's policies.", False),
            *acl.OUTPUT_FLAGS,
            *HTTP_FLAGS,
        ),
    ),
    Command("acl token list", "List ACL tokens", _list_tokens, flags=(*acl.OUTPUT_FLAGS, *HTTP_FLAGS)),
)
