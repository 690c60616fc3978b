"""Quantiles for the details of verdicts."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

QUANTILES = (0.5, 0.95, 0.99, 1.0)


def quantiles(values: NDArray[np.float64] | NDArray[np.int64] | Sequence[float]) -> dict[str, float]:
    """Return the `QUANTILES` of the values, keyed "0.5" to "1.0" and rounded to six places, or {} if empty.

    A quantile between two values is the greater one, so every result is a measured value.
    """
    if not len(values):
        return {}
    found = np.quantile(np.asarray(values), QUANTILES, method="higher")
    return {str(q): round(float(value), 6) for q, value in zip(QUANTILES, found, strict=True)}
