"""Crash points: the power goes exactly when a kind of record is written and not safe, or safe and unknown, or
known and what waited for it just sent.

Chance hits such moments once in thousands of runs; a trap hits them every time. A node that fell into one
boots again a moment later, while what it did or forgot still matters to the others, and traps stay set for a
while. Setting traps for votes also kills the leader, since nobody votes without a reason; it may stay away
for longer than the election takes. And whoever is elected while voters fall may be killed before they are
back, so that their disks alone know of the vote.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

from splitbrain.harness.errors import raised
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import who_leads
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.nemesis import targets
from splitbrain.nemesis.kill import start_again
from splitbrain.nemesis.schedule import Timing, faults

RECORDS = ("vote", "term", "entries", "snapshot")
STEPS = ("written", "synced", "sent")

VOTERS, WRITERS = "voters", "writers"
"""Targets where nobody can tell one record from another. Voters: half of those whom the next leader asks; it
would itself fall with its own vote, before it asks. Writers: the leader and half of the others, as they write
the same entry. Whoever knows better dies before they are back."""

BOOT_SECONDS = (0.02, 0.6)
"""How long a node that fell into a trap is away: less than an election takes, or a little more."""

ABSENCE_SECONDS = (1.5, 4.0)
"""How long a leader is away that is to miss the election of its successor."""


class CrashPoint:
    """The nemesis: `start-crash-point` with [target, step, record] as its value, and `stop-crash-point`.

    Belongs to one run: it remembers the traps that are set.
    """

    fs = frozenset({"start-crash-point", "stop-crash-point"})

    def __init__(self) -> None:
        self._boots: dict[asyncio.Task[None], bool] = {}
        """Of nodes that are away; whether they are being started already."""
        self._fell: set[str] = set()
        """Into the traps that are set."""
        self._failed: str | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-crash-point":
            return await self._stop(environment)
        plan = await _plan(environment, operation.value)
        plan |= await targets.unwritten(environment, plan["nodes"])
        if plan["record"] == "any":  # the next flush is to be of a vote, and not of what the leader sent
            await self._kill_leader(environment, plan)
        for node in plan["nodes"]:
            if environment.cluster.running(node):
                await self._set(environment, node, plan)
        if plan["record"] != "any":
            await self._kill_leader(environment, plan)
        return plan

    async def _kill_leader(self, environment: Environment, plan: Mapping[str, Any]) -> None:
        leader = plan.get("leader")
        if leader is not None and environment.cluster.running(leader):
            await environment.cluster.kill(leader)
            self._start_later(environment, leader, plan["absence"], plan)

    async def _set(self, environment: Environment, node: str, plan: Mapping[str, Any]) -> None:
        def sprung() -> None:
            self._fell.add(node)
            self._start_later(environment, node, plan["boot"], plan)

        await environment.cluster.set_trap(node, plan["step"], plan["record"], sprung)

    def _start_later(
        self, environment: Environment, node: str, delay: float, plan: Mapping[str, Any]
    ) -> None:
        """Start the node again after so many seconds, perhaps with its trap set once more."""

        async def start() -> None:
            await asyncio.sleep(delay)
            cluster = environment.cluster
            if plan.get("heirless") and node != plan.get("leader"):
                for one in await _knowing(environment, plan):
                    await cluster.kill(one)
            if cluster.running(node) or node in environment.taken:
                return
            self._boots[task] = True
            await environment.start(node)
            # It may have ended at once, as the world reports then.
            if plan["again"] and node in plan["nodes"] and cluster.running(node):
                await self._set(environment, node, plan)
            if plan.get("target") == VOTERS and plan["leader"] not in environment.taken:
                await environment.start(plan["leader"])  # or there is no majority to elect another one

        def started(task: asyncio.Task[None]) -> None:
            self._boots.pop(task, None)
            error = None if task.cancelled() else task.exception()
            if error is not None:  # whatever it is: a node that was to be there is not
                self._failed = str(error) if isinstance(error, SetupError) else raised(error)

        task = asyncio.get_running_loop().create_task(start())
        self._boots[task] = False
        task.add_done_callback(started)

    async def _stop(self, environment: Environment) -> Any:
        for task, starting in list(self._boots.items()):
            if starting:  # half a start would be in the way of the next
                await asyncio.wait([task])
            else:
                task.cancel()
        if self._failed is not None:
            raise InjectionError(f"a node that fell into a trap did not start again: {self._failed}")
        for node in environment.cluster.nodes:
            await environment.cluster.clear_traps(node)
        fell, self._fell = self._fell, set()
        started = await start_again(environment)
        return {"nodes": started, "fell": [node for node in environment.cluster.nodes if node in fell]}


async def _knowing(environment: Environment, plan: Mapping[str, Any]) -> list[str]:
    """Who knows what those who fell may have forgotten: whoever they voted for, or all others."""
    away = [node for node in (*plan["nodes"], plan.get("leader")) if node is not None]
    home = environment.options.home(away[0]) if away else environment.options
    if plan["record"] != "any":
        heir = await who_leads(environment.system, environment.cluster, home)
        return [] if heir is None else [heir]
    return [node for node in home.nodes[: home.servers] if node not in away]


async def _plan(environment: Environment, given: Any) -> dict[str, Any]:
    """Everything that is decided of these traps: as given, or drawn."""
    if isinstance(given, Mapping):
        return dict(given)
    target, step, record = given
    environment = targets.at_home(environment)
    special = target in (VOTERS, WRITERS)
    nodes, note = await targets.processes(environment, "all" if special else target)
    random = environment.random
    plan = {
        "target": target,
        "nodes": nodes,
        "step": step,
        "record": record,
        "boot": round(random.uniform(*BOOT_SECONDS), 3),
        "again": random.random() < 0.5 and not special,
        **note,
    }
    if record in ("vote", "term") or target == VOTERS:
        plan["leader"], _ = await targets.leader(environment)
        plan["heirless"] = random.random() < 0.5 or special
        longer = plan["heirless"] or random.random() < 0.5
        plan["absence"] = round(random.uniform(*(ABSENCE_SECONDS if longer else BOOT_SECONDS)), 3)
    if special:
        leader = plan["leader"] if target == VOTERS else (await targets.leader(environment))[0]
        others = [node for node in nodes if node in targets.servers(environment) and node != leader]
        chosen = random.sample(others, (len(others) + 1) // 2)
        plan["nodes"] = sorted([*chosen, leader] if target == WRITERS else chosen)
        plan["heirless"] = True
    return plan


def crash_point(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
    """Traps for every kind of record and step, over the time limit."""
    specifications = [
        [target, step, record]
        for record in RECORDS
        for step in STEPS
        for target in ("majority", "all", "one")
    ]
    # Votes and entries are what most depends on.
    specifications += [
        [target, step, record]
        for record, step in (("vote", "written"), ("vote", "sent"), ("term", "sent"), ("entries", "written"))
        for target in ("all", "majority")
    ]
    trap = "crash point"
    if trap not in able:
        trap = "flush trap"
        specifications = [
            [target, step, "any"] for step in STEPS for target in ("majority", "all", "one", VOTERS, WRITERS)
        ]
        specifications += [[target, "written", "any"] for target in (VOTERS, VOTERS, WRITERS, WRITERS)]
    return Package(
        name="crash-point",
        capabilities=frozenset({trap, "kill"}),
        nemesis=CrashPoint(),
        generator=faults("crash-point", specifications, timing, random),
        final_generator=Operation("stop-crash-point"),
        marks=(
            Mark("crash point", frozenset({"start-crash-point"}), frozenset({"stop-crash-point"}), "#b2182b"),
        ),
    )
