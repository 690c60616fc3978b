"""Tracks latencies, rates and recovery times from night to night, and finds the changes worth reporting.

Rules
-----
1. A night's value of a metric is the median over its runs of one workload in one world. The same plan gives
   the same mixture of runs each night.
2. Shared machines are noisy, and many metrics are compared each night. So a change is reported only if it is
   beyond the range of the last `LOOKED_BACK` nights by a factor of 1.5.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from splitbrain.harness.reading.index.digests import FIGURES, RunSummary
from splitbrain.harness.reading.index.nights import NightRuns

SHOWN = 60
"""How many nights a metric's graph covers."""
LOOKED_BACK = 10
_BEYOND = 1.5
_BETTER_HIGH = frozenset({"rate"})

Key = tuple[str, str, str, str]
"""The system, world, workload and options that a metric is measured for."""


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """The values of one metric of one workload over the nights."""

    figure: str
    values: Sequence[float | None]
    """The value in each night, the oldest first; None if it was not measured."""

    @property
    def last_value(self) -> float | None:
        return self.values[-1]

    @property
    def earlier_values(self) -> Sequence[float]:
        """The metric's recent values, without that of the last night. There are at most `LOOKED_BACK` of
        them."""
        return [value for value in self.values[:-1] if value is not None][-LOOKED_BACK:]

    @property
    def has_regressed(self) -> bool | None:
        """Whether the metric got much worse in the last night.

        It is True if the last value is far worse than those of all recent nights, and False if it is far
        better. It is None if it is neither, or if there are too few values.
        """
        if self.last_value is None or len(self.earlier_values) < 2:
            return None
        high, low = (
            self.last_value > _BEYOND * max(self.earlier_values),
            self.last_value * _BEYOND < min(self.earlier_values),
        )
        return high != (self.figure in _BETTER_HIGH) if high or low else None


def get_series_key(run: RunSummary) -> Key:
    return run.system, run.world, run.workload, run.options


def compute_median_metrics(runs: Sequence[RunSummary]) -> dict[Key, dict[str, float]]:
    """Group the runs by system, world, workload and options, and return each metric's median in each
    group."""
    found: defaultdict[Key, defaultdict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for run in runs:
        mine = found[get_series_key(run)]
        for figure, value in run.figures.items():
            mine[figure].append(value)
    return {one: {name: median(values) for name, values in mine.items()} for one, mine in found.items()}


def collect_metric_series(nights: Sequence[NightRuns]) -> Mapping[Key, Sequence[MetricSeries]]:
    """Return the night-by-night values of each metric that the last night measured.

    They are grouped by system, world, workload and options.
    """
    each = [compute_median_metrics(night.runs) for night in nights]
    found = {}
    for one, mine in each[-1].items():
        values = {name: [night.get(one, {}).get(name) for night in each] for name in FIGURES if name in mine}
        found[one] = [MetricSeries(name, mine_) for name, mine_ in values.items()]
    return found
