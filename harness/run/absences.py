"""Lists the faults that a promise of availability still needs, and judges the one that is active.

A fault ends soon after the rest serves again, but a service may fail only after a while.

Rules
-----
1. Only the kinds of fault whose timing the user has left open are added, and only with the user's targets.
2. With `AvailabilityPromise.adds_faults`, each entry gets one fault that outlasts the promised time. Its
   other victims and kinds get an ordinary cycle.
3. Each `OutageBound` gets a fault that outlasts it. A bound on errors also gets one that ends well within it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import Literal

from splitbrain.checkers._common.absences import Absence
from splitbrain.checkers.outage_bounds import BoundedOutages
from splitbrain.checkers.promised_service import PROOF_SECONDS, JudgedAbsence, PromisedService
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import DATACENTER, LEADER, ONE
from splitbrain.harness.records.losable_nodes import count_losable, is_target, iter_voting_groups
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.starvation import compute_conclusive_seconds
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.test import Test

FAULTS_MAX = 12

_ANY_NODE_WORDS = frozenset({ONE, "rolling", "relapse", "straggler"})


@dataclass(frozen=True, slots=True)
class AddedFault:
    """A fault on some nodes, or without `nodes` on the leader."""

    kind: str
    nodes: frozenset[str] = frozenset()
    seconds: float = 0.0
    """How long it lasts even if the rest serves."""
    is_exact: bool = False
    """Whether it ends then, whatever the clients see."""
    not_before_ns: int = 0

    def is_like(self, absence: Absence) -> bool:
        has_victims = absence.away == self.nodes if self.nodes else absence.has_leader
        return has_victims and any(fault.kind == self.kind for fault in absence.period.faults)

    def build_start(self, all_nodes: Sequence[str]) -> Operation:
        kind, away = get_fault_kind(self.kind), sorted(self.nodes)
        if not away:
            return Operation(kind.start_operation_name, LEADER)
        if not kind.cuts:
            return Operation(kind.start_operation_name, {"target": "+".join(away), "nodes": away})
        rest = [node for node in all_nodes if node not in away]
        cut = [*product(away, rest), *product(rest, away)]
        return Operation(kind.start_operation_name, {"target": "+".join(away), "cut": cut})


def map_targets(test: Test) -> dict[str, Sequence[str]]:
    """Return the kinds of fault that the run may add, each with the user's words for it."""
    if test.is_simulated or not compute_promise_seconds(test):
        return {}
    series = [one for one in test.nemesis.series if one.may_test_availability]
    targets: dict[str, Sequence[str]] = {}
    for one in series:
        targets[one.kind.name] = (*targets.get(one.kind.name, ()), *one.fault.words)
    return targets | {one.kind.name: () for one in series if not one.fault.words}


def compute_promise_seconds(test: Test) -> float:
    """Return how long one fault may need to decide the promise, or 0 if there is none."""
    promise = test.options.roles.available
    if not (promise and promise.parts):
        return 0.0
    waiting = max(promise.rejoin_seconds, test.system.get_max_recovery_seconds(test.options))
    seconds = max([promise.within_seconds, *(bound.seconds for bound in promise.bounds)])
    return waiting + compute_conclusive_seconds(seconds) + test.operation_timeout


