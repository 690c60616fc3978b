"""Measures what the descendants of this process use, so that a job that only waits holds no core."""

from __future__ import annotations

import math
import os
import time
from collections import deque
from typing import NamedTuple

from splitbrain.harness.workers import load, processes

_SAMPLE_SECONDS = 1.0
_SAMPLES = 4
_LOAD_MAX = 0.95
"""Above this load, jobs may use little only because they get no processor."""
_MEMORY_SPACING = 50
"""The time between two readings of the memory, in units of the processor time that the last one took."""


class _Interval(NamedTuple):
    job_seconds: float
    cpu_seconds: float


class CoreShare:
    """The number of jobs that together keep `cores` busy, by what the latest jobs have used."""

    def __init__(self, cores: float) -> None:
        self._cores, self._jobs = cores, 0
        self._sample = load.sample_cpu_counters()
        self._cpu_seconds: dict[int, float] = {}
        self._intervals = deque[_Interval](maxlen=_SAMPLES)

    def count_fitting_jobs(self, running: int) -> int:
        """Return that number. It grows by one with each sample, because a new job's cost has yet to show."""
        if (seconds := time.monotonic() - self._sample.seconds) >= _SAMPLE_SECONDS:
            earlier, self._sample = self._sample, load.sample_cpu_counters()
            is_saturated = (self._sample.compute_load_since(earlier) or 0.0) > _LOAD_MAX
            self._intervals.append(_Interval(running * seconds, self._measure_cpu_seconds()))
            job_seconds = sum(interval.job_seconds for interval in self._intervals)
            cpu_seconds = sum(interval.cpu_seconds for interval in self._intervals)
            fitting = self._cores * job_seconds / cpu_seconds if cpu_seconds else math.inf
            self._jobs = round(min(fitting, running - 1 if is_saturated else running + 1))
        return self._jobs

    def _measure_cpu_seconds(self) -> float:
        before = self._cpu_seconds
        self._cpu_seconds = {
            child.pid: child.cpu_seconds for child in processes.list_descendants(os.getpid())
        }
        return sum(max(0.0, seconds - before.get(pid, 0.0)) for pid, seconds in self._cpu_seconds.items())


class MemoryShare:
    """The number of jobs that together fit into `limit_bytes`, by what the running jobs use."""

    def __init__(self, limit_bytes: float) -> None:
        self._limit_bytes = limit_bytes
        self._jobs, self._next_reading = math.inf, -math.inf

    def count_fitting_jobs(self, running: int) -> float:
        if running and math.isfinite(self._limit_bytes) and time.monotonic() >= self._next_reading:
            began = time.thread_time()
            children = processes.list_descendants(os.getpid())
            used = sum(processes.read_memory_bytes(child.pid) for child in children)
            self._jobs = self._limit_bytes * running // used if used else math.inf
            pause = max(_SAMPLE_SECONDS, _MEMORY_SPACING * (time.thread_time() - began))
            self._next_reading = time.monotonic() + pause
        return self._jobs
