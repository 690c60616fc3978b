"""Prepares a problem for the search: simplifies it without changing the verdict, and lays it out in arrays.

Simplifications for registers
-----------------------------
1. A crashed operation whose new value is never observed is dropped. This does not apply if failed
   compare-and-sets count, because they observe that the old value is gone.
2. The write of a value that is written once completes no later than its first observer. If that write
   crashed, it took effect.
3. All values that are never observed are merged into one.
4. `_configurations` describes the constraints on a value that is written once.

Complexity: O(n).
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.hashing import hash_to_slot
from splitbrain.checkers.linearizability._configurations import (
    BEGIN,
    BITS,
    CAS,
    CLASS,
    CRASHED_FIELDS,
    FAILED_CAS,
    FIRST,
    KIND,
    LAST_BEGIN,
    LAST_USE,
    OBSERVED,
    OP_FIELDS,
    RANK,
    READ,
    SHIFT,
    SIZE,
    SLOT,
    SUCCESSOR,
    TABLE,
    TABLE_READ_ONLY,
    VALUE_FIELDS,
    WORD,
    WRITE,
    WRITTEN,
    Ints,
    Shorts,
)
from splitbrain.harness.support.kernels.dispatch import njit


@njit(cache=True, nogil=True)
def simplify_register_operations(
    kind: NDArray[np.int8],
    observed: Ints,
    written: Ints,
    start: Ints,
    finish: Ints,
    horizon: int,
    initial: int,
    value_count: int,
) -> tuple[NDArray[np.bool_], Ints, Ints, Ints, NDArray[np.bool_]]:
    """Simplify a register's operations to speed up the search, without changing the verdict.

    The arguments up to `initial` are the fields of `_search.SearchProblem`, and `value_count` is the number
    of value ids. Crashed writes that were never observed are dropped, a write of a unique value is shortened
    to finish with its first observer, and all unobserved values are merged. Return five arrays:

    - for each operation, whether it is kept;
    - for each operation, the value that it writes. All unobserved values get the id `value_count`;
    - for each operation, its new finish time;
    - for each operation, how many others with the same finish time must follow it;
    - for each value, whether it is written only once. The initial value counts as written.
    """
    count = len(kind)
    keep = np.zeros(count, np.bool_)
    is_value_observed = np.zeros(value_count + 1, np.bool_)
    counts_failed = False
    for i in range(count):
        if finish[i] < horizon:
            keep[i] = True
            if kind[i] != WRITE:
                is_value_observed[observed[i]] = True
            counts_failed = counts_failed or kind[i] == FAILED_CAS
    _keep_observed_crashed_writes(
        kind, observed, written, finish, horizon, counts_failed, keep, is_value_observed
    )

    writers = np.zeros(value_count + 1, np.int64)
    writers[initial] = 1
    writer = np.full(value_count + 1, -1, np.int64)
    for i in range(count):
        if keep[i] and written[i] >= 0:
            writers[written[i]] += 1
            writer[written[i]] = i
    is_written_once = writers == 1
    for value in range(value_count + 1):
        if not is_written_once[value]:
            writer[value] = -1
    ends, after = _tighten_write_finish_times(kind, observed, written, start, finish, keep, writer, horizon)

    new = np.full(count, -1, np.int64)
    for i in range(count):
        if keep[i] and written[i] >= 0:
            new[i] = written[i] if is_value_observed[written[i]] else value_count
    return keep, new, ends, after, is_written_once


@njit(cache=True, nogil=True)
def _keep_observed_crashed_writes(
    kind: NDArray[np.int8],
    observed: Ints,
    written: Ints,
    finish: Ints,
    horizon: int,
    keep_all: bool,
    keep: NDArray[np.bool_],
    is_value_observed: NDArray[np.bool_],
) -> None:
    """Mark in the mask `keep` each crashed write or cas whose new value was observed by another operation.

    The arguments up to `horizon` are the fields of `_search.SearchProblem`. `is_value_observed` is a mask of
    the observed values. When a crashed cas is marked, its expected value counts as observed too, and is added
    to `is_value_observed`. With `keep_all`, every crashed write and cas is marked.
    """
    latest = np.full(
        len(is_value_observed), -1, np.int64
    )  # per value, the head of a list of its crashed writers
    older = np.full(len(kind), -1, np.int64)
    for i in range(len(kind)):
        if finish[i] >= horizon and written[i] >= 0:
            older[i] = latest[written[i]]
            latest[written[i]] = i
    queue = np.empty(len(is_value_observed), np.int64)
    queued = 0
    for value in range(len(is_value_observed)):
        if is_value_observed[value] or (keep_all and latest[value] >= 0):
            queue[queued] = value
            queued += 1
    seen = is_value_observed.copy()
    for place in range(queued):
        seen[queue[place]] = True
    at = 0
    while at < queued:
        i = latest[queue[at]]
        at += 1
        while i >= 0:
            keep[i] = True
            if kind[i] == CAS:
                is_value_observed[observed[i]] = True
                if not seen[observed[i]]:
                    seen[observed[i]] = True
                    queue[queued] = observed[i]
                    queued += 1
            i = older[i]


@njit(cache=True, nogil=True)
def _tighten_write_finish_times(
    kind: NDArray[np.int8],
    observed: Ints,
    written: Ints,
    start: Ints,
    finish: Ints,
    keep: NDArray[np.bool_],
    unique_writer: Ints,
    horizon: int,
) -> tuple[Ints, Ints]:
    """Shorten each write of a unique value, to finish no later than the first operation that saw the value.

    The write must have taken effect by then. `unique_writer[v]` is the only operation that writes the value
    v, or -1. Only the operations in the mask `keep` count. The other arguments are the fields of
    `_search.SearchProblem`.

    Return two arrays with an entry per operation: its new finish time, and how many operations with the same
    finish time must follow it.
    """
    ends = finish.copy()
    after = np.zeros(len(kind), np.int64)
    first = np.full(len(unique_writer), -1, np.int64)  # per value, the observer that finishes first
    for i in range(len(kind)):
        if keep[i] and finish[i] < horizon and kind[i] in (READ, CAS):
            value = observed[i]
            if first[value] < 0 or ends[i] < ends[first[value]]:
                first[value] = i
    for i in range(len(kind)):
        j = i
        while keep[j] and written[j] >= 0 and unique_writer[written[j]] == j and first[written[j]] >= 0:
            observer = first[written[j]]
            if ends[observer] >= ends[j] or ends[observer] < start[j]:
                break  # it already finishes first, or was observed before it began, which the search reports
            ends[j], after[j] = ends[observer], after[observer] + 1
            if kind[j] != CAS:
                break
            value = observed[j]
            if first[value] < 0 or ends[j] < ends[first[value]]:
                first[value] = j
            if unique_writer[value] < 0:
                break
            j = unique_writer[value]
    return ends, after


# --- The plan ------------------------------------------------------------------------------------------


class SearchArrays(NamedTuple):
    """A simplified search problem, as the arrays that the compiled search in `_configurations` reads."""

    position: Ints
    """The position in the problem of each row of `ops`. The fields `completion_order` to `invoked_counts`
    refer to these rows."""
    ops: Shorts
    completion_order: Shorts
    invocation_order: Shorts
    """The rows of `ops` in invocation order."""
    invoked_counts: Shorts
    """For each frontier, the number of operations in `invocation_order` that have begun."""
    crashed_groups: Shorts
    crashed_starts: Shorts
    crashed_writers: Shorts
    """The classes of crashed operations that write the value v are crashed_writers[crashed_writer_offsets[v]
    : crashed_writer_offsets[v+1]]."""
    crashed_writer_offsets: Shorts
    value_constraints: Shorts
    guard_masks: NDArray[np.uint64]
    slots: int
    classes: int


@njit(cache=True, nogil=True)
def build_search_arrays(
    kind: NDArray[np.int8],
    observed: Ints,
    written: Ints,
    start: Ints,
    finish: Ints,
    horizon: int,
    initial: int,
    value_count: int,
) -> SearchArrays:
    """Simplify a search problem, and convert it to the arrays that the compiled search reads.

    Every argument except `value_count` is the field of that name in `_search.SearchProblem`. `value_count` is
    one more than the largest id in `observed`, `written` and `initial`. An id stands for a value in the
    register model, and for a distinct operation in any other model.
    """
    count = len(kind)
    register = count == 0 or kind[0] < TABLE
    is_written_once = np.zeros(0, np.bool_)
    after = np.zeros(count, np.int64)
    classes, class_count = observed, value_count
    if register:
        keep, written, finish, after, is_written_once = simplify_register_operations(
            kind, observed, written, start, finish, horizon, initial, value_count
        )
        classes, class_count = _assign_ids_to_distinct_operations(kind, observed, written)
        value_count += 1
    else:
        keep = (kind != TABLE_READ_ONLY) | (finish < horizon)
        value_count = 0
    position = np.flatnonzero(keep & (finish < horizon))
    # A write that now finishes together with its observer sorts before it.
    completion_order = np.argsort(finish[position] * (after.max() + 1 if count else 1) - after[position])
    ends = finish[position][completion_order]
    ops = np.empty((len(position), OP_FIELDS), np.int32)
    for place in range(len(completion_order)):
        ops[completion_order[place], RANK] = place
    begin = np.searchsorted(ends, start[position])
    for i in range(len(position)):
        at = position[i]
        ops[i, KIND], ops[i, OBSERVED], ops[i, WRITTEN] = kind[at], observed[at], written[at]
        ops[i, CLASS], ops[i, BEGIN] = classes[at], begin[i]
    slots = _assign_operation_slots(ops, completion_order)
    value_constraints = np.full((value_count, VALUE_FIELDS), -1, np.int32)
    lost = np.flatnonzero(keep & (finish >= horizon))
    begin_lost = np.searchsorted(ends, start[lost])
    lost, begin_lost = lost[begin_lost < len(position)], begin_lost[begin_lost < len(position)]
    by_class = np.argsort(classes[lost], kind="mergesort")
    lost, begin_lost = lost[by_class], begin_lost[by_class]
    crashed_groups = np.empty((len(lost), CRASHED_FIELDS), np.int32)
    used = 0
    for i in range(len(lost)):
        at = lost[i]
        if i == 0 or classes[at] != classes[lost[i - 1]]:
            crashed_groups[used, KIND], crashed_groups[used, OBSERVED], crashed_groups[used, WRITTEN] = (
                kind[at],
                observed[at],
                written[at],
            )
            crashed_groups[used, CLASS], crashed_groups[used, FIRST], crashed_groups[used, SIZE] = (
                classes[at],
                i,
                0,
            )
            used += 1
        crashed_groups[used - 1, SIZE] += 1
    crashed_groups = crashed_groups[:used].copy()
    if register:
        _index_observers_of_unique_values(ops, is_written_once, value_constraints)
        _compute_last_observable_time_of_writes(ops, crashed_groups, value_count)
    crashed_writers = np.argsort(crashed_groups[:, WRITTEN], kind="mergesort")
    return SearchArrays(
        position,
        ops,
        completion_order.astype(np.int32),
        np.arange(len(position)).astype(np.int32),
        np.searchsorted(begin, np.arange(len(position)), side="right").astype(np.int32),
        crashed_groups,
        begin_lost.astype(np.int32),
        crashed_writers.astype(np.int32),
        np.searchsorted(crashed_groups[crashed_writers, WRITTEN], np.arange(value_count + 1)).astype(
            np.int32
        ),
        value_constraints,
        _pack_crashed_operation_counters(crashed_groups),
        slots,
        class_count,
    )


@njit(cache=True, nogil=True)
def _index_observers_of_unique_values(
    ops: Shorts, is_written_once: NDArray[np.bool_], value_constraints: Shorts
) -> None:
    """For each register value that is written only once, record which operations observe it.

    `is_written_once` is a mask of those values, and `ops` has the operations. `value_constraints` has a row
    for each value. Its column LAST_BEGIN gets the time at which the value's last observer begins. Its column
    SUCCESSOR gets the cas that replaces the value, if there is one.
    """
    for i in range(len(ops)):
        kind, value = ops[i, KIND], ops[i, OBSERVED]
        if kind in (READ, CAS) and is_written_once[value]:
            value_constraints[value, LAST_BEGIN] = max(value_constraints[value, LAST_BEGIN], ops[i, BEGIN])
            if kind == CAS:
                value_constraints[value, SUCCESSOR] = i


@njit(cache=True, nogil=True)
def _compute_last_observable_time_of_writes(ops: Shorts, crashed_groups: Shorts, value_count: int) -> None:
    """Compute for each write in `ops` the last moment at which any operation can observe its value.

    The result goes into the column LAST_USE of `ops`. For example, if write B begins after write A has
    completed, then no operation that begins after B has completed can observe A.

    `crashed_groups` has the crashed operations, and `value_count` is the number of value ids.
    """
    count = len(ops)
    # per frontier, the first completion of the writes that begin there or later
    over = np.full(count + 2, count, np.int64)
    for i in range(count):
        if ops[i, WRITTEN] >= 0:
            over[ops[i, BEGIN]] = min(over[ops[i, BEGIN]], ops[i, RANK])
    for frontier in range(count, -1, -1):
        over[frontier] = min(over[frontier], over[frontier + 1])
    expected = np.zeros(value_count, np.bool_)  # whether a crashed cas expects the value
    for i in range(len(crashed_groups)):
        if crashed_groups[i, KIND] == CAS:
            expected[crashed_groups[i, OBSERVED]] = True
    # Sort the observers by value and then by invocation, and compute the latest completion up to each. Failed
    # compare-and-sets, which can observe any write, follow the last value.
    key = np.full(count, value_count + 1, np.int64)
    for i in range(count):
        if ops[i, KIND] in (READ, CAS):
            key[i] = ops[i, OBSERVED]
        elif ops[i, KIND] == FAILED_CAS:
            key[i] = value_count
    order = np.argsort(key, kind="mergesort")
    first = np.searchsorted(key[order], np.arange(value_count + 2))
    last = np.empty(count, np.int64)
    for place in range(count):
        i = order[place]
        last[place] = ops[i, RANK]
        if place and key[order[place - 1]] == key[i]:
            last[place] = max(last[place], last[place - 1])
    for i in range(count):
        if ops[i, KIND] != WRITE:
            continue
        until, value = over[ops[i, RANK] + 1], np.int64(ops[i, WRITTEN])
        ops[i, LAST_USE] = until if expected[value] else -1
        for observers in (value, value_count):
            low, high = first[observers], first[observers + 1]
            while low < high:  # the first that begins later
                middle = (low + high) // 2
                if ops[order[middle], BEGIN] <= until:
                    low = middle + 1
                else:
                    high = middle
            if low > first[observers]:
                ops[i, LAST_USE] = max(ops[i, LAST_USE], last[low - 1])


@njit(cache=True, nogil=True)
def _assign_operation_slots(ops: Shorts, completion_order: Ints) -> int:
    """Give each operation in `ops` a bit position (slot) that no concurrent operation has.

    The slots go into the column SLOT. `completion_order` lists the operations in completion order. Return the
    number of slots used.
    """
    free = np.empty(len(ops), np.int32)
    freed = used = passed = 0
    for i in range(len(ops)):
        while passed < ops[i, BEGIN]:
            free[freed] = ops[completion_order[passed], SLOT]
            freed += 1
            passed += 1
        if freed:
            freed -= 1
            ops[i, SLOT] = free[freed]
        else:
            ops[i, SLOT] = used
            used += 1
    return used


@njit(cache=True, nogil=True)
def _pack_crashed_operation_counters(crashed_groups: Shorts) -> NDArray[np.uint64]:
    """Lay out the bit fields in which a search state counts the crashed operations that it has linearized.

    Each row of `crashed_groups` is a group of identical crashed operations, and gets one counter. The
    counter's place in the state's 64-bit words is stored in the row's columns WORD, SHIFT and BITS. Each
    counter has a spare guard bit on top, so that one subtraction compares all counters of a word. Return the
    mask of guard bits for each word.
    """
    guards = np.zeros(len(crashed_groups), np.uint64)
    word, used = -1, 64
    for i in range(len(crashed_groups)):
        bits = 1
        while crashed_groups[i, SIZE] >> bits:
            bits += 1
        if used + bits + 1 > 64:
            word, used = word + 1, 0
        crashed_groups[i, WORD], crashed_groups[i, SHIFT], crashed_groups[i, BITS] = word, used, bits
        used += bits + 1
        guards[word] |= np.uint64(1) << np.uint64(used - 1)
    return guards[: word + 1].copy()


@njit(cache=True, nogil=True)
def _assign_ids_to_distinct_operations(
    kind: NDArray[np.int8], observed: Ints, written: Ints
) -> tuple[Ints, int]:
    """Give each operation an id, from 0 up, so that operations with the same kind and values share an id.

    Return the ids, and the number of distinct ids.
    """
    capacity = 16
    while capacity < 2 * len(kind):
        capacity *= 2
    slots = np.full(capacity, -1, np.int64)  # the first of a class
    classes = np.empty(len(kind), np.int64)
    count = 0
    for i in range(len(kind)):
        place = hash_to_slot(observed[i], 8 * np.int64(written[i]) + kind[i], capacity - 1)
        while slots[place] >= 0:
            other = slots[place]
            if kind[other] == kind[i] and observed[other] == observed[i] and written[other] == written[i]:
                break
            place = (place + 1) & (capacity - 1)
        if slots[place] < 0:
            slots[place] = i
            classes[i] = count
            count += 1
        else:
            classes[i] = classes[slots[place]]
    return classes, count
