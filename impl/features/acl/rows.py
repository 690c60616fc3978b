"""The tables of tokens, policies and roles.

A secret is stored only in `Token.secret` and as a key of `SECRETS`. Neither row shows it when printed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from operator import attrgetter

import msgspec

from splitbrain.impl.features import integrity
from splitbrain.impl.features.catalog import SecondaryIndexRow
from splitbrain.impl.state import Store, TableSchema

MANAGEMENT_ID = "00000000-0000-0000-0000-000000000001"
"""The id of the built-in global-management policy, which allows everything."""

ANONYMOUS_SECRET = "anonymous"

HIDDEN = "<hidden>"
"""The placeholder for a secret that the reader may not see."""

RESERVED = "00000000-0000-0000-0000-0000000000"
"""The UUID prefix reserved for built-in objects."""

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


def _format_management_rules() -> str:
    """Return the rules of the global-management policy, formatted as Consul's are."""
    names = ("acl", "agent", "event", "key", "keyring", "node", "operator", "mesh", "peering", "query")
    rules = []
    for name in (*names, "service", "session"):
        if name in ("acl", "keyring", "operator", "mesh", "peering"):
            rules.append(f'{name} = "write"')
        else:
            intentions = '\tintentions = "write"\n' if name == "service" else ""
            rules.append(f'{name}_prefix "" {{\n\tpolicy = "write"\n{intentions}}}')
    return "\n" + "\n".join(rules)


MANAGEMENT_RULES = _format_management_rules()


class ServiceIdentity(msgspec.Struct, frozen=True, array_like=True):
    """An ACL grant that lets a token register one service, and discover all services and nodes.

    It is attached to a token or role in place of a handwritten policy.
    """

    service: str
    datacenters: tuple[str, ...] = ()
    """The datacenters where the identity applies; empty for all."""

    @property
    def rules(self) -> str:
        own = "".join(
            f'\nservice "{name}" {{\n\tpolicy = "write"\n}}'
            for name in (self.service, f"{self.service}-sidecar-proxy")
        )
        return f'{own}\nservice_prefix "" {{\n\tpolicy = "read"\n}}\nnode_prefix "" {{\n\tpolicy = "read"\n}}'


class NodeIdentity(msgspec.Struct, frozen=True, array_like=True):
    """An ACL grant that lets a token write to one node and read all services, as that node's agent must.

    It is attached to a token or role in place of a handwritten policy.
    """

    node: str
    datacenter: str

    @property
    def rules(self) -> str:
        own = f'\nnode "{self.node}" {{\n\tpolicy = "write"\n}}'
        return f'{own}\nservice_prefix "" {{\n\tpolicy = "read"\n}}'


class Token(msgspec.Struct, frozen=True, array_like=True):
    """An ACL token. A request that carries its secret gets the permissions of its policies."""

    accessor: str
    secret: str
    description: str = ""
    policies: tuple[str, ...] = ()
    """The ids of the linked policies. A deleted policy grants nothing."""
    roles: tuple[str, ...] = ()
    services: tuple[ServiceIdentity, ...] = ()
    nodes: tuple[NodeIdentity, ...] = ()
    local: bool = False
    """Whether the token is valid only in the datacenter that stores it."""
    created_ns: int = 0
    """The creation time in nanoseconds since the Unix epoch."""
    expires_ns: int = 0
    """The expiration time in nanoseconds since the Unix epoch; 0 for never."""
    create_index: int = 0
    modify_index: int = 0

    def __repr__(self) -> str:
        return f"Token({self.accessor!r}, {HIDDEN!r}, {self.description!r})"

    def is_expired(self, now_ns: int) -> bool:
        return 0 < self.expires_ns < now_ns


class Policy(msgspec.Struct, frozen=True, array_like=True):
    id: str
    name: str
    description: str = ""
    rules: str = ""
    datacenters: tuple[str, ...] = ()
    """The datacenters where the policy applies; empty for all."""
    create_index: int = 0
    modify_index: int = 0


