"""The input of the gossip checkers: the agents' membership views, and the true liveness and connectivity.

A `members` operation returns its node's view. That is a map from each member's name to a status ("alive",
"suspect", "failed", "left"), or to {"status": ..., "incarnation": ...}. A `leave` makes its node leave
gracefully, and a `join` makes it rejoin. Each has taken effect once it succeeds, and those of one node do not
overlap. All other changes come from the nemesis (`harness.faults.timeline`).

With several datacenters, `members` shows the node's LAN pool, and `wan-members` a server's WAN pool.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple, TypeVar

from splitbrain.checkers.membership.pools import MEMBERS
from splitbrain.harness.faults.timeline import (
    ClusterFaultState,
    NodeRestartTimeline,
    find_kills_that_forced_elections,
    list_cluster_fault_states,
    list_transient_fault_states,
)
from splitbrain.harness.history import History

_Fact = TypeVar("_Fact")

SEEN_ALIVE = frozenset({"alive", "suspect"})
"""The statuses that count as alive. A suspect member has not been declared failed yet."""


class MembershipView(NamedTuple):
    """One agent's view of the membership, taken at some time between `begin_ns` and `end_ns`."""

    observer: str
    begin_ns: int
    end_ns: int
    view: dict[str, str]
    """The status of each member."""
    incarnations: dict[str, int]
    """The incarnation numbers of the members for which the view has one."""
    events: list[int]

    def get_status(self, target: str) -> str:
        return self.view.get(target, "missing")


class StablePeriod(NamedTuple):
    """A period during which some state of the cluster certainly held, such as "n1 cannot reach n2".

    It begins when the operation that caused the state completes, and ends when the operation that changes it
    is invoked.
    """

    begin_ns: int
    end_ns: int


