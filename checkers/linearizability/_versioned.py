"""Checks linearizability of registers whose operations report versions, by sorting.

If each read reports the version that it saw and each write the version that it created
(`history.Op.version`), the order of the writes is known. The versions are then part of the model: a write
creates a greater version than all earlier ones, and a read returns the version and value of the last write.

Theory
------
Sort the operations by version, with each version's write before its reads. This is the only possible order,
except that reads of one version may be permuted. So the history is linearizable iff:

- no two writes create the same version, all operations on a version agree on its value, and each cas expects
  the value of the preceding version;
- no operation finishes before one of an earlier version starts, and no read finishes before the write of its
  version starts;
- each observed version without a completed write can be assigned a crashed write of its value that starts
  before any operation of that or a later version finishes. The crashed writes of a value are assigned in
  invocation order. The limits only grow, so this assignment works if any does. The same applies to a value
  that a cas expects but that the preceding version does not have.

Source: Gibbons & Korach 1997, theorem 4.13 (known write order). The treatment of crashed writes is ours.

A key is left to the search if an operation reports no version, if failed compare-and-sets count, or if a
crashed cas writes a value for which a crashed write is needed.

Complexity: O(n log n).
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterArrays, RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.harness.history import History
from splitbrain.harness.support.kernels.dispatch import njit
from splitbrain.harness.verdict import Evidence

IN_ORDER, TWO_WRITES, TWO_VALUES, NO_WRITE, BACKWARD, NOT_EXPECTED, UNDECIDED = range(7)
"""The result for a key, with the operations that show it:

