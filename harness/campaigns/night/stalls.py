"""Gives a result to an entry whose worker has stalled, because the worker could not."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import assembly, store
from splitbrain.harness.campaigns.night import plan, pytest_results, trial
from splitbrain.harness.campaigns.night.runs import record_outcome
from splitbrain.harness.campaigns.night.simulated_order import build_seed_record, build_sweep_plan
from splitbrain.harness.options import rerun, resolve
from splitbrain.harness.portable import write_new_record
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.store import ProblemRecord, Results, TestRecord
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.worlds.catalogue import get_world_traits


def record_stall(entry: EntryRecord, reason: str, root: Path, *, earlier_runs: int, is_trial: bool) -> None:
    """End the entry, and store the run that was under way as `unknown`. Raises StoreError.

    Verdicts from before the stall stay. The entry had `earlier_runs` runs when the worker got it.
    """
    if len(entry.runs) > earlier_runs and entry.runs[-1].outcome is None:
        run = entry.runs[-1]
    elif entry.outcome is None or (entry.stride and not entry.failures):
        # the index shows only runs, so a sweep or an unstarted job gets one
        entry.runs.append(run := RunRecord(seed=entry.seed + entry.tried % entry.seeds))
        if get_world_traits(entry.world).is_simulated and entry.seeds > 1 and not is_trial:
            reason = f"at seed {run.seed} or a later one, {reason}"
    else:
        entry.state = "done"
        return
    if run.folder is None or not (root / run.folder / "test.json").exists():
        record = _build_test_record(entry, run, root, is_trial)
        run.folder = run.folder or store.create_run_directory(root, record.name).relative_to(root).as_posix()
        write_new_record(root / run.folder, record)
    results = read_or_store_results(root / run.folder, reason)
    record_outcome(entry, run, results)
    if is_trial:
        symptoms = list_keys(results)
        run.trial = TrialRecord(symptoms=symptoms, faults={}, aimed=0, events=[], failures=results.failures)
        trial.delete_node_data(root / run.folder)
    entry.state = "done"


def _build_test_record(entry: EntryRecord, run: RunRecord, root: Path, is_trial: bool) -> TestRecord:
    """Describe the run without contacting its hosts, which may be what the worker was waiting for."""
    if entry.test is not None:
        return pytest_results.build_record(entry)
    options = plan.parse_entry_options(entry, root)
    if get_world_traits(entry.world).is_simulated and not is_trial:
        seed = entry.seed if run.seed is None else run.seed
        return build_seed_record(entry, build_sweep_plan(entry, options), seed)
    record = assembly.new_test_record(resolve.build_spec(options, entry.workload, entry.nemesis))
    return replace(record, started=store.format_current_time(), command=rerun.build_rerun_command(record))


def read_or_store_results(directory: Path, reason: str) -> Results:
    """Return the results that a run had before its process stalled, or else store it as `unknown`."""
    with suppress(store.StoreError, FileNotFoundError):
        return store.read_results(directory)
    summary = f"The run has no verdict: {reason}"
    problem = ProblemRecord(kind="harness", message=summary, code="worker-stalled")
    return write_results_and_report(
        directory,
        Results(
            outcome="unknown",
            summary=summary,
            verdicts=[],
            problems=[problem],
            operations=0,
            counts={},
            seconds=0.0,
        ),
    )
