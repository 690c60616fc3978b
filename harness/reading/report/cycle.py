"""Lays out the diagram of a dependency cycle: a box for each transaction, with an arrow to its successor.

The input is the "cycle" entry in the evidence's details. Each step has the index of the completion event
("op"), the transaction as text ("text"), the kind of the edge to the next step ("edge"), and the reason for
that edge ("why"). Malformed data gives no diagram, and a missing field is omitted.

Two boxes are placed side by side. More are placed on an ellipse, which grows until every arrow fits its
label. Transactions are named T1, T2, ... in order of invocation, as in the checker's messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from math import cos, hypot, pi, sin
from textwrap import wrap

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.reading.report.evidence import CHARACTER_WIDTH, list_operation_indices
from splitbrain.harness.reading.report.formatting import format_value
from splitbrain.harness.verdict import Evidence

WORDS_MAX = 8
"""In a cycle with more transactions than this, the boxes show only names."""
BOXES_MAX = 40
"""A cycle with more transactions than this is shown only as a list."""

_LINE, _CHARACTERS, _LINES_MAX = 16, 26, 4
_PAD = 12
_ARROW = 112.0  # the minimum length, which fits the label "realtime" and the arrowhead
_BEND = 34.0  # how far the two arrows between two boxes curve apart


class _RecordedCycleStep(msgspec.Struct):
    """One transaction of a dependency cycle and its edge to the next one, as stored in the checker's
    evidence.
    """

    op: int = -1
    text: str = ""
    edge: str = ""
    why: str = ""
    name: str = ""


@dataclass(frozen=True, slots=True)
class TransactionBox:
    x: float
    y: float
    width: float
    height: float
    name: str
    lines: list[str]
    note: str


@dataclass(frozen=True, slots=True)
class DependencyArrow:
    line: str
    """An SVG path."""
    head: str
    """The arrowhead, as the points of an SVG polygon."""
    x: float
    y: float
    """`x` and `y` are the position of the label."""
    label: str
    width: float
    note: str


@dataclass(frozen=True, slots=True)
class CycleStepDescription:
    """The text that explains one transaction in a dependency cycle, and why the next transaction depends on
    it."""

    name: str
    text: str
    following: str
    edge: str
    why: str
    place: int | None
    """The transaction's index in `History.operations`."""


@dataclass(frozen=True, slots=True)
class CycleDiagram:
    width: float
    height: float
    boxes: list[TransactionBox]
    """Empty if there are too many transactions to draw."""
    arrows: list[DependencyArrow]
    words: list[CycleStepDescription]


def lay_out_diagram(history: History | None, evidence: Evidence) -> CycleDiagram | None:
    """Compute a diagram of the cycle of transactions in the evidence. Return None if there is no cycle."""
    try:
        steps = msgspec.convert(evidence.details.get("cycle"), list[_RecordedCycleStep])
    except msgspec.ValidationError:
        return None
    if not steps:
        return None
    names = _name_transactions(history, steps)
    words = [
        CycleStepDescription(name, step.text, following, step.edge, step.why, _find_place(history, step.op))
        for step, name, following in zip(steps, names, [*names[1:], names[0]], strict=True)
    ]
    if not 2 <= len(words) <= BOXES_MAX:
        return CycleDiagram(0, 0, [], [], words)
    lines = [_wrap_text(word.text) if len(words) <= WORDS_MAX else [] for word in words]
    characters = max(4, *(len(line) for each in lines for line in each)) if any(lines) else 4
    width = characters * CHARACTER_WIDTH + 2 * _PAD
    height = (1 + max(map(len, lines))) * _LINE + _PAD
    centres = _compute_box_centres(len(words), width, height)
    left, top = min(x for x, _ in centres) - width / 2 - 2, min(y for _, y in centres) - height / 2 - 2
    if len(words) == 2:
        top -= _BEND
    centres = [(x - left, y - top) for x, y in centres]
    boxes = [
        TransactionBox(
            x - width / 2, y - height / 2, width, height, word.name, each, f"{word.name}: {word.text}"
        )
        for (x, y), word, each in zip(centres, words, lines, strict=True)
    ]
    around = list(pairwise([*centres, centres[0]]))
    arrows = [
        _lay_out_arrow(word, *ends, width, height, bend=_BEND if len(words) == 2 else 0.0)
        for word, ends in zip(words, around, strict=True)
    ]
    bottom = max(y for _, y in centres) + height / 2 + 2 + (_BEND if len(words) == 2 else 0)
    return CycleDiagram(max(x for x, _ in centres) + width / 2 + 2, bottom, boxes, arrows, words)


