"""Reruns a failure of a hunt or a night in its own worker, to find out which of its faults matter.

Rules
-----
1. `harness.campaigns.shrinking.search` chooses the reruns. Each candidate gets one attempt.
2. All reruns of a hunt share `BUDGET_SHARE` of its workers' time. A rerun begins only if it is expected to
   fit into that share and into the hunt's budget. A trial's first rerun only has to end before the cut-off,
   because a long trial may exceed the whole share.
3. A cause leaves up to a third of the remaining share to later causes, and less as the hunt nears its end.
   Only its first rerun may use that reserve.
4. If no script can express a trial, its seed is rerun until it fails, with all its faults. So is that of a
   cell with one fault, and that of a resumed trial, whose stored history and scenario are not trusted.
5. A control repeats the trial without faults, because a mistake in the system's description looks like a bug.
   It follows the first rerun, and is repeated once if the machine was too busy for its verdict.
6. A night has other entries waiting, so it only repeats the seed once.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import causes
from splitbrain.harness.campaigns.night.cross_check import renew_record
from splitbrain.harness.campaigns.night.runs import EntryRuns, RunRequest
from splitbrain.harness.campaigns.shrinking.candidates import (
    Builder,
    Candidate,
    ScriptBuilder,
    SimulationBuilder,
)
from splitbrain.harness.campaigns.shrinking.idle_faults import list_idle_faults
from splitbrain.harness.campaigns.shrinking.repeat_records import RepeatedFailure, identify_fault_set
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.campaigns.shrinking.script_runs import can_inject_script_faults
from splitbrain.harness.campaigns.shrinking.search import Budget, Search
from splitbrain.harness.faults.plan_text import has_turns
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import BrokenHistory, History
from splitbrain.harness.reading.confirmation import add_result, count_repeats, judge_rerun, judge_run
from splitbrain.harness.reading.judge.doubts import SATURATION
from splitbrain.harness.run.control import remove_faults
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import TestRecord, calls, night, repeats
from splitbrain.harness.store.night import RERUNS, RunRecord
from splitbrain.harness.store.redaction import has_named_secret
from splitbrain.harness.store.repeats import SEED, FaultSet
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.worlds.errors import SLOW_START

BUDGET_SHARE = 0.2
_RESERVE = 1 / 3
_CONTROLS_MAX = 2
_RUNS_MAX = 20
"""The most reruns for one cause. A long hunt's share would allow hundreds, which is the job of `shrink`."""


@dataclass(frozen=True, slots=True)
class RerunBudget:
    """The time that one trial's reruns have, at one moment. All values are seconds."""

    share: float
    """The hunt's share for reruns, less what other trials have used."""
    hunt_left: float
    hunt_total: float
    overtime: float
    """The time from the end of the hunt's budget to the cut-off."""

    def compute_limit(self, spent: float, spent_on_cause: float) -> float:
        """Return how long the next rerun may take. The trial's reruns have taken `spent` so far."""
        if not spent and self.hunt_left > 0:
            return self.hunt_left + max(0.0, self.overtime)
        left = self.share - spent
        if spent_on_cause:
            kept = 1 - _RESERVE * min(1.0, self.hunt_left / self.hunt_total)
            left = kept * (left + spent_on_cause) - spent_on_cause
        return min(left, self.hunt_left)


