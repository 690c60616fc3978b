"""Chooses the turns of a run: the faults that `harness.run.cycle` times, one after the other.

Rules
-----
1. A run *owes* a whole cycle to each fault whose timing the user left open, and to each of its named targets.
   Without targets, the leader or each service of an application gets one, and a crash also hits all replicas
   together. Kinds that can be active together then overlap for at least half of the time limit. The run goes
   past its time limit for all this. Further faults follow only while they fit.
2. If no leader is known, a fault on the leader is repeated for each replica. Unless the user has aimed at the
   leader, that ends with the first takeover. If no loss disturbs the clients, and one node has served all
   writes, that node stands in for the leader. Failing that, if the user has aimed at the leader, each replica
   is also lost for as long as a failover may take.
3. A fault that has missed is tried again alone, unless the user has said when it starts.
4. After a schedule with fixed times, a fault gets one more cycle if a restart may have hidden each of its
   recoveries. Schedules that overlap on purpose are exempt.
5. A failure detector gets a fault that outlasts its bound, unless the workload sees it react sooner. A
   promise of availability gets the faults that `harness.run.absences` lists.
6. The faults of a plan with `until` have one cycle each. An optional one is left out after a fault that
   lasted its whole `duration`.
7. Once a known leader has been replaced, the faults that take nodes away are brief. They last as long as that
   takeover did, and not as long as the system says that one may take.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from splitbrain.harness.faults.kinds import FaultKind
from splitbrain.harness.faults.operations import is_fault_operation, is_fault_start
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.faults.timeline import (
    Fault,
    collect_fault_names,
    list_effective_faults,
    list_injected_faults,
)
from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.records.availability import LEADER
from splitbrain.harness.run import absences, changes_of_size, evidence, takeover
from splitbrain.harness.run.cycle import FaultCycle, Outcome, Turn
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.injection import FaultInjector
from splitbrain.harness.run.live_service import LiveService
from splitbrain.harness.systems.addresses import explain_fixed_addresses
from splitbrain.harness.systems.declared import list_replicated_nodes
from splitbrain.harness.test import FaultSeries, Test
from splitbrain.harness.verdict import NO_TAKEOVER
from splitbrain.harness.workload_profile import get_profile

_SUCCESSION = "succession"
_RETRIES = 3
_RETRIED_FAULTS_MAX = 20
"""If more faults have missed, none is tried again. Each is tried alone, so a long plan would take hours."""
_AGEING_SECONDS_MAX = 600.0
"""The longest wait for writes that are older than `loses`, unless the time limit is longer."""
_QUIET_SECONDS = (0.2, 1.0)
_LENGTH_FACTORS = (0.4, 1.2)
"""The range by which the length of a further fault differs from that of the first."""


def compute_longest_cycle_seconds(test: Test) -> float:
    """Return how long one fault and the waits before it may take."""
    bounds = [series.fault.duration or 0.0 for series in test.nemesis.series]
    hold_seconds = max([takeover.compute_bound_seconds(test), test.long_fault_seconds, *bounds])
    return _AGEING_SECONDS_MAX + hold_seconds + absences.compute_promise_seconds(test) if bounds else 0.0


class TurnTaker:
    """The order of one run's cycles."""

    def __init__(
        self,
        test: Test,
        driver: PhaseDriver,
        cycle: FaultCycle,
        injector: FaultInjector,
        service: LiveService,
        *,
        shares_processors: bool,
    ) -> None:
        self._driver, self._cycle = driver, cycle
        self._injector, self._service, self._shares_processors = injector, service, shares_processors
        # A restart waits for a thorough recovery from the other faults, which the run's end has anyway.
        self._series = sorted(
            test.nemesis.series, key=lambda one: one.timing != "open" or not one.kind.needs_restart
        )
        self._turns = {series.name: _iter_turns(series) for series in self._series}
        self._random = test.make_random_generator("turns")
        self._takeover_seconds = 0.0
        """How long the longest fault with a takeover has lasted."""
        self._brief_seconds = 0.0
        """How long a brief fault lasts, or 0 if no leader has been replaced yet."""
        self._lacks_takeover: set[str] = set()
        """The faults that have waited in vain. Their later turns do not wait again."""

    @property
    def _test(self) -> Test:
        return self._cycle.test

    async def take_further_turns(self) -> None:
        """Take turns while they fit into the time limit. The kinds alternate. Raises `Ended`."""
        for turn in self._iter_further_turns():
            latest_ns = self._find_latest_ns(turn)
            await self._cycle.await_recovery(turn, latest_ns)
            if self._driver.now() >= latest_ns:
                return
            await self._perform(turn)

    async def await_recovery(self) -> None:
        """Wait until any fault may follow, which may take a whole recovery phase. Raises `Ended`."""
        for turn in itertools.islice(self._iter_further_turns(), 1):
            await self._cycle.await_recovery(turn)

    def _iter_further_turns(self) -> Iterator[Turn]:
        alternating = itertools.chain.from_iterable(zip(*self._turns.values(), strict=False))
        for number, drawn in enumerate(alternating):
            seconds = drawn.seconds * self._random.uniform(*_LENGTH_FACTORS)
            turn = replace(drawn, seconds=seconds, quiet_seconds=self._random.uniform(*_QUIET_SECONDS))
            # A failure detector must also undo a reaction that it has only begun, so not all are long.
            long = replace(turn, min_seconds=self._test.long_fault_seconds)
            is_long = number % 3 == 1 and self._driver.now() < self._find_latest_ns(long)
            yield long if is_long else turn

    def _find_latest_ns(self, turn: Turn) -> int:
        """Return the last time at which a turn fits into the time limit, with its passive observation."""
        starts = sum(is_fault_start(step.f) for step in turn.steps)
        if self._may_be_brief(turn):
            seconds = self._brief_seconds
        else:
            seconds = self._takeover_seconds if _is_on_leader(turn) else 0.0
            seconds = max(seconds or turn.seconds, self._takeover_seconds, turn.min_seconds)
        observed_seconds = self._test.seconds_after_heal * self._test.workload.is_passive
        return self._cycle.limit_ns - nanoseconds(starts * seconds + turn.quiet_seconds + observed_seconds)

    # --- What is owed

    async def take_planned_turns(self) -> None:
        """Take one turn for each fault of a plan with `until`. Raises `Ended`."""
        has_reached_bound = False
        for number, series in enumerate(self._series):
            fault = series.fault
            if fault.is_optional and has_reached_bound:
                continue  # it would only delay the final reads by as long again
            turn = replace(
                next(self._turns[series.name]),
                seconds=self._test.system.get_fault_duration_seconds(self._test.options)
                + takeover.UNTIL_SERVICE_SECONDS,
                min_seconds=fault.min_duration or 0.0,
                not_before_ns=absences.find_ready_ns(self._test, self._driver) if number else 0,
                quiet_seconds=(fault.trigger.start or 0.0) if number else 0.0,
            )
            has_reached_bound = (await self._take(turn)).seconds >= (fault.duration or math.inf)

    async def take_owed_turns(self) -> None:
        """Take the turns that the faults so far have left owing. Raises `Ended`."""
        service, faults = self._service, self._list_effective_faults()
        are_equal = self._test.options.roles.has_majority
        for series in self._series:
            own = [fault for fault in faults if fault.key == series.key]
            # Among equal nodes, it does not matter which one a kind of fault has hit.
            alike = [one for one in self._series if one.kind == series.kind] if are_equal else [series]
            is_hidden = (service.recovered | service.recovering).isdisjoint(one.key for one in alike)
            if series.timing == "open" and not self._has_had_whole_cycle(series, own):
                await self._take_whole_cycles(series, is_first=not own)
            elif own and is_hidden and series.timing != "overlapping":
                for turn in itertools.islice(self._turns[series.name], 1):
                    await self._take(replace(turn, steps=turn.steps[:1], awaits_takeover=False))
        await self._retry_missed_faults()
        await self._make_missing_changes_of_size()
        long_fault = evidence.choose_long_fault(self._test, self._injector.build_history())
        if long_fault and not (self._driver.reaction and self._driver.reaction.has_seen_detection):
            await self._take(self._build_added_turn(*long_fault, awaits_takeover=False))
        await self._test_availability()

    def _has_had_whole_cycle(self, series: FaultSeries, faults: Sequence[Fault]) -> bool:
        """Return whether the faults of a schedule were ready and felt by chance."""
        if not faults or faults[-1].begin_ns < self._find_aged_ns(series.kind):
            return False
        has_new_leader = any(len({node for _, node in fault.leaders if node}) > 1 for fault in faults)
        return has_new_leader or not self._may_need_takeover(series)

    def _may_need_takeover(self, series: FaultSeries) -> bool:
        if series.fault.hits_client_links:
            return False
        test, roles = self._test, self._test.options.roles
        has_leader = roles.has_majority and roles.has_replicas and not test.workload.is_passive
        may_hit_leader = series.aims_at_leader or (has_leader and not series.fault.words)
        return may_hit_leader and series.kind.isolates_nodes and len(test.nodes) > 1

    async def _take_whole_cycles(self, series: FaultSeries, *, is_first: bool) -> None:
        """Apply rules 1 and 2."""
        count = len(series.fault.variants) if series.has_alternatives and is_first else 1
        turns = [*itertools.islice(self._turns[series.name], max(1, count))]
        if turns and (nodes := self._list_service_nodes(series)):
            turns = [replace(turns[0], steps=[Operation(turns[0].steps[0].f, node)]) for node in nodes]
        elif turns and turns[0].steps[0].value == _SUCCESSION and not self._is_minority_bearable(series):
            turns.insert(0, replace(turns[0], steps=[Operation(turns[0].steps[0].f, LEADER)]))
        if turns and self._needs_crash_of_all(series):
            turns.append(replace(turns[-1], steps=[Operation(turns[0].steps[0].f, "all")], seconds=1.0))
        aged_ns = self._choose_first_start_ns(series.kind)
        for number, turn in enumerate(turns):
            is_long = series.kind.isolates_nodes and not number
            long_seconds = self._test.long_fault_seconds * is_long
            steps = turn.steps[:1] if long_seconds else turn.steps
            first = replace(
                turn, steps=steps, min_seconds=long_seconds, not_before_ns=aged_ns, ends_when_noticed=is_long
            )
            is_leaders_turn = _is_on_leader(turn) and (series.aims_at_leader or not number)
            if is_leaders_turn and (series.aims_at_leader or self._may_need_takeover(series)):
                await self._hit_leader(first)
            else:
                await self._take(first)

    def _needs_crash_of_all(self, series: FaultSeries) -> bool:
        """Return whether replicas could hide from each other's crashes that they keep nothing."""
        kind = series.kind
        is_crash = kind.kills and not (kind.is_graceful or kind.changes_addresses or series.fault.words)
        has_data = get_profile(self._test.workload).stores_data
        return is_crash and has_data and len(list_replicated_nodes(self._test.options)) > 1

    def _is_minority_bearable(self, series: FaultSeries) -> bool:
        """Return whether the loss of the leader with a minority will do to test a failover."""
        options = self._test.options
        return (
            bool(series.fault.words or options.roles.available)
            or min(options.servers, len(options.nodes)) < 5
        )

    def _list_service_nodes(self, series: FaultSeries) -> list[str]:
        """Return a replica of each service of an application, if the user has left the targets open."""
        test, roles, kind = self._test, self._test.options.roles, series.kind
        if roles.has_majority or series.fault.words or series.fault.links or not kind.isolates_nodes:
            return []
        victims = set(Survival(roles.survives).list_survivors(test.nodes, kind.name))
        if kind.changes_addresses:
            victims -= set(explain_fixed_addresses(test.system, test.options))
        services = (sorted(victims.intersection(hosts)) for hosts in roles.services.values())
        return [self._random.choice(nodes) for nodes in services if nodes]

    async def _hit_leader(self, turn: Turn) -> None:
        test, is_aimed = self._test, turn.series.aims_at_leader
        declared = test.options.roles.failover_seconds
        lengths = [max(turn.seconds, declared + takeover.compute_service_seconds(test) if declared else 0.0)]
        if is_aimed and not declared:  # clients need not notice the loss of a leader that they still reach
            lengths.append(takeover.compute_bound_seconds(test))
        for seconds in lengths:
            has_taken_over = False
            for _ in list_replicated_nodes(test.options) or test.nodes[:1]:
                outcome = await self._take(replace(turn, seconds=seconds))
                # A slow response looks like a takeover too, but the same node goes on serving the writes.
                has_taken_over |= outcome.has_taken_over and self._find_only_writer() is None
                if outcome.knew_leader or outcome.was_in_vain or (has_taken_over and not is_aimed):
                    return
                turn = replace(turn, min_seconds=0.0)
            if has_taken_over or outcome.wait is None:
                return
            if (writer := self._find_only_writer()) is not None:
                # Clients that follow redirects still reach a primary that is cut off from its standbys.
                start = Operation(turn.steps[0].f, writer)
                await self._take(
                    replace(turn, series=replace(turn.series, key=None), steps=[start], writer=writer)
                )
                return

    def _find_only_writer(self) -> str | None:
        """Return the replica that has served all writes, although the clients send them to several nodes."""
        options, writers = self._test.options, self._service.list_writers()
        is_primary = len(writers) == 1 and writers[0] in list_replicated_nodes(options)
        asked = {self._test.get_node_of_thread(thread) for thread in range(self._test.concurrency)}
        return writers[0] if is_primary and len(asked) > 1 else None

    def _find_aged_ns(self, kind: FaultKind) -> int:
        """Return from when on a fault of this kind must keep some writes, in spite of `loses`."""
        if not (window_ns := _find_loss_window_ns(self._test, kind)):
            return 0
        window_ns += nanoseconds(takeover.compute_service_seconds(self._test))
        since_ns = self._service.first_success_ns or 0
        for fault in self._list_effective_faults():
            is_early = fault.begin_ns < since_ns + window_ns
            if is_early and _find_loss_window_ns(self._test, fault.kind_definition):
                since_ns = fault.end_ns  # it may have taken all earlier writes
        return since_ns + window_ns

    def _choose_first_start_ns(self, kind: FaultKind) -> int:
        """Return when a kind's first fault may start, or report that the wait for old writes is too long."""
        if _find_loss_window_ns(self._test, kind) <= max(
            self._cycle.limit_ns, nanoseconds(_AGEING_SECONDS_MAX)
        ):
            return self._find_aged_ns(kind)
        message = (
            f"No write was older than `loses` at a fault {kind.name}, so durability was not tested. "
            f"A run waits at most {_AGEING_SECONDS_MAX:g} s for that: lower `loses`, or raise --time-limit "
            "above it."
        )
        self._driver.problems.add("doubt", message, code="no-old-write")
        return 0

    async def _retry_missed_faults(self) -> None:
        by_name = {series.name: series for series in self._series if series.may_repeat}
        for attempt in range(_RETRIES):
            faults = list_injected_faults(self._injector.build_history())
            effective = collect_fault_names(self._list_effective_faults())
            # One more try gives a node the time to write. After that, its disk will stay unused.
            futile = collect_fault_names([one for one in faults if attempt and one.record.unwritten])
            repeatable = by_name.keys() - futile
            unmet = (names & repeatable for names in self._test.nemesis.asked if not names & effective)
            missed = [min(names) for names in unmet if names]
            for name in missed if len(missed) <= _RETRIED_FAULTS_MAX else ():
                for turn in itertools.islice(self._turns[name], 1):
                    factor = 2**attempt if turn.series.timing == "open" else 1
                    await self._take(replace(turn, seconds=turn.seconds * factor, awaits_takeover=False))

    async def _make_missing_changes_of_size(self) -> None:
        for series, change in changes_of_size.list_missing_changes(
            self._test, self._injector.build_history()
        ):
            start = Operation(series.kind.start_operation_name, ["one", change])
            seconds = takeover.compute_service_seconds(self._test)
            await self._take(Turn(series, [start], seconds, awaits_takeover=False))

    async def _test_availability(self) -> None:
        if not absences.map_targets(self._test):
            return
        planner = absences.AbsencePlanner(self._test, shares_processors=self._shares_processors)
        while fault := planner.choose_fault(self._driver.recorder.read_history()):
            start = fault.build_start(self._test.nodes)
            turn = self._build_added_turn(start, fault.seconds, awaits_takeover=not fault.is_exact)
            await self._take(replace(turn, not_before_ns=fault.not_before_ns))

    def _build_added_turn(self, start: Operation, seconds: float, *, awaits_takeover: bool) -> Turn:
        """Return a turn on chosen victims. It has no key, so the plan does not choose them again."""
        name = start.f.removeprefix("start-")
        series = next(one for one in self._series if one.kind.name == name)
        least_seconds = seconds or takeover.compute_service_seconds(self._test)
        return Turn(replace(series, key=None), [start], least_seconds, seconds, awaits_takeover)

    # --- One turn

    async def _take(self, turn: Turn) -> Outcome:
        if self._service.recovering and turn.series.timing != "until":
            turn = replace(turn, quiet_seconds=self._random.uniform(*_QUIET_SECONDS))
        await self._cycle.await_recovery(turn)
        return await self._perform(turn)

    async def _perform(self, turn: Turn, *, may_repeat: bool = True) -> Outcome:
        series = turn.series
        has_had_takeover = self._takeover_seconds > 0
        if self._may_be_brief(turn):
            seconds = min(turn.seconds, self._brief_seconds)
            turn = replace(turn, is_brief=True, seconds=seconds, quiet_seconds=_QUIET_SECONDS[0])
        if series.name in self._lacks_takeover:
            turn = replace(turn, awaits_takeover=False)
        outcome = await self._cycle.perform(turn)
        if outcome.has_taken_over and not turn.min_seconds:
            self._takeover_seconds = max(self._takeover_seconds, outcome.seconds)
        if outcome.wait and outcome.wait.loss.leader and outcome.wait.taken_over_ns:
            seconds = (outcome.wait.taken_over_ns - outcome.wait.begin_ns) / 1e9
            self._brief_seconds = seconds + takeover.compute_brief_service_seconds(self._test)
        if not (outcome.wait and outcome.was_in_vain):
            return outcome
        if outcome.wait.loss.is_required and has_had_takeover and may_repeat and series.timing != "until":
            await self._cycle.await_whole_recovery()  # the last victim may not have caught up yet
            return await self._perform(turn, may_repeat=False)
        self._lacks_takeover.add(series.name)
        if outcome.wait.loss.is_required:
            message = _describe_missing_takeover(self._test, turn, outcome.wait.loss, outcome.seconds)
            self._driver.problems.add("doubt", message, code=NO_TAKEOVER)
        return outcome

    def _may_be_brief(self, turn: Turn) -> bool:
        series = turn.series
        # A turn without a key was added for evidence, which needs its whole length.
        is_open = series.timing == "open" and series.key is not None and not turn.min_seconds
        return is_open and turn.kind.isolates_nodes and self._brief_seconds > 0

    def _list_effective_faults(self) -> list[Fault]:
        return list_effective_faults(self._injector.build_history())


