"""Checks linearizability of a set in linear time: per element, or by whole reads if the set only grows.

Theory
------
*By element.* An add, remove or contains concerns one element, so each element is an independent object
(Herlihy & Wing 1990). If every completed add and remove reports whether it changed the set, the element's
presence alternates between up and down (`_switches`). An add or remove that changed nothing is an observer.

An add or remove that does not report this is *blind*. An element with at most one add and one remove is
decided directly. With the add at x and the remove at y > x, an operation that saw the element needs a moment
between x and y, and one that did not needs a moment outside. So x is placed as late and y as early as the
former allow, and then the latter are checked. Several blind adds of an element that is never removed are
decided in the same way. Other elements with blind operations are left to the search.

*By whole reads.* If nothing is removed, the sets that were read must be totally ordered by inclusion. That
fixes the order: the adds of the smallest read's elements, that read, the adds of the next read's new
elements, and so on. The history is linearizable iff no operation comes after its own completion when each is
placed as early as the starts of all its predecessors allow. Whole reads combined with removes are left to the
search.

*Crashed operations* (exact). A crashed add or remove either changed the set or can be dropped. A crashed add
of an element that was read has no completion to constrain it.

Sources: Abdulla et al. 2025 give a linear algorithm for complete histories whose operations report what they
changed. The rest is justified here.

Complexity: O(n) time and memory for n operations, plus the total size of the whole reads.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.checkers.linearizability.monitors._switches import (
    DOWN,
    SEES_DOWN,
    SEES_UP,
    UP,
    check_bounded_counters,
)
from splitbrain.checkers.linearizability.monitors._values import assign_value_ids
from splitbrain.harness.support.kernels.dispatch import njit

Moments = NDArray[np.int64]
Positions = NDArray[np.int64]

WATCHERS_MAX = 40
"""The maximum number of observers for which a violation is shrunk by dropping them one by one."""
KINDS = ("Added twice", "Removed twice", "Seen, but not there", "Not seen, but there")
"""The name of a violation, indexed by the kind of the stuck operation."""


def check_set(calls: CallColumns) -> Violation | None:
    """Return a violation if a set's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if the history has both
    removes and reads of the whole set.
    """
    reads = np.flatnonzero(calls.mask_operations_by_function("read"))
    if not len(reads):
        return _check_each_element_separately(calls)
    adds = np.flatnonzero(calls.mask_operations_by_function("add"))
    if len(reads) + len(adds) < len(calls) or any(type(returned) is bool for returned in calls.results(adds)):
        raise MonitorCannotDecide("reads of the whole set, and more than adds")
    return _check_whole_set_reads(calls, adds, reads)


# --- By element ----------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _ElementOperations:
    """A set's add, remove and contains operations, as parallel arrays."""

    kind: NDArray[np.int8]
    """UP (added), DOWN (removed), SEES_UP (observed present) or SEES_DOWN (observed absent)."""
    blind: NDArray[np.bool_]
    """Whether an UP or DOWN does not report if it changed the set."""
    element: NDArray[np.int64]
    start: Moments
    finish: Moments

    def select(self, which: NDArray[Any]) -> _ElementOperations:
        return _ElementOperations(*(getattr(self, name)[which] for name in _ElementOperations.__slots__))

    def find_unlinearizable_operation(self, horizon: int) -> tuple[int, NDArray[np.bool_]]:
        """Check the operations on each element of the set separately. Return (operation, undecided).

        `operation` is one that cannot be linearized, or -1 if none was found. `undecided` is a mask of the
        elements that this check cannot decide. `horizon` is the finish time that marks a crashed operation.
        """
        elements = int(self.element.max(initial=-1)) + 1

        def count_per_element(which: NDArray[np.bool_]) -> NDArray[np.int64]:
            return np.bincount(self.element[which], minlength=elements)

        by_hand = count_per_element(self.blind) > 0
        ups, downs = count_per_element(self.kind == UP), count_per_element(self.kind == DOWN)
        text = count_per_element((self.kind == UP) & ~self.blind & (self.finish < horizon))
        alike = (text == 0) & (downs == 0)
        unclear = by_hand & ~alike & ((ups > 1) | (downs > 1))
        switches = np.flatnonzero(~by_hand[self.element])
        mine = self.select(switches)
        stuck = check_bounded_counters(mine.kind, mine.element, mine.start, mine.finish, elements, 1, horizon)
        if stuck >= 0:
            return int(switches[stuck]), unclear
        others = np.flatnonzero((by_hand & ~unclear)[self.element])
        mine = self.select(others)
        stuck = find_unlinearizable_set_operation(
            mine.kind, mine.blind, mine.element, mine.start, mine.finish, elements, horizon
        )
        return int(others[stuck]) if stuck >= 0 else -1, unclear


