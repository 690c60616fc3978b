"""Finds which node was known to lead since when, for every sentence and chart.

The nodes' own role changes, from a trace or from complete logs, cover the whole run. Without them, there are
only *sightings*: the leader that the system named during faults, or to a scripted test's `leader()`.

Rules
-----
1. A node leads from its election until it steps down, stops, or gets a successor, even if it does not notice.
2. A node that takes the lead in its predecessor's term, or while it is cut off from a majority, is no
   successor but a *rival*. Both lead then, and the rival does so until it steps down or stops.
3. A sighting holds until the next one, and no longer than the run kept asking.
4. A dead node does not lead, although the other nodes may go on naming it for long.
5. Each *group* has its own leader. A group is a datacenter, or a service that holds elections of its own.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from splitbrain.harness.faults import timeline
from splitbrain.harness.faults.operations import list_leader_answers
from splitbrain.harness.faults.timeline import ClusterFaultState, Fault
from splitbrain.harness.history import History
from splitbrain.harness.store.protocol_trace import ProtocolEvent

LEADER = "the leader"
DEPOSED = "the deposed leader"
"""A leader for which a successor exists."""
RIVAL = "a second leader"

_TARGETS = (*timeline.LEADER_TARGETS, "held-leader")
_AGREEING_SHARE_MIN = 0.7
_FIRST_POLL_NS = 100_000_000
"""A node that is named so soon after the start of a fault has led before it."""
_POLL_SLACK_SECONDS = 1.0
"""How far a poll may lie outside the period of the leader that it names, and how long a lone one holds."""
_ROUNDING_SECONDS = 1e-6
_LATE_VOTE_NS = 50_000_000
"""For how long after a cut the votes from before it may still win an election."""


class LeaderPeriod(NamedTuple):
    """The time in which a node was known to lead, in seconds since the run began."""

    start: float
    end: float
    node: str


class Overlap(NamedTuple):
    """The time in which a rival and another node both led."""

    start: float
    end: float
    nodes: tuple[str, str]
    terms: tuple[int, int]


class Sighting(NamedTuple):
    at: float
    until: float
    node: str
    """Empty if the system named no leader."""


class Leaders:
    """The leaders of a run, and the roles of its other nodes.

    `takeovers` are the logged promotions. The system may still name the old leader for seconds after one.
    `is_traced` says that `steps` come from a trace, whose times are exact, and not from logs.
    `services` has the nodes of the groups that are no datacenters. `client_agents` have no vote.
    """

    def __init__(
        self,
        history: History | None,
        datacenters: Mapping[str, Sequence[str]],
        steps: Sequence[ProtocolEvent] = (),
        takeovers: Sequence[tuple[float, str]] = (),
        *,
        is_traced: bool = False,
        services: Mapping[str, Sequence[str]] | None = None,
        client_agents: Collection[str] = (),
    ) -> None:
        self.datacenters, self.is_traced = datacenters, is_traced
        self.services = services or {}
        self.homes = {
            node: name for name, nodes in (*datacenters.items(), *self.services.items()) for node in nodes
        }
        """The group of each node."""
        faults = timeline.list_injected_faults(history) if history else []
        states = timeline.list_cluster_fault_states(history) if history else []
        elected = {}
        for name in (*datacenters, *self.services):
            nodes = {node for node, home in self.homes.items() if home == name}
            is_isolated = partial(_is_isolated, states, nodes.difference(client_agents))
            group = _follow_roles((step for step in steps if step.node in nodes), is_isolated)
            if group.terms:
                elected[name] = group
        polls = {(ns / 1e9, node) for fault in faults for ns, node in fault.leaders if node}
        # A poll says nothing about the logs of another service.
        polls = {poll for poll in polls if not self.services or self.homes.get(poll[1]) in elected}
        if elected and not (is_traced or _agrees_with_polls(elected.values(), polls)):
            steps, elected = (), {}
        self.steps = steps
        self._elected = elected
        forced = timeline.find_kills_that_forced_elections(history) if history else ()
        self._deaths = _list_deaths([*faults, *forced])
        self._sightings: defaultdict[str, list[Sighting]] = defaultdict(list)
        periods = {name: group.periods for name, group in elected.items()}
        if history and elected.keys().isdisjoint(datacenters):
            for one in sorted(_list_sightings(history, faults, takeovers), key=lambda one: one.at):
                self._sightings[self.homes.get(one.node, next(iter(datacenters), ""))].append(one)
            sighted = {name: _follow_sightings(own, self._deaths) for name, own in self._sightings.items()}
            periods = {name: own for name, own in sighted.items() if own} | periods
        self.periods: Mapping[str, Sequence[LeaderPeriod]] = periods
        """For each group with a known leader, periods in order that do not overlap."""
        self.rivals: Mapping[str, Sequence[LeaderPeriod]] = {
            name: elected[name].rivals if name in elected else () for name in periods
        }
        """For each of these groups, the periods of its rivals."""
        self._changes: defaultdict[str, list[ProtocolEvent]] = defaultdict(list)
        for step in (step for step in self.steps if step.role or step.ended):
            self._changes[step.node].append(step)

    def has_elections(self, group: str) -> bool:
        """Return whether the group's leaders are known from its nodes' own role changes."""
        return group in self._elected

    def list_periods_until(self, near: str, at: float) -> Sequence[LeaderPeriod]:
        """Return the periods in the group of the node `near` that had begun by a time."""
        periods = self.periods.get(self.homes.get(near, ""), ())
        return periods[: bisect_right(periods, at, key=lambda one: one.start)]

    def find_leader(self, near: str, at: float) -> str | None:
        """Return the leader of the group of the node `near`, or else a rival, or None if it is unknown."""
        periods = (*self.list_periods_until(near, at)[-1:], *self.rivals.get(self.homes.get(near, ""), ()))
        return next((one.node for one in periods if one.start <= at < one.end), None)

    def list_overlaps(self) -> list[Overlap]:
        """Return the times at which a rival led beside another node, the earliest first."""
        overlaps = []
        for group in self._elected.values():
            for place, rival in enumerate(group.rivals):
                for other in (*group.periods, *group.rivals[:place]):
                    first, second = sorted((other, rival))
                    end = min(first.end, second.end)
                    if second.start < end:
                        terms = group.terms[first], group.terms[second]
                        overlaps.append(Overlap(second.start, end, (first.node, second.node), terms))
        return sorted(overlaps)

    def is_dead(self, node: str, at: float) -> bool:
        return any(since < at < back for since, back in self._deaths.get(node, ()))

    def find_last_sighting(self, near: str, at: float) -> Sighting | None:
        earlier = (one for one in reversed(self._sightings[self.homes.get(near, "")]) if one.at <= at)
        return next((one for one in earlier if one.node), None)

    def list_at_fault(self, requested: float, begin: float, stopped: Collection[str]) -> list[LeaderPeriod]:
        """Return the lead of each group when a fault hit. Its injection may end those of `stopped`."""
        found = []
        for name, periods in self.periods.items():
            recent = [
                one
                for one in (*self.rivals[name], *periods)  # a rival counts only if no other node fits
                if requested - _ROUNDING_SECONDS <= one.end and one.start <= begin
            ]
            own = [one for one in recent if one.node in stopped]
            found += (own or [one for one in recent if one.end >= begin])[-1:]
        return found

    def is_concerned(self, leader: str, hit: Collection[str]) -> bool:
        """Return whether a fault on the nodes `hit` concerns a leader. That of another service is not."""
        home = self.homes.get(leader)
        return home not in self.services or any(self.homes.get(node) == home for node in hit)

    def find_role(self, node: str, at: float) -> str:
        """Return the node's role as a noun phrase, such as "the leader", or "" if it is unknown."""
        if (leader := self.find_leader(node, at)) == node:
            return LEADER
        rivals = self.rivals.get(self.homes.get(node, ""), ())
        if any(one.node == node and one.start <= at < one.end for one in rivals):
            return RIVAL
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