def _iter_turns(series: FaultSeries) -> Iterator[Turn]:
    """Yield the faults of the series' schedules without their times. A constant fault yields none."""
    for number in itertools.count():
        operations = series.draw(number)
        readings = [*{one.f: one for one in operations if not is_fault_operation(one.f)}.values()]
        turns, starts = [], list[Operation]()
        for operation in filter(lambda one: is_fault_operation(one.f), operations):
            if is_fault_start(operation.f):
                starts.append(operation)
            elif starts:
                seconds = ((operation.time or 0) - (starts[0].time or 0)) / 1e9
                turns.append(Turn(series, [*starts, *readings], seconds / len(starts)))
                starts = []
        if not turns:
            return
        yield from turns


def _find_loss_window_ns(test: Test, kind: FaultKind) -> int:
    """Return the longest `loses` that applies to a kind of fault, or 0."""
    applies = {"crash": kind.needs_restart, "power cut": kind.loses_unsynced, "failover": True}
    exemptions = test.promise.unless if test.promise else ()
    windows = (one.window_seconds for one in exemptions if one.only_loses_writes and applies[one.after])
    return nanoseconds(max(filter(None, windows), default=0))


def _is_on_leader(turn: Turn) -> bool:
    value = turn.steps[0].value
    words = value if isinstance(value, list | tuple) else [value]
    return any(word in (LEADER, _SUCCESSION) for word in (*words, *turn.series.fault.all_victims))


def _describe_missing_takeover(test: Test, turn: Turn, loss: takeover.Loss, seconds: float) -> str:
    slower, none = "set `failover` in the system file", "write `without = []` under [available]"
    if not takeover.has_system_file(test):
        slower = "return its time from `get_fault_duration_seconds`"
        none = "return `AvailabilityPromise(without=())` from `get_availability_promise`"
    if turn.series.fault.until:
        slower += " and raise the fault's `duration`"
    victims = f"the leader {loss.leader}" if loss.leader else format_nodes(sorted(loss.away))
    if turn.writer:
        victims = f"{turn.writer}, which served all writes"
    return (
        f"No other node took over in the {seconds:.0f} s of the fault {turn.kind.name} on {victims}, so no "
        f"failover was tested. If the system needs longer, {slower}. If it has no failover, {none}."
    )