def _check_each_element_separately(calls: CallColumns) -> Violation | None:
    everything = np.arange(len(calls))
    element = assign_value_ids(calls.arguments(everything))
    adds, contains = calls.mask_operations_by_function("add"), calls.mask_operations_by_function("contains")
    text = np.array([-1 if type(one) is not bool else int(one) for one in calls.results(everything)])
    text[calls.crashed_mask] = -1
    if (text[contains] < 0).any():
        raise ModelFailed("contains gives true or false, and nothing else")
    inside = np.where(contains, text == 1, adds == (text == 0))  # an add that changed nothing saw the element
    watches = contains | (text == 0)
    kind = np.where(watches, np.where(inside, SEES_UP, SEES_DOWN), np.where(adds, UP, DOWN)).astype(np.int8)
    element_operations = _ElementOperations(
        kind, (text < 0) & ~calls.crashed_mask, element, calls.start, calls.finish
    )
    stuck, unclear = element_operations.find_unlinearizable_operation(calls.horizon)
    if stuck >= 0:
        return _build_element_violation(calls, element_operations, stuck)
    if unclear.any():
        order = np.argsort(element, kind="stable")
        parts = np.split(order, np.cumsum(np.bincount(element))[:-1])
        left = [calls.rows[part] for part, open_ in zip(parts, unclear, strict=True) if open_]
        raise MonitorCannotDecide("elements that were blindly added or removed several times", left)
    return None


def _build_element_violation(
    calls: CallColumns, element_operations: _ElementOperations, stuck_operation: int
) -> Violation:
    """Build the violation for the set operation `stuck_operation`, which cannot be linearized.

    The violation shows the operations in `element_operations` that act on the same element. Operations that
    only observed the element are left out if the proof does not need them.
    """
    mine = np.flatnonzero(element_operations.element == element_operations.element[stuck_operation])
    if not element_operations.blind[mine].any():
        mine = mine[element_operations.start[mine] < element_operations.finish[stuck_operation]]
    needed = np.ones(len(mine), np.bool_)
    watching = np.flatnonzero(element_operations.kind[mine] >= SEES_UP)
    for at in watching if len(watching) <= WATCHERS_MAX else ():
        needed[at] = False
        if element_operations.select(mine[needed]).find_unlinearizable_operation(calls.horizon)[0] < 0:
            needed[at] = True
    shown = mine[needed].tolist()
    stuck_operation = max(
        shown, key=lambda at: int(element_operations.finish[at]) % calls.horizon
    )  # the last to complete
    others = [calls.describe_operation(at) for at in shown if at != stuck_operation]
    listed = "; ".join(others[-4:]) or "nothing else happened to it"
    summary = f"{calls.describe_operation(stuck_operation)}, which does not agree with: {listed}."
    return calls.build_violation(
        KINDS[element_operations.kind[stuck_operation]], summary, shown, stuck_operation
    )


