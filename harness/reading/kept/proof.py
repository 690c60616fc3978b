"""How many passing runs prove that a failure is gone."""

from __future__ import annotations

import math
from functools import cache

FIX_ERROR = 0.05
BISECT_ERROR = 0.01
_CONFIDENCE = 0.95


def count_required_runs(failures: int, runs: int, error: float = FIX_ERROR) -> int | None:
    """Return how many runs in a row must pass, so that chance explains them with less than `error`.

    The failure showed in `failures` of `runs` before. Return None if it never did: no number is enough then.
    """
    if failures <= 0:
        return None
    return count_runs_at_rate(compute_lower_bound(failures, runs), error)


def count_runs_at_rate(rate: float, error: float) -> int:
    """Return how many runs all miss a failure of this rate with a chance of less than `error`."""
    return math.floor(math.log(error) / math.log1p(-rate)) + 1


@cache
def compute_lower_bound(failures: int, runs: int) -> float:
    """Return the one-sided 95% lower confidence bound of a rate of failure (Clopper and Pearson)."""
    if failures <= 0:
        return 0.0
    low, high = 0.0, failures / runs
    for _ in range(40):
        rate = (low + high) / 2
        fewer = sum(_compute_probability(count, runs, rate) for count in range(failures))
        low, high = (rate, high) if fewer > _CONFIDENCE else (low, rate)
    return low


def _compute_probability(failures: int, runs: int, rate: float) -> float:
    ways = math.lgamma(runs + 1) - math.lgamma(failures + 1) - math.lgamma(runs - failures + 1)
    return math.exp(ways + failures * math.log(rate) + (runs - failures) * math.log1p(-rate))
