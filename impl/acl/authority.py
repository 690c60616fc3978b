"""Authorization of a token by its merged policies, and by the default policy where no rule matches.

Rules
-----
1. Among rules for the same name or the same prefix, `deny` wins, and then the most permissive one.
2. An exact rule takes precedence over the rule for the longest prefix, and that over the default policy.
3. A key tree may be written if its prefix is writable, and all rules below the prefix allow writing.
4. A default policy of "allow" does not permit managing ACLs or taking snapshots, which contain the tokens.
5. `mesh` and `peering` fall back to the `operator` rule.
6. Names of nodes, services and prepared queries are case-insensitive, so changing a name's case gains no
   access. (In Consul it does, which lets a client replace a service that it is denied.)

Source: Consul, acl/policy_authorizer.go, static_authorizer.go, errors.go.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from splitbrain.impl.acl.policy import Access, Resource, Rule

ANONYMOUS_ID = "00000000-0000-0000-0000-000000000002"
"""The accessor id of the anonymous token, which applies to requests without a token."""


CASELESS = frozenset[Resource](("node", "service", "session", "query"))
"""The resources with case-insensitive names. Session rules use node names."""


class PermissionDenied(Exception):
    """A token lacks a permission. The message names the permission and the accessor id, never the secret."""


class _RuleIndex:
    """Merged rules, indexed for lookup by exact name and by prefix."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self.exact: dict[tuple[Resource, str], Access] = {}
        self.prefixes: dict[tuple[Resource, str], Access] = {}
        lengths: defaultdict[Resource, set[int]] = defaultdict(set)
        for resource, name, is_prefix, access in rules:
            known = self.prefixes if is_prefix else self.exact
            old = known.get((resource, name), access)
            known[resource, name] = Access.DENY if Access.DENY in (old, access) else max(old, access)
            if is_prefix:
                lengths[resource].add(len(name))
        self._lengths = {resource: sorted(some, reverse=True) for resource, some in lengths.items()}
        """The lengths of each resource's prefixes, longest first."""

    def find_granted_access(self, resource: Resource, name: str) -> Access | None:
        """Return the access that the most specific rule grants for `name`, or None if no rule matches."""
        granted_access = self.exact.get((resource, name))
        return self.find_access_by_prefix(resource, name) if granted_access is None else granted_access

    def find_access_by_prefix(self, resource: Resource, name: str) -> Access | None:
        for length in self._lengths.get(resource, ()):
            if length <= len(name):
                granted_access = self.prefixes.get((resource, name[:length]))
                if granted_access is not None:
                    return granted_access
        return None


class Authorizer:
    """The permissions of one token (Consul: Authorizer)."""

    def __init__(self, rules: Iterable[Rule], default_allows: bool, accessor: str) -> None:
        """Merge `rules`. `accessor` is the token's public accessor id."""
        self.accessor = accessor
        self._default_allows = default_allows
        rules = tuple(rules)
        self._rules = _RuleIndex(rules)
        lower = [rule._replace(name=rule.name.lower()) for rule in rules if rule.resource in CASELESS]
        self._caseless = _RuleIndex(lower)
        self._has_capitals = not set(lower) <= set(rules)

    def is_allowed(self, access: Access, resource: Resource, name: str = "") -> bool:
        """Return whether the token has `access` to the resource.

        `name` says which key, node or service is meant. Resources without names, such as `operator`, need
        none.
        """
        if resource in CASELESS and (self._has_capitals or name != name.lower()):
            granted_access = self._caseless.find_granted_access(resource, name.lower())
            if granted_access is not None and granted_access < access:
                return False
        granted_access = self._rules.find_granted_access(resource, name)
        if granted_access is not None:
            return granted_access >= access
        if resource in ("mesh", "peering"):
            return self.is_allowed(access, "operator")
        return self._default_allows and resource != "acl"

    def can_write_all_keys_with_prefix(self, prefix: str) -> bool:
        """Return whether the token may write every possible key under `prefix`."""
        granted_access = self._rules.find_access_by_prefix("key", prefix)
        if granted_access is None:
            granted_access = Access.WRITE if self._default_allows else Access.DENY
        below = (
            access
            for known in (self._rules.exact, self._rules.prefixes)
            for (resource, name), access in known.items()
            if resource == "key" and name.startswith(prefix)
        )
        return granted_access is Access.WRITE and all(access is Access.WRITE for access in below)

    def require_access(self, access: Access, resource: Resource, name: str = "") -> None:
        """Raise PermissionDenied unless the token has `access` to the resource."""
        if not self.is_allowed(access, resource, name):
            raise self.make_permission_denied_error(access, resource, name)

    def make_permission_denied_error(
        self, access: Access, resource: Resource, name: str = ""
    ) -> PermissionDenied:
        """Return the PermissionDenied error for a missing permission."""
        anonymous = self.accessor == ANONYMOUS_ID
        who = "anonymous token" if anonymous else f"token '{self.accessor}'"
        where = f' on "{name}"' if name else ""
        why = " (the request has no token)"
        # Clients match Consul's "Permission denied".
        return PermissionDenied(
            f"Permission denied: {who} needs '{resource}:{access.name.lower()}'{where}"
            + (why if anonymous else "")
        )


class AllowAllAuthorizer(Authorizer):
    """An `Authorizer` that allows everything, for agents with ACLs disabled."""

    def __init__(self) -> None:
        super().__init__((), True, "")

    def is_allowed(self, access: Access, resource: Resource, name: str = "") -> bool:
        return True

    def can_write_all_keys_with_prefix(self, prefix: str) -> bool:
        return True


UNLIMITED = AllowAllAuthorizer()
