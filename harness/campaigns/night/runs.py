"""Performs the runs of one entry of a night, and records their results.

Rules
-----
1. The worker sends each update at once, and waits until `harness.campaigns.night.scheduler` has recorded it.
   So a killed worker loses only the run that was under way.
2. Ctrl-C and the end of the budget are not failures. The history so far is checked and reported.
3. A red cross-check takes the place of the run that it checks, and later runs repeat it.
"""

from __future__ import annotations

import dataclasses
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from splitbrain.harness import assembly, store
from splitbrain.harness.campaigns.night import trial
from splitbrain.harness.campaigns.night.cross_check import JudgedRun, NoRerun, cross_check
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.campaigns.shrinking import script_runs
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.execution import (
    Destination,
    TestSupervisor,
    copy_record_at_normal_speed,
    run_in_store,
    run_once_in_store,
)
from splitbrain.harness.execution.supervisors import TerminalSupervisor
from splitbrain.harness.history import History
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.reading import index, report
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.runner import Run
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import ProblemRecord, Results, TestRecord, night
from splitbrain.harness.store.night import EntryRecord, Role, RunRecord
from splitbrain.harness.store.repeats import FaultSet
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.store.signatures import (
    shows_known_result,
)
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.test import Test
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.dask_counts import SharedCounts
from splitbrain.harness.worlds.catalogue import get_world_traits

_REPEATS_MIN = 3
_ERROR_LENGTH_MAX = 200


@dataclasses.dataclass(frozen=True)
class RunRequest:
    """How one run differs from the entry's first."""

    role: Role = "trial"
    record: TestRecord | None = None
    """The options, in place of the entry's."""
    script: scenario.Scenario | None = None
    """The scenario to perform in place of the entry's nemesis."""
    faults: FaultSet | None = None
    on_verdict: Callable[[Results], None] = lambda results: None
    """Called before the entry gets the run's outcome."""


