"""The Raft commands that change tokens, policies and roles.

Only the leader proposes them, after `leader_requests` has done the validation that needs no state. A command
that stores a row returns that row, or an error message.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from splitbrain.impl.features.acl.rows import (
    BOOTSTRAP,
    MANAGEMENT_ID,
    NAMES,
    POLICIES,
    ROLES,
    SECRETS,
    TOKENS,
    BootstrapRecord,
    Policy,
    Role,
    RoleView,
    Token,
    TokenView,
    build_role_view,
    build_token_view,
    find_policy_by_name,
    find_role_by_name,
    make_name_index_key,
)
from splitbrain.impl.features.catalog import InvalidChange, SecondaryIndexRow
from splitbrain.impl.state import Command, Store, TableSchema, Unsigned


class PolicyOrRoleLink(msgspec.Struct, frozen=True, rename={"id": "ID", "name": "Name"}, omit_defaults=True):
    """A reference to an ACL policy or role. It gives the target's id, or its name if `id` is empty."""

    id: str = ""
    name: str = ""


def _resolve_links(
    links: Iterable[PolicyOrRoleLink],
    kind: str,
    table: TableSchema[Any],
    store: Store,
    find_by_name: Callable[[Store, str], Any],
) -> tuple[str, ...]:
    """Return the ids of the policies or roles that `links` refer to, without duplicates.

    A link is looked up by id in `table`, or by name with `find_by_name`. Raises InvalidChange if its target
    does not exist.
    """
    ids: dict[str, None] = {}
    for link in links:
        found = store[table].get(link.id) if link.id else find_by_name(store, link.name)
        if found is None:
            by, what = ("ID", link.id) if link.id else ("name", link.name)
            # The `model` workload matches Consul's "No such ACL".
            raise InvalidChange(f'No such ACL {kind} with {by} "{what}"')
        ids[found.id] = None
    return tuple(ids)


class PutToken(Command[TokenView | str], frozen=True, tag="acl-token"):
    """A command that creates or updates a token. Its policies and roles are given by id or by name."""

    token: Token
    policies: tuple[PolicyOrRoleLink, ...] = ()
    roles: tuple[PolicyOrRoleLink, ...] = ()
    is_new: bool = False

    def apply(self, store: Store, index: int) -> TokenView | str:
        try:
            return build_token_view(store, self._store_token(store, index))
        except InvalidChange as error:
            return str(error)

    def _store_token(self, store: Store, index: int) -> Token:
        token, old = self.token, store[TOKENS].get(self.token.accessor)
        if self.is_new:
            for name, id_ in (("AccessorID", token.accessor), ("SecretID", token.secret)):
                if store[TOKENS].get(id_) is not None or store[SECRETS].get(id_) is not None:
                    # The `model` workload matches Consul's "Invalid Token".
                    raise InvalidChange(f"Invalid Token: another token has this {name}")
        elif old is None or old.is_expired(token.created_ns):
            # The `model` workload matches Consul's "Cannot find".
            raise InvalidChange(f'Cannot find token "{token.accessor}"')
        else:
            token = _carry_over_immutable_fields(old, token)
        token = msgspec.structs.replace(
            token,
            policies=_resolve_links(self.policies, "policy", POLICIES, store, find_policy_by_name),
            roles=_resolve_links(self.roles, "role", ROLES, store, find_role_by_name),
            create_index=index if old is None else old.create_index,
            modify_index=index,
        )
        store[TOKENS].put(index, token)
        store[SECRETS].put(index, SecondaryIndexRow(token.secret, token.accessor))
        return token


def _carry_over_immutable_fields(old: Token, new: Token) -> Token:
    """Return `new` with the immutable fields of `old`. Raises InvalidChange if `new` tries to change one."""
    if new.secret not in ("", old.secret):
        raise InvalidChange("a token keeps its SecretID")
    if new.local != old.local:
        raise InvalidChange(f"token {old.accessor} keeps its value of Local")
    if new.expires_ns not in (0, old.expires_ns):
        raise InvalidChange(f"token {old.accessor} keeps its ExpirationTime")
    return msgspec.structs.replace(
        new, secret=old.secret, expires_ns=old.expires_ns, created_ns=old.created_ns
    )


class RemoveTokens(Command[bool], frozen=True, tag="acl-tokens-removed"):
    """A command that deletes tokens by accessor id, and ignores missing ones. Always returns True."""

    accessors: tuple[str, ...]

    def apply(self, store: Store, index: int) -> bool:
        for accessor in self.accessors:
            token = store[TOKENS].get(accessor)
            if token is not None:
                store[TOKENS].remove(index, accessor)
                store[SECRETS].remove(index, token.secret)
        return True


