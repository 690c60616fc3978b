"""The compiled analysis of list-append: what each read proves, and the dependencies that follow.

Theory
------
Every element is appended once, so a list that was read identifies its appends and their order. Lists only
grow, so every read of a key must be a prefix of the longest one, and each transaction's appends must be
adjacent and in order. Otherwise there is an "incompatible-order". The longest read is the key's version
order. The appends that it lacks, of transactions that happened, form the *tail*. They follow all its
elements, in an unknown order.

A read after the transaction's own append consists of its *view*, the elements that it found, and its own
elements. The view counts as an ordinary read. That its own elements come next holds only if there is no
G-single, so edges that depend on this have the premise `_graph.CONSISTENT_VIEW`.

A transaction *happened* if it is `ok`, or if it is indeterminate and one of its appends was read. Other
indeterminate transactions are dropped, because omitting them changes no observation.

Edges: ww from each element's transaction to the next one's; wr from the last element's transaction to the
reader; rw from the reader to the transaction of the first element that it lacks. The whole tail follows the
last element (ww) and the readers of the whole list (rw). Of two transactions in a tail, one that missed an
append of the other comes first, because otherwise there is a G-single. That edge has a premise.

The transactions are serializable iff the graph is acyclic and there is no other anomaly. With process or
real-time edges, the serial order agrees with those too. In any topological order, each read sees exactly the
appends before it, and the order of the tails is free. So the analysis is complete.

Complexity: linear. Reads are compared with the longest read, and only its elements are looked up.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._findings import (
    DIRTY_UPDATE,
    DUPLICATE,
    FUTURE_READ,
    G1A,
    G1B,
    GARBAGE,
    INCOMPATIBLE,
    INTERNAL,
    LOST_UPDATE,
    NonCycleAnomalyTable,
    record_anomaly,
)
from splitbrain.checkers.elle._graph import CONSISTENT_VIEW, KINDS, LINK, NONE, READ_COMMITTED, RW, WR, WW
from splitbrain.checkers.elle._index import find_writer
from splitbrain.harness.kernels.cache import njit

NOWHERE = -1
"""Marks an element of a version order that was never appended, or that is a duplicate."""
FAR = 1 << 60


class ListColumns(NamedTuple):
    """The reads and appends of a list-append history as parallel arrays, with a hash table of the appends."""

    begin: NDArray[np.int64]
    of: NDArray[np.int32]
    """The transaction of each micro-operation."""
    reads: NDArray[np.bool_]
    key: NDArray[np.int64]
    value: NDArray[np.int64]
    low: NDArray[np.int64]
    high: NDArray[np.int64]
    elements: NDArray[np.int64]
    ok: NDArray[np.bool_]
    failed: NDArray[np.bool_]
    slots: NDArray[np.int32]
    """The hash table from (key, element) to its append. See `_index.build_write_table`."""
    previous: NDArray[np.int32]
    overwritten: NDArray[np.int32]


class VersionOrders(NamedTuple):
    """The order in which elements were appended to each key, taken from the longest list read from
    that key.
    """

    longest: NDArray[np.int64]
    """The micro-operation that read each key's longest list, or -1."""
    first: NDArray[np.int64]
    """Key k's order is order[first[k]:first[k + 1]]."""
    certain: NDArray[np.int64]
    """The length of each key's longest view. The rest of its order was read only by its own appender."""
    order: NDArray[np.int64]
    """The micro-operation that appended each element, or NOWHERE."""
    position: NDArray[np.int64]
    """The position of each append in its key's order, or -1."""
    garbage: NDArray[np.int64]
    """Per key, the position of the first element that was never appended, or FAR.

    Likewise, `failure` is for an element of a failed transaction, `duplicate` for a repeated element, and
    `torn` for one that does not directly follow its transaction's previous append.
    """
    failure: NDArray[np.int64]
    duplicate: NDArray[np.int64]
    torn: NDArray[np.int64]


