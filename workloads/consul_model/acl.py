"""Policies, roles and tokens, and what they permit.

Source: Consul 1.15's documentation, api-docs/acl and docs/security/acl.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.checkers.state_machine.machine import Draw, rule
from splitbrain.workloads.consul_model.state import (
    DENIED,
    KEY_PREFIXES,
    KEYS,
    NODES,
    NOT_FOUND,
    QUERIES,
    SERVICES,
    Row,
    Tables,
    draw_id,
    draw_some,
    draw_subset,
    require,
)

AclRule = Sequence[str]
"""A resource such as "key_prefix", a name, and an access level."""

_PRECEDENCE = ("read", "write", "deny")
"""If several rules are for the same name, the one that is last here wins."""
_NAMES = {"key": KEYS, "node": NODES, "service": SERVICES, "session": NODES, "query": QUERIES}
_BAD_NAME = "@no good"


def format_rules(rules: Sequence[AclRule], syntax: str) -> str:
    """Return the text of a policy, in "hcl" or "json"."""
    if syntax == "hcl":
        return "\n".join(
            f'acl = "{level}"' if resource == "acl" else f'{resource} "{name}" {{ policy = "{level}" }}'
            for resource, name, level in rules
        )
    policy: Row = {}
    for resource, name, level in rules:
        policy[resource] = (
            level if resource == "acl" else policy.get(resource, {}) | {name: {"policy": level}}
        )
    return json.dumps(policy)


def _draw_policy(draw: Draw) -> Row:
    rules = {
        (f"{kind}_prefix", "@"): "deny" if draw.flip(0.12) else draw.pick(("read", "write", "write"))
        for kind in _NAMES
        if draw.flip(0.8)
    }
    for _ in range(draw.pick((1, 3, 5))):
        kind = draw.pick(("key", "key", *_NAMES))
        prefix = f"{kind}_prefix", draw.pick(KEY_PREFIXES if kind == "key" else _NAMES[kind])
        rules[draw.pick((prefix, (kind, draw.pick(_NAMES[kind]))))] = draw.pick((*_PRECEDENCE, "deny"))
    if draw.flip(0.25):
        rules["acl", ""] = "sometimes" if draw.flip(0.1) else "read"
    return {
        **_draw_id_and_name(draw, "policy", draw.model.policies),
        "rules": [[*subject, level] for subject, level in rules.items()],
        "syntax": draw.pick(("hcl", "json")),
        **draw_some(draw, 0.15, datacenters=(["dc1"], ["elsewhere"])),
    }


def _draw_target(draw: Draw, kind: str, table: dict[str, Row]) -> Row:
    if draw.flip(len(table) / 3):
        return {"alias": draw_id(draw, kind, table)}
    return {"alias": f"#{kind}-{draw.number}", "is_new": True}


def _draw_id_and_name(draw: Draw, kind: str, table: dict[str, Row]) -> Row:
    name = _BAD_NAME if draw.flip(0.03) else f"@{kind}{draw.pick('1234')}"
    return _draw_target(draw, kind, table) | {"name": name}


def _draw_grants(draw: Draw) -> Row:
    policies = dict.fromkeys(
        draw_id(draw, "policy", draw.model.policies) for _ in range(draw.pick((1, 2, 3)))
    )
    return {"policies": list(policies), **draw_some(draw, 0.15, service=SERVICES, node=NODES)}


def _draw_token(draw: Draw) -> Row:
    roles = draw_subset(draw, draw.model.roles)
    grants = {"policies": []} if roles and draw.flip(0.5) else _draw_grants(draw)
    return _draw_target(draw, "token", draw.model.tokens) | grants | {"roles": roles}


def draw_token_id(draw: Draw) -> str:
    return draw_id(draw, "token", draw.model.tokens)


def _draw_lookup(draw: Draw, kind: str, table: dict[str, Row]) -> Row:
    return (
        {"alias": draw_id(draw, kind, table)} if draw.flip(0.5) else {"name": f"@{kind}{draw.pick('1234')}"}
    )


class Acls(Tables):
    """The rules for /v1/acl, and the authorization of all other requests."""

    __slots__ = ("caller",)
    caller: str | None
    """The ID of the current request's token. None is the management token."""

    def is_allowed(self, access: str, resource: str, name: str = "") -> bool:
        """Return whether the caller has the access. An exact rule decides, or else the longest prefix."""
        if self.caller is None:
            return True
        levels = self._merge_rules()
        level = levels.get((resource, name)) or _match_longest_prefix(levels, resource, name)
        return level in (access, "write")

    def authorize(self, access: str, resource: str, name: str = "") -> None:
        require(self.is_allowed(access, resource, name), DENIED)

    def authorize_tree_delete(self, prefix: str) -> None:
        """Require write access to every key that could have the prefix."""
        if self.caller is not None:
            levels = self._merge_rules()
            below = {
                level
                for (resource, name), level in levels.items()
                if resource.startswith("key") and name.startswith(prefix)
            }
            require({_match_longest_prefix(levels, "key", prefix), *below} == {"write"}, DENIED)

    def _merge_rules(self) -> dict[tuple[str, str], str]:
        token = self.tokens[str(self.caller)]
        holders = token, *(self.roles[one] for one in token["roles"] if one in self.roles)
        rules = (one for holder in holders for one in self._list_granted_rules(holder))
        ranked = sorted(rules, key=lambda one: _PRECEDENCE.index(one[2]))
        return {(resource, name): level for resource, name, level in ranked}

    def _list_granted_rules(self, holder: Row) -> Iterator[AclRule]:
        for policy in (self.policies[one] for one in holder["policies"] if one in self.policies):
            if "dc1" in (policy["Datacenters"] or ["dc1"]):
                yield from policy["rules"]
        if service := holder.get("service"):
            yield from (("service", service, "write"), ("node_prefix", "", "read"))
        if node := holder.get("node"):
            yield "node", node, "write"
        if service or node:
            yield "service_prefix", "", "read"

    # --- Writes

    @rule(_draw_policy, weight=4)
    def put_policy(
        self, rules: list[AclRule], syntax: str, datacenters: Sequence[str] = (), **target: Any
    ) -> Row:
        self.authorize("write", "acl")
        require(all(level in _PRECEDENCE for _, _, level in rules))
        row = {"Rules": format_rules(rules, syntax), "Datacenters": datacenters, "rules": rules}
        return self._put_named(self.policies, row, **target)

    @rule(lambda draw: _draw_id_and_name(draw, "role", draw.model.roles) | _draw_grants(draw), weight=1.5)
    def put_role(self, alias: str, name: str, is_new: bool = False, **grants: Any) -> Row:
        self.authorize("write", "acl")
        require(self.policies.keys() >= {*grants["policies"]})
        return self._show_grants(self._put_named(self.roles, grants, alias, name, is_new))

    def _put_named(self, table: dict[str, Row], row: Row, alias: str, name: str, is_new: bool = False) -> Row:
        require(name != _BAD_NAME and (is_new or self.is_found(table, alias)))
        require(all(other == alias or one["Name"] != name for other, one in table.items()))
        return self.put_row(table, alias, row | {"Name": name}, always=True)

    @rule(_draw_token, weight=6)
    def put_token(self, alias: str, is_new: bool = False, **grants: Any) -> Row:
        self.authorize("write", "acl")
        require(is_new or self.is_found(self.tokens, alias))
        require(self.policies.keys() >= {*grants["policies"]} and self.roles.keys() >= {*grants["roles"]})
        return self._store_token(alias, grants)

    def _store_token(self, alias: str, grants: Row) -> Row:
        self.token_history[alias, self.call.version.invoked] = grants
        return self._show_token(self.put_row(self.tokens, alias, grants | {"alias": alias}, always=True))

    @rule(original=draw_token_id, alias=lambda draw: f"#token-{draw.number}", weight=0.4)
    def clone_token(self, original: str, alias: str) -> Row:
        self.authorize("write", "acl")
        require(self.is_found(self.tokens, original), NOT_FOUND)
        grants = self.tokens.get(original, {})
        if self.call.concurrent:  # the leader reads the original before it replicates the clone
            grants = self.choose(*(row for key, row in self.token_history.items() if key[0] == original))
            require(self.choose(True, False))
        policies = [one for one in grants["policies"] if one in self.policies]
        return self._store_token(alias, grants | {"policies": policies})

    @rule(alias=lambda draw: draw_id(draw, "policy", draw.model.policies), weight=0.5)
    def delete_policy(self, alias: str) -> bool:
        self.authorize("write", "acl")
        return self.delete_by_id(self.policies, alias)

    @rule(alias=lambda draw: draw_id(draw, "role", draw.model.roles), weight=0.5)
    def delete_role(self, alias: str) -> bool:
        self.authorize("write", "acl")
        return self.delete_by_id(self.roles, alias)

    @rule(alias=draw_token_id, weight=0.8)
    def delete_token(self, alias: str) -> bool:
        self.authorize("write", "acl")
        return self.delete_by_id(self.tokens, alias)

    # --- Reads

    @rule(lambda draw: _draw_lookup(draw, "policy", draw.model.policies), read_only=True, weight=0.6)
    def get_policy(self, alias: str = "", name: str = "") -> Row:
        return self._find_named(self.policies, alias, name)

    @rule(lambda draw: _draw_lookup(draw, "role", draw.model.roles), read_only=True, weight=0.6)
    def get_role(self, alias: str = "", name: str = "") -> Row:
        return self._show_grants(self._find_named(self.roles, alias, name))

    def _find_named(self, table: dict[str, Row], alias: str, name: str) -> Row:
        self.authorize("read", "acl")
        found = [row for key, row in table.items() if key == alias or row["Name"] == name]
        require(found, NOT_FOUND)
        return found[0]

    @rule(alias=draw_token_id, expanded=[False, False, True], read_only=True)
    def get_token(self, alias: str, expanded: bool) -> Row:
        self.authorize("read", "acl")
        require(alias in self.tokens, NOT_FOUND)
        return self._show_token(self.tokens[alias])

    @rule(lambda draw: {"token": draw_token_id(draw)}, read_only=True, weight=0.5)
    def get_own_token(self) -> Row:
        return self._show_token(self.tokens[str(self.caller)]) | {"SecretID": "<shown>"}

    @rule(final=True, weight=0.4)
    def list_policies(self) -> list[Row]:
        self.authorize("read", "acl")
        return [one | {"Rules": ""} for one in self.policies.values()]

    @rule(final=True, weight=0.4)
    def list_roles(self) -> list[Row]:
        self.authorize("read", "acl")
        return [*map(self._show_grants, self.roles.values())]

    @rule(lambda draw: draw_some(draw, 0.3, policy=tuple(draw.model.policies)), final=True)
    def list_tokens(self, policy: str = "") -> list[Row]:
        self.authorize("read", "acl")
        return [self._show_token(one) for one in self.tokens.values() if policy in ("", *one["policies"])]

    def _show_token(self, token: Row) -> Row:
        secret = "<shown>" if self.is_allowed("write", "acl") else "<hidden>"
        return self._show_grants(token) | {"Description": f"@{token['alias'][1:]}", "SecretID": secret}

    def _show_grants(self, holder: Row) -> Row:
        def show_links(table: dict[str, Row], ids: Sequence[str]) -> list[Row]:
            return [{"Name": table[one]["Name"]} for one in ids if one in table]

        return holder | {
            "Policies": show_links(self.policies, holder["policies"]),
            "Roles": show_links(self.roles, holder.get("roles", ())),
            **format_identities(holder),
        }


def format_identities(grants: Row) -> Row:
    """Return the service and node identities of a token or role, as the API has them."""
    return {
        "ServiceIdentities": [{"ServiceName": grants["service"]}] if "service" in grants else [],
        "NodeIdentities": [{"NodeName": grants["node"], "Datacenter": "dc1"}] if "node" in grants else [],
    }


def _match_longest_prefix(levels: dict[tuple[str, str], str], resource: str, name: str) -> str:
    prefixes = ((f"{resource}_prefix", name[:length]) for length in range(len(name), -1, -1))
    return next((levels[one] for one in prefixes if one in levels), "deny")
