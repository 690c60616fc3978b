"""Checks linearizability of a stack, in log-linear time.

Source: Lee & Mathur 2025 and Abdulla et al. 2025 (removing an outermost element; the moments at which a stack
may be empty). The formulation by stretches and the treatment of crashed pops are justified here.
`_containers` has the rest.

Theory
------
An element whose push and pop overlap can be pushed and popped at one moment, which affects no other. So only
*solid* elements matter, those that are certainly inside for some time. The stack can be empty whenever no
element is certainly inside (`_containers`), so the *stretches* between such moments are independent. The
stack is non-empty throughout a stretch, so it has the same bottom element. That element's push began before
the stretch's first push finished, and its pop finished after the last pop began. If there is no such element,
the history is not linearizable. If there is one, it can be removed, because any linearization of the rest can
be nested inside its push and pop. The rest splits into shorter stretches, and so on.

*Crashed pops.* A missing element may have been popped by any crashed pop that began in time, and it is best
popped as early as possible. So the history must be linearizable without the missing elements. If it is, each
missing element has a deadline: it must leave before the bottom of every stretch within which it was certainly
pushed, choosing the bottom that leaves last. The history is not linearizable if more elements must leave by
some moment than crashed pops have begun, and likewise for moments at which the stack was found empty.
Otherwise each missing element is assigned a crashed pop, earliest deadline first, and the resulting complete
history is checked again. If that is linearizable, so is the original. Otherwise the search decides; this has
not been seen in a history of a real stack.

Complexity: O(n log n) time and O(n) memory for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.checkers.linearizability.monitors._containers import (
    NEVER,
    SHOWN_MAX,
    ContainerHistory,
    ElementLifetimes,
    Moments,
    build_container_history,
    check_container_ignoring_order,
    check_operations_that_found_empty,
    find_empty_moment_per_operation,
    find_fewest_elements_covering_period,
    find_possibly_empty_moments,
    shrink_counterexample_elements,
)
from splitbrain.checkers.linearizability.monitors._trees import (
    EXCLUDED,
    NONE,
    Tree,
    build_segment_tree,
    decrement_range,
    pop_first_zero,
    range_argmax,
    set_leaf_value,
)
from splitbrain.harness.support.kernels.dispatch import njit


def check_stack(calls: CallColumns) -> Violation | None:
    """Return a violation if a stack's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if an element was pushed
    twice.
    """
    checked = check_container_ignoring_order(calls)
    if isinstance(checked, Violation):
        return checked
    container, may_be_empty = checked
    lifo_result = _LifoCheckResult.from_container(container)
    if lifo_result.stuck >= 0:
        return _build_lifo_violation(container, lifo_result)
    if not len(lifo_result.late):
        return None
    return _check_missing_elements(container, lifo_result) or _check_crashed_pops(
        container, lifo_result, may_be_empty
    )


def _is_certainly_non_linearizable(calls: CallColumns) -> bool:
    """Return whether the history is certainly not linearizable, without building an explanation."""
    try:
        container = build_container_history(calls)
    except MonitorCannotDecide:
        return False
    if (
        isinstance(container, Violation)
        or check_operations_that_found_empty(container, find_possibly_empty_moments(container)) is not None
    ):
        return True
    lifo_result = _LifoCheckResult.from_container(container)
    return lifo_result.stuck >= 0 or len(_find_lost_elements(container, lifo_result)) > 0


@dataclass(frozen=True, slots=True)
class _LifoCheckResult:
    """The result of checking that a stack's history is last in, first out.

    Throughout a period in which the stack is never empty, the same element must stay at its bottom. Each step
    of the check takes one such period, and removes its bottom element from the history. The history is not
    linearizable if a period has no possible bottom element. The fields call a step a "turn", and a period a
    "stretch".
    """

    elements: ElementLifetimes
    which: NDArray[np.int64]
    """The elements that take part, sorted by the finish of their pushes."""
    removed: NDArray[np.int64]
    """The turn in which each element was removed, or -1."""
    first: NDArray[np.int64]
    """The moment at which each turn's stretch begins."""
    last: NDArray[np.int64]
    """The moment at which each turn's stretch ends."""
    stuck: int
    """The turn whose stretch has no possible bottom, or -1."""
    late: NDArray[np.int64]
    """The missing elements, in the order of their pushes' finishes."""
    deadline: Moments
    """For each missing element, the moment before which it must have left."""
    reason: NDArray[np.int64]
    """For each missing element, the turn whose stretch sets its deadline, or -1."""

    @classmethod
    def from_container(cls, container: ContainerHistory) -> _LifoCheckResult:
        """Check that the stack history `container` is last in, first out, and return the result.

        Only elements that were certainly on the stack at some time take part: their push finished before
        their pop began. If any pop crashed, elements that were never returned are left out, because that pop
        may have removed them.
        """
        elements = container.elements
        return cls.from_elements(
            elements,
            elements.certainly_present_mask & ~(elements.never_removed_mask & (len(container.crashed) > 0)),
        )

    @classmethod
    def from_elements(cls, elements: ElementLifetimes, is_included: NDArray[np.bool_]) -> _LifoCheckResult:
        which = np.flatnonzero(is_included)
        which = which[np.argsort(elements.put_finish[which], kind="stable")]
        late = np.flatnonzero(elements.never_removed_mask & ~is_included)
        late = late[np.argsort(elements.put_finish[late], kind="stable")]
        mine = elements.select(which)
        removed, first, last, stuck, deadline, reason = check_lifo_order(
            mine.put_start, mine.put_finish, mine.take_start, mine.take_finish,
            np.argsort(np.concatenate([mine.put_finish, mine.take_start]), kind="stable"),
            elements.put_start[late], elements.put_finish[late], NEVER,
        )  # fmt: skip
        return cls(elements, which, removed, first, last, int(stuck), late, deadline, reason)

    def find_elements_keeping_stack_non_empty(self, step: int) -> list[int]:
        """Return the fewest elements that together kept the stack non-empty throughout one period.

        The LIFO check examines one period in each step, and `step` is a step's number. Elements that earlier
        steps removed from the history are not used.
        """
        there = self.which[(self.removed < 0) | (self.removed >= step)]
        chosen, _ = find_fewest_elements_covering_period(
            self.elements.select(there), int(self.first[step]), int(self.last[step])
        )
        return [int(one) for one in there[chosen]]


