"""The checks that queues, stacks and priority queues share. Each element is put in once and taken out once.

Theory
------
Assume that every element is put in once, so that each take identifies its put. An element is *certainly
inside* from the finish of its put to the start of its take.

*Emptiness.* An operation that found the container empty needs a moment at which no element is certainly
inside. That is also sufficient, for all such operations together. In any linearization of the rest, each
element that is inside at such a moment can have its take moved before the moment, or its put after it,
without reordering the others. This holds for queues, stacks and priority queues alike.

*Crashed puts* (exact). A crashed put whose element is not known to be taken is dropped, together with any
crashed take that may have taken it, because an unobserved element affects no other. If the element was taken,
the put took effect before that take finished, and is treated as finishing there.

*Crashed takes.* An element is *missing* if it was certainly put in and no completed take returned it. Each
crashed take may have taken one missing element, and each container's monitor decides which. For emptiness,
counting suffices: when the container is empty, at least as many crashed takes must have begun as elements are
missing. A crashed take that found nothing, or never happened, is dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers.linearizability.models import ModelFailed, Queue
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.checkers.linearizability.monitors._values import assign_value_ids
from splitbrain.harness.history import FAIL
from splitbrain.harness.support.kernels.timing import read_checker_clock

Moments = NDArray[np.int64]
Positions = NDArray[np.int64]
"""Positions in Calls."""

NEVER = np.iinfo(np.int64).max
"""The `take_finish` of a missing element."""
SMALLEST_SECONDS = 2.0
SHOWN_MAX = 30
"""The maximum number of elements that a message lists."""


@dataclass(frozen=True, slots=True)
class ElementLifetimes:
    """The elements of a queue or a stack, with the times at which each was added (put) and removed (taken).

    Each field is an array with one entry per element, in the order of the puts.
    """

    put: Positions
    take: Positions
    """-1 for a missing element."""
    put_start: Moments
    put_finish: Moments
    take_start: Moments
    """`horizon` for a missing element."""
    take_finish: Moments
    """`NEVER` for a missing element."""

    def __len__(self) -> int:
        return len(self.put)

    @property
    def never_removed_mask(self) -> NDArray[np.bool_]:
        return self.take < 0

    @property
    def certainly_present_mask(self) -> NDArray[np.bool_]:
        """A mask of the elements that were certainly in the container at some time.

        The insertion of such an element finished before its removal began.
        """
        return self.put_finish < self.take_start

    def select(self, which: NDArray[Any]) -> ElementLifetimes:
        return ElementLifetimes(*(getattr(self, name)[which] for name in ElementLifetimes.__slots__))


@dataclass(frozen=True, slots=True)
class ContainerHistory:
    """The history of a queue, stack or priority queue, arranged by element."""

    calls: CallColumns
    elements: ElementLifetimes
    values: list[Any]
    """The value of each element."""
    empty: Positions
    """The operations that found the container empty."""
    crashed: Positions
    """The crashed takes, in invocation order."""
    crashed_start: Moments

    def describe_insertion(self, element: int) -> str:
        return self.calls.describe_operation(int(self.elements.put[element]))

    def describe_removal(self, element: int) -> str:
        return self.calls.describe_operation(int(self.elements.take[element]))

    def format_element(self, element: int) -> str:
        return describe.format_value_shortened(self.values[element])

    def find_insertions_and_removals(self, elements: Iterable[int]) -> list[int]:
        """Return the positions of the operations that added and removed these elements."""
        both = [at for one in elements for at in (self.elements.put[one], self.elements.take[one])]
        return [int(at) for at in both if at >= 0]

    def describe_missing_elements(self, missing: Sequence[int], crashed_removals: Sequence[int]) -> str:
        """Return a phrase that lists the `missing` elements: those inserted, but returned by no removal.

        `crashed_removals` lists the removals of unknown outcome. If there are any, the phrase also says how
        many of the missing elements they may have removed.
        """
        names = ", ".join(self.format_element(element) for element in missing[:SHOWN_MAX])
        more = len(missing) - SHOWN_MAX
        text = f"no client took {names}" + (f" and {more} more" if more > 0 else "")
        if crashed_removals:
            return f"{text}, and takes of unknown outcome explain at most {len(crashed_removals)} of them"
        return f"{text} ({self.describe_insertion(missing[0])})" if len(missing) == 1 else text

    def explain_why_not_empty(
        self, inside: Sequence[int], missing: Sequence[int], crashed_removals: Sequence[int]
    ) -> str:
        """Describe, for a message, why the container cannot have been empty.

        The elements `inside` were certainly in it. The elements `missing` were inserted but never seen to be
        removed, and the removals of unknown outcome, `crashed_removals`, are too few to account for them.
        """
        text = []
        for one in inside[:3]:
            until = "" if self.elements.take[one] < 0 else f", until {self.describe_removal(one)}"
            text.append(f"{self.format_element(one)} was inside ({self.describe_insertion(one)}{until})")
        if len(inside) > 3:
            text.append(f"{len(inside) - 3} more were inside, one after another")
        if missing:
            text.append(self.describe_missing_elements(missing, crashed_removals))
        return "; ".join(text)

    def find_crashed_removals_before(self, moment: int) -> list[int]:
        """Return the positions of the removals, such as dequeues, that crashed and had begun by `moment`."""
        begun = int(np.searchsorted(self.crashed_start, moment, side="right"))
        return [int(at) for at in self.crashed[:begun]]


def check_container_ignoring_order(
    calls: CallColumns,
) -> tuple[ContainerHistory, NDArray[np.bool_]] | Violation:
    """Run the checks that queues, stacks and priority queues share, which ignore the order of the elements.

    Return the first violation. If there is none, return the container and a mask of the moments at which it
    may have been empty. Raises MonitorCannotDecide.
    """
    container = build_container_history(calls)
    if isinstance(container, Violation):
        return container
    may_be_empty = find_possibly_empty_moments(container)
    return check_operations_that_found_empty(container, may_be_empty) or (container, may_be_empty)


def build_container_history(calls: CallColumns) -> ContainerHistory | Violation:
    """Arrange the operations on a queue or stack by element, pairing each removal with its insertion.

    Return a violation instead if an element was returned without being inserted, before it was inserted, or
    too often. Raises MonitorCannotDecide if an element was inserted twice, or if a peek saw an element.
    """
    model = calls.model
    assert isinstance(model, Queue)
    puts = np.flatnonzero(calls.mask_operations_by_function(model.puts))
    takes = calls.mask_operations_by_function(model.takes)
    crashed = np.flatnonzero(takes & calls.crashed_mask)
    others = np.flatnonzero(~calls.mask_operations_by_function(model.puts) & ~calls.crashed_mask)
    arguments, results = calls.arguments(puts), calls.results(others)
    if None in arguments:
        raise ModelFailed(f"{model.puts} null: null is what an empty container gives")
    found = np.array([result is not None for result in results], np.bool_)
    taken = others[found]
    ids = assign_value_ids(arguments + [result for result in results if result is not None])
    count = int(ids.max(initial=-1)) + 1
    put_id, taken_id = ids[: len(puts)], ids[len(puts) :]
    # A peek removes nothing, but must also return an element that was put in.
    wrong = _check_returned_elements_were_inserted(calls, puts, put_id, taken, taken_id, takes[taken])
    if wrong is not None:
        return wrong
    if not takes[taken].all():
        raise MonitorCannotDecide("peeks see elements; only the search knows them")
    if (np.bincount(put_id, minlength=count) > 1).any():
        raise MonitorCannotDecide("an element was put in more than once")

    take_of = np.full(count, -1, np.int64)
    take_of[taken_id] = taken
    take = take_of[put_id]
    put_start, put_finish = calls.start[puts], calls.finish[puts]
    take_start = np.where(take >= 0, calls.start[take], calls.horizon)
    take_finish = np.where(take >= 0, calls.finish[take], NEVER)
    put_finish = np.where(put_finish == calls.horizon, np.minimum(take_finish, calls.horizon), put_finish)
    elements = ElementLifetimes(puts, take, put_start, put_finish, take_start, take_finish)
    matters = (take >= 0) | (put_finish < calls.horizon)
    elements, values = elements.select(matters), list(compress(arguments, matters.tolist()))
    early = np.flatnonzero(elements.take_finish < elements.put_start)
    made = ContainerHistory(calls, elements, values, others[~found], crashed, calls.start[crashed])
    if len(early):
        one = int(early[0])
        return calls.build_violation(
            "From the future",
            f"{made.describe_removal(one)} before it was put in: {made.describe_insertion(one)}.",
            made.find_insertions_and_removals([one]),
            int(elements.take[one]),
        )
    return made


def _check_returned_elements_were_inserted(
    calls: CallColumns,
    insertions: Positions,
    inserted_ids: NDArray[np.int64],
    observers: Positions,
    returned_ids: NDArray[np.int64],
    is_removal: NDArray[np.bool_],
) -> Violation | None:
    """Return a violation if an element was returned but never inserted, or removed more often than inserted.

    `observers` are the operations that returned an element. `inserted_ids` and `returned_ids` have the
    element ids of `insertions` and `observers`. The mask `is_removal` says which of `observers` are removals,
    as opposed to peeks.
    """
    model = calls.model
    assert isinstance(model, Queue)
    count = 1 + max(int(inserted_ids.max(initial=-1)), int(returned_ids.max(initial=-1)))
    supply = np.bincount(inserted_ids, minlength=count)
    phantom = np.flatnonzero(supply[returned_ids] == 0)
    if len(phantom):
        at = int(observers[phantom[0]])
        element = calls.results(np.array([at]))[0]
        why = f"no client put in {describe.format_value_shortened(element)}"
        history = calls.history
        failed = np.flatnonzero(
            (history.operations.outcome == FAIL)
            & (history.operations.key == calls.operations.key[at])
            & np.array([f == model.puts for f in history.fs])[history.operations.f]
        )
        tried = history.arguments(history.operations.take(failed))
        for row, argument in zip(failed.tolist(), tried, strict=True):
            if argument == element:
                why = f"it had been refused: {describe.describe_operation(history, row)}"
        return calls.build_violation("From nowhere", f"{calls.describe_operation(at)}, but {why}.", [at], at)
    demand = np.bincount(returned_ids[is_removal], minlength=count)
    if (demand > supply).any():
        one = int(np.flatnonzero(demand > supply)[0])
        mine = [int(at) for at in observers[is_removal & (returned_ids == one)][: supply[one] + 1]]
        times = "once" if supply[one] == 1 else f"{supply[one]} times"
        text = " and ".join(map(calls.describe_operation, mine))
        summary = f"{text}, but it was put in only {times}."
        return calls.build_violation(
            "Taken twice", summary, [*mine, *insertions[inserted_ids == one]], mine[-1]
        )
    return None


def find_possibly_empty_moments(container: ContainerHistory) -> NDArray[np.bool_]:
    """Return a mask of the moments at which the container may have been empty.

    Moment i is the time between the history's events i and i + 1.
    """
    elements, horizon = container.elements, container.calls.horizon
    inside = elements.select(elements.certainly_present_mask & ~elements.never_removed_mask)
    missing = elements.select(elements.never_removed_mask)

    def count_events_up_to_each_moment(moments: Moments) -> NDArray[np.int64]:
        return np.cumsum(np.bincount(moments, minlength=horizon))

    certain = count_events_up_to_each_moment(inside.put_finish) - count_events_up_to_each_moment(
        inside.take_start
    )
    explained = count_events_up_to_each_moment(missing.put_finish) <= count_events_up_to_each_moment(
        container.crashed_start
    )
    may_be_empty: NDArray[np.bool_] = explained & (certain == 0)
    return may_be_empty


def find_empty_moment_per_operation(
    may_be_empty: NDArray[np.bool_], start: Moments, finish: Moments
) -> Moments:
    """For each operation, find the first moment at which it could have seen the container empty.

    Operation i lasts from the event `start[i]` to the event `finish[i]`. `may_be_empty` is a mask of the
    events after which the container may have been empty. The result is -1 for an operation that has no such
    moment.
    """
    horizon = len(may_be_empty)
    if not len(start):
        return np.empty(0, np.int64)
    moments = np.where(may_be_empty, np.arange(horizon), horizon)
    following = np.minimum.accumulate(moments[::-1])[::-1]
    first = following[start]
    return np.where(first < finish, first, -1)


def check_operations_that_found_empty(
    container: ContainerHistory, may_be_empty: NDArray[np.bool_]
) -> Violation | None:
    """Return a violation if an operation found the container empty when it cannot have been.

    `may_be_empty` is a mask of the moments at which the container may have been empty.
    """
    calls = container.calls
    start, finish = calls.start[container.empty], calls.finish[container.empty]
    wrong = np.flatnonzero(find_empty_moment_per_operation(may_be_empty, start, finish) < 0)
    if not len(wrong):
        return None
    one = int(wrong[np.argmin((finish - start)[wrong])])
    at, begin, end = int(container.empty[one]), int(start[one]), int(finish[one])
    inside, missing, crashed = find_elements_proving_non_empty(
        container, np.arange(len(container.elements)), begin, end
    )
    text = container.explain_why_not_empty(inside, missing, crashed)
    summary = f"{calls.describe_operation(at)}, but it was never empty then: {text}."
    shown = [at, *container.find_insertions_and_removals([*inside, *missing]), *crashed]
    return calls.build_violation("Not empty", summary, shown, at)


def find_elements_proving_non_empty(
    container: ContainerHistory, candidates: NDArray[np.int64], begin: int, end: int
) -> tuple[list[int], list[int], list[int]]:
    """Select a few elements which prove that the container was never empty from the event `begin` to `end`.

    Only the elements listed in `candidates` are considered. Return three lists:

    - elements that were certainly in the container for part of that time;
    - elements that were inserted but never seen to be removed;
    - the removals of unknown outcome, which are too few to account for all elements of the second list.
    """
    elements = container.elements
    certain = candidates[~elements.never_removed_mask[candidates]] if len(container.crashed) else candidates
    chosen, gaps = find_fewest_elements_covering_period(elements.select(certain), begin, end)
    if not gaps:
        return certain[chosen].tolist(), [], []
    crashed = container.find_crashed_removals_before(gaps[-1])
    missing = candidates[elements.never_removed_mask[candidates]]
    missing = missing[np.argsort(elements.put_finish[missing], kind="stable")]
    return certain[chosen].tolist(), missing[: len(crashed) + 1].tolist(), crashed


def find_fewest_elements_covering_period(
    elements: ElementLifetimes, begin: int, end: int
) -> tuple[list[int], list[int]]:
    """Select the fewest elements whose times in the container cover the period from `begin` to `end`.

    Return those elements, and the gaps: the moments at which no element is certainly in the container.
    """
    order = np.argsort(elements.put_finish, kind="stable")
    order = order[elements.certainly_present_mask[order]]
    put_finish, leaves = elements.put_finish[order], elements.take_start[order]
    reach = np.maximum.accumulate(leaves)
    furthest = np.maximum.accumulate(np.where(leaves == reach, np.arange(len(order)), 0))
    chosen: list[int] = []
    gaps: list[int] = []
    moment = begin
    while moment < end:
        known = int(np.searchsorted(put_finish, moment, side="right"))
        if known and reach[known - 1] > moment:
            chosen.append(int(order[furthest[known - 1]]))
            moment = int(reach[known - 1])
        else:
            gaps.append(moment)
            moment += 1
    return chosen, gaps


def shrink_counterexample_elements(
    container: ContainerHistory,
    elements: list[int],
    required_operations: list[int],
    is_non_linearizable: Callable[[CallColumns], bool],
) -> list[int]:
    """Shrink a counterexample by dropping some of its `elements`, and return the elements that remain.

    `is_non_linearizable(calls)` must return True if `calls` is not linearizable. An element is dropped if the
    history is still not linearizable without that element's insertion and removal. The operations in
    `required_operations` are always included. This is sound because dropping an element from a linearizable
    history leaves it linearizable.
    """
    calls = container.calls
    deadline = read_checker_clock() + SMALLEST_SECONDS
    size = len(elements) // 2
    while size:
        at = 0
        while at < len(elements) and read_checker_clock() < deadline:
            fewer = elements[:at] + elements[at + size :]
            rows = calls.rows[sorted({*container.find_insertions_and_removals(fewer), *required_operations})]
            if fewer and is_non_linearizable(CallColumns.from_history(calls.history, calls.model, rows)):
                elements = fewer
            else:
                at += size
        size //= 2
    return elements
