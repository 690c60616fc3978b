"""Lays out the diagram of a linearizability violation.

The diagram has one row per process. It shows a partial linearization as numbered dots, the object's state
after each step, and the *stuck* operation, which cannot be linearized.

Rules
-----
1. The input is the "picture" entry in the evidence's details (see `checkers.linearizability._picture`).
   Malformed data gives no diagram, and a missing field gives a simpler one.
2. Starts and ends are in exact order, but not to scale (as in `harness.reading.report.evidence`). Each step
   is as far left as its operation's start and the previous step allow, so a dot within its bar is a possible
   linearization point.
3. At most OPERATIONS_MAX operations are drawn: those nearest to the stuck one. Steps keep their numbers. A
   state that is followed by an omitted step ends in an ellipsis.

Starts and ends are ordered by event index if the history has them, because simulated events often share a
time. Otherwise they are ordered by time, with starts before ends.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.reading.report.evidence import (
    BREAK_SECONDS,
    CHARACTER_WIDTH,
    AxisBreak,
    TimelineRow,
    compute_row_label_width,
)
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.formatting import format_duration, format_value
from splitbrain.harness.reading.report.shades import FaultBand, lay_out_fault_bands
from splitbrain.harness.verdict import Evidence

OPERATIONS_MAX = 40
LABEL_MAX, STATE_MAX = 34, 20  # in characters; the note has the full text

_LANE = 34  # the lane of states, above the rows
_ROW, _BAR_AT, _BAR = 60, 24, 26
_PAD, _STEP, _DOT = 12, 16.0, 8.0
_BREAK = 3 * _STEP

_Moment = tuple[float, int, int]
"""The sort key of an operation's start or end: (event or time, 0 for a start or 1 for an end, operation)."""


class _RecordedOperation(msgspec.Struct):
    event: int = -1
    process: int | str = "?"
    text: str = "?"
    start: float | None = None
    finish: float | None = None


class _RecordedLinearization(msgspec.Struct):
    """A partial linearization from a checker's evidence: the operations that it could order before it
    failed."""

    operations: list[_RecordedOperation]
    kind: str = "linearization"
    order: list[int] = []
    states: list[Any] = []
    stuck: int | None = None
    why: str = ""


@dataclass(frozen=True, slots=True)
class LinearizationPoint:
    """One linearization point in the diagram. It is drawn as a numbered dot, with the resulting state above
    it."""

    number: int
    x: float
    width: float
    """The width of the state's box, which extends to the next step."""
    state: str
    """Empty if the evidence has no states."""


@dataclass(frozen=True, slots=True)
class LinearizationBar:
    x: float
    y: float
    width: float
    label: str
    kind: str
    """One of "ok", "info" (drawn open-ended) and "stuck"."""
    note: str
    """The full description of the operation."""
    step: LinearizationPoint | None
    place: int | None
    """The index in `History.operations`."""


@dataclass(frozen=True, slots=True)
class LinearizationDiagram:
    width: float
    height: float
    bars: list[LinearizationBar]
    rows: list[TimelineRow]
    breaks: list[AxisBreak]
    before: LinearizationPoint | None
    """The state before the first step that is drawn."""
    path: str
    """The line through the dots, as the points of an SVG polyline."""
    stuck: float | None
    """The x coordinate of the stuck operation's end. No linearization gets past it."""
    words: list[str]
    """A description of each step in order, followed by one of the stuck operation."""
    omitted: int
    shades: list[FaultBand]


def lay_out_diagram(
    history: History | None, evidence: Evidence, faults: Sequence[FaultRow] = ()
) -> LinearizationDiagram | None:
    """Compute a diagram of how far the checker could linearize the operations in the evidence.

    Return None if the evidence does not record such a partial linearization.
    """
    try:
        given = msgspec.convert(evidence.details.get("picture"), _RecordedLinearization)
    except msgspec.ValidationError:
        return None
    if given.kind != "linearization" or not given.operations:
        return None
    return _LinearizationLayout(history, given, evidence.summary).build(faults)


