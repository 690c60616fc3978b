"""Checks linearizability of a min-priority queue, in log-linear time.

Source: Lee & Mathur 2025, for removing the greatest element first. The formulation as one condition per
element, and the treatment of crashed takes, are justified here. `_containers` has the rest.

Theory
------
An element can be taken only when no smaller one is inside. The greatest element obstructs no other, and its
take needs a moment at which no other element is certainly inside. That is sufficient, because the queue of
the others can be empty at such a moment (`_containers`). Remove it and repeat. So a history is linearizable
iff every successful take has a moment at which no smaller element is certainly inside. These conditions are
independent of each other.

*Crashed takes.* A missing element may have been taken by any crashed take that began in time. So a take needs
a moment at which the only smaller elements inside are missing ones, and at least as many crashed takes have
begun. If every take has such a moment, it is placed at its first one, which is the deadline for the smaller
missing elements. Each missing element is assigned a crashed take, earliest deadline first, and the resulting
complete history is checked again. If that is linearizable, so is the original. Otherwise the search decides.

Complexity: O(n log n) time, for sorting, and O(n) memory for n operations.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.checkers.linearizability.monitors._containers import (
    ContainerHistory,
    ElementLifetimes,
    Moments,
    check_container_ignoring_order,
    find_elements_proving_non_empty,
    find_empty_moment_per_operation,
)
from splitbrain.harness.support.kernels.dispatch import njit


def check_priority_queue(calls: CallColumns) -> Violation | None:
    """Return a violation if a priority queue's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if an element was inserted
    twice.
    """
    checked = check_container_ignoring_order(calls)
    if isinstance(checked, Violation):
        return checked
    container, may_be_empty = checked
    elements = container.elements
    order = _argsort_values(container.values)
    moment = _compute_earliest_removal_times(container, elements, order)
    late = np.flatnonzero(moment < 0)
    if len(late):
        return _build_order_violation(container, order, int(late[0]))
    if len(container.crashed) and elements.never_removed_mask.any():
        _check_crashed_removals(container, order, moment, may_be_empty)
    return None


def _argsort_values(values: list[Any]) -> NDArray[np.int64]:
    """Return the indices that sort the values. Raises ModelFailed if they are not comparable."""
    types = set(map(type, values))
    if types <= {int}:
        try:
            return np.argsort(np.fromiter(values, np.int64, len(values)), kind="stable")
        except OverflowError:
            pass  # a value exceeds 64 bits: sort in Python
    if not types <= {int, float} and types != {str}:
        raise ModelFailed("the elements of a priority queue are all numbers or all strings")
    return np.array(sorted(range(len(values)), key=values.__getitem__), np.int64)


def _compute_earliest_removal_times(
    container: ContainerHistory, elements: ElementLifetimes, order_by_value: NDArray[np.int64]
) -> Moments:
    earliest = np.maximum(elements.put_start, elements.take_start)
    return compute_earliest_removal_moments(
        order_by_value, elements.put_finish, elements.take_start, earliest, elements.take_finish,
        container.crashed_start, container.calls.horizon,
    )  # fmt: skip


def _build_order_violation(
    container: ContainerHistory, order_by_value: NDArray[np.int64], element: int
) -> Violation:
    elements = container.elements
    lesser = order_by_value[: int(np.flatnonzero(order_by_value == element)[0])]
    begin = int(max(elements.put_start[element], elements.take_start[element]))
    inside, missing, crashed = find_elements_proving_non_empty(
        container, lesser, begin, int(elements.take_finish[element])
    )
    text = container.explain_why_not_empty(inside, missing, crashed)
    summary = (
        f"{container.describe_removal(element)}, but a smaller element was inside all that time: {text}."
    )
    shown = [*container.find_insertions_and_removals([*inside, *missing, element]), *crashed]
    kind = "Lost element" if missing else "Out of order"
    return container.calls.build_violation(kind, summary, shown, int(elements.take[element]))


def _check_crashed_removals(
    container: ContainerHistory,
    order_by_value: NDArray[np.int64],
    earliest_removal: Moments,
    may_be_empty: NDArray[np.bool_],
) -> None:
    """Check that the crashed removals can explain the missing elements of a priority queue.

    An element is missing if it was inserted, but no removal returned it. The earliest crashed removals are
    paired with the elements that must leave first. Raises MonitorCannotDecide if that pairing is not
    linearizable, because no other pairing is tried.

    `order_by_value` sorts the elements by value. `earliest_removal` has the earliest time at which each
    returned element can have been removed. `may_be_empty` is a mask of the moments at which the queue may
    have been empty.
    """
    elements, calls = container.elements, container.calls
    found_empty = find_empty_moment_per_operation(
        may_be_empty, calls.start[container.empty], calls.finish[container.empty]
    )
    deadline = compute_removal_deadlines(
        order_by_value,
        elements.put_finish,
        elements.never_removed_mask,
        earliest_removal,
        found_empty,
        calls.horizon,
    )
    urgent = np.flatnonzero(deadline < calls.horizon)
    urgent = urgent[np.argsort(deadline[urgent], kind="stable")]
    doubt = "the missing elements may have left in several ways"
    if (
        len(urgent) > len(container.crashed)
        or (container.crashed_start[: len(urgent)] > deadline[urgent]).any()
    ):
        raise MonitorCannotDecide(doubt)
    left = elements.take_start.copy()
    left[urgent] = container.crashed_start[: len(urgent)]
    explained = replace(elements, take_start=left)
    if (
        _compute_earliest_removal_times(
            replace(container, crashed_start=container.crashed_start[:0]), explained, order_by_value
        )
        < 0
    ).any():
        raise MonitorCannotDecide(doubt)


@njit(cache=True, nogil=True)
def compute_earliest_removal_moments(
    order: NDArray[np.int64],
    put_finish: Moments,
    take_start: Moments,
    earliest: Moments,
    take_finish: Moments,
    crashed_start: Moments,
    horizon: int,
) -> Moments:
    """Return, for each element, the earliest moment at which it can have left the priority queue.

    An element can be removed only when all smaller ones are gone. A smaller element that was never returned
    counts as gone once a removal of unknown outcome has begun for it. The result is -1 if there is no such
    moment, and `horizon` (the end of the history) for an element that was never returned.

    - `order` sorts the elements by value.
    - `put_finish` has the completion of each element's insertion, and `take_start` and `take_finish` the
      start and completion of its removal.
    - `earliest` has a lower bound on each element's result.
    - `crashed_start` has the starts of the removals of unknown outcome, in order.
    """
    following = np.arange(horizon + 1)  # union-find with path halving: the next moment with nothing inside
    moment = np.full(len(order), horizon, np.int64)
    # a Fenwick tree of the missing elements, by the finish of their puts
    counts = np.zeros(horizon + 1, np.int64)
    for element in order:
        begin, end = put_finish[element], take_start[element]
        if end == horizon and len(crashed_start):
            node = begin + 1
            while node <= horizon:
                counts[node] += 1
                node += node & -node
            continue
        if end < horizon:
            last = min(take_finish[element], horizon)
            at = earliest[element]
            while at < last:
                at = _find_union_find_root(following, at)
                missing, node = 0, at + 1
                while node > 0 and at < last:
                    missing += counts[node]
                    node &= node - 1
                if missing == 0:
                    break
                enough = crashed_start[missing - 1] if missing <= len(crashed_start) else horizon
                if enough <= at:
                    break
                at = enough
            moment[element] = at if at < last else -1
        while begin < end:
            begin = _find_union_find_root(following, begin)
            if begin < end:
                following[begin] = begin + 1
    return moment


@njit(cache=True, nogil=True)
def _find_union_find_root(parent: Moments, node: int) -> int:
    """Return the root of `node` in the union-find array `parent`."""
    while parent[node] != node:
        parent[node] = parent[parent[node]]
        node = parent[node]
    return node


@njit(cache=True, nogil=True)
def compute_removal_deadlines(
    order: NDArray[np.int64],
    put_finish: Moments,
    missing: NDArray[np.bool_],
    moment: Moments,
    found_empty: Moments,
    horizon: int,
) -> Moments:
    """Return, for each element that was inserted but never returned, the moment by which it must have left.

    That is the first moment after its insertion at which a greater element is removed or the queue is found
    empty. The result is `horizon` (the end of the history) if there is no such moment, and for all other
    elements.

    - `order` sorts the elements by value, and `missing` is a mask of those that were never returned.
    - `put_finish` has the completion of each element's insertion, and `moment` the time of its removal.
    - `found_empty` has the moments at which the queue was found empty.
    """
    events = np.zeros(horizon + 1, np.int64)  # the number of takes and empty results at each moment
    for at in found_empty:
        events[at] += 1
    for element in order:
        if not missing[element]:
            events[moment[element]] += 1
    following = np.arange(horizon + 1)
    for at in range(horizon):
        if events[at] == 0:
            following[at] = at + 1
    found = np.full(len(order), horizon, np.int64)
    for element in order:
        if missing[element]:
            found[element] = _find_union_find_root(following, put_finish[element])
        else:
            at = moment[element]
            events[at] -= 1
            if events[at] == 0 and at < horizon:
                following[at] = at + 1
    return found
