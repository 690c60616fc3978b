"""A history of transactions as columns: their micro-operations, order and outcomes.

Rules
-----
1. A transaction is a client operation whose value is a list of micro-operations `[f, key, value]`. "r" reads,
   "append" adds to a list, and "w" sets a register.
2. An `ok` transaction's micro-operations come from its completion, which has the values read. Those of other
   transactions come from the invocation.
3. Keys are dense codes, in order of first appearance. Integer values are stored as they are. Other values,
   such as strings and keywords, are codes from ATOM up, with their text in `atoms`.
   `checkers._common.values` defines which values are equal.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.clients import find_abandoned_operations
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import INFO, OK, BrokenHistory, History
from splitbrain.harness.history.cells import NONE, Column, Integers, Mask, Pool, find_first
from splitbrain.harness.history.stored import pause_garbage_collection

Workload = Literal["list-append", "rw-register"]

READ, WRITE, APPEND = range(3)
NIL = -(1 << 62)
"""The code of nil."""
ATOM = 1 << 62
"""A value that is not an integer has the code ATOM + its index in `atoms`."""
LACKS_INITIAL = NIL - 1
"""Marks a list that was read without the initial elements that it should start with."""

FUNCTIONS = {"r": READ, "w": WRITE, "append": APPEND}
NAMES = ("r", "w", "append")

_BLOCK_ROWS, _BLOCK_CELLS = 1 << 14, 1 << 18
"""How many micro-operations and values are converted at once, so that the temporary arrays stay small."""


class NotTransactions(Exception):
    """The history has an operation that is not a transaction of the expected workload."""


@dataclass(frozen=True, slots=True)
class Transactions:
    """One history's transactions, in the order of their invocations."""

    source: str
    time: NDArray[np.int64]
    """The time of each event of the history, in nanoseconds since the run began, or -1 if it has none."""
    invoke: NDArray[np.int64]
    """The invocation index of each transaction."""
    complete: NDArray[np.int64]
    """The completion index of each transaction, or -1."""
    outcome: NDArray[np.int8]
    """OK, FAIL, INFO or OPEN, as in `harness.history`."""
    process: NDArray[np.int64]
    """The client of each transaction (`History.client`)."""
    begin: NDArray[np.int64]
    """The micro-operations of transaction t are begin[t]:begin[t + 1]."""
    kind: NDArray[np.int8]
    key: NDArray[np.int64]
    """Index into `keys`."""
    value: NDArray[np.int64]
    """The value written, or the value read from a register."""
    low: NDArray[np.int64]
    high: NDArray[np.int64]
    """A list that was read is elements[low:high]. `low` is -1 for other micro-operations."""
    elements: NDArray[np.int64]
    keys: list[int | str]
    atoms: list[str | float]
    line: Callable[[int], int]
    """Maps an event's index to its line number in the source, from 1."""
    by_time: bool = False
    """Whether only the timestamps order the events. See `History.by_time`."""
    initial: Mapping[int, int] = field(default_factory=dict)
    """The initial value of each register that has one. In the reads of that key, this value and NIL are
    swapped."""
    lists: Mapping[int, Sequence[int]] = field(default_factory=dict)
    """The initial elements of each list that has some. They are removed from reads, or replaced by
    LACKS_INITIAL if absent."""
    abandoned: Sequence[int] = ()
    """The invocations of the transactions of unknown outcome whose client has continued."""

    def __len__(self) -> int:
        return len(self.invoke)

    @property
    def session(self) -> NDArray[np.int64]:
        """`process`, with a new number for each abandoned transaction, so that each number is in order."""
        if not self.abandoned:
            return self.process
        new = self.process.max(initial=0) + 1 + self.invoke
        return np.where(np.isin(self.invoke, self.abandoned), new, self.process)

    @property
    def event_count(self) -> int:
        """The number of events in the history, including those of the nemesis."""
        return len(self.time)

    @property
    def owning_transactions(self) -> NDArray[np.int64]:
        """An array that maps each micro-operation (a single read or write) to the transaction that contains
        it."""
        return np.repeat(np.arange(len(self)), np.diff(self.begin))

    def select(self, which: NDArray[np.bool_]) -> Transactions:
        """Return only the transactions that the mask selects."""
        chosen = np.flatnonzero(which)
        counts = np.diff(self.begin)[chosen]
        begin = np.concatenate([[0], np.cumsum(counts)])
        micro = np.repeat(self.begin[chosen] - begin[:-1], counts) + np.arange(begin[-1])
        columns = {name: getattr(self, name)[chosen] for name in ("invoke", "complete", "outcome", "process")}
        columns |= {name: getattr(self, name)[micro] for name in ("kind", "key", "value", "low", "high")}
        return replace(self, begin=begin, **columns)

    def find_owning_transaction(self, micro: int) -> int:
        """Return the transaction to which a micro-operation belongs."""
        return int(np.searchsorted(self.begin, micro, side="right")) - 1

    def get_last_event_index(self, transaction: int) -> int:
        """Return the index of the transaction's completion, or of its invocation if it has none."""
        complete = int(self.complete[transaction])
        return complete if complete >= 0 else int(self.invoke[transaction])

    def decode_value(self, value: int) -> Any:
        """Return the value that the integer code `value` stands for: None, a number or a string."""
        if value == NIL:
            return None
        return self.atoms[value - ATOM] if value >= ATOM else value

    def decode_value_as_recorded(self, micro: int) -> Any:
        """Return the value that a micro-operation read or wrote, as it appears in the history."""
        value, first = int(self.value[micro]), self.initial.get(int(self.key[micro]), NIL)
        return self.decode_value(first if value == NIL else NIL if value == first else value)

    def decode_list_as_recorded(self, micro: int) -> list[Any]:
        """Return the list that a micro-operation read, as it appears in the history."""
        elements = self.elements[self.low[micro] : self.high[micro]].tolist()
        first = self.lists.get(int(self.key[micro]), ())
        return [
            self.decode_value(one)
            for one in (elements[1:] if elements[:1] == [LACKS_INITIAL] else [*first, *elements])
        ]

    def decode_micro_operations(self, transaction: int) -> list[list[Any]]:
        """Return the transaction as it appears in the history, such as [["r", "x", [1, 2]], ["append", "x",
        3]]."""
        found: list[list[Any]] = []
        for at in range(int(self.begin[transaction]), int(self.begin[transaction + 1])):
            value: Any = self.decode_value_as_recorded(at)
            if self.low[at] >= 0:
                value = self.decode_list_as_recorded(at)
            elif self.kind[at] == READ and self.outcome[transaction] != OK:
                value = None
            found.append([NAMES[self.kind[at]], self.keys[self.key[at]], value])
        return found

    def build_error(self, event: int, why: str) -> BrokenHistory:
        """Return a BrokenHistory error with the message `why`, which points to the event's line in the
        history file."""
        return BrokenHistory(self.source, self.line(event), why)


