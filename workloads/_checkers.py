"""The checkers that most workloads run in addition to their own."""

from __future__ import annotations

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Checker

_RESPONSE_SECONDS = 0.5


def build_common_checkers(test: RunView, blocking_seconds: float = 0.0) -> tuple[Checker, ...]:
    """Return the checkers that most workloads share: availability after the last fault, operation counts and
    latency. `blocking_seconds` is the longest time for which an operation is meant to wait."""
    response_seconds = _RESPONSE_SECONDS + blocking_seconds if test.judging.collects_evidence else 0.0
    bound, origin = test.declared.find_longest_recovery()
    is_default = bound > test.declared.recovery_seconds
    availability = Availability(
        bound, response_seconds=response_seconds, origin=origin, is_default=is_default
    )
    return availability, Stats(), Performance()