class _LinearizationLayout:
    def __init__(self, history: History | None, recorded: _RecordedLinearization, summary: str) -> None:
        self.given = recorded
        self.summary = summary
        """The evidence's summary. Notes do not repeat what it says."""
        self.operations = recorded.operations
        count = len(self.operations)
        self.stuck = recorded.stuck if recorded.stuck is not None and 0 <= recorded.stuck < count else None
        self.order = [at for at in dict.fromkeys(recorded.order) if 0 <= at < count and at != self.stuck]
        self.states = (
            _format_states(recorded.states, len(recorded.order)) if self.order == recorded.order else []
        )
        self.number = {at: number for number, at in enumerate(self.order, 1)}
        self.places = _find_operation_indices(history, self.operations)
        self.moments = _build_event_sort_keys(history, self.operations, self.places)
        self.names = [
            _row_sort_key(history, one, place)
            for one, place in zip(self.operations, self.places, strict=True)
        ]
        self.timed = any(one.start or one.finish for one in self.operations)
        self.shown = self._select_operations_to_draw()

    def build(self, faults: Sequence[FaultRow]) -> LinearizationDiagram:
        labels = {at: self._format_bar_label(at) for at in self.shown}
        x, dots, breaks, width = self._compute_horizontal_layout(labels)
        by_node = sorted(self.shown, key=lambda at: self.names[at])
        rows = list(dict.fromkeys(self.names[at][2] for at in by_node))
        y = {name: _LANE + number * _ROW + _BAR_AT for number, name in enumerate(rows)}
        steps = [at for at in self.order if at in dots]
        ends = [*(dots[at] for at in steps[1:]), width]
        step = {
            at: LinearizationPoint(
                self.number[at], dots[at], end - dots[at], self._format_state_label(self.number[at])
            )
            for at, end in zip(steps, ends, strict=False)  # one end is left over if there is no step
        }
        first = step[steps[0]] if steps else None
        before = None
        if self.states:
            before = LinearizationPoint(
                0,
                0.0,
                first.x if first else width,
                self._format_state_label(first.number - 1 if first else 0),
            )
        bars = []
        for at in self.shown:
            start, finish = self.moments[at]
            end = width if finish is None else x[finish]
            kind = "stuck" if at == self.stuck else "info" if finish is None else "ok"
            name = self.names[at][2]
            bars.append(
                LinearizationBar(
                    x[start],
                    y[name],
                    end - x[start],
                    labels[at],
                    kind,
                    self._describe_operation(at),
                    step.get(at),
                    self.places[at],
                )
            )
        finish = self.moments[self.stuck][1] if self.stuck is not None else None
        return LinearizationDiagram(
            width=max(width + 4, compute_row_label_width(rows)),
            height=_LANE + len(rows) * _ROW + _STEP,
            bars=bars,
            rows=[TimelineRow(at + _BAR / 2, name) for name, at in y.items()],
            breaks=breaks,
            before=before,
            path=" ".join(f"{dots[at]:.1f},{y[self.names[at][2]] - 2}" for at in steps),
            stuck=x[finish] if finish is not None else None,
            words=[
                self._describe_operation(at)
                for at in (*self.order, *([self.stuck] if self.stuck is not None else []))
            ],
            omitted=len(self.operations) - len(self.shown),
            shades=lay_out_fault_bands(self._iter_time_axis_points(x), width, faults),
        )

    def _iter_time_axis_points(self, x: dict[_Moment, float]) -> Iterator[tuple[int, float]]:
        """Yield (time, x coordinate) for the start and end of each operation in the diagram.

        Yield nothing if the history has no times.
        """
        for at in self.shown if self.timed else ():
            for moment in self.moments[at]:
                if moment is not None and (time := self._get_event_time(moment, at)) is not None:
                    yield round(time), x[moment]

    def _select_operations_to_draw(self) -> list[int]:
        """Return the indices of the operations to draw, in order of invocation.

        If there are more than OPERATIONS_MAX, keep those closest in time to the operation that could not be
        linearized.
        """
        indices = range(len(self.operations))
        if len(indices) <= OPERATIONS_MAX:
            return sorted(indices, key=lambda at: self.moments[at][0])
        start, finish = self.moments[self.stuck if self.stuck is not None else indices[-1]]

        def compute_distance_to_violation(index: int) -> tuple[float, float]:
            began, ended = self.moments[index]
            before = start[0] - ended[0] if ended is not None else 0.0
            after = began[0] - finish[0] if finish is not None else 0.0
            return max(before, after, 0.0), abs(start[0] - began[0])

        nearest = sorted(indices, key=compute_distance_to_violation)[:OPERATIONS_MAX]
        return sorted(nearest, key=lambda at: self.moments[at][0])

    def _compute_horizontal_layout(
        self, labels: dict[int, str]
    ) -> tuple[dict[_Moment, float], dict[int, float], list[AxisBreak], float]:
        """Compute the diagram's horizontal layout.

        Return the x coordinates of the operations' starts and ends, those of the linearization points, the
        breaks in the time axis, and the total width.
        """
        owner = {moment: at for at in self.shown for moment in self.moments[at] if moment is not None}
        moments = sorted(owner)
        waiting = [at for at in self.order if at in labels]
        x: dict[_Moment, float] = {}
        dots: dict[int, float] = {}
        breaks = []
        at_x, lane, previous = (
            1.0 - _STEP,
            self._compute_state_label_width(self.number[waiting[0]] - 1 if waiting else 0),
            None,
        )
        for moment in moments:
            at_x += _STEP
            operation = owner[moment]
            gap = self._compute_seconds_between_events(previous, moment, owner)
            if gap >= BREAK_SECONDS:
                breaks.append(AxisBreak(at_x + _STEP, format_duration(gap)))
                at_x += _BREAK
            if moment == self.moments[operation][1]:
                at_x = max(at_x, x[self.moments[operation][0]] + _compute_label_width(labels[operation]))
            x[moment] = at_x
            while waiting and self.moments[waiting[0]][0] <= moment:
                step = waiting.pop(0)
                dots[step] = at_x = max(at_x + _DOT + 6, lane)
                lane = at_x + max(self._compute_state_label_width(self.number[step]), 2 * _DOT + 4)
                at_x += _DOT - _STEP + 6
            previous = moment
        # An indeterminate operation extends past all completed ones.
        ends = [
            x[self.moments[at][0]] + _compute_label_width(labels[at])
            for at in self.shown
            if not self._has_known_end(at)
        ]
        open_end = max([*x.values(), *ends]) + 40 if ends else 0.0
        return x, dots, breaks, max([*x.values(), open_end, lane])

    def _has_known_end(self, index: int) -> bool:
        return self.moments[index][1] is not None

    def _compute_seconds_between_events(
        self, one: _Moment | None, other: _Moment, owner: dict[_Moment, int]
    ) -> float:
        """Return the seconds from event `one` to event `other`, or 0 if either time is unknown.

        An event is an operation's start or end. `owner` maps each event to the index of its operation.
        """
        if one is None:
            return 0.0
        before, after = (self._get_event_time(moment, owner[moment]) for moment in (one, other))
        return 0.0 if before is None or after is None else (after - before) / 1e9

    def _get_event_time(self, moment: _Moment, index: int) -> float | None:
        one = self.operations[index]
        return one.start if moment == self.moments[index][0] else one.finish

    def _format_bar_label(self, index: int) -> str:
        text = format_value(self.operations[index].text, LABEL_MAX)
        return (
            f"✕ {text}"
            if index == self.stuck
            else text
            if self._has_known_end(index)
            else f"{text} (unknown)"
        )

    def _format_state_label(self, state_index: int) -> str:
        """Return the label of the state after `state_index` steps, or "" if the evidence has no states."""
        if not self.states:
            return ""
        following = self.order[state_index] if state_index < len(self.order) else None
        cut = following is not None and following not in self.shown
        return format_value(self.states[state_index], STATE_MAX) + (" …" if cut else "")

    def _compute_state_label_width(self, state_index: int) -> float:
        return _compute_label_width(self._format_state_label(state_index)) if self.states else 0.0

    def _describe_operation(self, index: int) -> str:
        one = self.operations[index]
        text = f"{self.names[index][2]}: {one.text}"
        if self.timed and one.start is not None:
            until = ", outcome unknown" if one.finish is None else f" to {one.finish / 1e9:.6f} s"
            text += f", {'from ' if one.finish is None else ''}{one.start / 1e9:.6f} s{until}"
        if index == self.stuck:
            after = f" The state is {self.states[-1]} after the last step." if self.states else ""
            why = f" {self.given.why}" if self.given.why not in self.summary else ""
            return f"{text}. It fits nowhere in the order.{after}{why}"
        number = self.number.get(index)
        if number is None:
            return f"{text}. Not part of the partial linearization."
        state = f", after which the state is {self.states[number]}" if self.states else ""
        return f"{text}. Step {number} of {len(self.order)}{state}."


