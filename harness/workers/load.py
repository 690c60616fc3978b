"""Measures how busy the processors are that this process may use, and admits work by that load."""

from __future__ import annotations

import math
import os
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.quota import find_quota

STAT = Path("/proc/stat")
LOAD_MAX = 0.75
"""No further trial starts above this load. The rest is for the bursts of the trials that are running."""
WINDOW_SECONDS = 2.5
"""The load is the mean over this time."""
SPACING_CORE_SECONDS = 1.5
"""The time between two admissions, times the cores. A trial's cost has to show before the next one starts."""
SETUPS_PER_CORE_MAX = 2
"""How many trials may be in their set-up at once. A set-up may wait idle, and hide what its trial will cost.
With the spacing above, only set-ups of more than 3 seconds reach this limit."""
MEMORY_RESERVE_BYTES = 2 << 30


@dataclass(frozen=True, slots=True)
class CpuSample:
    """A reading of the operating system's CPU time counters, which cover other programs too."""

    seconds: float
    """The monotonic clock."""
    busy_ticks: int = 0
    total_ticks: int = 0
    quota_seconds: float = 0.0
    """The container's processor time, divided by the cores that its quota allows; 0 without a quota."""

    def compute_load_since(self, earlier: CpuSample) -> float | None:
        """Return how busy the CPUs were between the sample `earlier` and this one, or None if that is
        unknown.

        0 means idle, and 1 means that all cores, or all of the container's CPU quota, were in use.
        """
        ticks, seconds = self.total_ticks - earlier.total_ticks, self.seconds - earlier.seconds
        if ticks <= 0 or seconds <= 0:
            return None
        of_quota = (self.quota_seconds - earlier.quota_seconds) / seconds
        return max((self.busy_ticks - earlier.busy_ticks) / ticks, of_quota)


class LoadGate:
    """A measurement of the machine's load and free memory, which says when another trial may start."""

    def __init__(self) -> None:
        self._cores = capacity.count_usable_cores()
        self._samples = deque([sample_cpu_counters()])
        self._last_start = -math.inf

    def has_spare_capacity(self) -> bool:
        now = sample_cpu_counters()
        self._samples.append(now)
        while len(self._samples) > 2 and now.seconds - self._samples[1].seconds >= WINDOW_SECONDS:
            self._samples.popleft()
        measured = now.compute_load_since(self._samples[0])
        return (
            measured is not None
            and measured < LOAD_MAX
            and now.seconds - self._last_start >= SPACING_CORE_SECONDS / self._cores
            and capacity.read_available_memory_bytes() >= MEMORY_RESERVE_BYTES
        )

    def has_room_for_setup(self, setups: int) -> bool:
        """Return whether a trial may start while `setups` others are still in their set-up."""
        return setups < SETUPS_PER_CORE_MAX * self._cores

    def record_start(self) -> None:
        self._last_start = sample_cpu_counters().seconds


def sample_cpu_counters() -> CpuSample:
    """Read the operating system's CPU time counters. They stay at 0 on systems other than Linux."""
    quota_seconds = quota.read_used_seconds() if (quota := find_quota(capacity.CGROUP)) else 0.0
    return CpuSample(time.monotonic(), *_read_busy_and_total_ticks(), quota_seconds)


def _read_busy_and_total_ticks() -> tuple[int, int]:
    busy = total = 0
    with suppress(OSError, ValueError):
        lines = STAT.read_text().splitlines()
        allowed = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        for name, *fields in map(str.split, lines):
            if name in allowed:
                user, nice, system, idle, iowait, irq, softirq, steal = map(int, fields[:8])
                used = user + nice + system + irq + softirq + steal
                busy, total = busy + used, total + used + idle + iowait
    return busy, total