def _build_lifo_violation(container: ContainerHistory, lifo_result: _LifoCheckResult) -> Violation:
    """Build the violation for a stack history that is not last in, first out.

    `lifo_result` is the result of the failed check. It names a period in which the stack was never empty,
    although no single element can have stayed at its bottom throughout.
    """
    elements = container.elements
    chosen = shrink_counterexample_elements(
        container,
        lifo_result.find_elements_keeping_stack_non_empty(lifo_result.stuck),
        [],
        _is_certainly_non_linearizable,
    )
    stuck = int(elements.take[chosen[0]])
    if len(chosen) == 2 and stuck >= 0:
        lower, upper = chosen
        summary = (
            f"{container.describe_removal(lower)}, but {container.format_element(upper)} was above it: "
            f"{container.describe_insertion(lower)}, then "
            f"{container.describe_insertion(upper)}, and "
            + _describe_late_or_missing_pop(container, upper)
            + "."
        )
    else:
        names = ", ".join(container.format_element(one) for one in chosen[:SHOWN_MAX])
        names += f" and {len(chosen) - SHOWN_MAX} more" if len(chosen) > SHOWN_MAX else ""
        first = min(chosen, key=lambda one: int(elements.put_finish[one]))
        last = max(chosen, key=lambda one: int(elements.take_start[one]))
        until = container.describe_removal(last) if elements.take[last] >= 0 else "the end"
        summary = (
            f"One after another, {names} were on the stack without "
            f"a break from {container.describe_insertion(first)} until "
            f"{until}; so one of them lay at the bottom, but none can have been pushed first and popped last."
        )
    shown = container.find_insertions_and_removals(chosen)
    return container.calls.build_violation("Out of order", summary, shown, stuck if stuck >= 0 else shown[0])


def _describe_late_or_missing_pop(container: ContainerHistory, element: int) -> str:
    if container.elements.take[element] < 0:
        return "no client popped it"
    return f"it was popped only later: {container.describe_removal(element)}"


def _find_lost_elements(container: ContainerHistory, lifo_result: _LifoCheckResult) -> NDArray[np.int64]:
    """Return the elements that vanished from the stack, if the crashed pops are too few to explain that.

    `lifo_result.late` lists the elements that no pop returned, and `lifo_result.deadline` says by when each
    must have left the stack. Each such element needs its own crashed pop, which began before its deadline.

    If there are enough crashed pops, the result is empty. Otherwise it has indices into `lifo_result.late`,
    sorted by deadline. It ends with the first element for which no crashed pop is left.
    """
    urgent = np.argsort(lifo_result.deadline, kind="stable")
    takers = np.searchsorted(container.crashed_start, lifo_result.deadline[urgent])
    short = np.flatnonzero((takers <= np.arange(len(urgent))) & (lifo_result.deadline[urgent] < NEVER))
    return urgent[: short[0] + 1] if len(short) else urgent[:0]


