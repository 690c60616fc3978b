"""The time at which this process must give up its work, so that a hunt ends within a tenth of its budget.

Rules
-----
1. Work begins only if it is expected to fit into the budget. The *cut-off* ends what takes longer.
2. A run then shuts its cluster down, and is judged as far as it has come (`harness.judge.cutoff`). A search
   of crash images abandons its checks, and keeps a failure that it could not confirm.
3. The pool kills a worker that does not react. It waits for one that shuts down, judges or stores a run,
   because that may hold a failure.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

OVERTIME_SHARE = 0.1

_WRAP_UP_SHARE, _WRAP_UP_SECONDS_MIN = 0.04, 5.0
"""The part of the budget that the last verdicts, reports and issues may take."""

_cutoff = math.inf


def compute_overtime_seconds(budget_seconds: float, startup_seconds: float) -> float:
    """Return how long after the end of a budget its cut-off comes. For a short budget, it comes before."""
    tenth = OVERTIME_SHARE * budget_seconds
    return max(-tenth, tenth - startup_seconds - max(_WRAP_UP_SECONDS_MIN, _WRAP_UP_SHARE * budget_seconds))


@contextmanager
def cut_off_after(seconds: float) -> Iterator[None]:
    """Set the cut-off for the work in the `with` block."""
    global _cutoff
    before, _cutoff = _cutoff, min(_cutoff, time.monotonic() + seconds)
    try:
        yield
    finally:
        _cutoff = before


def has_passed() -> bool:
    return time.monotonic() >= _cutoff


@contextmanager
def call_at_cutoff(function: Callable[[], object]) -> Iterator[None]:
    """Call `function` in another thread if the cut-off comes before the end of the `with` block."""
    if (seconds := _cutoff - time.monotonic()) > threading.TIMEOUT_MAX:
        yield
        return
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()
