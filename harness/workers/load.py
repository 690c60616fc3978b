"""Measures how busy the processors are that this process may use."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.workers import capacity

STAT = Path("/proc/stat")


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


def sample_cpu_counters() -> CpuSample:
    """Read the operating system's CPU time counters. They stay at 0 on systems other than Linux."""
    return CpuSample(time.monotonic(), *_read_busy_and_total_ticks(), _read_container_cpu_seconds_per_core())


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


def _read_container_cpu_seconds_per_core() -> float:
    with suppress(OSError, ValueError, KeyError):  # the quota is "max" if there is none
        quota, period = map(int, (capacity.CGROUP / "cpu.max").read_text().split())
        counters = dict(map(str.split, (capacity.CGROUP / "cpu.stat").read_text().splitlines()))
        return int(counters["usage_usec"]) / 1e6 / (quota / period)
    return 0.0
