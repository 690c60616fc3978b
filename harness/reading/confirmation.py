"""Says how the results of a failure's reruns count.

A rerun without a verdict uses up an attempt, and counts neither for nor against the failure.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import FAILED, KEPT, Outcome
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.repeats import ControlResult, FaultSet, Repeats

RerunResult = Literal["failed", "passed", "no verdict"]
"""What one rerun says about one failure."""


class RerunsCannotStart(Exception):
    """The clusters of reruns do not start, or their store cannot be written. The message says why."""


def judge_rerun(outcome: Outcome | None, *, has_key: bool, is_complete: bool = True) -> RerunResult:
    """Return a rerun's result, given whether it has the failure's key, and whether it could have shown it."""
    if outcome not in KEPT | FAILED or not (has_key or is_complete):
        return "no verdict"
    return "failed" if has_key else "passed"


def add_result(record: Repeats, faults: FaultSet, result: RerunResult) -> Repeats:
    """Return the contents of a repeats.json after one more rerun."""
    return record if result == "no verdict" else record.add_run(faults, has_failed=result == "failed")


def has_symptom(run: RunRecord, symptom: str) -> bool:
    return run.trial is not None and symptom in run.trial.symptoms


def judge_run(run: RunRecord, symptom: str) -> RerunResult:
    """Return what a hunt's rerun says about a symptom."""
    return judge_rerun(run.outcome, has_key=has_symptom(run, symptom))


def judge_control(run: RunRecord, symptom: str) -> ControlResult:
    if run.outcome in FAILED:
        return "same failure" if has_symptom(run, symptom) else "other failure"
    return "passed" if run.outcome in KEPT else "no verdict"


def count_repeats(entry: EntryRecord, symptom: str) -> tuple[Repeats, RunRecord | None]:
    """Return the counts of a trial's reruns, without links, and the run that failed with fewest faults."""
    controls = entry.list_checked_runs("control")
    record = Repeats(
        symptom=symptom,
        fault_count=entry.fault_count,
        without_faults=judge_control(controls[-1], symptom) if controls else "not run",
        is_out_of_time=symptom in entry.unfinished_causes,
        is_simulated=get_built_in_traits(entry.world).is_simulated,
    )
    runs = [(run, FaultSet(size=0, key="control")) for run in controls if has_symptom(run, symptom)]
    runs += [(run, run.faults) for run in entry.trial_runs[1:] if run.faults]
    failed: dict[str, RunRecord] = {}
    for run, faults in runs:
        result = judge_run(run, symptom)
        record = add_result(record, faults, result)
        if result == "failed":
            failed.setdefault(faults.key, run)
    return record, failed[record.smallest_set.key] if record.smallest_set else None


@dataclass
class Repetition:
    """The reruns of one script, seed or image."""

    results: list[RerunResult] = field(default_factory=list)

    @property
    def attempts(self) -> int:
        return len(self.results)

    @property
    def runs(self) -> int:
        """How many attempts came to a verdict."""
        return self.attempts - self.results.count("no verdict")

    @property
    def failures(self) -> int:
        return self.results.count("failed")
