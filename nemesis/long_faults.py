"""The time that a schedule needs for a workload's long faults."""

from __future__ import annotations

import math

from splitbrain.nemesis.schedule import LEAD_IN, compute_min_seconds_per_fault


def compute_min_time_limit(fault_seconds: float) -> float:
    """Return the shortest main phase, in whole seconds, whose two turns fit a fault of this length."""
    return (
        float(math.ceil(LEAD_IN + 2 * compute_min_seconds_per_fault(fault_seconds))) if fault_seconds else 0.0
    )
