"""Performs one run as a pytest test, and formats its summary and its failure message."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.options import read_options
from splitbrain.harness.records import node_files
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.chosen_load import adopt_chosen_load
from splitbrain.harness.store.commands import format_short_command
from splitbrain.harness.store.coverage import format_coverage_lines, format_hint, format_log_findings
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.redaction import list_option_secrets
from splitbrain.harness.store.signatures import find_own_title
from splitbrain.harness.suite import BRIEF, DIRECTORY, repeats
from splitbrain.harness.suite.capture import show_output
from splitbrain.harness.suite.gate import describe_standings, read_gate_or_exit
from splitbrain.harness.suite.starts import record_start, skip_if_start_has_failed
from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.support.terminal import make_lines_printable, make_printable
from splitbrain.harness.verdict import OVERTIME
from splitbrain.harness.workers.interrupts import stop_on_sigterm

if TYPE_CHECKING:
    from splitbrain.harness.campaigns.night.gate import Gate
    from splitbrain.harness.suite.overlap import OverlappingRuns
    from splitbrain.harness.test import Test

OUTCOME = "splitbrain"
"""The user property of a pytest report that holds the run's name, outcome and summary lines."""

FALLBACK = "splitbrain_fallback"
"""The user property that says why the run was simulated, if it fell back. `--junitxml` shows it too."""

_REPORTED: pytest.StashKey[list[tuple[str, Path, Results]]] = pytest.StashKey()
_LARGE_BYTES = 100_000_000
_NOTABLE_OUTAGE_SECONDS = 5.0
"""A shorter outage is an ordinary failover, which only `-v` shows."""