@dataclass(frozen=True)
class MembershipHistory:
    """The membership views in a history, and the true state of the cluster over time."""

    nodes: tuple[str, ...]
    """The names of all agents."""
    samples: list[MembershipView]
    """The views, in invocation order."""
    injected: list[ClusterFaultState]
    """The liveness and connectivity over time that the nemesis caused."""
    known: list[ClusterFaultState]
    """The conditions in `injected`, combined with the graceful departures."""
    departures: list[GracefulLeave]
    end_ns: int
    restarts: NodeRestartTimeline
    """`injected` lacks a restart that began and ended during another operation of the nemesis."""
    transient: Sequence[ClusterFaultState] = ()
    """The states within the gaps of `injected`, where operations of the nemesis overlap, in order."""

    @staticmethod
    def from_history(
        history: History, nodes: Sequence[str] = (), function: str = MEMBERS
    ) -> MembershipHistory:
        """Extract the membership of the pool `nodes`, whose views the operation `function` returns.

        `nodes` defaults to all nodes whose view was sampled.
        """
        found = sorted(_read_membership_views(history, nodes, function), key=lambda sample: sample.begin_ns)
        names = tuple(nodes) or tuple(sorted({sample.observer for sample in found}))
        departures = list(_find_graceful_leaves(history))
        end_ns = int(history.time[-1]) if len(history) else 0
        injected = list(_iter_states_with_election_kills(history))
        known = injected
        for departure in departures:
            known = list(_mark_node_dead_after_graceful_leave(known, departure))
        restarts, transient = NodeRestartTimeline(history), _list_transient_states(history, injected)
        return MembershipHistory(names, found, injected, known, departures, end_ns, restarts, transient)

    @cached_property
    def _views_by_observer(self) -> dict[str, tuple[list[int], list[MembershipView]]]:
        grouped: dict[str, list[MembershipView]] = {}
        for sample in self.samples:
            grouped.setdefault(sample.observer, []).append(sample)
        return {name: ([one.begin_ns for one in mine], mine) for name, mine in grouped.items()}

    def find_views(self, observer: str, begin_ns: int, end_ns: int) -> Iterator[MembershipView]:
        """Yield the observer's views that were taken entirely within the interval."""
        begins, mine = self._views_by_observer.get(observer, ([], []))
        for at in range(bisect_left(begins, begin_ns), len(mine)):
            if mine[at].begin_ns > end_ns:
                return
            if mine[at].end_ns <= end_ns:
                yield mine[at]

    def find_fully_connected_periods(self) -> Iterator[tuple[StablePeriod, frozenset[str]]]:
        """Yield (interval, agents) for each group of running agents that could all reach each other.

        The interval lasts as long as the group stays the same. A change elsewhere in the cluster does not end
        it.
        """
        return self._find_periods(self._find_fully_connected_groups)

    def find_unreachable_intervals(self, observer: str) -> Iterator[tuple[StablePeriod, str]]:
        """Yield (interval, agent) for each period in which `observer` was running but could not reach that
        agent."""
        return self._find_periods(lambda condition: self._find_unreachable_nodes(condition, observer))

    def find_transient_states(self, begin_ns: float, end_ns: float) -> Sequence[ClusterFaultState]:
        first = bisect_left(self.transient, begin_ns, key=lambda one: one.begin_ns)
        return self.transient[first : bisect_right(self.transient, end_ns, key=lambda one: one.begin_ns)]

    def was_running_throughout(self, node: str, begin_ns: int, end_ns: int) -> bool:
        """Return whether the node certainly did not restart or leave during the interval."""
        own = [one for one in self.departures if one.node == node]
        if any(one.leaving_ns <= end_ns and one.there_ns >= begin_ns for one in own):
            return False
        if self.restarts.may_have_restarted(node, begin_ns, end_ns):
            return False
        if end_ns > self.injected[-1].end_ns:
            return False
        for at, condition in enumerate(self.injected):
            if node in condition.dead or condition.vague:
                before = self.injected[at - 1].end_ns if at else 0
                after = self.injected[at + 1].begin_ns if at + 1 < len(self.injected) else self.end_ns + 1
                if before <= end_ns and after >= begin_ns:
                    return False
        return True

    def has_no_restart_between(
        self, nodes: Iterable[str], first: MembershipView, last: MembershipView
    ) -> bool:
        """Return whether none of the nodes can have restarted or left between the two views."""
        return all(self.was_running_throughout(node, first.begin_ns, last.end_ns) for node in nodes)

    def find_witnesses_of_leave(self, departure: GracefulLeave) -> frozenset[str]:
        """Return the agents that must have learned that a node left gracefully.

        They are the agents that were connected to the node before and while it left. The result is empty
        unless they were still connected to each other afterwards.
        """
        leaving_ns, left_ns = departure.leaving_ns, departure.left_ns
        if left_ns is None:
            return frozenset()
        before = [one for one in self.known if one.begin_ns <= leaving_ns]
        during = [one for one in self.injected if one.end_ns >= leaving_ns and one.begin_ns <= left_ns]
        during += self.find_transient_states(leaving_ns, left_ns)
        after = [one for one in self.known if one.begin_ns >= left_ns]
        if not before or not after:
            return frozenset()
        with_it = next(
            (one for one in self._find_fully_connected_groups(before[-1]) if departure.node in one),
            frozenset(),
        )
        others = with_it - {departure.node}
        undisturbed = all(self._are_connected(with_it, one) for one in during)
        return others if undisturbed and self._are_connected(others, after[0]) else frozenset()

    def _find_periods(
        self, list_facts: Callable[[ClusterFaultState], Collection[_Fact]]
    ) -> Iterator[tuple[StablePeriod, _Fact]]:
        """Yield each fact with each longest period in which it held in all states, also in transient ones."""
        open_since: dict[_Fact, int] = {}
        for condition, following in zip(self.known, [*self.known[1:], None], strict=True):
            for fact in list_facts(condition):
                open_since.setdefault(fact, condition.begin_ns)
            lasting: set[_Fact] = set()
            if following is not None:
                between = self.find_transient_states(condition.end_ns, following.begin_ns)
                lasting = set(list_facts(following)).intersection(*map(list_facts, between))
            for fact in list(open_since):
                if fact not in lasting:
                    yield StablePeriod(open_since.pop(fact), condition.end_ns), fact

    def _find_fully_connected_groups(self, condition: ClusterFaultState) -> list[frozenset[str]]:
        return [
            component
            for component in condition.find_connected_components(self.nodes)
            if not any(sender in component and receiver in component for sender, receiver in condition.cut)
        ]

    def _are_connected(self, nodes: frozenset[str], condition: ClusterFaultState) -> bool:
        return any(nodes <= component for component in self._find_fully_connected_groups(condition))

    def _find_unreachable_nodes(self, condition: ClusterFaultState, observer: str) -> list[str]:
        for component in condition.find_connected_components(self.nodes):
            if observer in component:
                return [node for node in self.nodes if node not in component]
        return []  # the observer is not running


def _list_transient_states(
    history: History, injected: Sequence[ClusterFaultState]
) -> list[ClusterFaultState]:
    """Return the states that `injected` lacks because they arose during another operation of the nemesis."""
    ends = {state.end_ns for state in injected}
    deaths = [
        ClusterFaultState(kill.begin_ns, kill.begin_ns, dead=kill.nodes)
        for kill in find_kills_that_forced_elections(history)
        if kill.begin_ns not in ends
    ]
    return sorted([*list_transient_fault_states(history), *deaths], key=lambda state: state.begin_ns)


