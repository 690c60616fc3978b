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
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import OK, BrokenHistory, History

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

    def __len__(self) -> int:
        return len(self.invoke)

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

    # Earlier names.
    of_micro = find_owning_transaction
    told = decode_value_as_recorded
    told_list = decode_list_as_recorded
    broken = build_error
    name = decode_value
    take = select
    event = get_last_event_index
    micro_operations = decode_micro_operations
    events = event_count
    writers = owning_transactions


def from_history(history: History) -> Transactions:
    """Convert a history to transactions.

    Raises NotTransactions for another kind of operation, and BrokenHistory if a completion contradicts its
    invocation.
    """
    operations = history.operations
    arguments, results = history.arguments(operations), history.results(operations)
    # An unsuccessful transaction may have its micro-operations only in its completion.
    completed = operations.outcome == OK
    completed |= np.array(
        [
            argument is None and isinstance(result, list)
            for argument, result in zip(arguments, results, strict=True)
        ],
        bool,
    )
    values = [
        result if over else argument
        for argument, result, over in zip(arguments, results, completed.tolist(), strict=True)
    ]
    columns = _MicroOperationBuilder(history)
    value_event = np.where(completed, operations.complete, operations.invoke)
    counts = [
        columns.add_transaction(event, value)
        for event, value in zip(value_event.tolist(), values, strict=True)
    ]
    begin = np.concatenate([[0], np.cumsum(counts)]).astype(np.int64)
    made = Transactions(
        source=history.source,
        time=history.time,
        invoke=operations.invoke,
        complete=operations.complete,
        outcome=operations.outcome,
        process=operations.process,
        begin=begin,
        kind=np.array(columns.kind, np.int8),
        key=np.array(columns.key, np.int64),
        value=np.array(columns.value, np.int64),
        low=np.array(columns.low, np.int64),
        high=np.array(columns.high, np.int64),
        elements=np.array(columns.elements, np.int64),
        keys=strip_keyword_colons(columns.key_names),
        atoms=strip_keyword_colons(columns.atom_names),
        line=history.get_line_number,
        by_time=history.by_time,
    )
    for argument, result, outcome, event in zip(
        arguments, values, operations.outcome.tolist(), value_event.tolist(), strict=True
    ):
        if outcome == OK and isinstance(argument, list) and not _matches_invocation(argument, result):
            raise made.build_error(event, "the transaction that completed is not the one that began")
    return made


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


class _MicroOperationBuilder:
    """Collects micro-operations, such as ["append", "x", 3], into the parallel arrays of `Transactions`."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.kind: list[int] = []
        self.key: list[int] = []
        self.value: list[int] = []
        self.low: list[int] = []
        self.high: list[int] = []
        self.elements: list[int] = []
        self.keys: dict[Any, int] = {}
        self.key_names: list[int | str] = []
        self.atoms: dict[Any, int] = {}
        self.atom_names: list[str | float] = []

    def add_transaction(self, event: int, transaction: Any) -> int:
        """Append a transaction's micro-operations, and return their number. Raises NotTransactions."""
        if not isinstance(transaction, list | tuple):
            raise self._build_not_a_transaction_error(event, transaction)
        for micro in transaction:
            if not isinstance(micro, list | tuple) or len(micro) != 3 or micro[0] not in NAMES:
                raise self._build_not_a_transaction_error(event, micro)
            f, key, value = micro
            self.kind.append(FUNCTIONS[f])
            code = self.keys.setdefault(make_hashable(key), len(self.keys))
            if code == len(self.key_names):
                self.key_names.append(key if type(key) in (int, str) else json.dumps(key))
            self.key.append(code)
            if isinstance(value, list | tuple):
                self.low.append(len(self.elements))
                self.elements += map(self._encode_value, value)
                self.high.append(len(self.elements))
                self.value.append(NIL)
            else:
                self.low.append(-1)
                self.high.append(-1)
                self.value.append(self._encode_value(value))
        return len(transaction)

    def _encode_value(self, value: Any) -> int:
        if value is None:
            return NIL
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        if type(value) is int and -ATOM < value < ATOM:
            return value
        code = self.atoms.setdefault(make_hashable(value), len(self.atoms))
        if code == len(self.atom_names):
            self.atom_names.append(make_atom(value))
        return ATOM + code

    def _build_not_a_transaction_error(self, event: int, value: Any) -> NotTransactions:
        where = f"{self.history.source}:{self.history.get_line_number(event)}"
        return NotTransactions(
            f"{where}: {self.history.ops[event].f} is no transaction: {json.dumps(value)[:60]} is not "
            f'["r", key, value], ["append", key, value] or ["w", key, value]'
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


spoken = strip_keyword_colons
"""The earlier name of `strip_keyword_colons`."""


# Earlier names.
GONE = LACKS_INITIAL
of_workload = validate_workload
