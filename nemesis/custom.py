"""Faults of your own: `--nemesis=module:Class`.

    from splitbrain import Nemesis

    class FillDisk(Nemesis):
        targets = ("one", "minority")

        async def start(self, cluster, nodes):
            for node in nodes:
                await cluster.run(node, ["fallocate", "-l", "1G", "ballast"])

        async def stop(self, cluster, nodes):
            for node in nodes:
                await cluster.run(node, ["rm", "-f", "ballast"])

The history has it as `start-fill-disk` and `stop-fill-disk`, and says whom it hit. As nobody else knows what
it does, checkers draw no conclusions from what happens meanwhile.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from random import Random
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.harness.worlds import Cluster
from splitbrain.nemesis import targets as nodes_of
from splitbrain.nemesis.factory import Factory, NemesisError
from splitbrain.nemesis.schedule import Timing, faults


class Nemesis(ABC):
    """One kind of fault. Belongs to one run."""

    targets: Sequence[str] = nodes_of.PROCESS_TARGETS
    """Whom it hits, each in turn: leader, one, minority, majority, all."""
    needs: frozenset[str] = frozenset()
    """What the world must be able to do (`splitbrain.harness.worlds.CAPABILITIES`)."""

    @abstractmethod
    async def start(self, cluster: Cluster, nodes: Sequence[str]) -> object:
        """Do it to these nodes, which run. What is returned is told by the history, if it is JSON."""

    @abstractmethod
    async def stop(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        """Undo it on these nodes, all that it was done to; some may not run. Called once more at the end."""


class _Adapted:
    """What the harness calls."""

    def __init__(self, own: Nemesis, name: str) -> None:
        self.fs = frozenset({f"start-{name}", f"stop-{name}"})
        self._own = own
        self._hit: dict[str, None] = {}

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f.startswith("stop-"):
            nodes = [node for node in cluster.nodes if node in self._hit]
            await self._own.stop(cluster, nodes)
            self._hit.clear()
            return {"nodes": nodes}
        nodes, note = await nodes_of.processes(environment, operation.value)
        self._hit.update(dict.fromkeys(nodes))
        told = await self._own.start(cluster, nodes)
        said = {} if told is None else {"told": told}
        return {"target": nodes_of.name(operation.value), "nodes": nodes, **note, **said}


class _Told(Nemesis):
    """Stands for a stranger's, where a run is only judged."""

    async def start(self, cluster: Cluster, nodes: Sequence[str]) -> object:
        raise NotImplementedError

    async def stop(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        raise NotImplementedError


def factory(name: str, told: bool) -> Factory:
    """Of the class that is named so, which is not imported if it is `told`. Raises NemesisError."""
    try:
        own: Nemesis = _Told() if told else registry.find("nemesis", name, {}, Nemesis)
    except registry.UnknownName as error:
        raise NemesisError(str(error)) from error
    kind = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", name.rpartition(":")[2]).lower()
    if kind in KINDS:  # or checkers would take it for the built-in fault
        kind = f"own-{kind}"

    def package(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
        return Package(
            name=kind,
            capabilities=own.needs,
            nemesis=_Adapted(own, kind),
            generator=faults(kind, list(own.targets), timing, random),
            final_generator=Operation(f"stop-{kind}"),
            marks=(Mark(kind, frozenset({f"start-{kind}"}), frozenset({f"stop-{kind}"}), "#525252"),),
        )

    return package
