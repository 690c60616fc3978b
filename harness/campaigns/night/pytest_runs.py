"""Runs one pytest test of a night, and records its runs.

Rules
-----
1. pytest decides whether the test has passed. The runs of its clusters show why. If none does, as in a test
   without a cluster, the result is stored as a run of its own (`harness.campaigns.night.pytest_results`).
2. A failed run of a test that passes, or that is marked `xfail`, is an open failure.
3. A test that exceeds its timeout is `unknown`. It is not rerun, because the other tests are waiting.
4. The end of the budget and Ctrl-C interrupt a test. Only a failure that it has already shown counts then.
"""

from __future__ import annotations

import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import IO

from splitbrain.harness import store
from splitbrain.harness.campaigns.night.pytest_messages import Message, NewRun, Report, Request
from splitbrain.harness.campaigns.night.pytest_process import CLEAN_UP_SECONDS, PytestProcess, get_test_file
from splitbrain.harness.campaigns.night.pytest_results import build_record, build_results, name_runs
from splitbrain.harness.campaigns.night.pytest_secrets import collect_secrets
from splitbrain.harness.campaigns.night.runs import EntryRuns
from splitbrain.harness.reading import index
from splitbrain.harness.reading.judge.outcomes import WEIGHT
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import FAILED, KEPT, Results, night, paths
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.workers.expectation import expect

_STATUSES = ("failed", "xfailed", "skipped", "passed")
"""A test has the first of these that any of its reports has."""


def run_test_entry(runs: EntryRuns) -> None:
    """Run the entry's test. Repeat it if it fails, or if it passes after failing in the last night."""
    entry = runs.entry
    first = _Attempt(runs)
    first.perform()
    may_be_fixed = entry.priority == night.FAILED_BEFORE and entry.outcome in KEPT
    if (entry.failures or may_be_fixed) and not first.was_stopped and runs.seconds_left > 0:
        _Attempt(runs).perform()


