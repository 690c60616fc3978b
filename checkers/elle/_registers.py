"""The compiled analysis of rw-register: what each read proves directly.

Every value is written once, so a read identifies its write, which precedes it (wr). All other dependencies
are inferred by `checkers.elle._inference`. A transaction *happened* if it is `ok`, or if it is indeterminate
and one of its writes was read. Other indeterminate transactions are dropped, because omitting them changes no
observation. Complexity: linear.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._findings import (
    CYCLIC_VERSIONS,
    FUTURE_READ,
    G1A,
    G1B,
    GARBAGE,
    INTERNAL,
    LOST_UPDATE,
    NonCycleAnomalyTable,
    record_anomaly,
)
from splitbrain.checkers.elle._graph import WR
from splitbrain.checkers.elle._index import find_writer
from splitbrain.harness.support.kernels.dispatch import njit

NOTHING, NOWHERE, NOT_READ = -1, -2, -3
"""Special results of `find_observed_writes`: the initial state, a value that was never written, and not an
`ok` read."""


class RegisterColumns(NamedTuple):
    """The reads and writes of an rw-register history as parallel arrays, with a hash table of the writes."""

    of: NDArray[np.int32]
    """The transaction of each micro-operation."""
    reads: NDArray[np.bool_]
    key: NDArray[np.int64]
    value: NDArray[np.int64]
    ok: NDArray[np.bool_]
    failed: NDArray[np.bool_]
    slots: NDArray[np.int32]
    previous: NDArray[np.int32]
    overwritten: NDArray[np.int32]


@njit(cache=True, nogil=True)
def find_observed_writes(registers: RegisterColumns, nil_code: int) -> NDArray[np.int64]:
    """Return, for each read, the micro-operation that wrote the value it returned.

    The entry is NOTHING for a read of nil, and NOWHERE if no transaction wrote the value. It is NOT_READ for
    writes, and for reads of transactions that are not `ok`.
    """
    observed_write = np.full(len(registers.key), NOT_READ, np.int64)
    for i in range(len(registers.key)):
        if registers.reads[i] and registers.ok[registers.of[i]]:
            if registers.value[i] == nil_code:
                observed_write[i] = NOTHING
                continue
            key, value = registers.key, registers.value
            write = find_writer(registers.slots, key, value, key[i], value[i])
            observed_write[i] = write if write >= 0 else NOWHERE
    return observed_write


@njit(cache=True, nogil=True)
def find_committed_transactions(
    registers: RegisterColumns, observed_write: NDArray[np.int64]
) -> NDArray[np.bool_]:
    """Return a mask of the transactions that are known to have committed.

    Those are the `ok` transactions, and those of unknown outcome that wrote a value which was read.
    `observed_write` has the write that each read observed, from `find_observed_writes`.
    """
    is_committed = registers.ok.copy()
    for i in range(len(observed_write)):
        if observed_write[i] >= 0 and not registers.failed[registers.of[observed_write[i]]]:
            is_committed[registers.of[observed_write[i]]] = True
    return is_committed


@njit(cache=True, nogil=True)
def record_non_cycle_anomalies(
    registers: RegisterColumns,
    observed_write: NDArray[np.int64],
    key_count: int,
    findings: NonCycleAnomalyTable,
) -> None:
    """Find the anomalies that need no cycle search, such as aborted reads, and record them in `findings`."""
    count = len(observed_write)
    # per version, the first read that its transaction then overwrote
    reader = np.full(count + key_count, -1, np.int64)
    overwritten_write = np.full(
        count, -1, np.int64
    )  # per write, the version that its transaction read before
    for i in range(count):
        if observed_write[i] == NOT_READ:
            continue
        before = registers.previous[i]
        if before >= 0:
            if registers.value[before] != registers.value[i]:
                record_anomaly(findings, INTERNAL, i, before)
        elif registers.overwritten[i] >= 0 and observed_write[i] != NOWHERE:
            slot = observed_write[i] if observed_write[i] >= 0 else count + registers.key[i]
            if reader[slot] >= 0:
                record_anomaly(findings, LOST_UPDATE, i, reader[slot])
            else:
                reader[slot] = i
            final = registers.overwritten[i]
            while registers.overwritten[final] >= 0:
                final = registers.overwritten[final]
            overwritten_write[final] = observed_write[i]
        if observed_write[i] == NOWHERE:
            record_anomaly(findings, GARBAGE, i, -1)
        elif observed_write[i] >= 0:
            mine = registers.of[observed_write[i]] == registers.of[i]
            if registers.failed[registers.of[observed_write[i]]]:
                record_anomaly(findings, G1A, i, observed_write[i])
            if mine and observed_write[i] > i:
                record_anomaly(findings, FUTURE_READ, i, observed_write[i])
            if not mine and registers.overwritten[observed_write[i]] >= 0:
                record_anomaly(findings, G1B, i, observed_write[i])
    _record_cyclic_versions(overwritten_write, findings)


@njit(cache=True, nogil=True)
def _record_cyclic_versions(overwritten_write: NDArray[np.int64], findings: NonCycleAnomalyTable) -> None:
    """Record a cyclic-versions anomaly wherever a register's values overwrite each other in a circle.

    `overwritten_write[w]` is the write that write w is known to have overwritten, because w's transaction
    read it first.
    """
    visited = np.full(len(overwritten_write), -1, np.int64)
    for start in range(len(overwritten_write)):
        at = start
        while at >= 0 and visited[at] < 0:
            visited[at] = start
            at = overwritten_write[at]
        if at >= 0 and visited[at] == start and overwritten_write[start] >= 0:
            record_anomaly(findings, CYCLIC_VERSIONS, at, overwritten_write[at])


@njit(cache=True, nogil=True)
def add_wr_edges(
    registers: RegisterColumns,
    observed_write: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
) -> tuple[int, NDArray[np.int64]]:
    """Add a wr edge from each committed transaction to each other transaction that read one of its writes.

    `observed_write` has the write that each read observed, and `is_committed` is a mask of the committed
    transactions. The edges are written into `source`, `target` and `edge_type`.

    Return the number of edges, and the reads that saw the initial state or another transaction's write. The
    order of writes is later inferred from those reads.
    """
    edge_count = 0
    external = np.empty(len(observed_write), np.int64)
    count = 0
    for i in range(len(observed_write)):
        if observed_write[i] < NOTHING:
            continue
        before = registers.previous[i]
        if before >= 0 and registers.value[before] == registers.value[i]:
            continue  # the read only repeats what its transaction last wrote or read
        if observed_write[i] >= 0:
            t = registers.of[observed_write[i]]
            if not is_committed[t] or t == registers.of[i]:
                continue
            source[edge_count], target[edge_count], edge_type[edge_count] = t, registers.of[i], WR
            edge_count += 1
        external[count] = i
        count += 1
    return edge_count, external[:count]
