"""A parser for Consul's ACL policy language, in HCL or JSON.

    key_prefix "app/" { policy = "read" }
    service "web" { policy = "write" }
    operator = "read"

Rules
-----
1. A named resource has two kinds of block: `key` matches an exact name, and `key_prefix` a prefix.
2. `list` applies only to keys. It allows reading, and listing all keys under a prefix.
3. Unknown keys are ignored, as in Consul, so that policies of Consul Enterprise can be read.
4. Intentions are validated but have no effect, because Connect is not implemented.
5. Access levels are case-insensitive. (Consul accepts `operator = "Deny"`, and then ignores it.)

Source: Consul, acl/policy.go, from which the error messages are taken.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum
from functools import lru_cache
from typing import Any, Literal, NamedTuple

from splitbrain.impl.formats import hcl


class Access(IntEnum):
    """An access level. Each level includes the permissions of the lower ones."""

    DENY = 0
    READ = 1
    LIST = 2
    WRITE = 3


NamedResource = Literal["agent", "event", "key", "node", "query", "service", "session"]
PlainResource = Literal["acl", "keyring", "mesh", "operator", "peering"]
Resource = NamedResource | PlainResource


class _GoRuleStructNames(NamedTuple):
    """The names of Consul's Go struct for one kind of rule (`kind`) and of that struct's name field (`name`).

    Consul's error messages print both, and proconsul reproduces those messages.
    """

    kind: str
    name: str


_NAMED: Mapping[NamedResource, _GoRuleStructNames] = {
    "agent": _GoRuleStructNames("AgentRule", "Node"),
    "key": _GoRuleStructNames("KeyRule", "Prefix"),
    "node": _GoRuleStructNames("NodeRule", "Name"),
    "service": _GoRuleStructNames("ServiceRule", "Name"),
    "session": _GoRuleStructNames("SessionRule", "Node"),
    "event": _GoRuleStructNames("EventRule", "Event"),
    "query": _GoRuleStructNames("PreparedQueryRule", "Prefix"),
}
_ENTERPRISE = ("key", "node", "service")

PARSED_MAX = 512
"""The capacity of the cache of parsed policies (Consul: ParsedPolicies)."""


class Rule(NamedTuple):
    """One rule of a policy: the access to a resource, by exact name or by prefix."""

    resource: Resource
    name: str
    is_prefix: bool
    access: Access


class PolicyError(ValueError):
    """The text of an ACL policy cannot be parsed or has an invalid rule."""


@lru_cache(PARSED_MAX)
def parse_policy(text: str) -> tuple[Rule, ...]:
    """Parse a policy into its rules. Raises PolicyError with Consul's message."""
    try:
        attributes = {key.lower(): value for key, value in hcl.parse(text).items()}
    except hcl.HclError as error:
        raise _make_parse_error(str(error)) from None
    named = (rule for resource in _NAMED for rule in _parse_named_rules(resource, attributes))
    # Use Consul's order, which decides which error is reported first.
    return (
        *_parse_unnamed_rules(attributes, "acl"),
        *named,
        *_parse_unnamed_rules(attributes, "keyring", "operator", "mesh", "peering"),
    )


def _make_parse_error(why: str) -> PolicyError:
    return PolicyError(f"Failed to parse ACL rules: {why}")


def _parse_unnamed_rules(attributes: Mapping[str, Any], *resources: PlainResource) -> Iterator[Rule]:
    for resource in resources:
        level = _require_string(attributes.get(resource, ""), resource)
        if level:
            access = _parse_access(level)
            if access is None or access is Access.LIST:
                raise PolicyError(f"Invalid {resource} policy: {_quote(level)}")
            yield Rule(resource, "", False, access)


def _parse_named_rules(resource: NamedResource, attributes: Mapping[str, Any]) -> Iterator[Rule]:
    for key in (resource, f"{resource}_prefix"):
        blocks = attributes.get(key, [])
        if not isinstance(blocks, list) or not all(isinstance(block, dict) for block in blocks):
            raise _make_parse_error(
                f'{key}: expected a name and an object, as in {key} "x" {{ policy = "read" }}'
            )
        for name, rules in ((name, rules) for block in blocks for name, rules in block.items()):
            # A block without a label is treated as if its attribute's name were the label.
            for rule in rules if isinstance(rules, list) else [{name: rules}]:
                if not isinstance(rule, dict):
                    raise _make_parse_error(f"{key}.{name}: expected an object")
                yield Rule(
                    resource, name, key != resource, _parse_access_of_named_rule(resource, key, name, rule)
                )


def _parse_access_of_named_rule(
    resource: NamedResource, key: str, name: str, rule: Mapping[str, Any]
) -> Access:
    attributes = {field.lower(): value for field, value in rule.items()}
    level = _require_string(attributes.get("policy", ""), f"{key}.{name}.policy")
    access = _parse_access(level)
    intentions = (
        _require_string(attributes.get("intentions", ""), f"{key}.{name}.intentions")
        if resource == "service"
        else ""
    )
    shown = f"&acl.{_NAMED[resource].kind}{{{_NAMED[resource].name}:{_quote(name)}, Policy:{_quote(level)}"
    shown += f", Intentions:{_quote(intentions)}" if resource == "service" else ""
    shown += ", EnterpriseRule:acl.EnterpriseRule{}}" if resource in _ENTERPRISE else "}"
    if access is None or (access is Access.LIST and resource != "key"):
        raise PolicyError(f"Invalid {key} policy: {shown}")
    if intentions and _parse_access(intentions) in (None, Access.LIST):
        raise PolicyError(f"Invalid {key} intentions policy: {shown}")
    return access


def _require_string(value: Any, key: str) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    raise _make_parse_error(f"{key}: expected a string")


def _parse_access(level: str) -> Access | None:
    return {"deny": Access.DENY, "read": Access.READ, "list": Access.LIST, "write": Access.WRITE}.get(
        level.lower()
    )


def _quote(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\t", "\\t")
    return f'"{escaped}"'
