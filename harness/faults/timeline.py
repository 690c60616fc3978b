"""The timeline of faults: the state in which the nemesis had left the cluster at each time, from the history
alone.

Rules
-----
1. A fault begins, and ends, somewhere between the two events of its operation. So the cluster's condition is
   known only while no start or stop is under way. The other times belong to no `ClusterFaultState`.
2. A fault's kind (`harness.faults.kinds`) says what its record means. Any completion may also name the nodes
   that the operation `restarted`.
3. While a fault lasts whose victims are not known, no node is known to run or to reach another
   (`ClusterFaultState.vague`).
4. Nothing is known after an operation that did not complete, or whose value has another form, as in a
   foreign history.
5. A fault with a key lasts until a stop names it or its kind (`harness.active_faults`). One without a key
   lasts no longer than its effect: any operation that starts a node ends that node's kill.
6. The client is no node. A fault on its links changes nothing that is known of the nodes, but they are not
   known to get its requests (`ClusterFaultState.client_faults`).
7. The members are those of the last completion that names them, and at first the run's nodes. An `undecided`
   node may or may not be one.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from splitbrain.harness.faults.kinds import (
    KILL,
    KINDS,
    FaultId,
    FaultKind,
    FaultRecord,
    PartitionRecord,
    decode_record,
    get_fault_kind,
)
from splitbrain.harness.faults.kinds.links import DROPPED
from splitbrain.harness.faults.operations import (
    FaultOperation,
    is_fault_operation,
    list_fault_operations,
    list_nemesis_operations,
)
from splitbrain.harness.faults.requests import CLIENT
from splitbrain.harness.history import History, Op

Link = tuple[str, str]
"""A directed link, as (sender, receiver)."""

STOP_FIELDS = tuple(sorted({name for kind in KINDS.values() for name in kind.record_type.FROM_STOP}))
"""The fields that the stop of a fault adds to its value, such as the nodes that hit a limit."""

PLANNED = "planned"
"""The field that lists, as [seconds since its invocation, f, value], what an operation was doing when it
failed, or when a violation ended the run."""

OPTIONAL = "optional "
"""The prefix of an optional fault's label in histories and records."""

LEADER_TARGETS = ("leader", "next-leader", "succession", "successor")
"""The targets of faults that are meant to cause a failover."""

INSTANT_NS = 5_000_000
"""A fault that is shorter was stopped as soon as it was started, because the nemesis was behind schedule."""
WORKING_NS = 1_000_000_000
"""How long the nodes of a fault should run under it, if they are down for most of its time."""

FAULTS = frozenset(
    f
    for kind in KINDS.values()
    if not kind.follows_run
    for f in (kind.start_operation_name, kind.stop_operation_name)
)
"""The functions of all built-in faults that a nemesis can inject."""


@dataclass(frozen=True, slots=True)
class ClusterFaultState:
    """The state of the cluster during one interval of a run: which links are cut, and which nodes are dead or
    paused."""

    begin_ns: int
    """The completion of the operation that caused this condition; 0 for the first condition."""
    end_ns: int
    """The invocation of the operation that ended this condition; the last event for the last condition."""
    cut: frozenset[Link] = frozenset()
    dead: frozenset[str] = frozenset()
    paused: frozenset[str] = frozenset()
    vague: frozenset[str] = frozenset()
    """The active kinds of fault whose victims and times the history does not record."""
    client_faults: frozenset[str] = frozenset()
    """The active kinds of fault that hit the client's links."""
    members: tuple[str, ...] | None = None
    """The certain members, or None if they are still the run's first nodes."""
    undecided: tuple[str, ...] = ()
    """The nodes that may or may not be members."""

    def list_voters(self, first_nodes: Iterable[str]) -> list[str]:
        """Return the nodes that may be members, given those with which the run began."""
        return [*first_nodes] if self.members is None else [*self.members, *self.undecided]

    def is_majority(self, group: Set[str], first_nodes: Iterable[str]) -> bool:
        """Return whether the group is a majority, whatever has become of the undecided nodes."""
        voters = self.list_voters(first_nodes)
        certain = [node for node in voters if node in group and node not in self.undecided]
        return 2 * len(certain) > len(voters)

    @property
    def is_fault_free(self) -> bool:
        """Whether no fault is active."""
        return not (self.cut or self.dead or self.paused or self.vague or self.client_faults)

    def list_running_nodes(self, nodes: Iterable[str]) -> list[str]:
        return [node for node in nodes if node not in self.dead and node not in self.paused]

    def find_connected_components(self, nodes: Iterable[str]) -> Iterator[frozenset[str]]:
        """Yield each group of running nodes that are connected, directly or through other nodes.

        Two nodes are connected if their link works in at least one direction. Yield nothing while a fault
        with unknown effects is active. After a change of the members, these take the place of `nodes`.
        """
        left = [] if self.vague else self.list_running_nodes(self.list_voters(nodes))
        while left:
            group = {left[0]}
            grown = True
            while grown:
                more = {
                    node
                    for node in left
                    if node not in group
                    and any((node, one) not in self.cut or (one, node) not in self.cut for one in group)
                }
                group |= more
                grown = bool(more)
            yield frozenset(group)
            left = [node for node in left if node not in group]


