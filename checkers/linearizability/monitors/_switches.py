"""Checks objects whose state is a bounded count that changes by one: locks, semaphores and set membership.

Theory
------
An operation is an *up* or a *down*, and the count must stay between 0 and the capacity. The algorithm scans
the events, and linearizes an operation only when it must: at its completion. If the count does not allow
that, it first linearizes an open operation of the opposite kind, the *helper*. It picks the one that
completes first, and a crashed one only as a last resort. If there is none, the history is not linearizable.

This is exact, by an exchange argument. Suppose that some linearization agrees with ours up to a completion at
which ours linearizes x, either the completing operation or its helper. All operations that the other order
has between that point and that completion are open there, so they can be moved to that moment. Either the
first of them has x's kind, because the count allows no other, or x is the completing operation and those
before it can be moved after it. Exchange that operation with x. The sequence of kinds is unchanged, and the
exchanged operation is still open at x's old position, because it completes no earlier than x.

An *observer* of an object with capacity 1 needs a moment at which the object was up, or down. If it has had
none by its completion, a helper is linearized in the same way.

Complexity: O(n) time for n operations, plus O(concurrent operations) for each helper.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import njit

UP, DOWN, SEES_UP, SEES_DOWN = range(4)
"""Kinds of operations."""


@njit(cache=True, nogil=True)
def check_bounded_counters(
    kind: NDArray[np.int8],
    counter_of_operation: NDArray[np.int64],
    start: NDArray[np.int64],
    finish: NDArray[np.int64],
    counter_count: int,
    capacity: int,
    horizon: int,
) -> int:
    """Check the linearizability of counters that must stay between 0 and `capacity`, such as semaphores.

    There are `counter_count` independent counters, and operation i acts on the counter
    `counter_of_operation[i]`. `kind[i]` is UP, DOWN, SEES_UP (observes 1) or SEES_DOWN (observes 0). The
    operation lasts from the event `start[i]` to `finish[i]`, which is `horizon` if it crashed.

    Return the first operation, in completion order, that cannot be linearized, or -1 if there is none.
    """
    count = len(kind)
    starting, finishing = np.full(horizon, -1, np.int64), np.full(horizon, -1, np.int64)
    for op in range(count):
        starting[start[op]] = op
        if finish[op] < horizon:
            finishing[finish[op]] = op
    counts = np.zeros(counter_count, np.int64)
    last_left_bound = np.full(
        (2, counter_count), -1, np.int64
    )  # when the count last left its upper, its lower bound
    spare = np.zeros((2, counter_count), np.int64)  # ups and downs that crashed, and may yet happen
    # linked lists of the open ups and downs that are not yet linearized
    first_open = np.full((2, counter_count), -1, np.int64)
    next_open, previous_open = np.full(count, -1, np.int64), np.full(count, -1, np.int64)
    done = np.zeros(count, np.bool_)
    for event in range(horizon):
        op = starting[event]
        if op >= 0 and kind[op] <= DOWN:
            side, counter = kind[op], counter_of_operation[op]
            if finish[op] == horizon:
                spare[side, counter] += 1
            else:
                other = first_open[side, counter]
                next_open[op] = other
                if other >= 0:
                    previous_open[other] = op
                first_open[side, counter] = op
        op = finishing[event]
        if op < 0 or done[op]:
            continue
        side, counter = kind[op], counter_of_operation[op]
        # Decide whether an up or a down must be linearized first.
        helper = -1
        if counts[counter] == 0 and (
            side == DOWN or (side == SEES_UP and last_left_bound[0, counter] < start[op])
        ):
            helper = UP
        elif counts[counter] == capacity and (
            side == UP or (side == SEES_DOWN and last_left_bound[1, counter] < start[op])
        ):
            helper = DOWN
        if helper >= 0:
            chosen, at = -1, first_open[helper, counter]
            while at >= 0:
                if chosen < 0 or finish[at] < finish[chosen]:
                    chosen = at
                at = next_open[at]
            if chosen < 0 and spare[helper, counter] == 0:
                return int(op)
            if chosen < 0:
                spare[helper, counter] -= 1
            else:
                _unlink_in_progress_operation(chosen, first_open[helper], counter, next_open, previous_open)
                done[chosen] = True
            _increment_or_decrement_counter(helper, counter, counts, last_left_bound, capacity, event)
        if side <= DOWN:
            _unlink_in_progress_operation(op, first_open[side], counter, next_open, previous_open)
            _increment_or_decrement_counter(side, counter, counts, last_left_bound, capacity, event)
        done[op] = True
    return -1


@njit(cache=True, nogil=True)
def _increment_or_decrement_counter(
    direction: int,
    counter: int,
    counts: NDArray[np.int64],
    last_left_bound: NDArray[np.int64],
    capacity: int,
    event: int,
) -> None:
    if direction == UP:
        if counts[counter] == 0:
            last_left_bound[1, counter] = event
        counts[counter] += 1
    else:
        if counts[counter] == capacity:
            last_left_bound[0, counter] = event
        counts[counter] -= 1


@njit(cache=True, nogil=True)
def _unlink_in_progress_operation(
    op: int,
    first_open: NDArray[np.int64],
    counter: int,
    next_open: NDArray[np.int64],
    previous_open: NDArray[np.int64],
) -> None:
    """Unlink `op` from the doubly linked list of operations that are in progress on `counter`.

    `first_open[counter]` is the list's head, and `next_open` and `previous_open` are its links.
    """
    before, after = previous_open[op], next_open[op]
    if before >= 0:
        next_open[before] = after
    else:
        first_open[counter] = after
    if after >= 0:
        previous_open[after] = before
