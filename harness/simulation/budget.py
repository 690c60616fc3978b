"""Shares the time of a sweep among its workloads."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass


@dataclass
class _Account:
    """The time that one workload has used."""

    weight: float
    started: int = 0
    finished: int = 0
    seconds: float = 0.0

    def estimate_weighted_seconds(self) -> float:
        """Return the time of all started runs, divided by the weight."""
        mean = self.seconds / self.finished if self.finished else 1.0
        return self.started * mean / self.weight


class TimeBudget:
    """A scheduler that gives each workload a share of `seconds` in proportion to its weight.

    The next run goes to the workload that is furthest behind its share. Each workload therefore runs once
    before any runs twice, and an expensive one gets fewer seeds.
    """

    def __init__(self, seconds: float, weights: Mapping[str, float]) -> None:
        self.deadline = time.monotonic() + seconds
        self._accounts = {name: _Account(weight) for name, weight in weights.items()}

    def schedule_runs(self, seeds: Mapping[str, Iterator[int]]) -> Iterator[tuple[str, int]]:
        """Yield (workload, seed) pairs until the deadline, or until each workload's `seeds` are used up."""
        names = sorted(self._accounts, key=lambda name: -self._accounts[name].weight)
        while names and time.monotonic() < self.deadline:
            name = min(names, key=lambda name: self._accounts[name].estimate_weighted_seconds())
            if (seed := next(seeds[name], None)) is None:
                names.remove(name)
            else:
                self._accounts[name].started += 1
                yield name, seed

    def record_run(self, workload: str, seconds: float) -> None:
        self._accounts[workload].finished += 1
        self._accounts[workload].seconds += seconds
