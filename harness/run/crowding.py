"""Measures whether the processors were saturated, which excuses a late system (`harness.run.lateness`).

Runs use this if they overlap others, as in hunts, or if their deadline is only a built-in adapter's estimate.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from splitbrain.harness.store.samples import Sample
from splitbrain.harness.workers import load

SATURATED = 0.93
"""The mean load above which processes are assumed to have waited long for a processor."""
EXTRA_WAITS = 2


class CpuLoadMonitor:
    """A monitor of CPU load during one run. It tells whether a timeout may be due to an overloaded
    machine."""

    def __init__(self) -> None:
        self.was_last_wait_saturated = False
        self.samples: Mapping[str, Sequence[Sample]] = {}
        """The nodes' samples so far, which show how much the load has delayed them."""
        self._first = self._sample = load.sample_cpu_counters()
        self._has_saturated_wait = False
        self._waits_left = EXTRA_WAITS

    def start_measuring_load(self) -> None:
        self._sample, self._waits_left = load.sample_cpu_counters(), EXTRA_WAITS
        self.was_last_wait_saturated = False

    def should_extend_timeout(self) -> bool:
        """Return whether to keep waiting after a timeout, because the CPUs were saturated during the wait.

        Each wait can be extended EXTRA_WAITS times.
        """
        earlier, self._sample = self._sample, load.sample_cpu_counters()
        is_saturated = self.was_last_wait_saturated = _was_cpu_saturated_between(earlier, self._sample)
        self._has_saturated_wait |= is_saturated
        self._waits_left -= 1
        return is_saturated and self._waits_left >= 0

    def was_saturated(self) -> bool:
        """Return whether the CPUs were saturated on average over the run, or during a wait that timed out."""
        return self._has_saturated_wait or _was_cpu_saturated_between(self._first, load.sample_cpu_counters())


def _was_cpu_saturated_between(earlier: load.CpuSample, later: load.CpuSample) -> bool:
    if not later.total_ticks:  # the system has no counters, which is no sign of idle processors
        return os.getloadavg()[0] >= SATURATED * (os.cpu_count() or 1)
    return (later.compute_load_since(earlier) or 0.0) >= SATURATED
