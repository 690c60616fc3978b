"""`pause`: the processes of nodes are stopped with SIGSTOP, and resumed later."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.nemesis import targets
from splitbrain.nemesis.kill import list_targets_for_kill_or_pause
from splitbrain.nemesis.schedule import LEADER, FaultTiming, schedule_faults
from splitbrain.nemesis.sequences import (
    LATEST,
    SUCCESSOR,
    is_fault_sequence_selected,
    schedule_fault_sequence,
)


class PauseNemesis:
    """The nemesis that pauses the processes of nodes.

    `start-pause` pauses the target that its value names, such as "leader". `stop-pause` resumes all paused
    nodes. Each run needs its own instance, which remembers those nodes.
    """

    fs = frozenset({"start-pause", "stop-pause"})

    def __init__(self) -> None:
        self._paused: set[str] = set()
        self._latest: list[str] = []

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f == "start-pause":
            nodes, note = await self._choose_nodes(environment, operation.value)
            self._paused.update(nodes)
            await asyncio.gather(*(cluster.pause(node) for node in nodes))
            return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note}
        # A node that was killed meanwhile is restarted by the nemesis that killed it.
        nodes = [node for node in cluster.nodes if node in self._paused and cluster.running(node)]
        await asyncio.gather(*(cluster.resume(node) for node in nodes))
        self._paused.clear()
        return {"nodes": nodes}

    async def _choose_nodes(self, environment: Environment, target: Any) -> tuple[list[str], dict[str, Any]]:
        if target == LATEST:
            return await targets.choose_nodes(environment, {"nodes": self._latest})
        self._latest, note = await targets.choose_nodes(
            environment, LEADER if target == SUCCESSOR else target
        )
        if target != SUCCESSOR:
            return self._latest, note
        # A fault takes the place of the last one of its kind, so it has to name that one's nodes too.
        nodes, _ = await targets.choose_nodes(environment, {"nodes": [*self._paused, *self._latest]})
        return nodes, note


def build_pause_package(nodes: int, timing: FaultTiming, random: Random, able: frozenset[str]) -> Package:
    """Return the nemesis and schedule for pauses."""
    return Package(
        name="pause",
        capabilities=frozenset({"pause"}),
        nemesis=PauseNemesis(),
        generator=schedule_fault_sequence("pause", nodes, timing, random)
        if is_fault_sequence_selected(timing)
        else schedule_faults("pause", list_targets_for_kill_or_pause(nodes, able), timing, random),
        final_generator=Operation("stop-pause"),
        marks=(Mark("pause", frozenset({"start-pause"}), frozenset({"stop-pause"}), "#e69f00"),),
    )


# The name in earlier releases.
pause = build_pause_package