class AbsencePlanner:
    """Chooses the added faults of one run, from its history so far."""

    def __init__(self, test: Test, *, shares_processors: bool = False) -> None:
        self.checker, self._targets = _build_checker(test), map_targets(test)
        self._test, self._promise = test, self.checker.promise
        self._added: set[tuple[str, frozenset[str], float]] = set()
        self._shares_processors = shares_processors

    def choose_fault(self, history: History) -> AddedFault | None:
        """Return the next fault, or None if the promise is tested or broken. No fault is returned twice."""
        promised = self.checker.find_absences(history)
        if promised.last_fault is not None or len(self._added) >= FAULTS_MAX:
            return None
        judged = self.checker.judge_absences(history, promised.absences)
        broken, within = [one for one in judged if one.status == "broken"], self._promise.within_seconds
        if any(not self._shares_processors or _is_conclusive(one, within) for one in broken):
            return None
        for fault in (*self._iter_untried(judged), *self._iter_for_bounds(history)):
            if (identity := (fault.kind, fault.nodes, fault.seconds * fault.is_exact)) not in self._added:
                self._added.add(identity)
                must_wait = fault.is_exact or self._promise.rejoin_seconds
                ready_ns = promised.find_ready_ns(fault.nodes, int(history.time[-1])) if must_wait else 0
                return replace(fault, not_before_ns=ready_ns)
        return None

    def _iter_untried(self, judged: Sequence[JudgedAbsence]) -> Iterator[AddedFault]:
        if not self._promise.adds_faults:
            return
        has_leader = any(one.absence.has_leader for one in judged)
        faults = [
            AddedFault(kind, nodes, self._compute_missing_seconds(judged, entry))
            for kind in sorted(self._targets)
            for entry in self._promise.without
            for nodes in self._list_victims(entry, has_leader)
            if self._is_permitted(kind, entry, nodes)
        ]
        kept = [one.absence for one in judged if one.status == "kept" and len(one.absence.period.faults) == 1]
        for fault in sorted(faults, key=lambda one: not one.seconds):
            if fault.seconds or not any(map(fault.is_like, kept)):
                yield fault

    def _iter_for_bounds(self, history: History) -> Iterator[AddedFault]:
        test = self._test
        terms = test.options, self.checker.recovery_seconds, test.operation_timeout
        for bound in self._promise.bounds:
            checker = BoundedOutages(self._promise, bound, *terms)
            if checker.check(history).valid == "invalid":
                continue
            met = [*checker.iter_encounters(history)]
            for kind, nodes in product(sorted(self._targets), self._list_victims(bound.without, False)):
                if not self._is_permitted(kind, bound.without, nodes):
                    continue
                fault = AddedFault(kind, nodes, is_exact=True)
                alike = [one for one in met if fault.is_like(one.absence)]
                if not any(one.is_long for one in alike):
                    yield replace(fault, seconds=bound.seconds + PROOF_SECONDS)
                if bound.limits_errors and all(one.is_long for one in alike):
                    yield replace(fault, seconds=bound.seconds / 3)

    def _compute_missing_seconds(self, judged: Sequence[JudgedAbsence], entry: str) -> float:
        """Return the length of the entry's long fault, or 0 if it has had one."""
        seconds = self._promise.within_seconds + PROOF_SECONDS
        lengths = (one.absence.period.seconds for one in judged if entry in one.absence.entries)
        return seconds if max(lengths, default=0.0) < seconds else 0.0

    def _list_victims(self, entry: str, has_leader: bool) -> list[frozenset[str]]:
        """Return the sets of nodes that test an entry. The empty set stands for the leader."""
        options = self._test.options
        groups: list[Sequence[str]] = []
        if not is_target(entry, options):
            return [frozenset(options.list_replicas(entry))]
        if entry == DATACENTER:
            return [frozenset(one.nodes) for one in options.split_by_datacenter()]
        if entry == ONE:
            groups = [[node] for node in options.nodes]
        elif entry != LEADER:
            for voters in iter_voting_groups(self._promise, options):
                if size := count_losable(entry, len(voters)):
                    groups += [voters[start : start + size] for start in range(0, len(voters), size)]
        leader: list[frozenset[str]] = [frozenset()] if entry == LEADER or (has_leader and groups) else []
        return [*leader, *map(frozenset, groups)]

    def _is_permitted(self, kind: str, entry: str, nodes: frozenset[str]) -> bool:
        """Return whether the user's targets include these nodes, and their loss can be judged."""
        options, words = self._test.options, self._targets[kind]
        hosts = set(options.client_nodes) - nodes
        if get_fault_kind(kind).cuts:
            hosts &= set(options.nodes)
        spared = Survival(options.roles.survives).find_spared_nodes(options.nodes, kind)
        if not hosts or nodes & spared or not nodes.issubset(options.nodes):
            return False
        if not words or entry in words or (len(nodes) <= 1 and _ANY_NODE_WORDS.intersection(words)):
            return True
        if not nodes:
            return LEADER in words
        return nodes <= {node for word in words for node in options.list_replicas(word)}


def find_ready_ns(test: Test, driver: PhaseDriver) -> int:
    """Return when the last victims count as voters again."""
    if not compute_promise_seconds(test):
        return 0
    promised = _build_checker(test).find_absences(driver.recorder.read_history())
    return promised.find_ready_ns(frozenset(test.nodes), driver.now())


def judge_active_fault(test: Test, history: History, begin_ns: int) -> Literal["kept", "broken"] | None:
    """Return how the fault that began at this time has decided the promise, or None if it has not yet."""
    checker = _build_checker(test)
    own = [one for one in checker.find_absences(history).absences if one.period.end_ns > begin_ns]
    judged, within = checker.judge_absences(history, own), checker.promise.within_seconds
    if any(one.status == "broken" and _is_conclusive(one, within) for one in judged):
        return "broken"
    are_errors_usual = history.time[-1] - begin_ns >= (within + PROOF_SECONDS + test.operation_timeout) * 1e9
    is_kept = all(one.is_served or (one.status == "kept" and are_errors_usual) for one in judged)
    return "kept" if is_kept else None


def _build_checker(test: Test) -> PromisedService:
    promise = test.options.roles.available
    recovery_seconds, _ = find_longest_recovery(test.system, test.options)
    assert promise is not None
    return PromisedService(promise, test.options, recovery_seconds)


def _is_conclusive(judged: JudgedAbsence, within_seconds: float) -> bool:
    """Return whether the outage has lasted long enough for rule 5."""
    if (outage := judged.outage) is None:
        return False
    needed_seconds = compute_conclusive_seconds(within_seconds)
    return outage.has_ended or outage.until_ns - outage.deadline_ns >= (needed_seconds - within_seconds) * 1e9
