"""Which of many violations a person should see first.

Those during a fault come before those after one, and these before any from the time when nothing was wrong
yet: a read that is stale by a millisecond on a healthy cluster explains little of what a cut did. Of equals
the plainest comes first: what lies openly in the history before what took a search, and the longer time ago
the contradicted operation was over, the better.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from splitbrain.harness.faults.timeline import faults
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

PLAIN = -1
"""For `Candidate.over`: since ever."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """What is wrong with one object."""

    key: int
    event: int
    """Where the operation begins that shows it."""
    evidence: Callable[[], Evidence]
    """Puts it into words, which takes long."""
    over: int | None = None
    """The event since when the operation could not rightly see what it saw; None: it took a search."""


def most_telling(history: History, found: Sequence[Candidate], count: int) -> Sequence[Candidate]:
    """So many of them, the most telling one first."""
    if not count or len(found) <= 1:
        return found[:count]
    event = np.array([one.event for one in found])
    over = np.array([one.event if one.over is None else max(one.over, 0) for one in found])
    at = history.time[event]
    when = np.full(len(found), 2)
    for fault in faults(history):
        when[(when == 2) & (at >= fault.begin_ns)] = 1
        when[(at >= fault.begin_ns) & (at <= fault.end_ns)] = 0
    searched = np.array([one.over is None for one in found])
    order = np.lexsort((event, history.time[over] - at, searched, when))
    return [found[place] for place in order[:count].tolist()]
