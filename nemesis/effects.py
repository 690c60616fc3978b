"""Changes the set of active faults, and applies the difference to the world (`harness.active_faults`).

Every nemesis cuts and shapes links, pauses and restarts nodes, and sets clocks, disks and limits through this
module. So no heal undoes another fault's work.

Each packet suffers all overlapping network faults, but if two differ in `protocol`, only the later applies. A
disk has the worst of its conditions, in the order slow, stalled, full, read-only, failing.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

from splitbrain.harness.active_faults import Effect, combine_effects, pause_unless_ended
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.operations import parse_fault_name
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import NO_LIMITS, NO_SKEW, ORDINARY, InjectionError, Link, SetupError, Shape
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts


def identify(operation: Operation) -> FaultId:
    """Return the identity that a start gives its fault, or that a stop names."""
    return FaultId(parse_fault_name(operation.f), operation.key)


async def add_effect(environment: Environment, fault: FaultId, effect: Effect) -> None:
    """Add to what a fault does to nodes. The caller itself ends the processes of `effect.down`."""
    own = environment.active.get_effect(fault)
    environment.active.effects[fault] = replace(
        own,
        down=own.down | effect.down,
        paused=own.paused | effect.paused,
        clocks={**own.clocks, **effect.clocks},
        disks={**own.disks, **effect.disks},
        limits={**own.limits, **effect.limits},
    )
    await _apply_to_machines(environment, effect)
    cluster = environment.cluster
    # A node that is stopping gracefully has to finish that.
    victims = [
        node for node in _list_running(environment, effect.paused) if not environment.active.keeps_down(node)
    ]
    await asyncio.gather(*(pause_unless_ended(cluster, node) for node in victims))


async def set_cut(environment: Environment, fault: FaultId, cut: Collection[Link]) -> None:
    """Replace the links that a fault cuts."""
    async with environment.active.links_lock:
        environment.active.effects[fault] = replace(environment.active.get_effect(fault), cut=frozenset(cut))
        await environment.cluster.cut(environment.active.state.cut)


async def set_shapes(environment: Environment, fault: FaultId, shapes: Mapping[Link, Shape]) -> None:
    """Replace the loss, delay and other impairments that a fault gives to links."""
    async with environment.active.links_lock:
        environment.active.effects[fault] = replace(environment.active.get_effect(fault), shapes=shapes)
        await _apply_shapes(environment)


async def heal(environment: Environment, stop: FaultId) -> Effect:
    """End the faults that a stop names, and return what they did. The caller restarts the nodes."""
    active = environment.active
    ended = {fault: active.effects[fault] for fault in active.list_healed_by(stop)}
    undone = combine_effects(ended.values())
    try:
        if undone.cut or undone.shapes:
            await _heal_links(environment, ended, undone)
        _remove(environment, ended)
        await _apply_to_machines(environment, undone)
        await _resume(environment, undone.paused - active.state.paused)
    except BaseException:
        active.effects.update(ended)  # the final heal tries again
        raise
    return undone


async def _heal_links(environment: Environment, faults: Collection[FaultId], undone: Effect) -> None:
    async with AsyncExitStack() as locked:
        await locked.enter_async_context(environment.active.links_lock)
        _remove(environment, faults)
        state = environment.active.state
        is_last = not (state.cut if undone.cut else state.shapes)
        if is_last and isinstance(environment.cluster, ClusterWithSlowRestarts):
            # Such a heal waits for the nodes that failed their probes, which must hold up no other fault.
            await locked.aclose()
        if undone.cut:
            await environment.cluster.cut(state.cut)
        if undone.shapes:
            await _apply_shapes(environment)


def _remove(environment: Environment, faults: Collection[FaultId]) -> None:
    for fault in faults:
        environment.active.effects.pop(fault, None)


async def _apply_shapes(environment: Environment) -> None:
    shapes = environment.options.compute_wan_latencies()
    for link, shape in environment.active.state.shapes.items():
        shapes[link] = replace(shape, latency_ms=shape.latency_ms + shapes.get(link, ORDINARY).latency_ms)
    await environment.cluster.shape(shapes)


async def _apply_to_machines(environment: Environment, changed: Effect) -> None:
    """Give the clocks, disks and limits that `changed` names the state that the active faults demand."""
    cluster, active = environment.cluster, environment.active
    for node in changed.clocks:
        timed = active.state.clocks.get(node)
        skew = NO_SKEW if timed is None else timed.skew
        if timed is not None and timed is not changed.clocks[node]:
            # The world counts a drift from now on, so the offset takes over what an older fault has gained.
            skew = replace(skew, offset=timed.compute_offset(asyncio.get_running_loop().time()))
        await cluster.set_clock(node, skew)
    for node in changed.disks:
        await cluster.set_disk_condition(node, active.state.disks.get(node, "ordinary"))
    limits = active.state.limits if changed.limits else {}
    await asyncio.gather(
        *(cluster.apply_resource_limits(node, limits.get(node, NO_LIMITS)) for node in changed.limits)
    )


async def _resume(environment: Environment, nodes: Collection[str]) -> None:
    cluster = environment.cluster
    if isinstance(cluster, ClusterWithSlowRestarts):  # a process that replaces a paused one is paused too
        await asyncio.gather(*map(cluster.resume, nodes))
    await asyncio.gather(*map(environment.cluster.resume, _list_running(environment, nodes)))


def _list_running(environment: Environment, nodes: Collection[str]) -> list[str]:
    cluster = environment.cluster
    return [node for node in cluster.nodes if node in nodes and cluster.is_process_running(node)]


class Victims:
    """The nodes of the active faults whose effect only their own kind knows."""

    def __init__(self) -> None:
        self._nodes: dict[FaultId, set[str]] = {}

    def add(self, fault: FaultId, nodes: Sequence[str]) -> list[str]:
        """Record a start, and return those of its nodes that no other fault of its kind has hit."""
        self._nodes.setdefault(fault, set()).update(nodes)
        others = self._find_nodes_of_others(fault)
        return [node for node in nodes if node not in others]

    def remove(self, stop: FaultId) -> set[str]:
        """Record a stop, and return the nodes that no fault of its kind hits any more."""
        freed = {node for fault in [*filter(stop.heals, self._nodes)] for node in self._nodes.pop(fault)}
        return freed - self._find_nodes_of_others(stop)

    def _find_nodes_of_others(self, fault: FaultId) -> set[str]:
        others = (nodes for one, nodes in self._nodes.items() if one.kind == fault.kind and one != fault)
        return set[str]().union(*others)


class _OverdueStarts(set[str]):
    """The nodes that a heal could not start, because an operator's action had reserved them."""


