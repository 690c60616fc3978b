"""Checks linearizability of a counter, in log-linear time if all adds have the same amount.

Theory
------
Assume that every add has the same amount, so that adds are interchangeable and the count only grows. The
algorithm scans the events, and linearizes an add only when it must, at the latest at its completion. A read
that completes needs a moment since its start at which the count had the value that it returned. If the count
is still lower, open adds are linearized in completion order, with crashed ones last. If there are too few, or
if the count was already higher when the read began, the history is not linearizable. This is exact by the
exchange argument in `_switches`: open adds are interchangeable, and the lowest possible count excludes
nothing that a higher one allows.

For any amounts, a read must lie between what was certainly added before it began and what may have been added
before it ended. With different amounts the exact question is a knapsack problem, so a history that satisfies
these bounds is left to the search.

Complexity: O(n log n) time and O(n) memory for n operations.
"""

from __future__ import annotations

import heapq

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.harness.support.kernels.dispatch import njit

SHOWN_MAX = 30
"""The maximum number of adds that evidence lists. If there are more, they are only counted."""


def check_counter(calls: CallColumns) -> Violation | None:
    """Return a violation if a counter's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if the adds have different
    amounts.
    """
    are_adds = calls.mask_operations_by_function("add")
    adds, reads = np.flatnonzero(are_adds), np.flatnonzero(~are_adds)
    amounts, counts = calls.arguments(adds), calls.results(reads)
    numbers = {type(number) for number in (*amounts, *counts)}
    if not numbers <= {int, float}:
        raise ModelFailed("a counter counts numbers, and nothing else")
    if numbers != {int} or sum(map(abs, amounts)) + max(map(abs, counts), default=0) >= 1 << 62:
        raise MonitorCannotDecide("fractions, or very large numbers")
    wrong = _check_read_bounds(calls, adds, np.array(amounts, np.int64), reads, np.array(counts, np.int64))
    if wrong is not None:
        return wrong
    if not amounts:
        return None
    if len(set(amounts)) > 1 or amounts[0] == 0:
        raise MonitorCannotDecide("adds of different amounts")
    adds_observed = np.full(len(calls), -1, np.int64)
    adds_observed[reads] = [count // amounts[0] if count % amounts[0] == 0 else -1 for count in counts]
    stuck, higher = find_first_impossible_read(
        adds_observed, are_adds, calls.start, calls.finish, calls.horizon
    )
    return (
        None if stuck < 0 else _build_impossible_read_violation(calls, are_adds, adds_observed, stuck, higher)
    )


def _check_read_bounds(
    calls: CallColumns,
    adds: NDArray[np.int64],
    amounts: NDArray[np.int64],
    reads: NDArray[np.int64],
    counts: NDArray[np.int64],
) -> Violation | None:
    """Return a violation if a read of the counter is too low or too high for the adds that can precede it.

    `adds` and `reads` are positions in `calls`. `amounts` has what each add added, and `counts` what each
    read returned.
    """
    by_finish = np.argsort(calls.finish[adds], kind="stable")
    certain = np.searchsorted(calls.finish[adds][by_finish], calls.start[reads])
    possible = np.searchsorted(calls.start[adds], calls.finish[reads])

    def compute_prefix_sums(amounts: NDArray[np.int64]) -> NDArray[np.int64]:
        return np.concatenate([[0], np.cumsum(amounts)])

    done = amounts[by_finish]
    gains, losses = np.maximum(amounts, 0), np.minimum(amounts, 0)
    least = compute_prefix_sums(np.maximum(done, 0))[certain] + compute_prefix_sums(losses)[possible]
    most = compute_prefix_sums(np.minimum(done, 0))[certain] + compute_prefix_sums(gains)[possible]
    wrong = np.flatnonzero((counts < least) | (counts > most))
    if not len(wrong):
        return None
    one = int(wrong[0])
    at = int(reads[one])
    summary = f"{calls.describe_operation(at)}, but it cannot have been "
    summary += f"less than {least[one]}" if counts[one] < least[one] else f"more than {most[one]}"
    summary += (
        f": {certain[one]} adds had completed before it began, and {possible[one]} had begun by its end."
    )
    return calls.build_violation(
        "Out of bounds", summary, [*_select_adds_for_evidence(adds[: possible[one]]), at], at
    )


def _select_adds_for_evidence(adds: NDArray[np.int64]) -> list[int]:
    return adds.tolist() if len(adds) <= SHOWN_MAX else []


def _build_impossible_read_violation(
    calls: CallColumns,
    are_adds: NDArray[np.bool_],
    adds_observed: NDArray[np.int64],
    impossible_read: int,
    higher_read: int,
) -> Violation:
    """Build the violation for a read of a counter whose value is impossible.

    `higher_read` is an earlier read which proves that the count was already higher, or -1 if no number of
    adds can produce the value. `are_adds` is a mask of the adds, and `adds_observed` has each read's value
    divided by the amount of one add.
    """
    begun = calls.start < calls.finish[impossible_read]
    adds = np.flatnonzero(begun & are_adds)
    if higher_read < 0:
        summary = (
            f"{calls.describe_operation(impossible_read)}, but all adds have one amount, "
            "and cannot sum to that."
        )
        return calls.build_violation(
            "Out of bounds", summary, [*_select_adds_for_evidence(adds), impossible_read], impossible_read
        )
    subject = np.zeros(len(calls), np.bool_)
    subject[adds] = subject[[higher_read, impossible_read]] = True
    summary = (
        f"{calls.describe_operation(impossible_read)}, but before that began, "
        f"{calls.describe_operation(higher_read)}"
    )
    if adds_observed[higher_read] <= adds_observed[impossible_read]:
        summary += ", and too much was added in between"
    alone, _ = find_first_impossible_read(
        adds_observed[subject], are_adds[subject], calls.start[subject], calls.finish[subject], calls.horizon
    )
    reads = np.array([higher_read, impossible_read])
    if alone < 0:
        reads = np.flatnonzero(~are_adds & (calls.finish <= calls.finish[impossible_read]))
    return calls.build_violation(
        "Went back", f"{summary}.", [*_select_adds_for_evidence(adds), *reads.tolist()], impossible_read
    )


@njit(cache=True, nogil=True)
def find_first_impossible_read(
    goal: NDArray[np.int64],
    are_adds: NDArray[np.bool_],
    start: NDArray[np.int64],
    finish: NDArray[np.int64],
    horizon: int,
) -> tuple[int, int]:
    """Find the first read, in completion order, that returned an impossible value of a counter.

    All adds must have the same amount. `are_adds` is a mask of the adds, and the other operations are reads.
    `goal` has each read's value divided by the amount of one add. Operation i lasts from the event `start[i]`
    to `finish[i]`, which is `horizon` if it crashed.

    Return the impossible read, and an earlier read which proves that the count was already higher. Either is
    -1 if there is none.
    """
    starting, finishing = np.full(horizon, -1, np.int64), np.full(horizon, -1, np.int64)
    for op in range(len(goal)):
        starting[start[op]] = op
        if finish[op] < horizon:
            finishing[finish[op]] = op
    count, higher = 0, -1
    before = np.zeros(len(goal), np.int64)  # the count when it began
    done = np.zeros(len(goal), np.bool_)
    waiting = [np.int64(0) for _ in range(0)]  # a heap of the open adds, by finish
    for event in range(horizon):
        op = starting[event]
        if op >= 0:
            before[op] = count
            if are_adds[op]:
                heapq.heappush(waiting, finish[op] * len(goal) + op)
        op = finishing[event]
        if op < 0 or done[op]:
            continue
        done[op] = True
        if are_adds[op]:
            count += 1
        elif goal[op] < before[op]:
            return op, higher if goal[op] >= 0 else -1
        elif goal[op] > count:
            higher = op
        while not are_adds[op] and goal[op] > count:
            if len(waiting) == 0:
                return op, -1
            add = heapq.heappop(waiting) % len(goal)
            if not done[add]:
                done[add] = True
                count += 1
    return -1, -1
