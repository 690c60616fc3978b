"""Lays out the diagram of a violation's operations: one row per process, with time running to the right.

Layout
------
On a linear axis, two operations of a millisecond that are ten seconds apart would be two dots. So the diagram
keeps the exact order of events, but not their distances. Each event is placed as far left as the previous
event and the width of its operation's label allow. A gap longer than BREAK_SECONDS is marked with a line that
shows its length.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain.harness.history import OK, OPEN, History
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.formatting import (
    explain_unsuccessful_outcome,
    format_duration,
    format_operation,
    format_value,
)
from splitbrain.harness.reading.report.shades import FaultBand, lay_out_fault_bands
from splitbrain.harness.verdict import Evidence

OPERATIONS_MAX = 40
"""The maximum number of operations in a diagram. The rest are only counted."""
BREAK_SECONDS = 0.05

CHARACTER_WIDTH = 7.3  # the width of one character, in pixels
_ROW, _BAR = 54, 26
_TOP, _PAD = 22, 12
_STEP = 16.0
_STRUCTURE_MAX = 40
"""The longest label that shows a JSON object. A longer one only names the function; the tooltip has more."""
_MARKS = {
    "Stale read": "stale",
    "Read from the future": "too early",
    "Read from nowhere": "never written",
    "Read of a failed write": "never happened",
    "no order": "fits in no order",
}


@dataclass(frozen=True, slots=True)
class OperationBar:
    """The position and size, in pixels, of the bar that represents one operation in a diagram."""

    x: float
    y: float
    width: float
    label: str
    outcome: str
    """One of "ok", "fail" and "info". An operation without a completion is "info"."""
    culprit: bool
    title: str
    """The tooltip: a full description of the operation in one line."""


@dataclass(frozen=True, slots=True)
class TimelineRow:
    y: float
    label: str

    @property
    def label_width(self) -> float:
        return compute_row_label_width([self.label])


@dataclass(frozen=True, slots=True)
class AxisBreak:
    """A marker for a gap in the time axis."""

    x: float
    text: str


@dataclass(frozen=True, slots=True)
class TimelineDiagram:
    width: float
    height: float
    bars: list[OperationBar]
    rows: list[TimelineRow]
    breaks: list[AxisBreak]
    shades: list[FaultBand]
    omitted: int
    """The number of operations that are not drawn."""
    places: list[int]
    """The indices in `History.operations` of all operations in the evidence."""
    start: float
    end: float
    """`start` and `end` are the operations' span on the timeline, in seconds since the run began."""


def lay_out_diagram(
    history: History, evidence: Evidence, faults: Sequence[FaultRow] = ()
) -> TimelineDiagram | None:
    """Compute a timeline diagram of the operations in the evidence. Return None if it has no client
    operations."""
    all_places = list_operation_indices(history, evidence)
    if not all_places:
        return None
    shown = all_places[:OPERATIONS_MAX]
    columns = history.operations
    horizon = len(history)
    spans = [
        (int(columns.invoke[i]), int(columns.complete[i]) if columns.complete[i] >= 0 else horizon)
        for i in shown
    ]
    culprit = _find_anomalous_operation(evidence, all_places, history)
    labels = [_format_bar_label(history, place, evidence, place == culprit) for place in shown]
    widths = [len(label) * CHARACTER_WIDTH + 2 * _PAD for label in labels]
    x, breaks = _compute_event_x_coordinates(history, spans, widths)
    by_node = sorted(shown, key=lambda place: _get_node_and_process(history, place))
    names = list(dict.fromkeys(_format_row_label(history, place) for place in by_node))
    rows = [TimelineRow(_TOP + number * _ROW + _BAR / 2, name) for number, name in enumerate(names)]
    bars = [
        OperationBar(
            x=x[begin],
            y=_TOP + names.index(_format_row_label(history, place)) * _ROW,
            width=x[end] - x[begin],
            label=label,
            outcome=("", "ok", "fail", "info", "info")[int(columns.outcome[place])],
            culprit=place == culprit,
            title=_format_bar_tooltip(history, place),
        )
        for place, (begin, end), label in zip(shown, spans, labels, strict=True)
    ]
    times = [history.time[columns.invoke[i]] / 1e9 for i in all_places]
    ends = [history.time[columns.complete[i]] / 1e9 for i in all_places if columns.complete[i] >= 0]
    width = max(x.values()) + 4
    return TimelineDiagram(
        width=max(width, compute_row_label_width(names)),
        height=_TOP + len(names) * _ROW,
        bars=bars,
        rows=rows,
        breaks=breaks,
        shades=lay_out_fault_bands(
            ((int(history.time[at]), x[at]) for at in x if at < horizon), width, faults
        ),
        omitted=len(all_places) - len(shown),
        places=all_places,
        start=min(times),
        end=max(times + ends),
    )


def compute_row_label_width(labels: Sequence[str]) -> float:
    """Return the width in pixels that the longest of a diagram's row labels needs."""
    return max(map(len, labels), default=0) * CHARACTER_WIDTH + 4