async def restart_nodes(environment: Environment, nodes: Sequence[str] | None = None) -> Sequence[str]:
    """Start `nodes`, or by default all dead nodes, and return those that no other fault keeps down.

    Raises InjectionError if one fails to start.
    """
    cluster, active = environment.cluster, environment.active
    if nodes is None:
        nodes = [node for node in cluster.nodes if not cluster.is_process_running(node)]
    nodes = [*filter(environment.roster.is_present, nodes)]
    active.get_shared(_OverdueStarts).update(environment.taken.intersection(nodes))
    free = [node for node in nodes if node not in environment.taken and not active.keeps_down(node)]
    await asyncio.gather(*(_restart_node(environment, node) for node in free))
    return [node for node in free if not active.keeps_down(node)]


async def _restart_node(environment: Environment, node: str) -> None:
    try:
        await environment.start(node)
    except SetupError as error:
        state = environment.active.state
        if node not in state.down | state.paused:  # otherwise another fault has hit it meanwhile
            raise InjectionError(f"a node that was killed did not start again: {error}") from error


async def heal_and_restart(environment: Environment, stop: FaultId) -> Sequence[str]:
    """End faults that keep nodes down, and return the nodes that were started.

    Nodes that have crashed start too. A stop without a key starts every dead node that no fault insists on.
    """
    undone = await heal(environment, stop)
    if stop.key is None:
        return await restart_nodes(environment)
    cluster, last_exits = environment.cluster, {one.node: one for one in environment.cluster.exits}
    due = undone.down.union(node for node, one in last_exits.items() if not one.expected)
    due -= environment.active.state.down
    return await restart_nodes(
        environment, [node for node in cluster.nodes if node in due and not cluster.is_process_running(node)]
    )


@asynccontextmanager
async def reserve_nodes(environment: Environment, nodes: Collection[str]) -> AsyncIterator[None]:
    """Keep other faults from starting the nodes, and afterwards start those whose heal came meanwhile."""
    environment.taken.update(nodes)
    try:
        yield
    finally:
        environment.taken.difference_update(nodes)
    overdue = environment.active.get_shared(_OverdueStarts)
    if due := [node for node in nodes if node in overdue]:
        overdue.difference_update(due)
        await restart_nodes(environment, due)
