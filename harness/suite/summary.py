"""Prints the runs of a pytest session, and its outcome. Under pytest-xdist, only the reports know them."""

import re
import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.options import read_options
from splitbrain.harness.reading.report.formatting import KNOWN_FAILURE, OUTCOME_NAMES
from splitbrain.harness.store import FAILED, KEPT, location, ownership
from splitbrain.harness.suite import BRIEF, CLUSTERS, RUNS, main_job
from splitbrain.harness.suite.causes import iter_cause_lines
from splitbrain.harness.suite.run import FALLBACK, OUTCOME
from splitbrain.harness.support.terminal import indent_line, make_printable

_COLOURS = {"valid": "green", "allowed": "cyan", "open": "cyan", "unknown": "yellow"}
_CLAUSE_END = re.compile(r"[.:] | \(|\.$")


def shorten_failures(terminal: Any) -> None:
    """Keep a failed run to one line in pytest's short summary. In CI, that would repeat the whole failure."""
    for report in terminal.getreports("failed"):
        crash = getattr(report.longrepr, "reprcrash", None)
        if crash and hasattr(report, BRIEF) and terminal.config.option.tbstyle != "no":
            crash.message = crash.message.partition("\n")[0]


def hide_pytests_failures(terminal: Any) -> None:
    """Leave the failures to `write_summary`, if it prints their causes. JUnit keeps each whole message."""
    failed = terminal.getreports("failed")
    if failed and all(hasattr(report, BRIEF) for report in failed) and _is_condensed(terminal):
        if not terminal.getreports("error"):
            terminal.config.option.tbstyle = "no"
        terminal.reportchars = terminal.reportchars.replace("f", "")


def _is_condensed(terminal: Any) -> bool:
    """Return whether the failed runs are many enough to be grouped by their causes."""
    reports = terminal.getreports("failed")
    causes = [brief.get("cause") for report in reports for brief in getattr(report, BRIEF, ())]
    keys = [cause["key"] for cause in causes if cause]
    is_generated = all("::test_promise[" in report.nodeid for report in reports)
    if terminal.verbosity >= 1 or not (keys and is_generated):
        return False
    return main_job.has_seeds(read_options(terminal.config.option)) or len({*keys}) < len(keys)


def _shorten_promise(line: str) -> str:
    """Return the first clause of a promise. The report has all of it."""
    label, _, promise = line.partition(": ")
    return f"{label}: {_CLAUSE_END.split(promise)[0]}." if promise else line


def write_summary(terminal: Any, exit_code: int) -> None:
    """Print each run, then the index of the store, and last the outcome with its reason."""
    expected = {report.nodeid for kind in ("xfailed", "skipped") for report in terminal.getreports(kind)}
    properties, briefs = [], []
    reports = (report for some in terminal.stats.values() for report in some)
    for report in (one for one in reports if getattr(one, "when", None) == "teardown"):
        clusters = getattr(report, CLUSTERS, ())
        own_runs = [(OUTCOME, run) for run in getattr(report, RUNS, ())]
        fallbacks = [pair for pair in report.user_properties if pair[0] == FALLBACK and own_runs]
        properties += [*own_runs, *fallbacks, *clusters]
        own = [*getattr(report, BRIEF, ()), *(value for name, value in clusters if name == BRIEF)]
        briefs += [{**brief, "is expected": report.nodeid in expected} for brief in own]
    runs = [value for name, value in properties if name == OUTCOME]
    skipped = [
        (report.nodeid.split("[")[-1].rstrip("]"), report.longrepr[2].removeprefix("Skipped: "))
        for report in terminal.getreports("skipped")
        if "::test_promise[" in report.nodeid and not hasattr(report, BRIEF)
    ]
    if not runs and not skipped:
        return
    terminal.currentfspath = None  # pytest has ended that file's line, but would add an empty one
    terminal.section("splitbrain")
    width = max(len(name) for name, *_ in [*runs, *skipped])
    columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else None
    must_fit_screen = len(runs) > 3 and main_job.is_main_job(read_options(terminal.config.option))
    is_condensed = _is_condensed(terminal)
    ordered = [*zip(runs, briefs, strict=True)]
    if exit_code == pytest.ExitCode.INTERRUPTED:  # the worst comes last, where the user is looking
        ordered.sort(key=lambda pair: (pair[0][1] in FAILED, pair[0][1] not in KEPT))
    for (name, outcome, (totals, *lines)), brief in ordered:
        if terminal.verbosity < 1:
            lines = [line for line in lines if line not in brief["details"]]
            if must_fit_screen and outcome == "valid" and brief.get("tested"):
                lines = [_shorten_promise(lines[0]), *lines[1:], brief["tested"]]
            elif brief["faults"]:
                lines.append(brief["faults"])
        if is_condensed:
            lines = []
        terminal.write(f"{name:<{width}}  ")
        terminal.write(OUTCOME_NAMES.get(outcome, KNOWN_FAILURE), **{_COLOURS.get(outcome, "red"): True})
        terminal.write_line(f"  {brief['report'] if terminal.verbosity < 1 else totals}")
        for line in lines:
            terminal.write_line(indent_line(line, columns))
    for name, reason in skipped:
        terminal.write_line(f"{name:<{width}}  {reason}", yellow=True)
    if is_condensed:
        causes = [{**brief["cause"], "test": run[0]} for run, brief in ordered if brief.get("cause")]
        for line in iter_cause_lines(causes):
            terminal.write_line(line, red=line.startswith("FAILED"), bold=line.startswith("FAILED"))
    for notice in dict.fromkeys(value for name, value in properties if name == FALLBACK):
        terminal.write_line(notice, yellow=True, bold=True)
    for root in dict.fromkeys(Path(brief["store"]) for brief in briefs if brief["store"]):
        notices = location.explain_default_store(root) if root == location.find_default_store() else []
        for notice in [*notices, *location.explain_blocked_files(root)]:
            terminal.write_line(make_printable(f"splitbrain: {notice}"), yellow=True)
        if (page := root / "index.html").is_file() and ownership.may_write(page):
            terminal.write_line(make_printable(f"Index: {page}"))
    outcome = "allowed" if any(run[1] == "allowed" for run in runs) else "valid"
    why = "What was tested showed no new failure."
    red = [pair for pair in zip(runs, briefs, strict=True) if pair[0][1] not in (*KEPT, "open")]
    if red := [pair for pair in red if not pair[1]["is expected"]]:
        (name, outcome, _), brief = max(red, key=lambda pair: pair[0][1] in FAILED)
        why = f"{name}: {brief['reason']}" + f" {len(red)} of {len(runs)} runs did not pass." * (len(red) > 1)
        why += " pytest passes all the same, because a test caught or expected that." * (not exit_code)
    elif exit_code or not any(run[1] in (*KEPT, *FAILED, "open") for run in runs):
        outcome = "unknown"
        why = "pytest was interrupted, or reports an error above." if exit_code else "Nothing was tested."
    terminal.write_line(f"Outcome: {OUTCOME_NAMES[outcome]}. {why}", bold=True)