def _check_missing_elements(container: ContainerHistory, lifo_result: _LifoCheckResult) -> Violation | None:
    """Return a violation if more elements vanished from the stack than crashed pops can have removed."""
    elements = container.elements
    urgent = _find_lost_elements(container, lifo_result)
    if not len(urgent):
        return None
    turns = sorted({int(turn) for turn in lifo_result.reason[urgent]})
    around = [one for turn in turns for one in lifo_result.find_elements_keeping_stack_non_empty(turn)]
    crashed = container.find_crashed_removals_before(int(lifo_result.deadline[urgent[-1]]) - 1)
    missing = lifo_result.late[urgent].tolist()
    chosen = shrink_counterexample_elements(
        container, [*around, *missing], crashed, _is_certainly_non_linearizable
    )
    around, missing = [one for one in around if one in chosen], [one for one in missing if one in chosen]
    last = max(around, key=lambda one: int(elements.take_finish[one]))
    summary = (
        f"{container.describe_removal(last)}, but {container.describe_missing_elements(missing, crashed)}. "
        "Each was above it on the stack."
    )
    shown = [*container.find_insertions_and_removals([*around, *missing]), *crashed]
    return container.calls.build_violation("Lost element", summary, shown, int(elements.take[last]))


def _check_crashed_pops(
    container: ContainerHistory, lifo_result: _LifoCheckResult, may_be_empty: NDArray[np.bool_]
) -> Violation | None:
    """Check that the crashed pops can explain the missing elements of a stack.

    An element is missing if it was pushed, but no pop returned it. The earliest crashed pops are paired with
    the elements that must leave first. Return None if that pairing is linearizable. Otherwise raise
    MonitorCannotDecide, because no other pairing is tried.

    `container` is the stack's history, and `lifo_result` says by when each missing element must have left.
    `may_be_empty` is a mask of the moments at which the stack may have been empty.
    """
    elements, calls = container.elements, container.calls
    chosen = find_empty_moment_per_operation(
        may_be_empty, calls.start[container.empty], calls.finish[container.empty]
    )
    chosen = np.append(np.unique(chosen) + 1, NEVER)  # a pop at or before that moment began before this
    pushed = elements.put_finish[lifo_result.late]
    deadline = np.minimum(lifo_result.deadline, chosen[np.searchsorted(chosen, pushed, side="right")])
    urgent = np.argsort(deadline, kind="stable")
    given = container.crashed_start[: len(urgent)]
    doubt = "the missing elements may have left in several ways"
    if (deadline[urgent[len(given) :]] < NEVER).any() or (given >= deadline[urgent[: len(given)]]).any():
        raise MonitorCannotDecide(doubt)
    left = elements.take_start.copy()
    left[lifo_result.late[urgent[: len(given)]]] = given
    explained = replace(elements, take_start=left)
    if _LifoCheckResult.from_elements(explained, explained.certainly_present_mask).stuck >= 0:
        raise MonitorCannotDecide(doubt)
    return None