@dataclass(frozen=True)
class Fault:
    """One injected fault, such as a partition, with the times at which it began and ended."""

    kind: str
    """The name in its functions after `start-` and `stop-`, such as "partition" or "kill"."""
    begin_ns: int
    """When its start took effect (`FaultOperation.effect_ns`)."""
    end_ns: int
    """The invocation of the operation that ended it, or the last event."""
    value: Any
    """The value of its start's completion, with the `STOP_FIELDS` of its stop. Read it through `record`."""
    leaders: tuple[tuple[int, str | None], ...] = ()
    """Each leader that the system named during the fault, with its time. None means that it named no
    leader."""
    start: FaultOperation | None = field(default=None, compare=False, repr=False)
    stop: FaultOperation | None = field(default=None, compare=False, repr=False)
    """The operation that ended it. That may be the start which took its place."""

    @cached_property
    def record(self) -> FaultRecord:
        """What the fault did, as a typed value."""
        if self.start is not None and self.start.record.raw is self.value:
            return self.start.record
        return decode_record(self.kind, self.value)

    @cached_property
    def kind_definition(self) -> FaultKind:
        """What this type of fault does to a cluster."""
        return get_fault_kind(self.kind).refine(self.record)

    @property
    def effect_name(self) -> str:
        """The name under which it counts as tested. A cut of the client alone tests no partition of nodes."""
        return f"{self.kind}:{CLIENT}" if self.record.hits_only_client else self.kind

    @property
    def key(self) -> int | str | None:
        """The fault's identity among those of its kind."""
        return None if self.start is None else self.start.fault.key

    @property
    def nodes(self) -> frozenset[str]:
        """The nodes that the fault targeted."""
        return frozenset(self.record.nodes or ())

    @property
    def victim(self) -> str | None:
        """The single node that the fault hit or cut off from the others, if there is one."""
        links = self.record.cut or self.record.links or ()
        victims = self.record.hit_nodes or [*set(links[0] if links else ()).intersection(*links)]
        return victims[0] if len(victims) == 1 else None


def list_cluster_fault_states(history: History) -> list[ClusterFaultState]:
    """Return the successive states of the cluster: which links were cut, and which nodes were dead or paused.

    There is a gap between two states while a fault is starting or stopping, because the state is unknown
    then.
    """
    return _StateTrace(history).states


def is_any_node_away(states: Sequence[ClusterFaultState], time_ns: int) -> bool:
    """Return whether a node was dead, paused or cut off at that time, so that it could hide a write."""
    return any(one.begin_ns < time_ns <= one.end_ns and (one.cut or one.dead or one.paused) for one in states)


def list_transient_fault_states(history: History) -> list[ClusterFaultState]:
    """Return the state, without duration, after each operation that completed while another was under way.

    These lie in the gaps of `list_cluster_fault_states`, where a whole fault can begin and end.
    """
    return _StateTrace(history).transient


