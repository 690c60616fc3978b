"""Writes a run that a sweep simulated in memory into the store, like any other run."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import registry, store
from splitbrain.harness.assembly import build_test
from splitbrain.harness.checker_assembly import build_checkers
from splitbrain.harness.history import History, encode
from splitbrain.harness.portable import write_new_record
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.runner import Run, write_record
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation.cores import CoreBatch
from splitbrain.harness.simulation.seeds import SeedResult, SweepPlan
from splitbrain.harness.simulation.sweep import SeedResultWithHistory
from splitbrain.harness.store import ProblemRecord, TestRecord
from splitbrain.harness.store.violation import write_violation


def store_run(directory: Path, record: TestRecord, seed_result: SeedResultWithHistory) -> None:
    """Write the run's record, history, scenario, verdicts and report into `directory`.

    If the simulator raised an exception, the history is empty. Raises StoreError.
    """
    test, played = build_test(record), seed_result.played
    if played is None:
        history, problems = History([]), [ProblemRecord(kind="harness", message=seed_result.result.summary)]
    else:
        history, problems = played.history, played.results.problems
    with store.hold_run_lock(directory):
        write_record(Run(record, test, registry.create_world(record.world)), directory)
        try:
            (directory / "history.jsonl").write_bytes(b"".join(map(encode, history.ops)))
            if played is not None:
                scenario.write(played.scenario, directory / "scenario.json")
        except OSError as error:
            raise store.make_unwritable_error(directory, error) from error
        results = check_history_and_decide_outcome(
            history, build_checkers(test), problems, test.nemesis.safety_only
        )
        write_results_and_report(directory, results)


def build_core_record(plan: SweepPlan, batch: CoreBatch, seed: int) -> TestRecord:
    """Describe a batch of a core for the store. It borrows a workload's options, because it has none."""
    borrowed = plan.build_test_record("register", seed)
    return replace(
        borrowed,
        name=batch.workload,
        workload=batch.workload,
        extra={},
        drawn=[],
        started=store.format_current_time(),
        command=batch.build_command(),
    )


def store_core_run(directory: Path, record: TestRecord, result: SeedResult) -> None:
    """Write the record, verdict and report of a batch of a core, which has no history. Raises StoreError."""
    kind, rule = ("violation", result.key.partition(":")[2]) if result.key else ("harness", None)
    problem = ProblemRecord(kind=kind, message=result.summary, code=rule and "invariant", detail=rule)
    results = store.Results(
        outcome=result.outcome,
        summary=result.summary,
        verdicts=[],
        problems=[problem] if result.failure else [],
        operations=0,
        counts={},
        seconds=result.seconds,
    )
    write_new_record(directory, record)
    if result.place is not None:
        try:
            write_violation(directory, result.place)
        except OSError as error:
            raise store.make_unwritable_error(directory, error) from error
    write_results_and_report(directory, results)