class PutBootstrapToken(Command[TokenView | str], frozen=True, tag="acl-bootstrap"):
    """A command that bootstraps ACLs by creating the first management token.

    To bootstrap a second time, `reset_index` must be the log index of the previous bootstrap.
    """

    token: Token
    reset_index: Unsigned = 0

    def apply(self, store: Store, index: int) -> TokenView | str:
        last = store[BOOTSTRAP].get("")
        if last is not None and self.reset_index != last.index:
            return format_already_bootstrapped_error(last, self.reset_index)
        put = PutToken(self.token, (PolicyOrRoleLink(MANAGEMENT_ID),), is_new=True).apply(store, index)
        if not isinstance(put, str):
            store[BOOTSTRAP].put(index, BootstrapRecord(index))
        return put


def format_already_bootstrapped_error(last: BootstrapRecord, reset_index: int) -> str:
    """Return an error message for an attempt to bootstrap ACLs again.

    `last` records the previous bootstrap. `reset_index` is the incorrect reset index that the operator
    supplied, or 0 for none.
    """
    if not reset_index:
        # Clients match Consul's "ACL bootstrap no longer allowed".
        return f"ACL bootstrap no longer allowed (reset index: {last.index})"
    return f"the reset file has index {reset_index}: write {last.index} into it"


def _update_name_index(
    store: Store, index: int, kind: str, id_: str, old_name: str | None, name: str, conflict_message: str
) -> None:
    """Update the index that finds a policy or role by its name.

    Raises InvalidChange, with `conflict_message` as the message, if another policy or role has the name.
    """
    named = store[NAMES].get(make_name_index_key(kind, name))
    if named is not None and named.name != id_:
        raise InvalidChange(conflict_message)
    if old_name is not None and make_name_index_key(kind, old_name) != make_name_index_key(kind, name):
        store[NAMES].remove(index, make_name_index_key(kind, old_name))
    store[NAMES].put(index, SecondaryIndexRow(make_name_index_key(kind, name), id_))


class PutPolicy(Command[Policy | str], frozen=True, tag="acl-policy"):
    policy: Policy
    is_new: bool = False

    def apply(self, store: Store, index: int) -> Policy | str:
        policy, old = self.policy, store[POLICIES].get(self.policy.id)
        if old is None and not self.is_new:
            # The `model` workload matches Consul's "cannot find policy".
            return f"cannot find policy {policy.id}"
        # The `model` workload matches Consul's "Invalid Policy".
        taken = f'Invalid Policy: the name "{policy.name}"'
        try:
            old_name = None if old is None else old.name
            _update_name_index(
                store, index, "policy", policy.id, old_name, policy.name, f"{taken} already exists"
            )
        except InvalidChange as error:
            return str(error)
        created = index if old is None else old.create_index
        policy = msgspec.structs.replace(policy, create_index=created, modify_index=index)
        store[POLICIES].put(index, policy)
        return policy


class PutRole(Command[RoleView | str], frozen=True, tag="acl-role"):
    """A command that creates or updates a role. Its policies are given by id or by name."""

    role: Role
    policies: tuple[PolicyOrRoleLink, ...] = ()
    is_new: bool = False

    def apply(self, store: Store, index: int) -> RoleView | str:
        role, old = self.role, store[ROLES].get(self.role.id)
        if old is None and not self.is_new:
            # The `model` workload matches Consul's "cannot find role".
            return f"cannot find role {role.id}"
        # The `model` workload matches Consul's "Invalid Role".
        taken = f'Invalid Role: the name "{role.name}"'
        try:
            linked = _resolve_links(self.policies, "policy", POLICIES, store, find_policy_by_name)
            old_name = None if old is None else old.name
            _update_name_index(store, index, "role", role.id, old_name, role.name, f"{taken} already exists")
        except InvalidChange as error:
            return str(error)
        created = index if old is None else old.create_index
        role = msgspec.structs.replace(role, policies=linked, create_index=created, modify_index=index)
        store[ROLES].put(index, role)
        return build_role_view(store, role)


class RemovePolicy(Command[bool], frozen=True, tag="acl-policy-removed"):
    """A command that deletes a policy, and returns whether it existed.

    Tokens and roles keep their references to the deleted policy, but get no permissions from it.
    """

    id: str

    def apply(self, store: Store, index: int) -> bool:
        policy = store[POLICIES].get(self.id)
        if policy is None:
            return False
        store[POLICIES].remove(index, policy.id)
        store[NAMES].remove(index, make_name_index_key("policy", policy.name))
        return True


class RemoveRole(Command[bool], frozen=True, tag="acl-role-removed"):
    """A command that deletes a role, and returns whether it existed.

    Tokens keep their references to the deleted role, but get no permissions from it.
    """

    id: str

    def apply(self, store: Store, index: int) -> bool:
        role = store[ROLES].get(self.id)
        if role is None:
            return False
        store[ROLES].remove(index, role.id)
        store[NAMES].remove(index, make_name_index_key("role", role.name))
        return True


COMMANDS = (PutToken, RemoveTokens, PutBootstrapToken, PutPolicy, PutRole, RemovePolicy, RemoveRole)
