"""The nemesis and the targets of every simple kind of fault, such as `kill`, `power` and `terminate`.

A simple kind says only what to do to some nodes (`node_faults.find_action`). It takes the targets and the
sequences of `kill`. A graceful stop is part of a rolling deployment: a node that listened on the system's
port gets time to do so again, before the next one is stopped.

The kills, pauses and cuts that a kind declares join the active faults, so that no other fault's heal undoes
them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

from splitbrain.harness.active_faults import Effect, pause_unless_ended
from splitbrain.harness.faults.kinds import FaultId, FaultKind, FaultRecord
from splitbrain.harness.generator import Operation
from splitbrain.harness.support.waiting import wait_until
from splitbrain.harness.systems.addresses import explain_fixed_addresses
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.instants import VirtualTimeLoop
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.node_faults import find_action
from splitbrain.nemesis.offers import SEVERAL_DATACENTERS, NemesisOptions, Offer, TargetList
from splitbrain.nemesis.sequences import find_sequence

_RETURN_SECONDS = 20.0
"""The longest wait for a restarted node to listen. Another fault may keep it from starting up."""
_CONNECT_SECONDS, _POLL_SECONDS = 1.0, 0.05
_SPAWN_SECONDS = 3.0
"""The longest wait for a starting node's process. An adapter may first wait for another fault to end."""


class SimpleNemesis:
    """The nemesis of a simple kind. The value of its start is a target, such as "leader"."""

    def __init__(self, kind: FaultKind) -> None:
        self.fs = frozenset({kind.start_operation_name, kind.stop_operation_name})
        self._kind = kind
        self._listeners: list[str] = []
        """The victims of the last graceful stop that accepted connections before it."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        fault = effects.identify(operation)
        if operation.f == self._kind.stop_operation_name:
            return await self._stop(environment, fault)
        kind, loop = self._kind, asyncio.get_running_loop()
        began = loop.time()
        insists = kind.kills and fault.key is not None
        nodes, note = await targets.choose_nodes(
            environment, operation.value, environment.cluster.nodes if insists else ()
        )
        if kind.changes_addresses:  # a replay may name a node whose address has become fixed
            fixed = explain_fixed_addresses(environment.system, environment.options)
            nodes = [node for node in nodes if node not in fixed]
        if kind.needs_files:
            note |= await targets.describe_nodes_without_disk_writes(environment, nodes)
        if kind.is_graceful:
            await self._await_last_victims(environment, nodes)
            note["waited"] = round(loop.time() - began, 9)
            environment.plans.append((loop.time(), operation.f, {"nodes": nodes}))
        new = environment.active.get_shared(effects.Victims).add(fault, nodes)
        if kind.kills:
            await _await_spawns(environment, nodes)
            await effects.add_effect(environment, fault, Effect(down=frozenset(nodes)))
        inject = find_action(kind)
        assert inject is not None
        fields = _to_fields(await inject(environment, nodes if kind.kills or kind.cuts else new))
        if kind.pauses:
            await effects.add_effect(environment, fault, Effect(paused=frozenset(nodes)))
        if kind.cuts:
            if (cut := FaultRecord.decode(fields).cut) is None:
                example = '{"cut": [("n1", "n2")]}'
                raise InjectionError(
                    f"{kind.name} has `cuts`, so `inject` must return links, as in {example}"
                )
            if (recorded := FaultRecord.decode(operation.value).cut) is not None:  # a replay's may be shrunk
                cut = recorded
            await effects.set_cut(environment, fault, cut)
            fields["cut"] = sorted(cut)
        return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note, **fields}

    async def _stop(self, environment: Environment, stop: FaultId) -> dict[str, Any]:
        kind, active = self._kind, environment.active
        freed = active.get_shared(effects.Victims).remove(stop)
        nodes: Sequence[str] = [node for node in environment.cluster.nodes if node in freed]
        fields = _to_fields(await kind.heal(environment, nodes)) if kind.heal else {}
        if kind.cuts:
            fields["cut"] = []
        if kind.kills:
            nodes = await effects.heal_and_restart(environment, stop)
        elif kind.pauses or kind.cuts:
            await effects.heal(environment, stop)
        if kind.pauses:
            for node in sorted(freed & active.state.paused):  # `heal` may have resumed another fault's victim
                await pause_unless_ended(environment.cluster, node)
            nodes = [node for node in nodes if node not in active.state.paused]
        return {"nodes": nodes, **fields}

    async def _await_last_victims(self, environment: Environment, nodes: Sequence[str]) -> None:
        # Connections would shift the times of an exact replay.
        if not isinstance(asyncio.get_running_loop(), VirtualTimeLoop):
            await _await_listeners(environment, [node for node in self._listeners if node not in nodes])
            self._listeners = [node for node in nodes if await _is_listening(environment, node)]


def _to_fields(result: object) -> dict[str, Any]:
    """Return the history's fields for the result of `inject` or `heal`."""
    if isinstance(result, Mapping):
        return dict(result)
    return {} if result is None else {"told": result}


async def _await_spawns(environment: Environment, nodes: Sequence[str]) -> None:
    """Wait for the processes of the nodes that another fault is restarting, which would escape a kill."""
    cluster, loop = environment.cluster, asyncio.get_running_loop()
    if isinstance(loop, VirtualTimeLoop) or isinstance(cluster, ClusterWithSlowRestarts):
        return
    await wait_until(
        lambda: all(map(cluster.is_process_running, filter(environment.is_starting, nodes))),
        convert_real_to_loop_seconds(_SPAWN_SECONDS),
        _POLL_SECONDS,
    )


async def _await_listeners(environment: Environment, nodes: Sequence[str]) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(_RETURN_SECONDS):
            for node in nodes:
                while environment.cluster.is_process_running(node):
                    if await _is_listening(environment, node):
                        break
                    await asyncio.sleep(_POLL_SECONDS)


async def _is_listening(environment: Environment, node: str) -> bool:
    for port in [*environment.system.ports][:1]:
        with suppress(Refused, TimeoutError):
            async with asyncio.timeout(_CONNECT_SECONDS):
                (await open_stream(environment.cluster, node, port))[1].close()
                return True
    return False


def build_simple_offer(kind: FaultKind, options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets of a simple kind. With `kind` bound, this is a `Factory`."""
    needs = {*kind.needs}
    if kind.is_graceful and "stop" in options.capabilities:  # some worlds can stop a node, but cannot kill it
        needs = needs - {"kill"} | {"stop"}
    if kind.cuts:
        needs.add("cut")
    if kind.pauses:
        needs.add("pause")
    victims = list_targets_for_kill_or_pause(options.node_count, options.capabilities)
    offered = find_sequence(kind.name, options) or TargetList(
        kind.name, options.select(victims), on_new_leaders="restarts"
    )
    return build_offer(
        offered,
        capabilities=frozenset(needs),
        nemesis=SimpleNemesis(kind),
        colour=kind.colour,
        label=kind.noun if kind.name in kind.noun else "",  # the legend shows the name for --nemesis
    )


def list_targets_for_kill_or_pause(nodes: int, capabilities: frozenset[str]) -> list[str]:
    """Return the targets, such as "leader" and "minority", that a kill or pause can have in this cluster."""
    several = [targets.DATACENTER] if SEVERAL_DATACENTERS in capabilities else []
    return [*targets.filter_targets_by_cluster_size(nodes, *targets.PROCESS_TARGETS), *several]
