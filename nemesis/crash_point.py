"""`crash-point`: cuts a node's power at one step of persisting a record.

The steps are: after the write, after the fsync, and after the messages that waited for the fsync are sent. A
random power cut hits such a step once in thousands of runs.

A crashed node restarts a moment later, while what it has forgotten still matters to the others. A crash point
for votes also kills the leader, to cause an election, and the leader may stay down until the election is
over. The new leader may be killed too before the crashed voters are back, so that only their disks know of
the vote.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import try_fetch_leader
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.nemesis import targets
from splitbrain.nemesis.durability import find_unreached_files
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.node_faults import collect_losses
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList

RECORDS = ("vote", "term", "entries", "snapshot")
STEPS = ("written", "synced", "sent")

VOTERS, WRITERS = "voters", "writers"
"""The targets for worlds that cannot tell kinds of record apart. `voters` is half of the followers, as they
vote; with all of them, the candidate would crash at its own vote. `writers` is the leader and half of the
followers, as they write an entry. The other servers are killed before the crashed ones are back."""

BOOT_SECONDS = (0.02, 0.6)
"""The range of a crashed node's downtime: shorter than an election, or a little longer."""

ABSENCE_SECONDS = (1.5, 4.0)
"""The range of the downtime of a leader that is to miss its successor's election."""


class CrashPointNemesis:
    """The nemesis that cuts a node's power at one step of writing a record. Each run needs its own instance.

    The value of `start-crash-point` is [target, step, record], such as ["all", "written", "vote"].
    """

    fs = frozenset({"start-crash-point", "stop-crash-point"})

    def __init__(self) -> None:
        self._restarts: dict[asyncio.Task[None], bool] = {}
        """The pending restart of each crashed node, and whether that restart has begun."""
        self._crashed: dict[str, float] = {}
        """The nodes that have reached the current crash points, each with the event loop's time."""
        self._armed_at = 0.0
        self._killed_peers: set[str] = set()
        self._failed: str | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-crash-point":
            return await self._stop_fault(environment)
        plan = await _draw_crash_plan(environment, operation.value)
        plan |= await targets.describe_nodes_without_disk_writes(environment, plan["nodes"])
        if unreached := await find_unreached_files(environment, plan["nodes"]):
            plan["unreached"] = unreached
        if plan["record"] == "any":  # so that the next flush is of a vote, and not of the leader's entries
            await self._kill_leader(environment, plan)
        for node in plan["nodes"]:
            if environment.cluster.is_process_running(node):
                await self._set_crash_point(environment, node, plan)
        if plan["record"] != "any":
            await self._kill_leader(environment, plan)
        self._armed_at = asyncio.get_running_loop().time()
        return plan

    async def _kill_leader(self, environment: Environment, plan: Mapping[str, Any]) -> None:
        leader = plan.get("leader")
        if leader is not None and environment.cluster.is_process_running(leader):
            await environment.cluster.kill(leader)
            self._schedule_restart(environment, leader, plan["absence"], plan)

    async def _set_crash_point(self, environment: Environment, node: str, plan: Mapping[str, Any]) -> None:
        def record_crash_and_schedule_restart() -> None:
            self._crashed.setdefault(node, asyncio.get_running_loop().time())
            self._schedule_restart(environment, node, plan["boot"], plan)

        await environment.cluster.set_crash_point(
            node, plan["step"], plan["record"], record_crash_and_schedule_restart
        )

    def _schedule_restart(
        self, environment: Environment, node: str, delay: float, plan: Mapping[str, Any]
    ) -> None:
        """Start a background task that restarts the node after `delay` seconds.

        If `plan["again"]` is true, the task also sets the node's crash point again.
        """

        async def restart_after_delay() -> None:
            await asyncio.sleep(delay)
            cluster = environment.cluster
            if plan.get("heirless") and node != plan.get("leader"):
                for one in await _find_possible_record_holders(environment, plan):
                    self._restarts[task] = True
                    if cluster.is_process_running(one):
                        self._killed_peers.add(one)
                    await cluster.kill(one)
            if cluster.is_process_running(node) or node in environment.taken:
                return
            self._restarts[task] = True
            await environment.start(node)
            # The process may have exited at once, which the world reports.
            if plan["again"] and node in plan["nodes"] and cluster.is_process_running(node):
                await self._set_crash_point(environment, node, plan)
            if plan.get("target") == VOTERS and plan["leader"] not in environment.taken:
                await environment.start(plan["leader"])  # otherwise no majority could elect a leader

        def record_restart_result(task: asyncio.Task[None]) -> None:
            self._restarts.pop(task, None)
            error = None if task.cancelled() else task.exception()
            if error is not None:  # any error means that the node is not running as recorded
                self._failed = str(error) if isinstance(error, SetupError) else describe_exception(error)

        task = asyncio.get_running_loop().create_task(restart_after_delay())
        self._restarts[task] = False
        task.add_done_callback(record_restart_result)

    async def _stop_fault(self, environment: Environment) -> Any:
        """Clear all crash points and restart the dead nodes.

        Return the fields for the history: the restarted nodes (`nodes`), and those of
        `CrashPointRecord.FROM_STOP`. Raises InjectionError if an earlier restart failed.
        """
        while True:
            for task in list(self._restarts):
                # A cancelled start would obstruct the next one, and a cancelled kill could follow the heal.
                if self._restarts.get(task):
                    await asyncio.wait([task])
                else:
                    self._restarts.pop(task, None)
                    task.cancel()
            if self._failed is not None:
                raise InjectionError(f"a node did not restart after its crash point: {self._failed}")
            for node in environment.cluster.nodes:
                await environment.cluster.clear_crash_points(node)
            if not self._restarts:  # a crash point may have triggered meanwhile
                break
        outcome = await self._take_outcome(environment.cluster)
        return {"nodes": await restart_nodes(environment), **outcome}

    async def _take_outcome(self, cluster: Cluster) -> dict[str, Any]:
        crashed, self._crashed = self._crashed, {}
        killed, self._killed_peers = self._killed_peers, set()
        if not (fell := [node for node in cluster.nodes if node in crashed]):
            return {"fell": []}
        return {
            "fell": fell,
            "fell_after": round(max(0.0, min(crashed.values()) - self._armed_at), 9),
            "killed_peers": [node for node in cluster.nodes if node in killed],
            **await collect_losses(cluster, fell, at_crash_points=True),
        }


