"""The checkers that most workloads run in addition to their own."""

from __future__ import annotations

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.test import Checker, Test


def build_common_checkers(test: Test) -> tuple[Checker, ...]:
    """Return the checkers that most workloads share: availability after the last fault, operation counts and
    latency."""
    return Availability(test.system.get_max_recovery_seconds(test.options)), Stats(), Performance()
