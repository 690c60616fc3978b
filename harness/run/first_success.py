"""Holds a run's faults back until an operation has succeeded. Before that, a fault has nothing to break.

If the first success comes before the first fault is due, nothing changes. Otherwise the whole schedule and
the time limit count from that success, so the faults keep their lengths and their order.

An application's replicas share a low rate, so its faults also wait a little for a baseline of each replica.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from splitbrain.harness.generator import PENDING, Context, Generator, Source, Step, nanoseconds, to_generator
from splitbrain.harness.generator.timing import compute_delayed_step
from splitbrain.harness.history import Op
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile

WAIT_SECONDS_MAX = 60.0
"""The longest wait. A run with a shorter time limit waits only that long."""
_BASELINE_ATTEMPTS = 24
"""With fewer attempts before the faults, a node is allowed more errors after them."""
_BASELINE_WAIT_NS = 4_000_000_000


@runtime_checkable
class _MovableSchedule(Protocol):
    def find_movable_start_ns(self) -> int | None: ...


def compute_longest_wait_ns(test: Test) -> int:
    return nanoseconds(min(test.time_limit, WAIT_SECONDS_MAX))


def is_ready_for_faults(test: Test, driver: PhaseDriver, due_ns: int) -> bool:
    """Return whether the first fault, which was due at that time, has something to break."""
    if not (counts := driver.recorder.counts):  # some workloads send requests only after the faults
        return True
    if not any(count["ok"] for count in counts.values()):
        return False
    nodes = {test.get_node_of_thread(thread) for thread in range(test.concurrency)}
    if len(nodes) == 1 or not get_profile(test.workload).drives_application:
        return True
    attempts = Counter(op.node for op in driver.earliest)
    has_baseline = all(attempts[node] >= _BASELINE_ATTEMPTS for node in nodes)
    return has_baseline or driver.now() >= due_ns + _BASELINE_WAIT_NS


def postpone(faults: Source, delay_ns: int) -> Generator:
    """Return the schedule with all its times later by `delay_ns`."""
    return _DelayedFaults(to_generator(faults), lambda now_ns: delay_ns, delay_ns)


class FirstSuccessWait:
    """The delay of one run's faults."""

    def __init__(self, test: Test, driver: PhaseDriver) -> None:
        self._test, self._driver = test, driver
        self._longest_ns = compute_longest_wait_ns(test)
        self._due_ns = 0
        self._planned_ns: int | None = None
        """During the wait, the time in the schedule at which the faults stand still."""
        self._delay_ns: int | None = None

    def apply(self, faults: Source) -> Source:
        """Return the faults with the wait, unless a simulator's seed or the user has fixed their times."""
        if self._test.is_simulated or not isinstance(faults, _MovableSchedule):
            return faults
        if (due_ns := faults.find_movable_start_ns()) is None:
            return faults
        self._due_ns = due_ns
        return _DelayedFaults(to_generator(faults), self._decide_delay_ns)

    def _decide_delay_ns(self, now_ns: int) -> int | None:
        """Return the delay of the faults, or None while they wait. Move the phase's deadline with them."""
        if self._delay_ns is not None or now_ns < self._due_ns:
            return self._delay_ns or 0
        counts, interpreter = self._driver.recorder.counts, self._driver.interpreter
        has_success = any(count["ok"] for count in counts.values())
        is_ready = is_ready_for_faults(self._test, self._driver, self._due_ns)
        if self._planned_ns is None:
            if is_ready:
                self._delay_ns = 0
                return 0
            self._planned_ns = self._due_ns if has_success else 0
            interpreter.move_deadline(self._longest_ns)
        if is_ready or now_ns - self._planned_ns >= self._longest_ns:
            self._delay_ns = now_ns - self._planned_ns
            interpreter.move_deadline(self._delay_ns - self._longest_ns)
        return self._delay_ns


class _DelayedFaults(msgspec.Struct, frozen=True):
    """A schedule whose clock is behind that of the run."""

    source: Generator
    decide_delay_ns: Callable[[int], int | None]
    delay_ns: int = 0
    """The delay of the latest operation."""

    def op(self, context: Context) -> Step:
        if (delay_ns := self.decide_delay_ns(context.time)) is None:
            return PENDING
        step = compute_delayed_step(self.source, context, delay_ns)
        if not isinstance(step, tuple):
            return step
        return step[0], _DelayedFaults(step[1], self.decide_delay_ns, delay_ns)

    def update(self, context: Context, event: Op) -> Generator:
        if self.delay_ns:
            context = context.with_time(context.time - self.delay_ns)
            event = replace(event, time=event.time - self.delay_ns)
        return replace(self, source=self.source.update(context, event))
