"""The checkers that most workloads run in addition to their own."""

from __future__ import annotations

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.test import Checker, Test


def common_checkers(test: Test) -> tuple[Checker, ...]:
    """Return the checkers of recovery after the last fault, of operation counts and of latency."""
    return Availability(test.system.recovery_bound(test.options)), Stats(), Performance()
