"""Quantiles for the details of verdicts."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

QUANTILES = (0.5, 0.95, 0.99, 1.0)


def compute_quantiles(values: NDArray[np.float64] | NDArray[np.int64] | Sequence[float]) -> dict[str, float]:
    """Return the median, 95th and 99th percentile and maximum of the values, or {} if there are none.

    The keys are "0.5", "0.95", "0.99" and "1.0". Each result is one of the values, rounded to six places. A
    quantile that falls between two values takes the greater one.
    """
    if not len(values):
        return {}
    found = np.quantile(np.asarray(values), QUANTILES, method="higher")
    return {str(q): round(float(value), 6) for q, value in zip(QUANTILES, found, strict=True)}