@njit(cache=True, nogil=True)
def measure_reads_without_own_appends(lists: ListColumns) -> NDArray[np.int64]:
    """Return the length of each list that was read, not counting the reader's own appends at its end.

    For example, the length is 2 if a transaction appends 3 and then reads [1, 2, 3]. Other functions take
    this result as their parameter `view`.

    The result has an entry per micro-operation. It is -1 for appends, for reads of transactions that are not
    `ok`, and for a repeated read that agrees with the transaction's previous read of the key.
    """
    view = np.full(len(lists.key), -1, np.int64)
    for i in range(len(lists.key)):
        if not lists.reads[i] or not lists.ok[lists.of[i]]:
            continue
        mine = 0
        again = False
        j = lists.previous[i]
        while j >= 0:
            at = lists.high[i] - 1 - mine
            again |= lists.reads[j]
            if not lists.reads[j] and at >= lists.low[i] and lists.elements[at] == lists.value[j]:
                mine += 1
            j = lists.previous[j]
        if not again or is_internally_inconsistent(lists, i):
            view[i] = lists.high[i] - lists.low[i] - mine
    return view


@njit(cache=True, nogil=True)
def is_internally_inconsistent(lists: ListColumns, i: int) -> bool:
    """Return whether read `i` contradicts its own transaction.

    The read must return what the transaction last read from that key, followed by what it has appended since.
    """
    appended = 0
    j = lists.previous[i]
    while j >= 0 and not lists.reads[j]:
        appended += 1
        j = lists.previous[j]
    low = lists.low[i]
    count = lists.high[i] - low
    if j >= 0:
        before = lists.high[j] - lists.low[j]
        if count != before + appended or _measure_common_prefix(lists, i, j, before) < before:
            return True
    if count < appended:
        return True
    append = lists.previous[i]
    for back in range(appended):
        if lists.elements[lists.high[i] - 1 - back] != lists.value[append]:
            return True
        append = lists.previous[append]
    return False


@njit(cache=True, nogil=True)
def build_version_orders(lists: ListColumns, view: NDArray[np.int64], keys: int) -> VersionOrders:
    longest = np.full(keys, -1, np.int64)
    certain = np.zeros(keys, np.int64)
    for i in range(len(lists.key)):
        k = lists.key[i]
        if view[i] > certain[k]:
            longest[k], certain[k] = i, view[i]
    length = certain.copy()
    known = longest.copy()
    for i in range(len(lists.key)):
        k = lists.key[i]
        if view[i] < 0 or lists.high[i] - lists.low[i] <= length[k]:
            continue
        if certain[k] == 0 or _measure_common_prefix(lists, i, known[k], certain[k]) == certain[k]:
            longest[k], length[k] = i, lists.high[i] - lists.low[i]
    first = np.zeros(keys + 1, np.int64)
    first[1:] = np.cumsum(length)
    order = np.full(first[-1], NOWHERE, np.int64)
    position = np.full(len(lists.key), -1, np.int64)
    garbage = np.full(keys, FAR, np.int64)
    failure = np.full(keys, FAR, np.int64)
    duplicate = np.full(keys, FAR, np.int64)
    torn = np.full(keys, FAR, np.int64)
    for k in range(keys):
        for at in range(length[k]):
            value = lists.elements[lists.low[longest[k]] + at]
            append = find_writer(lists.slots, lists.key, lists.value, k, value)
            if append < 0:
                garbage[k] = min(garbage[k], at)
            elif position[append] >= 0:
                duplicate[k] = min(duplicate[k], at)
            else:
                order[first[k] + at] = append
                position[append] = at
                if lists.failed[lists.of[append]]:
                    failure[k] = min(failure[k], at)
        for at in range(length[k]):
            append = order[first[k] + at]
            if append >= 0 and not _is_right_after_own_previous_append(lists, position, append):
                torn[k] = at
                break
    return VersionOrders(longest, first, certain, order, position, garbage, failure, duplicate, torn)


@njit(cache=True, nogil=True)
def _is_right_after_own_previous_append(lists: ListColumns, position: NDArray[np.int64], append: int) -> bool:
    """Return whether an append and its transaction's previous append to the same list ended up adjacent.

    The previous one must be directly before it. The result is also True if there is no previous one. `append`
    is the index of the append, and `position` has the position of each append's element in its list.
    """
    before = lists.previous[append]
    while before >= 0 and lists.reads[before]:
        before = lists.previous[before]
    return bool(before < 0 or 0 <= position[before] == position[append] - 1)


@njit(cache=True, nogil=True)
def _measure_common_prefix(lists: ListColumns, one: int, other: int, most: int) -> int:
    """Return how many leading elements the reads `one` and `other` have in common, up to `most`."""
    for at in range(most):
        if lists.elements[lists.low[one] + at] != lists.elements[lists.low[other] + at]:
            return at
    return most


