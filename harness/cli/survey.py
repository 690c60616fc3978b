"""`splitbrain survey`: reproduces the known results of real systems, and writes a table of them.

Each adapter lists its system's weaknesses and promises (`harness.records.known`). A weakness is confirmed by
the first run that shows it. A promise must hold in every run. Results accumulate in the store's survey.json,
so a survey of some rows keeps the others.

Exit codes: 0 if every row is confirmed, 1 if a row differs, 2 if a row could not be run, 64 on wrong usage,
130 after Ctrl-C.
"""

from __future__ import annotations

import argparse
import shlex
import statistics
import sys
from collections.abc import Iterator, Sequence
from itertools import dropwhile
from os.path import relpath
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import assembly, registry
from splitbrain.harness import options as run_options
from splitbrain.harness.cli._output import (
    CommandError,
)
from splitbrain.harness.cli.index import add_store_argument
from splitbrain.harness.options import resolve, validate
from splitbrain.harness.options.numbers import parse_count
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.store import Results, marking, ownership, read_test_record
from splitbrain.harness.store.signatures import shows_known_result

RUNS = 3
FILE, TABLE = "survey.json", "survey.md"
"""The names of the survey's results and table in the store."""
_TABLE_HEADER = "| system | known result |"
"""The start of the table's header. It tells the table from others on the same page."""
_DIFFERS, _UNTRIED = 1, 2


class SurveyRun(msgspec.Struct, kw_only=True):
    """The result of one test run in a survey. The runs of a survey row use the seeds 1, 2, 3 and so on."""

    folder: str
    """The run's directory, relative to the store."""
    version: str
    outcome: str
    matches: bool
    """Whether the run shows the known result."""
    findings: list[str]
    """A short summary of the run's problems and verdicts."""


class SurveyRow(msgspec.Struct, kw_only=True):
    """One row of the survey table: a system's expected result for one test, and the runs that tried to
    reproduce it."""

    system: str
    known: KnownResult
    runs: list[SurveyRun] = []
    missing: str = ""
    """The reason why the row could not be run, if any."""

    @property
    def is_expected_result_contradicted(self) -> bool:
        """Whether any run contradicts the expected result.

        If `valid` is expected, every run must match it. If `allowed` is expected, no run may be `invalid`.
        """
        if self.known.expected == "valid":
            return not all(run.matches for run in self.runs)
        return self.known.expected == "allowed" and any(run.outcome == "invalid" for run in self.runs)

    @property
    def is_expected_result_confirmed(self) -> bool:
        return any(run.matches for run in self.runs) and not self.is_expected_result_contradicted

    @property
    def command(self) -> str:
        return f"splitbrain test --system={self.system} {self.known.run}"


def add_survey_command(commands: Any) -> None:
    """Add `survey` to the subparsers of `splitbrain`."""
    survey = commands.add_parser(
        "survey",
        description="Run the tests for each system's known weaknesses and promises, and write a table of the "
        "results.",
        epilog="Exit codes: 0 all rows confirmed, 1 a row differs, 2 a row could not run, 64 wrong usage.",
    )
    survey.add_argument("systems", nargs="*", metavar="SYSTEM", help="the systems to test (default: all)")
    survey.add_argument(
        "-k", default="", metavar="TEXT", help="select the rows whose description or options contain TEXT"
    )
    survey.add_argument("--list", action="store_true", help="print the rows without running them")
    survey.add_argument("--short", action="store_true", help="select only a few quick rows")
    survey.add_argument(
        "--runs",
        type=parse_count,
        default=RUNS,
        help=f"the maximum number of runs for each row (default: {RUNS})",
    )
    add_store_argument(survey, "--store")
    survey.add_argument(
        "--table",
        type=Path,
        metavar="FILE.md",
        help=f"the Markdown file for the table (default: {TABLE} in the store)",
    )
    survey.set_defaults(run=_run_survey)


