"""A hash table from (key, value) to the micro-operation that wrote the value."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.hashing import hash_to_slot
from splitbrain.harness.support.kernels.dispatch import njit


@njit(cache=True, nogil=True)
def build_write_table(
    key: NDArray[np.int64],
    value: NDArray[np.int64],
    possibly_applied_writes: NDArray[np.int64],
    failed_writes: NDArray[np.int64],
) -> tuple[NDArray[np.int32], int, int]:
    """Build a hash table that maps each (key, value) to the micro-operation that wrote it.

    `key` and `value` have an entry per micro-operation. `possibly_applied_writes` lists the writes that may
    have taken effect, and `failed_writes` those that did not. A failed write may have been retried, so it is
    entered only if no other write has its key and value.

    Return (table, first, second). `first` and `second` are two writes in `possibly_applied_writes` with the
    same key and value, or both -1 if there is no such duplicate.
    """
    capacity = 16
    while capacity < 2 * (len(possibly_applied_writes) + len(failed_writes)):
        capacity *= 2
    write_table = np.full(capacity, -1, np.int32)
    first = second = -1
    for n in range(len(possibly_applied_writes) + len(failed_writes)):
        certain = n < len(possibly_applied_writes)
        i = possibly_applied_writes[n] if certain else failed_writes[n - len(possibly_applied_writes)]
        slot = hash_to_slot(value[i], key[i], capacity - 1)
        while write_table[slot] >= 0:
            other = write_table[slot]
            if value[other] == value[i] and key[other] == key[i]:
                if certain and second < 0:
                    first, second = other, i
                break
            slot = (slot + 1) & (capacity - 1)
        if write_table[slot] < 0:
            write_table[slot] = i
    return write_table, first, second


@njit(cache=True, nogil=True)
def find_writer(
    write_table: NDArray[np.int32],
    key: NDArray[np.int64],
    value: NDArray[np.int64],
    wanted_key: int,
    wanted_value: int,
) -> int:
    """Return the micro-operation that wrote `wanted_value` to `wanted_key`, or -1 if none did.

    `write_table` is the hash table that `build_write_table` built from the arrays `key` and `value`.
    """
    slot = hash_to_slot(wanted_value, wanted_key, len(write_table) - 1)
    while write_table[slot] >= 0:
        other = write_table[slot]
        if value[other] == wanted_value and key[other] == wanted_key:
            return int(other)
        slot = (slot + 1) & (len(write_table) - 1)
    return -1


@njit(cache=True, nogil=True)
def link_same_key_micro_operations(
    transaction_offsets: NDArray[np.int64],
    key: NDArray[np.int64],
    is_write: NDArray[np.bool_],
    key_count: int,
) -> tuple[NDArray[np.int32], NDArray[np.int32]]:
    """For each read or write, find the previous access and the next write of its key in its transaction.

    Transaction t has the micro-operations `transaction_offsets[t]:transaction_offsets[t + 1]`. `key` has the
    key of each, from 0 to `key_count - 1`, and `is_write` is a mask of the writes. Return the arrays
    (previous access, next write), with -1 where there is none.
    """
    count = len(key)
    previous = np.full(count, -1, np.int32)
    overwritten = np.full(count, -1, np.int32)
    last = np.full(key_count, -1, np.int32)
    for t in range(len(transaction_offsets) - 1):
        low, high = transaction_offsets[t], transaction_offsets[t + 1]
        for i in range(low, high):
            previous[i] = last[key[i]]
            last[key[i]] = i
        for i in range(low, high):
            last[key[i]] = -1
        for i in range(high - 1, low - 1, -1):
            overwritten[i] = last[key[i]]
            if is_write[i]:
                last[key[i]] = i
        for i in range(low, high):
            last[key[i]] = -1
    return previous, overwritten
