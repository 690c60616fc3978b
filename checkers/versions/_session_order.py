"""The compiled core of `sessions` and `servers`: compares what sessions observed with the order of versions.

A *session* is a group of operations, in which one precedes another if it completed before the other was
invoked. A process's operations never overlap, but a server's may. Operations are positions in the columns of
`RegisterOperations`. `_versions` explains `by`, `since`, `number` and `over`. `OperationVersionColumns` has
these per operation, for the version that it observed and the one that it wrote. Unknown values are `horizon`
for `by`, and -1 for `since` and `number`.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterArrays
from splitbrain.checkers.versions._columns import OperationVersionColumns
from splitbrain.harness.support.kernels.dispatch import njit

RYW, MR, MW, WFR, PREFIX = range(5)
"""Read your writes, monotonic reads, monotonic writes, writes follow reads, consistent prefix."""


@njit(cache=True, nogil=True)
def find_pairs_violating_session_guarantees(
    operations: RegisterArrays, version_columns: OperationVersionColumns, has_global_versions: bool
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Find the operations that saw or wrote an older version than an earlier operation of their session did.

    `has_global_versions` means that version numbers are comparable across keys. Return the arrays (earlier,
    same, judged):

    - `earlier[g, i]` is the operation that operation i contradicts under session guarantee g, or -1.
    - `same[i]` marks a session that read a value A, then another value, and then A again in operation i. It
      is the first read of A, or -1 if operation i is no such read.
    - `judged[g]` counts the operations that had an earlier operation to compare with under guarantee g.
    """
    start, finish, horizon = operations.start, operations.finish, operations.horizon
    (
        session, session_key_id, spot, observes, writes, observed_by, observed_since, observed_number,
        written_by, written_since, written_number, over, next_number,
    ) = version_columns  # fmt: skip
    count = len(session)
    earlier = np.full((5, count), -1, np.int64)
    same = np.full(count, -1, np.int64)
    judged = np.zeros(5, np.int64)
    opens = np.full(horizon + 1, -1, np.int64)
    closes = np.full(horizon + 1, -1, np.int64)
    for i in range(count):
        opens[start[i]] = i
        if finish[i] < horizon:
            closes[finish[i]] = i
    places, sessions, spots = session_key_id.max() + 1, session.max() + 1, spot.max() + 1
    # Track the operation whose version began last, and the one whose version has the greatest number. The
    # three rows are for the writes per place, the observations per place, and the observations per session.
    last = np.full((3, max(places, sessions)), -1, np.int64)
    greatest = np.full((3, max(places, sessions)), -1, np.int64)
    # Per place, the completed read that began last, and the same among the reads of other values.
    best = np.full((places, 2), -1, np.int64)
    first = np.full(spots, -1, np.int64)  # the first read of each value to complete

    for event in range(horizon):
        i = opens[event]
        if i >= 0:
            p = session_key_id[i]
            for guarantee, reads, of in ((RYW, True, 0), (MR, True, 1), (MW, False, 0), (WFR, False, 1)):
                if not (observes[i] if reads else writes[i]):
                    continue
                by = observed_by[i] if reads else written_by[i]
                number = observed_number[i] if reads else written_number[i]
                at, most = last[of, p], greatest[of, p]
                if at >= 0 or most >= 0:
                    judged[guarantee] += 1
                if at >= 0 and by < (written_since[at] if of == 0 else observed_since[at]):
                    earlier[guarantee, i] = at
                elif (
                    most >= 0
                    and number >= 0
                    and number < (written_number[most] if of == 0 else observed_number[most])
                ):
                    earlier[guarantee, i] = most
            if observes[i]:
                between = best[p, 0]
                if between >= 0 and spot[between] == spot[i]:
                    between = best[p, 1]
                if between >= 0 and first[spot[i]] >= 0 and finish[first[spot[i]]] < start[between]:
                    earlier[MR, i], same[i] = between, first[spot[i]]
                at, most = last[2, session[i]], greatest[2, session[i]]
                if at >= 0 or most >= 0:
                    judged[PREFIX] += 1
                if at >= 0 and over[i] < observed_since[at]:
                    earlier[PREFIX, i] = at
                elif has_global_versions and most >= 0 and next_number[i] <= observed_number[most]:
                    earlier[PREFIX, i] = most
        i = closes[event]
        if i >= 0:
            p = session_key_id[i]
            if writes[i]:
                if last[0, p] < 0 or written_since[i] > written_since[last[0, p]]:
                    last[0, p] = i
                if written_number[i] >= 0 and (
                    greatest[0, p] < 0 or written_number[i] > written_number[greatest[0, p]]
                ):
                    greatest[0, p] = i
            if observes[i]:
                for of, where in ((1, p), (2, session[i])):
                    if last[of, where] < 0 or observed_since[i] > observed_since[last[of, where]]:
                        last[of, where] = i
                    if observed_number[i] >= 0 and (
                        greatest[of, where] < 0 or observed_number[i] > observed_number[greatest[of, where]]
                    ):
                        greatest[of, where] = i
                if first[spot[i]] < 0:
                    first[spot[i]] = i
                if best[p, 0] < 0 or spot[best[p, 0]] == spot[i]:
                    if best[p, 0] < 0 or start[i] > start[best[p, 0]]:
                        best[p, 0] = i
                elif start[i] > start[best[p, 0]]:
                    best[p, 1] = best[p, 0]
                    best[p, 0] = i
                elif best[p, 1] < 0 or start[i] > start[best[p, 1]]:
                    best[p, 1] = i
    return earlier, same, judged
