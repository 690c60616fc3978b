"""The critical checks that put a node or a service into maintenance mode."""

from __future__ import annotations

from splitbrain.impl.records import CheckSpec

MAINTENANCE_IDS = ("_node_maintenance", "_service_maintenance:")
"""The prefixes of the ids of maintenance checks."""


def build_node_maintenance_check(reason: str) -> CheckSpec:
    """Return the check that marks the whole node as under maintenance."""
    # Consul's values, which the API returns as data.
    return CheckSpec("_node_maintenance", "Node Maintenance Mode", reason or _format_default_reason("node"))


def build_service_maintenance_check(id_: str, reason: str) -> CheckSpec:
    name = f"_service_maintenance:{id_}"
    return CheckSpec(name, "Service Maintenance Mode", reason or _format_default_reason("service"), id_)


def _format_default_reason(what: str) -> str:
    return f"This {what} is under maintenance, without a stated reason."
