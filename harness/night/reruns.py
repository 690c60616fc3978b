"""Reruns a hunt's failed trial, to find out which of its faults matter.

Rules
-----
1. Until a rerun fails, short guesses take turns with long scripts. After that, each rerun has only some of
   the faults of the smallest one that failed (`harness.confirmation`, `harness.shrinking.narrowing`).
2. All reruns of a hunt share `BUDGET_SHARE` of its workers' time. A rerun begins only if it is expected to
   fit into that share and into the hunt's budget. One that is too long gives way to a shorter one.
3. A cause leaves up to a third of the remaining share to later causes, and less as the hunt nears its end.
   Only its first rerun may use that reserve.
4. If no script can express a trial, its seed is rerun until it fails, with all its faults.
5. A rerun that has missed a fault is tried once more without waiting for it. What it waited for, such as a
   line in a log, may have come from the faults that were left out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.confirmation import Narrowing, count_repeats, judge_run
from splitbrain.harness.history import BrokenHistory, History
from splitbrain.harness.night import causes
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.shrinking.idle_faults import list_idle_faults
from splitbrain.harness.shrinking.narrowing import list_subsets
from splitbrain.harness.shrinking.repeat_records import RepeatedFailure, identify_fault_set
from splitbrain.harness.shrinking.script_extraction import extract_script
from splitbrain.harness.shrinking.script_runs import can_inject_script_faults
from splitbrain.harness.shrinking.subsets import Rerun, RerunBuilder, ScriptBuilder, SimulationBuilder
from splitbrain.harness.store import TestRecord, calls
from splitbrain.harness.store.night import RERUNS, EntryRecord, RunRecord
from splitbrain.harness.store.redaction import has_named_secret
from splitbrain.harness.store.repeats import SEED, FaultSet
from splitbrain.harness.worlds.catalogue import get_world_traits

BUDGET_SHARE = 0.2
_RESERVE = 1 / 3
_RUNS_MAX = 20
"""The most reruns for one cause. A long hunt's share would allow hundreds, which is the job of `shrink`."""


@dataclass(frozen=True, slots=True)
class RerunBudget:
    """The time that one trial's reruns have, at one moment. All values are seconds."""

    share: float
    """The hunt's share for reruns, less what other trials have used."""
    hunt_left: float
    hunt_total: float

    def compute_limit(self, spent: float, spent_on_cause: float) -> float:
        """Return how long the next rerun may take. The trial's reruns have taken `spent` so far."""
        left = self.share - spent
        if spent_on_cause:
            kept = 1 - _RESERVE * min(1.0, self.hunt_left / self.hunt_total)
            left = kept * (left + spent_on_cause) - spent_on_cause
        return min(left, self.hunt_left)


