"""Finds a count of an application's effects that a fault has lowered for good."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from statistics import median
from typing import NamedTuple


class Reading(NamedTuple):
    """One result of a check with `grows`."""

    time_ns: int
    node: str | None
    value: float
    acknowledged: int
    """How many operations had been acknowledged by then."""


def find_lasting_fall(readings: Sequence[Reading], first_fault_ns: int) -> tuple[Reading, Reading] | None:
    """Return two successive readings of one node between which its count fell, and never caught up.

    A replica may be behind after its restart. It has caught up if its last reading has regained half of the
    fall, besides the usual growth for each operation since. A count that also falls before any fault, such
    as one of unexpired rows, shows no loss. Of several falls, the one that took the largest share counts.
    """
    nodes = dict.fromkeys(one.node for one in readings)
    series = {node: [one for one in readings if one.node == node] for node in nodes}
    steps = [step for some in series.values() for step in pairwise(some)]
    falls = [(high, low) for high, low in steps if low.value < high.value]
    if any(low.time_ns < first_fault_ns for _, low in falls):
        return None
    falls.sort(key=lambda fall: (fall[1].value - fall[0].value) / (abs(fall[0].value) or 1))
    growths = [
        (after.value - before.value) / (after.acknowledged - before.acknowledged)
        for before, after in steps
        if after.value > before.value and after.acknowledged > before.acknowledged
    ]
    if not growths:  # the operations of a script are unknown
        return next(iter(falls), None)
    usual = median(growths)
    for high, low in falls:
        last = series[low.node][-1]
        if last.value - usual * (last.acknowledged - low.acknowledged) < (high.value + low.value) / 2:
            return high, low
    return None
