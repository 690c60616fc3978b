"""Lists the operations of a finding in plain words, for the table below its sentence."""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.reading.report.evidence import list_operation_indices
from splitbrain.harness.reading.report.expectations import is_unsupported
from splitbrain.harness.reading.report.findings import OVERLAP, Finding, is_about_final_check
from splitbrain.harness.reading.report.formatting import format_operation, format_value
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.verdict import Evidence

ROWS_MAX = 6
_NEIGHBOURS = 3
_OUTCOMES = {OK: "succeeded", FAIL: "rejected"}


class OperationRow(NamedTuple):
    """One operation. Its times are in seconds since the run began."""

    sent: float
    ended: float | None
    node: str
    text: str
    outcome: str
    is_marked: bool
    """Whether it is the operation that the finding names."""
    response: str = ""
    """The status and the start of its response, if the history has them."""
    identifier: int | None = None
    """The `{id}` that it sent, if it is one of a system file's `[operations]`."""
    place: int | None = None
    """Its index in `History.operations`."""


def list_rows(history: History, finding: Finding) -> tuple[list[OperationRow], int]:
    """Return the finding's operation with the nearest others of its evidence, and how many are left out."""
    if finding.evidence is None or finding.event is None:
        return [], 0
    [own] = list_operation_indices(history, Evidence(summary="", operations=[finding.event]))
    if is_about_final_check(finding.evidence):  # the key is the user's own name for the request
        begun, result = history.ops[int(history.operations.invoke[own])], history.ops[finding.event].value
        row = _build_row(history, finding, own, is_marked=True)._replace(text=f"{begun.key} {begun.value}")
        return [row._replace(outcome=result) if isinstance(result, str) else row], 0  # it was declined
    cited = list_operation_indices(history, finding.evidence)
    places = cited if own in cited else [own]  # the evidence may be about another affected operation
    shown = sorted(sorted(places, key=lambda place: abs(place - own))[:ROWS_MAX])
    rows = [_build_row(history, finding, place, is_marked=place == own) for place in shown]
    if finding.title == OVERLAP:  # a lock belongs to a process
        rows = [
            row._replace(
                text=f"process {history.ops[int(history.operations.invoke[place])].process}: {row.text}"
            )
            for row, place in zip(rows, shown, strict=True)
        ]
    return rows, len(places) - len(shown)


def list_nearest_rows(history: History, finding: Finding) -> list[OperationRow]:
    """Return the operations just before and after a finding: those on its key, or else on a crashed node.

    They include each function's nearest success on both sides, which many failures could hide.
    """
    event = None if finding.event is None else history.ops[finding.event]
    ends = {
        place: history.ops[index]
        for place, index in enumerate(history.operations.complete.tolist())
        if index >= 0 and not is_unsupported(history.ops[index])
    }
    related = [
        place for place, end in ends.items() if (end.key == event.key if event else end.node in finding.nodes)
    ]
    places = sorted(related or ends, key=lambda place: ends[place].index)
    chosen: set[int] = set()
    for at in {finding.at, finding.detected_at if finding.is_loss else finding.at}:
        middle = bisect_left(places, at, key=lambda place: ends[place].time / 1e9)
        chosen.update(places[max(middle - _NEIGHBOURS, 0) : middle + _NEIGHBOURS + 1])
        for side in (places[:middle], places[:middle:-1]):
            nearest = {ends[place].f: place for place in side if ends[place].type == "ok"}
            chosen.update([*nearest.values()][:_NEIGHBOURS])
    rows = {
        place: _build_row(history, finding, place, is_marked=ends[place] == event) for place in sorted(chosen)
    }
    return [
        row if row.identifier is None else row._replace(text=f"{ends[place].key} {row.identifier}")
        for place, row in rows.items()
    ]


def _build_row(history: History, finding: Finding, place: int, *, is_marked: bool) -> OperationRow:
    columns = history.operations
    begun, outcome = history.ops[int(columns.invoke[place])], int(columns.outcome[place])
    ended = history.ops[int(columns.complete[place])] if columns.complete[place] >= 0 else None
    text = format_operation(begun, ended, outcome)
    if begun.f == "cas":
        text = text.replace("cas", "compare-and-set", 1)
    if begun.f == "write" and begun.value is None:
        text = "delete"
    if begun.key is not None:
        text += f" {finding.key_phrase} {format_value(begun.key)}"
    response = ended.response if ended and isinstance(ended.response, str) else ""
    error = f": {format_value(ended.error, 80)}" if ended and ended.error and not response else ""
    return OperationRow(
        begun.time / 1e9,
        ended.time / 1e9 if ended else None,
        begun.node or "",
        make_printable(text),
        _OUTCOMES.get(outcome, "unknown") + error,
        is_marked,
        response,
        begun.value if begun.f == "submit" and isinstance(begun.value, int) else None,
        place,
    )