class _ElectedLeaders(NamedTuple):
    """The leaders of one Raft group."""

    periods: list[LeaderPeriod]
    rivals: list[LeaderPeriod]
    terms: dict[LeaderPeriod, int]


def _follow_roles(
    steps: Iterable[ProtocolEvent], is_isolated: Callable[[ProtocolEvent], bool]
) -> _ElectedLeaders:
    """Return the leaders that the role changes of one Raft group show."""
    found = _ElectedLeaders([], [], {})
    leading: dict[str, ProtocolEvent] = {}
    latest: ProtocolEvent | None = None
    led_terms: dict[str, int] = {}
    ends: dict[str, float] = {}

    def end_lead(node: str, at: float) -> None:
        if election := leading.pop(node, None):
            period = LeaderPeriod(election.at, at, node)
            found.terms[period] = election.term
            (found.periods if election is latest else found.rivals).append(period)

    for step in steps:
        if step.role == "leader" and led_terms.get(step.node) != step.term:
            led_terms[step.node] = step.term
            end_lead(step.node, step.at)
            current = latest if latest and leading.get(latest.node) is latest else None
            if is_isolated(step) or (current and current.term == step.term):
                leading[step.node] = step
                continue
            # Late votes may win an old term. After a restart, a faulty system may have begun its terms anew.
            if latest and latest.term > step.term and ends.get(step.node, -math.inf) < latest.at:
                continue
            if current:
                end_lead(current.node, step.at)
            leading[step.node] = latest = step
        elif step.ended or step.role not in ("", "leader"):
            led_terms.pop(step.node, None)
            if step.ended:
                ends[step.node] = step.at
            end_lead(step.node, step.at)
    for node in [*leading]:
        end_lead(node, math.inf)
    found.rivals.sort()
    return found


def _is_isolated(states: Sequence[ClusterFaultState], voters: set[str], election: ProtocolEvent) -> bool:
    """Return whether cut links kept a node from a majority of the voters when it took the lead."""
    at_ns = round(election.at * 1e9)
    place = bisect_right(states, at_ns - _LATE_VOTE_NS, key=lambda state: state.begin_ns)
    if not place or states[place - 1].end_ns < at_ns:
        return False
    state = states[place - 1]
    peers = state.list_voters(voters)
    reached = [peer for peer in peers if state.cut.isdisjoint([(election.node, peer), (peer, election.node)])]
    return 2 * len(reached) <= len(peers) - len(state.undecided)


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


def _agrees_with_polls(groups: Iterable[_ElectedLeaders], polls: Collection[tuple[float, str]]) -> bool:
    """Return whether most polls name the node elected last. A copied run's logs may be misaligned."""
    agreeing = 0
    for periods, rivals, _ in groups:
        starts = [period.start for period in periods]
        for at, node in polls:
            first = max(bisect_right(starts, at - _POLL_SLACK_SECONDS) - 1, 0)
            candidates = periods[first : bisect_right(starts, at + _POLL_SLACK_SECONDS)]
            candidates += [one for one in rivals if one.start <= at <= one.end + _POLL_SLACK_SECONDS]
            agreeing += any(period.node == node for period in candidates)
    return agreeing >= _AGREEING_SHARE_MIN * len(polls)