@pause_garbage_collection()
def from_history(history: History) -> Transactions:
    """Convert a history to transactions.

    Raises NotTransactions for another kind of operation, and BrokenHistory if a completion contradicts its
    invocation.
    """
    operations, count = history.operations, len(history.operations)
    both = _pack_sequences(history._build_value_column(np.append(operations.invoke, operations.complete)))
    arguments, results = both[:count], both[count:]
    # An unsuccessful transaction may have its micro-operations only in its completion.
    completed = (operations.outcome == OK) | (arguments.is_in(None) & results.is_list())
    micros = _split_transactions(arguments.replace(completed, results))
    if (at := find_first(micros.is_malformed)) is not None:
        events = operations.complete if completed[at] else operations.invoke
        raise _build_not_a_transaction_error(history, int(events[at]))
    _check_completions(history, arguments, micros)
    keys: dict[Any, tuple[int, Any]] = {}
    begin, kind, key = micros.begin, micros.kind, _number_values(micros.key, keys)
    values = _pack_sequences(micros.value)
    del both, arguments, results, micros  # the peak of memory follows
    low, high, elements = _extract_lists(values)
    value = values.cells.astype(np.int64, copy=False)
    atoms = _encode_values(values.pool, value, elements)
    client = history.client[operations.invoke]
    return Transactions(
        source=history.source,
        time=history.time,
        invoke=operations.invoke,
        complete=operations.complete,
        outcome=operations.outcome,
        process=client,
        abandoned=operations.invoke[find_abandoned_operations(client, operations.outcome >= INFO)].tolist(),
        begin=begin,
        kind=kind,
        key=key,
        value=value,
        low=low,
        high=high,
        elements=elements,
        keys=strip_keyword_colons(
            [one if type(one) in (int, str) else json.dumps(one) for _, one in keys.values()]
        ),
        atoms=strip_keyword_colons(list(map(make_atom, atoms))),
        line=_detach_line_numbers(history),
        by_time=history.by_time,
    )