@njit(cache=True, nogil=True)
def check_reads_are_prefixes(
    lists: ListColumns, orders: VersionOrders, view: NDArray[np.int64]
) -> NDArray[np.int64]:
    """Check that each list that was read is a prefix of the longest list that was read from the same key.

    `view[i]` is the number of elements of read i to compare, or negative to skip it. Return an entry per
    micro-operation: `view[i]` if those elements are a prefix, -1 if they are not, and -2 if it was skipped.
    Other functions take this result as their parameter `seen`.
    """
    seen = np.full(len(lists.key), -2, np.int64)
    for i in range(len(lists.key)):
        if view[i] > 0:
            whole = _measure_common_prefix(lists, i, orders.longest[lists.key[i]], view[i]) == view[i]
            seen[i] = view[i] if whole else -1
        elif view[i] == 0:
            seen[i] = 0
    return seen


@njit(cache=True, nogil=True)
def find_committed_transactions(
    lists: ListColumns, orders: VersionOrders, seen: NDArray[np.int64]
) -> NDArray[np.bool_]:
    """Return a mask of the transactions that are known to have committed.

    Those are the `ok` transactions, and those of unknown outcome that appended an element which was read.
    `seen` is the result of `check_reads_are_prefixes`.
    """
    did = lists.ok.copy()
    for i in range(len(lists.key)):
        if orders.position[i] >= 0 and not lists.failed[lists.of[i]]:
            did[lists.of[i]] = True
        if seen[i] == -1:
            for at in range(lists.low[i], lists.high[i]):
                append = find_writer(lists.slots, lists.key, lists.value, lists.key[i], lists.elements[at])
                if append >= 0 and not lists.failed[lists.of[append]]:
                    did[lists.of[append]] = True
    return did


@njit(cache=True, nogil=True)
def record_non_cycle_anomalies(
    lists: ListColumns, orders: VersionOrders, seen: NDArray[np.int64], findings: NonCycleAnomalyTable
) -> None:
    """Find the anomalies that need no cycle search, such as aborted reads, and record them in `findings`."""
    last_seen_by = np.full(len(lists.key), -1, np.int64)
    for i in range(len(lists.key)):
        k = lists.key[i]
        if not lists.ok[lists.of[i]]:
            continue
        if not lists.reads[i]:
            _record_future_read(lists, orders, seen, findings, i)
            continue
        if is_internally_inconsistent(lists, i):
            record_anomaly(findings, INTERNAL, i, lists.previous[i])
        if seen[i] == -2:
            continue
        if seen[i] == -1:
            record_anomaly(findings, INCOMPATIBLE, i, orders.longest[k])
            _record_anomalies_of_non_prefix_read(lists, findings, i, last_seen_by)
            continue
        at = orders.first[k]
        if seen[i] > orders.garbage[k]:
            record_anomaly(findings, GARBAGE, i, orders.garbage[k])
        if seen[i] > orders.duplicate[k]:
            record_anomaly(findings, DUPLICATE, i, orders.duplicate[k])
        else:
            _record_duplicated_own_append(lists, orders, seen, findings, i)
        if seen[i] > orders.failure[k]:
            record_anomaly(findings, G1A, i, orders.order[at + orders.failure[k]])
        if seen[i] > orders.torn[k]:
            record_anomaly(findings, INCOMPATIBLE, i, orders.order[at + orders.torn[k]])
        if seen[i] > 0:
            append = orders.order[at + seen[i] - 1]
            if append >= 0 and lists.overwritten[append] >= 0 and lists.of[append] != lists.of[i]:
                record_anomaly(findings, G1B, i, append)
    _record_dirty_and_lost_updates(lists, orders, seen, findings)


@njit(cache=True, nogil=True)
def _record_future_read(
    lists: ListColumns, orders: VersionOrders, seen: NDArray[np.int64], findings: NonCycleAnomalyTable, i: int
) -> None:
    """Record a future-read anomaly if the element of append `i` was read earlier in the same transaction."""
    j = lists.previous[i]
    while j >= 0:
        if lists.reads[j] and 0 <= orders.position[i] < seen[j]:
            record_anomaly(findings, FUTURE_READ, j, i)
            return
        if seen[j] == -1:
            for at in range(lists.low[j], lists.high[j]):
                if lists.elements[at] == lists.value[i]:
                    record_anomaly(findings, FUTURE_READ, j, i)
                    return
        j = lists.previous[j]