class Confirmation:
    """The control and the reruns of one failed trial. Its causes share them."""

    def __init__(
        self, runs: EntryRuns, read_budget: Callable[[], RerunBudget], *, is_resumed: bool = False
    ) -> None:
        self.runs, self.read_budget, self._is_resumed = runs, read_budget, is_resumed
        self._earlier_runs = len(runs.entry.runs)
        self._entry, self._root = runs.entry, runs.root
        self._done: list[tuple[Candidate, RunRecord]] = []

    @cached_property
    def _record(self) -> TestRecord:
        return self.runs.build_record(RunRequest())

    def confirm(self, keys: Sequence[str], *, defers_reruns: bool = False) -> None:
        """Confirm these failures, and write their counts into the reports. Raises the errors of a run.

        With `defers_reruns`, nothing runs. The entry's `unfinished_causes` are left for later.
        """
        entry = self._entry
        first = entry.trial_runs[0]
        entry.fault_count = sum(first.trial.faults.values()) if first.trial else 0
        entry.unfinished_causes = [*keys]
        steps = [] if defers_reruns else [self._rerun_once, self._run_control, self._narrow_all]
        try:
            for step in steps:
                own_runs = entry.runs[self._earlier_runs :]
                if not self.runs.is_stopped and (not own_runs or own_runs[-1].trial is not None):
                    step()
        except Exception:
            entry.unfinished_causes = []  # the entry's reason names the error; time was not lacking
            raise
        finally:
            for key in keys:
                record, smallest = count_repeats(entry, key)
                directory = self._root / str(smallest.folder) if smallest else None
                RepeatedFailure(record, self._root / str(first.folder), directory).write()

    def _run_control(self) -> None:
        entry = self._entry
        if night.read_plan(entry).is_empty or any(run.role == "control" for run in entry.runs):
            return
        seconds = min(run.seconds or 0.0 for run in entry.trial_runs)
        for _ in range(_CONTROLS_MAX):
            if self.runs.is_stopped or seconds >= self.runs.seconds_left:
                return
            record = remove_faults(self._record, self._measure_time_limit())
            record = renew_record(record, self.runs.options.command_prefix)
            control = self.runs.perform(RunRequest("control", record))
            entry.unfinished_causes = [
                key for key in entry.unfinished_causes if judge_run(control, key) != "failed"
            ]
            if control.outcome != "unknown" or not was_crowded(control):
                return

    def _rerun_once(self) -> None:
        self._narrow(self._entry.unfinished_causes[0], runs_max=1)

    def _narrow_all(self) -> None:
        for cause in [*self._entry.unfinished_causes]:
            if self._narrow(cause):
                self._entry.unfinished_causes.remove(cause)

    def _narrow(self, cause: str, runs_max: int = _RUNS_MAX) -> bool:
        """Rerun the trial with ever fewer faults. Return False if the time ran out first."""
        builder, spent_before = self._create_builder(cause), self._entry.rerun_seconds
        search = self._create_search(builder, runs_max)
        for candidate, run in self._done:
            search.add_result(candidate.rebind(builder) if builder else candidate, judge_run(run, cause))
        while True:
            spent = self._entry.rerun_seconds
            if not (rerun := search.choose(self.read_budget().compute_limit(spent, spent - spent_before))):
                return search.is_finished
            candidate = rerun.candidate
            script = candidate.scenario if candidate.experiment else None
            run = self.runs.perform(RunRequest(script=script, faults=self._describe_faults(candidate)))
            self._done.append((candidate, run))
            if run.trial is None:
                return False
            search.learn(rerun, judge_run(run, cause), run.seconds or 0.0, self._list_missed(script, run))

    def _create_search(self, builder: Builder | None, runs_max: int) -> Search:
        main_seconds = 0.0 if self.runs.is_simulated else self._measure_time_limit() / self._record.speed
        first = [Candidate(None, (), main_seconds, attempts_max=1 if self.runs.is_simulated else RERUNS)]
        if builder is not None:
            self._entry.fault_count, first = len(builder.suspects), builder.list_first()
        # The first run may also have compiled and measured, so the latest is the better guide.
        planned, latest = main_seconds, self._entry.runs[-1]
        if self._done:
            candidate, latest = self._done[-1]
            planned = candidate.seconds
        overhead = max(0.0, (latest.seconds or 0.0) - planned)
        return Search(first, Budget(runs_max=runs_max), _list_smaller, overhead=overhead)

    def _measure_time_limit(self) -> float:
        """Return the trial's time limit. If that was only a bound, return how long the trial has taken."""
        trial = self._entry.trial_runs[0]
        if not (trial.seconds and has_turns(self._entry.nemesis)):
            return self._record.time_limit
        seconds = trial.seconds * self._record.speed
        if self.runs.is_simulated:
            seconds = store.read_results(self._root / str(trial.folder)).seconds
        return min(self._record.time_limit, math.ceil(seconds))

    def _list_missed(self, script: scenario.Scenario | None, run: RunRecord) -> frozenset[str]:
        if script and run.outcome == "unknown":
            with suppress(OSError, BrokenHistory):
                return list_idle_faults(script, History.read(self._root / str(run.folder) / "history.jsonl"))
        return frozenset()

    def _describe_faults(self, candidate: Candidate) -> FaultSet:
        if candidate.experiment is None:
            return FaultSet(size=self._entry.fault_count, key=SEED)
        size = len(candidate.faults)  # a long script has copies
        return replace(identify_fault_set(candidate.scenario), size=size)

    def _create_builder(self, cause: str) -> Builder | None:
        """Return None if only the seed can repeat the trial, or if it has no fault to spare."""
        if self._is_resumed or (self._entry.cell is not None and self._entry.fault_count <= 1):
            return None
        first = self._entry.trial_runs[0]
        assert first.trial is not None
        failure = next((one for one in first.trial.failures if one.symptom == cause), None)
        has_secrets = any(map(has_named_secret, self._entry.options))  # a script would store them
        if failure is None or has_secrets or self._record.has_existing_nodes:
            return None
        directory = self._root / str(first.folder)
        try:
            if self.runs.is_simulated:
                return SimulationBuilder(scenario.read(directory / "scenario.json"), failure)
            record = replace(self._record, judging=store.read_test_record(directory).judging)
            history = History.read(directory / "history.jsonl")
            base, recorded = extract_script(record, history, cause, directory)
            builder = ScriptBuilder(base, recorded, failure, _find_hit_time(directory, history, cause))
        except scenario.BrokenScenario:
            return None
        whole = builder.select(builder.suspects)
        return builder if whole and can_inject_script_faults(whole.scenario) else None


