"""Finds values that decrease in real-time order."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray


def find_decreases(
    start: NDArray[np.int64], finish: NDArray[np.int64], values: Sequence[Any]
) -> list[tuple[int, int]]:
    """Find each operation that began after an operation with a greater value had completed.

    The operations must be sorted by `start`. Return pairs of positions: the completed operation with the
    greatest value, and the later operation. Takes O(n log n) time.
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