@njit(cache=True, nogil=True)
def _record_duplicated_own_append(
    lists: ListColumns, orders: VersionOrders, seen: NDArray[np.int64], findings: NonCycleAnomalyTable, i: int
) -> None:
    """Record a duplicate-elements anomaly if read `i` shows one of its transaction's own appends twice.

    That is, the element is at the end of the list, as expected, and also among the elements before it.
    """
    j = lists.previous[i]
    while j >= 0:
        if not lists.reads[j] and 0 <= orders.position[j] < seen[i]:
            for at in range(lists.low[i] + seen[i], lists.high[i]):
                if lists.elements[at] == lists.value[j]:
                    record_anomaly(findings, DUPLICATE, i, orders.position[j])
                    return
        j = lists.previous[j]


@njit(cache=True, nogil=True)
def _record_anomalies_of_non_prefix_read(
    lists: ListColumns, findings: NonCycleAnomalyTable, i: int, last_seen_by: NDArray[np.int64]
) -> None:
    """Check each element that read `i` returned, and record any anomalies in `findings`.

    An element is anomalous if it was never appended, was appended by a failed transaction, or appears twice.
    The last element is also anomalous if it shows an intermediate state of another transaction.

    This slow check is for reads that are not a prefix of their key's longest read. `last_seen_by` is scratch
    space for finding duplicates: for each append, the last read that showed it.
    """
    append = -1
    k = lists.key[i]
    for at in range(lists.low[i], lists.high[i]):
        append = find_writer(lists.slots, lists.key, lists.value, k, lists.elements[at])
        if append < 0:
            record_anomaly(findings, GARBAGE, i, at - lists.low[i])
            continue
        if lists.failed[lists.of[append]]:
            record_anomaly(findings, G1A, i, append)
        if last_seen_by[append] == i:
            record_anomaly(findings, DUPLICATE, i, at - lists.low[i])
        last_seen_by[append] = i
    if append >= 0 and lists.overwritten[append] >= 0 and lists.of[append] != lists.of[i]:
        record_anomaly(findings, G1B, i, append)


@njit(cache=True, nogil=True)
def _record_dirty_and_lost_updates(
    lists: ListColumns, orders: VersionOrders, seen: NDArray[np.int64], findings: NonCycleAnomalyTable
) -> None:
    """Record the dirty-update and lost-update anomalies in `findings`.

    In a dirty update, a committed element follows an element of a failed transaction. In a lost update, two
    transactions read the same list, and both then append to it.
    """
    keys = len(orders.longest)
    for k in range(keys):
        aborted = -1
        for at in range(orders.first[k], orders.first[k + 1]):
            append = orders.order[at]
            if append < 0:
                continue
            if lists.failed[lists.of[append]]:
                if aborted < 0:
                    aborted = append
            elif lists.ok[lists.of[append]]:
                if aborted >= 0:
                    record_anomaly(findings, DIRTY_UPDATE, append, aborted)
                aborted = -1
    reader = np.full(len(orders.order) + keys, -1, np.int64)
    for i in range(len(lists.key)):
        if seen[i] >= 0 and lists.previous[i] < 0 and lists.overwritten[i] >= 0:
            slot = orders.first[lists.key[i]] + lists.key[i] + seen[i]
            if reader[slot] >= 0:
                record_anomaly(findings, LOST_UPDATE, i, reader[slot])
            else:
                reader[slot] = i