def _require_own_files(root: Path, table: Path | None) -> None:
    """Raise CommandError if the survey would change a foreign file that the user has not named."""
    files = [root / FILE]
    if table is None:
        page = root / TABLE
        if not page.is_file() or _TABLE_HEADER not in page.read_text(errors="replace"):
            files.append(page)
    for file in files:
        if not ownership.may_write(file):
            raise CommandError(f"{file}: splitbrain did not make this file; move it, or use another --store")


def _run_survey(options: argparse.Namespace) -> int:
    try:
        rows = [
            SurveyRow(system=name, known=known)
            for name, known in registry.iter_known_results(options.systems)
            if (known.short or not options.short) and options.k in f"{known.sentence} {known.run}"
        ]
        _read_rows(options.store)
    except msgspec.DecodeError as error:
        raise CommandError(
            f"{options.store / FILE}: {error}; delete it, or choose another --store"
        ) from error
    if not rows:
        raise CommandError("no row is selected; `splitbrain survey --list` prints all rows")
    if options.list:
        for row in rows:
            sys.stdout.write(f"{row.system}: {row.known.sentence}\n    {row.command}: {row.known.expected}\n")
        return 0
    _require_own_files(options.store, options.table)
    for row in rows:
        _run_survey_row(row, options.runs, options.store)
        save_row(row, options.store, options.table or options.store / TABLE)
        sys.stdout.write(f"{row.system}: {row.known.sentence}: {_format_outcomes(row)}\n")
    if any(row.runs and not row.is_expected_result_confirmed for row in rows):
        return _DIFFERS
    return 0 if all(row.runs for row in rows) else _UNTRIED


def _run_survey_row(row: SurveyRow, runs: int, root: Path) -> None:
    """Run the row's test up to `runs` times, and append the results to `row.runs`.

    If the row expects an anomaly, stop as soon as a run shows it. Raises KeyboardInterrupt.
    """
    from splitbrain.harness.execution import Destination, MissingDependency, TestSupervisor, run_in_store
    from splitbrain.harness.reading import index
    from splitbrain.harness.runner import Run

    for seed in range(1, runs + 1):
        words = [f"--system={row.system}", *shlex.split(row.known.run), f"--seed={seed}", f"--store={root}"]
        options = run_options.parse_run_options([*words, f"--world={run_options.REAL_WORLD}"])
        try:
            validate.validate_options(options)
            record = resolve.build_test_record(options, options.workload or "", options.nemesis)
            run = Run(record, assembly.build_test(record), resolve.build_world(options))
            directory, results = run_in_store(run, Destination(root), TestSupervisor(sys.stdout))
        except (MissingDependency, run_options.WrongOption) as missing:
            row.missing = " ".join(str(missing).splitlines())
            return
        index.update_or_print_error(directory.parents[1], sys.stdout)
        if any(problem.kind == "interrupted" for problem in results.problems):
            raise KeyboardInterrupt
        row.runs.append(_summarize_run(row, directory, results))
        if row.known.expected != "valid" and row.runs[-1].matches:
            return


def _summarize_run(row: SurveyRow, directory: Path, results: Results) -> SurveyRun:
    return SurveyRun(
        folder="/".join(directory.parts[-2:]),
        version=read_test_record(directory).versions.get(row.system, "").partition(" ")[0],
        outcome=results.outcome,
        matches=shows_known_result(results, row.known),
        findings=list(_iter_result_summaries(results)),
    )


def _iter_result_summaries(results: Results) -> Iterator[str]:
    yield from (problem.message for problem in results.problems)
    for verdict in results.verdicts:
        if verdict.valid == "valid" and verdict.checker in ("stats", "performance", "availability"):
            continue
        yield f"{verdict.checker}: {verdict.summary}"
        if verdict.evidence and verdict.evidence[0].summary not in verdict.summary:
            yield verdict.evidence[0].summary
        if (views := verdict.details.get("views with a failure")) is not None:
            yield f"{views} of {verdict.details['samples']} views show a member as failed."
        if seconds := verdict.details.get("detections seconds"):
            yield (
                f"{len(seconds)} detections took {min(seconds):.1f} to {max(seconds):.1f} s, "
                f"median {statistics.median(seconds):.1f} s."
            )


# --- The table ---------------------------------------------------------------------------------------------


