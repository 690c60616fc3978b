"""The queries that read tokens, policies and roles."""

from __future__ import annotations

import msgspec

from splitbrain.impl.acl.authority import ANONYMOUS_ID
from splitbrain.impl.features.acl.rows import (
    ANONYMOUS_SECRET,
    BOOTSTRAP,
    POLICIES,
    ROLES,
    TOKENS,
    Policy,
    Role,
    RoleView,
    Token,
    TokenView,
    build_role_view,
    build_token_view,
    find_policies_by_ids,
    find_policy_by_name,
    find_role_by_name,
    find_roles_by_ids,
    find_token_by_secret,
)
from splitbrain.impl.state import Query, Store


class ResolvedToken(msgspec.Struct, frozen=True):
    """The data needed to authorize the requests of one ACL token. It does not include the token's secret."""

    accessor: str
    rules: tuple[str, ...] = ()
    """The rule text of each policy that applies."""
    expires_ns: int = 0
    """The expiration time in nanoseconds since the Unix epoch; 0 for never."""


class ResolveToken(Query[ResolvedToken | None], frozen=True, tag="ACL.TokenResolve"):
    """A query that finds a token by its secret, and returns the rules that the token has in `datacenter`.
    Returns None for an unknown token."""

    secret: str
    datacenter: str
    global_only: bool = False
    """Ignore local tokens. The answering server sets it for every datacenter but its own."""

    def __repr__(self) -> str:
        return f"ResolveToken({self.datacenter!r})"

    def execute(self, store: Store) -> tuple[int, ResolvedToken | None]:
        token = find_token_by_secret(store, self.secret)
        if self.global_only and token is not None and token.local:
            return store[TOKENS].index, None
        return store[TOKENS].index, resolve_token_by_secret(store, self.secret, self.datacenter)


def resolve_token_by_secret(store: Store, secret: str, datacenter: str) -> ResolvedToken | None:
    """Resolve a token's secret to the rules that apply in `datacenter`, or return None if it is unknown."""
    token = find_token_by_secret(store, secret)
    if token is None:
        return ResolvedToken(ANONYMOUS_ID) if secret == ANONYMOUS_SECRET else None
    roles = find_roles_by_ids(store, token.roles)
    policies = find_policies_by_ids(
        store, (*token.policies, *(id_ for role in roles for id_ in role.policies))
    )
    rules = [policy.rules for policy in policies if datacenter in (policy.datacenters or (datacenter,))]
    holders: list[Token | Role] = [token, *roles]
    for holder in holders:
        rules += [one.rules for one in holder.services if datacenter in (one.datacenters or (datacenter,))]
        rules += [one.rules for one in holder.nodes if one.datacenter == datacenter]
    return ResolvedToken(token.accessor, tuple(dict.fromkeys(rules)), token.expires_ns)


def is_bootstrapped(store: Store) -> bool:
    return store[BOOTSTRAP].get("") is not None


class ReadToken(Query[TokenView | None], frozen=True, tag="ACL.TokenRead"):
    accessor: str

    def execute(self, store: Store) -> tuple[int, TokenView | None]:
        token = store[TOKENS].get(self.accessor)
        return store[TOKENS].index, None if token is None else build_token_view(store, token)


class ReadOwnToken(Query[TokenView | None], frozen=True, tag="ACL.TokenReadSelf"):
    """A query that reads the token with the given secret. It needs no permission, because the caller already
    has the secret."""

    secret: str

    def __repr__(self) -> str:
        return "ReadOwnToken()"

    def execute(self, store: Store) -> tuple[int, TokenView | None]:
        token = find_token_by_secret(store, self.secret)
        return store[TOKENS].index, None if token is None else build_token_view(store, token)


class ListTokens(Query[list[TokenView]], frozen=True, tag="ACL.TokenList"):
    """A query for all tokens, or for those linked to a policy or role."""

    policy: str = ""
    role: str = ""

    def execute(self, store: Store) -> tuple[int, list[TokenView]]:
        return store[TOKENS].index, [
            build_token_view(store, token)
            for token in store[TOKENS].list_rows_with_prefix("")
            if self._matches_filters(token)
        ]

    def _matches_filters(self, token: Token) -> bool:
        return (not self.policy or self.policy in token.policies) and (
            not self.role or self.role in token.roles
        )


class ReadPolicy(Query[Policy | None], frozen=True, tag="ACL.PolicyRead"):
    """A query for one ACL policy. It looks up `id`, or `name` if `id` is empty."""

    id: str = ""
    name: str = ""

    def execute(self, store: Store) -> tuple[int, Policy | None]:
        found = store[POLICIES].get(self.id) if self.id else find_policy_by_name(store, self.name)
        return store[POLICIES].index, found


class ListPolicies(Query[list[Policy]], frozen=True, tag="ACL.PolicyList"):
    def execute(self, store: Store) -> tuple[int, list[Policy]]:
        return store[POLICIES].index, store[POLICIES].list_rows_with_prefix("")


class ReadRole(Query[RoleView | None], frozen=True, tag="ACL.RoleRead"):
    """A query for one ACL role. It looks up `id`, or `name` if `id` is empty."""

    id: str = ""
    name: str = ""

    def execute(self, store: Store) -> tuple[int, RoleView | None]:
        found = store[ROLES].get(self.id) if self.id else find_role_by_name(store, self.name)
        return _get_index_for_role_queries(store), None if found is None else build_role_view(store, found)


class ListRoles(Query[list[RoleView]], frozen=True, tag="ACL.RoleList"):
    """A query for all roles, or for those linked to a policy."""

    policy: str = ""

    def execute(self, store: Store) -> tuple[int, list[RoleView]]:
        found: list[Role] = store[ROLES].list_rows_with_prefix("")
        wanted = [role for role in found if self.policy in ("", *role.policies)]
        return _get_index_for_role_queries(store), [build_role_view(store, role) for role in wanted]


def _get_index_for_role_queries(store: Store) -> int:
    """Return the X-Consul-Index of a role query: the log index of the last change to any role or policy.

    Policies count because the query's result includes policy names.
    """
    return max(store[ROLES].index, store[POLICIES].index)


QUERIES = (
    ResolveToken,
    ReadToken,
    ReadOwnToken,
    ListTokens,
    ReadPolicy,
    ListPolicies,
    ReadRole,
    ListRoles,
)