@njit(cache=True, nogil=True)
def add_dependency_edges(
    lists: ListColumns,
    orders: VersionOrders,
    view: NDArray[np.int64],
    seen: NDArray[np.int64],
    did: NDArray[np.bool_],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge: NDArray[np.int8],
) -> tuple[int, int]:
    """Write the ww, wr and rw dependencies between the transactions into `source`, `target` and `edge`.

    Return the number of edges, and the number of graph nodes, which includes helper nodes.

    `view` has each read's length without the reader's own appends. `seen` has the same length if the read
    agrees with the element order in `orders`, and is negative otherwise. `did` is a mask of the committed
    transactions.
    """
    tails, tail_first = _find_writers_of_unread_appends(lists, orders, did)
    hubs, nodes = _allocate_auxiliary_nodes(tail_first, len(did))
    # For each position, the first transaction that happened and appended there or later.
    following = np.full(len(orders.order) + 1, -1, np.int64)
    used = 0
    for k in range(len(orders.longest)):
        last = certain = -1
        for at in range(orders.first[k], orders.first[k + 1]):
            append = orders.order[at]
            if append < 0 or not did[lists.of[append]]:
                continue
            t = lists.of[append]
            if last >= 0 and last != t:
                source[used], target[used], edge[used] = last, t, WW
                used += 1
            last = t
            if at < orders.first[k] + orders.certain[k]:
                certain = t
        upcoming = -1
        for at in range(orders.first[k + 1] - 1, orders.first[k] - 1, -1):
            append = orders.order[at]
            if append >= 0 and did[lists.of[append]]:
                upcoming = lists.of[append]
            following[at] = upcoming
        for at in range(tail_first[k], tail_first[k + 1]):
            if certain >= 0 and certain != tails[at]:
                source[used], target[used] = certain, tails[at]
                edge[used] = WW + KINDS * _get_isolation_needed_to_prove_commit(lists, tails[at])
                used += 1
            if last != certain and last != tails[at]:
                source[used], target[used], edge[used] = last, tails[at], WW + KINDS * CONSISTENT_VIEW
                used += 1
        used = _link_auxiliary_nodes(
            hubs[k], tails[tail_first[k] : tail_first[k + 1]], source, target, edge, used
        )
    for i in range(len(lists.key)):
        if seen[i] == -2:
            continue
        t = lists.of[i]
        k = lists.key[i]
        append = find_last_observed_append(lists, orders, view, seen, did, i)
        if append >= 0 and lists.of[append] != t:
            source[used], target[used], edge[used] = lists.of[append], t, WR
            used += 1
        if seen[i] < 0:
            continue
        at = orders.first[k] + seen[i]
        if at < orders.first[k + 1] and following[at] >= 0:
            if following[at] != t:
                source[used], target[used], edge[used] = t, following[at], RW
                used += 1
            continue
        low, high = tail_first[k], tail_first[k + 1]
        if hubs[k] < 0:
            for j in range(low, high):
                if tails[j] != t:
                    source[used], target[used], edge[used] = t, tails[j], RW
                    used += 1
            continue
        mine = np.searchsorted(tails[low:high], t)
        among = low + mine < high and tails[low + mine] == t
        for how in (RW, WW + KINDS * CONSISTENT_VIEW):
            if how != RW and not among:
                break  # of two appenders, the one that missed the other comes first
            after = mine + 1 if among else 0
            if low + after < high:
                source[used], target[used], edge[used] = t, hubs[k] + after, how
                used += 1
            if among and mine > 0:
                source[used], target[used], edge[used] = t, hubs[k] + (high - low) + mine - 1, how
                used += 1
    used = _add_edges_between_unread_appends(lists, orders, tails, source, target, edge, used, len(did))
    return used, nodes


TAIL_MAX = 4
"""A longer tail gets auxiliary nodes, so that the number of edges does not grow as readers times appends."""


@njit(cache=True, nogil=True)
def compute_max_edge_count(lists: ListColumns) -> int:
    """Return an upper bound on the number of edges that `add_dependency_edges` writes.

    An append causes two edges, and four more if it is never read and its key needs helper nodes. A read
    causes one edge, and up to two more for each of at most TAIL_MAX transactions whose appends are never
    read.
    """
    return (2 + 2 * TAIL_MAX) * len(lists.key)


@njit(cache=True, nogil=True)
def _add_edges_between_unread_appends(
    lists: ListColumns,
    orders: VersionOrders,
    tails: NDArray[np.int32],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge: NDArray[np.int8],
    used: int,
    transactions: int,
) -> int:
    """Add ww edges between transactions whose appends to the same key were never read.

    No read shows the order of such appends. But if transaction A missed an append of B (an rw edge from A to
    B), A's append must be first, because the opposite order would be a G-single anomaly.

    `tails` lists the transactions with unread appends. The arrays `source`, `target` and `edge` already hold
    `used` edges. Return the new number of edges.
    """
    in_tail = np.zeros(transactions, np.bool_)
    in_tail[tails] = True
    for e in range(used):
        one, other = source[e], target[e]
        if edge[e] != RW or other >= transactions or not in_tail[one] or not in_tail[other]:
            continue
        if _have_unread_appends_to_same_key(lists, orders, one, other):
            source[used], target[used], edge[used] = one, other, WW + KINDS * CONSISTENT_VIEW
            used += 1
    return used


@njit(cache=True, nogil=True)
def _have_unread_appends_to_same_key(lists: ListColumns, orders: VersionOrders, one: int, other: int) -> bool:
    for i in range(lists.begin[one], lists.begin[one + 1]):
        if lists.reads[i] or orders.position[i] >= 0:
            continue
        for j in range(lists.begin[other], lists.begin[other + 1]):
            if lists.key[i] == lists.key[j] and not lists.reads[j] and orders.position[j] < 0:
                return True
    return False


