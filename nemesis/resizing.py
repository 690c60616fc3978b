"""The changes `add` and `remove` of `membership`, which change the size of the cluster for good.

Rules
-----
1. Nodes are added and removed one at a time, also while other faults are active.
2. A change that the system has not confirmed stays *undecided*. Each later operation of the fault goes on
   with it first, and no other node is added or removed meanwhile.
3. A removed node runs and gets requests until the fault's stop, which kills it.
4. A run that both adds and removes never draws a cluster that is smaller than its first one. One that only
   removes keeps three nodes, or one less than it began with.

The adapter implements the steps (`harness.systems.Resizable`), and `harness.roster` has the result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from itertools import cycle
from random import Random
from typing import Any

from splitbrain.harness.faults.kinds.operators import ADD, REMOVE
from splitbrain.harness.generator import Operation
from splitbrain.harness.spares import SPARES
from splitbrain.harness.systems import Resizable
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment
from splitbrain.nemesis import effects, targets

_CHANGE_SECONDS = 35.0
"""How long one operation tries, unless the system may need longer to recover."""
_SECONDS_WITHOUT_MAJORITY = 8.0
"""The same while other faults leave no majority, and so prevent the change for as long as they last."""
_RETRY_SECONDS = 0.25
_RESTART_SECONDS = 5.0
"""How long an undecided node stays down after its own exit. The others may need its vote for the change."""
_USUAL_SIZE_MIN = 3


class Resizer:
    """Performs the changes of one entry of a plan."""

    def __init__(self, first_size: int, *, alternates: bool) -> None:
        """With `alternates`, the entry both adds and removes, and a change may concern several nodes."""
        self._alternates = alternates
        self._size_min = first_size if alternates else max(1, min(_USUAL_SIZE_MIN, first_size - 1))
        self._drawn: set[str] = set()

    async def start(self, environment: Environment, operation: Operation, change: str) -> dict[str, Any]:
        """Add or remove the nodes of a start, and return its completion."""
        loop, roster, given = asyncio.get_running_loop(), environment.roster, operation.value
        begun = loop.time()
        note: dict[str, Any] = {}
        if isinstance(given, Mapping):
            target, wanted = targets.get_target_name(given), [*given["nodes"]]
        else:
            target = f"{change} {given[0]}"
            wanted, note = await self._choose_nodes(environment, given[0], change)
        chosen = loop.time()
        environment.plans.append((chosen, operation.f, {"change": change, "nodes": wanted}))
        nodes = []
        obstacle = await _decide(environment, chosen)
        for node in wanted:
            if obstacle or (obstacle := _explain_impossible(environment, node, change)):
                break
            nodes.append(node)
            roster.set_standing(node, "announced" if change == ADD else "leaving")
            obstacle = await _decide(environment, chosen)
        note |= {"note": obstacle} if obstacle else {}
        fields = {"target": target, "change": change, "nodes": nodes, "waited": round(chosen - begun, 9)}
        return fields | note | _describe_members(environment)

    async def _choose_nodes(
        self, environment: Environment, target: str, change: str
    ) -> tuple[list[str], dict[str, Any]]:
        """Return the nodes to add or remove, and extra fields to record in the history."""
        roster, random = environment.roster, environment.random
        if environment.victims is not None:
            named = [*environment.victims]
            # In an entry with both changes, the members that it names are for its removals.
            is_for_removals = self._alternates and all(map(roster.is_present, named))
            if change == REMOVE or not is_for_removals:
                return named, {}
        elif target in environment.cluster.nodes:
            return [target], {}
        count = self._draw_count(change, random)
        if change == ADD:
            # A node that has never been a member comes first.
            absent = sorted(roster.list_nodes("absent"), key=lambda node: _has_run(environment, node))
            return absent[:count], {} if absent else {"note": "no spare node was left"}
        members = roster.list_nodes("member")
        count = min(count, len(members) - self._size_min)
        if count < 1:
            return [], {"note": f"the cluster must keep {self._size_min} of its nodes"}
        nodes, note = await targets.choose_nodes(environment, target)
        first = [node for node in nodes if node in members]
        others = [node for node in members if node not in first]
        return first + random.sample(others, count - len(first)), note

    def _draw_count(self, change: str, random: Random) -> int:
        """Return how many nodes to change. The first two changes go to the largest size and back."""
        if not self._alternates:
            return 1
        if change not in self._drawn:
            self._drawn.add(change)
            return SPARES
        return random.randint(1, SPARES)


def _has_run(environment: Environment, node: str) -> bool:
    return any(one.node == node for one in environment.cluster.exits)


def _explain_impossible(environment: Environment, node: str, change: str) -> str:
    roster = environment.roster
    standing = roster.get_standing(node)
    if change == ADD:
        spares = ", ".join(roster.list_nodes("absent")) or "none"
        return "" if standing == "absent" else f"{node} is not a spare node (spare: {spares})"
    if standing != "member":
        return f"{node} is not a member"
    return "" if len(roster.list_nodes("member")) > 1 else f"{node} is the last member"


async def finish_changes(environment: Environment) -> dict[str, Any]:
    """Go on with an undecided change, and kill the removed nodes. Return the fields of the stop."""
    roster = environment.roster
    if not roster.list_nodes("member"):  # the run has no spare nodes
        return {}
    obstacle = await _decide(environment, asyncio.get_running_loop().time())
    roster.dismiss_guests()
    for node in roster.list_nodes("removed"):
        await environment.cluster.kill(node)
        roster.set_standing(node, "absent")
    return ({"note": obstacle} if obstacle else {}) | _describe_members(environment)


def _describe_members(environment: Environment) -> dict[str, Any]:
    roster = environment.roster
    undecided = roster.list_undecided()
    return {"members": roster.list_nodes("member")} | ({"undecided": undecided} if undecided else {})


async def _decide(environment: Environment, begun: float) -> str:
    """Go on with the undecided change, in an operation that began at the event loop's time `begun`.

    Return why the change is still undecided, or "" if none is.
    """
    loop, roster = asyncio.get_running_loop(), environment.roster
    last_run = loop.time()
    while undecided := roster.list_undecided():
        [node] = undecided
        # A node that restarts just as its removal is confirmed could join again by itself.
        reserved = [node] if roster.get_standing(node) == "leaving" else []
        async with effects.reserve_nodes(environment, reserved):
            try:
                await _take_step(environment, node)
                continue
            except (Refused, Indeterminate, OSError) as error:
                why = str(error) or "no answer in time"
        if loop.time() - begun >= _compute_patience_seconds(environment):
            verb = "removed" if roster.get_standing(node) == "leaving" else "added"
            return f"{node} may or may not have been {verb}: {why}"
        if environment.cluster.is_process_running(node):
            last_run = loop.time()
        elif loop.time() - last_run >= _RESTART_SECONDS:
            await effects.restart_nodes(environment, [node])
        await asyncio.sleep(_RETRY_SECONDS)
    return ""


def _compute_patience_seconds(environment: Environment) -> float:
    state, members = environment.active.state, environment.roster.list_nodes("member")
    running = [node for node in members if node not in state.down and node not in state.paused]
    for node in running:
        reached = [other for other in running if state.cut.isdisjoint([(node, other), (other, node)])]
        if 2 * len(reached) > len(members):
            return max(_CHANGE_SECONDS, environment.system.get_max_recovery_seconds(environment.options))
    return _SECONDS_WITHOUT_MAJORITY


async def _take_step(environment: Environment, node: str) -> None:
    """Bring an undecided node to its next standing. Raises as the adapter does."""
    cluster, roster, system = environment.cluster, environment.roster, environment.system
    assert isinstance(system, Resizable)
    options = roster.select_present(environment.options_for(node), node)
    match roster.get_standing(node):
        case "announced":
            await system.announce_node(cluster, options, node)
            roster.set_standing(node, "joining")
            await effects.restart_nodes(environment, [node])
        case "joining":
            await system.admit_node(cluster, options, node)
            roster.set_standing(node, "member")
        case _:
            if environment.is_starting(node):
                raise Refused(f"{node} is restarting")
            await system.remove_node(cluster, options, node)
            roster.set_standing(node, "removed")


def list_specifications(words: Sequence[str], nodes: Sequence[str]) -> list[list[str]]:
    """Return the [target, change] of each change among the `words` of a fault. Each `add` has a `remove`."""
    named = [word for word in words if word in ("one", "leader", *nodes)]
    removals = [[target, REMOVE] for target in named or ("leader", "one")] if REMOVE in words else []
    if ADD not in words:
        return removals
    if removals:
        return removals + [["one", ADD]] * len(removals)
    return [[target, ADD] for target in named if target in nodes] or [["one", ADD]]


def alternate(changes: Sequence[Any]) -> list[Any]:
    """Return the drawn changes with their additions and removals in turn, beginning with an addition."""
    removals = [change for change in changes if change[1] == REMOVE] or [["leader", REMOVE]]
    in_turn = cycle(change for removal in removals for change in (["one", ADD], removal))
    return [next(in_turn) if change[1] in (ADD, REMOVE) else change for change in changes]
