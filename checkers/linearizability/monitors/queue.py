"""Checks linearizability of a FIFO queue or an unordered queue, in linear time.

Source: T. Henzinger, A. Sezgin, V. Vafeiadis, "Aspect-Oriented Linearizability Proofs", CONCUR 2013 (the four
violations of a queue with unique elements); Lee & Mathur 2025 for a log-linear algorithm. The treatment of
crashed dequeues is justified here. `_containers` has the rest.

Theory
------
With unique elements and no crashes, a history is linearizable iff:

- every dequeued element was enqueued, not after its dequeue, and is dequeued only once;
- every empty dequeue has a moment at which no element is certainly inside;
- no element *overtakes* another. b overtakes a if a's enqueue finished before b's began, and b's dequeue
  finished before a's began or a was never dequeued.

*Crashed dequeues* (exact). A missing element a needs a crashed dequeue that began before any element enqueued
after a was dequeued, and before the queue was found empty after a's enqueue. Each such event constrains all
missing elements whose enqueues finished before some moment, which is a prefix in the order of those finishes.
So the i-th missing element can be assigned the i-th crashed dequeue, and each event can be checked alone:
enough crashed dequeues must have begun before it ends.

An unordered queue (Knossos's unordered-queue) is checked in the same way, without the rule on overtaking.

Complexity: O(n) time and memory for n operations, using one hash table.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.models import UnorderedQueue
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, Violation
from splitbrain.checkers.linearizability.monitors._containers import (
    ContainerHistory,
    Moments,
    build_container_history,
    check_operations_that_found_empty,
    find_possibly_empty_moments,
)
from splitbrain.harness.support.kernels.dispatch import njit


def check_queue(calls: CallColumns) -> Violation | None:
    """Return a violation if a queue's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if an element was enqueued
    twice.
    """
    container = build_container_history(calls)
    if isinstance(container, Violation):
        return container
    wrong = None if isinstance(calls.model, UnorderedQueue) else _check_fifo_order(container)
    return wrong or check_operations_that_found_empty(container, find_possibly_empty_moments(container))


def _check_fifo_order(container: ContainerHistory) -> Violation | None:
    elements = container.elements
    takers = np.searchsorted(container.crashed_start, elements.take_finish)
    first, second = find_overtaken_element(
        elements.put_start, elements.put_finish, elements.take_start, elements.take_finish,
        elements.never_removed_mask, takers, container.calls.horizon,
    )  # fmt: skip
    if second < 0:
        return None
    if first >= 0:
        summary = (
            f"{container.describe_removal(second)} before {container.describe_removal(first)}, "
            f"but {container.format_element(first)} was enqueued first: "
            f"{container.describe_insertion(first)}, and afterwards {container.describe_insertion(second)}."
        )
        shown = container.find_insertions_and_removals([first, second])
        return container.calls.build_violation("Out of order", summary, shown, int(elements.take[second]))
    earlier = np.flatnonzero(elements.never_removed_mask & (elements.put_finish < elements.put_start[second]))
    earlier = earlier[np.argsort(elements.put_finish[earlier])][: takers[second] + 1].tolist()
    crashed = container.find_crashed_removals_before(int(elements.take_finish[second]))
    summary = (
        f"{container.describe_removal(second)}, but {container.describe_missing_elements(earlier, crashed)}. "
        "Each was enqueued before "
        f"{container.format_element(second)}: {container.describe_insertion(second)}."
    )
    shown = [*container.find_insertions_and_removals([*earlier, second]), *crashed]
    return container.calls.build_violation("Lost element", summary, shown, int(elements.take[second]))


@njit(cache=True, nogil=True)
def find_overtaken_element(
    put_start: Moments,
    put_finish: Moments,
    take_start: Moments,
    take_finish: Moments,
    missing: NDArray[np.bool_],
    takers: NDArray[np.int64],
    horizon: int,
) -> tuple[int, int]:
    """Find a violation of FIFO order: elements (a, b) where a was enqueued first, but b was dequeued first.

    Return (-1, -1) if there is none. Return (-1, b) if elements ahead of b were never dequeued, and crashed
    dequeues cannot account for all of them.

    The first four arrays have the events at which each element's enqueue (put) and dequeue (take) start and
    finish. `missing` is a mask of the elements that no dequeue returned. `takers[b]` is the number of crashed
    dequeues that began before b's dequeue finished. `horizon` is the number of events.
    """
    finishing = np.full(horizon, -1, np.int64)
    for element in range(len(put_start)):
        finishing[put_finish[element]] = element
    latest = -1
    waiting = moment = 0
    for element in range(len(put_start)):
        while moment < put_start[element]:
            earlier = finishing[moment]
            if earlier >= 0 and missing[earlier]:
                waiting += 1
            elif earlier >= 0 and (latest < 0 or take_start[earlier] > take_start[latest]):
                latest = earlier
            moment += 1
        if missing[element]:
            continue
        if waiting > takers[element]:
            return -1, element
        if latest >= 0 and take_start[latest] > take_finish[element]:
            return latest, element
    return -1, -1
