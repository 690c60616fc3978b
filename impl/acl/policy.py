"""The policy language: which access to which resources, in HCL or JSON.

    key_prefix "app/" { policy = "read" }
    service "web" { policy = "write" }
    operator = "read"

Rules
-----
1. A resource with names has two blocks: `key` is for the very name, `key_prefix` for all that begin so.
2. `list` is for keys alone: it allows to read, and to ask for all below a prefix.
3. Unknown keys mean nothing. (Consul: the same, so that policies of its Enterprise version can be read.)
4. Intentions are checked and have no effect: there is no Connect here.
5. Levels are read in any case. (Consul reads `operator = "Deny"`, and then forgets it.)

Source: Consul, acl/policy.go, whose texts the errors have.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum
from functools import lru_cache
from typing import Any, Literal, NamedTuple

from splitbrain.impl.formats import hcl


class Access(IntEnum):
    """Each allows what the lower ones do."""

    DENY = 0
    READ = 1
    LIST = 2
    WRITE = 3


NamedResource = Literal["agent", "event", "key", "node", "query", "service", "session"]
PlainResource = Literal["acl", "keyring", "mesh", "operator", "peering"]
Resource = NamedResource | PlainResource


class _Words(NamedTuple):
    """How Consul's errors show a rule."""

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
"""Policies that are remembered as they were read (Consul: ParsedPolicies of its cache)."""


class Rule(NamedTuple):
    """One thing that a policy says."""

    resource: Resource
    name: str
    is_prefix: bool
    access: Access


class PolicyError(ValueError):
    """The text is not a policy."""


@lru_cache(PARSED_MAX)
def parse(text: str) -> tuple[Rule, ...]:
    """What the policy says. Raises PolicyError with Consul's text."""
    try:
        said = {key.lower(): value for key, value in hcl.parse(text).items()}
    except hcl.HclError as error:
        raise _unreadable(str(error)) from None
    named = (rule for resource in _NAMED for rule in _named_rules(resource, said))
    # In Consul's order, which decides whose error is told.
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
            # One without a name is taken for one that is called as what it says.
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
