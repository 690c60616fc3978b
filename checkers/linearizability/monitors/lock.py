"""Checks linearizability of a lock that tracks its holder, optionally reentrant or with fencing tokens.

Theory
------
A process runs one operation at a time, so each release identifies its acquire. A *hold* lasts at least from
the finish of its acquire to the start of its last release. The history is linearizable iff each process
releases only what it holds, and no two of these minimal intervals overlap. The holds are then ordered by the
finish of their acquires, and fencing tokens must increase in that order.

*Crashed operations* (exact, if their client does nothing afterwards). A crashed acquire is dropped, because
it could only block others. A crashed release may end its hold at any later time, unless the process still
holds the lock from another, reentrant acquire. A lock whose client continues after one is left to the search.

Complexity: O(n log n) time, for sorting, and O(n) memory for n operations.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.clients import find_abandoned_operations
from splitbrain.checkers.linearizability.models import Lock, ModelFailed
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.harness.support.kernels.dispatch import njit

NO_VIOLATION, NOT_HELD, HELD_ALREADY = range(3)


def check_lock(calls: CallColumns) -> Violation | None:
    """Return a violation if a lock's history is not linearizable, and otherwise None."""
    model = calls.model
    assert isinstance(model, Lock)
    acquires = calls.mask_operations_by_function("acquire")
    _, process = np.unique(calls.history.client[calls.operations.invoke], return_inverse=True)
    if find_abandoned_operations(process, calls.crashed_mask).any():
        raise MonitorCannotDecide("a client continues after an operation of unknown outcome")
    found, at, other, hold_of, holds = group_into_ownership_periods(
        acquires, process, calls.crashed_mask, model.reentrant
    )
    if found == NOT_HELD:
        summary = f"{calls.describe_operation(at)}, but it did not hold the lock."
        return calls.build_violation("Released by another", summary, [at], at)
    if found == HELD_ALREADY:
        summary = (
            f"{calls.describe_operation(at)}, but it held the lock already: "
            f"{calls.describe_operation(other)}."
        )
        return calls.build_violation("Acquired twice", summary, [at, other], at)
    begin = calls.finish[holds[:, 0]]
    end = np.where(holds[:, 1] >= 0, calls.start[holds[:, 1]], calls.horizon)
    order = np.argsort(begin, kind="stable")
    overlapping = np.flatnonzero(end[order[:-1]] > begin[order[1:]])
    if len(overlapping):
        first, second = order[overlapping[0] :][:2].tolist()
        depth = np.count_nonzero(hold_of == first)
        return _build_overlap_violation(calls, holds[first].tolist(), holds[second].tolist(), int(depth))
    return _check_fencing_tokens(calls, holds, hold_of, order) if model.fenced else None


def _build_overlap_violation(
    calls: CallColumns, first_period: list[int], second_period: list[int], acquire_count: int
) -> Violation:
    text = (
        f"{calls.describe_operation(second_period[0])}, but the lock was held: "
        f"{calls.describe_operation(first_period[0])}"
    )
    if first_period[1] >= 0:
        text += f", until {calls.describe_operation(first_period[1])}"
    elif acquire_count > 1:
        text += f", and released it fewer than the {acquire_count} times that it acquired it"
    else:
        text += ", and never released"
    shown = [at for at in (*first_period, *second_period) if at >= 0]
    return calls.build_violation("Two holders at once", f"{text}.", shown, second_period[0])


def _check_fencing_tokens(
    calls: CallColumns,
    ownership_periods: NDArray[np.int64],
    period_of_acquire: NDArray[np.int64],
    period_order: NDArray[np.int64],
) -> Violation | None:
    """Return a violation if the lock's fencing tokens are wrong.

    Each new holder must get a greater token than all earlier holders. A reentrant acquire must return the
    same token again.

    `ownership_periods` has the first acquire and last release of each period in which a process owned the
    lock, and `period_order` sorts those periods by time. `period_of_acquire` has the period that each acquire
    belongs to.
    """
    acquired = np.flatnonzero(period_of_acquire >= 0)
    place = np.empty(len(period_order), np.int64)
    place[period_order] = np.arange(len(period_order))
    acquired = acquired[np.argsort(place[period_of_acquire[acquired]], kind="stable")]
    before = -1  # the previous acquire that returned a token
    newest = None
    for at, token in zip(acquired.tolist(), calls.results(acquired), strict=True):
        if token is None:
            continue
        if type(token) not in (int, float):
            raise ModelFailed(f"a fencing token is a number, not {token!r}"[:200])
        if newest is not None:
            same = period_of_acquire[at] == period_of_acquire[before]
            if same and token != newest:
                summary = (
                    f"{calls.describe_operation(at)}, while it held the lock: "
                    f"{calls.describe_operation(before)}."
                )
                return calls.build_violation("Fencing token changed", summary, [before, at], at)
            if not same and token <= newest:
                summary = (
                    f"{calls.describe_operation(at)}, after {calls.describe_operation(before)}: "
                    "the token did not grow."
                )
                ends = [int(ownership_periods[period_of_acquire[one], 1]) for one in (before, at)]
                shown = [before, at, *(one for one in ends if one >= 0)]
                return calls.build_violation("Fencing token did not grow", summary, shown, at)
        before, newest = at, token
    return None


@njit(cache=True, nogil=True)
def group_into_ownership_periods(
    acquires: NDArray[np.bool_],
    process: NDArray[np.int64],
    crashed: NDArray[np.bool_],
    reentrant: bool,
) -> tuple[int, int, int, NDArray[np.int64], NDArray[np.int64]]:
    """Group acquires and releases into holds: the periods in which one process owns the lock.

    Return five values:

    - NO_VIOLATION, NOT_HELD or HELD_ALREADY;
    - the offending operation, or -1;
    - the earlier acquire that it conflicts with, or -1;
    - for each operation, the hold that it acquires, or -1;
    - for each hold, its first acquire and its last release (-1 if it was never released).
    """
    count = len(acquires)
    processes = process.max() + 1 if count else 0
    depth, current = np.zeros(processes, np.int64), np.full(processes, -1, np.int64)
    hold_of = np.full(count, -1, np.int64)
    holds = np.full((count, 2), -1, np.int64)
    found = 0
    for at in range(count):
        who = process[at]
        if acquires[at] and not crashed[at]:
            if depth[who] == 0:
                current[who] = found
                holds[found, 0] = at
                found += 1
            elif not reentrant:
                return HELD_ALREADY, at, holds[current[who], 0], hold_of, holds
            depth[who] += 1
            hold_of[at] = current[who]
        elif not acquires[at] and depth[who] > 0:
            depth[who] -= 1
            if depth[who] == 0:
                holds[current[who], 1] = at
        elif not acquires[at] and not crashed[at]:
            return NOT_HELD, at, -1, hold_of, holds
    return NO_VIOLATION, -1, -1, hold_of, holds[:found]