class PromiseTestRun:
    """The value of the `splitbrain_promise` fixture: one run, which `run()` performs and checks."""

    def __init__(
        self,
        item: pytest.Item,
        record: TestRecord,
        test: Test,
        overlap: OverlappingRuns | None = None,
    ) -> None:
        self._overlap = overlap
        """The session's runs, if workers perform them."""
        self._item = item
        self._session, self._config = item.session, item.config
        self._properties = item.user_properties
        """The test's user properties. pytest-xdist sends them to the controller with the report."""
        self._record = record
        self._test = test

    def run(self) -> None:
        """Perform the run, and fail the test unless the system kept every promise.

        An anomaly that the promise allows, such as a stale read, is reported as an expected failure (xfail).
        So is an open failure of `kept-failures/`.
        """
        from splitbrain.harness import execution
        from splitbrain.harness.run.recorder import UnwritableHistory
        from splitbrain.harness.suite.first_failure import STOPPED, is_cut_off, is_stopped_by_other_test

        if self._overlap is None or not self._overlap.has_started(self._record.name):
            skip_if_start_has_failed(self._config, self._test)
        try:
            with stop_on_sigterm():
                directory, results = self._execute_run()
        except execution.MissingDependency as missing:
            pytest.fail(make_lines_printable(f"{self._record.name}: setup failed: {missing}"), pytrace=False)
        except (store.StoreError, UnwritableHistory) as error:
            pytest.exit(str(error), returncode=store.EXIT_CODES["setup failed"])
        except KeyboardInterrupt:
            if self._overlap is None or not self._overlap.is_interrupted:
                raise
            self._stop_after_started_runs()
            pytest.skip("interrupted before it had a verdict")
        is_stopped = self._overlap is not None and self._overlap.is_stopped
        if is_stopped and is_stopped_by_other_test(results):
            pytest.skip(STOPPED)
        record_outcome(self._properties, self._record.name, directory, results)
        record_start(self._config, self._test, results)
        self._config.stash.setdefault(_REPORTED, []).append((self._record.name, directory, results))
        is_interrupted = _is_interrupted(results) and not (is_stopped and is_cut_off(results))
        if is_interrupted or (self._overlap is not None and self._overlap.is_interrupted):
            self._stop_after_started_runs()
        if is_interrupted and results.outcome not in store.FAILED:
            pytest.skip("interrupted")  # a part of a run is no pass
        xfail_if_open(results)
        if results.outcome == "allowed":
            pytest.xfail(make_lines_printable(results.summary))
        if results.outcome not in store.KEPT:
            kept = read_gate_or_exit(self._config, self._record.system).kept
            repeats.skip_pytests_debugger(self._item, self._record, results)
            pytest.fail(explain_failure(self._record, directory, results, kept), pytrace=False)

    def _stop_after_started_runs(self) -> None:
        """End an interrupted session once each run that has started has had its test, and name the worst."""
        from splitbrain.harness.reading.judge.outcomes import WEIGHT
        from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES

        if self._overlap is not None and self._overlap.is_interrupted and self._overlap.has_runs():
            return
        reason = "interrupted"
        if reported := self._config.stash.get(_REPORTED, []):
            name, directory, results = min(reversed(reported), key=lambda one: WEIGHT.index(one[2].outcome))
            reason += f"; {name} so far: {OUTCOME_NAMES[results.outcome]}, see {directory}"
        self._session.shouldstop = make_printable(reason)

    def _execute_run(self) -> tuple[Path, Results]:
        """Execute the run with pytest's capture disabled, so that its progress is visible."""
        from splitbrain.harness.reading import index

        gate = read_gate_or_exit(self._config, self._record.system)
        with show_output(self._config):
            # A worker hides the secrets in its own output, and this process must hide them in pytest's.
            note_secrets(list_option_secrets(self._test.options) if self._overlap else ())
            try:
                finished = self._overlap and self._overlap.follow(self._record.name, sys.stdout)
            except (store.StoreError, KeyboardInterrupt):  # earlier passes have left the index to this run
                if (root := Path(read_options(self._config.option).store)).is_dir():
                    index.update_or_print_error(root, sys.stdout)
                raise
            if self._overlap is not None and finished is None:
                sys.stdout.write(f"{self._record.name} had no result in its worker. Repeating it.\n")
            directory, results = finished or self._run_in_store(self._record, self._test, gate)
            is_ending = bool(self._overlap and (self._overlap.is_interrupted or self._overlap.is_stopped))
            if results.is_open and not (is_ending or _is_interrupted(results)):
                directory, results = self._look_past_open_failure(directory, results, gate)
            # After a pass or under -x, the session goes on to another run, which updates the index for both.
            can_wait = results.outcome == "valid" or bool(self._overlap and self._overlap.is_stopped)
            if not (finished and self._overlap and self._overlap.has_runs() and can_wait):
                index.update_or_print_error(directory.parents[1], sys.stdout)
            return directory, results

    def _run_in_store(self, record: TestRecord, test: Test, gate: Gate) -> tuple[Path, Results]:
        from splitbrain.harness.suite.job import RunJob

        given = self._config.option
        job = RunJob(record, read_options(given), given.verbose < 1, given.usepdb)
        return job.perform(test, gate)

    def _look_past_open_failure(self, directory: Path, results: Results, gate: Gate) -> tuple[Path, Results]:
        """Perform the reruns that an open failure calls for, and return the run that decides the test."""
        from splitbrain.harness.assembly import build_test
        from splitbrain.harness.campaigns.night.cross_check import JudgedRun, cross_check
        from splitbrain.harness.campaigns.night.gate import is_cut_short

        def rerun(record: TestRecord, how: str = "without its known faults") -> JudgedRun:
            sys.stdout.write(f"{self._record.name} has an open failure. Repeating it {how}.\n")
            record = replace(record, stop_on_violation=False, started=store.format_current_time())
            again = JudgedRun.read(record, *self._run_in_store(record, build_test(record), gate))
            if _is_interrupted(again.results) and not again.results.is_red:
                raise KeyboardInterrupt
            return again

        first = JudgedRun.read(self._record, directory, results)
        decisive = cross_check(first, gate, rerun)
        if decisive is None and self._record.stop_on_violation and is_cut_short(results):
            whole = rerun(first.record, "to its end")
            is_excused = whole.results.counted_outcome in store.KEPT
            decisive = cross_check(whole, gate, rerun) if is_excused else whole
        if decisive is None:
            return directory, results
        record_outcome(self._properties, self._record.name, directory, results)
        self._record = decisive.record
        return decisive.directory or directory, decisive.results


def _is_interrupted(results: Results) -> bool:
    return any(problem.kind == "interrupted" for problem in results.problems)


def xfail_if_open(results: Results) -> None:
    """End the test as an expected failure if its run has only open failures, and nothing else went wrong."""
    if results.is_open and results.counted_outcome in store.KEPT:
        pytest.xfail(" ".join(describe_standings(results.standings)))


