"""Tells work that has stopped at a fault from single lost IDs."""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.checkers._invariant.run import Run
from splitbrain.checkers._invariant.violations import Violation

STALL = "stall"
"""The key in `Evidence.details` for a `Stall`, as an object."""

_REQUESTS_MIN = 3


class Stall(NamedTuple):
    """The end of all progress on a check. Times are in seconds since the run began."""

    since: float
    """When the last request was sent whose work was finished."""
    stopped_by: float
    """When the next one was acknowledged, or when the next fault came if that was later."""
    requests: int
    """How many were acknowledged after `since`."""


def find_stall(run: Run, violation: Violation) -> Stall | None:
    """Return the stall if the violation has every request since a fault, but not every earlier one."""
    if violation.kind not in ("missing", "not-empty") or violation.early:
        return None
    query, unfinished = violation.poll.query, {*violation.ids}
    sent = run.select(query)
    names = {sent[key].invoke.key for key in unfinished}
    living = [key for key in run.list_living_ids(query) if sent[key].invoke.key in names]
    finished = [position for position, key in enumerate(living) if key not in unfinished]
    if not finished:
        return None
    last, *later = (sent[key] for key in living[finished[-1] :])
    if len(later) < _REQUESTS_MIN:
        return None
    # Requests that all precede the fault were lost with it, and say nothing about later work.
    faults = [one for one in run.list_faults_between(last, later[-1]) if one.begin_ns < later[-1].invoke.time]
    if not faults:
        return None
    stopped_ns = max(later[0].end.time, faults[0].begin_ns)
    return Stall(round(last.invoke.time / 1e9, 3), round(stopped_ns / 1e9, 3), len(later))
