"""Prints the runs of a pytest session, and its outcome. Under pytest-xdist, only the reports know them."""

import shutil
import sys
import textwrap
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.options import read_options
from splitbrain.harness.reading.report.formatting import KNOWN_FAILURE, OUTCOME_NAMES
from splitbrain.harness.store import FAILED, KEPT, location, ownership
from splitbrain.harness.suite import BRIEF, CLUSTERS, main_job
from splitbrain.harness.suite.run import FALLBACK, OUTCOME
from splitbrain.harness.support.terminal import indent_line, make_printable

_COLOURS = {"valid": "green", "allowed": "cyan", "open": "cyan", "unknown": "yellow"}
_ROW_LENGTH = 98


def shorten_failures(terminal: Any) -> None:
    """Keep a failed run to one line in pytest's short summary. In CI, that would repeat the whole failure."""
    for report in terminal.getreports("failed"):
        crash = getattr(report.longrepr, "reprcrash", None)
        if crash and hasattr(report, BRIEF) and terminal.config.option.tbstyle != "no":
            crash.message = crash.message.partition("\n")[0]


def _fit_row(line: str) -> str:
    """Shorten a line to one row, if possible at the end of a sentence. The report has all of it."""
    if len(line) <= _ROW_LENGTH:
        return line
    start = textwrap.shorten(line, _ROW_LENGTH - 2, placeholder="")
    return f"{start[: start.rfind('. ') + 1] or start} …"


def write_summary(terminal: Any, exit_code: int) -> None:
    """Print each run, then the index of the store, and last the outcome with its reason."""
    expected = {report.nodeid for kind in ("xfailed", "skipped") for report in terminal.getreports(kind)}
    properties, briefs = [], []
    reports = (report for some in terminal.stats.values() for report in some)
    for report in (one for one in reports if getattr(one, "when", None) == "teardown"):
        clusters = getattr(report, CLUSTERS, ())
        properties += [*(report.user_properties if hasattr(report, BRIEF) else ()), *clusters]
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
    ordered = [*zip(runs, briefs, strict=True)]
    if exit_code == pytest.ExitCode.INTERRUPTED:  # the worst comes last, where the user is looking
        ordered.sort(key=lambda pair: (pair[0][1] in FAILED, pair[0][1] not in KEPT))
    for (name, outcome, (totals, *lines)), brief in ordered:
        if terminal.verbosity < 1:
            lines = [*(line for line in lines if line not in brief["details"]), brief["faults"]]
            if must_fit_screen and outcome == "valid":
                lines = [_fit_row(lines[0]), *lines[1:-1], _fit_row(lines[-1])]
        terminal.write(f"{name:<{width}}  ")
        terminal.write(OUTCOME_NAMES.get(outcome, KNOWN_FAILURE), **{_COLOURS.get(outcome, "red"): True})
        terminal.write_line(f"  {brief['report'] if terminal.verbosity < 1 else totals}")
        for line in lines:
            terminal.write_line(indent_line(line, columns))
    for name, reason in skipped:
        terminal.write_line(f"{name:<{width}}  {reason}", yellow=True)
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
