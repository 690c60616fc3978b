"""Watches for the moments of faults, and resolves their victims as they start."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import product
from typing import Any

from msgspec import structs

from splitbrain.harness.faults.kinds import FaultRecord, decode_record, get_fault_kind
from splitbrain.harness.faults.kinds.base import LinkEnds
from splitbrain.harness.faults.kinds.record import PLANNED_FAULT, START_DELAY
from splitbrain.harness.faults.operations import (
    AWAIT_MOMENT,
    is_fault_operation,
    is_fault_start,
    parse_fault_name,
)
from splitbrain.harness.faults.places import note_log_size
from splitbrain.harness.faults.plan import SAME, SUCCESSOR, PlannedFault
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Nemesis
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis import moments, targets
from splitbrain.nemesis.offers import LEADER, NEXT_LEADER
from splitbrain.nemesis.tracks import REPORTED_DELAY_SECONDS, split_start_delay
from splitbrain.nemesis.values import list_victims

FOLLOWER = "follower"

_FRESH_SECONDS = 0.25
"""How long the lines that an operation has caused still count for a wait that begins after it."""
_DRAWN_TARGETS = (*targets.PROCESS_TARGETS, targets.DATACENTER)
_RANDOM_ROLES = frozenset({"one", "minority", "majority", "all", targets.DATACENTER, NEXT_LEADER})


@dataclass
class RecentEvents:
    """What the nemesis has done last, which a waiting fault must not miss. Times are the event loop's."""

    action_time: float = -math.inf
    action_nodes: Sequence[str] = ()
    logs_time: float = -math.inf
    logs: moments.LogFollower | None = None
    """The ends of the logs before the last start or stop."""
    _action_began: asyncio.Event = field(default_factory=asyncio.Event)

    def record_action(self, nodes: Sequence[str]) -> None:
        self.action_time, self.action_nodes = asyncio.get_running_loop().time(), nodes
        self._action_began.set()
        self._action_began.clear()

    async def await_action(self) -> None:
        """Wait for the next action, but no longer than an action counts as a moment."""
        with suppress(TimeoutError):
            async with asyncio.timeout(moments.ACTION_SECONDS):
                await self._action_began.wait()


class PlanNemesis:
    """The nemesis for the operations of a `tracks.TriggeredSchedule`. Each run needs its own instance."""

    def __init__(
        self,
        others: Nemesis,
        faults: Mapping[str, AimedFault],
        get_label: Callable[[Operation], Hashable] = lambda operation: operation.key,
    ) -> None:
        """`faults` has the aimed faults by label. The nemesis `others` performs all other operations."""
        self.fs = others.fs
        self._others, self._get_label = others, get_label
        self._faults: dict[Hashable, AimedFault] = dict(faults.items())
        self._latest: dict[str, Nemesis] = {}
        """For each kind, the nemesis that started last. It may hold a fault that the final heal must end."""
        self._recent = RecentEvents()
        self._has_begun = False
        self._watches_logs = any(one.fault.awaited.startswith(moments.LOG) for one in faults.values())
        named = {aimed.fault.name: aimed for aimed in faults.values() if aimed.fault.name}
        for aimed in faults.values():
            if anchor := named.get(aimed.fault.trigger.anchor):
                aimed.anchor = anchor
                anchor.followers.append(aimed)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        loop, recent = asyncio.get_running_loop(), self._recent
        if not self._has_begun:
            self._has_begun = True
            for node in environment.cluster.nodes:
                note_log_size(environment.cluster.get_log_path(node))
        if operation.f == AWAIT_MOMENT:
            return await self._faults[operation.key].watch(environment, recent, operation.value)
        if self._watches_logs and is_fault_operation(operation.f):
            recent.logs, recent.logs_time = moments.LogFollower(environment.cluster), loop.time()
        aimed, kind = self._faults.get(self._get_label(operation)), parse_fault_name(operation.f)
        if aimed is None or _is_recorded(operation):
            completion = await self._latest.get(kind, self._others).invoke(environment, operation)
        elif is_fault_start(operation.f):
            self._latest[kind] = aimed.nemesis
            completion = await aimed.start(environment, operation)
        else:
            if is_fault_operation(operation.f):
                aimed.record_stop()
            completion = await aimed.nemesis.invoke(environment, operation)
        if is_fault_start(operation.f) and get_fault_kind(kind).operator_action:
            recent.record_action(decode_record(kind, completion).aimed_nodes)
        return completion


def _is_recorded(operation: Operation) -> bool:
    """Return whether a start repeats a fault whose moment and victims a scenario has recorded."""
    record = FaultRecord.decode(operation.value)
    return any(one is not None for one in (record.moment, record.nodes, record.cut, record.links))


def _list_hosts(environment: Environment) -> list[str]:
    """Return the nodes, and the replicas of the services that get no faults."""
    replicas = (host for hosts in environment.options.roles.services.values() for host in hosts)
    return [*dict.fromkeys((*environment.cluster.nodes, *replicas))]


