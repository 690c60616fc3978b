"""Finds which node was known to lead each datacenter since when, for every sentence and chart.

The nodes' own role changes, from a trace or from complete logs, cover the whole run. Without them, there are
only *sightings*: the leader that the system named during faults, or to a scripted test's `leader()`.

Rules
-----
1. A node leads from its election until it steps down, stops, or gets a successor, even if it does not notice.
2. A sighting holds until the next one, and no longer than the run kept asking.
3. A dead node does not lead, although the other nodes may go on naming it for long.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from splitbrain.harness.faults import timeline
from splitbrain.harness.faults.operations import list_leader_answers
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.history import History
from splitbrain.harness.store.protocol_trace import ProtocolEvent

LEADER = "the leader"
DEPOSED = "the deposed leader"
"""A leader for which a successor exists."""

_TARGETS = (*timeline.LEADER_TARGETS, "held-leader")
_AGREEING_SHARE_MIN = 0.7
_FIRST_POLL_NS = 100_000_000
"""A node that is named so soon after the start of a fault has led before it."""
_POLL_SLACK_SECONDS = 1.0
"""How far a poll may lie outside the period of the leader that it names, and how long a lone one holds."""
_ROUNDING_SECONDS = 1e-6


class LeaderPeriod(NamedTuple):
    """The time in which a node was known to lead, in seconds since the run began."""

    start: float
    end: float
    node: str


class Sighting(NamedTuple):
    at: float
    until: float
    node: str
    """Empty if the system named no leader."""


class Leaders:
    """The leaders of a run, and the roles of its other nodes.

    `takeovers` are the logged promotions. The system may still name the old leader for seconds after one.
    `is_traced` says that `steps` come from a trace, whose times are exact, and not from logs.
    """

    def __init__(
        self,
        history: History | None,
        datacenters: Mapping[str, Sequence[str]],
        steps: Sequence[ProtocolEvent] = (),
        takeovers: Sequence[tuple[float, str]] = (),
        *,
        is_traced: bool = False,
    ) -> None:
        self.datacenters, self.is_traced = datacenters, is_traced
        self.homes = {node: name for name, nodes in datacenters.items() for node in nodes}
        faults = timeline.list_injected_faults(history) if history else []
        periods = {name: [*_follow_roles(steps, {*nodes})] for name, nodes in datacenters.items()}
        has_elections = any(periods.values())
        is_usable = is_traced or not has_elections or _agrees_with_polls(periods.values(), faults)
        self.steps = steps if is_usable else ()
        self.is_polled = not (has_elections and is_usable)
        """Whether the leader is known only from sightings."""
        forced = timeline.find_kills_that_forced_elections(history) if history else ()
        self._deaths = _list_deaths([*faults, *forced])
        self._sightings: defaultdict[str, list[Sighting]] = defaultdict(list)
        if self.is_polled and history:
            for one in sorted(_list_sightings(history, faults, takeovers), key=lambda one: one.at):
                self._sightings[self.homes.get(one.node, next(iter(datacenters), ""))].append(one)
            periods = {name: _follow_sightings(own, self._deaths) for name, own in self._sightings.items()}
        self.periods: Mapping[str, Sequence[LeaderPeriod]] = {k: own for k, own in periods.items() if own}
        """For each datacenter with a known leader, periods in order that do not overlap."""
        self._changes: defaultdict[str, list[ProtocolEvent]] = defaultdict(list)
        for step in (step for step in self.steps if step.role or step.ended):
            self._changes[step.node].append(step)

    def list_periods_until(self, near: str, at: float) -> Sequence[LeaderPeriod]:
        """Return the periods in the datacenter of the node `near` that had begun by a time."""
        periods = self.periods.get(self.homes.get(near, ""), ())
        return periods[: bisect_right(periods, at, key=lambda one: one.start)]

    def find_leader(self, near: str, at: float) -> str | None:
        """Return the leader of the datacenter of the node `near`, or None if it is unknown."""
        return next((one.node for one in self.list_periods_until(near, at)[-1:] if at < one.end), None)

    def is_dead(self, node: str, at: float) -> bool:
        return any(since < at < back for since, back in self._deaths.get(node, ()))

    def find_last_sighting(self, near: str, at: float) -> Sighting | None:
        earlier = (one for one in reversed(self._sightings[self.homes.get(near, "")]) if one.at <= at)
        return next((one for one in earlier if one.node), None)

    def list_at_fault(self, requested: float, begin: float, stopped: Collection[str]) -> list[LeaderPeriod]:
        """Return the lead of each datacenter when a fault hit. Its injection may end those of `stopped`."""
        found = []
        for periods in self.periods.values():
            recent = [
                one for one in periods if requested - _ROUNDING_SECONDS <= one.end if one.start <= begin
            ]
            own = [one for one in recent if one.node in stopped]
            found += (own or [one for one in recent if one.end >= begin])[-1:]
        return found

    def find_role(self, node: str, at: float) -> str:
        """Return the node's role as a noun phrase, such as "the leader", or "" if it is unknown."""
        if (leader := self.find_leader(node, at)) == node:
            return LEADER
        changes = self._changes[node]
        if (place := bisect_right(changes, at, key=lambda step: step.at)) and (
            role := changes[place - 1].role
        ):
            return DEPOSED if role == "leader" else f"a {role}"
        if not (last := self.find_last_sighting(node, at)) or last.node == node or last.until < at:
            return ""
        named = {one.node for one in self._sightings[self.homes.get(node, "")] if one.at <= at <= one.until}
        return DEPOSED if node in named else "not the leader" if leader else ""

    def find_step_down(self, period: LeaderPeriod) -> float:
        """Return when the node itself gave up this lead, or infinity if it was not seen to."""
        later = (step for step in self._changes[period.node] if step.at > period.start)
        return next((step.at for step in later if step.role != "leader"), math.inf)