class _Attempt:
    """One execution of the test, in a process of its own."""

    def __init__(self, runs: EntryRuns) -> None:
        assert runs.entry.test is not None
        self.was_stopped = False
        self._runs = runs
        self._entry = runs.entry
        self._test = runs.entry.test
        self._root = runs.root.resolve()
        self._secrets = collect_secrets(self._entry, [get_test_file(self._test.id)])
        self._began = time.monotonic()
        self._deadline = self._began + min(self._test.timeout_seconds, runs.seconds_left)
        self._reports: list[Report] = []
        self._own_runs: list[RunRecord] = []
        self._results: dict[str | None, Results] = {}
        """The results of `_own_runs` by their directories, as far as they have any."""

    def perform(self) -> None:
        """Run the test, and add its runs to the entry. Raises StoreError and KeyboardInterrupt."""
        with tempfile.TemporaryFile("a+b") as output:
            try:
                report = self._run_pytest(output)
            except KeyboardInterrupt:
                self._record(self._find_failure(), output)
                raise
            self._record(report, output)

    # --- The process

    def _run_pytest(self, output: IO[bytes]) -> Report | None:
        """Return the test's result, or None if the budget has ended first."""
        test, entry = self._test, self._entry
        arguments = [*test.paths, *shlex.split(test.arguments), *entry.options]
        request = Request(self._root, entry.seed, self._secrets.values, test.id)
        self._announce_wait()
        with closing(PytestProcess(arguments, request, output, self._note_message)) as process:
            try:
                if process.wait(self._deadline - time.monotonic()):
                    return self._conclude(process)
            except KeyboardInterrupt:
                process.stop("the night was stopped")
                raise
            self.was_stopped = True
            if self._deadline < self._began + test.timeout_seconds:
                process.stop(reason := "the night's time budget ran out during the test")
                if (failure := self._find_failure()) is None:
                    self._runs.mark_interrupted(reason, night.OUT_OF_TIME)
                return failure
            process.stop(reason := f"it exceeded its timeout of {test.timeout_seconds:g} s")
        return _choose_report([*self._reports, Report("failed", reason, "unknown")])

    def _announce_wait(self) -> None:
        expect(max(0.0, self._deadline - time.monotonic()) + CLEAN_UP_SECONDS, "in a test")

    def _note_message(self, message: Message) -> None:
        if isinstance(message, Report):
            self._reports.append(message)
        elif isinstance(message, NewRun) and message.directory.parents[1] == self._root:
            self._add_run(message.directory)
            self._announce_wait()

    def _conclude(self, process: PytestProcess) -> Report:
        """Return the result of a process that has ended by itself."""
        if not self._reports:
            message = f"it has no result, and {process.describe_exit()}"
            return Report("failed", message, "unknown")
        report = _choose_report(self._reports)
        if process.exit_code and report.status in ("passed", "xfailed"):
            return Report("failed", process.describe_exit(), "unknown")
        return report

    def _find_failure(self) -> Report | None:
        """Return a failure from before an interruption."""
        failures = (one for one in self._reports if one.status == "failed" and one.outcome in FAILED)
        return next(failures, None)

    # --- The record

    def _add_run(self, directory: Path) -> RunRecord:
        run = RunRecord(folder=directory.relative_to(self._root).as_posix(), seed=self._entry.seed)
        self._own_runs.append(run)
        self._entry.runs.append(run)
        self._runs.send_update(self._entry)
        return run

    def _record(self, report: Report | None, output: IO[bytes]) -> None:
        """Give the runs their outcomes. `report` is None if the test was interrupted."""
        entry = self._entry
        had_failure = bool(entry.failures)
        if report is not None:
            report = report._replace(message=self._secrets.hide_output(report.message))
        for run in self._own_runs:
            with suppress(FileNotFoundError):  # the process has ended before the run
                self._record_run(run, store.read_results(self._root / str(run.folder)), report)
        if report is not None and report.status == "skipped":
            if entry.outcome is None:
                entry.state, entry.reason = "skipped", report.message
        elif report is not None and not self._is_shown_by_runs(report):
            self._store_report(report)
        judged = [run for run in self._own_runs if run.outcome is not None]
        if judged and not had_failure:
            worst = min(judged, key=_rank_run)
            entry.outcome, entry.summary = worst.outcome, self._results[worst.folder].summary_with_hint
        self._keep_output(output)
        self._runs.send_update(entry)
        index.update_or_print_error(self._root, sys.stdout)

    def _record_run(self, run: RunRecord, results: Results, report: Report | None) -> None:
        status = report.status if report else None
        standings = results.standings
        if report is not None and status in ("passed", "xfailed") and results.is_red:
            reason = report.message or "It passes although this run fails."
            standings = [Standing(key=key, status="open", reason=reason) for key in list_keys(results)]
        elif status != "failed" and not results.is_red:
            has_ended_well = status in ("passed", "xfailed") and results.counted_outcome in KEPT
            if not has_ended_well:  # the run says nothing about the test
                return
        run.outcome, run.standings = results.outcome, standings
        run.seconds = round(time.monotonic() - self._began, 3)
        self._results[run.folder] = results

    def _is_shown_by_runs(self, report: Report) -> bool:
        judged = [run for run in self._own_runs if run.outcome is not None]
        if report.status == "failed":
            return any(run.counted_outcome not in KEPT for run in judged)
        if report.status == "xfailed":
            return any(run.outcome != "valid" for run in judged)
        return bool(judged) and not self._has_own_failure_to_clear()

    def _has_own_failure_to_clear(self) -> bool:
        """Return whether the test may have failed apart from its clusters. The index then needs a pass."""
        has_failed = self._entry.priority == night.FAILED_BEFORE
        return has_failed and (self._root / name_runs(self._entry)).is_dir()

    def _store_report(self, report: Report) -> None:
        record = build_record(self._entry)
        directory = store.create_run_directory(self._root, record.name)
        run = self._add_run(directory)
        store.write_test_record(directory, record)
        results = build_results(self._entry, report, time.monotonic() - self._began)
        results = write_results_and_report(directory, results)
        run.outcome, run.standings, run.seconds = results.outcome, results.standings, results.seconds
        self._results[run.folder] = results

    def _keep_output(self, output: IO[bytes]) -> None:
        """Copy what pytest has printed into the last run, as a private file."""
        if not self._own_runs:
            return
        file = self._root / str(self._own_runs[-1].folder) / paths.PYTEST_LOG
        output.seek(0)
        with suppress(OSError), open(file, "wb", opener=paths.open_privately) as copy:
            shutil.copyfileobj(output, copy)


def _rank_run(run: RunRecord) -> tuple[int, int]:
    return WEIGHT.index(run.counted_outcome or "unknown"), WEIGHT.index(run.outcome or "unknown")


def _choose_report(reports: Sequence[Report]) -> Report:
    return min(reports, key=lambda report: (_STATUSES.index(report.status), WEIGHT.index(report.outcome)))
