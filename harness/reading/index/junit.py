"""Formats a night as JUnit XML: a test case for each run, and for each planned entry without a verdict."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from xml.etree import ElementTree
from xml.etree.ElementTree import Element, SubElement

from splitbrain.harness.reading.index import words
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.reasons import describe_reason
from splitbrain.harness.reading.index.remarks import FINDING
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.reading.judge.reasons import Reason
from splitbrain.harness.reading.report.formatting import Tone
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.store import FAILED, KEPT, StoreError, paths
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.support.terminal import make_lines_printable

_INVALID_IN_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""The characters that XML cannot represent, even as escapes."""

_COUNTS = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}
_STORED_COUNTS = re.compile(rb' failures="(\d+)" errors="(\d+)"')
_HEAD_BYTES = 1024


def format_junit(view: NightView) -> str:
    """Return the contents of junit.xml."""
    suite = Element("testsuite", name="splitbrain")
    if view.nights:
        suite.set("timestamp", view.nights[-1].start_time.isoformat())
    names: Counter[str] = Counter()
    objections = view.judgement.objections
    objected = {reason.run for reason in objections}
    for run in view.runs:
        _add_test_case(suite, view, run, names, needs_verdict=run.run in objected)
    shown = {run.run for run in view.runs} | {one.run for one in view.unjudged if not view.records}
    others = {_name_reason(reason): reason for reason in reversed(objections) if reason.run not in shown}
    for name, reason in reversed(others.items()):
        case = SubElement(suite, "testcase", classname="splitbrain", name=name)
        why = _sanitize_for_xml(describe_reason(reason, is_lone_hunt=bool(view.hunt)))
        SubElement(case, "failure" if reason.outcome in FAILED else "error", type=reason.outcome, message=why)
    for name, why in _list_skipped_cases(view):
        case = SubElement(suite, "testcase", classname="splitbrain", name=_sanitize_for_xml(name))
        SubElement(case, "skipped", message=_sanitize_for_xml(why))
    for finding in view.log_findings:  # they pass, as they do in the exit code
        case = SubElement(
            suite, "testcase", classname="splitbrain.logs", name=_sanitize_for_xml(finding.error.name)
        )
        text = f"{finding.error.title}\n{finding.description}\n{finding.log}:{finding.error.line}"
        SubElement(case, "system-err").text = _sanitize_for_xml(text)
    for remark in view.remarks:
        if remark.label == FINDING:
            name = _sanitize_for_xml(remark.topic)
            case = SubElement(suite, "testcase", classname="splitbrain.findings", name=name)
            text = f"{remark.heading}: {remark.sentence}\n{remark.run}"
            SubElement(case, "system-err").text = _sanitize_for_xml(text)
    coverage = [f"{heading}: {text}" for one in view.hunts for heading, text in one.coverage_sections]
    if lines := [*view.fallback_notices, *coverage]:
        SubElement(suite, "system-out").text = _sanitize_for_xml("\n".join(lines))
    return _format_suite(suite, sum(run.seconds for run in view.runs))


def format_error(message: str, time: datetime) -> str:
    """Return the contents of junit.xml for a night that did not start."""
    suite = Element("testsuite", name="splitbrain", timestamp=f"{time:%Y-%m-%dT%H:%M:%S}")
    case = SubElement(suite, "testcase", classname="splitbrain", name="night")
    SubElement(case, "error", type="setup failed", message=_sanitize_for_xml(message))
    return _format_suite(suite, 0.0)


def read_tone(folder: Path) -> Tone | None:
    """Return the tone of the night whose junit.xml is in `folder`, or None if that cannot be read."""
    with suppress(OSError, StoreError), paths.require_safe_path(folder / "junit.xml").open("rb") as file:
        if counts := _STORED_COUNTS.search(file.read(_HEAD_BYTES)):
            return "bad" if int(counts[1]) else "doubt" if int(counts[2]) else "good"
    return None


def _format_suite(suite: Element, seconds: float) -> str:
    for attribute, tag in _COUNTS.items():
        suite.set(attribute, str(sum(1 for _ in suite.iter(tag))))
    suite.set("time", f"{seconds:.3f}")
    suites = Element("testsuites")
    suites.append(suite)
    ElementTree.indent(suites)
    return ElementTree.tostring(suites, encoding="unicode", xml_declaration=True) + "\n"


def _add_test_case(
    suite: Element, view: NightView, run: RunSummary, names: Counter[str], *, needs_verdict: bool
) -> None:
    name = _sanitize_for_xml(words.format_run_label(run))
    names[name] += 1
    if names[name] > 1:  # CI systems merge cases that have the same name
        name = f"{name} ({names[name]})"
    case = SubElement(
        suite,
        "testcase",
        classname=_sanitize_for_xml(f"{run.system}.{run.world}"),
        name=name,
        time=f"{run.seconds:.3f}",
    )
    outcome = run.counted_outcome
    problems = [failure for failure in view.failures if run.symptoms and run in failure.runs]
    if words.is_excused(run):
        source = "test" if run.is_of_pytest else "survey"
        reasons = dict.fromkeys(f"{kept.name or source}: {kept.reason}" for kept in run.standings)
        SubElement(case, "skipped", message=_sanitize_for_xml(f"Open failure ({'; '.join(reasons)})"))
    elif outcome not in KEPT | FAILED and not needs_verdict:
        SubElement(case, "skipped", message=_sanitize_for_xml(run.said))
    elif outcome not in KEPT:
        how = "failure" if outcome in FAILED else "error"
        red = [failure for failure in problems if failure.status != "open"]
        titles = (
            [failure.main.title for failure in red]
            or [standing.doubt for standing in run.standings if standing.doubt][:1]
            or [words.format_symptom(run, key) for key in run.causes or run.symptoms]
        )
        element = SubElement(case, how, type=outcome, message=_sanitize_for_xml("; ".join(titles)))
        lines = [*run.causes.values()] or [run.said]
        lines += [
            f"Then: {format_title(one)}"
            for one in run.symptoms
            if one not in run.list_causes() and how == "failure"
        ]
        lines += filter(None, (failure.describe_standing(()) for failure in problems))
        lines += [kept.mismatch for kept in run.standings if kept.mismatch not in "\n".join(lines)]
        report = f"{run.run}/report.html"
        lines.append(run.run if run.causes and not (view.store.root / report).exists() else report)
        element.text = _sanitize_for_xml("\n".join(lines))
    for notice in format_fallback_notices([run.fallback]):  # many CI systems show no output of a suite
        SubElement(case, "system-out").text = _sanitize_for_xml(notice)


def _name_reason(reason: Reason) -> str:
    return f"hunt {reason.hunt}: {reason.code}" if reason.hunt else f"night: {reason.code}"


def _list_skipped_cases(view: NightView) -> Iterator[tuple[str, str]]:
    for entry in view.planned.entries if view.planned is not None else ():
        if entry.state in ("skipped", "planned", "interrupted"):
            parts = [entry.workload] if entry.test else [entry.workload, entry.nemesis]
            yield ", ".join([*parts, *entry.redacted_options]), entry.reason or entry.state
    for reason in view.judgement.reasons:
        if reason.hunt and reason.outcome in KEPT:
            yield _name_reason(reason), describe_reason(reason, is_lone_hunt=bool(view.hunt))
    for one in view.unjudged:
        yield one.run, f"{one.state}{f': {one.why}' if one.why else ''}"


def _sanitize_for_xml(text: str) -> str:
    return make_lines_printable(_INVALID_IN_XML.sub("�", text))
