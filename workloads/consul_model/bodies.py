"""Reduces the body of a response to what the model predicts. The client and the model both use it."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.state_machine.versions import Version
from splitbrain.workloads.consul_model.state import INDEXES

_MAPS = frozenset({"Meta", "NodeMeta", "ServiceMeta"})
_FIELDS = _MAPS | {
    *INDEXES,
    *("Key", "Value", "Flags", "LockIndex", "Session", "Results", "KV", "Check"),
    *("Name", "Behavior", "LockDelay", "TTL", "NodeChecks", "ServiceChecks"),
    *(
        "ID",
        "Node",
        "Address",
        "Service",
        "Services",
        "Port",
        "Tags",
        "Checks",
        "CheckID",
        "Status",
        "Output",
    ),
    *("ServiceID", "ServiceName", "ServiceTags", "ServicePort", "ServiceAddress"),
    *("Query", "Nodes", "OnlyPassing", "IgnoreCheckIDs", "Template", "Regexp", "RemoveEmptyTags"),
    *("Rules", "Datacenters", "Description", "SecretID", "Policies", "Roles"),
    *("ServiceIdentities", "NodeIdentities", "NodeName"),
}


def simplify_body(value: Any, field: str = "") -> Any:
    """Drop the fields that are empty or not modelled, and sort the lists whose order is not promised."""
    if field in _MAPS or isinstance(value, Version):
        return value
    if isinstance(value, dict):
        fields = ((name, simplify_body(value[name], name)) for name in sorted(value.keys() & _FIELDS))
        return {name: one for name, one in fields if one}
    if not isinstance(value, list | tuple):
        return value
    items = [simplify_body(one) for one in value]
    are_keys = not field and all(isinstance(one, str) or "Key" in one for one in items)
    return items if are_keys or field == "Results" else sorted(items, key=_make_sort_key)


def _make_sort_key(value: Any) -> str:
    """Return the content of a row without its indexes, which the model does not know."""
    if isinstance(value, dict):
        return ",".join(_make_sort_key(one) for name, one in value.items() if name not in INDEXES)
    return ",".join(map(_make_sort_key, value)) if isinstance(value, list) else str(value)