def _format_states(states: list[Any], steps: int) -> list[str]:
    """Return `steps + 1` labels: one for the model's initial state, and one for its state after each step.

    If `states` has only `steps` items, the initial state is labelled "unknown". If it has neither `steps` nor
    `steps + 1` items, return `[]`.
    """
    texts = [format_value(state, 400) for state in states]
    if len(texts) == steps:
        texts.insert(0, "unknown")
    return texts if len(texts) == steps + 1 else []


def _find_operation_indices(
    history: History | None, operations: list[_RecordedOperation]
) -> list[int | None]:
    """Return each operation's index in `History.operations`, or None for one that is not there."""
    if history is None or not len(history.operations):
        return [None] * len(operations)
    invoke = history.operations.invoke
    order = invoke.argsort(kind="stable")
    found = invoke.searchsorted([one.event for one in operations], sorter=order).tolist()
    return [
        int(order[i]) if i < len(order) and invoke[order[i]] == one.event else None
        for i, one in zip(found, operations, strict=True)
    ]


def _build_event_sort_keys(
    history: History | None, operations: list[_RecordedOperation], places: list[int | None]
) -> list[tuple[_Moment, _Moment | None]]:
    """Return two sort keys for each operation: one for its start, and one for its end.

    Sorting the keys puts all starts and ends in the order in which they happened. The end's key is None if
    the operation's outcome is unknown. `places` has each operation's index in the history, or None if it is
    not there.
    """
    made: list[tuple[_Moment, _Moment | None]] = []
    if history is not None and None not in places and len(set(places)) == len(places):
        for number, (one, place) in enumerate(zip(operations, places, strict=True)):
            complete = int(history.operations.complete[place])
            ended = one.finish is not None and complete >= 0
            made.append(((one.event, 0, number), (complete, 1, number) if ended else None))
        return made
    start = 0.0
    for number, one in enumerate(operations):
        start = one.start if one.start is not None else start
        finish = None if one.finish is None else max(one.finish, start)
        made.append(((start, 0, number), None if finish is None else (finish, 1, number)))
    return made


def _row_sort_key(
    history: History | None, one: _RecordedOperation, operation_index: int | None
) -> tuple[str, int, str]:
    """Return (node, process, label) for the diagram row of the operation `one`. Rows are sorted by this
    tuple.

    `operation_index` is the operation's index in the history, or None if it is not there.
    """
    node = (
        history.ops[int(history.operations.invoke[operation_index])].node
        if history and operation_index is not None
        else None
    )
    number = one.process if isinstance(one.process, int) else -1
    name = f"process {one.process}"
    return node or "", number, f"{node} · {name}" if node else name


def _compute_label_width(text: str) -> float:
    return len(text) * CHARACTER_WIDTH + 2 * _PAD
