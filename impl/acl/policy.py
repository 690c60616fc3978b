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
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum
from functools import lru_cache
from typing import Any, Literal, NamedTuple, get_args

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

PARSED_MAX = 512
"""The capacity of the cache of parsed policies."""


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
    """Parse a policy into its rules. Raises PolicyError."""
    try:
        return tuple(_read_rules(_lower_keys(hcl.parse(text))))
    except ValueError as error:
        # The `model` workload matches Consul's "Failed to parse ACL rules".
        raise PolicyError(f"Failed to parse ACL rules: {error}") from None


def _read_rules(document: Mapping[str, Any]) -> Iterator[Rule]:
    for resource in get_args(NamedResource):
        for keyword in (resource, f"{resource}_prefix"):
            for name, fields in _read_blocks(keyword, document.get(keyword, [])):
                place = f'{keyword} "{name}"'
                access = _read_access(f"{place}: policy", fields.get("policy", ""), resource)
                if resource == "service" and fields.get("intentions", "") != "":
                    _read_access(f"{place}: intentions", fields["intentions"], resource)
                yield Rule(resource, name, keyword != resource, access)
    for resource in get_args(PlainResource):
        if document.get(resource, "") != "":
            yield Rule(resource, "", False, _read_access(resource, document[resource], resource))


def _read_blocks(keyword: str, blocks: object) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the label and the fields of each block that starts with `keyword`."""
    for block in _require_objects(keyword, blocks):
        for label, bodies in block.items():
            # A block without a label takes its field's name as the label. Stored policies may have one.
            for body in _require_objects(keyword, bodies) if isinstance(bodies, list) else [{label: bodies}]:
                yield label, _lower_keys(body)


def _require_objects(keyword: str, value: object) -> list[dict[str, Any]]:
    if not isinstance(value, list) or not all(isinstance(one, dict) for one in value):
        raise ValueError(f'{keyword}: expected a name and a block, as in {keyword} "x" {{ policy = "read" }}')
    return value


def _read_access(place: str, value: object, resource: Resource) -> Access:
    levels = {one.name.lower(): one for one in Access if one is not Access.LIST or resource == "key"}
    if isinstance(value, str) and value.lower() in levels:
        return levels[value.lower()]
    raise ValueError(
        f"{place} is {'missing' if value == '' else repr(value)}: use one of {', '.join(levels)}"
    )


def _lower_keys(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {key.lower(): value for key, value in fields.items()}
