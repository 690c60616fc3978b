"""The compiled loop that builds the columns of `register_columns.RegisterOperations`."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.allocation import allocate, allocate_indices
from splitbrain.checkers._common.hashing import GOLDEN_RATIO, MIXER, multiply_add
from splitbrain.checkers._common.register_kinds import CAS, FAILED_CAS, READ, WRITE
from splitbrain.checkers._common.scalars import view
from splitbrain.harness.history import FAIL, NOTHING, OK, OTHER, PAIR, PLAIN
from splitbrain.harness.support.kernels.dispatch import njit

Bytes = NDArray[np.int8]
Shorts = NDArray[np.int32]
Ints = NDArray[np.int64]

_LOW_BITS = np.uint64(2**63 - 1)

NO_ERROR, NO_PAIR, OTHER_VALUE = range(3)
"""The status of `select_register_operations`: no problem, a cas without two values, or a value that is not an
integer."""


@njit(cache=True, nogil=True)
def select_register_operations(
    kind_of_f: Bytes,
    f: Shorts,
    outcome: Bytes,
    key: Shorts,
    invoke: Ints,
    complete: Ints,
    value_kind: Bytes,
    first_value: Ints,
    second_value: Ints,
    key_count: int,
    is_mismatch: NDArray[np.bool_],
) -> tuple[int, Ints, Bytes, Shorts, Ints, Ints, Ints, Ints, int]:
    """Filter a history down to the operations that a register checker needs, and return them as arrays.

    Failed operations are dropped, and so are reads of unknown outcome. The failed compare-and-sets in the
    mask `is_mismatch` are kept.

    `f`, `outcome`, `key`, `invoke` and `complete` are the columns of the history's `Operations`.
    `value_kind`, `first_value` and `second_value` are the columns of its `Values`. `kind_of_f` maps each code
    in `f` to READ, WRITE or CAS, and `key_count` is the number of keys.

    Return a status, the array fields of `RegisterOperations`, and the number of value ids. If the status is
    not NO_ERROR, the last operation in the arrays caused the error.
    """
    count = len(f)
    row, key_of, kind = allocate(count, np.int64), allocate(count, np.int32), allocate(count, np.int8)
    observed, written = allocate(count, np.int64), allocate(count, np.int64)
    start, finish = allocate(count, np.int64), allocate(count, np.int64)
    kind_of_f, f, outcome, key = view(kind_of_f), view(f), view(outcome), view(key)
    invoke, complete = view(invoke), view(complete)
    value_kind, first_value, second_value = view(value_kind), view(first_value), view(second_value)
    values_max = count
    for i in range(count):
        values_max += int(kind_of_f[f[i]] == CAS)
    bits = 4
    while 2 << bits < 3 * values_max:
        bits += 1
    capacity = 1 << bits
    slots = view(allocate_indices(capacity))  # id
    value_of = view(allocate(values_max + key_count, np.int64))
    in_key = view(allocate(values_max + key_count, np.int32))
    total, size, trouble = key_count, 0, NO_ERROR
    for i in range(count):
        what = kind_of_f[f[i]]
        if outcome[i] == FAIL and is_mismatch[i]:
            what = FAILED_CAS
        elif outcome[i] == FAIL or (what == READ and outcome[i] != OK):
            continue
        # A read's value is in its completion, a write's in its invocation: completions may repeat it, but
        # need not.
        event = complete[i] if what == READ else invoke[i]
        row[size], kind[size], key_of[size] = i, what, key[i]
        start[size], observed[size], written[size] = invoke[i], -1, -1
        finish[size] = complete[i] if outcome[i] == OK or outcome[i] == FAIL else len(first_value)
        size += 1
        if value_kind[event] != (PAIR if what >= CAS else PLAIN):
            trouble = OTHER_VALUE if what < CAS or value_kind[event] == OTHER else NO_PAIR
            break
        for half in range(2 if what == CAS else 1):
            value = second_value[event] if half else first_value[event]
            id_ = key[i]
            if value != NOTHING:
                # Keep consecutive values in adjacent slots: values mostly count upwards, so memory is read in
                # order, and they do not collide.
                mixed = value
                if value >> bits:
                    unsigned = np.uint64(np.int64(value))
                    high = unsigned >> np.uint64(bits)
                    mixed = np.int64(multiply_add(high, GOLDEN_RATIO, unsigned) & _LOW_BITS)
                slot = mixed & (capacity - 1)
                while slots[slot] >= 0 and (value_of[slots[slot]] != value or in_key[slots[slot]] != key[i]):
                    # Keys that share a value diverge at the second probe. An odd stride reaches every slot.
                    scattered = multiply_add(np.uint64(key[i] + (mixed >> 14)), MIXER, np.uint64(0))
                    stride = np.int64(scattered >> np.uint64(32)) | 1
                    slot = (slot + stride) & (capacity - 1)
                if slots[slot] < 0:
                    slots[slot] = total
                    value_of[total], in_key[total] = value, key[i]
                    total += 1
                id_ = slots[slot]
            if half or what == WRITE:
                written[size - 1] = id_
            else:
                observed[size - 1] = id_
    return (
        trouble, row[:size], kind[:size], key_of[:size], observed[:size], written[:size], start[:size],
        finish[:size], total,
    )  # fmt: skip
