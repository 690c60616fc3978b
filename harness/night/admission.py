"""Decides how many trials of a hunt run on this machine at once.

A trial mostly waits for timeouts, so one for each core would leave the machine idle. Further trials are
admitted one by one, while the measured load and the free memory allow it.
"""

from __future__ import annotations

import math
import sys
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.night.fork_server import ForkServer
from splitbrain.harness.night.process import FixedLocalPool, LocalWorkerProcess
from splitbrain.harness.night.work import EntryJob
from splitbrain.harness.workers import capacity, load

LOAD_MAX = 0.75
"""No further trial starts above this load. The rest is for the bursts of the trials that are running."""
WINDOW_SECONDS = 2.5
"""The load is the mean over this time."""
SPACING_CORE_SECONDS = 1.5
"""The time between two admissions, times the cores. A trial's cost has to show before the next one starts."""
TRIALS_PER_CORE_MAX = 12
MEMORY_RESERVE_BYTES = 2 << 30


class LoadGate:
    """A measurement of the machine's load and free memory, which says when another trial may start."""

    def __init__(self) -> None:
        self._cores = capacity.count_usable_cores()
        self._samples = deque([load.sample_cpu_counters()])
        self._last_start = -math.inf

    def has_spare_capacity(self) -> bool:
        now = load.sample_cpu_counters()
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

    def record_start(self) -> None:
        self._last_start = load.sample_cpu_counters().seconds


class AdaptiveLocalPool:
    """The local machine as a pool of workers for a hunt. It runs more trials at once while it has spare
    capacity.

    Implements `harness.night.process.WorkerPool`.
    """

    def __init__(self, workloads: Sequence[str], jobs: int | None = None) -> None:
        """Create the pool. If `jobs` is given, always run that many trials at once, regardless of the
        load."""
        self._workloads = workloads
        self._is_fixed = jobs is not None
        self._least = FixedLocalPool(jobs).get_concurrency_limit()
        self._cores = capacity.count_usable_cores()
        self._workers: list[LocalWorkerProcess] = []
        self._gate = LoadGate()
        self._server: ForkServer | None = None

    def get_concurrency_limit(self) -> int:
        """Return how many trials may run at once, given the machine's current load.

        Call it several times a second, so that the limit follows the load.
        """
        self._workers = [worker for worker in self._workers if not worker.has_ended]
        if self._is_fixed or not self._gate.has_spare_capacity():
            return self._least
        return max(self._least, min(len(self._workers) + 1, TRIALS_PER_CORE_MAX * self._cores))

    def start_worker(self, job: EntryJob, output: Path) -> LocalWorkerProcess:
        self._workers.append(self._spawn_process(job, output))
        self._gate.record_start()
        return self._workers[-1]

    def _spawn_process(self, job: EntryJob, output: Path) -> LocalWorkerProcess:
        if sys.platform == "linux":  # the system libraries of macOS do not survive a fork
            self._server = self._server or ForkServer(job.entry.system, job.entry.world, self._workloads)
            with suppress(OSError):
                return LocalWorkerProcess(job, output, self._server)
            self.close()  # the next trial gets a new server
        return LocalWorkerProcess(job, output)

    def close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None
