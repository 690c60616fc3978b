"""Tells the story of a whole run: the promise, the cluster, its clients, its faults and its leaders.

The terminal and the report show this one `Overview`. A failure also has a `Story`, which comes first.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL
from splitbrain.harness.history import FAIL
from splitbrain.harness.reading.report import run_files, run_logs
from splitbrain.harness.reading.report.account import RunAccount, build_account
from splitbrain.harness.reading.report.downtime import describe_downtime, describe_downtime_after_heals
from splitbrain.harness.reading.report.fault_table import FaultRow, count_faults
from splitbrain.harness.reading.report.formatting import add_availability, build_headline, format_duration
from splitbrain.harness.reading.report.leader_sentences import describe_overlaps
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.reading.report.outage_story import may_be_outage
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.story import analyze
from splitbrain.harness.reading.report.unfinished import describe_interrupted_wait
from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.store import FAILED, Results, StoreError, read_test_record
from splitbrain.harness.store.anomalies import rank_anomalies
from splitbrain.harness.support.terminal import make_printable, pluralize

_STATUSES = {"valid": "promise kept", "allowed": "promise, with an allowed exception"}
_REJECTIONS = {
    ErrorCode.MISMATCH: "had a condition that did not hold, as is normal for compare-and-set",
    ErrorCode.NO_CONNECTION: "could not connect",
}
"""The words for the usual reasons why an operation has no effect."""
_TERMINAL_FAULTS_MAX = 4
_FIRST_SCREEN_LINES = 4
_LINE_LENGTH = 115
"""About how many characters of a fault's sentence fit into one line of a wide page."""