@njit(cache=True, nogil=True)
def find_unlinearizable_set_operation(
    kind: NDArray[np.int8],
    blind: NDArray[np.bool_],
    element: NDArray[np.int64],
    start: Moments,
    finish: Moments,
    elements: int,
    horizon: int,
) -> int:
    """Return an add, remove or lookup of a set element that cannot be linearized, or -1 if there is none.

    Operation i acts on `element[i]`, an id below `elements`. `kind[i]` is UP (add), DOWN (remove), SEES_UP
    (found present) or SEES_DOWN (found absent). It lasts from the event `start[i]` to `finish[i]`, which is
    `horizon` if it crashed. `blind` marks the adds and removes that do not report whether they changed the
    set.

    Each element must have at most one add and one remove, or else no removes and only blind adds.
    """
    taken = np.full(elements, -1, np.int64)
    # The first of several blind adds inserts the element, so none of them can finish before that.
    put_start, put_finish = np.full(elements, horizon, np.int64), np.full(elements, horizon, np.int64)
    # The last start and the first finish of the observers that saw the element, and of those that did not.
    last = np.full((2, elements), -1, np.int64)
    first = np.full((2, elements), horizon, np.int64)
    for op in range(len(kind)):
        one = element[op]
        if kind[op] == UP:
            put_start[one] = min(put_start[one], start[op])
            put_finish[one] = min(put_finish[one], finish[op])
        elif kind[op] == DOWN:
            taken[one] = op
        else:
            side = kind[op] - SEES_UP
            last[side, one] = max(last[side, one], start[op])
            first[side, one] = min(first[side, one], finish[op])
    entered, left = np.full(elements, -1, np.int64), np.full(elements, -1, np.int64)
    fits = np.zeros(elements, np.bool_)
    for one in range(elements):
        take = taken[one]
        latest = min(put_finish[one], first[0, one])  # the element was added before this
        # The element was never present: its add crashed, and its remove had no effect.
        if latest == horizon and (take < 0 or blind[take] or finish[take] == horizon):
            fits[one] = True
        elif put_start[one] < horizon:
            lower = max(put_start[one], last[1, one])
            # The element was never removed: its remove crashed, or came before the add.
            if take < 0 or finish[take] == horizon:
                fits[one] = lower < latest
            elif blind[take]:
                fits[one] = max(lower, start[take]) < latest
            if take >= 0 and not fits[one] and put_start[one] < min(latest, finish[take]):
                earliest = max(start[take], last[0, one])  # the element was removed at this moment or later
                if earliest < finish[take]:
                    fits[one] = True
                    entered[one], left[one] = latest - 1, earliest
    for op in range(len(kind)):
        one = element[op]
        if not fits[one]:
            return op
        if kind[op] == SEES_DOWN and start[op] > entered[one] >= 0 and finish[op] - 1 < left[one]:
            return op
    return -1


# --- By whole reads ------------------------------------------------------------------------------------


