"""Disks that are slow (`disk`), and those that fill up, fail or rot (`broken-disk`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.nemesis import targets
from splitbrain.nemesis.grudges import majority
from splitbrain.nemesis.kill import start_again
from splitbrain.nemesis.schedule import Timing, faults

CONDITIONS = ("full", "failing", "rotten", "misdirected", "read-only")
"""Of a broken one."""
_FOR_GOOD = ("rotten", "misdirected")
"""No heal takes these away."""


class Disk:
    """The nemesis: `start-disk` with [target, condition] as its value; `stop-disk` makes all ordinary, and
    starts again who ended because of it.

    `condition`: a `harness.worlds.DiskCondition`, or once and for ever "rotten" (a bit of the log changes) or
    "misdirected" (one of its sectors is found in another's place). Whose log that is is killed in the end and
    starts again, too: a process that runs may never read what it has written.

    Belongs to one run: it remembers whose disks were so.
    """

    fs = frozenset({"start-disk", "stop-disk"})

    def __init__(self) -> None:
        self._harmed: set[str] = set()
        self._damaged: set[str] = set()
        """Who has not read it yet, as far as anybody knows."""
        self._spoilt: set[str] = set()
        """Whose log was ever damaged."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f == "stop-disk":
            for node in self._harmed:  # what has rotted stays so
                await cluster.set_disk(node, "ordinary")
            hit = (self._harmed | self._damaged) - environment.taken
            ended = []
            for node in cluster.nodes:
                if node in hit & self._damaged:
                    await cluster.kill(node)
                if node in hit and not cluster.running(node):
                    ended.append(node)
            self._harmed.clear()
            self._damaged.clear()
            return {"nodes": await start_again(environment, ended)}
        given = operation.value
        target, condition = (given, given["condition"]) if isinstance(given, Mapping) else given
        nodes, note = await targets.processes(environment, target)
        if condition in _FOR_GOOD:
            if not isinstance(given, Mapping):
                nodes = self._but_no_majority(environment, nodes)
            damage = cluster.rot if condition == "rotten" else cluster.misdirect
            files = environment.system.files("log")
            note["damaged"] = {node: await damage(node, "log", files) for node in nodes}
            self._damaged.update(node for node, what in note["damaged"].items() if what is not None)
            self._spoilt |= self._damaged
        else:
            note |= await targets.unwritten(environment, nodes)
            self._harmed.update(nodes)
            for node in nodes:
                await cluster.set_disk(node, condition)
        return {"target": targets.name(target), "nodes": nodes, "condition": condition, **note}

    def _but_no_majority(self, environment: Environment, nodes: Sequence[str]) -> list[str]:
        """Those whose logs may be damaged: in a whole run no majority's, or one of two.

        Who finds damage may refuse to start ever again. After two faults that hit others each time nobody
        would be left to be asked, and the run would show nothing.
        """
        spoilt = set(self._spoilt)
        for node in nodes:
            where = environment.options.home(node)
            servers = where.nodes[: where.servers]
            room = max(1, len(servers) - majority(len(servers)))
            if node not in servers or len(spoilt.intersection(servers) | {node}) <= room:
                spoilt.add(node)
        return [node for node in nodes if node in spoilt]


def broken_disk(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
    """Disks that fill up, fail, take no more writes, lose bits and misplace sectors.

    An agent may refuse to go on, but must not go on wrongly. A full disk has lost nothing: any number may be.
    """
    conditions = [one for one in CONDITIONS if one in timing.targets] or CONDITIONS
    possible = [condition for condition in conditions if f"{condition} disk" in able] or conditions[:1]
    specifications = [
        [target, condition]
        for condition in possible
        for target in targets.kinds(
            nodes, "one", "minority", *(("majority", "all") if condition == "full" else ())
        )
    ]
    return replace(
        disk(nodes, replace(timing, targets=()), random, able),
        name="broken-disk",
        capabilities=frozenset(f"{condition} disk" for condition in possible),
        wants=frozenset(f"{condition} disk" for condition in conditions),
        generator=faults("disk", specifications, timing, random),
    )


def disk(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
    """Slow disks."""
    return Package(
        name="disk",
        capabilities=frozenset({"slow disk"}),
        nemesis=Disk(),
        generator=faults("disk", [["one", "slow"], ["majority", "slow"], ["all", "slow"]], timing, random),
        final_generator=Operation("stop-disk"),
        marks=(Mark("disk", frozenset({"start-disk"}), frozenset({"stop-disk"}), "#666666"),),
    )
