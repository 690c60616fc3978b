"""Summarizes the responses in a history, so that a user can tell a wrong description from a bug."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.responses import DOUBTED_CODES, name_operation
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.records.masks import mask_variables
from splitbrain.harness.records.run import TestRecord
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import FAILED, KEPT, Results, StoreError, read_test_record
from splitbrain.harness.store.chosen_load import describe_chosen_load
from splitbrain.harness.support.terminal import make_printable, pluralize

FORMS_MAX = 6
"""How many forms are listed for each operation and outcome."""

_FORM_LENGTH_MAX = 100
_LINES_MAX = 20
_DOUBTS_MAX = 3
_OUTCOMES = {"ok": "ok", "fail": "failed", "info": "unknown"}


class ResponseForm(NamedTuple):
    """The responses to one operation that differ only in numbers and IDs, and have the same outcome."""

    operation: str
    outcome: str
    form: str
    total: int
    doubt: str
    """Why they were doubted, with the rule that would decide them, or ""."""


@dataclass(frozen=True)
class ResponseSummary:
    """What a run shows about its description and its load."""

    forms: list[ResponseForm] = field(default_factory=list)
    load: str | None = None
    advice: str | None = None

    @property
    def doubted(self) -> list[ResponseForm]:
        """The doubted forms, the most frequent first."""
        return sorted((one for one in self.forms if one.doubt), key=lambda one: -one.total)


def summarize_responses(run: StoredRun) -> ResponseSummary:
    if run.test is None or run.history is None or not _has_described_client(run.test):
        return ResponseSummary()
    forms = list_response_forms(run.history)
    advice = None
    if run.results is not None and run.results.outcome in FAILED and not _has_faults(run.history):
        culprit = Path(run.test.system).name if is_system_file(run.test.system) else "the client program"
        advice = f"This run failed without any fault, so check {culprit} first"
        advice += ": does each form of response mean what its outcome says?" if forms else "."
    return ResponseSummary(forms, describe_chosen_load(run.test), advice)


def list_response_forms(history: History) -> list[ResponseForm]:
    """Return the forms by operation and outcome, the most frequent first. Rare ones share a row."""
    groups: dict[tuple[str, str], Counter[str]] = {}
    doubts: dict[tuple[str, str], str] = {}
    for op in history.ops:
        if isinstance(op.response, str) and op.type in _OUTCOMES:
            name, form = name_operation(op), _compute_form(op.response)
            groups.setdefault((name, op.type), Counter())[form] += 1
            if op.code in DOUBTED_CODES:
                doubts.setdefault((name, form), str(op.error))
    rows = []
    for name, kind in sorted(groups, key=lambda group: (group[0], [*_OUTCOMES].index(group[1]))):
        counts = groups[name, kind].most_common()
        if len(counts) > FORMS_MAX + 1:
            rest = counts[FORMS_MAX:]
            counts[FORMS_MAX:] = [(f"({len(rest):,} other forms)", sum(count for _, count in rest))]
        for form, count in counts:
            doubt = doubts.get((name, form), "") if kind == "info" else ""
            rows.append(ResponseForm(name, _OUTCOMES[kind], form, count, doubt))
    return rows


def format_response_lines(directory: Path, results: Results, *, is_brief: bool = False) -> list[str]:
    """Return the lines for a terminal on the load and the responses of the run in `directory`.

    All forms are listed only if the run did not pass, and `is_brief` is not set.
    """
    summary = ResponseSummary()
    with suppress(OSError, StoreError):
        if _has_described_client(read_test_record(directory)):
            summary = summarize_responses(run_files.load(directory))
    lines = [f"load: {summary.load}"] if summary.load else []
    lines += [
        f"ambiguous {pluralize(one.total, 'time')}: {one.doubt}" for one in summary.doubted[:_DOUBTS_MAX]
    ]
    if results.outcome not in KEPT and not is_brief:
        lines += [summary.advice] if summary.advice else []
        lines += ["responses (# is a number or an ID):"] if summary.forms else []
        width = max((len(one.operation) for one in summary.forms), default=0)
        for one in summary.forms[:_LINES_MAX]:
            lines.append(f"  {one.operation:{width}} {one.outcome:7} {one.total:7,}  {one.form}")
        if len(summary.forms) > _LINES_MAX:
            lines.append(f"  and {len(summary.forms) - _LINES_MAX} more in the report")
    return [*map(make_printable, lines)]


def _has_described_client(test: TestRecord) -> bool:
    return is_system_file(test.system) or bool(test.client)


def _has_faults(history: History) -> bool:
    return any(map(is_fault_start, history.fs))


@lru_cache(1024)
def _compute_form(response: str) -> str:
    status, _, text = response.partition(" ")
    text = mask_variables(text)
    return f"{status} {text[:_FORM_LENGTH_MAX]}{'…' * (len(text) > _FORM_LENGTH_MAX)}".rstrip()
