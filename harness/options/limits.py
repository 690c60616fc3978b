"""Checks the size of a run, which options or a scenario describe, before anything is allocated for it."""

from __future__ import annotations

import math

from splitbrain.harness import limits
from splitbrain.harness.options import SIMULATED_WORLD


def check_nodes(nodes: int, world: str, place: str) -> None:
    """Raise LimitExceeded for too many nodes. The simulator's time and memory grow with their square."""
    limits.NODES.check(nodes, place)
    if world == SIMULATED_WORLD:
        limits.SIMULATED_NODES.check(nodes, place)


def check_schedule(seconds: float, interval: float | None, place: str) -> None:
    """Raise LimitExceeded for too long a schedule of faults.

    A nemesis draws its whole schedule before the run: a fault per interval, and at most one step a second
    besides.
    """
    steps = seconds / min(interval or 1.0, 1.0)
    if not math.isfinite(steps) or steps > limits.SCHEDULE.value:
        raise limits.LimitExceeded(place, limits.SCHEDULE)
