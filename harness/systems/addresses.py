"""Which nodes may return at a new address."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan, NemesisError
from splitbrain.harness.systems import Options, System

_UNDECLARED = "the adapter may give its address to others, since it has no `explain_fixed_address`"
_FIXED_BY_PROJECT = "its Compose service is on a shared network, or has an `ipv4_address` or `ipv6_address`"


@runtime_checkable
class FollowsAddresses(Protocol):
    """An optional interface of a `System` whose nodes may change their addresses. It enables `readdress`."""

    def explain_fixed_address(self, options: Options, node: str) -> str | None:
        """Return why the node must keep its address, or None if its peers and clients can find a new one."""
        ...


def explain_fixed_addresses(system: System, options: Options) -> Mapping[str, str]:
    """Return the nodes that must keep their addresses, each with the reason."""
    if not isinstance(system, FollowsAddresses):
        return dict.fromkeys(options.nodes, _UNDECLARED)
    reasons = {node: system.explain_fixed_address(options, node) for node in options.nodes}
    reasons |= dict.fromkeys(options.roles.fixed_addresses, _FIXED_BY_PROJECT)
    if options.client:
        reasons |= dict.fromkeys(options.client_nodes, "the client program gets its address")
    return {node: why for node in options.nodes if (why := reasons[node])}


def check_plan_for_fixed_addresses(plan: FaultPlan, system: System, options: Options) -> dict[str, str]:
    """Return what a plan leaves out because of fixed addresses, in the form of `Package.skipped`.

    Raises NemesisError if it names a node that must keep its address, or if all nodes must.
    """
    skipped: dict[str, str] = {}
    for fault in plan.faults:
        if not get_fault_kind(fault.kind).changes_addresses:
            continue
        fixed = explain_fixed_addresses(system, options)
        named = [
            node for word in fault.words for node in options.list_replicas(word) if node in options.nodes
        ]
        if refused := [node for node in named if node in fixed]:
            raise NemesisError(f"{fault.kind}: {refused[0]} must keep its address: {fixed[refused[0]]}")
        if len(fixed) == len(options.nodes):
            first = options.nodes[0]
            raise NemesisError(f"{fault.kind}: all nodes must keep their addresses; {first}: {fixed[first]}")
        if not named:
            skipped |= {f"{fault.kind} of {node}": why for node, why in fixed.items()}
    return skipped
