"""`pause`: the processes of nodes are stopped with SIGSTOP, and resumed later.

With the targets `held-leader` and `held-one`, the messages to the node are held too, and reach it in a random
order after it has resumed (`nemesis.messages`). After a plain pause, it reads them all at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

from splitbrain.harness.active_faults import Effect
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.messages import LinkMessageHolder
from splitbrain.nemesis.offers import LEADER, NemesisOptions, Offer, TargetList
from splitbrain.nemesis.sequences import (
    LATEST,
    SUCCESSOR,
    find_sequence,
)
from splitbrain.nemesis.simple import list_targets_for_kill_or_pause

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

    `start-pause` pauses the target that its value names, such as "leader". `stop-pause` resumes the
    nodes that no other fault keeps paused.
    """

    fs = frozenset({"start-pause", "stop-pause"})

    def __init__(self) -> None:
        self._latest: list[str] = []

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        fault = effects.identify(operation)
        if operation.f == "stop-pause":
            return {"nodes": await _stop_pauses(environment, fault)}
        cluster, holds = environment.cluster, environment.active.get_shared(_Holds)
        target, is_held = _parse_target(operation.value)
        nodes, note = await self._choose_nodes(environment, fault, target)

        def list_remaining() -> list[str]:
            down = _list_awaited_nodes(environment, fault)
            return [node for node in nodes if cluster.is_process_running(node) or node in down]

        if (is_held and nodes) or fault in holds:  # a hold lasts until the stop
            links = [(sender, node) for node in nodes for sender in cluster.nodes if sender != node]
            await holds.setdefault(fault, LinkMessageHolder(fault)).start(environment, links)
            share = environment.random.uniform(0, environment.random.choice(_UNANSWERED_SHARES))
            await asyncio.sleep(share * environment.system.get_fault_duration_seconds(environment.options))
            nodes, note = list_remaining(), {**note, "held": True}
        await effects.add_effect(environment, fault, Effect(paused=frozenset(nodes)))
        # A pause ends a held system call, which may kill.
        return {"target": targets.get_target_name(operation.value), "nodes": list_remaining(), **note}

    async def _choose_nodes(
        self, environment: Environment, fault: FaultId, target: Any
    ) -> tuple[list[str], dict[str, Any]]:
        down = _list_awaited_nodes(environment, fault)
        if target == LATEST:
            return await targets.choose_nodes(environment, {"nodes": self._latest}, down)
        self._latest, note = await targets.choose_nodes(
            environment, LEADER if target == SUCCESSOR else target, down
        )
        if target != SUCCESSOR:
            return self._latest, note
        # This start takes the place of the last one, so it has to name that one's nodes too.
        both = [*environment.active.get_effect(fault).paused, *self._latest]
        nodes, _ = await targets.choose_nodes(environment, {"nodes": both}, down)
        return nodes, note


class _Holds(dict[FaultId, LinkMessageHolder]):
    """The held messages of a run's pauses."""


def _list_awaited_nodes(environment: Environment, fault: FaultId) -> frozenset[str]:
    """Return the nodes that the pause can hit although they are down, because it will await their start."""
    return frozenset() if fault.key is None else environment.active.state.down


async def _stop_pauses(environment: Environment, stop: FaultId) -> list[str]:
    """Heal the pauses that `stop` names, and return the resumed nodes."""
    cluster, holds = environment.cluster, environment.active.get_shared(_Holds)
    freed = (await effects.heal(environment, stop)).paused - environment.active.state.paused
    # A node that was killed meanwhile is restarted by the nemesis that killed it.
    nodes = [node for node in cluster.nodes if node in freed and cluster.is_process_running(node)]
    for fault in [*filter(stop.heals, holds)]:
        await asyncio.sleep(environment.random.uniform(*_HEAD_START_SECONDS))
        await holds[fault].release(environment)
        del holds[fault]
    return nodes


def _parse_target(value: Any) -> tuple[Any, bool]:
    """Parse the value of `start-pause` into (target, whether to hold back messages to the target).

    For example, "held-leader" gives ("leader", True), and "leader" gives ("leader", False). In a replay,
    `value` is a dict, which is returned as the target.
    """
    if isinstance(value, Mapping):
        return value, bool(value.get("held"))
    return (value.removeprefix(HELD), True) if value in HELD_TARGETS else (value, False)


def build_pause_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for pauses."""
    # Holds are drawn only on request, so that seeds keep their meaning in every world.
    offered = [
        *list_targets_for_kill_or_pause(options.node_count, options.capabilities),
        *(HELD_TARGETS if options.words else ()),
    ]
    is_holding = not set(options.words).isdisjoint(HELD_TARGETS)
    return build_offer(
        find_sequence("pause", options) or TargetList("pause", options.select(offered)),
        capabilities=frozenset({"pause", "message order"} if is_holding else {"pause"}),
        nemesis=PauseNemesis(),
        colour="#e69f00",
    )
