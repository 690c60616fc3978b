"""Decides when a fault that takes nodes away has been felt.

Rules
-----
1. The other nodes have *taken over* when they serve every kind of operation again. If the fault hit a known
   leader, the system must also name another one. The fault then goes on for a while, so that both sides get
   requests.
2. A takeover is awaited if the lost node has replicas that can go on without it, and it may have been the
   leader. After the loss of several nodes, it is awaited only if it is promised, or the user has named them.
   It is not awaited if the system declares that it has no failover, or if the client is cut off too.
3. An awaited takeover from one node is *required*. Without one by the bound, the run is `unknown`.
4. A fault that a promise of availability covers lasts until that promise is kept or broken. A broken one is
   watched until load cannot explain it, because its reruns share the processors.
5. A *brief* fault ends as soon as the others have served some operations. The run's first takeover has
   already given the checkers their evidence, and a further one only gives a bug another chance to show.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from splitbrain.checkers.promised_service import PROOF_SECONDS
from splitbrain.harness.faults.kinds import FaultKind, FaultRecord
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.timeline import LEADER_TARGETS, ClusterFaultState
from splitbrain.harness.records.availability import LEADER
from splitbrain.harness.records.losable_nodes import list_covering_entries
from splitbrain.harness.run import absences
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.live_service import LiveService
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test

BOUND_SECONDS_MIN, BOUND_FAILOVERS = 40.0, 4
"""A takeover is awaited this long, or for so many of the system's times for a failover."""

UNTIL_SERVICE_SECONDS = 3.0
"""How long the rest serves before a plan's fault with `until` ends."""

_SERVICE_OPERATIONS = 60
_SERVICE_SECONDS_MIN, _SERVICE_SECONDS_MAX = 2.0, 10.0
_BRIEF_SERVICE_SECONDS_MIN = 0.5
_CALM_NS = 2_100_000_000
"""The time without errors after which `checkers.faults` also sees a takeover."""
_LOOK_GROWTH = 0.125


def has_system_file(test: Test) -> bool:
    return isinstance(test.system, DescribedSystem)


def compute_bound_seconds(test: Test) -> float:
    return max(BOUND_SECONDS_MIN, BOUND_FAILOVERS * test.system.get_fault_duration_seconds(test.options))


def compute_service_seconds(test: Test) -> float:
    """Return how long the clients need to put something at stake, or to show what a takeover has broken."""
    return min(max(_SERVICE_SECONDS_MIN, _SERVICE_OPERATIONS / test.rate), _SERVICE_SECONDS_MAX)


def compute_brief_service_seconds(test: Test) -> float:
    """Return how long the others serve before a brief fault ends."""
    return min(max(_BRIEF_SERVICE_SECONDS_MIN, _SERVICE_OPERATIONS / test.rate), _SERVICE_SECONDS_MAX)


@dataclass(frozen=True, slots=True)
class Loss:
    """The nodes that a fault has taken away, and what the rest owes its clients."""

    away: frozenset[str] = frozenset()
    leader: str | None = None
    """The known leader, if it is among them."""
    is_awaited: bool = False
    is_required: bool = False
    is_promised: bool = False
    is_symmetric: bool = False
    """Whether two nodes were cut apart, and either may be the one that has to take over."""

    @staticmethod
    def assess(
        test: Test, kind: FaultKind, record: FaultRecord, leader: str | None, fault: PlannedFault
    ) -> Loss:
        """Return the loss of a start with this record. `leader` was known before it."""
        if record.client_links:  # the clients might not see a takeover
            return Loss()
        options, roles, promise = test.options, test.options.roles, test.options.roles.available
        down = frozenset(record.nodes or () if kind.kills or kind.pauses else ())
        state = ClusterFaultState(0, 0, cut=frozenset(record.cut or ()), dead=down)
        groups = [*state.find_connected_components(test.nodes)]
        rest = max(groups, key=lambda group: (len(group), leader not in group), default=frozenset())
        away = frozenset(test.nodes) - rest
        if not away or any(map(rest.issuperset, state.cut)):
            # In a partial partition, the nodes that have lost the most links need not serve.
            links = Counter(node for link in state.cut for node in link)
            return Loss(frozenset(node for node in links if links[node] == max(links.values())))
        if leader and leader not in away and record.target in LEADER_TARGETS and options.datacenters == 1:
            leader = None if record.note else min(away)  # it has changed since the cycle asked
        has_leader = leader in away
        is_promised = bool(promise and list_covering_entries(promise, options, away, has_leader=has_leader))
        has_no_failover = promise and (not promise.parts or (roles.has_majority and promise.without))
        # Several nodes may hold all copies of some data, although they are a minority.
        is_bearable, is_aimed = is_promised or len(away) == 1, LEADER in fault.words
        may_fail_over = is_promised or ((is_bearable or bool(fault.words)) and not has_no_failover)
        is_replaceable = may_fail_over and _has_successors(test, away, is_aimed)
        is_due = is_replaceable and (has_leader or leader is None)
        return Loss(
            away,
            leader if is_due else None,
            is_awaited=is_due or is_promised,
            is_required=is_due and is_bearable,
            is_promised=is_promised,
            is_symmetric=kind.cuts and leader is None and len(test.nodes) == 2,
        )