def record_outcome(
    properties: list[tuple[str, object]],
    name: str,
    directory: Path,
    results: Results,
    notes: Sequence[str] = (),
) -> None:
    """Add a run's outcome to the test's user properties, from which the terminal summary is printed."""
    from splitbrain.harness.reading.report import overview
    from splitbrain.harness.reading.report.responses import format_response_lines

    operations = overview.count_operations(directory, results)
    totals = f"{operations:>7,} ops in {results.seconds:5.1f} s  {_find_report_path(directory)}"
    cuts = node_files.describe_shortened_logs(directory)
    speed = record.speed if (record := _read_record(directory)) else 1
    account = overview.read_terminal_lines(directory, results)
    lines = [
        totals,
        *account,
        *describe_standings(results.standings),
        *notes,
        *format_hint(results),
        *([f"at {speed} times normal speed; all times are the cluster's"] if speed != 1 else []),
        *format_coverage_lines(results, follows_summary=results.outcome == "allowed"),
        *format_response_lines(directory, results, is_brief=True),
        *format_warnings(results),
        *format_log_findings(results),
        *_format_disk_usage_warning(directory),
        *cuts,
    ]
    lines = [*map(make_lines_printable, lines)]
    shown = "open" if results.is_open and results.counted_outcome in store.KEPT else results.counted_outcome
    brief = _build_brief(directory, results, lines, len(account))
    properties += [(BRIEF, brief), (DIRECTORY, str(directory)), (OUTCOME, [name, shown, lines])]
    for notice in format_fallback_notices([record.fallback] if record else []):
        properties.append((FALLBACK, make_lines_printable(notice)))


def _build_brief(directory: Path, results: Results, lines: list[str], account_length: int) -> dict[str, Any]:
    """Return what a run's summary needs without `-v`. Any line that is not among its `details` is shown.

    After the totals, `lines` has the overview's account: the promise, the reason, and then the rest.
    """
    from splitbrain.harness.reading.report import downtime, overview, run_files
    from splitbrain.harness.reading.report.formatting import build_headline
    from splitbrain.harness.suite.causes import describe_cause
    from splitbrain.harness.suite.tested import describe_what_was_tested

    is_notable = downtime.measure_longest_outage(results) >= _NOTABLE_OUTAGE_SECONDS
    needs_reason = results.outcome != "valid" or not results.operations  # a scripted test's are in it
    shown = ("unfinished:", *["outage:"] * is_notable, *["why:"] * needs_reason)
    load = f" {results.operations:,} operations in {results.seconds:.1f} s." if results.operations else ""
    load += "".join(f" {one.details[OVERTIME]}" for one in results.verdicts if OVERTIME in one.details)
    details = [line for line in lines[2 : 1 + account_length] if not line.startswith(shown)]
    if _is_interrupted(results):  # the user may have stopped the run because of its outage
        details = []
    details += [line for line in lines if line.startswith(("tested:", "load:"))]
    if not results.operations:  # every test of a scripted suite would repeat it
        details += _format_disk_usage_warning(directory)
    faults = "The faults are unknown."
    with suppress(Exception):  # no error may hide the verdict, and writing the report has recorded it
        faults = overview.build_overview(run_files.load(directory), ()).count_faults()
    headline, _, why = build_headline(results)
    reason = headline if results.outcome in store.FAILED else (why or results.summary).partition("\n")[0]
    is_proconsul = (record := _read_record(directory)) is not None and record.system == "proconsul"
    place = directory.relative_to(Path.cwd()) if directory.is_relative_to(Path.cwd()) else directory
    return {
        "details": details,
        "faults": make_printable(f"{faults}{load}"),
        "reason": make_printable(f"{reason.removesuffix('.')}."),
        "report": make_printable(str(_find_report_path(place))),
        "store": str(place.parents[1]),
        "tested": describe_what_was_tested(directory, results) if is_proconsul else "",
        "cause": None if results.counted_outcome in store.KEPT else describe_cause(directory, results),
    }


def _find_report_path(directory: Path) -> Path:
    """Return the path of the run's report, or of its directory if the report could not be written."""
    page = directory / "report.html"
    return page if page.exists() else directory


