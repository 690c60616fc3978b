"""/v1/acl/: the HTTP handlers for tokens, policies and roles.

Deviation: there are no auth methods, and so no binding rules and no logins. Their lists are empty, and
creating one is refused.

Source: Consul, agent/acl_endpoint.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, NoReturn, TypeVar

import msgspec

from splitbrain.impl.features.acl import leader_requests, queries
from splitbrain.impl.features.acl.request_bodies import BootstrapBody, PolicyBody, RoleBody, TokenBody
from splitbrain.impl.features.acl.responses import (
    make_synthetic_policy,
    policy_stub_to_json,
    policy_to_json,
    role_to_json,
    token_to_json,
)
from splitbrain.impl.features.acl.rows import (
    HIDDEN,
    NodeIdentity,
    Policy,
    Role,
    RoleView,
    ServiceIdentity,
    Token,
    TokenView,
)
from splitbrain.impl.formats.timestamps import NEVER
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.requests import FailureCode, RequestFailed

# Clients match this text of Consul's.
NOT_FOUND = "ACL not found"

Kind = TypeVar("Kind", bound=msgspec.Struct)


async def _decode_request_body(exchange: HttpExchange, kind: type[Kind], what: str) -> Kind:
    """Decode the JSON request body as the struct type `kind`.

    Raises HttpError 400 if the body is invalid. `what` names the body in that error's message.
    """
    try:
        return body.decode_json(await exchange.read_body(body.BODY_BYTES_MAX), kind)
    except ValueError as error:
        raise HttpError(400, f"{what} decoding failed: {error}") from None


# --- Tokens


async def _bootstrap_acls(exchange: HttpExchange) -> Response:
    given = BootstrapBody()
    if exchange.get_content_length():
        given = await _decode_request_body(exchange, BootstrapBody, "Request")
    new_id = exchange.agent.generate_uuid
    order = leader_requests.BootstrapAcls(new_id(), given.bootstrap_secret or new_id())
    try:
        made = (await exchange.send_request(order, non_blocking=True)).result
    except RequestFailed as error:
        if "ACL bootstrap no longer allowed" in str(error):
            # Clients match Consul's "Permission denied".
            raise RequestFailed(f"Permission denied: {error}", FailureCode.DENIED) from error
        raise
    return exchange.respond_with_json({"ID": made.token.secret, **token_to_json(made)})


async def _list_tokens(exchange: HttpExchange) -> Response:
    parameters = exchange.parameters
    filters = [parameters.get(name, "") for name in ("policy", "role", "authmethod")]
    if sum(map(bool, filters)) > 1:
        raise RequestFailed("give at most one filter: a policy, a role or an auth method")
    reply = await exchange.send_request(queries.ListTokens(*filters[:2]))
    found = [] if filters[2] else reply.result
    return await exchange.respond_with_list(found, token_to_json, *make_query_headers(reply))


async def _create_token(exchange: HttpExchange) -> Response:
    given = await _decode_request_body(exchange, TokenBody, "Token")
    return await _create_or_update_token(
        exchange, given, given.accessor_id or exchange.agent.generate_uuid(), is_new=True
    )


async def _create_or_update_token(
    exchange: HttpExchange, given: TokenBody, accessor: str, *, is_new: bool
) -> Response:
    if given.auth_method:
        raise RequestFailed("a token cannot be given an AuthMethod")
    if given.secret_id == HIDDEN:
        raise RequestFailed("a token keeps its SecretID")
    secret = given.secret_id or (exchange.agent.generate_uuid() if is_new else "")
    token = given.to_row(accessor, secret)
    order = leader_requests.SetToken(token, given.policies, given.roles, given.ttl_ns, is_new)
    return exchange.respond_with_json(
        token_to_json((await exchange.send_request(order, non_blocking=True)).result)
    )


async def _handle_token_request(exchange: HttpExchange) -> Response:
    accessor = decode_url_path(exchange.path)
    if exchange.method == "PUT":
        if accessor.endswith("/clone"):
            return await _clone_token(exchange, accessor.removesuffix("/clone"))
        given = await _decode_request_body(exchange, TokenBody, "Token")
        if given.accessor_id not in ("", accessor):
            raise HttpError(400, "the path and the body have different accessor IDs")
        return await _create_or_update_token(
            exchange, given, accessor or exchange.agent.generate_uuid(), is_new=not accessor
        )
    if not accessor:
        raise HttpError(400, "Missing token AccessorID")
    if exchange.method == "DELETE":
        return await _delete_acl_object(exchange, leader_requests.DeleteToken(accessor), "token")
    reply = await exchange.send_request(queries.ReadToken(accessor))
    if reply.result is None:
        _raise_token_not_found()
    shown = token_to_json(reply.result)
    if "expanded" in exchange.parameters:
        shown |= await _fetch_expanded_token_fields(exchange, reply.result)
    return exchange.respond_with_json(shown, *make_query_headers(reply))


def _raise_token_not_found() -> NoReturn:
    # The `model` workload matches Consul's "token does not exist".
    raise RequestFailed(f"token does not exist: {NOT_FOUND}", FailureCode.DENIED)


async def _clone_token(exchange: HttpExchange, accessor: str) -> Response:
    given = await _decode_request_body(exchange, TokenBody, "Token")
    new_id = exchange.agent.generate_uuid
    order = leader_requests.CloneToken(accessor, new_id(), new_id(), given.description)
    made = (await exchange.send_request(order, non_blocking=True)).result
    if made is None:
        _raise_token_not_found()
    return exchange.respond_with_json(token_to_json(made))


async def _read_own_token(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(queries.ReadOwnToken(exchange.token))
    if reply.result is None:
        _raise_token_not_found()
    return exchange.respond_with_json(token_to_json(reply.result), *make_query_headers(reply))


async def _fetch_expanded_token_fields(exchange: HttpExchange, view: TokenView) -> dict[str, Any]:
    """Return the extra JSON fields of a token that is read with `?expanded`.

    They list the token's roles and all its policies: its own, those of its roles, and those generated for
    service and node identities.
    """
    roles: list[RoleView] = []
    for id_ in view.roles:
        role = (await exchange.send_request(queries.ReadRole(id_), non_blocking=True)).result
        roles += [] if role is None else [role]
    policies: list[Policy] = []
    for id_ in dict.fromkeys([*view.policies, *(id_ for role in roles for id_ in role.policies)]):
        policy = (await exchange.send_request(queries.ReadPolicy(id_), non_blocking=True)).result
        policies += [] if policy is None else [policy]
    holders: list[Token | Role] = [view.token, *(one.role for one in roles)]
    identities: dict[ServiceIdentity | NodeIdentity, None] = {}
    for holder in holders:
        identities |= dict.fromkeys(holder.services)
        identities |= dict.fromkeys(holder.nodes)
    policies += [make_synthetic_policy(one) for one in identities]
    config = exchange.agent.config
    return {
        "ExpandedPolicies": list(map(policy_to_json, policies)) or None,
        "ExpandedRoles": list(map(role_to_json, roles)) or None,
        "NamespaceDefaultPolicyIDs": None,
        "NamespaceDefaultRoleIDs": None,
        "AgentACLDefaultPolicy": config.acl.default_policy,
        "AgentACLDownPolicy": config.acl.down_policy,
        "ResolvedByAgent": config.node_name,
    }


async def _delete_acl_object(exchange: HttpExchange, request: Any, what: str) -> Response:
    if not (await exchange.send_request(request, non_blocking=True)).result:
        # The `model` workload matches Consul's "Cannot find".
        raise HttpError(404, f"Cannot find {what} to delete")
    return exchange.respond_with_json(True)


def _make_not_found_error(what: str, id_: str = "") -> HttpError:
    """Return the error for an ACL object that was not found. `what` is the kind of object, such as
    "policy".

    Pass `id_` if the lookup was by id: an id of the wrong length gets a different error.
    """
    if id_ and len(id_) != 36:
        return HttpError(500, f"the ID of the {what} is not a UUID")
    return HttpError(404, f"the {what} does not exist: {NOT_FOUND}")


# --- Policies


async def _list_policies(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(queries.ListPolicies())
    return await exchange.respond_with_list(reply.result, policy_stub_to_json, *make_query_headers(reply))


async def _create_policy(exchange: HttpExchange) -> Response:
    given = await _decode_request_body(exchange, PolicyBody, "Policy")
    if given.id:
        raise HttpError(400, "omit ID: the servers choose that of a new policy")
    return await _create_or_update_policy(exchange, given, "")


async def _create_or_update_policy(exchange: HttpExchange, given: PolicyBody, id_: str) -> Response:
    policy = given.to_row(id_ or exchange.agent.generate_uuid())
    made = (
        await exchange.send_request(leader_requests.SetPolicy(policy, is_new=not id_), non_blocking=True)
    ).result
    return exchange.respond_with_json(policy_to_json(made))


async def _handle_policy_request(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    if exchange.method == "PUT":
        given = await _decode_request_body(exchange, PolicyBody, "Policy")
        if given.id not in ("", id_):
            raise HttpError(400, "the path and the body have different policy IDs")
        return await _create_or_update_policy(exchange, given, id_)
    if not id_:
        raise HttpError(400, "Missing policy ID")
    if exchange.method == "DELETE":
        return await _delete_acl_object(exchange, leader_requests.DeletePolicy(id_), "policy")
    return await _respond_with_policy(exchange, queries.ReadPolicy(id_))


async def _read_policy_by_name(exchange: HttpExchange) -> Response:
    name = decode_url_path(exchange.path)
    if not name:
        raise HttpError(400, "Missing policy Name")
    return await _respond_with_policy(exchange, queries.ReadPolicy(name=name))


async def _respond_with_policy(exchange: HttpExchange, query: queries.ReadPolicy) -> Response:
    reply = await exchange.send_request(query)
    if reply.result is None:
        raise _make_not_found_error("policy", query.id)
    return exchange.respond_with_json(policy_to_json(reply.result), *make_query_headers(reply))


# --- Roles


async def _list_roles(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(queries.ListRoles(exchange.parameters.get("policy", "")))
    return await exchange.respond_with_list(reply.result, role_to_json, *make_query_headers(reply))


async def _create_role(exchange: HttpExchange) -> Response:
    return await _create_or_update_role(exchange, "")


async def _create_or_update_role(exchange: HttpExchange, id_: str) -> Response:
    given = await _decode_request_body(exchange, RoleBody, "Role")
    if given.id not in ("", id_):
        raise HttpError(400, "the path and the body have different role IDs")
    role = given.to_row(id_ or exchange.agent.generate_uuid())
    made = (
        await exchange.send_request(
            leader_requests.SetRole(role, given.policies, is_new=not id_), non_blocking=True
        )
    ).result
    return exchange.respond_with_json(role_to_json(made))


async def _handle_role_request(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    if exchange.method == "PUT":
        return await _create_or_update_role(exchange, id_)
    if not id_:
        raise HttpError(400, "Missing role ID")
    if exchange.method == "DELETE":
        return await _delete_acl_object(exchange, leader_requests.DeleteRole(id_), "role")
    return await _respond_with_role(exchange, queries.ReadRole(id_))


async def _read_role_by_name(exchange: HttpExchange) -> Response:
    name = decode_url_path(exchange.path)
    if not name:
        raise HttpError(400, "Missing role Name")
    return await _respond_with_role(exchange, queries.ReadRole(name=name))


async def _respond_with_role(exchange: HttpExchange, query: queries.ReadRole) -> Response:
    reply = await exchange.send_request(query)
    if reply.result is None:
        raise _make_not_found_error("role", query.id)
    return exchange.respond_with_json(role_to_json(reply.result), *make_query_headers(reply))


# --- Agent tokens


class _AgentTokenBody(msgspec.Struct, frozen=True, rename="pascal"):
    token: str = ""

    def __repr__(self) -> str:
        return "_GivenAgentToken()"


async def _set_agent_token(exchange: HttpExchange) -> Response:
    name = decode_url_path(exchange.path)
    given = await body.read_json_body(exchange, _AgentTokenBody)
    try:
        await exchange.agent.tokens.set_token(name, given.token)
    except KeyError:
        raise HttpError(404, f'Token "{name}" is unknown') from None
    return Response(200)


# --- Unsupported endpoints


async def _get_replication_status(exchange: HttpExchange) -> Response:
    """Report that ACL replication is disabled. A secondary datacenter has no copy of the ACL data, and sends
    its ACL requests to the primary."""
    return exchange.respond_with_json(
        {
            "Enabled": False,
            "Running": False,
            "SourceDatacenter": "",
            "ReplicationType": "",
            "ReplicatedIndex": 0,
            "ReplicatedRoleIndex": 0,
            "ReplicatedTokenIndex": 0,
            "LastSuccess": NEVER,
            "LastError": NEVER,
            "LastErrorMessage": "",
        }
    )


async def _list_unsupported_acl_objects(exchange: HttpExchange) -> Response:
    """Respond to a request that lists auth methods or binding rules. These features are not implemented, so
    the list is empty. The caller still needs `acl:read`."""
    reply = await exchange.send_request(queries.ListPolicies())
    return exchange.respond_with_json([], *make_query_headers(reply))


def _make_unsupported_feature_handler(what: str) -> Callable[[HttpExchange], Awaitable[Response]]:
    async def handle_request(exchange: HttpExchange) -> Response:
        await exchange.send_request(queries.ListPolicies(), non_blocking=True)
        if exchange.method == "PUT":
            raise HttpError(400, "there are no auth methods here: make tokens instead (/v1/acl/token)")
        if exchange.method == "DELETE":
            raise HttpError(404, f"Cannot find {what} to delete")
        raise _make_not_found_error(what)

    return handle_request


async def _login(exchange: HttpExchange) -> Response:
    raise RequestFailed(f"{NOT_FOUND}: there are no auth methods", FailureCode.DENIED)


async def _logout(exchange: HttpExchange) -> Response:
    if not exchange.token:
        raise HttpError(401, "the request's token does not exist")
    raise RequestFailed("Permission denied: only a token from a login can log out", FailureCode.DENIED)


def _make_acl_route(*methods: str, to: Callable[[HttpExchange], Awaitable[Response]]) -> Route:
    """Return a route that calls the handler `to` if ACLs are enabled, and responds with 401 otherwise."""

    async def handle_request(exchange: HttpExchange) -> Response:
        if not exchange.agent.config.acl.enabled:
            # Clients match this text of Consul's.
            raise HttpError(401, "ACL support disabled")
        return await to(exchange)

    return Route(methods, handle_request)


_ALL = ("GET", "PUT", "DELETE")

ROUTES = {
    "/v1/acl/bootstrap": _make_acl_route("PUT", to=_bootstrap_acls),
    "/v1/acl/replication": _make_acl_route("GET", to=_get_replication_status),
    "/v1/acl/tokens": _make_acl_route("GET", to=_list_tokens),
    "/v1/acl/token": _make_acl_route("PUT", to=_create_token),
    "/v1/acl/token/self": _make_acl_route("GET", to=_read_own_token),
    "/v1/acl/token/": _make_acl_route(*_ALL, to=_handle_token_request),
    "/v1/acl/policies": _make_acl_route("GET", to=_list_policies),
    "/v1/acl/policy": _make_acl_route("PUT", to=_create_policy),
    "/v1/acl/policy/name/": _make_acl_route("GET", to=_read_policy_by_name),
    "/v1/acl/policy/": _make_acl_route(*_ALL, to=_handle_policy_request),
    "/v1/acl/roles": _make_acl_route("GET", to=_list_roles),
    "/v1/acl/role": _make_acl_route("PUT", to=_create_role),
    "/v1/acl/role/name/": _make_acl_route("GET", to=_read_role_by_name),
    "/v1/acl/role/": _make_acl_route(*_ALL, to=_handle_role_request),
    "/v1/acl/auth-methods": _make_acl_route("GET", to=_list_unsupported_acl_objects),
    "/v1/acl/auth-method": _make_acl_route("PUT", to=_make_unsupported_feature_handler("auth method")),
    "/v1/acl/auth-method/": _make_acl_route(*_ALL, to=_make_unsupported_feature_handler("auth method")),
    "/v1/acl/binding-rules": _make_acl_route("GET", to=_list_unsupported_acl_objects),
    "/v1/acl/binding-rule": _make_acl_route("PUT", to=_make_unsupported_feature_handler("binding rule")),
    "/v1/acl/binding-rule/": _make_acl_route(*_ALL, to=_make_unsupported_feature_handler("binding rule")),
    "/v1/agent/token/": _make_acl_route("PUT", to=_set_agent_token),
    "/v1/acl/login": _make_acl_route("POST", to=_login),
    "/v1/acl/logout": _make_acl_route("POST", to=_logout),
}
