"""Lays out the shaded bands that show faults behind a diagram of operations.

The diagram's axis keeps the order of events, but is not to scale. So the edges of bands that fall between the
same two events are spread evenly over that gap, in their order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from splitbrain.harness.reading.report.fault_table import FaultRow


@dataclass(frozen=True, slots=True)
class FaultBand:
    """The band of one fault in a diagram. Its position and width are in pixels."""

    x: float
    width: float
    colour: str
    text: str


def lay_out_fault_bands(
    events: Iterable[tuple[int, float]], width: float, faults: Sequence[FaultRow]
) -> list[FaultBand]:
    """Return the shaded bands that show faults in a diagram. Faults outside the diagram are left out.

    `events` has the time in nanoseconds and the x coordinate of each event in the diagram.
    """
    ordered = sorted(events)
    times = [time / 1e9 for time, _ in ordered]
    edges: defaultdict[int, list[float]] = defaultdict(list)
    for at in sorted({at for one in faults for at in (one.start, one.end)}):
        edges[bisect_left(times, at)].append(at)

    def time_to_x(at: float) -> float:
        after = bisect_left(times, at)
        if after in (0, len(times)):
            return width if after else 0.0
        left, right = ordered[after - 1][1], ordered[after][1]
        return left + (right - left) * (bisect_left(edges[after], at) + 1) / (len(edges[after]) + 1)

    placed = ((time_to_x(one.start), time_to_x(one.end), one) for one in faults)
    return [
        FaultBand(left, right - left, one.colour, one.label) for left, right, one in placed if left < right
    ]
