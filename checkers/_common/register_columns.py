"""Converts a history of reads, writes and compare-and-sets to integer columns for compiled code.

Rules
-----
1. Failed operations and reads that did not complete are dropped.
2. A crashed operation (`info`, or never completed) finishes at the end of time, `len(history)`.
3. Each (key, value) has its own id, so 7 under two keys has two ids. Id k is the initial value of key k.
4. `checkers._common.values` defines which values are equal.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import FAIL, NOTHING, OK, PAIR, PLAIN, History, Values

FailedCas = Literal["stated", "dropped", "observed"]
"""Which failed compare-and-sets have seen another value: those that state a mismatch, none, or all."""


class RegisterArrays(NamedTuple):
    """The fields of `RegisterOperations` as a named tuple, which compiled functions accept."""

    kind: NDArray[np.int8]
    key: NDArray[np.int32]
    observed: NDArray[np.int64]
    written: NDArray[np.int64]
    start: NDArray[np.int64]
    finish: NDArray[np.int64]
    keys: int
    values: int
    horizon: int


class NotARegister(ValueError):
    """The history has operations or values that do not fit a register."""


@dataclass(frozen=True, slots=True)
class RegisterOperations:
    """Register operations, as columns of equal length in invocation order."""

    row: NDArray[np.int64]
    """Position in `History.operations`."""
    kind: NDArray[np.int8]
    """READ, WRITE, CAS, or FAILED_CAS: the register did not hold the value that it expected."""
    key: NDArray[np.int32]
    observed: NDArray[np.int64]
    """The id of the value read or expected, or -1 for a write."""
    written: NDArray[np.int64]
    """The id of the value written, or -1 for a read or a failed cas."""
    start: NDArray[np.int64]
    """Index of the invocation."""
    finish: NDArray[np.int64]
    """The index of the completion, or `horizon` for a crashed operation."""
    keys: int
    values: int
    """The number of value ids."""
    horizon: int
    initial: Mapping[int, Any] = field(default_factory=dict)
    """The initial value for each key code, unless it is None."""

    @property
    def arrays(self) -> RegisterArrays:
        return RegisterArrays(*(getattr(self, name) for name in RegisterArrays._fields))

    def select_keys(self, keys: Sequence[int]) -> RegisterOperations:
        """Return the operations on these keys."""
        return self.select_operations(np.isin(self.key, keys))

    def with_stale_reads_allowed(self) -> RegisterOperations:
        """Return a copy in which each read's start is moved to the beginning of the history.

        A read may then return any earlier value of its register, however stale.
        """
        start = np.where(self.kind == READ, -1, self.start)
        return replace(self, start=start).select_operations(np.argsort(start, kind="stable"))

    def select_operations(self, which: NDArray[Any]) -> RegisterOperations:
        """Return the operations selected by a boolean mask or an array of positions."""
        columns = ("row", "kind", "key", "observed", "written", "start", "finish")
        return replace(self, **{name: getattr(self, name)[which] for name in columns})


def to_register_columns(
    history: History, failed_cas: FailedCas, initial: Mapping[int, Any] | None = None
) -> RegisterOperations:
    """Convert a history of reads, writes and compare-and-sets to integer arrays.

    `failed_cas` says which failed compare-and-sets are kept as observations. `initial` has the initial
    values, indexed by position in `history.keys`. Raises NotARegister if the history has other
    operations.
    """
    operations = history.operations
    kind_of_f = np.array([_KINDS.get(f, -1) for f in history.fs] or [-1], np.int8)
    strange = []
    if (kind_of_f < 0).any():
        used = np.bincount(operations.f, minlength=len(kind_of_f)) > 0
        strange = [history.fs[f] for f in np.flatnonzero(used & (kind_of_f < 0)).tolist()]
    if strange:
        raise NotARegister(f"operations {', '.join(sorted(strange))}: a register has read, write and cas")
    is_mismatch = np.zeros(len(operations), np.bool_)
    if failed_cas != "dropped" and "cas" in history.fs:
        is_mismatch = (operations.outcome == FAIL) & (operations.f == history.fs.index("cas"))
        if failed_cas == "stated":
            codes = history.list_error_codes(operations.complete[is_mismatch])
            is_mismatch[is_mismatch] = [code == ErrorCode.MISMATCH for code in codes]
    initial = {key: value for key, value in (initial or {}).items() if value is not None}
    selected = None
    if all(type(value) is int for value in initial.values()):
        selected = _build_columns(
            history,
            _swap_initial_values_with_none(history, history.values, initial),
            kind_of_f,
            is_mismatch,
        )
    if selected is None:
        selected = _build_columns(
            history, _encode_values(history, kind_of_f, is_mismatch, initial), kind_of_f, is_mismatch
        )
    assert selected is not None, "values that are coded are integers"
    return replace(selected, initial=initial)


def _swap_initial_values_with_none(history: History, values: Values, initial: Mapping[int, int]) -> Values:
    """Return `values` with each register's initial value replaced by None, and None by that value.

    After this renaming, the checkers can assume that every register starts as None.
    """
    if not initial:
        return values
    of_key = np.full(len(history.keys), NOTHING)
    of_key[list(initial)] = list(initial.values())
    first = of_key[history.key]

    def swap_with_none(column: NDArray[np.int64]) -> NDArray[np.int64]:
        return np.where(column == first, NOTHING, np.where(column == NOTHING, first, column))

    return Values(values.kind, swap_with_none(values.first), swap_with_none(values.second))


def _build_columns(
    history: History, values: Values, kind_of_f: NDArray[np.int8], is_mismatch: NDArray[np.bool_]
) -> RegisterOperations | None:
    """Build the history's `RegisterOperations`, or return None if a value read or written is not an integer.

    `kind_of_f` maps each function's code to READ, WRITE or CAS. Of the failed operations, only those in
    the mask `is_mismatch` are kept.
    """
    from splitbrain.checkers._common import register_kernels  # Numba is slow to import

    operations = history.operations
    keys = len(history.keys)
    selected = register_kernels.select_register_operations(
        kind_of_f, operations.f, operations.outcome, operations.key, operations.invoke, operations.complete,
        values.kind, values.first, values.second, keys, is_mismatch,
    )  # fmt: skip
    trouble, columns, total = selected[0], selected[1:8], selected[8]
    if trouble == register_kernels.NO_PAIR:
        raise _build_malformed_cas_error(history, int(operations.invoke[columns[0][-1]]))
    if trouble == register_kernels.OTHER_VALUE:
        return None
    return RegisterOperations(*columns, keys=keys, values=total, horizon=len(history))


def _encode_values(
    history: History, kind_of_f: NDArray[np.int8], is_mismatch: NDArray[np.bool_], initial: Mapping[int, Any]
) -> Values:
    """Return value columns in which each value that was read or written is replaced by an integer code.

    Equal values get equal codes. This lets `_build_columns` handle values that are not integers.
    """
    operations = history.operations
    kind, outcome = kind_of_f[operations.f], operations.outcome
    counts = np.where(kind == READ, outcome == OK, (outcome != FAIL) | is_mismatch)
    events = np.where(kind == READ, operations.complete, operations.invoke)[counts]
    compares = kind[counts] == CAS
    olds: list[Any] = history.list_event_values(events)
    news: list[Any] = []
    for i in np.flatnonzero(compares).tolist():
        pair = olds[i]
        if not isinstance(pair, list | tuple) or len(pair) != 2:
            raise _build_malformed_cas_error(history, int(events[i]))
        olds[i] = pair[0]
        news.append(pair[1])
    codes = _assign_value_codes([*olds, *news, *initial.values()])
    count = len(history)
    coded = Values(np.zeros(count, np.int8), np.zeros(count, np.int64), np.zeros(count, np.int64))
    coded.kind[events] = np.where(compares, PAIR, PLAIN)
    coded.first[events] = codes[: len(olds)]
    coded.second[events[compares]] = codes[len(olds) : len(olds) + len(news)]
    return _swap_initial_values_with_none(
        history, coded, dict(zip(initial, codes[len(olds) + len(news) :].tolist(), strict=True))
    )


def _build_malformed_cas_error(history: History, event: int) -> NotARegister:
    value = history.ops[event].value
    return NotARegister(f"event {event}: a cas takes [old, new], not {value!r}"[:200])


def _assign_value_codes(values: list[Any]) -> NDArray[np.int64]:
    """Return an integer code for each value. Equal values get equal codes, and None gets NOTHING."""
    codes: dict[Any, int] = {None: NOTHING}
    return np.array([codes.setdefault(make_hashable(value), len(codes)) for value in values], np.int64)


_KINDS = {"read": READ, "write": WRITE, "cas": CAS}
