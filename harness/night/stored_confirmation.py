"""Confirms the failure of a stored run outside a hunt, and measures how often its smallest script fails."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.execution.supervisors import TerminalSupervisor, TrialSupervisor
from splitbrain.harness.history import History
from splitbrain.harness.index.reruns import has_symptom
from splitbrain.harness.night import causes, reruns, trial
from splitbrain.harness.night.confirmation import Confirmation
from splitbrain.harness.night.context import TrialContext
from splitbrain.harness.night.runs import RunRequest
from splitbrain.harness.night.trial_runs import TrialRuns
from splitbrain.harness.options import RunOptions
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.scenarios.scenario import BrokenScenario, Scenario
from splitbrain.harness.shrinking.repeat_records import identify_fault_set
from splitbrain.harness.store import TestRecord
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.worlds import World

_SEARCH_SHARE = 0.6
"""The part of the time for narrowing. The rest is for the rate."""


@dataclass(frozen=True)
class ConfirmedFailure:
    """The smallest scenario that has repeated a failure, or the one with all its faults if none has."""

    scenario: Scenario
    failures: int
    runs: int
    """How many runs of `scenario` came to a verdict, without the one for which it was chosen."""
    reruns: list[RunRecord]
    failed_run: Path | None
    """A run of `scenario` that had the failure."""
    is_narrowed: bool
    """False if the time ran out while there were smaller sets to try."""


def confirm_stored_run(
    directory: Path,
    record: TestRecord,
    key: str,
    *,
    seconds: float,
    runs: int = 5,
    on_run: Callable[[RunRecord], None] = lambda run: None,
) -> ConfirmedFailure:
    """Rerun the failure `key` in the store of its run, whose options `record` has.

    Raises BrokenScenario if no scenario can express the run, KeyboardInterrupt, and the exceptions of a run.
    """
    directory = directory.resolve()
    entry, root = _build_entry(directory, record), directory.parents[1]
    if (builder := reruns.create_builder(entry, root, record, key)) is None:
        raise BrokenScenario(f"{directory}: no script can repeat this run")
    whole, empty = (builder.build_rerun(faults).scenario for faults in (builder.suspects, ()))
    assert whole is not None and empty is not None
    stored = _ScenarioRuns(
        entry=entry,
        root=root,
        options=RunOptions(),
        seconds=seconds,
        send_update=lambda entry: None,
        context=TrialContext(known_causes=[], events={}, has_started_system=True),
        record=record,
        whole=whole,
        empty=empty,
        on_run=on_run,
    )
    Confirmation(
        stored, lambda: reruns.RerunBudget(_SEARCH_SHARE * seconds, stored.seconds_left, float("inf"))
    ).confirm([key])
    failed = (request for request, run in stored.done if has_symptom(run, key))
    best = min(failed, key=lambda request: request.faults.size if request.faults else 0, default=None)
    script = best.script if best and best.script else whole
    request = RunRequest(script=script, faults=(best and best.faults) or identify_fault_set(script))
    measured: list[RunRecord] = []
    while len(measured) < runs and (not measured or (measured[-1].seconds or 0.0) < stored.seconds_left):
        measured.append(stored.perform(request))
    reruns.write_repeats(entry, [key], root)
    folders = (run.folder for done, run in stored.done if done.script == script and has_symptom(run, key))
    return ConfirmedFailure(
        scenario=script,
        failures=sum(has_symptom(run, key) for run in measured),
        runs=sum(run.outcome in store.KEPT | store.FAILED for run in measured),
        reruns=entry.runs[1:],
        failed_run=next((root / str(folder) for folder in folders), None),
        is_narrowed=not entry.unfinished_causes,
    )


def _build_entry(directory: Path, record: TestRecord) -> EntryRecord:
    """Describe a stored run as the trial of a hunt."""
    results = store.read_results(directory)
    statistics = trial.collect_statistics(directory, results, {})
    statistics.failures = causes.list_failures(
        History.read(directory / "history.jsonl"), results, record.nodes
    )
    folder = f"{directory.parent.name}/{directory.name}"
    return EntryRecord(
        system=record.system,
        world=record.world,
        workload=record.workload,
        nemesis=record.nemesis,
        seed=record.seed,
        outcome=results.outcome,
        runs=[RunRecord(folder=folder, seed=record.seed, outcome=results.outcome, trial=statistics)],
    )


@dataclass(kw_only=True)
class _ScenarioRuns(TrialRuns):
    """Runs that all perform a scenario, so that any of them can be kept as a file."""

    record: TestRecord
    whole: Scenario
    """What takes the place of a rerun from the seed."""
    empty: Scenario
    """What takes the place of the control."""
    on_run: Callable[[RunRecord], None]
    done: list[tuple[RunRequest, RunRecord]] = field(default_factory=list)

    def build_record(self, request: RunRequest) -> TestRecord:
        return self.record if request.script is None else super().build_record(request)

    def perform(self, request: RunRequest) -> RunRecord:
        if request.role == "control":
            request = RunRequest("control", script=self.empty)
        elif request.script is None:
            request = RunRequest(script=self.whole, faults=identify_fault_set(self.whole))
        run = super().perform(request)
        if self.is_stopped:
            raise KeyboardInterrupt
        self.done.append((request, run))
        self.on_run(run)
        return run

    def _create_world(self) -> World:
        return self.whole.create_world(self.entry.world)

    def _create_supervisor(self) -> TerminalSupervisor:
        return TrialSupervisor(
            io.StringIO(), create_load_monitor=None if self.is_simulated else CpuLoadMonitor
        )