async def _find_possible_record_holders(environment: Environment, plan: Mapping[str, Any]) -> list[str]:
    """Return the surviving nodes that may have a copy of a record, such as a vote, that was lost in a crash.

    `plan` describes the crash-point fault, and `plan["record"]` is the type of record.

    - If the type is "any", return all servers except the crashed nodes and the leader that the fault deposed.
    - For any other type, return only the current leader, or [] if there is none.
    """
    away = [node for node in (*plan["nodes"], plan.get("leader")) if node is not None]
    home = environment.options.restrict_to_datacenter_of(away[0]) if away else environment.options
    if plan["record"] != "any":
        heir = await try_fetch_leader(environment.system, environment.cluster, home)
        return [] if heir is None or heir in environment.spared else [heir]
    return [node for node in home.nodes[: home.servers] if node not in {*away, *environment.spared}]


async def _draw_crash_plan(environment: Environment, requested: Any) -> dict[str, Any]:
    """Choose at random the details of a crash-point fault, such as its nodes and restart delays.

    `requested` is [target, step, record], such as ["all", "written", "vote"]. The result is a dict with these
    three and the chosen details. In a replay, `requested` is already such a dict, and nothing is chosen.
    """
    if isinstance(requested, Mapping):
        return dict(requested)
    target, step, record = requested
    environment = targets.pin_datacenter(environment)
    special = target in (VOTERS, WRITERS)
    nodes, note = await targets.choose_nodes(environment, "all" if special else target)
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
        plan["leader"], _ = await targets.choose_leader(environment)
        plan["heirless"] = random.random() < 0.5 or special
        longer = plan["heirless"] or random.random() < 0.5
        plan["absence"] = round(random.uniform(*(ABSENCE_SECONDS if longer else BOOT_SECONDS)), 3)
    if special:
        leader = plan["leader"] if target == VOTERS else (await targets.choose_leader(environment))[0]
        others = [
            node for node in nodes if node in targets.list_target_servers(environment) and node != leader
        ]
        chosen = random.sample(others, (len(others) + 1) // 2)
        plan["nodes"] = sorted([*chosen, leader] if target == WRITERS else chosen)
        plan["heirless"] = True
    return plan


def build_crash_point_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for crash points: power cuts at one step of writing a record.

    Each fault draws a step from `STEPS`. If the world has the capability "crash point", it also draws a
    type of record from `RECORDS`. Otherwise any fsync triggers it.
    """
    specifications = [
        [target, step, record]
        for record in RECORDS
        for step in STEPS
        for target in ("majority", "all", "one")
    ]
    # Safety depends most on votes and entries, so they are drawn more often.
    specifications += [
        [target, step, record]
        for record, step in (("vote", "written"), ("vote", "sent"), ("term", "sent"), ("entries", "written"))
        for target in ("all", "majority")
    ]
    trap = "crash point"
    if trap not in options.capabilities:
        trap = "flush trap"
        specifications = [
            [target, step, "any"] for step in STEPS for target in ("majority", "all", "one", VOTERS, WRITERS)
        ]
        specifications += [[target, "written", "any"] for target in (VOTERS, VOTERS, WRITERS, WRITERS)]
    return build_offer(
        TargetList("crash-point", options.select(specifications)),
        capabilities=frozenset({trap, "kill"}),
        nemesis=CrashPointNemesis(),
        colour="#b2182b",
        label="crash point",
    )