@njit(cache=True, nogil=True)
def check_lifo_order(
    put_start: Moments,
    put_finish: Moments,
    take_start: Moments,
    take_finish: Moments,
    order: NDArray[np.int64],
    late_start: Moments,
    late_finish: Moments,
    never: int,
) -> tuple[NDArray[np.int64], Moments, Moments, int, Moments, NDArray[np.int64]]:
    """Check a stack's LIFO order by repeatedly removing from the history an element that lay at the bottom.

    Every period in which the stack is never empty must have such an element. The check stops when no element
    is left, or when a period has none. Return the fields `removed`, `first`, `last`, `stuck`, `deadline` and
    `reason` of `_LifoCheckResult`. `stuck` is -1 if the order is valid.

    - The first four arrays have the events at which each element's push (put) and pop (take) start and
      finish.
    - `order` sorts the concatenation of `put_finish` and `take_start`.
    - `late_start` and `late_finish` describe the pushes of further elements, which no pop returned. For each,
      the check computes a deadline by which it must have left the stack, or `never`.

    Both groups of elements must be sorted by the finish of their pushes.
    """
    count = len(put_start)
    removed = np.full(count, -1, np.int64)
    first, last = np.zeros(count + 1, np.int64), np.zeros(count + 1, np.int64)
    deadline, reason = np.full(len(late_start), never, np.int64), np.full(len(late_start), -1, np.int64)
    if count == 0:
        return removed, first, last, -1, deadline, reason

    moment, rank = np.empty(2 * count, np.int64), np.empty(2 * count, np.int64)
    puts_before = np.zeros(2 * count + 1, np.int64)
    inside = np.empty(2 * count - 1, np.int64)
    for at in range(2 * count):
        end = order[at]
        is_put = end < count
        rank[end] = at
        moment[at] = put_finish[end] if is_put else take_start[end - count]
        puts_before[at + 1] = puts_before[at] + is_put
        if at < len(inside):
            inside[at] = 2 * puts_before[at + 1] - (at + 1)
    least = build_segment_tree(inside, EXCLUDED, False)
    added = np.zeros_like(least)
    waiting = build_segment_tree(-put_start, NONE, True)  # elements whose put began too late for a bottom
    ready = build_segment_tree(np.full(count, NONE), NONE, True)  # the others
    unsettled = build_segment_tree(-late_start, NONE, True)
    _set_pop_deadlines(unsettled, late_start, late_finish, -1, moment[0], deadline, reason, never, -1)
    _set_pop_deadlines(unsettled, late_start, late_finish, moment[-1], never, deadline, reason, never, -1)

    # begin, end, the deadline of the elements in it, and its turn
    stretches = np.empty((count + 1, 4), np.int64)
    stretches[0] = 0, len(inside), never, -1
    split = 0  # stretches[:split] have no gaps; stretches[split] is not yet examined
    search_first, search_end = 0, len(inside)
    turn = 0
    while True:
        # Divide stretches[split] at its gaps.
        begin, end, limit, cause = stretches[split]
        while True:
            gap = pop_first_zero(least, added, search_first, search_end)
            if gap < 0:
                break
            _set_pop_deadlines(
                unsettled,
                late_start,
                late_finish,
                moment[gap],
                moment[gap + 1],
                deadline,
                reason,
                limit,
                cause,
            )
            if gap > begin:
                stretches[split] = begin, gap, limit, cause
                split += 1
            begin = search_first = gap + 1
        if begin < end:
            stretches[split] = begin, end, limit, cause
            split += 1
        if split == 0:
            return removed, first, last, -1, deadline, reason
        split -= 1

        # Remove the bottom of the last one.
        begin, end, limit, cause = stretches[split]
        first[turn], last[turn] = moment[begin], moment[end]
        low, high = puts_before[begin], puts_before[end]
        while True:
            element = range_argmax(waiting, low, high)
            if element < 0 or put_start[element] > moment[begin]:
                break
            set_leaf_value(waiting, element, NONE)
            set_leaf_value(ready, element, take_finish[element])
        bottom = range_argmax(ready, low, high)
        if bottom < 0 or take_finish[bottom] < moment[end]:
            return removed, first, last, turn, deadline, reason
        removed[bottom] = turn
        set_leaf_value(ready, bottom, NONE)
        search_first, search_end = rank[bottom], rank[count + bottom]
        decrement_range(least, added, search_first, search_end)
        if take_finish[bottom] < limit:
            stretches[split, 2], stretches[split, 3] = take_finish[bottom], turn
        turn += 1


@njit(cache=True, nogil=True)
def _set_pop_deadlines(
    without_deadline: Tree,
    push_start: Moments,
    push_finish: Moments,
    after: int,
    before: int,
    deadlines: Moments,
    causing_steps: NDArray[np.int64],
    deadline: int,
    causing_step: int,
) -> None:
    """Give `deadline` to each missing element whose push overlaps the interval from `after` to `before`.

    An element is missing if it was pushed, but no pop returned it. Its deadline is the moment by which a
    crashed pop must have removed it. An element that already has a deadline keeps it.

    - `push_start` and `push_finish` have the invocation and completion of each missing element's push.
    - `without_deadline` is a segment tree of the missing elements that have no deadline yet. Each element
      that gets one is removed from the tree.
    - `causing_step` is the number of the step of `check_lifo_order` that imposed `deadline`, or -1 if none
      did. It is kept to explain a violation.
    - `deadlines` and `causing_steps` are the outputs. They get `deadline` and `causing_step` at the index of
      each affected element.
    """
    first: int = np.searchsorted(push_finish, after, side="right")  # type: ignore[assignment]
    while True:
        element = range_argmax(without_deadline, first, len(push_start))
        if element < 0 or push_start[element] >= before:
            return
        set_leaf_value(without_deadline, element, NONE)
        deadlines[element], causing_steps[element] = deadline, causing_step