def _follow_roles(steps: Iterable[ProtocolEvent], nodes: Collection[str]) -> Iterator[LeaderPeriod]:
    """Yield the periods of one Raft group."""
    current = latest = None
    led_terms: dict[str, int] = {}
    ends: dict[str, float] = {}
    for step in (step for step in steps if step.node in nodes):
        if step.role == "leader" and led_terms.get(step.node) != step.term:
            led_terms[step.node] = step.term
            # Late votes may win an old term. After a restart, a faulty system may have begun its terms anew.
            if latest and latest.term > step.term and ends.get(step.node, -math.inf) < latest.at:
                continue
            if current:
                yield LeaderPeriod(current.at, step.at, current.node)
            current = latest = step
        elif step.ended or step.role not in ("", "leader"):
            led_terms.pop(step.node, None)
            if step.ended:
                ends[step.node] = step.at
            if current and current.node == step.node:
                yield LeaderPeriod(current.at, step.at, current.node)
                current = None
    if current:
        yield LeaderPeriod(current.at, math.inf, current.node)


def _list_sightings(
    history: History, faults: Sequence[Fault], takeovers: Sequence[tuple[float, str]]
) -> Iterator[Sighting]:
    polled = timeline.merge_fault_intervals([fault for fault in faults if fault.stop])
    firsts_ns = {begin_ns for begin_ns, _ in polled}

    def find_end(at: float, otherwise: float) -> float:
        place = bisect_right(polled, round(at * 1e9), key=lambda interval: interval[0])
        return end if place and (end := polled[place - 1][1] / 1e9) >= at else otherwise

    for fault in (*faults, *timeline.find_kills_that_forced_elections(history)):
        kind, begin, polls = fault.kind_definition, fault.begin_ns / 1e9, fault.leaders
        is_prompt = polls and fault.begin_ns in firsts_ns and polls[0][0] - fault.begin_ns <= _FIRST_POLL_NS
        if target := _find_targeted_leader(fault):
            is_watched = polls and not fault.record.killed_leader
            yield Sighting(begin, find_end(begin, begin) if is_watched else begin, target)
        elif is_prompt and not (kind.operator_action or kind.is_graceful):  # those may hand the lead over
            yield Sighting(begin, find_end(begin, begin), polls[0][1] or "")
        yield from (Sighting(ns / 1e9, find_end(ns / 1e9, ns / 1e9), node or "") for ns, node in polls)
    yield from (Sighting(at, end, node) for at, node in takeovers if (end := find_end(at, at)) > at)
    for at, node in list_leader_answers(history):
        yield Sighting(at, find_end(at, at + _POLL_SLACK_SECONDS), node or "")


def _find_targeted_leader(fault: Fault) -> str | None:
    """Return the node that the fault hit because the system had named it as its leader."""
    record = fault.record
    target = (record.target or "").rpartition(" ")[2]  # that of an action may begin with the action's name
    if record.note is not None:
        return None
    if record.killed_leader or not (target in _TARGETS or fault.start is None):
        return record.killed_leader
    return fault.victim


def _list_deaths(faults: Iterable[Fault]) -> dict[str, list[tuple[float, float]]]:
    deaths = defaultdict(list)
    for fault in faults:
        begin, end = fault.begin_ns / 1e9, fault.end_ns / 1e9
        for node in fault.nodes if fault.kind_definition.kills else ():
            deaths[node].append((begin, end))
        for after, node in fault.record.list_kill_times():
            deaths[node].append((begin + after, min(end, begin + fault.record.effect_seconds)))
    return deaths


def _follow_sightings(
    sightings: Sequence[Sighting], deaths: Mapping[str, Sequence[tuple[float, float]]]
) -> list[LeaderPeriod]:
    periods: list[LeaderPeriod] = []
    for (start, until, node), following in pairwise([*sightings, Sighting(math.inf, math.inf, "")]):
        end = min(until, following.at, *(since for since, back in deaths.get(node, ()) if back > start))
        if node and start <= end:
            if periods and periods[-1][1:] == (start, node):
                start = periods.pop().start
            periods.append(LeaderPeriod(start, end, node))
    return periods


def _agrees_with_polls(groups: Iterable[Sequence[LeaderPeriod]], faults: Sequence[Fault]) -> bool:
    """Return whether most polls name the node elected last. A copied run's logs may be misaligned."""
    polls = {(ns / 1e9, node) for fault in faults for ns, node in fault.leaders if node}
    agreeing = 0
    for periods in groups:
        starts = [period.start for period in periods]
        for at, node in polls:
            first = max(bisect_right(starts, at - _POLL_SLACK_SECONDS) - 1, 0)
            candidates = periods[first : bisect_right(starts, at + _POLL_SLACK_SECONDS)]
            agreeing += any(period.node == node for period in candidates)
    return agreeing >= _AGREEING_SHARE_MIN * len(polls)