class _StateTrace:
    """The states of the cluster in a history, as the combination of the faults that were active."""

    def __init__(self, history: History) -> None:
        self.states: list[ClusterFaultState] = []
        self.transient: list[ClusterFaultState] = []
        self.after: dict[FaultOperation, ClusterFaultState] = {}
        """The state at the completion of each operation, up to the first one with an unknown effect."""
        self.is_complete = False
        """Whether the last of `states` is known to last until the history ends."""
        self._unkeyed = current = ClusterFaultState(0, 0)
        self._members: tuple[str, ...] | None = None
        self._undecided: tuple[str, ...] = ()
        self._keyed: dict[FaultId, ClusterFaultState] = {}
        self._holders: Counter[ClusterFaultState] = Counter()
        """How many of those faults have each effect. Many faults have only a few different ones."""
        operations = list_fault_operations(history)
        events = [(event, one) for one in operations for event in (one.begun, one.completed) if event]
        open_count = 0
        for event, operation in sorted(events, key=lambda pair: pair[0].index):
            if event is operation.begun:
                if not open_count:
                    self.states.append(replace(current, end_ns=event.time))
                open_count += 1
            elif self._apply(operation):
                current = self.after[operation] = self._combine(event.time)
                open_count -= 1
                if open_count:
                    self.transient.append(current)
            else:
                return
        if not open_count:
            end_ns = int(history.time[-1]) if len(history) else 0
            self.states.append(replace(current, end_ns=max(end_ns, current.begin_ns)))
            self.is_complete = True

    def _apply(self, operation: FaultOperation) -> bool:
        """Change the active faults by a completed operation. Return False if its effect is unknown."""
        fault, record = operation.fault, operation.record
        before = self._unkeyed if fault.key is None else self._keyed.get(fault, ClusterFaultState(0, 0))
        after = compute_state_after(before, operation)
        if after is None:
            return False
        if operation.names_members:
            self._members, self._undecided = record.members, record.undecided
        is_whole_kind = operation.is_stop and fault.key is None
        for one in [*filter(fault.heals, self._keyed)] if is_whole_kind else self._keyed.keys() & {fault}:
            self._holders -= Counter([self._keyed.pop(one)])
        if fault.key is None:
            self._unkeyed = after
            return True
        if operation.is_start:  # its nodes stay hit, whatever else it has restarted
            dead, paused = after.dead | before.dead, after.paused | before.paused
            own = replace(after, begin_ns=0, end_ns=0, dead=dead, paused=paused)
            self._keyed[fault] = own
            self._holders[own] += 1
        started = {*record.restarted}
        if operation.is_stop and operation.kind.stop_starts != "none":
            started.update(record.nodes or ())
        unkeyed = self._unkeyed
        self._unkeyed = replace(unkeyed, dead=unkeyed.dead - started, paused=unkeyed.paused - started)
        return True

    def _combine(self, begin_ns: int) -> ClusterFaultState:
        cut, dead, paused, vague = (
            self._unkeyed.cut,
            self._unkeyed.dead,
            self._unkeyed.paused,
            self._unkeyed.vague,
        )
        for one in self._holders:
            cut, dead, paused, vague = cut | one.cut, dead | one.dead, paused | one.paused, vague | one.vague
        client_faults = self._unkeyed.client_faults.union(*(one.client_faults for one in self._holders))
        paused = paused - dead if self._keyed else paused
        return ClusterFaultState(
            begin_ns, begin_ns, cut, dead, paused, vague, client_faults, self._members, self._undecided
        )


def collect_fault_names(faults: Sequence[Fault]) -> set[str]:
    """Return the names by which a run can ask for these faults: their kinds, and their labels in the plan.

    A substitute for the requested action has no name.
    """
    asked = (fault for fault in faults if fault.record.substitute is None)
    return {name for fault in asked for name in (fault.kind, fault.record.planned_fault) if name is not None}


def list_injected_faults(history: History) -> list[Fault]:
    """Return all faults that were injected in the history, in the order in which they began.

    A fault lasts until a stop heals it, until a start with the same kind and key takes its place, or until
    the history ends. One without a key also ends when another operation undoes it, as by a restart.
    """
    states_after, operations = _StateTrace(history).after, list_fault_operations(history)
    by_kind: dict[str, dict[int | str | None, FaultOperation]] = {}
    ends: dict[FaultOperation, FaultOperation | None] = {}
    dropped: dict[FaultOperation, int] = {}
    for operation in operations:
        key, lasting = operation.fault.key, by_kind.setdefault(operation.fault.kind, {})
        if isinstance(operation.record, PartitionRecord) and operation.record.dropped is not None:
            for start in lasting.values():
                dropped[start] = dropped.get(start, 0) + operation.record.dropped
        for ended in [*lasting] if key is None and operation.is_stop else lasting.keys() & {key}:
            ends[lasting.pop(ended)] = operation
        for others in by_kind.values():
            if None in others and _is_undone(others[None], operation, states_after.get(operation)):
                ends[others.pop(None)] = operation
        if operation.is_start and operation.has_succeeded:
            lasting[key], ends[operation] = operation, None
    stops = (one for one in operations if one.is_stop and one.has_succeeded)
    leaders = sorted(
        (change for one in stops for change in one.record.list_leader_changes()), key=lambda one: one[0]
    )
    faults = []
    for start, stop in ends.items():
        begin_ns, end_ns = start.effect_ns, int(history.time[-1]) if stop is None else stop.begun.time
        value = _merge_outcome(start, stop, dropped.get(start))
        changes = _list_leader_changes_between(leaders, begin_ns, end_ns)
        faults.append(Fault(start.fault.kind, begin_ns, end_ns, value, changes, start, stop))
    return sorted(faults, key=lambda fault: fault.begin_ns)


