"""Gives a run its spare nodes, or says why its cluster cannot grow or shrink."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.harness.faults.kinds import MEMBERSHIP
from splitbrain.harness.faults.kinds.operators import RESIZES
from splitbrain.harness.faults.plan import FaultPlan, NemesisError
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.systems.abilities import Resizable
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.systems import Options, System
    from splitbrain.harness.test import Workload

SPARES = 2
"""So many further nodes raise the size of a majority by one."""


def is_resizing(plan: FaultPlan) -> bool:
    """Return whether the plan adds or removes members."""
    return not RESIZES.isdisjoint(plan.list_words(MEMBERSHIP.name))


def explain_fixed_size(world: str, system: System, options: Options, workload: Workload) -> str | None:
    """Return why the cluster of such a run cannot change its size, or None if it can."""
    nodes = options.nodes
    if not get_world_traits(world).has_spare_nodes:
        return f"the world {world} has no spare nodes; use --world=netns or --world=sim"
    if not isinstance(system, Resizable):
        return f"{system.name} needs [membership] in its system file, or splitbrain.Resizable in its adapter"
    if options.datacenters > 1:
        return "it needs a single datacenter"
    if options.servers < len(nodes):
        return f"every node must be a server; add --servers={len(nodes)}"
    if options.roles.requests_to or [*nodes] != generate_node_names(len(nodes)):
        return "it needs equal nodes, and not named services"
    if not get_profile(workload).follows_members:
        return f"the workload {workload.name} needs the same nodes throughout; choose another one"
    return None


def add_spares(world: str, system: System, options: Options, workload: Workload) -> Options:
    """Return the options with spare nodes. Raises NemesisError."""
    if why := explain_fixed_size(world, system, options, workload):
        raise NemesisError(f"membership cannot add or remove a node: {why}")
    return replace(options, spares=name_spares(len(options.nodes)))


def name_spares(nodes: int) -> tuple[str, ...]:
    """Return the names of the spare nodes of a cluster that begins with so many nodes."""
    return tuple(generate_node_names(nodes + SPARES)[nodes:])