def explain_failure(
    record: TestRecord, directory: Path, results: Results, kept: Sequence[KeptRecord] = ()
) -> str:
    """Return the failure message for a run that has just ended: what went wrong, and how to investigate
    it."""
    from splitbrain.harness.execution import copy_record_at_normal_speed
    from splitbrain.harness.options import stored as stored_options
    from splitbrain.harness.reading.kept.matching import describe_other_needs, find_entry_with_other_needs
    from splitbrain.harness.reading.report import issue
    from splitbrain.harness.reading.report.formatting import build_headline, remove_quoted_evidence
    from splitbrain.harness.reading.report.responses import format_response_lines
    from splitbrain.harness.reading.report.story import TERMINAL_LINES_MAX, read_terminal_lines
    from splitbrain.harness.scenarios.scenario import suggest_trust_flag

    record, stored = adopt_chosen_load(record, directory), _read_record(directory)
    if stored is not None and stored.speed != record.speed:  # it was repeated at normal speed
        record = copy_record_at_normal_speed(record)
    if stored is not None and (directory / store.run_directory.CRASH_IMAGE).exists():
        record, flags = stored, ["--trust"]  # its command replays the image
    else:
        flags = stored_options.suggest_trust_flag(directory, record.command)
    command = format_short_command(record.command, directory, flags)
    key = _find_key_beside_open_failure(results)
    headline = remove_quoted_evidence(results.summary, results.verdicts)
    if any(headline.startswith(f"{one.checker}.") for one in results.verdicts):  # it began with evidence
        headline = results.summary
        if results.outcome == "invalid":  # the story has the evidence
            headline = f"{headline.partition(':')[0]}: {build_headline(results)[0]}."
    headline = f"{find_own_title(results, key) or format_title(key)}." if key else headline
    lines = [f"{record.name}: {results.outcome}: {headline}", *describe_standings(results.standings)]
    red = next((standing for standing in results.standings if standing.status != "open"), None)
    if alike := red and find_entry_with_other_needs(kept, red):
        lines.append(describe_other_needs(alike))
    again = ["", *format_hint(results), f"report: {_find_report_path(directory)}", f"again:  {command}"]
    if results.outcome == "setup failed" and not results.operations:  # checkers have nothing to add
        return make_lines_printable("\n".join(lines + again))
    story = (
        read_terminal_lines(directory, TERMINAL_LINES_MAX - 1, key) if results.outcome in store.FAILED else []
    )
    lines += story or ([] if stored is None else ["", f"promise: {stored.promise}"])
    for verdict in (one for one in results.verdicts if one.valid != "valid"):
        if story and verdict.valid == "unknown":  # the failure explains it, and the report has it
            continue
        summary = remove_quoted_evidence(verdict.summary, [verdict])
        if verdict.outcome == "liveness" and f"Seen: {summary}" in story:
            continue
        lines += ["", f"{verdict.checker}: {verdict.valid}: {summary}"]
        for evidence in () if story else verdict.evidence:
            if evidence.summary != verdict.summary:
                lines.append(f"  - {evidence.summary}")
            if evidence.operations:
                lines.append(f"    operations {', '.join(map(str, evidence.operations))}")
    if (directory / issue.FILE).exists():
        again.insert(-1, f"issue:  {directory / issue.FILE}")
    if responses := format_response_lines(directory, results):
        lines += ["", *responses]
    if problems := [one.message for one in results.problems if not (story and one.message == headline)]:
        lines += ["", *(f"error: {message}" for message in problems)]
    lines += [*format_log_findings(results), *again]
    if results.outcome == "invalid" and (scenario := directory / "scenario.json").exists():
        lines.append(
            f"shrink: {shlex.join(['splitbrain', 'shrink', *suggest_trust_flag(scenario), str(scenario)])}"
        )
    can_be_kept = results.is_red and record.nemesis != SCRIPT
    if can_be_kept and all(standing.status != "back again" for standing in results.standings):
        words = ["splitbrain", "keep", str(directory), *([f"--key={key}"] if key else []), *flags]
        words += [f"--into={alike.name}"] if alike else []
        lines.append(f"keep:   {shlex.join(words)} --reason=TEXT")
    return make_lines_printable("\n".join(lines))


def _find_key_beside_open_failure(results: Results) -> str:
    """Return the first red key of a run that also has an open failure, or else ""."""
    keys = [standing.key for standing in results.standings if standing.status != "open"]
    return keys[0] if 0 < len(keys) < len(results.standings) else ""


def _read_record(directory: Path) -> TestRecord | None:
    with suppress(store.StoreError, FileNotFoundError):
        return store.read_test_record(directory)
    return None


def format_warnings(results: Results) -> list[str]:
    """Return warnings about events that the user should know of, even if they do not change the outcome."""
    lines = [problem.message for problem in results.problems if problem.kind in ("recovery", "crash")]
    for verdict in results.verdicts:
        if "moment" in verdict.details:
            lines.append(str(verdict.details["moment"]))
        if idle := verdict.details.get("faults without effect"):
            lines.append(f"{idle} of the faults had no effect")
    return lines


def _format_disk_usage_warning(directory: Path) -> list[str]:
    """Return a warning if the nodes left more than `_LARGE_BYTES` of data."""
    with suppress(OSError):
        size = sum(file.lstat().st_blocks * 512 for file in directory.glob("nodes/*/data/**/*"))
        if size > _LARGE_BYTES:
            return [f"the nodes' data takes {size / 1e6:,.0f} MB; `splitbrain clean` deletes old runs"]
    return []