def was_crowded(run: RunRecord) -> bool:
    """Return whether a busy machine has delayed a trial's run."""
    return run.trial is not None and not {SATURATION.code, SLOW_START}.isdisjoint(run.trial.problems)


def _list_smaller(best: Candidate) -> list[Candidate]:
    return [one for one in best.list_smaller() if one.faults]  # the control is the rerun without any


def _find_hit_time(directory: Path, history: History, cause: str) -> float | None:
    with suppress(OSError, store.StoreError, msgspec.MsgspecError):
        made = calls.read(directory).calls
        if made and (call := causes.find_faulted_call(history, store.read_results(directory), cause, made)):
            return call.sent
    return None


def repeat_seed(runs: EntryRuns, first: RunRecord) -> None:
    """Repeat a night's run, and record whether its failure has returned."""
    again, original = runs.cross_check(runs.perform(RunRequest())), runs.root / str(first.folder)
    # A crash image has counted its own reruns.
    if not first.is_red or repeats.read(original):
        return
    key = _read_red_keys(runs, first)[0]
    count = len(list_effective_faults(History.read(original / "history.jsonl")))
    result = judge_rerun(again.outcome, has_key=again.is_red and key in _read_red_keys(runs, again))
    record = repeats.Repeats(symptom=key, fault_count=count)
    record = add_result(record, FaultSet(size=count, key=SEED), result)
    if record.sets:
        RepeatedFailure(record, original).write()


def _read_red_keys(runs: EntryRuns, run: RunRecord) -> list[str]:
    return [
        key for key in list_keys(store.read_results(runs.root / str(run.folder))) if key not in run.open_keys
    ]
