"""Describes the result of a pytest test as a run without a history, if no cluster's run shows it."""

from __future__ import annotations

import textwrap

from splitbrain.harness import store
from splitbrain.harness.campaigns.night.pytest_messages import Report
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.records.spec import PYTEST, name_test_run
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import ProblemRecord, Results, TestRecord
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.verdict import Evidence, Verdict

_SUMMARY_LENGTH_MAX = 300


def name_runs(entry: EntryRecord) -> str:
    """Return the name of these runs in the store. That of a directory might be one of the store's own."""
    return name_test_run(entry.workload if "::" in entry.workload else f"collect-{entry.workload}")


def build_record(entry: EntryRecord) -> TestRecord:
    """Describe a run of the entry's test."""
    return TestRecord(
        name=name_runs(entry),
        system=PYTEST,
        world=PYTEST,
        workload=PYTEST,
        nemesis="none",
        nodes=[],
        seed=entry.seed,
        rate=0,
        time_limit=0,
        started=store.format_current_time(),
        command=entry.command,
        promise="The test passes.",
        marks=[],
        versions=store.collect_versions(),
    )


def build_results(entry: EntryRecord, report: Report, seconds: float) -> Results:
    """Return the results for a report whose secrets are hidden."""
    first_line = textwrap.shorten(report.message.partition("\n")[0], _SUMMARY_LENGTH_MAX, placeholder=" …")
    results = Results(
        outcome=report.outcome,
        summary="The test passed.",
        verdicts=[],
        problems=[],
        operations=0,
        counts={},
        seconds=round(seconds, 3),
    )
    if report.outcome == "invalid":
        results.summary = first_line
        evidence = Evidence(kind="failed-assertion", summary=report.message, details={"kind": entry.workload})
        results.verdicts = [
            Verdict(checker=SCRIPT, valid="invalid", summary=results.summary, evidence=[evidence])
        ]
    elif report.outcome != "valid":
        verb = "start" if report.outcome == "setup failed" else "finish"
        results.summary = f"The test {entry.workload} did not {verb}: {first_line.removesuffix('.')}."
        results.problems = [ProblemRecord(kind="harness", message=results.summary)]
    if report.status == "xfailed":
        results.standings = [
            Standing(key=key, status="open", reason=report.message) for key in list_keys(results)
        ]
    return results
