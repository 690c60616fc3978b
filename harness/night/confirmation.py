"""Performs the runs that confirm a failure of a hunt or a night (`harness.confirmation`), one at a time.

Rules
-----
1. The reruns search for the fewest faults with which the failure repeats (`harness.night.reruns`).
2. A control repeats the run without faults, because a mistake in the system's description looks like a bug.
   It comes first, unless it would leave the reruns no time.
3. No run begins that is expected to outlast the budget.
4. The counts go into the repeats.json and the report of the failed run.
5. A night has other entries waiting, so it only repeats the seed once.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence

from splitbrain.harness import store
from splitbrain.harness.confirmation import add_result, judge_rerun, judge_run
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.night import reruns
from splitbrain.harness.night.runs import EntryRuns, RunRequest
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.shrinking.repeat_records import RepeatedFailure
from splitbrain.harness.store import night, repeats
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.repeats import FaultSet
from splitbrain.harness.store.signatures import list_keys

_LATE_TRIALS = 3
"""With time left for fewer trials than this, the reruns go before the control."""


@dataclasses.dataclass
class Confirmation:
    """The further runs of an entry whose first run has failed."""

    runs: EntryRuns
    read_budget: Callable[[], reruns.RerunBudget]

    def confirm(self, keys: Sequence[str]) -> None:
        """Confirm the failures with these keys. Raises the exceptions of a run."""
        entry = self.runs.entry
        first = entry.trial_runs[0]
        entry.fault_count = sum(first.trial.faults.values()) if first.trial else 0
        entry.unfinished_causes = [*keys]
        steps = [self._run_control, self._narrow]
        if self.runs.seconds_left < _LATE_TRIALS * (first.seconds or 0.0):
            steps.reverse()
        try:
            for step in steps:
                if not self.runs.is_stopped and entry.runs[-1].trial is not None:
                    step()
        except Exception:
            entry.unfinished_causes = []  # the entry's reason names the error; time was not lacking
            raise
        finally:
            reruns.write_repeats(entry, keys, self.runs.root)

    def _run_control(self) -> None:
        entry = self.runs.entry
        seconds = min(run.seconds or 0.0 for run in entry.trial_runs)
        if not night.read_plan(entry).is_empty and seconds < self.runs.seconds_left:
            control = self.runs.perform(RunRequest("control"))
            entry.unfinished_causes = [
                key for key in entry.unfinished_causes if judge_run(control, key) != "failed"
            ]

    def _narrow(self) -> None:
        entry, record = self.runs.entry, self.runs.build_record(RunRequest())
        search = reruns.FaultSearch(entry, self.runs.root, record, self._rerun, self.read_budget)
        for cause in [*entry.unfinished_causes]:
            if search.narrow(cause):
                entry.unfinished_causes.remove(cause)

    def _rerun(self, script: scenario.Scenario | None, faults: FaultSet) -> RunRecord:
        return self.runs.perform(RunRequest(script=script, faults=faults))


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
    record = add_result(record, FaultSet(size=count, key=repeats.SEED), result)
    if record.sets:
        RepeatedFailure(record, original).write()


def _read_red_keys(runs: EntryRuns, run: RunRecord) -> list[str]:
    return [
        key for key in list_keys(store.read_results(runs.root / str(run.folder))) if key not in run.open_keys
    ]
