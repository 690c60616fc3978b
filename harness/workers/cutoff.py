"""The time at which this process must give up its work, so that a hunt ends within a tenth of its budget.

Rules
-----
1. Work begins only if it is expected to fit into the budget. The *cut-off* ends what takes longer. It
   comes later, by the limit `wait`, for a trial that sees missing work or a service that is still down.
2. A run then shuts its cluster down, and is judged as far as it has come (`harness.reading.judge.cutoff`). A
   search of crash images abandons its checks, and keeps a failure that it could not confirm.
3. The pool kills a worker that does not react. It waits for one that shuts down, judges or stores a run,
   because that may hold a failure.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect

OVERTIME_SHARE = 0.1

_WRAP_UP_SHARE, _WRAP_UP_SECONDS_MIN = 0.04, 5.0
"""The part of the budget that the last verdicts, reports and issues may take."""


@dataclass
class Wait:
    """A trial's permission to finish a wait for the system after the cut-off."""

    seconds: float
    decide: Callable[[str], bool]
    """Returns whether anything is missing. It gets the run's own account of a delay, or ""."""
    is_granted: bool | None = None
    """None until the cut-off."""


_cutoff = math.inf
_wait: Wait | None = None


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
def allow_wait(wait: Wait | None) -> Iterator[None]:
    """Let `request_wait` succeed in the `with` block."""
    global _wait
    before, _wait = _wait, wait
    try:
        yield
    finally:
        _wait = before


def may_request_wait() -> bool:
    return _wait is not None and _wait.is_granted is None


def request_wait(delay: str) -> None:
    """Decide, once, whether the run goes on after the cut-off."""
    assert _wait is not None
    _wait.is_granted = False
    expect(ORDINARY_SECONDS, "at the end of the budget", is_cleaning_up=True)
    _wait.is_granted = _wait.decide(delay)


def is_waiting() -> bool:
    """Return whether a run is finishing its wait, and has time left for it."""
    return _wait is not None and bool(_wait.is_granted) and time.monotonic() < _cutoff + _wait.seconds


@contextmanager
def call_at_cutoff(function: Callable[[], object]) -> Iterator[None]:
    """Call `function` in another thread at the cut-off and at the end of an allowed wait, until the end of
    the `with` block."""
    if _cutoff - time.monotonic() > threading.TIMEOUT_MAX / 2:
        yield
        return
    times = [_cutoff] if _wait is None else [_cutoff, _cutoff + _wait.seconds]
    is_over = threading.Event()

    def call_on_time() -> None:
        for due in times:
            while (seconds := due - time.monotonic()) > 0:
                if is_over.wait(seconds):
                    return
            function()

    timer = threading.Thread(target=call_on_time, daemon=True)
    timer.start()
    try:
        yield
    finally:
        is_over.set()
        timer.join()
