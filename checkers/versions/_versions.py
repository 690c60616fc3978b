"""Infers the order of the values of registers from a history.

Rules
-----
1. A *version* is a value of a key: the initial value, or a written one. Each version is written at most once,
   and the initial one never. Keys that violate this are `repeated`, and only version numbers order them.
2. A write takes effect once, after its invocation (`since`) and before the first completion of an operation
   that wrote or observed it (`by`). This is linearizability of the writes alone, which a system with stale
   reads may still promise. A version precedes another if its `by` is before the other's `since`.
3. If the system numbers its versions (`Op.version`), a greater number is a later version.
4. The version that a cas writes is later than the one that it expects.

These rules give the first event by which a version had certainly been overwritten (`over`), and the first at
which it may have been (`maybe_over`).

Complexity: O(n log n) for n operations. The logarithm comes from sorting the version numbers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.initial_values import expand_initial_option, infer_initial_values
from splitbrain.checkers._common.register_columns import RegisterOperations, to_register_columns
from splitbrain.checkers._common.register_kinds import WRITE
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.versions._columns import VersionOrder
from splitbrain.harness.history import OK, History

Writes = Literal["linearizable", "by-session", "unordered"]
"""Rule 2 holds only for "linearizable". Otherwise numbers and compare-and-sets order the versions after the
initial one. With "by-session", a write also follows what its session wrote or read on that key."""


@dataclass(frozen=True, slots=True)
class VersionHistory:
    """A history of registers, with what is known about when each version was written and overwritten.

    A version is one value of one key. Versions have the ids that `RegisterOperations` gives to values.
    """

    history: History
    registers: RegisterOperations
    number_of_row: NDArray[np.int64]
    """For each operation, the version number that it reported, or -1."""
    repeated: NDArray[np.bool_]
    """For each key, whether a value was written more than once."""
    key: NDArray[np.int64]
    writer: NDArray[np.int64]
    """The position in `registers` of the version's write, or -1 if it is initial or was never written."""
    since: NDArray[np.int64]
    """The invocation of the version's write, or -1 for an initial version."""
    by: NDArray[np.int64]
    """The event by which the version had taken effect, or `horizon` if that is unknown."""
    happened: NDArray[np.bool_]
    """Whether some operation proves that the version took effect."""
    number: NDArray[np.int64]
    over: NDArray[np.int64]
    """The event by which the version had certainly been overwritten, or `horizon`."""
    over_by: NDArray[np.int64]
    """The version that had overwritten this one by the event `over`, or -1."""
    next_number: NDArray[np.int64]
    """The least number of a version that overwrote this one, or the largest int64 if there is none."""
    maybe_over: NDArray[np.int64]
    found_out: Mapping[int | str | None, Any]
    """The initial values that were inferred from the history, by key (see
    `checkers._common.initial_values`)."""

    @property
    def horizon(self) -> int:
        """The number of events in the history.

        No event has this index, so it also serves as the event index that means "never".
        """
        return self.registers.horizon

    @property
    def order(self) -> VersionOrder:
        return VersionOrder(self.repeated, self.key, self.writer, self.since, self.by, self.number)

    def is_certainly_older(self, earlier: NDArray[np.int64], later: NDArray[np.int64]) -> NDArray[np.bool_]:
        """Return, for each i, whether version `earlier[i]` is certainly older than version `later[i]`.

        Both versions of a pair must belong to the same key.
        """
        in_time = self.by[earlier] < self.since[later]
        numbered = (self.number[earlier] >= 0) & (self.number[earlier] < self.number[later])
        writer = self.writer[later]
        made_from = (writer >= 0) & (self.registers.observed[writer] == earlier)
        return np.asarray(in_time | numbered | made_from)


