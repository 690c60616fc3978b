"""Index the writes of a history by key and value, for both lists and registers."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _index
from splitbrain.checkers.elle.transactions import READ, Transactions
from splitbrain.harness.history import FAIL


class WriteIndex(NamedTuple):
    """Arrays that describe each micro-operation, and a hash table that finds the write of a given key and
    value."""

    of: NDArray[np.int32]
    """The transaction of each micro-operation."""
    reads: NDArray[np.bool_]
    """Whether each micro-operation is a read."""
    failed: NDArray[np.bool_]
    """Whether each transaction failed."""
    slots: NDArray[np.int32]
    """The hash table of `_index.build_write_table`."""
    previous: NDArray[np.int32]
    overwritten: NDArray[np.int32]
    """The next write of the same key in the same transaction, or -1. `previous` is the previous access."""


def index_writes(transactions: Transactions) -> WriteIndex:
    """Index all writes. Raises BrokenHistory if a value is written to a key twice."""
    of = transactions.owning_transactions.astype(np.int32)
    reads = transactions.kind == READ
    failed = transactions.outcome == FAIL
    slots, first, second = _index.build_write_table(
        transactions.key,
        transactions.value,
        np.flatnonzero(~reads & ~failed[of]),
        np.flatnonzero(~reads & failed[of]),
    )
    if second >= 0:
        raise build_duplicate_write_error(transactions, int(of[first]), int(of[second]), second)
    keys = len(transactions.keys)
    previous, overwritten = _index.link_same_key_micro_operations(
        transactions.begin, transactions.key, ~reads, keys
    )
    return WriteIndex(of, reads, failed, slots, previous, overwritten)


def build_duplicate_write_error(transactions: Transactions, one: int, other: int, micro: int) -> Exception:
    key = transactions.keys[transactions.key[micro]]
    value = transactions.decode_value(int(transactions.value[micro]))
    where = (
        "twice" if one == other else f"here and on line {transactions.line(int(transactions.invoke[one]))}"
    )
    return transactions.build_error(
        int(transactions.invoke[other]),
        f"{value} is written to key {key} {where}: every value must be written once, so that a read "
        "identifies its write",
    )
