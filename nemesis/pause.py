"""`pause`: the processes of nodes are stopped with SIGSTOP, and resumed later."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.nemesis import targets
from splitbrain.nemesis.kill import list_targets
from splitbrain.nemesis.schedule import Timing, faults


class Pause:
    """The nemesis: `start-pause` with a target as its value; `stop-pause` resumes whatever was paused.

    Belongs to one run: it remembers whom it paused.
    """

    fs = frozenset({"start-pause", "stop-pause"})

    def __init__(self) -> None:
        self._paused: set[str] = set()

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f == "start-pause":
            nodes, note = await targets.processes(environment, operation.value)
            self._paused.update(nodes)
            await asyncio.gather(*(cluster.pause(node) for node in nodes))
            return {"target": targets.name(operation.value), "nodes": nodes, **note}
        # One that was killed meanwhile runs again, or will, without our help.
        nodes = [node for node in cluster.nodes if node in self._paused and cluster.running(node)]
        await asyncio.gather(*(cluster.resume(node) for node in nodes))
        self._paused.clear()
        return {"nodes": nodes}


def pause(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
    """Pauses of every kind, over the time limit."""
    return Package(
        name="pause",
        capabilities=frozenset({"pause"}),
        nemesis=Pause(),
        generator=faults("pause", list_targets(nodes, able), timing, random),
        final_generator=Operation("stop-pause"),
        marks=(Mark("pause", frozenset({"start-pause"}), frozenset({"stop-pause"}), "#e69f00"),),
    )