@dataclasses.dataclass(kw_only=True)
class EntryRuns:
    """The runs of one entry. Each change of the entry goes to `send_update`."""

    entry: EntryRecord
    root: Path
    options: RunOptions
    seconds: float
    """The time that was left of the budget at the start."""
    send_update: Callable[[EntryRecord], None]
    gate: Gate = dataclasses.field(default_factory=Gate)
    has_fixed_jobs: bool = False
    shared_counts: SharedCounts | None = None

    def __post_init__(self) -> None:
        self.is_stopped = False
        self._delay = ""
        """What a run was waiting for at the cut-off, in case its history does not show it."""
        self._nemesis = self.entry.nemesis
        self._deadline = time.monotonic() + self.seconds
        self._needs_normal_speed = False
        """Whether a run at a higher speed has missed a time bound. Reruns then have normal speed."""
        self._judged: dict[str | None, JudgedRun] = {}
        """The cross-checks and the runs that need one, by their directories."""

    @property
    def seconds_left(self) -> float:
        return 0.0 if self.is_stopped or cutoff.has_passed() else self._deadline - time.monotonic()

    @property
    def is_simulated(self) -> bool:
        return get_world_traits(self.entry.world).is_simulated

    def mark_interrupted(self, reason: str, code: str = "") -> None:
        """Mark the entry as interrupted, so that `--resume` runs it again. Do nothing if it already has an
        outcome, unless that is only a row's pass of its earlier seeds."""
        if self.entry.outcome is None or (self.entry.stride and not self.entry.failures):
            self.entry.state, self.entry.reason, self.entry.reason_code = "interrupted", reason, code

    def build_record(self, request: RunRequest) -> TestRecord:
        """Describe a run that starts now, with its secrets."""
        if request.script is not None:
            record = request.script.build_test_record(self.entry.world)
            return msgspec.structs.replace(record, started=store.format_current_time())
        record = request.record or resolve.build_test_record(self.options, self.entry.workload, self._nemesis)
        return copy_record_at_normal_speed(record) if self._needs_normal_speed else record

    def perform(self, request: RunRequest) -> RunRecord:
        """Perform a run, add its result to the entry, and return that."""
        return self._run_once(self.build_record(request), request)

    def cross_check(self, run: RunRecord) -> RunRecord:
        """Perform the cross-checks that a run needs. Return the one that is red, or else `run`."""
        if run.folder not in self._judged:
            return run
        try:
            red = cross_check(self._judged[run.folder], self.gate, self._perform_cross_check)
        finally:
            for done in self.entry.runs:
                if judged := self._judged.pop(done.folder, None):
                    done.standings = judged.results.standings
        self.send_update(self.entry)
        return self.entry.runs[-1] if red else run

    def _perform_cross_check(self, record: TestRecord) -> JudgedRun:
        if self.is_stopped and not cutoff.has_passed():
            raise NoRerun("the run was stopped")
        if cutoff.has_passed() or not self._has_time_for_cross_check(record):
            raise NoRerun("the budget ran out")
        done = self.perform(RunRequest("cross-check", record))
        if done.outcome is None:
            raise NoRerun("the budget ran out" if cutoff.has_passed() else "it was interrupted")
        return self._judged[done.folder]

    def _has_time_for_cross_check(self, record: TestRecord) -> bool:
        """Return True: a night's plan repeats, so it would skip the same cross-check every time."""
        return True

    def _run_once(self, record: TestRecord, request: RunRequest) -> RunRecord:
        entry, began = self.entry, time.monotonic()
        done = RunRecord(seed=record.seed, role=request.role, faults=request.faults)
        record = msgspec.structs.replace(record, fallback=entry.fallback)
        destination = Destination(
            self.root, partial(self._note_start, done), review=partial(self._review, done, record)
        )
        execute, script = run_in_store, request.script
        if script is None:
            test = assembly.build_test(record)
        else:
            done.script = len(entry.trial_runs)
            destination = dataclasses.replace(destination, build_command=partial(_prepare_replay, script))
            if script.script is None:
                test = script.build_test(entry.world)
            else:
                test, execute = build_script_test(script), run_once_in_store
        supervisor = self._create_supervisor()
        supervisor.has_fixed_jobs, supervisor.deadline = self.has_fixed_jobs, self._deadline
        supervisor.shared_counts = self.shared_counts
        supervisor.list_standings = self.gate.list_standings if self.gate.kept else None
        run = Run(record, self._adapt_test(test, record), resolve.build_world(self.options))
        try:
            directory, results = execute(run, destination, supervisor)
            done.seconds = round(time.monotonic() - began, 3)
            self._note_end(done, request, record, directory, results)
        except KeyboardInterrupt:
            done.seconds = round(time.monotonic() - began, 3)
            self._record_failure_after_ctrl_c(done)
            if done.outcome is None:
                self._note_missing(done)
            raise
        self._publish(done, directory, results)
        return done

    def _note_start(self, done: RunRecord, directory: Path) -> None:
        if done.folder is None:
            self.entry.runs.append(done)
        else:  # the run is repeated at normal speed, and the faster one stays without a verdict
            self._needs_normal_speed = True
            self.entry.runs.insert(-1, RunRecord(folder=done.folder, seed=done.seed, missing=done.missing))
            if not done.missing:
                trial.delete_node_data(self.root / done.folder)
            done.missing = ""
        done.folder = directory.relative_to(self.root.resolve()).as_posix()
        self.send_update(self.entry)

    def _note_end(
        self, done: RunRecord, request: RunRequest, record: TestRecord, directory: Path, results: Results
    ) -> None:
        if any(problem.kind == "interrupted" for problem in results.problems):
            self.is_stopped = True  # the run has absorbed the Ctrl-C, and no rerun may follow
        if (why := _find_aborting_problem(results)) is not None:
            self._note_missing(done)
            if why.code == CUT_OFF:
                reason = _describe_cutoff(why, results)
                if results.operations and not self.is_simulated:
                    history = History.read(directory / "history.jsonl")
                    done.waited_seconds = _measure_wait(record, history)
                    seconds = done.waited_seconds * record.speed
                    if error := _find_repeating_error(history, seconds, load_secrets(directory)):
                        reason += f", while this error kept repeating: {error}"
                self.mark_interrupted(reason, night.OUT_OF_TIME)
            else:
                self.mark_interrupted(why.message, night.STOPPED if why.kind == "interrupted" else "")
            return
        done.missing = ""
        request.on_verdict(results)
        if done.role == "cross-check" or any(standing.is_unchecked for standing in results.standings):
            self._judged[done.folder] = JudgedRun.read(record, directory, results)
        if done.role == "cross-check" and results.is_red:
            self._adopt_faults(record)
        self._record_outcome(done, directory, results)

    def _note_missing(self, done: RunRecord) -> None:
        """Record what a run without a verdict was waiting for. A failure's rerun would add nothing new."""
        if done.folder is None or any(run.is_red for run in self.entry.runs):
            return
        done.missing = self._describe_missing(done)
        if done.missing and not (self.root / done.folder / "report.html").exists():
            with suppress(store.StoreError, OSError):
                report.write(self.root / done.folder)

    def _describe_missing(self, run: RunRecord) -> str:
        from splitbrain.harness.reading.report import account, run_files, unfinished  # slow to import

        try:
            stored = run_files.load(self.root / str(run.folder))
        except (store.StoreError, OSError):
            return self._delay
        return unfinished.describe_interrupted_wait(account.build_account(stored, ())) or self._delay

    def _adopt_faults(self, record: TestRecord) -> None:
        """Give later runs the faults of a red cross-check."""
        self._nemesis = record.nemesis
        self.options = dataclasses.replace(
            self.options,
            nemesis=record.nemesis,
            moment=record.moment,
            seed=record.seed,
            time_limit=record.time_limit,
        )

    def _record_failure_after_ctrl_c(self, done: RunRecord) -> None:
        """Record a failure and write its report, if Ctrl-C arrived after the verdict had been written."""
        if done.folder is None:
            return
        directory = self.root / done.folder
        with suppress(store.StoreError, FileNotFoundError):
            results = store.read_results(directory)
            if results.outcome in store.FAILED:
                self._record_outcome(done, directory, write_results_and_report(directory, results))

    # --- What a hunt does differently

    def _create_supervisor(self) -> TerminalSupervisor:
        return TestSupervisor(sys.stdout)

    def _adapt_test(self, test: Test, record: TestRecord) -> Test:
        return test

    def _review(self, done: RunRecord, record: TestRecord, history: History, results: Results) -> bool:
        """Complete a run's results, and return whether it gets a report."""
        done.withstood = self.gate.list_withstood(record, history, results)
        return self.gate.review(record, history, results)

    def _record_outcome(self, done: RunRecord, directory: Path, results: Results) -> None:
        record_outcome(self.entry, done, results)

    def _publish(self, done: RunRecord, directory: Path, results: Results) -> None:
        self.send_update(self.entry)
        if not self._judged:  # the index reads a run only once, so it waits for the cross-checks
            index.update_or_print_error(self.root.resolve(), sys.stdout)


