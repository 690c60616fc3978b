"""Formats transactions and their dependencies for explanations."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common.describe import format_value_unquoted
from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.harness.history import FAIL, OK

SHOWN_MAX = 8
"""A longer list is abbreviated to its first and last elements."""

NAMED_MAX = 9


class TransactionNames(dict[int, str]):
    """A map from transactions to the names T1, T2, ... that one explanation uses for them.

    Looking up a new transaction assigns the next name. Once NAMED_MAX names are in use, further transactions
    are called "the transaction at event N".
    """

    def __init__(self, transactions: Transactions, first: Iterable[int]) -> None:
        super().__init__((transaction, f"T{number}") for number, transaction in enumerate(first, 1))
        self._transactions = transactions

    def __missing__(self, transaction: int) -> str:
        if len(self) >= NAMED_MAX:
            return f"the transaction at event {self._transactions.get_last_event_index(transaction)}"
        return self.setdefault(transaction, f"T{len(self) + 1}")


@dataclass(frozen=True, slots=True)
class EdgeExplanation:
    """The explanation of one dependency between two transactions."""

    why: str
    key: Any = None
    value: Any = None
    """The value of `key` that the first transaction read or wrote."""
    after: Any = None
    """The value of `key` that the second transaction wrote or read."""


def format_transaction_value(value: Any) -> str:
    if not isinstance(value, list):
        return format_value_unquoted(value)
    if len(value) > SHOWN_MAX:
        ends = [*map(format_value_unquoted, value[:2]), "...", *map(format_value_unquoted, value[-4:])]
        return f"[{' '.join(ends)}] ({len(value)})"
    return f"[{' '.join(map(format_value_unquoted, value))}]"


def describe_transaction(transactions: Transactions, transaction: int, *, short: bool = False) -> str:
    """Describe a transaction as "process 3 read x = 4, wrote y = 5" or, if `short`, as "r x 4, w y 5"."""
    ok = transactions.outcome[transaction] == OK
    done = []
    for f, key, value in transactions.decode_micro_operations(transaction):
        text = format_transaction_value(value)
        if short:
            done.append(f"{f} {key} {text if ok or f != 'r' else '?'}")
        elif f == "r":
            done.append(f"read {key} = {text}" if ok else f"read {key}")
        else:
            done.append(f"appended {text} to {key}" if f == "append" else f"wrote {key} = {text}")
    what = ", ".join(done) or "did nothing"
    if short:
        return what
    outcome = "" if ok else " (failed)" if transactions.outcome[transaction] == FAIL else " (outcome unknown)"
    return f"process {transactions.process[transaction]}{outcome} {what}"


def format_event_time(transactions: Transactions, event: int) -> str:
    """Format an event's time, or its index if it has no time."""
    time = int(transactions.time[event])
    return f"at {time / 1e9:.6f} s" if time > 0 else f"at event {event}"


def explain_process_or_realtime_edge(
    transactions: Transactions, names: TransactionNames, one: int, other: int, kind: str
) -> EdgeExplanation:
    """Explain why transaction `one` precedes `other` in the order `kind`, "process" or "realtime"."""
    over, begun = int(transactions.complete[one]), int(transactions.invoke[other])
    if kind == "process":
        return EdgeExplanation(f"process {transactions.process[one]} did {names[one]} before {names[other]}")
    return EdgeExplanation(
        f"{names[one]} was over {format_event_time(transactions, over)}, before {names[other]} began "
        f"{format_event_time(transactions, begun)}"
    )
