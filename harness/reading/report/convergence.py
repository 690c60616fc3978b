"""Says for each fault when the members of a gossip pool saw each other as alive again."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.formatting import format_duration
from splitbrain.harness.reading.report.member_views import PoolViews
from splitbrain.harness.reading.report.series import ObservedStatusInterval


def add_convergence(rows: Sequence[FaultRow], pools: Sequence[PoolViews]) -> list[FaultRow]:
    """Return the rows, with a clause on the views for each fault that disturbed them beyond its end."""
    wrong = [period for pool in pools for period in _list_wrong_views(pool.intervals)]
    if not wrong:
        return [*rows]
    completed = []
    for row in rows:
        next_start = min((one.start for one in rows if one.start >= row.end), default=math.inf)
        ends = [end for start, end in wrong if start < next_start and end > row.end]
        is_overlapped = any(one.start < row.end < one.end for one in rows)
        if not ends or row.has_missed or is_overlapped or math.isinf(row.end):
            completed.append(row)
            continue
        if max(ends) < next_start:
            delay = format_duration(max(ends) - row.end)
            clause = f"the views were seen to converge {delay} after the fault"
        else:
            limit = "the run ended" if math.isinf(next_start) else "the next fault"
            clause = f"the views were not seen to converge before {limit}"
        completed.append(replace(row, recovery="; ".join(filter(None, [row.recovery, clause]))))
    return completed


def _list_wrong_views(intervals: Sequence[ObservedStatusInterval]) -> list[tuple[float, float]]:
    """Return the start of each view of a member as failed or suspected, and that of the next view."""
    ordered = sorted(intervals, key=lambda one: (one.observer, one.target, one.start))
    periods = []
    for view, following in pairwise([*ordered, None]):
        if view and view.status in ("failed", "suspect"):
            if following and (following.observer, following.target) == (view.observer, view.target):
                periods.append((view.start, following.start))
            else:
                periods.append((view.start, math.inf))
    return periods
