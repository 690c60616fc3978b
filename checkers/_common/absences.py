"""Finds the periods in which some nodes were away, and nothing else was wrong.

Rules
-----
1. A node is *away* if it is dead, frozen, or cut off in both directions. The *rest* can all reach each other,
   and no fault of another sort is active.
2. A host that is no node, such as a spared proxy, still reaches both sides, so it has promised nothing during
   a cut. Nor has any host during a fault on the client, whose library may need any node for any request.
3. A node that is back from an earlier fault is *unsettled* until a client has seen it serve, or its time to
   recover is over. Unless the system can do without that node too, the promised time counts from then on.
4. Nothing is promised after a replacement of a member, or a fault that no system has to survive: the history
   does not say how many votes are left.
5. After an addition or a removal, the promise is about the new members. A node that may or may not be one
   counts as a member that is away.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.service_account import DECLINE, Period, ServiceAccount
from splitbrain.harness.faults.timeline import LEADER_TARGETS, ClusterFaultState, Fault
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.losable_nodes import list_covering_entries
from splitbrain.harness.records.options import Options


@dataclass(frozen=True, slots=True)
class Absence:
    """A period in which the nodes `away` were lost to the `rest`."""

    period: Period
    away: frozenset[str]
    rest: frozenset[str]
    entries: Sequence[str] = ()
    """The entries of the promise that cover it."""
    settled_ns: int = 0
    """When the last unsettled node had to be back. That may be after the period's start."""

    @property
    def state(self) -> ClusterFaultState:
        assert self.period.state is not None
        return self.period.state

    @property
    def has_leader(self) -> bool:
        """Whether the leader is known to be among the lost nodes."""
        return any(has_hit_leader(fault, self.away) for fault in self.period.faults)

    def describe(self) -> str:
        """Return a clause such as "n1 was dead and n2, n3 were cut off"."""
        dead, paused = self.state.dead, self.state.paused
        groups = {"dead": dead & self.away, "frozen": paused & self.away}
        groups["joining or leaving"] = frozenset(self.state.undecided) - dead - paused
        groups["cut off"] = self.away.difference(*groups.values())
        return " and ".join(
            f"{', '.join(sorted(nodes))} {'was' if len(nodes) == 1 else 'were'} {how}"
            for how, nodes in groups.items()
            if nodes
        )


UNSEEN_REQUESTS = (
    "Service during faults cannot be judged, because the requests of `load` are not recorded. Add a request "
    "to [operations], which runs beside it."
)


def has_only_unseen_requests(history: History) -> bool:
    """Return whether the clients only connected, and a system file's `load` sent the requests."""
    return "probe" in history.fs and "connection" in history.keys


def has_hit_leader(fault: Fault, away: frozenset[str]) -> bool:
    """Return whether the fault was aimed at the leader, or the system first named one of the lost nodes."""
    is_aimed = fault.record.target in LEADER_TARGETS and not fault.record.note
    return is_aimed or any(leader in away for _, leader in fault.leaders[:1])


def list_absences(period: Period, nodes: Sequence[str]) -> list[Absence]:
    """Return an absence for each group that is fully connected. A partition has one for each side."""
    state = period.state
    if state is None or not all(fault.kind_definition.isolates_nodes for fault in period.faults):
        return []
    if state.client_faults:
        return []
    # The others need not see a gracefully stopped node fail, but it is certainly dead.
    graceful = {fault.kind for fault in period.faults if fault.kind_definition.is_graceful}
    state = replace(state, vague=state.vague - graceful)
    voters = frozenset(state.list_voters(nodes))
    return [
        Absence(period, voters - rest, rest)
        for group in state.find_connected_components(nodes)
        if len(group) < len(voters) and not any(map(group.issuperset, state.cut))
        if (rest := group.difference(state.undecided))
    ]


def merge_equal_periods(periods: Sequence[Period]) -> list[Period]:
    """Join the periods around each change that changed nothing, such as a kill of a dead node."""
    merged: list[Period] = []
    for period in periods:
        if len(merged) >= 2 and _is_continuation(merged[-2], merged[-1], period):
            merged[-2:] = [replace(merged[-2], end_ns=period.end_ns)]
        else:
            merged.append(period)
    return merged


def _is_continuation(before: Period, change: Period, after: Period) -> bool:
    if before.kind != "fault" or before.state is None or after.state is None:
        return False
    lasting = [fault for fault in before.faults if fault.end_ns >= after.end_ns]
    is_same = after.state == replace(before.state, begin_ns=after.state.begin_ns, end_ns=after.state.end_ns)
    held = frozenset[str]().union(*(fault.nodes for fault in lasting))
    passing = (fault for fault in change.faults if fault not in lasting)
    return is_same and all(fault.record.cut is None and fault.nodes <= held for fault in passing)


def _select_voters(options: Options, state: ClusterFaultState | None) -> Options:
    """Return the options whose nodes are those that may be members in this state."""
    if state is None or state.members is None:
        return options
    voters = tuple(state.list_voters(options.nodes))
    return replace(options, nodes=voters, servers=len(voters))