def list_operation_indices(history: History, evidence: Evidence) -> list[int]:
    """Return the indices of the client operations that the evidence refers to, in order of invocation."""
    columns = history.operations
    named = [event for event in evidence.operations if 0 <= event < len(history)]
    found = set()
    for column in (columns.invoke, columns.complete):
        order = column.argsort(kind="stable")
        at = column.searchsorted(named, sorter=order)
        found |= {
            int(order[i]) for i, event in zip(at.tolist(), named, strict=True)
            if i < len(order) and column[order[i]] == event
        }  # fmt: skip
    return sorted(found)


def _compute_event_x_coordinates(
    history: History, spans: list[tuple[int, int]], widths: list[float]
) -> tuple[dict[int, float], list[AxisBreak]]:
    """Compute the horizontal layout of a timeline diagram.

    `spans` has each operation's first and last event index, and `widths` has the least width of its bar.
    Return the x coordinate of each event, and the markers for long gaps in the time axis.
    """
    events = sorted({event for span in spans for event in span})
    horizon = len(history)
    x: dict[int, float] = {}
    breaks = []
    at, previous = 1.0, None
    for event in events:
        if previous is not None:
            at += _STEP
            if event < horizon:
                gap = float(history.time[event] - history.time[previous]) / 1e9
                if gap >= BREAK_SECONDS:
                    breaks.append(AxisBreak(at + _STEP, format_duration(gap)))
                    at += 3 * _STEP
            previous_of_same = [
                x[b] + width for (b, e), width in zip(spans, widths, strict=True) if e == event
            ]
            at = max([at, *previous_of_same])
        x[event] = at
        previous = event
    return x, breaks


def _get_node_and_process(history: History, operation_index: int) -> tuple[str, int]:
    columns = history.operations
    return history.ops[int(columns.invoke[operation_index])].node or "", int(columns.process[operation_index])


def _format_row_label(history: History, operation_index: int) -> str:
    op = history.ops[int(history.operations.invoke[operation_index])]
    return f"{op.node} · process {op.process}" if op.node else f"process {op.process}"


def _format_bar_label(history: History, operation_index: int, evidence: Evidence, culprit: bool) -> str:
    columns = history.operations
    complete = int(columns.complete[operation_index])
    outcome = int(columns.outcome[operation_index])
    invoke = history.ops[int(columns.invoke[operation_index])]
    # The checker may name the wrong part of a response, which then replaces the whole.
    wrong = evidence.details.get("wrong response") if culprit else None
    label = format_operation(
        invoke, history.ops[complete] if complete >= 0 else None, OPEN if wrong else outcome
    )
    if "{" in label and len(label) > _STRUCTURE_MAX:
        label = f"{invoke.f} …"
    if wrong:
        label = f"{label} → {format_value(wrong)}"
    if invoke.key is not None and evidence.key is None:
        label = f"{label} · key {format_value(invoke.key, 20)}"
    if culprit:
        mark = _MARKS.get(str(evidence.details.get("kind")))
        return f"{label} ({mark})" if mark else label
    return label if outcome == OK else f"{label} ({'rejected' if outcome == 2 else 'unknown'})"


def _find_anomalous_operation(evidence: Evidence, named: list[int], history: History) -> int | None:
    """Return the index of the operation to highlight as the anomaly, or None. `named` lists the candidates.

    The first of these rules that applies decides:
    - If the evidence accuses an operation (`evidence.accused`), choose that one.
    - If `evidence.details["operations"]` describes each candidate, choose the one at which the checker was
      stuck.
    - Otherwise choose the candidate that ended last, provided that it succeeded and is not the only one.
      Choose none for a dependency cycle, which has a diagram of its own and no single wrong operation.
    """
    invoke, complete = history.operations.invoke, history.operations.complete
    if evidence.accused is not None:
        return next((place for place in named if invoke[place] == evidence.accused), None)
    words = evidence.details.get("operations")
    if isinstance(words, list) and len(words) == len(named) and evidence.details.get("stuck") in words:
        return named[words.index(evidence.details["stuck"])]
    last = max(named, key=lambda place: max(invoke[place], complete[place]))
    is_answer = history.operations.outcome[last] == OK
    return last if is_answer and len(named) > 1 and "picture" not in evidence.details else None


def _format_bar_tooltip(history: History, operation_index: int) -> str:
    columns = history.operations
    complete = int(columns.complete[operation_index])
    outcome = int(columns.outcome[operation_index])
    invoke = history.ops[int(columns.invoke[operation_index])]
    end = history.ops[complete] if complete >= 0 else None
    until = f" to {end.time / 1e9:.6f} s" if end is not None else ""
    hint = explain_unsuccessful_outcome(outcome, end.error if end is not None else None)
    did = f"{_format_row_label(history, operation_index)}: {format_operation(invoke, end, outcome)}"
    return f"{did}, {invoke.time / 1e9:.6f} s{until}{f' ({hint})' if hint else ''}"