def _has_successors(test: Test, away: frozenset[str], is_aimed: bool) -> bool:
    roles = test.options.roles
    if not roles.has_majority:
        return any(away < set(replicas) for replicas in roles.services.values())
    datacenter = test.options.restrict_to_datacenter_of(min(away))
    servers = datacenter.nodes[: datacenter.servers]
    lost = len(away.intersection(servers))
    # One of two is no majority, but a primary's only backup often takes over.
    is_pair = (lost, len(servers)) == (1, 2) and (is_aimed or has_system_file(test))
    return roles.has_replicas and (0 < 2 * lost < len(servers) or is_pair)


@dataclass(slots=True)
class TakeoverWait:
    """The wait for one loss, from its start."""

    test: Test
    driver: PhaseDriver
    service: LiveService
    get_leader: Callable[[], str | None]
    loss: Loss
    begin_ns: int
    quiet_seconds: float
    """The fault's length if the rest is never disturbed. It may not notice the loss any sooner."""
    min_seconds: float
    bound_seconds: float
    service_seconds: float
    is_brief: bool = False
    taken_over_ns: int | None = None
    """When the rest took over, or None if it has not, or had no need to."""
    is_served: bool = False
    has_broken_promise: bool = False
    _replaced_ns: int | None = None
    _next_look_seconds: float = 0.0

    def is_over(self) -> bool:
        now_ns = self.driver.now()
        seconds = (now_ns - self.begin_ns) / 1e9
        self._observe(now_ns)
        if self.taken_over_ns is None:
            is_felt = self.is_served and seconds >= self.quiet_seconds
        else:
            served = (now_ns - self.taken_over_ns) / 1e9 / self.service_seconds
            may_still_fail = not (self.is_brief or self._is_calm(now_ns))
            is_felt = served >= (2 if may_still_fail else 1)
            # A burst of answers to waiting requests is no service.
            halfway_ns = self.taken_over_ns + int(self.service_seconds * 5e8)
            is_felt = is_felt and not self.service.has_stalled(self._hosts, halfway_ns, now_ns)
        if is_felt and self.is_brief:
            return True
        may_end = (is_felt and seconds >= self.min_seconds) or seconds >= self.bound_seconds
        return self._is_promise_decided(now_ns, seconds, may_end) if self.loss.is_promised else may_end

    @property
    def _hosts(self) -> list[str]:
        hosts = self.test.options.client_nodes
        return [host for host in hosts if host not in self.loss.away] or [*hosts]

    def _is_calm(self, now_ns: int) -> bool:
        return all(now_ns - self.service.last_error_ns.get(host, 0) > _CALM_NS for host in self._hosts)

    def _observe(self, now_ns: int) -> None:
        leader, must_replace = self.get_leader(), self.loss.leader is not None
        if must_replace and self._replaced_ns is None and leader and leader not in self.loss.away:
            self._replaced_ns = now_ns
        sides = [self._hosts, *[self.loss.away] * self.loss.is_symmetric]
        returns_ns = [self.service.find_return_ns(hosts, now_ns) for hosts in sides]
        returned_ns = None if None in returns_ns else max(filter(None, returns_ns), default=0)
        # A system may be unable to name its new leader while a node is away.
        still_leads = must_replace and self._replaced_ns is None and (leader is not None or not returned_ns)
        self.is_served = returned_ns is not None and not still_leads
        times_ns = [time_ns for time_ns in (returned_ns, self._replaced_ns) if time_ns]
        self.taken_over_ns = max(times_ns) if self.is_served and times_ns else None

    def _is_promise_decided(self, now_ns: int, seconds: float, may_end: bool) -> bool:
        """Apply rule 4. The looks are few, because each one reads the history."""
        promise = self.test.options.roles.available
        assert promise is not None
        is_calm = self.is_served and self._is_calm(now_ns)
        if may_end and (is_calm or seconds >= absences.compute_promise_seconds(self.test)):
            return True
        is_overdue = not self.is_served and seconds >= promise.within_seconds + PROOF_SECONDS
        if seconds < self._next_look_seconds or not (may_end or is_overdue):
            return False
        self._next_look_seconds = seconds + max(1.0, _LOOK_GROWTH * seconds)
        status = absences.judge_active_fault(self.test, self.driver.recorder.read_history(), self.begin_ns)
        self.has_broken_promise = status == "broken"
        return self.has_broken_promise or (may_end and status == "kept")