def _replace_target(value: Any, old: Sequence[str], new: str) -> Any:
    """Replace the target in the value of a start, which is a target or a sequence that begins with one."""
    if isinstance(value, list | tuple) and value and value[0] in old:
        return new, *value[1:]
    return new if value in old else value


class AimedFault:
    """A fault with its trigger and its victims, during a run."""

    def __init__(
        self,
        fault: PlannedFault,
        nemesis: Nemesis,
        label: str,
        *,
        fields: Mapping[str, Any] | None = None,
        is_exact: bool = False,
        lengthens_run: bool = False,
    ) -> None:
        """Each start gets `fields`, which tell checkers and shrinking what a plan has asked for.

        With `is_exact`, the time that a start takes counts as its delay. With `lengthens_run`, a wait that
        has a timeout is added to the time limit.
        """
        self.fault, self.nemesis, self.label, self.fs = fault, nemesis, label, nemesis.fs
        self.anchor: AimedFault | None = None
        self.followers: list[AimedFault] = []
        self.is_active = False
        self.predecessors: Sequence[str] | None = None
        """For a fault that is due `after` another, that one's victims. It may have started again since."""
        self._fields, self._is_exact = fields or {}, is_exact
        self._lengthens_run = lengthens_run and fault.trigger.timeout is not None
        self._victims: Sequence[str] = ()
        self._logs: moments.LogFollower | None = None
        self._polled = -math.inf
        self._seen_on: str | None = None
        self._seen_action = self._used_action = -math.inf
        self._leader: str | None = None
        """The leader at the moment. Asking again would delay the fault."""

    def name_victims(self, operation: Operation) -> Operation:
        """Return the operation for the history, with the victims in place of a drawn target."""
        if not (self.fault.victims and is_fault_start(operation.f)):
            return operation
        value = _replace_target(operation.value, _DRAWN_TARGETS, "+".join(self.fault.victims))
        return structs.replace(operation, value=value)

    def find_watch(self, start: Operation) -> Operation | None:
        """Return the `await-moment` that precedes each start, if any. Its value is that of a vain wait."""
        if not (awaited := self.fault.awaited):
            return None
        value: dict[str, Any] = {"awaited": awaited, "node": None}
        if PLANNED_FAULT in self._fields:
            value["waiting"] = {self.label: awaited}
        if self._lengthens_run:
            value["lengthens run by"] = self.fault.trigger.timeout
        return Operation(AWAIT_MOMENT, value, self.label)

    async def watch(self, environment: Environment, recent: RecentEvents, in_vain: Any) -> Any:
        """Wait for the fault's moment, until its timeout or the end of the fault that it must overlap."""
        trigger, awaited = self.fault.trigger, self.fault.awaited
        self._seen_on, self._leader, self._polled = None, None, -math.inf
        if awaited.startswith(moments.LOG):
            is_fresh = asyncio.get_running_loop().time() - recent.logs_time < _FRESH_SECONDS
            self._logs = (
                recent.logs.copy() if recent.logs and is_fresh else moments.LogFollower(environment.cluster)
            )
        with suppress(TimeoutError):
            async with asyncio.timeout(trigger.timeout):
                while not self._has_anchor_ended:
                    if (node := await self._poll(environment, recent)) is not None:
                        label = {PLANNED_FAULT: self.label} if PLANNED_FAULT in self._fields else {}
                        return {"awaited": awaited, "node": node, **label}
                    if awaited == moments.ACTION:
                        await recent.await_action()
                    else:
                        await asyncio.sleep(moments.LOG_POLL_SECONDS)
        return in_vain

    async def _poll(self, environment: Environment, recent: RecentEvents) -> str | None:
        """Return the node at which the fault's moment has come, or None."""
        victims = [word for word in self.fault.all_victims if word != CLIENT_END]  # it has no log
        words = self.fault.trigger.seen_on or victims or ("all",)
        nodes, leader = self._list_nodes_at_place(environment, recent), None
        if nodes and not self.fault.trigger.seen_on:
            environment = targets.spare_nodes(environment, self.fault.kind)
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
        """Start the fault after its wait, or after the election that it causes."""
        loop, trigger = asyncio.get_running_loop(), self.fault.trigger
        (target, delay), began = split_start_delay(operation.value), loop.time()
        place, node, self._seen_on, self._used_action = trigger.at, self._seen_on, None, self._seen_action
        environment = replace(self._pin(environment, node), one=node if place else None)
        if (victims := "+".join(self.fault.victims)) not in ("", *_DRAWN_TARGETS):
            target = _replace_target(target, [victims], "one")  # a kind knows only its own targets
        operation = structs.replace(operation, value=target)
        if place and place.event == moments.ELECTION:
            self._leader = None
            note = await moments.cause_election(environment)
            done = await moments.start_at_moment(self, environment, operation, place, note, began)
            done["moment"] = place.label
        elif awaited := self.fault.awaited:
            note = {} if node else moments.describe_missed_moment(awaited, trigger.timeout)
            done = await moments.start_at_moment(self, environment, operation, place, note)
            done["moment"] = awaited
        else:
            done = await self.invoke(environment, operation)
            if self._is_exact and NEXT_LEADER not in self.fault.all_victims:
                delay += done.get("waited", loop.time() - began)  # mostly the wait for a leader
        self._leader, self.is_active = None, True
        late = {START_DELAY: round(delay, 3)} if delay >= REPORTED_DELAY_SECONDS else {}
        return {**done, **self._fields, **late}

    def record_stop(self) -> None:
        self.is_active, self.predecessors = False, None
        for follower in self.followers:
            if follower.fault.trigger.after:
                follower.predecessors = follower.get_anchor_victims()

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
        environment = targets.spare_nodes(environment, self.fault.kind)
        self._victims, *receivers = await self._choose_groups(environment, groups, note)
        await await_idle()
        waited = loop.time() - began
        if self._has_anchor_ended:
            self._victims, note["note"] = (
                [],
                f"{fault.trigger.during} had ended before the victims were known",
            )
        if kind.aim_at_links:
            ends = LinkEnds(self._victims, None, targets.list_link_ends(environment))
            if self._victims == [CLIENT_END]:  # this harms no host, so it spares none
                ends = ends._replace(nodes=_list_hosts(environment))
            if fault.links:
                ends = ends._replace(receivers=receivers[0], is_one_way=fault.links.is_one_way)
            value = kind.aim_at_links(value, ends)
        aimed = replace(environment, victims=self._victims)
        done = await self.nemesis.invoke(aimed, structs.replace(operation, value=value))
        if CLIENT_END in self._victims:  # a later fault on the `same` victims needs nodes
            self._victims = [node for node in list_victims(done) if node in environment.cluster.nodes]
        if "waited" in done:
            note["waited"] = round(waited + done["waited"], 9)
        separator = " to " if fault.links and fault.links.is_one_way else " and "
        return {**done, "target": separator.join("+".join(group) for group in groups), **note}

    def _list_nodes_at_place(self, environment: Environment, recent: RecentEvents) -> Sequence[str]:
        now, place = asyncio.get_running_loop().time(), self.fault.trigger.at
        if place and self._logs:
            return [*self._logs.iter_loggers(place.text)]
        if place and place.event == moments.ACTION:
            if recent.action_time == self._used_action or now - recent.action_time >= moments.ACTION_SECONDS:
                return ()
            self._seen_action = recent.action_time
            nodes, is_any = recent.action_nodes, self.fault.trigger.seen_on == ("all",)
            return environment.random.sample(nodes, min(1, len(nodes)) if is_any else len(nodes))
        if now - self._polled < targets.LEADER_POLL_SECONDS:
            return ()
        self._polled = now
        return environment.cluster.nodes

    @property
    def _has_anchor_ended(self) -> bool:
        """Whether the fault must start during another one, which is not active any more."""
        return bool(self.fault.trigger.during and self.anchor and not self.anchor.is_active)

    def get_anchor_victims(self) -> Sequence[str]:
        return self.predecessors or (self.anchor._victims if self.anchor else ())

    def _pin(self, environment: Environment, node: str | None) -> Environment:
        """Pin the datacenter of the fault that this one follows, or else that of `node`, or a random one."""
        home = next(iter(self.get_anchor_victims()), node)
        where = environment.options.restrict_to_datacenter_of(home) if home else None
        return targets.pin_datacenter(replace(environment, where=where))

    def _list_candidates(self, environment: Environment, word: str, leader: str | None) -> Sequence[str]:
        """Return the nodes that a role, name or position may stand for."""
        spared = environment.spared
        if word in (LEADER, SUCCESSOR, FOLLOWER):
            servers, roles = targets.list_target_servers(environment), environment.options.roles
            if not roles.has_majority:  # only a replica of the leader's own service follows it
                servers = next((one for one in roles.services.values() if leader in one and one[1:]), servers)
            return [node for node in servers if (node == leader) != (word == FOLLOWER) and node not in spared]
        if targets.is_numbered_server_target(environment, word):
            return [
                targets.resolve_numbered_server_target(
                    replace(environment, one=None, spared=frozenset()), word
                )
            ]
        if word == SAME:
            return self.get_anchor_victims()
        if word in _RANDOM_ROLES:
            return targets.list_candidates(environment)
        return [word]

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
            own = [node for node in pools.get(role, ()) if node not in environment.spared]
            pool = own or self._list_candidates(environment, role, leader)
            free = [node for node in pool if node not in group_by_node]
            environment.random.shuffle(free)
            if role != CLIENT_END:
                free.sort(key=lambda node: (not cluster.is_process_running(node), node != environment.one))
            group_by_node |= dict.fromkeys(free[: sizes.get(role)], number)
        ends = (*cluster.nodes, CLIENT_END)
        return [[end for end in ends if group_by_node.get(end) == n] for n in range(len(groups))]