def _is_undone(start: FaultOperation, later: FaultOperation, state: ClusterFaultState | None) -> bool:
    """Return whether a kill or pause without a key has no victim left in the `state` after `later`.

    A pause whose messages are still held goes on.
    """
    kind, nodes = start.kind, start.record.nodes or ()
    if state is None or kind.degrades_links or not (kind.kills or kind.pauses):
        return False
    assert start.completed is not None
    victims = state.paused if kind.pauses else state.dead
    return start.completed.index < later.begun.index and victims.isdisjoint(nodes)


def _merge_outcome(start: FaultOperation, stop: FaultOperation | None, dropped: int | None) -> Any:
    """Return the value of a fault's start, with what the operation that ended it reports about it."""
    value = start.record.raw
    if not start.record.is_readable:
        return value
    reported = stop.record.raw if stop and stop.ends(start.fault) and stop.record.is_readable else {}
    outcome = {name: reported[name] for name in STOP_FIELDS if name in reported}
    if dropped is not None:
        outcome[DROPPED] = dropped
    if not outcome and DROPPED not in value:
        return value
    # The start's own count is that of earlier partitions.
    return {name: one for name, one in value.items() if name != DROPPED} | outcome


ANY_NODE = "*"
"""Stands for every node in the result of `find_unsurvivable_fault_times`."""


def find_unsurvivable_fault_times(history: History) -> dict[str, float]:
    """Map each node to the time, in seconds, of its first fault that the system is not required to survive.

    The time is that of the fault's invocation. A fault is listed under the key `ANY_NODE` if its victims are
    unknown, if its kind is unknown, or if the operation that started it did not succeed. Damage follows the
    data when an operator moves it to another node.
    """
    times: dict[str, float] = {}
    for operation in list_nemesis_operations(history):
        nodes = operation.record.nodes
        if not (operation.is_start or operation.begun.f == "start"):  # Jepsen's may start any fault
            continue
        if operation.fault.kind not in KINDS or not operation.has_succeeded:
            nodes = None
        elif not operation.kind.safety_only and times.keys().isdisjoint(operation.record.swapped_disks):
            continue
        for node in [ANY_NODE] if nodes is None else sorted(nodes):
            times.setdefault(node, operation.begun.time / 1e9)
    return times


def is_node_exit_excused_by_fault(fault_times: Mapping[str, float], node: str, at: float) -> bool:
    """Return whether a fault that `node` is not required to survive hit it at or before the time `at`.

    An exit of the node at that time is then not a bug. `fault_times` is the result of
    `find_unsurvivable_fault_times`.
    """
    return any(name in fault_times and fault_times[name] <= at for name in (node, ANY_NODE))


def find_kills_that_forced_elections(history: History) -> Iterator[Fault]:
    """Yield a "kill" fault for each leader that the nemesis restarted in order to force an election.

    The nemesis does that for a fault that must strike during an election. The history has no `start-kill` for
    it.
    """
    for operation in list_nemesis_operations(history):
        deposed, completed = operation.record.deposed, operation.completed
        if completed is not None and deposed is not None and deposed.leader in operation.record.restarted:
            yield Fault(KILL.name, operation.begun.time, completed.time, {"nodes": [deposed.leader]})


def list_effective_faults(history: History) -> list[Fault]:
    """Return the injected faults, without those that affected nothing or were too short to matter."""
    known = list_cluster_fault_states(history)
    return [
        fault
        for fault in list_injected_faults(history)
        if fault.record.has_taken_effect and _is_fault_long_enough(fault, known)
    ]