class Role(msgspec.Struct, frozen=True, array_like=True):
    """A named set of policies and identities that tokens can share."""

    id: str
    name: str
    description: str = ""
    policies: tuple[str, ...] = ()
    services: tuple[ServiceIdentity, ...] = ()
    nodes: tuple[NodeIdentity, ...] = ()
    create_index: int = 0
    modify_index: int = 0


class BootstrapRecord(msgspec.Struct, frozen=True, array_like=True):
    """The row that records the log index of the last ACL bootstrap. An operator must supply that index to
    bootstrap again."""

    index: int


TOKENS = TableSchema("acl-tokens", Token, attrgetter("accessor"))
SECRETS = TableSchema("acl-secrets", SecondaryIndexRow, attrgetter("key"), watched=False)
"""A token's accessor id, by its secret."""
POLICIES = TableSchema("acl-policies", Policy, attrgetter("id"))
ROLES = TableSchema("acl-roles", Role, attrgetter("id"))
NAMES = TableSchema("acl-names", SecondaryIndexRow, attrgetter("key"))
"""The id of a policy or a role, by its name (`make_name_index_key`)."""
BOOTSTRAP = TableSchema("acl-bootstrap", BootstrapRecord, lambda row: "", watched=False)

TABLES = (TOKENS, SECRETS, POLICIES, ROLES, NAMES, BOOTSTRAP)


def make_name_index_key(kind: str, name: str) -> str:
    """Return the key of a policy or role in the index of names: `kind`, a slash, and the lowercase name.

    For example, the policy "Admin" has the key "policy/admin".
    """
    return f"{kind}/{name.lower()}"


def find_token_by_secret(store: Store, secret: str) -> Token | None:
    named = store[SECRETS].get(secret)
    return None if named is None else store[TOKENS].get(named.name)


def find_policy_by_name(store: Store, name: str) -> Policy | None:
    named = store[NAMES].get(make_name_index_key("policy", name))
    return None if named is None else store[POLICIES].get(named.name)


def find_role_by_name(store: Store, name: str) -> Role | None:
    named = store[NAMES].get(make_name_index_key("role", name))
    return None if named is None else store[ROLES].get(named.name)


def find_policies_by_ids(store: Store, ids: Iterable[str]) -> list[Policy]:
    """Return the policies with these ids, skipping deleted ones."""
    return [policy for id_ in ids if (policy := store[POLICIES].get(id_)) is not None]


def find_roles_by_ids(store: Store, ids: Iterable[str]) -> list[Role]:
    return [role for id_ in ids if (role := store[ROLES].get(id_)) is not None]


class TokenView(msgspec.Struct, frozen=True):
    """A token with the current names of its policies and roles."""

    token: Token
    policies: dict[str, str]
    """The names of the linked policies that still exist, by id."""
    roles: dict[str, str]


class RoleView(msgspec.Struct, frozen=True):
    role: Role
    policies: dict[str, str]


def build_token_view(store: Store, token: Token) -> TokenView:
    policies = {policy.id: policy.name for policy in find_policies_by_ids(store, token.policies)}
    return TokenView(token, policies, {role.id: role.name for role in find_roles_by_ids(store, token.roles)})


def build_role_view(store: Store, role: Role) -> RoleView:
    return RoleView(role, {policy.id: policy.name for policy in find_policies_by_ids(store, role.policies)})


def _compute_expected_secondary_indexes(rows_of: integrity.RowsOf) -> integrity.ExpectedIndexes:
    yield SECRETS, [SecondaryIndexRow(one.secret, one.accessor) for one in rows_of(TOKENS).values()]
    policies = [
        SecondaryIndexRow(make_name_index_key("policy", one.name), one.id)
        for one in rows_of(POLICIES).values()
    ]
    yield (
        NAMES,
        policies
        + [
            SecondaryIndexRow(make_name_index_key("role", one.name), one.id)
            for one in rows_of(ROLES).values()
        ],
    )


integrity.MORE_INDEXES.append(_compute_expected_secondary_indexes)