class Overview(RunAccount):
    """The account of a run as text, whatever its outcome."""

    @property
    def first_faults(self) -> Sequence[FaultRow]:
        """The faults whose sentences fit on the first screen. If some do not, one line counts them."""
        lines = [len(row.sentence) // _LINE_LENGTH + 1 for row in self.faults[: _FIRST_SCREEN_LINES + 1]]
        if sum(lines) > _FIRST_SCREEN_LINES:
            while sum(lines) >= _FIRST_SCREEN_LINES:
                lines.pop()
        return self.faults[: len(lines)]

    def count_faults(self) -> str:
        if self.run.history is None and not self.faults:
            return self.run.explain_unknown_faults()
        return count_faults(self.faults)

    def describe_promise(self) -> str:
        """Return the promise about the data, and that of availability if the user has made one."""
        assert self.run.test is not None
        return add_availability(self.run.test.promise, self.run.test)

    def describe_cluster(self) -> str:
        """Say which system ran on which nodes, and where, or return ""."""
        if (test := self.run.test) is None:
            return ""
        system = f"{test.system} with the deliberate bug {test.bug}" if test.bug else test.system
        where = test.world_traits.description or f"in the world {test.world}"
        return f"{system}, {where}. {self.topology.describe()}."

    def describe_clients(self) -> str:
        """Say what the clients did, and how their operations ended, or return ""."""
        test, results = self.run.test, self.run.results
        if test is None or results is None or not results.operations:
            return ""
        ends = sum(map(Counter, results.counts.values()), Counter[str]())
        counts = {
            "succeeded": ends["ok"],
            "were rejected" if ends["fail"] > 1 else "was rejected": ends["fail"],
            "had an unknown outcome": ends["info"] + ends["open"],
        }
        outcomes = join_words([f"{count:,} {word}" for word, count in counts.items() if count])
        totals = f"{pluralize(results.operations, 'operation')} in {format_duration(results.seconds)}"
        activity = test.workload != IDLE and test.activity
        sentences = [
            f"They {activity}." if activity else "",
            f"{totals}: {outcomes}.",
            self._explain_rejections(),
        ]
        return " ".join(filter(None, sentences))

    def _explain_rejections(self) -> str:
        if (history := self.run.history) is None:
            return ""
        rejected = get_service_account(history).attempts.take(history.operations.outcome == FAIL)
        codes = {code: int(rejected.has_code(code).sum()) for code in _REJECTIONS}
        reasons = [f"{codes[code]:,} {words}" for code, words in _REJECTIONS.items() if codes[code]]
        if reasons and (others := len(rejected) - sum(codes.values())):
            reasons.append(f"{others:,} got another error")
        return f"Of those rejected, {'; '.join(reasons)}." if reasons else ""

    def describe_overlaps(self) -> str:
        return describe_overlaps(self.leaders)

    def list_service_notes(self) -> list[tuple[str, str]]:
        """Return labelled sentences on what an interrupted run still missed, and on outages."""
        if not self.run.history:
            return []
        during_faults = describe_downtime(self.run.history, self.faults)
        after_heals = describe_downtime_after_heals(self.run.history, self.run.results, self.spans)
        notes = {
            "unfinished": describe_interrupted_wait(self),
            "outage": f"{during_faults} {after_heals}".strip(),
        }
        return [(label, text) for label, text in notes.items() if text]

    def format_verdict_lines(self, results: Results) -> list[str]:
        """Return the promise with its verdict, and the reason, for a terminal."""
        headline, _, why = build_headline(results)
        seen = (anomaly.evidence.summary for anomaly in rank_anomalies(results) if anomaly.evidence)
        evidence = next(seen, results.summary)
        # Without its evidence, the summary of a violation or a doubt may be only a remark on it.
        quoted = (one.summary for verdict in results.verdicts for one in verdict.evidence)
        for one in (evidence, *quoted) if why and results.outcome in ("invalid", "unknown") else ():
            if f"{one} {why}".lower() in results.summary.lower():
                why = f"{headline}. {one} {why}"
                break
        reason = (why or f"{headline}. {evidence}".rstrip()).partition("\n")[0]
        if self.run.test is None:
            return [f"why: {reason}"]
        if (status := _STATUSES.get(results.outcome)) is None:  # the test's failure has quoted the promise
            status = "promise broken" if results.outcome in FAILED else "promise not verified"
            return [status, f"why: {reason}"]
        reason = results.summary if results.outcome == "allowed" else reason  # with the anomaly
        return [f"{status}: {self.run.test.promise}", f"why: {reason}"]

    def format_fault_lines(self) -> list[str]:
        """Return the first faults with their effects, and a count of all, for a terminal."""
        lines = []
        for row in self.faults[:_TERMINAL_FAULTS_MAX]:
            lines.append(f"fault at {row.start:.1f} s: {row.sentence}.")
            if effects := row.describe_effects():
                lines.append(f"  {effects}")
        if (rest := len(self.faults) - _TERMINAL_FAULTS_MAX) > 0:
            lines.append(f"and {rest:,} more in the report. {self.count_faults()}")
        return lines or [self.count_faults()]


def build_overview(run: StoredRun, logs: Sequence[Log]) -> Overview:
    return Overview(*build_account(run, logs))


def count_operations(directory: Path, results: Results) -> int:
    """Return the number of the clients' operations. A scripted test's own calls count too."""
    with suppress(OSError, StoreError):
        if read_test_record(directory).nemesis == SCRIPT:
            run = run_files.load(directory)
            calls = history.nemesis if (history := run.script_history or run.history) else ()
            return results.operations + sum(begun.f == SCRIPT_CALL for begun, _ in calls)
    return results.operations


def _format_service_lines(overview: Overview) -> list[str]:
    notes, results = dict(overview.list_service_notes()), overview.run.results
    if results is not None and may_be_outage(results):
        story = analyze(overview.run).story
        notes |= {"outage": " ".join(story.outage)} if story and story.outage else {}
    return [f"{label}: {text}" for label, text in notes.items()]


def read_service_lines(directory: Path, results: Results | None) -> list[str]:
    """Return the lines on the outages of the run in `directory`, and on what it missed if it was ended."""
    try:
        run = replace(run_files.load(directory), results=results)
        return [*map(make_printable, _format_service_lines(build_overview(run, ())))]
    except Exception:  # no error may hide the verdict, and writing the report has recorded it
        return []


def read_terminal_lines(directory: Path, results: Results) -> list[str]:
    """Return the promise, the verdict, the cluster and the faults of the run in `directory`."""
    try:
        run = run_files.load(directory)
        overview = build_overview(run, () if run.steps else run_logs.read_logs(run, None))
        lines = overview.format_verdict_lines(results) + _format_service_lines(overview)
        if overlaps := overview.describe_overlaps():
            lines.append(f"two leaders: {overlaps}")
        if cluster := overview.describe_cluster():
            lines.append(f"cluster: {cluster}")
        return lines + overview.format_fault_lines()
    except Exception:  # no error may hide the verdict, and writing the report has recorded it
        return [results.summary]
