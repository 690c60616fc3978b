"""Builds the columns of what each session wrote and observed, for `_session_order`."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.versions._columns import Column, OperationVersionColumns
from splitbrain.checkers.versions._versions import VersionHistory


def build_operation_version_columns(session: Column, versions: VersionHistory) -> OperationVersionColumns:
    """Collect, for each operation, what is known about the versions that it read and wrote.

    `session` has each operation's session, numbered from 0, or -1 if it has none.
    """
    columns, horizon = versions.registers, versions.horizon
    observed, written = columns.observed, columns.written
    repeated = versions.repeated[columns.key]
    number_of_row = versions.number_of_row
    # On a key with repeated values, only the reported version numbers order the operations.
    lonely = repeated & (number_of_row < 0)
    happened = (columns.finish < horizon) | ((written >= 0) & ~repeated & versions.happened[written])
    part = (session >= 0) & ~lonely & happened
    # What a crashed cas observed is unknown.
    observes = (observed >= 0) & part & (columns.finish < horizon)
    writes = (written >= 0) & part
    of_read = np.where(repeated, np.where(written < 0, number_of_row, -1), versions.number[observed])
    of_write = np.where(repeated, number_of_row, versions.number[written])
    session_key_id = assign_ids_to_distinct_pairs(session, columns.key)
    return OperationVersionColumns(
        session=session,
        place=session_key_id,
        spot=assign_ids_to_distinct_pairs(session_key_id, observed),
        observes=observes,
        writes=writes,
        observed_by=np.where(repeated, horizon, versions.by[observed]),
        observed_since=np.where(repeated, -1, versions.since[observed]),
        observed_number=of_read,
        written_by=np.where(repeated, horizon, versions.by[written]),
        written_since=np.where(repeated, -1, versions.since[written]),
        written_number=of_write,
        over=np.where(repeated, horizon, versions.over[observed]),
        next_number=np.where(repeated, np.iinfo(np.int64).max, versions.next_number[observed]),
    )


def find_session_guarantee_violations(
    version_columns: OperationVersionColumns, versions: VersionHistory, *, has_global_versions: bool
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Find the operations that saw or wrote an older version than an earlier operation of their session did.

    `has_global_versions` means that version numbers are comparable across keys. The main result is the first
    array: for each session guarantee and operation, the earlier operation that is contradicted, or -1.
    `_session_order.find_pairs_violating_session_guarantees` describes all three arrays.
    """
    from splitbrain.checkers.versions import _session_order

    return _session_order.find_pairs_violating_session_guarantees(
        versions.registers.arrays, version_columns, has_global_versions
    )


def assign_ids_to_distinct_pairs(one: NDArray[np.integer], other: NDArray[np.integer]) -> Column:
    """Number the distinct pairs `(one[i], other[i])` from 0, and return the array of those numbers."""
    if not len(one):
        return np.empty(0, np.int64)
    low, span = other.min(), int(other.max()) - int(other.min()) + 1
    pairs = one.astype(np.int64) * span + (other - low)
    return np.unique(pairs, return_inverse=True)[1].astype(np.int64)
