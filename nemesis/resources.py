"""`processor`, `memory` and `descriptors`: limit the resources of a node's processes.

A limit that is never reached has no effect, and the kernel does not count its refusals. So a node counts as
having hit a limit of memory or descriptors only if it exited, logged the shortage, or did not accept the
connections of `accept_probe`. That probe is needed because clients reuse their open connections.
"""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from splitbrain.harness.active_faults import Effect
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.kinds.limits import PROCESSOR_SHARE, SPARE_MEMORY_MB
from splitbrain.harness.generator import Operation
from splitbrain.harness.records import node_files
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster, ResourceLimits, SetupError
from splitbrain.harness.worlds.node import accept_probe
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.nemesis.factory import Factory, build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList

KINDS: Mapping[str, tuple[ResourceLimits, str]] = {
    "processor": (ResourceLimits(processor=PROCESSOR_SHARE), "#c51b7d"),
    "memory": (ResourceLimits(memory_mb=SPARE_MEMORY_MB), "#4d9221"),
    "descriptors": (ResourceLimits(descriptors=0), "#b35806"),
}
"""The limit of each fault, and the colour of its mark in the report."""

_SHORTAGE_MESSAGE = re.compile(
    rb"too many open files|cannot allocate|out of memory|outofmemory|memoryerror|bad_alloc",
    re.IGNORECASE,
)
"""The messages for a shortage in the C library, and in C++, Go, Java and Python."""


@dataclass(slots=True)
class _Shortage:
    log_sizes: dict[str, int] = field(default_factory=dict)
    """The size of each limited node's log when its limit began."""
    closed: set[str] = field(default_factory=set)
    """The nodes that did not accept connections."""


class _Shortages(dict[FaultId, _Shortage]):
    """The active limits of a run."""


class ResourceLimitNemesis:
    """The nemesis that limits one resource of nodes: processor time, memory or file descriptors.

    Its stop operation lifts the limit, and restarts the nodes that exited meanwhile.
    """

    def __init__(self, name: str, limits: ResourceLimits) -> None:
        self.fs = frozenset({f"start-{name}", f"stop-{name}"})
        self._limits = limits

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster, fault = environment.cluster, effects.identify(operation)
        shortages = environment.active.get_shared(_Shortages)
        if operation.f.startswith("start-"):
            own = shortages.setdefault(fault, _Shortage())
            nodes, note = await targets.choose_nodes(environment, operation.value)
            for node in nodes:
                own.log_sizes.setdefault(node, cluster.get_log_path(node).stat().st_size)
            await effects.add_effect(environment, fault, Effect(limits=dict.fromkeys(nodes, self._limits)))
            if self._limits.descriptors is not None:
                closed = await asyncio.gather(*(_is_refusing_connections(cluster, node) for node in nodes))
                own.closed.update(node for node, is_closed in zip(nodes, closed, strict=True) if is_closed)
            return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note}
        healed = [shortages.pop(one) for one in [*filter(fault.heals, shortages)]]
        sizes = {node: size for one in reversed(healed) for node, size in one.log_sizes.items()}
        hit = {node: sizes[node] for node in cluster.nodes if node in sizes}
        await effects.heal(environment, fault)
        # A killed node is restarted by the nemesis that killed it.
        ends = {exit_.node: exit_ for exit_ in cluster.exits}
        ended = [node for node in hit if not cluster.is_process_running(node) and not ends[node].expected]
        known = {*ended}.union(*(one.closed for one in healed))
        lacked = [
            node
            for node in hit
            if node in known or _has_logged_resource_shortage(cluster.get_log_path(node), hit[node])
        ]
        fields = {"lacked": lacked} if self._limits.processor == 1.0 else {}
        return {"nodes": await restart_nodes(environment, ended), **fields}


async def _is_refusing_connections(cluster: Cluster, node: str) -> bool:
    """Return whether the node fails to accept connections. Return False if the probe cannot run."""
    try:
        done = await cluster.run(
            node, [*cluster.get_python_command(node), "-S", "-c", inspect.getsource(accept_probe)]
        )
    except (SetupError, TimeoutError):
        return False
    return bool(done.stdout)


def _has_logged_resource_shortage(log: Path, since: int) -> bool:
    """Return whether the log mentions running out of memory or file descriptors after the byte offset
    `since`."""
    with log.open("rb") as file:
        file.seek(node_files.find_resume_offset(log, since))
        return _SHORTAGE_MESSAGE.search(file.read()) is not None


def _make_factory(name: str) -> Factory:
    limits, colour = KINDS[name]

    def build(options: NemesisOptions, random: Random) -> Offer:
        victims = targets.filter_targets_by_cluster_size(options.node_count, "leader", "one", "minority")
        return build_offer(
            TargetList(name, options.select(victims)),
            capabilities=limits.required_capabilities,
            nemesis=ResourceLimitNemesis(name, limits),
            colour=colour,
        )

    return build


processor, memory, descriptors = map(_make_factory, KINDS)
