"""Collects the findings of runs, and what the checkers of passing runs could not test."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.judge.judgement import collect_sentences
from splitbrain.harness.store import KEPT, StoreError, read_results
from splitbrain.harness.store.coverage import collect_passing_findings
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import UNTESTED

FINDING, NOT_TESTED = "Finding", "Not tested"


@dataclass(slots=True)
class Remark:
    """A sentence of one run, and the number of runs that say the like."""

    label: str
    sentence: str
    run: str
    count: int = 0
    topic: str = ""
    """What those sentences have in common, such as a finding's title."""

    @property
    def heading(self) -> str:
        return f"{self.label} in {pluralize(self.count, 'run')}"

    def format_note(self, root: Path) -> terminal.Note:
        note = terminal.wrap(f"{self.heading}: {self.sentence}", 4)
        report = root / self.run / "report.html"
        if self.label == NOT_TESTED:
            return terminal.Caveat([*note, f"  run:    {root / self.run}"])
        return [*note, f"  report: {report}"] if report.is_file() else note


def list_remarks(root: Path, runs: Iterable[str], trials: Collection[str]) -> list[Remark]:
    """Return the findings first. A hunt's `trials` complement each other, so only their findings count."""
    remarks: dict[tuple[str, str], Remark] = {}
    for run in runs:
        for label, topic, sentence in _iter_remarks(root / run):
            if label == FINDING or run not in trials:
                known = remarks.get((label, topic))
                if known is None or (_has_report(root / run) and not _has_report(root / known.run)):
                    hide, count = load_secrets(root / run).hide, known.count if known else 0
                    remarks[label, topic] = Remark(label, hide(sentence), run, count, hide(topic))
                remarks[label, topic].count += 1
    return sorted(remarks.values(), key=lambda remark: remark.label != FINDING)


def list_findings(root: Path, runs: Collection[str]) -> list[Remark]:
    return list_remarks(root, runs, {*runs})


def _has_report(directory: Path) -> bool:
    return (directory / "report.html").is_file()


def _iter_remarks(directory: Path) -> Iterator[tuple[str, str, str]]:
    try:
        results = read_results(directory)
    except (OSError, StoreError):  # the run may have been deleted
        return
    for title, sentence in collect_passing_findings(results.verdicts).items():
        yield FINDING, title, sentence
    if results.counted_outcome not in KEPT:
        return
    for note in collect_sentences(results.verdicts, UNTESTED):
        yield NOT_TESTED, re.sub(r"\d[\d.,]*", "N", note), note
