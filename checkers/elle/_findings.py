"""Collects the anomalies that are not cycles. All are counted, and the first few of each kind are kept."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import njit

EXAMPLES_MAX = 8

(
    INTERNAL,
    FUTURE_READ,
    G1A,
    G1B,
    GARBAGE,
    DUPLICATE,
    INCOMPATIBLE,
    DIRTY_UPDATE,
    LOST_UPDATE,
    CYCLIC_VERSIONS,
) = range(10)
NAMES = (
    "internal",
    "future-read",
    "G1a",
    "G1b",
    "garbage-read",
    "duplicate-elements",
    "incompatible-order",
    "dirty-update",
    "lost-update",
    "cyclic-versions",
)


class NonCycleAnomalyTable(NamedTuple):
    """The anomalies found without a cycle search, such as aborted reads: a count and examples of
    each type.
    """

    counts: NDArray[np.int64]
    """The number of anomalies of each kind."""
    shown: NDArray[np.int64]
    """Up to EXAMPLES_MAX examples of each kind: a micro-operation, and a second one or a position in the list
    that was read."""


def allocate_anomaly_table() -> NonCycleAnomalyTable:
    return NonCycleAnomalyTable(
        np.zeros(len(NAMES), np.int64), np.full((len(NAMES), EXAMPLES_MAX, 2), -1, np.int64)
    )


@njit(cache=True, nogil=True)
def record_anomaly(findings: NonCycleAnomalyTable, kind: int, micro_op: int, related_index: int) -> None:
    if findings.counts[kind] < EXAMPLES_MAX:
        findings.shown[kind, findings.counts[kind], 0] = micro_op
        findings.shown[kind, findings.counts[kind], 1] = related_index
    findings.counts[kind] += 1
