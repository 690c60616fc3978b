"""Ranks violations so that the most informative one is shown first.

Violations during a fault come first, then those after a fault, and then those before any fault: a read that
is a millisecond stale on a healthy cluster says little about a partition. Within each group, directly visible
violations come before those that needed a search, and staler reads before less stale ones.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

PLAIN = -1
"""The `ViolationCandidate.over` of an observation that was never legal."""


@dataclass(frozen=True, slots=True)
class ViolationCandidate:
    """A violation on one key that may be chosen for the report. Its evidence is built only if it is
    chosen."""

    key: int
    event: int
    """The invocation index of the operation that shows the violation."""
    evidence: Callable[[], Evidence]
    """Builds the evidence, which is slow."""
    over: int | None = None
    """The event after which the operation's observation was illegal, or None if a search found the
    violation."""


def rank_violations(
    history: History, violations: Sequence[ViolationCandidate], count: int
) -> Sequence[ViolationCandidate]:
    """Return the `count` most informative violations, best first.

    Violations during a fault rank highest, then those after a fault. If `count` is greater than 1, the result
    always includes the violation that comes first in the history.
    """
    if not count or len(violations) <= 1:
        return violations[:count]
    event = np.array([one.event for one in violations])
    over = np.array([one.event if one.over is None else max(one.over, 0) for one in violations])
    at = history.time[event]
    when = np.full(len(violations), 2)
    for fault in list_injected_faults(history):
        when[(when == 2) & (at >= fault.begin_ns)] = 1
        when[(at >= fault.begin_ns) & (at <= fault.end_ns)] = 0
    searched = np.array([one.over is None for one in violations])
    order = np.lexsort((event, history.time[over] - at, searched, when))
    chosen, earliest = order[:count].tolist(), int(event.argmin())
    if count > 1 and earliest not in chosen:
        chosen[-1] = earliest
    return [violations[place] for place in chosen]
