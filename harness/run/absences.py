"""Ends a plan's faults at a takeover, and adds the faults that a promise of availability still needs.

Most faults are shorter than the promised time. Making them all longer would slow every passing run, and
change the schedule of every seed.

Rules
-----
1. Only the kinds of fault whose timing the user has left open are added, and only with the user's targets.
2. A fault is repeated if it ended before the rest served. It lasts until they do, or have broken the promise.
3. With `AvailabilityPromise.adds_faults`, each entry gets one fault that outlasts the promised time, because
   a service may fail only after a while. Its other victims and kinds get a fault as in rule 2.
4. The system recovers before each such fault, so that the fault neither hides nor inherits an outage.
5. A broken promise is watched until load cannot explain it, because its reruns share the processors.
6. A plan's fault with `until` lasts until the rest has served every operation again for a while, so that both
   sides get writes. If the rest was never disturbed, it may not have noticed the loss, so that while begins
   after the system's time for a failover. Rules 2, 4 and 5 apply too, even beyond the fault's `duration`.
7. Each `OutageBound` gets a fault that outlasts it. A bound on errors also gets one that ends well within it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import product

from splitbrain.checkers._common.absences import Absence
from splitbrain.checkers._common.outages import OutageFinder
from splitbrain.checkers.outage_bounds import BoundedOutages
from splitbrain.checkers.promised_service import PROOF_SECONDS, JudgedAbsence, PromisedService
from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Generator, Operation
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import DATACENTER, LEADER, ONE
from splitbrain.harness.records.losable_nodes import count_losable, is_target, iter_voting_groups
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.starvation import compute_conclusive_seconds
from splitbrain.harness.test import Test

FAULTS_MAX = 12
SLOW_RECOVERIES_MAX = 2
"""How many recoveries may use up their time without complete evidence, before no more faults are added."""

_FIRST_LOOK_SECONDS = 2.5
_LOOK_GROWTH = 0.125
_SERVICE_SECONDS = 3.0
"""How long the rest serves after a takeover, before the fault ends."""
_AMPLE_SHARE = 0.9
"""A fault that lasted this share of the system's time for a failover should have shown one."""
_ANY_NODE_WORDS = frozenset({ONE, "rolling", "relapse", "straggler"})


@dataclass(frozen=True, slots=True)
class AddedFault:
    """A fault on some nodes, or without `nodes` on the leader."""

    kind: str
    nodes: frozenset[str] = frozenset()
    is_repetition: bool = False
    is_long: bool = field(default=False, compare=False)
    """Whether it lasts beyond the promised time even if the rest serves."""
    not_before_ns: int = field(default=0, compare=False)
    seconds: float | None = None
    """Its length, if that does not depend on what the clients see."""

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


def compute_longest_absence_seconds(test: Test) -> float:
    """Return how long a watched fault and the wait before it may take, or 0 if the run has none."""
    if test.nemesis.turns:
        return test.time_limit + _compute_promise_seconds(test)
    is_fixed = test.is_simulated or test.script is not None or test.resumption is not None
    return 0.0 if is_fixed or not test.nemesis.untimed else _compute_promise_seconds(test)