def _check_completions(history: History, arguments: Column, micros: _MicroOperations) -> None:
    """Raise BrokenHistory if an `ok` transaction has other micro-operations than its invocation."""
    operations = history.operations
    rows = np.flatnonzero((operations.outcome == OK) & arguments.is_list())
    doubtful = operations.take(rows[_may_differ(_split_transactions(arguments[rows]), micros, rows)])
    for argument, result, event in zip(
        history.arguments(doubtful), history.results(doubtful), doubtful.complete.tolist(), strict=True
    ):
        if isinstance(argument, list) and not _matches_invocation(argument, result):
            why = "the transaction that completed is not the one that began"
            raise BrokenHistory(history.source, history.get_line_number(event), why)


def _detach_line_numbers(history: History) -> Callable[[int], int]:
    """Return `History.get_line_number` as a function that does not keep the history in memory."""
    lines = range(1, len(history) + 1) if history.lines is None else history.lines
    return lines.cells.item if isinstance(lines, Column) else lines.__getitem__


def make_atom(value: Any) -> str | float:
    """Return a value's entry in `atoms`. A number stays a number, so that messages do not quote it."""
    is_number = type(value) is int or (type(value) is float and math.isfinite(value))
    return value if is_number or isinstance(value, str) else json.dumps(value)


def strip_keyword_colons(names: list[Any]) -> list[Any]:
    """Return `names` without the leading colons of EDN keywords, so that ":x" becomes "x".

    If that would make two names equal, all names are returned unchanged.
    """
    plain = [name.removeprefix(":") if isinstance(name, str) else name for name in names]
    return plain if len(set(plain)) == len(names) else names


def _matches_invocation(invoked_micro_ops: list[Any], completed_micro_ops: list[Any]) -> bool:
    """Return whether a transaction's completion lists the same reads and writes as its invocation.

    The values may differ for a read, and for a write that was invoked with nil.
    """
    return len(invoked_micro_ops) == len(completed_micro_ops) and all(
        isinstance(one, list | tuple)
        and len(one) == len(other)
        and one[:2] == other[:2]
        and (one[0] == "r" or one[2] in (None, other[2]))
        for one, other in zip(invoked_micro_ops, completed_micro_ops, strict=True)
    )


class _MicroOperations(NamedTuple):
    """The micro-operations of some transactions, before their keys and values are encoded."""

    is_malformed: Mask
    """For each transaction, whether it is anything but a list of micro-operations."""
    begin: NDArray[np.int64]
    kind: NDArray[np.int8]
    key: Column
    value: Column


def _pack_sequences(column: Column) -> Column:
    return column.pack(lambda one: isinstance(one, (list, tuple)))


def _split_transactions(transactions: Column) -> _MicroOperations:
    """Split a result of `_pack_sequences` into micro-operations."""
    counts = transactions.count_items()
    is_malformed, begin = counts < 0, np.append(0, np.cumsum(counts.clip(0)))
    micros = _pack_sequences(transactions[~is_malformed].flatten()[0])
    is_triple = micros.count_items() == 3
    f, key, value = (micros.get_item(at, is_triple) for at in range(3))
    kind = f.compute(lambda fs: np.array([FUNCTIONS[one] if one in NAMES else -1 for one in fs], np.int8))
    is_malformed[np.searchsorted(begin, np.flatnonzero(kind < 0), "right") - 1] = True
    return _MicroOperations(is_malformed, begin, kind, key, value)


def _may_differ(invoked: _MicroOperations, completed: _MicroOperations, rows: Integers) -> Mask:
    """Return which invocations need `_matches_invocation`. `rows` has their positions in `completed`."""
    counts = np.diff(invoked.begin)
    found: Mask = invoked.is_malformed | (counts != np.diff(completed.begin)[rows])
    owners = np.arange(len(rows)).repeat(counts)
    ours = np.flatnonzero(~found[owners])
    theirs = ours + (completed.begin[rows] - invoked.begin[:-1])[owners[ours]]
    kind, value = invoked.kind[ours], invoked.value[ours]
    is_same = (kind == completed.kind[theirs]) & (invoked.key.cells[ours] == completed.key.cells[theirs])
    is_same &= (kind == READ) | value.is_in(None) | (value.cells == completed.value.cells[theirs])
    found[owners[ours[~is_same]]] = True
    return found


def _number_values(column: Column, firsts: dict[Any, tuple[int, Any]]) -> NDArray[np.int64]:
    """Number the values in order of first appearance. Equal values, such as 1 and 1.0, get the same number.

    `firsts` has the number and the first spelling of each value so far, and is extended.
    """
    distinct, positions = column.number()
    numbers = [firsts.setdefault(make_hashable(one), (len(firsts), one))[0] for one in distinct]
    return np.array(numbers, np.int64)[positions]


