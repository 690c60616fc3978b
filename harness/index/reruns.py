"""Counts from a hunt's record with which faults the reruns of a trial showed a symptom."""

from __future__ import annotations

from splitbrain.harness.store import FAILED, KEPT
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.repeats import ControlResult, FaultSet, Repeats
from splitbrain.harness.worlds.catalogue import get_world_traits


def has_symptom(run: RunRecord, symptom: str) -> bool:
    return run.trial is not None and symptom in run.trial.symptoms


def judge_control(run: RunRecord, symptom: str) -> ControlResult:
    """Return what a run without faults says about a symptom."""
    if run.outcome not in FAILED:
        return "passed" if run.outcome in KEPT else "no verdict"
    return "same failure" if has_symptom(run, symptom) else "other failure"


def count_repeats(entry: EntryRecord, symptom: str) -> tuple[Repeats, RunRecord | None]:
    """Return the counts of a trial's reruns, without links, and the run that failed with fewest faults."""
    controls = entry.list_checked_runs("control")
    record = Repeats(
        symptom=symptom,
        fault_count=entry.fault_count,
        without_faults=judge_control(controls[-1], symptom) if controls else "not run",
        is_out_of_time=symptom in entry.unfinished_causes,
        is_simulated=get_world_traits(entry.world).is_simulated,
    )
    runs = [(run, FaultSet(size=0, key="control")) for run in controls if has_symptom(run, symptom)]
    runs += [(run, run.faults) for run in entry.trial_runs[1:] if run.faults and run.outcome in KEPT | FAILED]
    for run, faults in runs:
        record = record.add_run(faults, has_failed=has_symptom(run, symptom))
    best = record.smallest_set
    failed = (run for run, faults in runs if best and faults.key == best.key and has_symptom(run, symptom))
    return record, next(failed, None)
