"""The initial values of registers and lists, before any transaction wrote them.

Rules
-----
1. In the harness's own runs, every key starts empty. For other histories the user may specify one initial
   value, or a map by key.
2. With INFER_INITIAL, a register's initial value is inferred. It is a value that was read before any write
   completed, and that no transaction wrote or had tried to write by then. There is none if some read found
   the register empty. If the history has all writes (`complete`), a later, stale read counts too. Any other
   value without a write is a garbage-read. Lists start empty.
3. An initial value must not be written again, because a read of it would be ambiguous. A failed write of it
   is allowed.
4. The analysis treats a read of the initial value as a read of nothing, and a list as the elements appended
   to its initial ones. A read that lacks the initial contents is a garbage-read.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.initial_values import convert_initial_keys_to_history_types
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle.transactions import (
    ATOM,
    LACKS_INITIAL,
    NIL,
    READ,
    NotTransactions,
    Transactions,
    Workload,
    make_atom,
    strip_keyword_colons,
)
from splitbrain.harness.history import FAIL, OK


def apply_initial_values(
    transactions: Transactions, workload: Workload, initial: Any, *, complete: bool = True
) -> Transactions:
    """Return the transactions with their reads rewritten as if every key had started empty.

    For example, if list x starts as [1], a read of [1, 2] becomes a read of [2]. `initial` is one value for
    all keys, a map by key, None, or INFER_INITIAL to infer registers' values from the reads. `complete` tells
    that inference whether the history has every write that was made.

    Raises BrokenHistory if a transaction writes an initial value, and NotTransactions if `initial` has an
    unknown key.
    """
    if workload == "list-append":
        return (
            transactions
            if initial in (None, INFER_INITIAL)
            else _strip_initial_elements(transactions, initial)
        )
    if initial is INFER_INITIAL:
        first = _infer_initial_values(transactions, complete)
    else:
        codes = _ValueEncoder(transactions)
        first = {
            key: codes.encode(value)
            for key, value in _resolve_initial_values(transactions, initial)
            if value is not None
        }
        transactions = replace(transactions, atoms=codes.names)
    if not first:
        return transactions
    by_key = np.full(len(transactions.keys), NIL)
    by_key[list(first)] = list(first.values())
    key, value = transactions.key, transactions.value
    has_initial_value = (value == by_key[key]) & (value != NIL)
    _reject_writes_of_initial_values(transactions, has_initial_value)
    reads = transactions.kind == READ
    value = np.where(has_initial_value, NIL, np.where(reads & (value == NIL), by_key[key], value))
    return replace(transactions, value=value, initial=first)


def _strip_initial_elements(transactions: Transactions, initial: Any) -> Transactions:
    codes = _ValueEncoder(transactions)
    first = {
        key: [codes.encode(element) for element in value]
        for key, value in _resolve_initial_values(transactions, initial)
        if value
    }
    transactions = replace(transactions, atoms=codes.names)
    low, high, elements = transactions.low.copy(), transactions.high.copy(), transactions.elements.tolist()
    over = (transactions.outcome == OK)[transactions.owning_transactions]
    for key, held in first.items():
        mine = transactions.key == key
        _reject_writes_of_initial_values(transactions, mine & np.isin(transactions.value, held))
        for at in np.flatnonzero(mine & over & (transactions.kind == READ)).tolist():
            found = elements[low[at] : high[at]] if low[at] >= 0 else []
            if found[: len(held)] == held:
                low[at] += len(held)
            else:
                low[at] = len(elements)
                elements += [LACKS_INITIAL, *found]
                high[at] = len(elements)
    return replace(transactions, low=low, high=high, elements=np.array(elements, np.int64), lists=first)


def _reject_writes_of_initial_values(
    transactions: Transactions, has_initial_value: NDArray[np.bool_]
) -> None:
    """Raise BrokenHistory if a transaction that did not fail writes a key's initial value to that key.

    `has_initial_value` is a mask of the reads and writes whose value is their key's initial value.
    """
    failed = (transactions.outcome == FAIL)[transactions.owning_transactions]
    for micro in np.flatnonzero(has_initial_value & (transactions.kind != READ) & ~failed)[:1].tolist():
        event = transactions.get_last_event_index(transactions.find_owning_transaction(micro))
        name = transactions.keys[transactions.key[micro]]
        why = (
            f"{transactions.decode_value_as_recorded(micro)} is written to key {name}, "
            "which held it at first: every value must "
            "be written once, so that a read identifies its write"
        )
        raise transactions.build_error(event, why)


def _resolve_initial_values(transactions: Transactions, initial: Any) -> Sequence[tuple[int, Any]]:
    """Return the specified initial value of each key, as (key code, value) pairs."""
    names = transactions.keys
    if not isinstance(initial, dict):
        return [(key, initial) for key in range(len(names))]
    # The reader removes the colon from a keyword, unless that would clash with another key.
    specified = {
        name.removeprefix(":") if isinstance(name, str) and name not in names else name: held
        for name, held in initial.items()
    }
    try:
        found = convert_initial_keys_to_history_types(specified, names)
    except NotARegister as error:
        raise NotTransactions(str(error)) from None
    return [(key, found.get(name)) for key, name in enumerate(names)]


class _ValueEncoder:
    """Converts values to the integer codes that `Transactions` uses. A value that has no code yet gets a new
    one."""

    def __init__(self, transactions: Transactions) -> None:
        self.names = list(transactions.atoms)
        self.codes = {name: ATOM + code for code, name in enumerate(self.names)}

    def encode(self, value: Any) -> int:
        if value is None:
            return NIL
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        if type(value) is int and -ATOM < value < ATOM:
            return value
        name = make_atom(value)
        for one in (name, *strip_keyword_colons([name])):
            if one in self.codes:
                return self.codes[one]
        self.names.append(name)
        return self.codes.setdefault(name, ATOM + len(self.names) - 1)


def _infer_initial_values(transactions: Transactions, complete: bool) -> dict[int, int]:
    """Infer registers' initial values from reads of values that no transaction had written.

    If `complete`, the history has every write that was made, so any such read counts. Otherwise the read must
    have begun before the first write of its key completed. A register that some read found empty gets no
    initial value. Return a map from key code to value code.
    """
    from splitbrain.checkers.linearizability._zones import intern_values

    key, of = transactions.key, transactions.owning_transactions
    ids = intern_values(key.astype(np.int32), transactions.value)
    reads = transactions.kind == READ
    # The first event from which a read may be of a write. A write that did not fail counts from the start.
    tried = np.where(transactions.outcome == FAIL, transactions.invoke, -1)[of]
    written = np.full(int(ids.max(initial=-1)) + 1, transactions.event_count)
    np.minimum.at(written, ids[~reads], tried[~reads])
    strange = np.flatnonzero(
        reads & (transactions.outcome == OK)[of] & (transactions.complete[of] < written[ids])
    )
    nothing = transactions.value[strange] == NIL
    if nothing.all():
        return {}
    over = np.full(len(transactions.keys), transactions.event_count)
    writes = ~reads & (transactions.outcome == OK)[of] & (not complete)
    np.minimum.at(over, key[writes], transactions.complete[of[writes]])
    empty = set(key[strange[nothing]].tolist())
    found: dict[int, int] = {}
    for micro in strange[~nothing & (transactions.invoke[of[strange]] < over[key[strange]])].tolist():
        if int(key[micro]) not in empty:
            found.setdefault(int(key[micro]), int(transactions.value[micro]))
    return found