def _compute_promise_seconds(test: Test) -> float:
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
        self.checker = _build_checker(test)
        self._test, self._promise = test, self.checker.promise
        self._added: set[AddedFault] = set()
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
        for fault in (
            *self._iter_repetitions(judged),
            *self._iter_untried(judged),
            *self._iter_for_bounds(history),
        ):
            if fault not in self._added:
                self._added.add(fault)
                must_wait = fault.is_repetition or self._promise.rejoin_seconds
                ready_ns = promised.find_ready_ns(fault.nodes, int(history.time[-1])) if must_wait else 0
                return replace(fault, not_before_ns=ready_ns)
        return None

    def _iter_repetitions(self, judged: Sequence[JudgedAbsence]) -> Iterator[AddedFault]:
        ample_seconds = _AMPLE_SHARE * self._test.system.get_fault_duration_seconds(self._test.options)
        for one in judged:
            absence = one.absence
            is_ample = absence.period.seconds >= ample_seconds
            for fault in self._iter_equivalents(absence, is_ample) if one.status != "kept" else ():
                alike = [other for other in judged if fault.is_like(other.absence)]
                seconds = sum(other.absence.period.seconds for other in alike)
                if is_ample or (seconds >= ample_seconds and all(other.status != "kept" for other in alike)):
                    yield replace(fault, is_long=self._lacks_long_fault(judged, absence.entries))

    def _iter_equivalents(self, absence: Absence, is_ample: bool) -> Iterator[AddedFault]:
        """Yield the faults that repeat an absence. The leader may be another node by now."""
        for fault in absence.period.faults:
            words = self._test.nemesis.untimed.get(fault.kind)
            if words is None or fault.record.planned_seconds is not None:
                continue
            follows_leader = absence.has_leader and (LEADER in words or absence.away.isdisjoint(words))
            if follows_leader:
                yield AddedFault(fault.kind, is_repetition=True)
            if not follows_leader or (is_ample and len(absence.away) > 1):
                yield AddedFault(fault.kind, absence.away, is_repetition=True)

    def _iter_untried(self, judged: Sequence[JudgedAbsence]) -> Iterator[AddedFault]:
        if not self._promise.adds_faults:
            return
        has_leader = any(one.absence.has_leader for one in judged)
        faults = [
            AddedFault(kind, nodes, is_long=self._lacks_long_fault(judged, [entry]))
            for kind in sorted(self._test.nemesis.untimed)
            for entry in self._promise.without
            for nodes in self._list_victims(entry, has_leader)
            if self._is_permitted(kind, entry, nodes)
        ]
        kept = [one.absence for one in judged if one.status == "kept" and len(one.absence.period.faults) == 1]
        for fault in sorted(faults, key=lambda one: not one.is_long):
            if fault.is_long or not any(map(fault.is_like, kept)):
                yield fault

    def _iter_for_bounds(self, history: History) -> Iterator[AddedFault]:
        test = self._test
        terms = test.options, self.checker.recovery_seconds, test.operation_timeout
        for bound in self._promise.bounds:
            checker = BoundedOutages(self._promise, bound, *terms)
            if checker.check(history).valid == "invalid":
                continue
            met = [*checker.iter_encounters(history)]
            for kind, nodes in product(
                sorted(test.nemesis.untimed), self._list_victims(bound.without, False)
            ):
                if not self._is_permitted(kind, bound.without, nodes):
                    continue
                fault = AddedFault(kind, nodes, is_repetition=True)
                alike = [one for one in met if fault.is_like(one.absence)]
                if not any(one.is_long for one in alike):
                    yield replace(fault, seconds=bound.seconds + PROOF_SECONDS)
                if bound.limits_errors and all(one.is_long for one in alike):
                    yield replace(fault, seconds=bound.seconds / 3)

    def _lacks_long_fault(self, judged: Sequence[JudgedAbsence], entries: Sequence[str]) -> bool:
        seconds = self._promise.within_seconds + PROOF_SECONDS
        tested = {
            entry for one in judged if one.absence.period.seconds >= seconds for entry in one.absence.entries
        }
        return self._promise.adds_faults and not tested.issuperset(entries)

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
        options, words = self._test.options, self._test.nemesis.untimed[kind]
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


async def inject_and_watch(
    test: Test, driver: PhaseDriver, fault: AddedFault, clients: Generator
) -> Generator | None:
    """Start the fault, and run the clients until it has a result. Return their remaining operations.

    The caller heals the fault.
    """
    left = await driver.run_generator(clients, deadline=fault.not_before_ns, await_clients=False)
    if left is None or driver.problems.must_stop():
        return left
    await driver.run_generator(gen.nemesis(fault.build_start(test.nodes)), await_clients=False)
    if fault.seconds is not None:
        end_ns = driver.now() + gen.nanoseconds(fault.seconds)
        return await driver.run_generator(left, deadline=end_ns, await_clients=False)
    full_seconds = _build_checker(test).promise.within_seconds + PROOF_SECONDS
    looks = _list_looks(full_seconds, compute_longest_absence_seconds(test), is_long=fault.is_long)
    return await _watch(test, driver, left, looks)


