"""`pause`: the processes of nodes are stopped with SIGSTOP, and resumed later.

With the targets `held-leader` and `held-one`, the messages to the node are held too, and reach it in a random
order after it has resumed (`nemesis.messages`). After a plain pause, it reads them all at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import Cluster, InjectionError
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_package_of_kind
from splitbrain.nemesis.kill import list_targets_for_kill_or_pause
from splitbrain.nemesis.messages import LinkMessageHolder
from splitbrain.nemesis.schedule import LEADER, FaultTiming, schedule_faults
from splitbrain.nemesis.sequences import (
    LATEST,
    SUCCESSOR,
    is_fault_sequence_selected,
    schedule_fault_sequence,
)

HELD = "held-"
"""The prefix of a target whose incoming messages are held."""
HELD_TARGETS = (HELD + LEADER, HELD + "one")

_UNANSWERED_SHARES = (0.02, 0.15, 0.15)
"""The upper bounds of the time from a hold to its pause, in units of `System.get_fault_duration_seconds`. The
node and its peers repeat their requests meanwhile, which leaves duplicates among the held messages."""
_HEAD_START_SECONDS = (0.005, 0.05)
"""The range of the time in which a resumed node runs on its old state, before the first held message."""


class PauseNemesis:
    """The nemesis that pauses the processes of nodes.

    `start-pause` pauses the target that its value names, such as "leader". `stop-pause` resumes all paused
    nodes. Each run needs its own instance, which remembers those nodes.
    """

    fs = frozenset({"start-pause", "stop-pause"})

    def __init__(self) -> None:
        self._paused: set[str] = set()
        self._latest: list[str] = []
        self._hold = LinkMessageHolder("pause")

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f == "start-pause":
            target, is_held = _parse_target(operation.value)
            nodes, note = await self._choose_nodes(environment, target)
            if (is_held and nodes) or self._hold.links:  # a hold lasts until the stop
                links = [(sender, node) for node in nodes for sender in cluster.nodes if sender != node]
                await self._hold.start(environment, links)
                share = environment.random.uniform(0, environment.random.choice(_UNANSWERED_SHARES))
                await asyncio.sleep(
                    share * environment.system.get_fault_duration_seconds(environment.options)
                )
                nodes, note = [*filter(cluster.is_process_running, nodes)], {**note, "held": True}
            self._paused.update(nodes)
            await asyncio.gather(*(_pause_unless_ended(cluster, node) for node in nodes))
            nodes = [
                *filter(cluster.is_process_running, nodes)
            ]  # a pause ends a held system call, which may kill
            return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note}
        if isinstance(cluster, ClusterWithSlowRestarts):  # a process that replaces a paused one is paused too
            await asyncio.gather(*map(cluster.resume, self._paused))
        # A node that was killed meanwhile is restarted by the nemesis that killed it.
        nodes = [node for node in cluster.nodes if node in self._paused and cluster.is_process_running(node)]
        await asyncio.gather(*(cluster.resume(node) for node in nodes))
        self._paused.clear()
        if self._hold.links:
            await asyncio.sleep(environment.random.uniform(*_HEAD_START_SECONDS))
            await self._hold.release(environment)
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


async def _pause_unless_ended(cluster: Cluster, node: str) -> None:
    """Pause a node. Another fault, or a crash, may have ended it since it was chosen."""
    try:
        await cluster.pause(node)
    except InjectionError:
        if cluster.is_process_running(node):
            raise


def _parse_target(value: Any) -> tuple[Any, bool]:
    """Parse the value of `start-pause` into (target, whether to hold back messages to the target).

    For example, "held-leader" gives ("leader", True), and "leader" gives ("leader", False). In a replay,
    `value` is a dict, which is returned as the target.
    """
    if isinstance(value, Mapping):
        return value, bool(value.get("held"))
    return (value.removeprefix(HELD), True) if value in HELD_TARGETS else (value, False)


def build_pause_package(
    nodes: int, timing: FaultTiming, random: Random, capabilities: frozenset[str]
) -> Package:
    """Return the nemesis and schedule for pauses."""
    # Holds are drawn only on request, so that seeds keep their meaning in every world.
    offered = [
        *list_targets_for_kill_or_pause(nodes, capabilities),
        *(HELD_TARGETS if timing.targets else ()),
    ]
    is_holding = not set(timing.targets).isdisjoint(HELD_TARGETS)
    return build_package_of_kind(
        name="pause",
        capabilities=frozenset({"pause", "message order"} if is_holding else {"pause"}),
        nemesis=PauseNemesis(),
        generator=schedule_fault_sequence("pause", nodes, timing, random)
        if is_fault_sequence_selected(timing)
        else schedule_faults("pause", offered, timing, random),
        colour="#e69f00",
    )


# The name in earlier releases.
pause = build_pause_package
