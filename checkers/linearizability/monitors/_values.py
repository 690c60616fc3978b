"""Maps values to small integer ids. Values with equal JSON get the same id."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.hashing import hash_to_slot
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.support.kernels.dispatch import njit


def assign_value_ids(values: list[Any]) -> NDArray[np.int64]:
    """Return a dense id for each value, numbered in order of first appearance."""
    if set(map(type, values)) == {int}:
        try:
            return _assign_dense_ids(np.fromiter(values, np.int64, len(values)))
        except OverflowError:
            pass  # a value exceeds 64 bits: use the general path
    known: dict[Any, int] = {}
    ids = [known.setdefault(make_hashable(value), len(known)) for value in values]
    return np.array(ids, np.int64)


@njit(cache=True, nogil=True)
def _assign_dense_ids(values: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return a dense id for each integer, using an open-addressing hash table."""
    capacity = 16
    while capacity < 2 * len(values):
        capacity *= 2
    slots = np.full(capacity, -1, np.int64)  # an id
    met = np.empty(len(values), np.int64)  # an id's value
    ids = np.empty(len(values), np.int64)
    count = 0
    for at in range(len(values)):
        slot = hash_to_slot(values[at], 0, capacity - 1)
        while slots[slot] >= 0 and met[slots[slot]] != values[at]:
            slot = (slot + 1) & (capacity - 1)
        if slots[slot] < 0:
            slots[slot] = count
            met[count] = values[at]
            count += 1
        ids[at] = slots[slot]
    return ids