def _iter_states_with_election_kills(history: History) -> Iterator[ClusterFaultState]:
    """Yield the cluster's states, and an instant of death for each leader that `--moment=election` restarted.

    Such a restart lies within one operation of the nemesis, so the node is alive in both adjacent states.
    """
    killed = {kill.begin_ns: kill.nodes for kill in find_kills_that_forced_elections(history)}
    for state in list_cluster_fault_states(history):
        yield state
        if nodes := killed.get(state.end_ns):
            yield replace(state, begin_ns=state.end_ns, dead=state.dead | nodes, paused=state.paused - nodes)


def _read_membership_views(history: History, nodes: Sequence[str], function: str) -> Iterator[MembershipView]:
    for invoke, completion in history.pairs():
        if invoke.f != function or completion is None or completion.type != "ok":
            continue
        observer: Any = completion.node or invoke.node
        if observer is None or not isinstance(completion.value, dict):
            raise ValueError(f"event {completion.index}: a view needs its node, and a map of node to status")
        if nodes and observer not in nodes:
            continue
        view: dict[str, str] = {}
        incarnations: dict[str, int] = {}
        for name, held in completion.value.items():
            if isinstance(held, dict):
                view[name] = held["status"]
                if "incarnation" in held:
                    incarnations[name] = held["incarnation"]
            else:
                view[name] = held
        events = [invoke.index, completion.index]
        yield MembershipView(observer, invoke.time, completion.time, view, incarnations, events)


@dataclass(frozen=True, slots=True)
class GracefulLeave:
    """The times at which a node left the cluster gracefully and rejoined it.

    While the leave or the rejoin is in progress, it is unknown whether the node is a member.
    """

    node: str
    leaving_ns: int
    left_ns: int | None
    """The time at which the leave succeeded, or None if it is indeterminate."""
    back_ns: int
    """The time at which the node began to rejoin, or a time after the history if it did not."""
    there_ns: int
    events: list[int]


def _find_graceful_leaves(history: History) -> Iterator[GracefulLeave]:
    never = (int(history.time[-1]) if len(history) else 0) + 1
    open_: dict[str, GracefulLeave] = {}
    over: dict[str, int] = {}
    for invoke, completion in history.pairs():
        if invoke.f not in ("leave", "join") or (completion is not None and completion.type == "fail"):
            continue
        node = invoke.node
        if node is None:
            raise ValueError(f"event {invoke.index}: {invoke.f} needs the node that does it")
        if over.get(node, -1) > invoke.index:
            raise ValueError(f"event {invoke.index}: {node} had not ended its last leave or join")
        over[node] = completion.index if completion is not None else len(history)
        ended = completion.time if completion is not None and completion.type == "ok" else None
        if invoke.f == "leave":
            events = [invoke.index, *([completion.index] if completion is not None else [])]
            began_ns = open_[node].leaving_ns if node in open_ else invoke.time
            open_[node] = GracefulLeave(node, began_ns, ended, never, never, events)
        elif node in open_:
            yield replace(open_.pop(node), back_ns=invoke.time, there_ns=never if ended is None else ended)
    yield from open_.values()


def _mark_node_dead_after_graceful_leave(
    conditions: list[ClusterFaultState], departure: GracefulLeave
) -> Iterator[ClusterFaultState]:
    """Yield the cluster states in `conditions`, changed so that a node that left gracefully counts as dead.

    `departure` names the node. It counts as dead from the end of its leave until it starts to rejoin.

    While the leave or the rejoin is in progress, it is unknown whether the node is running, so no state
    covers that period. Instead, two states of zero duration are yielded: the old state at the period's start,
    and the new state at its end.
    """
    left_ns, back_ns, there_ns = departure.left_ns, departure.back_ns, departure.there_ns
    if left_ns is None:  # it was never certainly gone
        left_ns = back_ns = there_ns
    for condition in conditions:
        without = replace(condition, dead=condition.dead | {departure.node})
        for begin_ns, end_ns, held in (
            (condition.begin_ns, departure.leaving_ns, [condition]),
            (departure.leaving_ns, left_ns, [condition, without]),
            (left_ns, back_ns, [without]),
            (back_ns, there_ns, [without, condition]),
            (there_ns, condition.end_ns, [condition]),
        ):
            begin, end = max(begin_ns, condition.begin_ns), min(end_ns, condition.end_ns)
            if begin > end:
                continue
            if len(held) == 1:
                yield replace(held[0], begin_ns=begin, end_ns=end)
            else:
                yield replace(held[0], begin_ns=begin, end_ns=begin)
                yield replace(held[1], begin_ns=end, end_ns=end)
