"""Checks linearizability of a semaphore, or of a mutex that does not track its holder, in linear time.

`_switches` has the algorithm. Crashed acquires and releases are handled exactly: they may take effect late or
never.

Complexity: O(n) time and memory for n operations, plus O(concurrent operations) for each helper.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.models import Semaphore
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, Violation
from splitbrain.checkers.linearizability.monitors._switches import DOWN, UP, check_bounded_counters
from splitbrain.harness.support.terminal import inflect


def check_semaphore(calls: CallColumns) -> Violation | None:
    """Return a violation if a semaphore's history is not linearizable, and otherwise None."""
    model = calls.model
    assert isinstance(model, Semaphore)
    kind = np.where(calls.mask_operations_by_function("acquire"), UP, DOWN).astype(np.int8)
    owners = np.zeros(len(calls), np.int64)
    stuck = check_bounded_counters(kind, owners, calls.start, calls.finish, 1, model.permits, calls.horizon)
    if stuck < 0:
        return None
    rising = bool(kind[stuck] == UP)
    same, opposite = _find_operations_exceeding_permits(calls, kind, int(stuck), model.permits)
    listed = "; ".join(calls.describe_operation(at) for at in same[-4:])
    if len(same) > 4:
        listed = f"{len(same)} times {'acquired' if rising else 'released'}: ... {listed}"
    others = f"only {len(opposite)} {inflect('operation', len(opposite))}" if opposite else "no operation"
    if not rising:
        summary = f"{listed}; and {others} can have acquired it before."
        return calls.build_violation("Released while free", summary, [*same, *opposite], int(stuck))
    permits = "" if model.permits == 1 else f"there are {model.permits} permits, "
    name = "Two holders at once" if model.permits == 1 else "Too many holders"
    summary = f"{listed}; {permits}and {others} can have released it in between."
    return calls.build_violation(name, summary, [*same, *opposite], int(stuck))


def _find_operations_exceeding_permits(
    calls: CallColumns, kind: NDArray[np.int8], illegal_operation: int, permits: int
) -> tuple[list[int], list[int]]:
    """Find the operations that show why an acquire or a release of a semaphore is illegal.

    If `illegal_operation` is an acquire, find the shortest interval up to its completion in which acquires
    outnumber releases by more than `permits`. Return (the acquires within that interval, the releases that
    overlap it). If `illegal_operation` is a release, acquires and releases swap roles. `kind` is UP for each
    acquire, and DOWN for each release.
    """
    end = int(calls.finish[illegal_operation])
    side = kind[illegal_operation]
    same = np.flatnonzero((kind == side) & (calls.finish <= end))
    opposite = np.flatnonzero((kind != side) & (calls.start < end))
    # The candidate starts of the interval, latest first.
    begins = np.sort(calls.start[same])[::-1]
    within = np.arange(1, len(begins) + 1)
    finishes = np.sort(calls.finish[opposite])
    open_then = len(opposite) - np.searchsorted(finishes, begins)
    excess = np.flatnonzero(within - open_then > permits)
    begin = int(begins[excess[0]]) if len(excess) else -1  # -1: since the beginning
    same, opposite = same[calls.start[same] >= begin], opposite[calls.finish[opposite] > begin]
    return same.tolist(), opposite.tolist()
