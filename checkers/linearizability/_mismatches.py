"""Drops the mismatches of compare-and-sets that a correct client may report although the value matched.

Rules
-----
1. A client that compares versions can lose a race with a write of an equal value. So a mismatch is dropped if
   a write that did not fail overlaps it, or if an earlier write of the expected value has an unknown outcome.
2. An absent key is the only value that returns in a generated run, and some systems cannot compare with it.
   There, a mismatch that expected it counts only if the key was never deleted, and a cas has created a key.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, FAILED_CAS
from splitbrain.harness.history import History


def drop_excused_mismatches(
    history: History, columns: RegisterOperations, *, is_generated: bool
) -> RegisterOperations:
    """Return the operations without the mismatches that the rules excuse."""
    mismatches = np.flatnonzero(columns.kind == FAILED_CAS)
    if not len(mismatches):
        return columns
    is_excused = _may_have_lost_race(history, columns, mismatches)
    if is_generated:  # the absence of key k has the id k
        expected, is_creation = columns.observed[mismatches], columns.observed == columns.key
        can_create = (is_creation & (columns.kind == CAS) & (columns.finish < columns.horizon)).any()
        is_excused |= is_creation[mismatches] & (np.isin(expected, columns.written) | ~can_create)
    return columns.select_operations(np.delete(np.arange(len(columns.row)), mismatches[is_excused]))


def _may_have_lost_race(
    history: History, columns: RegisterOperations, mismatches: NDArray[np.int64]
) -> NDArray[np.bool_]:
    writes = np.flatnonzero(columns.written >= 0)
    complete = history.operations.complete[columns.row]
    offset = columns.key.astype(np.int64) * (columns.horizon + 1)  # sorts the events by key first
    start, end = offset + columns.start, offset + np.where(complete < 0, columns.horizon, complete)
    begun = np.searchsorted(np.sort(start[writes]), end[mismatches])
    ended = np.searchsorted(np.sort(end[writes]), start[mismatches])
    unknown = writes[columns.finish[writes] == columns.horizon]
    open_since = np.full(columns.values, columns.horizon)
    np.minimum.at(open_since, columns.written[unknown], columns.start[unknown])
    return np.logical_or(begun > ended, open_since[columns.observed[mismatches]] < complete[mismatches])
