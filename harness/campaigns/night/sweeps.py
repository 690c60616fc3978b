"""Runs a night's simulated entry.

Rules
-----
1. The entry's seeds are swept without storing them. The first failing seed, or else the first seed, is run
   again for a report. A failure is shrunk, and saved beside the report as a scenario and as a test.
2. The rerun uses the record that was swept. If its outcome differs all the same, the swept run is stored too,
   and decides the entry's outcome.
3. The sweep goes past a seed with an open failure, unless its cross-check is red. Such a seed is stored only
   if no other fails, and is not shrunk.
4. A row of the simulated order does all that in turns. Its first passing seed is stored without a rerun.
"""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns.night.cross_check import JudgedRun, NoRerun, cross_check
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.campaigns.night.runs import EntryRuns, RunRequest
from splitbrain.harness.campaigns.night.simulated_order import build_seed_record, build_sweep_plan
from splitbrain.harness.campaigns.shrinking import shrink
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.reading.report.embedded_run import refresh_archive
from splitbrain.harness.scenarios import formatting, scenario
from splitbrain.harness.simulation import sweep
from splitbrain.harness.simulation.cores import CORES
from splitbrain.harness.simulation.stored_run import store_core_run, store_run
from splitbrain.harness.store import TestRecord, marking, night_files
from splitbrain.harness.store.night import EntryRecord, RunRecord

SHRINK_SECONDS = 300.0
"""The time limit for shrinking a failure. Other entries are waiting."""
_ROW_SHRINK_SHARE = 1 / 5
"""The most of the remaining budget that a row spends on it, so that the other rows get their turns."""
_UPDATE_SECONDS = 2.0
"""How often a sweep reports its progress."""


def run_simulated_entry(runs: EntryRuns) -> None:
    common = build_sweep_plan(runs.entry, runs.options)
    _rerun_and_shrink(runs, common, _find_failing_seed(runs, common))


def has_seeds_left(row: EntryRecord) -> bool:
    """Return whether a row of the simulated order gets another turn."""
    return row.tried < row.seeds and not row.failures


def take_turn(runs: EntryRuns, seeds: int) -> None:
    """Simulate the next seeds of a row of the simulated order."""
    row = runs.entry
    common = build_sweep_plan(row, runs.options)
    for _ in range(seeds):
        tried = sweep.run_seed_with_history(common, row.workload, row.seed + row.tried)
        has_failed = tried.result.failure is not None
        if has_failed and row.workload not in CORES:
            if _is_red(runs, tried) or not any(run.is_open for run in row.runs):
                _rerun_and_shrink(runs, common, tried)
        elif has_failed or (tried.result.outcome in store.KEPT and not row.outcomes):
            _store_swept_run(runs, common, tried, len(row.runs))
            row.outcome, row.summary = tried.result.outcome, tried.result.summary
        row.tried += not runs.is_stopped  # a resumed night repeats an interrupted seed
        if not has_seeds_left(row) or runs.seconds_left <= 0:
            break


def _rerun_and_shrink(
    runs: EntryRuns, common: sweep.SweepPlan, failed: sweep.SeedResultWithHistory | None
) -> None:
    """Store a run of the failed seed, or else of the entry's first."""
    entry = runs.entry
    seed, swept = (entry.seed, None) if failed is None else (failed.result.seed, failed.record)

    def compare_with_sweep(results: store.Results) -> None:
        if failed is not None and failed.result.outcome != results.outcome:
            _store_swept_run(runs, common, failed, -1)
            entry.outcome = failed.result.outcome
            entry.summary = f"{failed.result.summary} (A rerun of seed {seed} had another outcome.)"

    again = build_seed_record(entry, common, seed, swept)
    done = runs.cross_check(runs.perform(RunRequest(record=again, on_verdict=compare_with_sweep)))
    has_failed = done.outcome not in (None, "setup failed", *store.KEPT) and not done.is_open
    if has_failed and done.folder is not None and runs.seconds_left > 0:
        _shrink_failed_run(runs, runs.root / done.folder)


