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


class _Words(NamedTuple):
    """The Go type and field names with which Consul's error messages print a rule."""

    kind: str
    name: str


_NAMED: Mapping[NamedResource, _Words] = {
    "agent": _Words("AgentRule", "Node"),
    "key": _Words("KeyRule", "Prefix"),
    "node": _Words("NodeRule", "Name"),
    "service": _Words("ServiceRule", "Name"),
    "session": _Words("SessionRule", "Node"),
    "event": _Words("EventRule", "Event"),
    "query": _Words("PreparedQueryRule", "Prefix"),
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
    """The text is not a policy."""


@lru_cache(PARSED_MAX)
def parse(text: str) -> tuple[Rule, ...]:
    """Parse a policy into its rules. Raises PolicyError with Consul's message."""
    try:
        said = {key.lower(): value for key, value in hcl.parse(text).items()}
    except hcl.HclError as error:
        raise _unreadable(str(error)) from None
    named = (rule for resource in _NAMED for rule in _named_rules(resource, said))
    # Use Consul's order, which decides which error is reported first.
    return (*_plain_rules(said, "acl"), *named, *_plain_rules(said, "keyring", "operator", "mesh", "peering"))


def _unreadable(why: str) -> PolicyError:
    return PolicyError(f"Failed to parse ACL rules: {why}")


def _plain_rules(said: Mapping[str, Any], *resources: PlainResource) -> Iterator[Rule]:
    for resource in resources:
        level = _text(said.get(resource, ""), resource)
        if level:
            access = _access(level)
            if access is None or access is Access.LIST:
                raise PolicyError(f"Invalid {resource} policy: {_quoted(level)}")
            yield Rule(resource, "", False, access)


def _named_rules(resource: NamedResource, said: Mapping[str, Any]) -> Iterator[Rule]:
    for key in (resource, f"{resource}_prefix"):
        blocks = said.get(key, [])
        if not isinstance(blocks, list) or not all(isinstance(block, dict) for block in blocks):
            raise _unreadable(f'{key}: expected a name and an object, as in {key} "x" {{ policy = "read" }}')
        for name, rules in ((name, rules) for block in blocks for name, rules in block.items()):
            # A block without a label is treated as if its attribute's name were the label.
            for rule in rules if isinstance(rules, list) else [{name: rules}]:
                if not isinstance(rule, dict):
                    raise _unreadable(f"{key}.{name}: expected an object")
                yield Rule(resource, name, key != resource, _named_access(resource, key, name, rule))


def _named_access(resource: NamedResource, key: str, name: str, rule: Mapping[str, Any]) -> Access:
    said = {field.lower(): value for field, value in rule.items()}
    level = _text(said.get("policy", ""), f"{key}.{name}.policy")
    access = _access(level)
    intentions = (
        _text(said.get("intentions", ""), f"{key}.{name}.intentions") if resource == "service" else ""
    )
    shown = f"&acl.{_NAMED[resource].kind}{{{_NAMED[resource].name}:{_quoted(name)}, Policy:{_quoted(level)}"
    shown += f", Intentions:{_quoted(intentions)}" if resource == "service" else ""
    shown += ", EnterpriseRule:acl.EnterpriseRule{}}" if resource in _ENTERPRISE else "}"
    if access is None or (access is Access.LIST and resource != "key"):
        raise PolicyError(f"Invalid {key} policy: {shown}")
    if intentions and _access(intentions) in (None, Access.LIST):
        raise PolicyError(f"Invalid {key} intentions policy: {shown}")
    return access


def _text(value: Any, key: str) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    raise _unreadable(f"{key}: expected a text")


def _access(level: str) -> Access | None:
    return {"deny": Access.DENY, "read": Access.READ, "list": Access.LIST, "write": Access.WRITE}.get(
        level.lower()
    )


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\t", "\\t")
    return f'"{escaped}"'