def _extract_lists(values: Column) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Replace each packed list by None. Return `low`, `high` and the cells of `elements`."""
    low, high = np.full(len(values), -1), np.full(len(values), -1)
    blocks = [slice(start, start + _BLOCK_ROWS) for start in range(0, len(values), _BLOCK_ROWS)]
    elements = np.empty(sum(int(values[block].count_items().clip(0).sum()) for block in blocks), np.int64)
    end = 0
    for block in blocks:
        is_list = values[block].is_list()
        items, bounds = values[block][is_list].flatten()
        low[block][is_list], high[block][is_list] = end + bounds[:-1], end + bounds[1:]
        elements[end : end + len(items)] = items.cells
        values.cells[block][is_list] = NONE
        end += len(items)
    return low, high, elements


def _encode_values(pool: Pool, *arrays: NDArray[np.int64]) -> list[Any]:
    """Replace the cells in the arrays by their codes (rule 3), and return the values that are atoms."""
    firsts: dict[Any, tuple[int, Any]] = {}
    for array in arrays:
        for start in range(0, len(array), _BLOCK_CELLS):
            codes = array[start : start + _BLOCK_CELLS]
            if not len(rows := np.flatnonzero((codes < 0) | (codes >= ATOM))):
                continue
            others = Column(pool, codes[rows]).map(_convert_whole_float)
            is_integer = others.test(lambda one: type(one) is int and -ATOM < one < ATOM)
            is_atom = ~is_integer & ~others.is_in(None)
            codes[rows] = NIL
            codes[rows[is_integer]] = others[is_integer].tolist()
            codes[rows[is_atom]] = ATOM + _number_values(others[is_atom], firsts)
    return [one for _, one in firsts.values()]


def _convert_whole_float(value: Any) -> Any:
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _build_not_a_transaction_error(history: History, event: int) -> NotTransactions:
    op = history.ops[event]
    wrong = next(
        one
        for one in (op.value if isinstance(op.value, list | tuple) else [op.value])
        if not isinstance(one, list | tuple) or len(one) != 3 or one[0] not in NAMES
    )
    return NotTransactions(
        f"{history.source}:{history.get_line_number(event)}: {op.f} is no transaction: "
        f'{json.dumps(wrong)[:60]} is not ["r", key, value], ["append", key, value] or ["w", key, value]'
    )


def validate_workload(transactions: Transactions, workload: Workload) -> Transactions:
    """Validate that the transactions belong to the workload, and return them.

    Raises NotTransactions if they do not, and BrokenHistory for a write of nil or of a list.
    """
    writes = APPEND if workload == "list-append" else WRITE
    for at in _find_first_true((transactions.kind != READ) & (transactions.kind != writes)):
        f, key, value = _decode_micro_operation(transactions, at)
        other = "rw-register" if workload == "list-append" else "list-append"
        raise NotTransactions(
            f"{_format_source_location(transactions, at)}: [{f} {key} {value}]: "
            f"that is {other}, not {workload}"
        )
    nothing = (transactions.kind == writes) & ((transactions.value == NIL) | (transactions.low >= 0))
    for at in _find_first_true(nothing):
        key = transactions.keys[transactions.key[at]]
        raise transactions.build_error(
            _find_event_of_micro_operation(transactions, at),
            f"key {key} is written nothing, or a list: a written value must be an integer or a string, so "
            "that a read identifies its write",
        )
    read = transactions.kind == READ
    if workload == "list-append":
        wrong = read & (transactions.low < 0) & (transactions.value != NIL)
    else:
        wrong = read & (transactions.low >= 0)
    for at in _find_first_true(wrong):
        f, key, value = _decode_micro_operation(transactions, at)
        raise NotTransactions(
            f"{_format_source_location(transactions, at)}: {value} is read from key {key}: {workload} reads "
            f"{'a list' if workload == 'list-append' else 'one value'}"
        )
    return transactions


def _find_first_true(mask: NDArray[np.bool_]) -> Iterator[int]:
    """Yield the first position at which the mask is true, if there is one."""
    if mask.any():
        yield int(mask.argmax())


def _find_event_of_micro_operation(transactions: Transactions, micro_op: int) -> int:
    return transactions.get_last_event_index(transactions.find_owning_transaction(micro_op))


def _format_source_location(transactions: Transactions, micro_op: int) -> str:
    return (
        f"{transactions.source}:{transactions.line(_find_event_of_micro_operation(transactions, micro_op))}"
    )


def _decode_micro_operation(transactions: Transactions, micro_op: int) -> list[Any]:
    transaction = transactions.find_owning_transaction(micro_op)
    return transactions.decode_micro_operations(transaction)[micro_op - int(transactions.begin[transaction])]
