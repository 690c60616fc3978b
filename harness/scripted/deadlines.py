"""The deadlines of a scripted test's waits. Unless the test gives one, they are those of a generated run."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from splitbrain.checkers.deadlines import extend_for_outage
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.systems.declared import find_longest_recovery, get_recovery_limit_seconds
from splitbrain.harness.test import Test

_CONDITION_SECONDS_MIN = 30.0
_FAILOVERS_MAX = 4
"""How many times its `failover` a system may take to replace a leader, as in a generated run."""


class WaitTimeout(AssertionError):
    """A condition did not hold in time. The run's outcome is `no liveness`, because it still might."""


class ExcusedTimeout(WaitTimeout):
    """A timeout that is no evidence against the system, such as that of a recovery during a fault."""


def compute_recovery_seconds(test: Test, faults: Sequence[Fault]) -> float:
    """Return how long the system may take to recover from the last of these faults."""
    seconds, _ = find_longest_recovery(test.system, test.options)
    if get_recovery_limit_seconds(test.system) is None or not faults:  # a declared deadline never grows
        return seconds
    last = max(faults, key=lambda fault: fault.end_ns)
    return extend_for_outage(seconds, (last.end_ns - last.begin_ns) / 1e9)


def compute_condition_seconds(test: Test, faults: Sequence[Fault]) -> float:
    """Return how long to wait for a test's own condition, which may need a failover or a recovery."""
    failover_seconds = _FAILOVERS_MAX * test.system.get_fault_duration_seconds(test.options)
    return max(_CONDITION_SECONDS_MIN, failover_seconds, compute_recovery_seconds(test, faults))


class Deadline:
    """The end of one wait. A guessed one is put off while the processors are saturated."""

    def __init__(self, read_clock: Callable[[], float], seconds: float, *, is_guessed: bool = False) -> None:
        self.seconds = seconds
        self._read_clock = read_clock
        self._step_seconds = seconds
        self._began = read_clock()
        self._load = CpuLoadMonitor() if is_guessed else None

    def has_passed(self) -> bool:
        if self._read_clock() <= self._began + self.seconds:
            return False
        if self._load is None or not self._load.should_extend_timeout():
            return True
        self.seconds += self._step_seconds
        return False

    def build_timeout(self, last_attempt: str) -> WaitTimeout:
        message = f"the condition did not hold within {self.seconds:g} s; {last_attempt}"
        if self._load is not None and self._load.was_last_wait_saturated:
            return ExcusedTimeout(f"the processors were saturated, so repeat it with less load: {message}")
        return WaitTimeout(message)