def _check_whole_set_reads(calls: CallColumns, adds: Positions, reads: Positions) -> Violation | None:
    views: list[list[Any]] = [list(view or ()) for view in calls.results(reads)]
    sizes = np.array([len(view) for view in views], np.int64)
    ids = assign_value_ids(calls.arguments(adds) + [element for view in views for element in view])
    added_elements, returned_elements = ids[: len(adds)], ids[len(adds) :]
    read_of_element = np.repeat(np.arange(len(reads)), sizes)
    element_count = int(ids.max(initial=-1)) + 1
    wrong = _check_unknown_and_duplicate_elements(
        calls, reads, added_elements, returned_elements, read_of_element, element_count
    )
    if wrong is not None:
        return wrong

    # The levels are the sizes that reads have; an element's level is that of the smallest read that shows it.
    steps, size_rank_of_read = np.unique(sizes, return_inverse=True)
    size_rank_of_element = np.full(element_count, len(steps), np.int64)
    np.minimum.at(size_rank_of_element, returned_elements, size_rank_of_read[read_of_element])
    total = np.cumsum(np.bincount(size_rank_of_element, minlength=len(steps)))[: len(steps)]
    if (total != steps).any():
        return _build_incomparable_reads_violation(
            calls,
            reads,
            returned_elements,
            read_of_element,
            size_rank_of_read,
            int(np.argmax(total != steps)),
            size_rank_of_element,
        )

    start, finish = calls.start, calls.finish
    first_add = np.full(element_count, calls.horizon, np.int64)
    np.minimum.at(first_add, added_elements, start[adds])
    # Turns alternate between a level's adds and its reads. Compute the latest start up to each turn.
    turn = np.full(2 * len(steps), -1, np.int64)
    in_some = size_rank_of_element < len(steps)
    np.maximum.at(turn, 2 * size_rank_of_element[in_some], first_add[in_some])
    np.maximum.at(turn, 2 * size_rank_of_read + 1, start[reads])
    moment = np.maximum.accumulate(turn)
    missed = np.flatnonzero(moment[2 * size_rank_of_read] >= finish[reads])
    if len(missed):
        one = int(reads[missed[0]])
        before = 2 * int(size_rank_of_read[missed[0]]) + 1
    else:
        # Each add of an element comes after the reads that do not show it.
        after = np.where(
            size_rank_of_element[added_elements] > 0, moment[2 * size_rank_of_element[added_elements] - 1], -1
        )
        missed = np.flatnonzero(after >= finish[adds])
        if not len(missed):
            return None
        one = int(adds[missed[0]])
        before = 2 * int(size_rank_of_element[added_elements[missed[0]]])
    cause_turn = int(np.flatnonzero(turn[:before] == moment[before - 1])[0])
    cause = int(np.flatnonzero(start == moment[before - 1])[0])
    return _build_order_violation(calls, one, cause, reads[np.argmax(size_rank_of_read == cause_turn // 2)])


def _build_order_violation(calls: CallColumns, earlier: int, later: int, read: int) -> Violation:
    """Build the violation for two set operations whose real-time order contradicts their results.

    Operation `earlier` completed before `later` began, but the results require `later` to come first. If both
    are adds, `read` is the read that proves this.
    """
    text = f"{calls.describe_operation(earlier)}, and afterwards {calls.describe_operation(later)}"
    first_is_add, cause_is_add = calls.mask_operations_by_function("add")[[earlier, later]].tolist()
    if first_is_add and cause_is_add:
        text += f", but {calls.describe_operation(read)}, which has the later element but not the earlier"
        return calls.build_violation("Lost element", f"{text}.", [earlier, later, read], read)
    if first_is_add:
        return calls.build_violation(
            "Lost element", f"{text}, without that element.", [earlier, later], later
        )
    if cause_is_add:
        return calls.build_violation("From the future", f"{text}.", [earlier, later], earlier)
    return calls.build_violation(
        "Lost element", f"{text}, which lacks an element of the earlier read.", [earlier, later], later
    )


def _check_unknown_and_duplicate_elements(
    calls: CallColumns,
    reads: Positions,
    added_elements: NDArray[np.int64],
    returned_elements: NDArray[np.int64],
    read_of_element: NDArray[np.int64],
    element_count: int,
) -> Violation | None:
    """Return a violation if a read of the whole set has an element that was never added, or has one twice.

    Elements are ids below `element_count`, and `added_elements` has those that were added.
    `returned_elements` has the elements of all `reads`, concatenated, and `read_of_element` says which read
    each came from.
    """
    strange = np.flatnonzero(np.bincount(added_elements, minlength=element_count)[returned_elements] == 0)
    if len(strange):
        at = int(reads[read_of_element[strange[0]]])
        element = [one for view in calls.results(reads) for one in view or ()][strange[0]]
        summary = (
            f"{calls.describe_operation(at)}, but no client added {describe.format_value_shortened(element)}."
        )
        return calls.build_violation("From nowhere", summary, [at], at)
    order = np.lexsort((returned_elements, read_of_element))
    twice = np.flatnonzero((np.diff(returned_elements[order]) == 0) & (np.diff(read_of_element[order]) == 0))
    if len(twice):
        at = int(reads[read_of_element[order[twice[0]]]])
        return calls.build_violation(
            "Shown twice", f"{calls.describe_operation(at)}, which has an element twice.", [at], at
        )
    return None


def _build_incomparable_reads_violation(
    calls: CallColumns,
    reads: Positions,
    returned_elements: NDArray[np.int64],
    read_of_element: NDArray[np.int64],
    size_rank_of_read: NDArray[np.int64],
    first_unnested_rank: int,
    size_rank_of_element: NDArray[np.int64],
) -> Violation:
    """Build the violation for two reads of the whole set, each of which has an element that the other lacks.

    - `returned_elements` has the elements of all `reads`, concatenated, and `read_of_element` says which read
      each came from.
    - `size_rank_of_read` ranks the reads by size, from 0 up. Reads of equal size share a rank.
    - `size_rank_of_element` has, for each element, the rank of the smallest read that shows it.
    - `first_unnested_rank` is the lowest rank at which a read lacks an element that another read of the same
      or a lower rank has.
    """
    larger = int(np.argmax(size_rank_of_read == first_unnested_rank))
    mine = returned_elements[read_of_element == larger]
    outside = np.setdiff1d(np.flatnonzero(size_rank_of_element <= first_unnested_rank), mine)
    where = np.flatnonzero(
        np.isin(returned_elements, outside) & (size_rank_of_read[read_of_element] <= first_unnested_rank)
    )
    smaller = int(read_of_element[where[0]])
    one, other = int(reads[smaller]), int(reads[larger])
    summary = (
        f"{calls.describe_operation(one)}, and {calls.describe_operation(other)}: "
        "each has an element that the other lacks."
    )
    return calls.build_violation("Reads disagree", summary, [one, other], other)
