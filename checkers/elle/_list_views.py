"""Translates reads of lists to versions, for the checks of visibility and session guarantees.

The version of a list is the append of its last element.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._guarantees import NOTHING, UNKNOWN, ObservedVersions
from splitbrain.checkers.elle._lists import NOWHERE, ListColumns, VersionOrders, find_last_observed_append
from splitbrain.harness.support.kernels.dispatch import njit


@njit(cache=True, nogil=True)
def find_observed_writers(
    lists: ListColumns,
    orders: VersionOrders,
    external_length: NDArray[np.int64],
    matched_length: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
) -> tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int64]]:
    """For each read of a list, find the transaction that appended the last element that the read saw.

    Return three parallel arrays: the reads, the appending transactions (-1 for an empty list), and the
    numbers of elements seen. A read is left out if the appender is the reader itself, or if none of the
    appends that it saw committed.

    `orders` has the order of each key's elements, and `is_committed` is a mask of the committed transactions.
    `external_length[i]` is the length of read i without the reader's own appends. `matched_length[i]` equals
    `external_length[i]`, or is negative if the read contradicts `orders` or was not compared with it.
    """
    reads = np.empty(len(lists.key), np.int64)
    writers = np.empty(len(lists.key), np.int32)
    length = np.empty(len(lists.key), np.int64)
    row = np.full(len(lists.key), -1, np.int64)
    count = 0
    for i in range(len(lists.key)):
        if matched_length[i] >= 0:
            append = find_last_observed_append(
                lists, orders, external_length, matched_length, is_committed, i
            )
            if (append < 0 and matched_length[i] > 0) or (append >= 0 and lists.of[append] == lists.of[i]):
                continue  # it saw only appends that never happened, or its own
            writers[count] = -1 if append < 0 else lists.of[append]
            length[count] = external_length[i]
        else:
            before = _find_identical_earlier_read(lists, matched_length, i)
            if before < 0 or row[before] < 0:
                continue
            writers[count], length[count] = writers[row[before]], length[row[before]]
        reads[count] = i
        row[i] = count
        count += 1
    return reads[:count], writers[:count], length[:count]


@njit(cache=True, nogil=True)
def _find_identical_earlier_read(lists: ListColumns, matched_length: NDArray[np.int64], read: int) -> int:
    """If `read` only repeats an earlier read of its key in the same transaction, return that earlier read.

    Return -1 if there is none, or if `matched_length[read]` is -1, which marks a read that contradicts its
    key's element order.
    """
    if matched_length[read] == -1 or not lists.reads[read] or not lists.ok[lists.of[read]]:
        return -1
    before = lists.previous[read]
    while before >= 0 and not lists.reads[before]:
        before = lists.previous[before]
    return int(before)


@njit(cache=True, nogil=True)
def find_observed_versions(
    lists: ListColumns,
    orders: VersionOrders,
    external_length: NDArray[np.int64],
    matched_length: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
) -> ObservedVersions:
    """Find which version of its list each read returned, and what the reads prove about the versions' order.

    A version of a list is identified by the append of its last element.

    `matched_length` has each read's length without the reader's own appends, and is negative unless the read
    agrees with the element order in `orders`. `is_committed` is a mask of the committed transactions.
    """
    count = len(lists.key)
    found, left = np.full(count, UNKNOWN, np.int64), np.full(count, UNKNOWN, np.int64)
    for i in range(count):
        if not lists.reads[i] or not lists.ok[lists.of[i]] or matched_length[i] == -1:
            continue
        own, mine, last = -1, 0, UNKNOWN
        before = lists.previous[i]
        j = before
        while j >= 0:
            at = lists.high[i] - 1 - mine
            if not lists.reads[j]:
                own = j if own < 0 else own
                if at >= lists.low[i] and lists.elements[at] == lists.value[j]:
                    mine += 1
            j = lists.previous[j]
        if matched_length[i] >= 0:  # otherwise it only repeats the previous read
            last = _find_last_append_of_prefix(lists, orders, i, matched_length[i])
            others = matched_length[i]
            while others > 0 and _is_own_append(lists, orders, i, others - 1):
                others -= 1  # it read its own later append
            found[i] = _find_last_append_of_prefix(lists, orders, i, others)
        while before >= 0 and not lists.reads[before]:
            before = lists.previous[before]
        left[i] = own if mine else last if matched_length[i] >= 0 else left[before]
    older, newer = np.empty(count, np.int64), np.empty(count, np.int64)
    used = 0
    known = np.full(len(orders.longest), -1, np.int64)  # per key, the last append whose position is certain
    for k in range(len(known)):
        one = -1
        for at in range(orders.first[k], orders.first[k + 1]):
            append = orders.order[at]
            if append == NOWHERE:
                continue
            if one >= 0:
                older[used], newer[used] = one, append
                used += 1
            one = append
            if at < orders.first[k] + orders.certain[k]:
                known[k] = one
    for i in range(count):
        tail = not lists.reads[i] and orders.position[i] < 0 and is_committed[lists.of[i]]
        if tail and known[lists.key[i]] >= 0:
            older[used], newer[used] = known[lists.key[i]], i
            used += 1
    rank = np.where(orders.position < 0, count, orders.position)
    return ObservedVersions(found, left, older[:used], newer[:used], rank)


@njit(cache=True, nogil=True)
def _find_last_append_of_prefix(lists: ListColumns, orders: VersionOrders, read: int, length: int) -> int:
    """Return the append that added element number `length`, counting from 1, to the list of `read`.

    Return NOTHING if `length` is 0, and UNKNOWN if no transaction appended that element.
    """
    if length == 0:
        return NOTHING
    append = orders.order[orders.first[lists.key[read]] + length - 1]
    return UNKNOWN if append == NOWHERE else int(append)


@njit(cache=True, nogil=True)
def _is_own_append(lists: ListColumns, orders: VersionOrders, read: int, position: int) -> bool:
    """Return whether the transaction that made `read` itself appended the list's element at `position`."""
    append = orders.order[orders.first[lists.key[read]] + position]
    return bool(append != NOWHERE and lists.of[append] == lists.of[read])