async def await_takeover(
    test: Test, driver: PhaseDriver, fault: PlannedFault, clients: Generator
) -> Generator | None:
    """Run the clients until the active fault may end by rule 6. Return their remaining operations."""
    assert fault.duration is not None
    least_seconds = min(max(_SERVICE_SECONDS, test.long_fault_seconds), fault.duration)
    looks = [max(fault.min_duration or 0, least_seconds)]
    while looks[-1] < max(fault.duration, _compute_promise_seconds(test)):
        looks.append(looks[-1] + max(1.0, _LOOK_GROWTH * looks[-1]))
    return await _watch(test, driver, clients, sorted({*looks, fault.duration}), fault.duration)


def find_next_turn_ns(test: Test, driver: PhaseDriver) -> int | None:
    """Return when the last victims count as voters again, or None if the promise is broken already."""
    if not _compute_promise_seconds(test):
        return 0
    checker, history = _build_checker(test), driver.recorder.read_history()
    promised = checker.find_absences(history)
    if any(one.status == "broken" for one in checker.judge_absences(history, promised.absences)):
        return None
    return promised.find_ready_ns(frozenset(test.nodes), driver.now())


async def _watch(
    test: Test, driver: PhaseDriver, clients: Generator, looks: Sequence[float], takeover_seconds: float = 0.0
) -> Generator | None:
    """Run the clients until the active fault has decided the promise, and is past its wait for a takeover."""
    begin_ns = driver.now()
    for seconds in looks:
        deadline_ns = begin_ns + gen.nanoseconds(seconds)
        if driver.problems.must_stop():
            break
        if (left := await driver.run_generator(clients, deadline=deadline_ns, await_clients=False)) is None:
            return None
        if takeover_seconds and not driver.problems.must_stop():
            await driver.idle_until(deadline_ns)  # the workload may have no operations left
        clients, history = left, driver.recorder.read_history()
        judged, within = [], 0.0
        if _compute_promise_seconds(test):
            checker = _build_checker(test)
            own = [one for one in checker.find_absences(history).absences if one.period.end_ns > begin_ns]
            judged, within = checker.judge_absences(history, own), checker.promise.within_seconds
        if any(one.status == "broken" and _is_conclusive(one, within) for one in judged):
            break
        are_errors_usual = seconds >= within + PROOF_SECONDS + test.operation_timeout
        is_kept = all(one.is_served or (one.status == "kept" and are_errors_usual) for one in judged)
        if is_kept and (seconds >= takeover_seconds or _has_taken_over(test, history, begin_ns, deadline_ns)):
            break
    return clients


def _has_taken_over(test: Test, history: History, begin_ns: int, now_ns: int) -> bool:
    if (state := get_service_account(history).periods[-1].state) is None:
        return False
    # The nodes that have lost the most links need not serve. In a partial partition, those are both ends.
    links = Counter(node for link in state.cut for node in link)
    away = state.dead | state.paused | {node for node in links if links[node] == max(links.values())}
    hosts = [host for host in test.options.client_nodes if host not in away] or test.options.client_nodes
    served_ns = OutageFinder(history, 0.0).find_return_ns(hosts, begin_ns, now_ns)
    if served_ns == begin_ns:
        served_ns += gen.nanoseconds(test.system.get_fault_duration_seconds(test.options))
    return served_ns is not None and now_ns >= served_ns + gen.nanoseconds(_SERVICE_SECONDS)


def _build_checker(test: Test) -> PromisedService:
    promise, recovery_seconds = (
        test.options.roles.available,
        test.system.get_max_recovery_seconds(test.options),
    )
    assert promise is not None
    return PromisedService(promise, test.options, recovery_seconds)


def _is_conclusive(judged: JudgedAbsence, within_seconds: float) -> bool:
    """Return whether the outage has lasted long enough for rule 5."""
    if (outage := judged.outage) is None:
        return False
    needed_seconds = compute_conclusive_seconds(within_seconds)
    return outage.has_ended or outage.until_ns - outage.deadline_ns >= (needed_seconds - within_seconds) * 1e9


def _list_looks(full_seconds: float, longest_seconds: float, *, is_long: bool) -> list[float]:
    """Return the times at which to judge the fault. They are few, because each look reads the history."""
    steps = [_FIRST_LOOK_SECONDS * 2**power for power in range(10)]
    early = [] if is_long else [step for step in steps if step < full_seconds]
    late = [full_seconds + step for step in (0.0, *steps) if full_seconds + step < longest_seconds]
    return [*early, *late, longest_seconds]
