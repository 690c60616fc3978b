"""Collects the findings of runs that are not red, and what their checkers could not test."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.index import terminal
from splitbrain.harness.judge.judgement import collect_sentences
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.store import KEPT, StoreError, read_results
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.verdict import UNTESTED

FINDING, NOT_TESTED = "Finding", "Not tested"


@dataclass(slots=True)
class Remark:
    """A sentence of one run, and the number of runs that say the like."""

    label: str
    sentence: str
    run: str
    count: int = 0

    @property
    def heading(self) -> str:
        return f"{self.label} in {pluralize(self.count, 'run')}"

    def format_note(self) -> terminal.Note:
        return terminal.wrap(f"{self.heading}: {self.sentence}", 4)


def list_remarks(root: Path, runs: Iterable[str], trials: Collection[str]) -> list[Remark]:
    """Return the findings first. A hunt's `trials` complement each other, so only their findings count."""
    remarks: dict[tuple[str, str], Remark] = {}
    for run in runs:
        for label, topic, sentence in _iter_remarks(root / run):
            if label == FINDING or run not in trials:
                if (label, topic) not in remarks:
                    remarks[label, topic] = Remark(label, load_secrets(root / run).hide(sentence), run)
                remarks[label, topic].count += 1
    return sorted(remarks.values(), key=lambda remark: remark.label != FINDING)


def _iter_remarks(directory: Path) -> Iterator[tuple[str, str, str]]:
    try:
        results = read_results(directory)
    except (OSError, StoreError):  # the run may have been deleted
        return
    if results.counted_outcome not in KEPT:
        return
    for title, sentence in collect_findings(results.verdicts).items():
        yield FINDING, title, sentence
    for note in collect_sentences(results.verdicts, UNTESTED):
        yield NOT_TESTED, re.sub(r"\d[\d.,]*", "N", note), note
