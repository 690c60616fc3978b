"""Computes latency and throughput over time for the report.

Verifies
    nothing. The verdict is valid if any operation completed, and unknown otherwise.

Does not verify
    any promise about speed. That needs a benchmark on known hardware.

Algorithm and source
    Latency quantiles, overall and per time window, as in Jepsen's `checker.perf`.

Complexity
    O(n log n) for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.quantiles import QUANTILES, compute_quantiles
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Performance:
    """A checker that measures latency and throughput over time, in windows of `window` seconds.

    A long run gets longer windows, so that there are at most `windows_max` of them.
    """

    window: float = 1.0
    windows_max: int = 500

    @property
    def name(self) -> str:
        return "performance"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        done = operations.complete >= 0
        if not done.any() or history.time[-1] <= 0:
            return Verdict(
                checker=self.name,
                valid="unknown",
                outcome="liveness",
                summary="There is nothing to measure: no operation was completed.",
            )
        seconds = float(history.time[-1]) / 1e9
        window = max(self.window, seconds / self.windows_max)
        count = int(seconds / window) + 1
        begun = history.time[operations.invoke]
        ended = history.time[np.where(done, operations.complete, 0)]
        latency_ms = (ended - begun) / 1e6
        at = (ended / 1e9 / window).astype(np.int64)
        ok = operations.outcome == OK
        series: dict[str, Any] = {}
        for f in np.unique(operations.f).tolist():
            mine = operations.f == f
            good = mine & ok
            series[history.fs[f]] = {
                "ok": _compute_rates_per_window(at[good], count, window),
                "fail": _compute_rates_per_window(at[mine & (operations.outcome == FAIL)], count, window),
                "info": _compute_rates_per_window(
                    at[mine & done & ~ok & (operations.outcome != FAIL)], count, window
                ),
                "latency ms": compute_quantiles(latency_ms[good]),
                "latency ms over time": _compute_quantiles_per_window(latency_ms[good], at[good], count),
            }
        overall = compute_quantiles(latency_ms[ok])
        rate = float(ok.sum()) / seconds
        text = ", ".join(f"{_format_percentile(q)} {ms:.1f} ms" for q, ms in overall.items())
        return Verdict(
            checker=self.name,
            valid="valid",
            summary=f"{rate:.0f} operations a second succeeded; latency {text or 'unknown'}.",
            details={
                "seconds": seconds,
                "ok per second": rate,
                "latency ms": overall,
                "window seconds": window,
                "series": series,
            },
        )


def _format_percentile(quantile: str) -> str:
    """Format a quantile as a percentile, such as "p95", or as "max" for 1."""
    return "max" if float(quantile) == 1 else f"p{100 * float(quantile):g}"


def _compute_rates_per_window(at: NDArray[np.int64], count: int, window: float) -> list[float]:
    """Return the operations per second in each of `count` time windows, which are `window` seconds long.

    `at[i]` is the index of the window in which operation i ended.
    """
    rates: list[float] = (np.bincount(at, minlength=count) / window).round(3).tolist()
    return rates


def _compute_quantiles_per_window(
    latency_ms: NDArray[np.float64], at: NDArray[np.int64], count: int
) -> dict[str, list[float | None]]:
    """Return, for each quantile, a list with its latency in each of `count` time windows.

    `at[i]` is the index of the window in which operation i ended. A window without operations gets None.
    """
    order = np.argsort(at, kind="stable")
    groups = np.split(latency_ms[order], np.searchsorted(at[order], np.arange(1, count)))
    by_window = [compute_quantiles(group) for group in groups]
    return {str(q): [found.get(str(q)) for found in by_window] for q in QUANTILES}