@njit(cache=True, nogil=True)
def _get_isolation_needed_to_prove_commit(lists: ListColumns, t: int) -> int:
    """Return the isolation level that must be assumed to conclude that transaction `t` committed.

    If `t` is `ok`, no assumption is needed, and the result is NONE. Otherwise the only evidence is that its
    append was read, which proves a commit only under READ_COMMITTED.
    """
    return NONE if lists.ok[t] else READ_COMMITTED


@njit(cache=True, nogil=True)
def _find_writers_of_unread_appends(
    lists: ListColumns, orders: VersionOrders, did: NDArray[np.bool_]
) -> tuple[NDArray[np.int32], NDArray[np.int64]]:
    """Find, for each key, the committed transactions whose appends are missing from the longest list read.

    `did` is a mask of the committed transactions. Return the arrays (tails, first), in which the transactions
    for key k are `tails[first[k]:first[k + 1]]`.
    """
    keys = len(orders.longest)
    first = np.zeros(keys + 1, np.int64)
    last = np.full(keys, -1, np.int64)
    for count in (True, False):
        if not count:
            first[1:] = np.cumsum(first[1:])
            tails = np.empty(first[-1], np.int32)
            at = first[:-1].copy()
            last[:] = -1
        for i in range(len(lists.key)):
            k, t = lists.key[i], lists.of[i]
            if lists.reads[i] or orders.position[i] >= 0 or not did[t] or last[k] == t:
                continue
            last[k] = t
            if count:
                first[k + 1] += 1
            else:
                tails[at[k]] = t
                at[k] += 1
    return tails, first


@njit(cache=True, nogil=True)
def _allocate_auxiliary_nodes(tail_first: NDArray[np.int64], nodes: int) -> tuple[NDArray[np.int64], int]:
    """Allocate helper nodes that keep the number of edges linear when many appends to a key were never read.

    Key k has m = `tail_first[k + 1] - tail_first[k]` transactions with unread appends. Each reader of the
    whole list precedes all m, which would take m edges per reader. So if m exceeds TAIL_MAX, the key gets 2m
    consecutive helper nodes: one for each suffix of those transactions, then one for each prefix. A reader
    then needs at most two edges, even if it is one of the m and must skip itself.

    `nodes` is the number of graph nodes so far. Return each key's first helper node (-1 if it has none), and
    the new number of nodes.
    """
    hubs = np.full(len(tail_first) - 1, -1, np.int64)
    for k in range(len(hubs)):
        count = tail_first[k + 1] - tail_first[k]
        if count > TAIL_MAX:
            hubs[k] = nodes
            nodes += 2 * count
    return hubs, nodes


@njit(cache=True, nogil=True)
def _link_auxiliary_nodes(
    hub: int,
    tails: NDArray[np.int32],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge: NDArray[np.int8],
    used: int,
) -> int:
    count = len(tails)
    if hub < 0:
        return used
    for i in range(count):
        for base, step in ((hub, 1), (hub + count, -1)):
            source[used], target[used], edge[used] = base + i, tails[i], LINK
            used += 1
            if 0 <= i + step < count:
                source[used], target[used], edge[used] = base + i, base + i + step, LINK
                used += 1
    return used


@njit(cache=True, nogil=True)
def find_last_observed_append(
    lists: ListColumns,
    orders: VersionOrders,
    view: NDArray[np.int64],
    seen: NDArray[np.int64],
    did: NDArray[np.bool_],
    i: int,
) -> int:
    """Return the append of the last element that read `i` saw, or -1 if there is none.

    Only the first `view[i]` elements count, which excludes the reader's own appends at the end of the list.
    An element is skipped unless its transaction is in `did`, the mask of committed transactions. `seen[i]` is
    negative if the read contradicts the element order in `orders`.
    """
    k = lists.key[i]
    for at in range(view[i] - 1, -1, -1):
        if seen[i] >= 0:
            append = orders.order[orders.first[k] + at]
        else:
            append = find_writer(lists.slots, lists.key, lists.value, k, lists.elements[lists.low[i] + at])
        if append >= 0 and did[lists.of[append]]:
            return int(append)
    return -1


# Earlier names.
version_orders = build_version_orders
read_prefixes = check_reads_are_prefixes
