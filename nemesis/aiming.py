"""Watches for the places of a plan's faults, and resolves their victims as they start."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product
from typing import Any

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.places import note_log_size
from splitbrain.harness.faults.plan import SAME, SUCCESSOR, PlannedFault
from splitbrain.harness.faults.timeline import (
    AWAIT_MOMENT,
    JITTER,
    PLANNED_FAULT,
    PLANNED_SECONDS,
    is_fault_operation,
    is_fault_start,
)
from splitbrain.harness.faults.values import list_victims
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Nemesis
from splitbrain.harness.worlds import Link
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis import moments, targets
from splitbrain.nemesis.schedule import LEADER, NEXT_LEADER

FOLLOWER = "follower"

_FRESH_SECONDS = 0.25
"""How long a line still counts as a moment, if the nemesis was busy when a node logged it."""
_RANDOM_ROLES = frozenset({"one", "minority", "majority", "all", targets.DATACENTER, NEXT_LEADER})


class PlanNemesis:
    """The nemesis for the operations of a `tracks.TriggeredSchedule`. Each run needs its own instance."""

    def __init__(self, faults: Mapping[str, AimedFault]) -> None:
        self._faults = faults
        self._latest = {f: aimed for aimed in faults.values() for f in aimed.fs}
        """For each function, the fault of its kind that started last."""
        self.fs = frozenset(self._latest)
        self._has_begun = False
        named = {aimed.fault.name: aimed for aimed in faults.values() if aimed.fault.name}
        for aimed in faults.values():
            aimed.anchor = named.get(aimed.fault.trigger.anchor)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if not self._has_begun:
            self._has_begun = True
            for node in environment.cluster.nodes:
                note_log_size(environment.cluster.get_log_path(node))
        if operation.f == AWAIT_MOMENT:
            return await self._watch(environment, *operation.value)
        for aimed in self._faults.values():
            aimed.skip_old_lines(environment, 0.0)
        if is_fault_operation(operation.f) and not is_fault_start(operation.f):
            self._record_stop(operation.f)
        if not (is_fault_start(operation.f) and isinstance(operation.value, list)):
            return await self._latest[operation.f].nemesis.invoke(environment, operation)
        label, value = operation.value
        aimed, latest = self._faults[label], self._latest[operation.f]
        if aimed.fault.trigger.during and aimed.anchor and aimed.anchor.fs == aimed.fs:
            aimed.nemesis, aimed.joined = latest.nemesis, latest.completion
        self._latest |= dict.fromkeys(aimed.fs, aimed)
        completion = await aimed.start(environment, Operation(operation.f, value))
        if get_fault_kind(aimed.fault.kind).operator_action:
            for other in self._faults.values():
                other.action = asyncio.get_running_loop().time(), completion["nodes"]
        return {**completion, PLANNED_FAULT: label, **aimed.orders}

    def _record_stop(self, f: str) -> None:
        ended = [aimed for aimed in self._faults.values() if aimed.is_active and f in aimed.fs]
        for aimed in ended:
            aimed.is_active, aimed.predecessors = False, None
        for aimed in self._faults.values():
            if aimed.fault.trigger.after and aimed.anchor in ended:
                aimed.predecessors = aimed.get_anchor_victims()

    async def _watch(self, environment: Environment, seconds: float, labels: Sequence[str]) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        end = loop.time() + seconds
        for label in labels:
            self._faults[label].skip_old_lines(environment, _FRESH_SECONDS)
        while True:
            for label in labels:
                if (node := await self._faults[label].poll(environment)) is not None:
                    return {"awaited": self._faults[label].fault.awaited, "node": node, PLANNED_FAULT: label}
            await asyncio.sleep(moments.LOG_POLL_SECONDS)
            if loop.time() >= end:
                awaited = {label: self._faults[label].fault.awaited for label in labels}
                return {"awaited": awaited[labels[0]], "node": None, "waiting": awaited}


class AimedFault:
    """A planned fault during a run."""

    def __init__(self, fault: PlannedFault, nemesis: Nemesis, exact_seconds: float | None) -> None:
        self.fault, self.nemesis, self.fs = fault, nemesis, nemesis.fs
        jitter = fault.trigger.at.jitter if fault.trigger.at else None
        self.orders = {name: one for name, one in ((PLANNED_SECONDS, exact_seconds), (JITTER, jitter)) if one}
        """The fields that tell checkers and shrinking what the plan asked for."""
        self.anchor: AimedFault | None = None
        self.is_active = False
        self.predecessors: Sequence[str] | None = None
        """For a fault that is due `after` another, that one's victims. It may have started again since."""
        self.completion: dict[str, Any] = {}
        self.joined: Mapping[str, Any] = {}
        """The completion of the active fault of the same kind, to which this one adds victims."""
        self.action: tuple[float, Sequence[str]] = (-math.inf, ())
        """The event loop's time at which the last operator's action began, and its nodes."""
        self._victims: Sequence[str] = ()
        self._logs: moments.LogFollower | None = None
        self._polled = -math.inf
        self._seen_on: str | None = None
        self._leader: str | None = None
        """The leader at the moment. Asking again would delay the fault."""

    def skip_old_lines(self, environment: Environment, seconds: float) -> None:
        """Move to the end of the logs, unless they were read less than `seconds` ago."""
        now, place = asyncio.get_running_loop().time(), self.fault.trigger.at
        if place and place.event == "log" and now - self._polled >= seconds:
            self._logs, self._polled = moments.LogFollower(environment.cluster), now

    async def poll(self, environment: Environment) -> str | None:
        """Return the node at which the fault's moment has come, or None."""
        words = self.fault.trigger.seen_on or self.fault.all_victims or ("all",)
        nodes, leader = self._list_nodes_at_place(environment), None
        needs_successor = SUCCESSOR in (*words, *self.fault.all_victims)
        if nodes and (needs_successor or {LEADER, FOLLOWER} & {*words}):
            with suppress(TimeoutError):
                async with asyncio.timeout(targets.LEADER_TIMEOUT_SECONDS):
                    leader = await targets.fetch_current_leader(self._pin(environment, nodes[0]))
            if leader is None or (needs_successor and leader in self.get_anchor_victims()):
                return None
        for node, word in product(nodes, words):
            if node in self._list_candidates(self._pin(environment, node), word, leader):
                self._seen_on, self._leader = node, leader
                return node
        return None

    async def start(self, environment: Environment, operation: Operation) -> dict[str, Any]:
        place, node, self._seen_on = self.fault.trigger.at, self._seen_on, None
        environment = replace(self._pin(environment, node), one=node if place else None)
        if place and place.event == moments.ELECTION:
            self._leader = None
            done = await moments.EventTriggeredNemesis(self, place).invoke(environment, operation)
        elif awaited := self.fault.awaited:
            note = {} if node else {"note": f"{awaited} did not come", "missed": True}
            done = await moments.start_at_moment(self, environment, operation, place, note)
            done["moment"] = awaited
        else:
            done = await self.invoke(environment, operation)
        self.completion, self._leader, self.is_active = done, None, True
        return self.completion

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        """Start the fault now, on its victims."""
        fault, kind, value = self.fault, get_fault_kind(self.fault.kind), operation.value
        if not fault.all_victims:
            done = await self.nemesis.invoke(environment, operation)
            self._victims = list_victims(done)
            return done
        loop, note = asyncio.get_running_loop(), dict[str, Any]()
        began = loop.time()
        groups = [fault.links.senders, fault.links.receivers] if fault.links else [fault.victims]
        self._victims, *receivers = await self._choose_groups(environment, groups, note)
        await await_idle()
        waited = loop.time() - began
        if kind.cuts:
            value = {"cut": [*self.joined.get("cut", ()), *self._list_links(environment, receivers, None)]}
        elif kind.affects_only_links:
            value = {**value, "links": self._list_links(environment, receivers, value["links"])}
        aimed = replace(environment, victims=[*self.joined.get("nodes", ()), *self._victims])
        done = await self.nemesis.invoke(aimed, Operation(operation.f, value))
        if kind.kills and self.joined and done["nodes"]:  # this start takes the place of the last one
            is_running = environment.cluster.is_process_running
            note["nodes"] = sorted({node for node in aimed.victims or () if not is_running(node)})
        if "waited" in done:
            note["waited"] = round(waited + done["waited"], 9)
        separator = " to " if fault.links and fault.links.is_one_way else " and "
        return {**done, "target": separator.join("+".join(group) for group in groups), **note}

    def _list_nodes_at_place(self, environment: Environment) -> Sequence[str]:
        now, place = asyncio.get_running_loop().time(), self.fault.trigger.at
        if place and self._logs:
            self._polled = now
            return [*self._logs.iter_loggers(place.text)]
        if place and place.event == moments.ACTION:
            (began, nodes), self.action = self.action, (-math.inf, ())
            return (
                environment.random.sample(nodes, len(nodes)) if now - began <= moments.ACTION_SECONDS else ()
            )
        if now - self._polled < targets.LEADER_POLL_SECONDS:
            return ()
        self._polled = now
        return environment.cluster.nodes

    def get_anchor_victims(self) -> Sequence[str]:
        return self.predecessors or (self.anchor._victims if self.anchor else ())

    def _pin(self, environment: Environment, node: str | None) -> Environment:
        """Pin the datacenter of the fault that this one follows, or else that of `node`, or a random one."""
        home = next(iter(self.get_anchor_victims()), node)
        where = environment.options.restrict_to_datacenter_of(home) if home else None
        return targets.pin_datacenter(replace(environment, where=where))

    def _list_candidates(self, environment: Environment, word: str, leader: str | None) -> Sequence[str]:
        """Return the nodes that a role, name or position may stand for."""
        if word in (LEADER, SUCCESSOR, FOLLOWER):
            servers = targets.list_target_servers(environment)
            return [node for node in servers if (node == leader) != (word == FOLLOWER)]
        if targets.is_numbered_server_target(environment, word):
            return [targets.resolve_numbered_server_target(replace(environment, one=None), word)]
        if word == SAME:
            return self.get_anchor_victims()
        return environment.cluster.nodes if word in _RANDOM_ROLES else [word]

    async def _choose_groups(
        self, environment: Environment, groups: Sequence[Sequence[str]], note: dict[str, Any]
    ) -> list[list[str]]:
        """Return the nodes of each group. No node is chosen twice, and random roles choose last."""
        words, leader = {*self.fault.all_victims}, self._leader
        if NEXT_LEADER in words or (leader is None and words & {LEADER, SUCCESSOR, FOLLOWER}):
            leader, why = await targets.choose_leader(
                environment, NEXT_LEADER if NEXT_LEADER in words else LEADER
            )
            note |= why
        servers, cluster = targets.list_target_servers(environment), environment.cluster
        sizes = {
            FOLLOWER: 1,
            "minority": (len(servers) - 1) // 2,
            "majority": len(servers) // 2 + 1,
            "one": 1,
        }
        pools = {
            "minority": servers,
            "majority": servers,
            "datacenter": targets.choose_datacenter(environment).nodes,
        }
        order = [*sizes, "all"]
        group_by_node: dict[str, int] = {}
        members = [(word, number) for number, group in enumerate(groups) for word in group]
        for word, number in sorted(members, key=lambda one: order.index(one[0]) if one[0] in order else -1):
            role = LEADER if word == NEXT_LEADER else word
            pool = pools.get(role) or self._list_candidates(environment, role, leader)
            free = [node for node in pool if node not in group_by_node]
            environment.random.shuffle(free)
            free.sort(key=lambda node: (not cluster.is_process_running(node), node != environment.one))
            group_by_node |= dict.fromkeys(free[: sizes.get(role)], number)
        return [[node for node in cluster.nodes if group_by_node.get(node) == n] for n in range(len(groups))]

    def _list_links(self, environment: Environment, receivers: list[list[str]], usual: Any) -> list[Link]:
        """Return the fault's links. `usual` has the variant's own links, which may imply a direction."""
        links, is_cut = self.fault.links, get_fault_kind(self.fault.kind).cuts
        rest = [node for node in environment.cluster.nodes if not (is_cut and node in self._victims)]
        outgoing = {(a, b) for a, b in product(self._victims, receivers[0] if links else rest) if a != b}
        incoming = {(b, a) for a, b in outgoing}
        if links.is_one_way if links else usual == "from-one":
            return sorted(outgoing)
        return sorted(incoming if not links and usual == "to-one" else outgoing | incoming)
