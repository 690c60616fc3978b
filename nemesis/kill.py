"""`kill`: the processes of nodes get SIGKILL, and start again on their data."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_package_of_kind
from splitbrain.nemesis.schedule import (
    SEVERAL_DATACENTERS,
    FaultTiming,
    schedule_faults,
    schedule_faults_on_new_leaders,
)
from splitbrain.nemesis.sequences import is_fault_sequence_selected, schedule_fault_sequence


class KillNemesis:
    """The nemesis that kills nodes.

    `start-kill` kills the target that its value names, such as "leader". `stop-kill` restarts every dead
    node.
    """

    fs = frozenset({"start-kill", "stop-kill"})

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-kill":
            return {"nodes": await restart_nodes(environment)}
        nodes, note = await targets.choose_nodes(environment, operation.value)
        await asyncio.gather(*(environment.cluster.kill(node) for node in nodes))
        return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note}


async def restart_nodes(environment: Environment, nodes: Sequence[str] | None = None) -> Sequence[str]:
    """Start `nodes`, or by default all dead nodes, and return their names. Raises InjectionError if one fails
    to start."""
    if nodes is None:
        nodes = [
            node for node in environment.cluster.nodes if not environment.cluster.is_process_running(node)
        ]
    try:
        await asyncio.gather(*map(environment.start, nodes))
    except SetupError as error:
        raise InjectionError(f"a node that was killed did not start again: {error}") from error
    return nodes


def build_kill_package(
    nodes: int, timing: FaultTiming, random: Random, capabilities: frozenset[str]
) -> Package:
    """Return the nemesis and schedule for kills."""
    return build_package_of_kind(
        name="kill",
        capabilities=frozenset({"kill"}),
        nemesis=KillNemesis(),
        generator=schedule_kills("kill", nodes, timing, random, capabilities),
        colour="#7f4fbf",
    )


def schedule_kills(
    name: str, nodes: int, timing: FaultTiming, random: Random, capabilities: frozenset[str]
) -> list[Operation]:
    """Return the schedule of start and stop operations for a fault that takes nodes down and restarts them,
    such as "kill" or "power"."""
    if is_fault_sequence_selected(timing):
        return schedule_fault_sequence(name, nodes, timing, random)
    if timing.short_reigns:
        return schedule_faults_on_new_leaders(name, timing, random, starts_again=True)
    return schedule_faults(name, list_targets_for_kill_or_pause(nodes, capabilities), timing, random)


def list_targets_for_kill_or_pause(nodes: int, capabilities: frozenset[str]) -> list[str]:
    """Return the targets, such as "leader" and "minority", that a kill or pause can have in this cluster."""
    several = [targets.DATACENTER] if SEVERAL_DATACENTERS in capabilities else []
    return [*targets.filter_targets_by_cluster_size(nodes, *targets.PROCESS_TARGETS), *several]


# The name in earlier releases.
kill = build_kill_package
