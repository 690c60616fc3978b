"""Computes the constraints that session guarantees put on the order of each key's versions.

A version is identified by the micro-operation that wrote it. The initial version of key k is NOTHING, or
`micro-operations + k` in the graph. A *place* is a (client, key) pair. Complexity: linear.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import njit

NOTHING, UNKNOWN = -1, -2

OWN, READ_YOUR_WRITES, MONOTONIC_READS, WRITES_FOLLOW_READS, LISTED, LINK, FIRST = range(7)
"""The reasons why one version precedes another.

- OWN: one client wrote both, in this order.
- READ_YOUR_WRITES, MONOTONIC_READS: the client wrote, or read, the first before it read the second.
- WRITES_FOLLOW_READS: the client read the first before it wrote the second.
- LISTED: a list has them in this order.
- LINK: the reason of the previous edge applies (see `_graph.LINK`).
- FIRST: the first is the initial version.
"""


class ObservedVersions(NamedTuple):
    """The version that each read returned, and what the reads prove about the order of versions.

    A version is one state of a key. It is identified by the index of the write or append that created it.
    """

    found: NDArray[np.int64]
    """The version that the read found, or NOTHING. UNKNOWN if that is unclear, or for a write."""
    left: NDArray[np.int64]
    """The version that the client has seen after the read, including its own transaction's appends."""
    older: NDArray[np.int64]
    newer: NDArray[np.int64]
    """The reads prove that each version in `older` precedes the corresponding one here."""
    rank: NDArray[np.int64]
    """Each write's position in the proven order. Writes whose order is unknown have equal ranks."""


class VersionConstraints(NamedTuple):
    """A table of constraints of the form "version `source` is older than version `target`".

    In each row, `why` is the session guarantee that imposes the constraint, such as read-your-writes.
    `before` and `after` are the two reads or writes of one client to which that guarantee applies.
    """

    source: NDArray[np.int64]
    target: NDArray[np.int64]
    why: NDArray[np.int8]
    before: NDArray[np.int64]
    after: NDArray[np.int64]


@njit(cache=True, nogil=True)
def find_version_constraints(
    transaction_offsets: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
    is_write: NDArray[np.bool_],
    client_key_id: NDArray[np.int64],
    key: NDArray[np.int64],
    observed: ObservedVersions,
) -> VersionConstraints:
    client_key_count, micros = client_key_id.max() + 1, len(client_key_id)
    source, target = np.empty(3 * micros, np.int64), np.empty(3 * micros, np.int64)
    why = np.empty(3 * micros, np.int8)
    before, after = np.empty(3 * micros, np.int64), np.empty(3 * micros, np.int64)
    used = 0
    last = np.full(client_key_count, -1, np.int64)
    read = np.full(client_key_count, -1, np.int64)
    for t in range(len(is_committed)):
        for i in range(
            transaction_offsets[t], transaction_offsets[t + 1] if is_committed[t] else transaction_offsets[t]
        ):
            s = client_key_id[i]
            if is_write[i]:
                if last[s] >= 0:
                    source[used], target[used], why[used] = last[s], i, OWN
                    before[used], after[used] = last[s], i
                    used += 1
                last[s] = i
                continue
            if observed.left[i] == UNKNOWN:
                continue
            if observed.found[i] != UNKNOWN:
                for reason, past in ((READ_YOUR_WRITES, last[s]), (MONOTONIC_READS, read[s])):
                    if past < 0:
                        continue
                    version = past if reason == READ_YOUR_WRITES else observed.left[past]
                    if version >= 0 and version != observed.found[i]:
                        source[used], target[used], why[used] = version, observed.found[i], reason
                        before[used], after[used] = past, i
                        used += 1
            read[s] = i
    wrote = np.full(
        client_key_count, -1, np.int64
    )  # per place, the oldest version that the client writes later
    for i in range(micros - 1, -1, -1):
        s = client_key_id[i]
        if is_write[i]:
            if wrote[s] < 0 or observed.rank[i] <= observed.rank[wrote[s]]:
                wrote[s] = i
        elif observed.left[i] >= 0 and wrote[s] >= 0:
            known = observed.left[i] != wrote[s]  # otherwise the client read it before writing it
            source[used], target[used] = observed.left[i], wrote[s] if known else NOTHING
            why[used] = WRITES_FOLLOW_READS
            before[used], after[used] = i, wrote[s]
            used += 1
    for e in range(used):
        if target[e] == NOTHING:
            target[e] = micros + key[after[e]]
    return VersionConstraints(source[:used], target[:used], why[:used], before[:used], after[:used])


@njit(cache=True, nogil=True)
def find_reads_with_vanished_elements(
    is_read: NDArray[np.bool_],
    is_append: NDArray[np.bool_],
    client_key_id: NDArray[np.int64],
    value: NDArray[np.int64],
    list_start: NDArray[np.int64],
    list_end: NDArray[np.int64],
    elements: NDArray[np.int64],
) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Find the list reads that lack an element which the same client appended or read earlier.

    All arguments but `elements` have one entry per micro-operation. `is_read` and `is_append` are masks, and
    `client_key_id` numbers the (client, key) pairs. An append i adds `value[i]`, and a read i returned
    `elements[list_start[i]:list_end[i]]`.

    Return the arrays (missed_append, missed_read). If read i lacks the element of the client's append a, then
    `missed_append[i]` is a. If it lacks an element of the client's previous read r, then `missed_read[i]` is
    r. All other entries are -1.
    """
    client_key_count, micros = client_key_id.max() + 1, len(client_key_id)
    missed_append, missed_read = np.full(micros, -1, np.int64), np.full(micros, -1, np.int64)
    last_append, last_read = np.full(client_key_count, -1, np.int64), np.full(client_key_count, -1, np.int64)
    previous_append = np.full(micros, -1, np.int64)
    for i in range(micros):
        s = client_key_id[i]
        if is_append[i]:
            previous_append[i], last_append[s] = last_append[s], i
        elif is_read[i]:
            shown = set(elements[list_start[i] : list_end[i]])
            append = last_append[s]
            while append >= 0 and value[append] in shown:
                append = previous_append[append]
            missed_append[i] = append
            past, last_read[s] = last_read[s], i
            if past >= 0:
                for element in elements[list_start[past] : list_end[past]]:
                    if element not in shown:
                        missed_read[i] = past
    return missed_append, missed_read