@dataclass
class FaultSearch:
    """The reruns of one failed trial. Its causes share them."""

    entry: EntryRecord
    root: Path
    record: TestRecord
    """The trial's options, with their secrets."""
    run: Callable[[scenario.Scenario | None, FaultSet], RunRecord]
    """Runs a scenario, or the trial's seed, and adds the run to `entry`."""
    read_budget: Callable[[], RerunBudget]
    _done: list[tuple[Rerun, RunRecord]] = field(default_factory=list)

    def narrow(self, cause: str) -> bool:
        """Rerun the trial with ever fewer faults. Return False if the time ran out first."""
        builder, retries = self._create_builder(cause), list[Rerun]()
        narrowing, spent_before = self._create_narrowing(builder), self.entry.rerun_seconds
        for rerun, run in self._done:
            narrowing.learn(rerun, judge_run(run, cause))
        for _ in range(_RUNS_MAX):
            spent, is_finished = self.entry.rerun_seconds, True
            limit = self.read_budget().compute_limit(spent, spent - spent_before)
            for rerun in filter(self._can_run, chain(retries, narrowing.iter_due())):
                if self._estimate_seconds(rerun) < limit:
                    break
                is_finished = False
            else:
                return is_finished
            self._done.append((rerun, run := self.run(rerun.scenario, self._describe_faults(rerun))))
            if run.trial is None:
                break
            narrowing.learn(rerun, judge_run(run, cause))
            retries = self._list_retries(builder, rerun, run)
        return False

    def _list_retries(self, builder: RerunBuilder | None, rerun: Rerun, run: RunRecord) -> list[Rerun]:
        if isinstance(builder, ScriptBuilder) and rerun.scenario and run.outcome == "unknown":
            with suppress(OSError, BrokenHistory):
                history = History.read(self.root / str(run.folder) / "history.jsonl")
                if retry := builder.build_retry(rerun, list_idle_faults(rerun.scenario, history)):
                    return [retry]
        return []

    @property
    def _is_simulated(self) -> bool:
        return get_world_traits(self.entry.world).is_simulated

    def _create_narrowing(self, builder: RerunBuilder | None) -> Narrowing[Rerun]:
        if builder is None:
            return Narrowing([Rerun((), None, attempts_max=1 if self._is_simulated else RERUNS)])
        self.entry.fault_count = len(builder.suspects)

        def iter_smaller(failed: Rerun) -> Iterator[Rerun]:
            ranked = tuple(fault for fault in builder.suspects if fault in failed.faults)
            passed = [rerun.faults for rerun in narrowing.list_passed()]
            return (builder.build_rerun(kept, failed) for kept in list_subsets(ranked, passed))

        narrowing = Narrowing(builder.list_first_reruns(), iter_smaller)
        return narrowing

    def _can_run(self, rerun: Rerun) -> bool:
        if rerun.scenario is None or self._is_simulated:
            return True
        try:
            scenario.validate(rerun.scenario, self.root)
        except scenario.BrokenScenario:
            return False
        return can_inject_script_faults(rerun.scenario)

    def _estimate_seconds(self, rerun: Rerun) -> float:
        """Estimate a rerun's time from the latest run. The first one may also have compiled and measured."""
        latest = self.entry.runs[-1].seconds or 0.0
        if self._is_simulated:
            return latest
        before = self._done[-1][0].scenario if self._done else None
        past, planned = (
            one.time_limit / one.speed for one in (before or self.record, rerun.scenario or self.record)
        )
        return max(0.0, latest - past) + planned

    def _describe_faults(self, rerun: Rerun) -> FaultSet:
        if rerun.scenario is None:
            return FaultSet(size=self.entry.fault_count, key=SEED)
        return replace(identify_fault_set(rerun.scenario), size=len(rerun.faults))  # a long script has copies

    def _create_builder(self, cause: str) -> RerunBuilder | None:
        """Return None if only the seed can repeat the trial."""
        first = self.entry.trial_runs[0]
        assert first.trial is not None
        failure = next((one for one in first.trial.failures if one.symptom == cause), None)
        has_secrets = any(map(has_named_secret, self.entry.options))  # a script would store them
        if failure is None or has_secrets or self.record.has_existing_nodes:
            return None
        directory = self.root / str(first.folder)
        try:
            if self._is_simulated:
                return SimulationBuilder(scenario.read(directory / "scenario.json"), failure)
            record = replace(self.record, judging=store.read_test_record(directory).judging)
            history = History.read(directory / "history.jsonl")
            base, recorded = extract_script(record, history, cause, directory)
            builder = ScriptBuilder(base, recorded, failure, _find_hit_time(directory, history, cause))
        except scenario.BrokenScenario:
            return None
        return builder if self._done or self._can_run(builder.build_rerun(builder.suspects)) else None


def _find_hit_time(directory: Path, history: History, cause: str) -> float | None:
    with suppress(OSError, store.StoreError, msgspec.MsgspecError):
        made = calls.read(directory).calls
        if made and (call := causes.find_faulted_call(history, store.read_results(directory), cause, made)):
            return call.sent
    return None


def write_repeats(entry: EntryRecord, symptoms: Sequence[str], root: Path) -> None:
    """Write the results of a trial's reruns into its runs, and rebuild their reports. Raises StoreError."""
    original = root / str(entry.trial_runs[0].folder)
    for symptom in symptoms:
        record, smallest = count_repeats(entry, symptom)
        RepeatedFailure(record, original, root / str(smallest.folder) if smallest else None).write()