- TWO_WRITES: [write, write] that created the same version;
- TWO_VALUES: [one, other] that report different values for one version;
- NO_WRITE: [observer] of a version that no write can have created;
- BACKWARD: [finished, started], where the first finished before the second started but has a later version;
- NOT_EXPECTED: [cas, before], where the preceding version does not have the value that the cas expects.
"""

Bytes = NDArray[np.int8]
Shorts = NDArray[np.int32]
Ints = NDArray[np.int64]


def check_versions(history: History, columns: RegisterOperations) -> tuple[Bytes, Shorts] | None:
    """Check that each register's operations agree with the version numbers that they report.

    Return two arrays, by key: a result code such as IN_ORDER or TWO_WRITES, and the two operations that prove
    a violation (-1 where there are fewer). Return None if no operation reports a version.
    """
    if not (history.version >= 0).any():
        return None
    complete = history.operations.complete[columns.row]
    version = np.where(columns.finish < columns.horizon, history.version[complete], -1)
    # A read of the initial value counts as version 0 if it reports none, or if the value predates the
    # history.
    made = np.full(columns.keys, np.iinfo(np.int64).max)
    writes = (columns.written >= 0) & (version >= 0)
    np.minimum.at(made, columns.key[writes], version[writes])
    older = np.isin(columns.key, list(columns.initial)) & (version < made[columns.key])
    version[(columns.observed == columns.key) & (columns.kind == READ) & (older | (version < 0))] = 0
    order = np.lexsort((columns.kind == READ, version, columns.key))
    found: tuple[Bytes, Shorts] = _check_versions_of_all_keys(columns.arrays, version, order)
    return found


def has_version_conflict_in_evidence(
    history: History, columns: RegisterOperations, evidence: Evidence
) -> bool:
    """Return whether the operations in `evidence`, without the blamed one, contradict their version numbers.

    Evidence should show a single violation, which disappears once the blamed operation is removed. But
    `_zones` chooses the evidence from values alone, and ignores the version numbers that operations report.
    Its evidence may therefore contain a second violation.
    """
    invoked = history.operations.invoke[columns.row]
    rest = columns.select_operations(np.isin(invoked, evidence.operations) & (invoked != evidence.accused))
    # A cas counts as a write if the evidence omits the write of the value that it expected.
    is_assumed = (rest.kind == CAS) & (rest.observed != rest.key) & ~np.isin(rest.observed, rest.written)
    versions = check_versions(history, replace(rest, kind=np.where(is_assumed, np.int8(WRITE), rest.kind)))
    return versions is not None and bool((versions[0] != IN_ORDER).any())


class CrashedOperations(NamedTuple):
    """An index of the crashed writes and compare-and-sets, by the value that each tried to write.

    Such an operation may have created a version for which no successful write is known.
    """

    unused: Shorts
    """For each value, its first crashed write that is not yet assigned to a version."""
    later: Shorts
    """For each crashed write, the next one of the same value."""
    by_cas: NDArray[np.bool_]
    """For each value, whether a crashed cas may have written it."""


@njit(cache=True, nogil=True)
def _check_versions_of_all_keys(
    operations: RegisterArrays, version: Ints, order: Ints
) -> tuple[Bytes, Shorts]:
    """Check that the operations on each key agree with the version numbers that they report.

    `version` has each operation's version, or -1 if it has none. `order` sorts the operations by key and then
    by version, with each version's write before its reads. Return two arrays, by key: a result code such as
    IN_ORDER, and the two operations that prove a violation (-1 where there are fewer).
    """
    kind, key, written, finish = operations.kind, operations.key, operations.written, operations.finish
    keys, values, horizon = operations.keys, operations.values, operations.horizon
    found = np.zeros(keys, np.int8)
    shown = np.full((keys, 2), -1, np.int32)
    earliest_later_finish = np.empty(
        len(order) + 1, np.int64
    )  # the first finish from here to the end of the key
    earliest_later_finish[len(order)] = horizon
    for i in range(len(order) - 1, -1, -1):
        last = i + 1 == len(order) or key[order[i + 1]] != key[order[i]]
        earliest_later_finish[i] = min(finish[order[i]], horizon if last else earliest_later_finish[i + 1])
    crashed = CrashedOperations(
        np.full(values, -1, np.int32), np.full(len(kind), -1, np.int32), np.zeros(values, np.bool_)
    )
    for i in range(len(order) - 1, -1, -1):
        op = order[i]
        if finish[op] < horizon or kind[op] == READ:
            continue
        if kind[op] == CAS:
            crashed.by_cas[written[op]] = True
        elif kind[op] == WRITE:
            crashed.later[op] = crashed.unused[written[op]]
            crashed.unused[written[op]] = op
    first = 0
    while first < len(order):
        k = key[order[first]]
        end = first
        while end < len(order) and key[order[end]] == k:
            end += 1
        found[k], shown[k, 0], shown[k, 1] = _check_versions_of_key(
            operations, version, order[first:end], earliest_later_finish[first:end], k, crashed
        )
        first = end
    return found, shown


@njit(cache=True, nogil=True)
def _check_versions_of_key(
    operations: RegisterArrays,
    version: Ints,
    order: Ints,
    earliest_later_finish: Ints,
    initial: int,
    crashed: CrashedOperations,
) -> tuple[int, int, int]:
    kind, observed, written = operations.kind, operations.observed, operations.written
    start, finish, horizon = operations.start, operations.finish, operations.horizon
    at = 0
    while at < len(order) and version[order[at]] < 0:
        if finish[order[at]] < horizon:
            return UNDECIDED, -1, -1
        at += 1
    # the current value, its version, and an operation that reports them
    holds, before, shows = initial, 0, -1
    latest = -1  # the operation that starts last among all versions so far
    while at < len(order):
        one = order[at]
        made = version[one]
        writes = kind[one] != READ
        if kind[one] > CAS or (writes and made == 0):
            return UNDECIDED, -1, -1
        sought = -1  # a value that a crashed write must have written
        if writes:
            value = written[one]
            if kind[one] == CAS and observed[one] != holds:
                if made < before + 2:
                    return NOT_EXPECTED, one, shows
                sought = observed[one]
        elif made == 0:
            value = np.int64(initial)
        else:
            value = sought = observed[one]
        if sought >= 0:
            if crashed.by_cas[sought]:
                return UNDECIDED, -1, -1
            write = crashed.unused[sought]
            if write < 0 or start[write] > earliest_later_finish[at]:
                return (NOT_EXPECTED, one, shows) if writes else (NO_WRITE, one, -1)
            crashed.unused[sought] = crashed.later[write]
        if writes:
            if latest >= 0 and finish[one] < start[latest]:
                return BACKWARD, one, latest
            if latest < 0 or start[one] > start[latest]:
                latest = one
            at += 1
        # The reads of this version must not precede its write, and must all return its value.
        last = latest
        while at < len(order) and version[order[at]] == made:
            op = order[at]
            if kind[op] != READ:
                return (TWO_WRITES if kind[op] in (WRITE, CAS) else UNDECIDED), one, op
            if observed[op] != value:
                return (NO_WRITE, op, -1) if made == 0 else (TWO_VALUES, one, op)
            if latest >= 0 and finish[op] < start[latest]:
                return BACKWARD, op, latest
            if last < 0 or start[op] > start[last]:
                last = op
            at += 1
        latest = last
        holds, before, shows = value, made, one
    return IN_ORDER, -1, -1