def save_row(new: SurveyRow, root: Path, table: Path) -> None:
    """Save the row `new` in the store's survey file, and rewrite the survey table in the Markdown file
    `table`.

    If `table` is inside the store, each row links to the HTML reports of its runs. Otherwise those reports
    may be out of the reader's reach. Each row then links to a short report in a second Markdown file, which
    is written beside `table`.
    """
    stored = {(row.system, row.known.run): row for row in _read_rows(root)}
    if new.runs or (new.system, new.known.run) not in stored:
        stored[new.system, new.known.run] = new
    # Rows that an adapter no longer declares are dropped. Other users' adapters are not imported for that.
    declared = registry.iter_known_results([*dict.fromkeys([*registry.SYSTEMS, new.system])])
    rows = [stored[name, known.run] for name, known in declared if (name, known.run) in stored]
    rows += [row for row in stored.values() if row.system not in (*registry.SYSTEMS, new.system)]
    marking.prepare_store(root)
    table.parent.mkdir(parents=True, exist_ok=True)
    ownership.write_file(root / FILE, msgspec.json.format(msgspec.json.encode(rows)) + b"\n")
    if table.resolve().is_relative_to(root.resolve()):
        links = [_format_report_links(row, relpath(root, table.parent)) for row in rows]
    else:
        reports = table.with_stem(f"{table.stem}-reports")
        reports.write_text("\n".join(_format_markdown_reports(rows, table)) + "\n")
        links = [f"[report]({reports.name}#{number}-{row.system})" for number, row in enumerate(rows, 1)]
    before, mark, rest = table.read_text().partition(_TABLE_HEADER) if table.exists() else ("", "", "")
    after = "".join(dropwhile(lambda line: line.startswith("|"), (mark + rest).splitlines(keepends=True)))
    table.write_text(before + "\n".join(_format_markdown_table(rows, links)) + "\n" + after)


def _read_rows(root: Path) -> list[SurveyRow]:
    return (
        msgspec.json.decode((root / FILE).read_bytes(), type=list[SurveyRow])
        if (root / FILE).exists()
        else []
    )


def _format_report_links(row: SurveyRow, root: str) -> str:
    return " ".join(f"[{seed}]({root}/{run.folder}/report.html)" for seed, run in enumerate(row.runs, 1))


def _format_markdown_table(rows: Sequence[SurveyRow], links: Sequence[str]) -> Iterator[str]:
    yield f"{_TABLE_HEADER} options | expected | found, run by run | report |"
    yield "|---|---|---|---|---|---|"
    for row, link in zip(rows, links, strict=True):
        known = row.known
        source = f"[source]({known.source})" if "://" in known.source else known.source
        system = " ".join([row.system, *sorted({run.version for run in row.runs if run.version})])
        cells = [
            system,
            f"{known.sentence} ({source})",
            f"`{known.run}`",
            known.expected,
            _format_outcomes(row),
            link,
        ]
        yield f"| {' | '.join(cell.replace('|', '/') for cell in cells)} |"


def _format_outcomes(row: SurveyRow) -> str:
    if not row.runs:
        return f"not run: {row.missing}"
    outcomes = ", ".join(
        f"{run.outcome} (another anomaly)"
        if run.outcome == row.known.expected and not run.matches
        else run.outcome
        for run in row.runs
    )
    return outcomes if row.is_expected_result_confirmed else f"**{outcomes}; expected {row.known.expected}**"


def _format_markdown_reports(rows: Sequence[SurveyRow], table: Path) -> Iterator[str]:
    yield "# Reports of the survey\n"
    yield f"`splitbrain survey` writes this page: the verdicts of each run in [the table]({table.name})."
    for number, row in enumerate(rows, 1):
        yield f"\n## {number}. {row.system}\n\n{row.known.sentence}.\n\n    {row.command}\n"
        if not row.runs:
            yield _format_outcomes(row)
        for seed, run in enumerate(row.runs, 1):
            yield f"- `--seed={seed}`: **{run.outcome}**"
            yield from (f"  - {' '.join(finding.split())}" for finding in run.findings)
