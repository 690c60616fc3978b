"""Build nemesis packages, and run them on an in-memory cluster that records their actions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from random import Random
from typing import Any

from splitbrain import nemesis
from splitbrain.harness import generator as gen
from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.faults.operations import parse_fault_name
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.plan_text import parse_place
from splitbrain.harness.history import Op
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.memory.adapter import Memory as MemorySystem
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import CAPABILITIES, Link, Shape
from splitbrain.harness.worlds.memory import MemoryCluster
from splitbrain.nemesis import moments
from splitbrain.nemesis.aiming import AimedFault, RecentEvents
from tests.support.simulated_systems import filter_invocations, simulate_successes

ALL = frozenset(CAPABILITIES) - SYSCALL_CAPABILITIES
"""The capabilities that clusters without real processes can stand in for."""
NODES = ("n1", "n2", "n3", "n4", "n5")


def package(names: str, capabilities: frozenset[str] = ALL, nodes: int = 5, seconds: float = 15.0) -> Package:
    return nemesis.build_package(
        names, capabilities=capabilities, nodes=nodes, timing=nemesis.FaultTiming(seconds), seed=1
    )


async def start_at_moment(injector, moment, environment, operation):
    """Wait for the moment, as a plan's trigger does, and start the operation's fault then."""
    kind, trigger = parse_fault_name(operation.f), moments.build_trigger(parse_place(moment), False, ())
    aimed = AimedFault(PlannedFault(kind, trigger=trigger), injector, kind)
    if aimed.fault.awaited:
        await aimed.watch(environment, RecentEvents(), None)
    return await aimed.start(environment, operation)


class Watched(MemoryCluster):
    """A cluster that remembers what was done to it, and in which traps can be set."""

    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        super().__init__(nodes, directory)
        self.cuts: list[frozenset[Link]] = []
        self.traps: dict[str, Callable[[], None] | None] = {}
        self.shapes: Mapping[Link, Shape] = {}
        self.shaped: list[Mapping[Link, Shape]] = []
        self.shaped_often = asyncio.Event()

    async def set_crash_point(
        self, node: str, step: Any, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        self.traps[node] = sprung

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        self.shapes = links
        self.shaped.append(links)
        if len(self.shaped) == 4:
            self.shaped_often.set()

    async def reset_tcp_connections(self, links: Any) -> int:
        return len(set(links))

    async def cut(self, links: Any) -> None:
        self.cuts.append(frozenset(links))
        await super().cut(self.cuts[-1])


def on_cluster(
    directory: Path,
    work: Callable[[Watched, Environment], Coroutine[Any, Any, None]],
    options: Options = Options(nodes=NODES, servers=5),  # noqa: B008
) -> None:
    """Do something with a running cluster."""

    async def main() -> None:
        cluster, system = Watched(options.nodes, directory), MemorySystem()
        for node in options.nodes:
            await system.start(cluster, options, node)
        await work(cluster, Environment(cluster, system, options, Random(1)))

    asyncio.run(main())


def starts(made: Package) -> list[Op]:
    """The orders by which a package's faults begin."""
    events = filter_invocations(simulate_successes(gen.nemesis(made.generator)))
    return [event for event in events if event.f.startswith("start-")]