def infer_versions(
    history: History, writes: Writes = "linearizable", initial: Any = None, *, drops_rewrites: bool = False
) -> VersionHistory:
    """Work out when each version of each register was written and overwritten.

    Real time orders the writes only if `writes` is "linearizable". `initial` is the registers' initial value,
    or INFER_INITIAL to infer it from the history. Raises NotARegister if the history is not one of registers.
    `drops_rewrites` leaves out the writes of an initial value, and whatever may have observed them.
    """
    from splitbrain.checkers.versions import _order

    columns = to_register_columns(history, "dropped", expand_initial_option(history, initial))
    first = (
        infer_initial_values(history, columns.with_stale_reads_allowed())
        if initial is INFER_INITIAL
        else None
    ) or {}
    if first:
        columns = to_register_columns(history, "dropped", first)
    if drops_rewrites:
        columns = _drop_rewrites_of_initial_values(columns)
    complete = history.operations.complete[columns.row]
    ok = history.operations.outcome[columns.row] == OK
    number_of_row = np.where(ok, history.version[complete], -1)
    writer, since, by, repeated = _order.find_version_intervals(columns.arrays)
    key = np.full(columns.values, -1, np.int64)
    key[columns.written[columns.written >= 0]] = columns.key[columns.written >= 0]
    key[columns.observed[columns.observed >= 0]] = columns.key[columns.observed >= 0]
    key[: columns.keys] = np.arange(columns.keys)
    happened = by < columns.horizon
    if writes != "linearizable":
        by = np.where(np.arange(columns.values) < columns.keys, -1, columns.horizon)
    number = _collect_version_numbers(columns, number_of_row, repeated)
    numbered = np.flatnonzero(number >= 0)
    numbered = numbered[np.lexsort((number[numbered], key[numbered]))]
    over, over_by, next_number, maybe_over = _order.find_overwrites(
        VersionOrder(repeated, key, writer, since, by, number), columns.observed, numbered, columns.horizon
    )
    return VersionHistory(
        history, columns, number_of_row, repeated, key, writer, since, by, happened, number, over, over_by,
        next_number, maybe_over, {history.keys[key]: value for key, value in first.items()},
    )  # fmt: skip


def _drop_rewrites_of_initial_values(columns: RegisterOperations) -> RegisterOperations:
    is_rewrite = columns.written == columns.key  # the initial value of key k has the id k
    since = np.full(columns.keys, columns.horizon)
    np.minimum.at(since, columns.key[is_rewrite], columns.start[is_rewrite])
    is_ambiguous = (columns.observed == columns.key) & (columns.finish > since[columns.key])
    kind, observed = columns.kind.copy(), columns.observed.copy()
    kind[is_ambiguous], observed[is_ambiguous] = WRITE, -1  # a cas still writes its value
    is_dropped = is_rewrite | (is_ambiguous & (columns.written < 0))
    return replace(columns, kind=kind, observed=observed).select_operations(~is_dropped)


def _collect_version_numbers(
    columns: RegisterOperations, number_of_row: NDArray[np.int64], repeated: NDArray[np.bool_]
) -> NDArray[np.int64]:
    """Return the version number that the system reported for each version, or -1 if it reported none.

    If operations report different numbers for one version, the first operation's number is used.
    """
    number = np.full(columns.values, -1, np.int64)
    number[: columns.keys] = 0
    with_number = np.flatnonzero((number_of_row >= 0) & ~repeated[columns.key])[::-1]
    shown = np.where(
        columns.written[with_number] >= 0, columns.written[with_number], columns.observed[with_number]
    )
    number[shown] = number_of_row[with_number]
    return number


def find_version_number_conflicts(versions: VersionHistory) -> list[tuple[int, int, int]]:
    """Find the conflicts among the version numbers that the system reported.

    There is a conflict if one value of a key got two numbers, or if two values of a key got the same number.
    Return each conflict as (version, operation, conflicting operation).
    """
    columns, numbers = versions.registers, versions.number_of_row
    version = np.where(columns.written >= 0, columns.written, columns.observed)
    with_number = np.flatnonzero((numbers >= 0) & ~versions.repeated[columns.key] & (version >= columns.keys))
    first = np.full(columns.values, -1, np.int64)
    first[version[with_number][::-1]] = with_number[::-1]
    differ = with_number[numbers[with_number] != versions.number[version[with_number]]]
    found = [(int(version[at]), int(first[version[at]]), int(at)) for at in differ]
    shown = with_number[
        np.lexsort((version[with_number], versions.number[version[with_number]], columns.key[with_number]))
    ]
    one, other = shown[:-1], shown[1:]
    shared = (
        (columns.key[one] == columns.key[other])
        & (versions.number[version[one]] == versions.number[version[other]])
        & (version[one] != version[other])
    )
    return found + [
        (int(version[a]), int(a), int(b)) for a, b in zip(one[shared], other[shared], strict=True)
    ]
