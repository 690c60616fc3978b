"""A hash table from (key, value) to the micro-operation that wrote the value."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.kernels.cache import njit


@njit(cache=True, nogil=True)
def _compute_hash_slot(key: int, value: int, mask: int) -> int:
    mixed = np.uint64(value) * np.uint64(0x9E3779B97F4A7C15) + np.uint64(key)
    mixed = (mixed ^ (mixed >> np.uint64(29))) * np.uint64(0xBF58476D1CE4E5B9)
    return int(np.int64((mixed ^ (mixed >> np.uint64(32))) & np.uint64(mask)))


@njit(cache=True, nogil=True)
def build_write_table(
    key: NDArray[np.int64], value: NDArray[np.int64], happened: NDArray[np.int64], failed: NDArray[np.int64]
) -> tuple[NDArray[np.int32], int, int]:
    """Build a hash table that maps each (key, value) to the micro-operation that wrote it.

    `key` and `value` have an entry per micro-operation. `happened` lists the writes that may have taken
    effect, and `failed` those that did not. A failed write may have been retried, so it is entered only if no
    other write has its key and value.

    Return (table, first, second). `first` and `second` are two writes in `happened` with the same key and
    value, or both -1 if there is no such duplicate.
    """
    capacity = 16
    while capacity < 2 * (len(happened) + len(failed)):
        capacity *= 2
    slots = np.full(capacity, -1, np.int32)
    first = second = -1
    for n in range(len(happened) + len(failed)):
        certain = n < len(happened)
        i = happened[n] if certain else failed[n - len(happened)]
        slot = _compute_hash_slot(key[i], value[i], capacity - 1)
        while slots[slot] >= 0:
            other = slots[slot]
            if value[other] == value[i] and key[other] == key[i]:
                if certain and second < 0:
                    first, second = other, i
                break
            slot = (slot + 1) & (capacity - 1)
        if slots[slot] < 0:
            slots[slot] = i
    return slots, first, second


@njit(cache=True, nogil=True)
def find_writer(
    slots: NDArray[np.int32], key: NDArray[np.int64], value: NDArray[np.int64], of_key: int, of_value: int
) -> int:
    """Return the micro-operation that wrote the value `of_value` to the key `of_key`, or -1 if none did.

    `slots` is the hash table that `build_write_table` built from the arrays `key` and `value`.
    """
    slot = _compute_hash_slot(of_key, of_value, len(slots) - 1)
    while slots[slot] >= 0:
        other = slots[slot]
        if value[other] == of_value and key[other] == of_key:
            return int(other)
        slot = (slot + 1) & (len(slots) - 1)
    return -1


@njit(cache=True, nogil=True)
def link_same_key_micro_operations(
    begin: NDArray[np.int64], key: NDArray[np.int64], writes: NDArray[np.bool_], keys: int
) -> tuple[NDArray[np.int32], NDArray[np.int32]]:
    """For each read or write, find the previous access and the next write of its key in its transaction.

    Transaction t has the micro-operations `begin[t]:begin[t + 1]`. `key` has the key of each, from 0 to
    `keys - 1`, and `writes` is a mask of the writes. Return the arrays (previous access, next write), with -1
    where there is none.
    """
    count = len(key)
    previous = np.full(count, -1, np.int32)
    overwritten = np.full(count, -1, np.int32)
    last = np.full(keys, -1, np.int32)
    for t in range(len(begin) - 1):
        low, high = begin[t], begin[t + 1]
        for i in range(low, high):
            previous[i] = last[key[i]]
            last[key[i]] = i
        for i in range(low, high):
            last[key[i]] = -1
        for i in range(high - 1, low - 1, -1):
            overwritten[i] = last[key[i]]
            if writes[i]:
                last[key[i]] = i
        for i in range(low, high):
            last[key[i]] = -1
    return previous, overwritten