def record_outcome(entry: EntryRecord, done: RunRecord, results: Results) -> None:
    """Store the results of one of the entry's runs."""
    done.outcome, done.standings = results.outcome, results.standings
    done.expected = entry.known is not None and shows_known_result(results, entry.known)
    if done.is_red and (done.role == "cross-check" or sum(run.is_red for run in entry.runs) == 1):
        done.role = "trial"
        for run in entry.runs:
            if run.role == "trial" and run.is_open:
                run.role, entry.outcome = "superseded", None
    if entry.outcome is None or entry.outcome in store.KEPT:
        entry.outcome, entry.summary = results.outcome, results.summary_with_hint


def _prepare_replay(script: scenario.Scenario, directory: Path) -> list[str]:
    """Return the command that repeats a scenario's run, and save the fault script that it names."""

    def build_command(file: Path) -> list[str]:
        return ["splitbrain", "replay", *scenario.suggest_trust_flag(file, script), str(file)]

    if script.script is None:
        return build_command(directory / "scenario.json")
    return script_runs.save_script(script, build_command, directory)


def _measure_wait(record: TestRecord, history: History) -> float:
    """Return for how many real seconds a run has gone on after its faults and its planned load."""
    test = assembly.build_test(record)
    healed = max([test.min_main_seconds, *(begun.time / 1e9 for begun, _ in history.nemesis)])
    planned = healed + test.seconds_after_heal
    return max(0.0, int(history.time[-1]) / 1e9 - planned) / record.speed


def _find_repeating_error(history: History, seconds: float, secrets: Secrets) -> str:
    """Return the most frequent error of the last `seconds` among operations that still fail, or ""."""
    since_ns = int(history.time[-1]) - seconds * 1e9
    errors: Counter[str] = Counter()
    succeeded = set()
    for event in reversed(history.ops):
        if event.time <= since_ns:
            break
        operation = event.f, str(event.key)
        if event.type == "ok":
            succeeded.add(operation)
        elif event.error and operation not in succeeded:
            errors[event.error] += 1
    error = next((error for error, count in errors.most_common(1) if count >= _REPEATS_MIN), "")
    return make_printable(" ".join(secrets.hide_output(error).split())[:_ERROR_LENGTH_MAX])


def _describe_cutoff(problem: ProblemRecord, results: Results) -> str:
    doubted = [
        verdict.checker
        for verdict in results.verdicts
        if verdict.outcome == "safety" and verdict.excuse and verdict.excuse.rule == CUT_OFF
    ]
    return (
        f"{problem.message}, with a possible violation ({', '.join(doubted)})" if doubted else problem.message
    )


def _find_aborting_problem(results: Results) -> ProblemRecord | None:
    """Return the problem if Ctrl-C, the budget or a full disk ended the run before it showed a failure."""
    whys = [problem for problem in results.problems if problem.kind in ("interrupted", "store")]
    return whys[0] if whys and results.outcome in ("unknown", *store.KEPT) else None
