"""Chooses the few lines of the nodes' logs that a bug report should quote.

A line matters more if it names the failed request, is severe, or is of a kind that no node logged before the
first fault. Each kind of line is quoted once, so a warning that repeats does not crowd out the others.
Each node in the proof is quoted, with the kinds that are new to it: every leader logs its election alike.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.reading.report.formatting import format_seconds
from splitbrain.harness.reading.report.logs import LEVELS, Log
from splitbrain.harness.reading.report.story import Story

LINES_MAX = 12
LINE_LENGTH_MAX = 350
_OWN_LINES = 3
"""How many of them are reserved for each node in the proof."""
_NEAR_SECONDS = 3.0
_VARIABLE = re.compile(r"\w*\d\w*")
_WHOLE_SECONDS = re.compile(r"\d:\d\d:\d\d(?![.,:]\d)")
_FORM_WORDS = 12


class QuotedLine(NamedTuple):
    at: float | None
    node: str
    text: str

    def __str__(self) -> str:
        time = "" if self.at is None else f" at {format_seconds(self.at)}"
        return f"[{self.node}{time}] {self.text}"


def choose_key_lines(logs: Sequence[Log], story: Story) -> list[QuotedLine]:
    """Return the lines in the order of time. Those without a time come last."""
    main = story.explanation
    moments = [one.at for one in story.steps] + ([main.finding.at, main.finding.detected_at] if main else [])
    first_fault = min((one.at for one in (*story.steps, *story.other_steps)), default=0.0)
    identifier = main.calls.followed if main and main.calls else ""
    suspects = main.finding.nodes if main else ()
    quoted = {_compute_form(line) for error in story.errors for line in error.excerpt.splitlines()}
    lines = [
        (QuotedLine(at, log.node, text), level, _compute_form(text))
        for log in logs
        for at, text, level in zip(log.times, log.lines, log.levels, strict=True)
        if text[:1].strip() and not text.endswith("):")  # one line of a trace says nothing
    ]
    earlier = {(line.node, form) for line, _, form in lines if _is_surely_before(line, first_fault)}
    routine = {form for _, form in earlier}
    counts = Counter(form for _, _, form in lines)
    begin, end = min(moments, default=0.0), max(moments) if main else float("inf")
    ranked = []
    for position, (line, level, form) in enumerate(lines):
        has_id = (
            bool(identifier) and re.search(rf"(?<!\d){re.escape(identifier)}(?!\d)", line.text) is not None
        )
        severity = max(level - LEVELS.index("info"), 0)
        is_in_period = severity > 0 if line.at is None else begin - 1 <= line.at <= end + 1
        is_witness = line.node in story.witnesses
        if has_id or (is_in_period and form not in quoted and (is_witness or form not in routine)):
            distance = min((abs(line.at - one) for one in moments if line.at is not None), default=end)
            score = 9 * has_id + severity + (distance < _NEAR_SECONDS) + (line.node in suspects)
            score += counts[form] <= len(logs)
            is_usual = not has_id and (line.node, form) in earlier
            kind = line.node * is_witness, str(position) if has_id else form
            ranked.append((is_usual, -score, distance, position, kind))
    best: dict[tuple[str, str], tuple[int, int]] = {}
    turns = Counter[str]()
    for is_usual, *_, position, kind in sorted(ranked):
        if kind not in best and not (is_usual and turns[kind[0]]):
            best[kind] = min(turns[kind[0]], _OWN_LINES) if kind[0] else _OWN_LINES, position
            turns[kind[0]] += 1
    first = sorted(best.values(), key=lambda one: one[0])[:LINES_MAX]
    chosen = [lines[position][0] for position in sorted(position for _, position in first)]
    return sorted(chosen, key=lambda one: (one.at is None, one.at or 0.0))


def _is_surely_before(line: QuotedLine, at: float) -> bool:
    """Allow for a timestamp in whole seconds, which can date a line before the fault that caused it."""
    return line.at is not None and line.at + bool(_WHOLE_SECONDS.search(line.text)) < at


def _compute_form(line: str) -> str:
    return " ".join(re.findall(r"\w+", _VARIABLE.sub("", line))[:_FORM_WORDS])