def merge_fault_intervals(faults: Sequence[Fault]) -> list[tuple[int, int]]:
    """Return the merged intervals, in nanoseconds, during which any fault was active."""
    found: list[tuple[int, int]] = []
    for fault in faults:  # sorted by start time
        if found and fault.begin_ns <= found[-1][1]:
            found[-1] = found[-1][0], max(found[-1][1], fault.end_ns)
        else:
            found.append((fault.begin_ns, fault.end_ns))
    return found


def _is_fault_long_enough(fault: Fault, conditions: Sequence[ClusterFaultState]) -> bool:
    effects, length = fault.kind_definition, fault.end_ns - fault.begin_ns
    if effects.kills or effects.restarts != "never" or effects.operator_action:
        return True
    # This runs between the heal and the recovery, so it must stay fast with thousands of faults.
    first = bisect_right(conditions, fault.begin_ns, key=lambda one: one.end_ns)
    last = bisect_left(conditions, fault.end_ns, key=lambda one: one.begin_ns)
    spare = length - max(INSTANT_NS, min(WORKING_NS, length // 2))
    nodes, awaits_restart = fault.nodes, effects.pauses and fault.key is not None
    if not (awaits_restart or (effects.spares_majority and nodes)):
        return spare >= 0
    down = sum(
        max(0, min(one.end_ns, fault.end_ns) - max(one.begin_ns, fault.begin_ns))
        for one in conditions[first:last]
        if nodes <= (one.dead if awaits_restart else one.dead | one.paused)
    )
    return down <= spare


def _list_leader_changes_between(
    leaders: Sequence[tuple[int, str | None]], begin_ns: int, end_ns: int
) -> tuple[tuple[int, str | None], ...]:
    """Return the (time, leader) pairs of the sorted `leaders` in a fault's time.

    Of consecutive pairs with the same leader, only the first is returned.
    """
    declared: list[tuple[int, str | None]] = []
    first = bisect_left(leaders, begin_ns, key=lambda one: one[0])
    for at, node in leaders[first : bisect_right(leaders, end_ns, key=lambda one: one[0])]:
        if not declared or declared[-1][1] != node:
            declared.append((at, node))
    return tuple(declared)


def compute_state_after(current: ClusterFaultState, operation: FaultOperation) -> ClusterFaultState | None:
    """Return the effect of one fault with a key, or of all without one, after an operation on them."""
    kind, record, starts = operation.kind, operation.record, operation.is_start
    if (
        operation.completed is None
        or not (operation.has_succeeded and record.is_readable)
        or kind.damages_disk
    ):
        return None
    if (kind.cuts and record.cut is None) or ((kind.kills or kind.pauses) and record.nodes is None):
        return None
    cut = frozenset(record.cut or ()) if kind.cuts else current.cut
    nodes, restarted = frozenset(record.nodes or ()), frozenset(record.restarted)
    dead, paused, vague = current.dead - restarted, current.paused - restarted, current.vague
    is_vague = starts and not (kind.victims_known or record.hits_only_client)
    vague = vague | {kind.name} if is_vague else vague - {kind.name}
    client_faults = current.client_faults - {kind.name}
    if starts and record.client_links:
        client_faults |= {kind.name}
    if starts and kind.kills:
        dead, paused = dead | nodes, paused - nodes
    elif kind.pauses:
        paused = paused | nodes if starts else paused - nodes
    elif not starts and kind.stop_starts != "none":
        # A node may have died at a crash point while it was paused.
        dead, paused = frozenset() if kind.stop_starts == "all" else dead - nodes, paused - nodes
    elif starts and record.killed_leader is not None:
        paused -= {record.killed_leader}
    return ClusterFaultState(
        operation.completed.time, current.end_ns, cut, dead, paused, vague, client_faults
    )


def find_last_heal_time_ns(history: History) -> int | None:
    """Return the time in nanoseconds at which the last fault was healed.

    Return None if a fault is still active at the end of the history, or if that is unknown.
    """
    trace = _StateTrace(history)
    known = trace.states
    if not (trace.is_complete and known[-1].is_fault_free):
        return None
    # A whole fault can lie between two fault-free states, while another operation is under way.
    hidden_ns = max((one.begin_ns for one in trace.transient if not one.is_fault_free), default=0)
    heal = known[-1].begin_ns
    for condition in reversed(known):
        if not condition.is_fault_free or condition.begin_ns < hidden_ns:
            break
        if condition.members != known[-1].members and condition.members is not None:
            break  # a later stop has finished a change of the members
        heal = condition.begin_ns
    return heal


def find_first_non_link_fault(history: History) -> Op | None:
    """Return the invocation of the first nemesis operation that may affect the nodes themselves, and not just
    network links.

    Return None if there is no such operation.
    """
    for operation in list_nemesis_operations(history):
        if not operation.is_stop and (operation.record.restarted or not operation.kind.affects_only_links):
            return operation.begun
    return None


@dataclass(frozen=True, slots=True)
class RestartSpan:
    """The events between which a node's process may have ended, or started again."""

    node: str | None
    """None if it may be any node."""
    first: Op
    last: Op | None
    """None if the span lasts until the end of the history."""


class NodeRestartTimeline:
    """The node restarts in a history, whichever fault caused them.

    Each completion lists the nodes that were started since the one before, so those starts are known without
    the fault's kind. The kind adds what no record shows, such as a restart inside an operator's action.
    """

    def __init__(self, history: History) -> None:
        self.spans: list[RestartSpan] = []
        self._active: dict[FaultId, Op] = {}
        """The invocation of the start of each fault that has not been stopped."""
        self._vague: set[FaultId] = set()
        """Those of them during which any node may restart without an event."""
        operations = list_nemesis_operations(history)
        completions = (one.completed for one in list_fault_operations(history) if one.completed)
        self._completions = sorted(completions, key=lambda op: op.index)
        for operation in operations:
            if is_fault_operation(operation.begun.f):
                self._add_recorded_starts(operation)
                self._add_effects_of_kind(operation)
            else:  # Jepsen's `kill`, `start` and others
                self.spans.append(RestartSpan(None, operation.begun, operation.completed))
        self.spans += [RestartSpan(None, self._active[fault], None) for fault in self._vague]
        self._by_node: dict[str, list[RestartSpan]] = {}

    def _add_recorded_starts(self, operation: FaultOperation) -> None:
        first = operation.begun
        if self._active:  # such a fault may have started the node in the background
            earlier = bisect_left(self._completions, first.index, key=lambda op: op.index)
            first = self._completions[earlier - 1] if earlier else first
        self.spans += [RestartSpan(node, first, operation.completed) for node in operation.record.restarted]
        if operation.is_stop and operation.kind.stop_starts != "none":  # also a node that had crashed
            nodes = operation.record.nodes or ()
            self.spans += [RestartSpan(node, operation.begun, operation.completed) for node in nodes]

    def _add_effects_of_kind(self, operation: FaultOperation) -> None:
        fault, record = operation.fault, operation.record
        begun, completed = operation.begun, operation.completed
        # A start without a value may have been any variant, and an empty value gives the worst.
        kind = get_fault_kind(fault.kind, {}) if operation.is_start and not record.raw else operation.kind
        if kind.restarts == "during the operation":
            self.spans.append(RestartSpan(None, begun, completed))
        if not operation.is_start:
            for healed in [*filter(operation.ends, self._active)]:
                start = self._active.pop(healed)
                if healed in self._vague:
                    self._vague.remove(healed)
                    self.spans.append(RestartSpan(None, start, completed))
            return
        self._active.setdefault(fault, begun)
        if kind.restarts == "while it lasts" or (kind.kills and record.nodes is None):
            self._vague.add(fault)
        elif kind.kills:
            self.spans += [RestartSpan(node, begun, completed) for node in record.nodes or ()]

    def list_spans(self, node: str) -> list[RestartSpan]:
        """Return when the node's process may have ended or started."""
        if node not in self._by_node:
            self._by_node[node] = [span for span in self.spans if span.node in (node, None)]
        return self._by_node[node]

    def may_have_restarted(self, node: str, begin_ns: int, end_ns: int) -> bool:
        return any(
            span.first.time <= end_ns and (span.last is None or span.last.time >= begin_ns)
            for span in self.list_spans(node)
        )

    def get_process_generation(self, node: str, event: int) -> int | None:
        """Return a number that identifies the node's process at the event with index `event`. It grows when
        the node restarts.

        If two events have the same number, the node did not restart between them. Return None if the node may
        be restarting at that event.
        """
        begun = [span for span in self.list_spans(node) if span.first.index <= event]
        if any(span.last is None or event <= span.last.index for span in begun):
            return None
        return len(begun)
