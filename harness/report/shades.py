"""Lays out the shaded bands that show faults behind a diagram of operations.

The diagram's axis keeps the order of events, but is not to scale. So the edges of bands that fall between the
same two events are spread evenly over that gap, in their order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from splitbrain.harness.report.series import FaultInterval
from splitbrain.harness.store import FaultChartStyleRecord


@dataclass(frozen=True, slots=True)
class LabelledFault:
    """A fault's interval, colour and label, shared by all diagrams of a run."""

    begin_ns: int
    end_ns: int
    colour: str
    text: str
    """The label, such as "partition: n1 n2 | n3 n4 n5"."""


@dataclass(frozen=True, slots=True)
class FaultBand:
    """The band of one fault in a diagram. Its position and width are in pixels."""

    x: float
    width: float
    colour: str
    text: str


def label_faults(
    faults: Iterable[FaultInterval], marks: Sequence[FaultChartStyleRecord]
) -> list[LabelledFault]:
    return [
        LabelledFault(
            round(one.start * 1e9),
            round(one.end * 1e9),
            marks[one.mark].colour,
            f"{marks[one.mark].name}: {one.text}" if one.text else marks[one.mark].name,
        )
        for one in faults
    ]


def lay_out_fault_bands(
    events: Iterable[tuple[int, float]], width: float, faults: Iterable[LabelledFault]
) -> list[FaultBand]:
    """Return the shaded bands that show faults in a diagram. Faults outside the diagram are left out.

    `events` has the (time, x coordinate) of each event in the diagram, and is used to convert times to
    pixels.
    """
    ordered = sorted(events)
    times = [time for time, _ in ordered]

    faults = list(faults)
    edges: defaultdict[int, list[int]] = defaultdict(list)
    for at in sorted({at for one in faults for at in (one.begin_ns, one.end_ns)}):
        edges[bisect_left(times, at)].append(at)

    def time_to_x(at: int) -> float:
        after = bisect_left(times, at)
        if after in (0, len(times)):
            return width if after else 0.0
        left, right = ordered[after - 1][1], ordered[after][1]
        return left + (right - left) * (bisect_left(edges[after], at) + 1) / (len(edges[after]) + 1)

    found = [
        FaultBand(
            time_to_x(one.begin_ns), time_to_x(one.end_ns) - time_to_x(one.begin_ns), one.colour, one.text
        )
        for one in faults
    ]
    return [one for one in found if one.width > 0]