def _find_failing_seed(runs: EntryRuns, common: sweep.SweepPlan) -> sweep.SeedResultWithHistory | None:
    """Simulate the entry's seeds in order while there is time, and return the failed run to store."""
    entry, reported = runs.entry, time.monotonic()
    entry.tried, open_seed = 0, None
    for seed in range(entry.seed, entry.seed + entry.seeds):
        if entry.tried and runs.seconds_left <= 0:
            break
        tried = sweep.run_seed_with_history(common, entry.workload, seed)
        entry.tried += 1
        if tried.result.failure is not None:
            if _is_red(runs, tried) or tried.played is None:
                return tried
            if open_seed is None or any(one.is_unchecked for one in tried.played.results.standings):
                open_seed = tried
        if time.monotonic() - reported > _UPDATE_SECONDS:
            runs.send_update(entry)
            reported = time.monotonic()
    return open_seed


def _is_red(runs: EntryRuns, failed: sweep.SeedResultWithHistory) -> bool:
    """Return whether a failed seed shows more than an open failure."""
    if failed.played is None or failed.record is None:
        return True
    run = _judge(runs.gate, failed.record, failed.played)
    return run.results.counted_outcome not in store.KEPT or bool(
        cross_check(run, runs.gate, partial(_simulate, runs.gate))
    )


def _judge(gate: Gate, record: TestRecord, played: scenario.SimulatedRun) -> JudgedRun:
    gate.review(record, played.history, played.results)
    return JudgedRun(record, played.history, played.results)


def _simulate(gate: Gate, record: TestRecord) -> JudgedRun:
    try:
        played = scenario.simulate_seed(record)
    except Exception as error:  # the sweep goes on, and the stored run reports it
        raise NoRerun(describe_exception(error)) from error
    return _judge(gate, record, played)


def _store_swept_run(
    runs: EntryRuns, common: sweep.SweepPlan, swept: sweep.SeedResultWithHistory, position: int
) -> None:
    """Save a run as it was swept, without simulating it again, and insert it among the entry's runs."""
    result = swept.result
    record = build_seed_record(runs.entry, common, result.seed, swept.record)
    directory = store.create_run_directory(runs.root, record.name)
    folder = directory.relative_to(runs.root).as_posix()
    runs.entry.runs.insert(position, run := RunRecord(folder=folder, seed=result.seed))
    runs.send_update(runs.entry)  # another worker's index gives a run its night as soon as it has a verdict
    if result.workload in CORES:
        store_core_run(directory, record, result)
    else:
        store_run(directory, record, swept)
    run.outcome, run.seconds = result.outcome, round(result.seconds, 3)
    if swept.played is not None and (standings := swept.played.results.standings):
        # If its cross-check failed, nothing else in the store shows that.
        run.standings = [] if any(found.cross_check == "failed" for found in standings) else standings
        store.write_results(
            directory, msgspec.structs.replace(store.read_results(directory), standings=run.standings)
        )


def _shrink_failed_run(runs: EntryRuns, folder: Path) -> None:
    """Shrink the failed run's scenario, and write the smallest one that still fails into the run's
    directory."""
    smallest = scenario.read(folder / "scenario.json")
    share = _ROW_SHRINK_SHARE if runs.entry.stride else 1
    deadline = time.monotonic() + min(runs.seconds_left * share, SHRINK_SECONDS)

    def remember_smallest_scenario(found: scenario.Scenario, runs: int) -> None:
        nonlocal smallest
        smallest = found

    try:
        shrink.shrink(
            smallest, on_progress=remember_smallest_scenario, enough=lambda: time.monotonic() > deadline
        )
    except shrink.ScenarioDoesNotFail:  # the scenario lacks some of the run's random choices
        return
    except KeyboardInterrupt:
        pass  # keep the smallest scenario so far
    scenario.write(smallest, folder / night_files.SMALL)
    (folder / night_files.SCRIPT).write_text(formatting.format_timeline(smallest) + "\n")
    (folder / night_files.TEST).write_text(
        formatting.format_as_pytest_test(smallest, folder / night_files.TEST)
    )
    marking.hide_from_pytest(folder)
    refresh_archive(folder)
