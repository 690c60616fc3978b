"""Counts from a hunt's record with which faults the reruns of a trial showed a symptom."""

from __future__ import annotations

from splitbrain.harness.confirmation import RerunResult, add_result, judge_rerun
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.repeats import FaultSet, Repeats
from splitbrain.harness.worlds.catalogue import get_world_traits


def has_symptom(run: RunRecord, symptom: str) -> bool:
    return run.trial is not None and symptom in run.trial.symptoms


def judge_run(run: RunRecord, symptom: str) -> RerunResult:
    """Return what a rerun or a control says about a symptom."""
    return judge_rerun(run.outcome, has_key=has_symptom(run, symptom))


judge_control = judge_run


def count_repeats(entry: EntryRecord, symptom: str) -> tuple[Repeats, RunRecord | None]:
    """Return the counts of a trial's reruns, without links, and the run that failed with fewest faults."""
    controls = entry.list_checked_runs("control")
    record = Repeats(
        symptom=symptom,
        fault_count=entry.fault_count,
        without_faults=judge_run(controls[-1], symptom) if controls else "not run",
        is_out_of_time=symptom in entry.unfinished_causes,
        is_simulated=get_world_traits(entry.world).is_simulated,
    )
    runs = [(run, FaultSet(size=0, key="control")) for run in controls if has_symptom(run, symptom)]
    runs += [(run, run.faults) for run in entry.trial_runs[1:] if run.faults]
    for run, faults in runs:
        record = add_result(record, faults, judge_run(run, symptom))
    best = record.smallest_set
    failed = (
        run
        for run, faults in runs
        if best and faults.key == best.key and judge_run(run, symptom) == "same failure"
    )
    return record, next(failed, None)
