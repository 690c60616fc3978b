"""Finds values that decrease in real-time order."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray


def find_monotonicity_violations(
    start: NDArray[np.int64], finish: NDArray[np.int64], values: Sequence[Any]
) -> list[tuple[int, int]]:
    """Find each operation that began after an operation with a greater value had completed.

    Operation i runs from event `start[i]` to event `finish[i]`, and has the value `values[i]`. `start` must
    be sorted. Return (earlier, later) pairs of positions, where `earlier` has the greatest value among the
    operations that completed before `later` began. Takes O(n log n) time.
    """
    by_finish = np.argsort(finish, kind="stable").tolist()
    found = []
    ended, greatest = 0, -1
    for at, begun in enumerate(start.tolist()):
        while ended < len(by_finish) and finish[by_finish[ended]] < begun:
            if greatest < 0 or values[by_finish[ended]] > values[greatest]:
                greatest = by_finish[ended]
            ended += 1
        if greatest >= 0 and values[at] < values[greatest]:
            found.append((greatest, at))
    return found