def _find_place(history: History | None, event: int) -> int | None:
    cited = Evidence(summary="", operations=[event])
    return None if history is None else next(iter(list_operation_indices(history, cited)), None)


def _name_transactions(history: History | None, steps: list[_RecordedCycleStep]) -> list[str]:
    """Return a display name for each transaction in the dependency cycle `steps`.

    A transaction that the checker did not name is called T1, T2 and so on, in order of invocation. If
    `history` is None, the order of completion is used.
    """
    began = [step.op for step in steps]
    if history is not None:
        invoked = dict(
            zip(history.operations.complete.tolist(), history.operations.invoke.tolist(), strict=True)
        )
        invoked.pop(-1, None)
        began = [invoked.get(event, event) for event in began]
    ordered = sorted(range(len(steps)), key=lambda at: (began[at], at))
    number = {at: place for place, at in enumerate(ordered, 1)}
    return [step.name or f"T{number[at]}" for at, step in enumerate(steps)]


def _wrap_text(text: str) -> list[str]:
    lines = wrap(text, _CHARACTERS) if text else []
    return lines if len(lines) <= _LINES_MAX else [*lines[: _LINES_MAX - 1], "…"]


def _compute_box_centres(count: int, width: float, height: float) -> list[tuple[float, float]]:
    if count == 2:
        return [(0.0, 0.0), (width + 1.4 * _ARROW, 0.0)]
    across, down = width * 0.6 + 40, height + 40.0
    while True:
        angles = [2 * pi * at / count - pi / 2 for at in range(count)]
        centres = [(across * cos(angle), down * sin(angle)) for angle in angles]
        around = pairwise([*centres, centres[0]])
        if all(_compute_gap_between_boxes(*ends, width, height) >= _ARROW for ends in around):
            return centres
        across, down = across * 1.08, down * 1.08


def _compute_vector_fraction_in_box(dx: float, dy: float, width: float, height: float) -> float:
    """Return the fraction of the vector (dx, dy), starting at a box's centre, that lies inside the box."""
    return min(width / 2 / abs(dx) if dx else 1.0, height / 2 / abs(dy) if dy else 1.0, 1.0)


def _compute_gap_between_boxes(
    one: tuple[float, float], other: tuple[float, float], width: float, height: float
) -> float:
    """Return the length of the line between two boxes' centres, without the parts inside the boxes."""
    dx, dy = other[0] - one[0], other[1] - one[1]
    return hypot(dx, dy) * (1 - 2 * _compute_vector_fraction_in_box(dx, dy, width, height))


def _lay_out_arrow(
    word: CycleStepDescription,
    one: tuple[float, float],
    other: tuple[float, float],
    width: float,
    height: float,
    *,
    bend: float,
) -> DependencyArrow:
    """Compute the arrow between two boxes of size `width` by `height`, centred at `one` and `other`.

    The arrow curves to its left by `bend` pixels, so that arrows in opposite directions do not overlap.
    """
    dx, dy = other[0] - one[0], other[1] - one[1]
    within = _compute_vector_fraction_in_box(dx, dy, width, height)
    length = hypot(dx, dy)
    start = one[0] + dx * within, one[1] + dy * within
    end = other[0] - dx * (within + 4 / length), other[1] - dy * (within + 4 / length)
    side = dy / length * bend, -dx / length * bend
    middle = (start[0] + end[0]) / 2 + side[0], (start[1] + end[1]) / 2 + side[1]
    # A quadratic curve passes half way between its control point and the middle of its ends.
    control = middle[0] + side[0], middle[1] + side[1]
    ux, uy = end[0] - control[0], end[1] - control[1]
    size = hypot(ux, uy) or 1.0
    ux, uy = ux / size, uy / size
    back = end[0] - 10 * ux, end[1] - 10 * uy
    head = [end, (back[0] - 5 * uy, back[1] + 5 * ux), (back[0] + 5 * uy, back[1] - 5 * ux)]
    label = format_value(word.edge or "before", 12)
    return DependencyArrow(
        line=f"M{start[0]:.1f} {start[1]:.1f}Q{control[0]:.1f} {control[1]:.1f} {back[0]:.1f} {back[1]:.1f}",
        head=" ".join(f"{x:.1f},{y:.1f}" for x, y in head),
        x=middle[0],
        y=middle[1],
        label=label,
        width=len(label) * CHARACTER_WIDTH + 12,
        note=f"{word.name} is before {word.following} ({word.edge or 'before'})"
        + (f": {word.why}" if word.why else ""),
    )
