"""Applies the rows' rules to the runs of a pass, and formats the result."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.known_bugs.rows import Row, read_results_with_lines
from splitbrain.harness import store
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.store.night import NightRecord


@dataclass(slots=True)
class Score:
    """The runs of one hunt that have reached a row's bug."""

    row: Row
    directory: Path
    """The hunt's store."""
    finds: list[Path] = field(default_factory=list)
    """The earliest comes first."""
    others: Counter[str] = field(default_factory=Counter)
    """The outcomes of the runs that are no find."""


def score_row(row: Row, directory: Path) -> Score:
    """Examine every run with a verdict in `directory`, which is a store or a run. Raises StoreError."""
    score = Score(row, directory)
    runs = {path.parent for path in directory.rglob("verdicts.json")}
    for run in sorted(filter(row.is_logged_in, runs), key=lambda run: run.name):
        results, judging = read_results_with_lines(run), store.read_test_record(run).judging
        if judging is not None and judging.safety_only:
            score.others["under excluded faults"] += 1
        elif run.name == "portability":  # it is not red
            score.others["only as a portability finding"] += 1
        elif _is_reported(row, results):
            score.finds.append(run)
        else:
            score.others[results.outcome] += 1
    return score


def _is_reported(row: Row, results: store.Results) -> bool:
    if results.outcome == "setup failed":
        return False
    if results.outcome in store.FAILED and (not row.symptom or row.find_symptom(results)):
        return True
    return any(re.search(row.logged, error.excerpt) for error in results.log_findings)


def format_bugs(scores: Sequence[Score], *, blind: bool) -> Iterator[str]:
    """Yield the lines of a Markdown table of the rows, and the number of finds."""
    yield "| bug | release | found | in runs | other runs that reached it | first find |"
    yield "|---|---|---|--:|---|---|"
    for score in scores:
        row = score.row
        cells = [
            row.number if blind else f"{row.number}. [{row.title}]({row.source})",
            score.directory.name if blind else row.affected,
            "**yes**" if score.finds else "no",
            len(score.finds),
            ", ".join(f"{count} {outcome}" for outcome, count in score.others.most_common()),
            score.finds[0].relative_to(score.directory.parent) if score.finds and not blind else "",
        ]
        yield f"| {' | '.join(map(str, cells))} |"
    yield ""
    yield f"Found: {sum(bool(score.finds) for score in scores)} of {len(scores)}."


def format_causes(records: Mapping[str, NightRecord]) -> Iterator[str]:
    """Yield a Markdown list of all failures that the hunts reported, whether or not a row has them."""
    for release, record in records.items():
        summary = summarize(record)
        yield f"- {release}: {summary.headline}"
        for cause in (group for problem in summary.failures for group in (problem, *problem.variants)):
            yield f"  - {cause.title} (trials: {len(cause.trials)})"