def list_hosts(absence: Absence, options: Options) -> list[str]:
    """Return the hosts that get requests, and must serve them during the absence."""
    options = _select_voters(options, absence.state)
    return [
        host
        for host in options.client_nodes
        if host in absence.rest or not (host in options.nodes or absence.state.cut)
    ]


def ends_promise(fault: Fault, promise: AvailabilityPromise) -> bool:
    """Return whether rule 4 applies. Where the promise names voters, maintenance may demote one."""
    kind = fault.kind_definition
    may_demote = kind.has_adapter_variants and bool(promise.voters)
    is_replacement = kind.replaces_nodes and fault.record.members is None
    return kind.safety_only or is_replacement or may_demote


class PromisedAbsences:
    """The absences of a history that a promise covers."""

    def __init__(
        self, account: ServiceAccount, promise: AvailabilityPromise, options: Options, recovery_seconds: float
    ) -> None:
        self._promise, self._options = promise, options
        self._answers = account.attempts.take(account.attempts.result <= DECLINE)
        self._recovery_ns = round(recovery_seconds * 1e9)
        self._returned_ns: dict[str, int] = {}
        """When each node's last fault ended."""
        self._rejoining_seconds: dict[str, float] = {}
        """How much time without faults each node still needs to regain its vote."""
        self.last_fault: Fault | None = None
        """The fault after which nothing is promised."""
        self.absences = [*self._scan(merge_equal_periods(account.periods))]

    def find_ready_ns(self, away: frozenset[str], now_ns: int) -> int:
        """Return from when on a further fault of these nodes would be judged without any allowance."""
        rejoined_ns = now_ns + round(max(self._rejoining_seconds.values(), default=0.0) * 1e9)
        hidden = self._list_unsettled(away, now_ns).difference(self._options.client_nodes)
        return max([rejoined_ns, *(self._returned_ns[node] + self._recovery_ns for node in hidden)])

    def _scan(self, periods: Sequence[Period]) -> Iterator[Absence]:
        hit: frozenset[str] = frozenset()
        for period in periods:
            self.last_fault = next((one for one in period.faults if ends_promise(one, self._promise)), None)
            if self.last_fault is not None:
                return
            if period.kind == "change":
                hit = hit.union(*(fault.nodes for fault in period.faults if fault.end_ns <= period.end_ns))
                continue
            self._follow_members(period.state)
            self._returned_ns |= dict.fromkeys(hit, period.begin_ns)
            self._rejoining_seconds |= dict.fromkeys(hit, self._promise.rejoin_seconds)
            if period.kind != "fault":
                hit = frozenset()
                for node in self._rejoining_seconds:
                    self._rejoining_seconds[node] -= period.seconds
                continue
            sides = list_absences(period, self._options.nodes)
            covered = [one for one in map(self._add_terms, sides) if one.entries]
            if len(covered) == 1:  # of two equal sides, either may be the one that goes on
                yield covered[0]
            hit = min((one.away for one in covered or sides), key=len, default=frozenset(self._options.nodes))

    def _follow_members(self, state: ClusterFaultState | None) -> None:
        """Apply rule 5."""
        if state is not None and state.members is not None:
            self._options = _select_voters(self._options, state)
            self._promise = replace(self._promise, voters=self._promise.voters and self._options.nodes)

    def _add_terms(self, absence: Absence) -> Absence:
        voteless = {node for node, seconds in self._rejoining_seconds.items() if seconds > 0}
        voteless &= {*self._options.nodes}
        entries = self._list_entries(absence.away | voteless, has_leader=absence.has_leader)
        if not (entries and list_hosts(absence, self._options)):
            return absence
        unsettled = self._list_unsettled(absence.away, absence.period.begin_ns)
        settled_ns = max((self._returned_ns[node] + self._recovery_ns for node in unsettled), default=0)
        if unsettled and self._list_entries(absence.away | voteless | unsettled):
            without_them = replace(absence, entries=entries, rest=absence.rest - unsettled)
            if unsettled.issubset(self._options.client_nodes) and list_hosts(without_them, self._options):
                return without_them
        return replace(absence, entries=entries, settled_ns=settled_ns)

    def _list_entries(self, away: frozenset[str], *, has_leader: bool = False) -> list[str]:
        return list_covering_entries(self._promise, self._options, away, has_leader=has_leader)

    def _list_unsettled(self, away: frozenset[str], at_ns: int) -> frozenset[str]:
        return frozenset(
            node
            for node, returned_ns in self._returned_ns.items()
            if node not in away
            and node in self._options.nodes
            and at_ns < returned_ns + self._recovery_ns
            and not self._was_seen_serving(node, returned_ns, at_ns)
        )

    def _was_seen_serving(self, node: str, begin_ns: int, end_ns: int) -> bool:
        answers = self._answers.between(begin_ns, end_ns)
        if node in self._options.client_nodes:
            answers = answers.on_nodes([node])
        elif self._list_entries(frozenset({node}), has_leader=True):
            return False  # the others answer without it
        return bool((answers.ended_ns <= end_ns).any())
