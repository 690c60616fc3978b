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
from splitbrain.harness.support.kernels.dispatch import njit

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
    this result as their parameter `external_length`.

    The result has an entry per micro-operation. It is -1 for appends, for reads of transactions that are not
    `ok`, and for a repeated read that agrees with the transaction's previous read of the key.
    """
    external_length = np.full(len(lists.key), -1, np.int64)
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
            external_length[i] = lists.high[i] - lists.low[i] - mine
    return external_length


@njit(cache=True, nogil=True)
def is_internally_inconsistent(lists: ListColumns, read: int) -> bool:
    """Return whether `read` contradicts its own transaction.

    The read must return what the transaction last read from that key, followed by what it has appended since.
    """
    appended = 0
    j = lists.previous[read]
    while j >= 0 and not lists.reads[j]:
        appended += 1
        j = lists.previous[j]
    low = lists.low[read]
    count = lists.high[read] - low
    if j >= 0:
        before = lists.high[j] - lists.low[j]
        if count != before + appended or _measure_common_prefix(lists, read, j, before) < before:
            return True
    if count < appended:
        return True
    append = lists.previous[read]
    for back in range(appended):
        if lists.elements[lists.high[read] - 1 - back] != lists.value[append]:
            return True
        append = lists.previous[append]
    return False


@njit(cache=True, nogil=True)
def build_version_orders(
    lists: ListColumns, external_length: NDArray[np.int64], key_count: int
) -> VersionOrders:
    longest = np.full(key_count, -1, np.int64)
    certain = np.zeros(key_count, np.int64)
    for i in range(len(lists.key)):
        k = lists.key[i]
        if external_length[i] > certain[k]:
            longest[k], certain[k] = i, external_length[i]
    length = certain.copy()
    known = longest.copy()
    for i in range(len(lists.key)):
        k = lists.key[i]
        if external_length[i] < 0 or lists.high[i] - lists.low[i] <= length[k]:
            continue
        if certain[k] == 0 or _measure_common_prefix(lists, i, known[k], certain[k]) == certain[k]:
            longest[k], length[k] = i, lists.high[i] - lists.low[i]
    first = np.zeros(key_count + 1, np.int64)
    first[1:] = np.cumsum(length)
    order = np.full(first[-1], NOWHERE, np.int64)
    position = np.full(len(lists.key), -1, np.int64)
    garbage = np.full(key_count, FAR, np.int64)
    failure = np.full(key_count, FAR, np.int64)
    duplicate = np.full(key_count, FAR, np.int64)
    torn = np.full(key_count, FAR, np.int64)
    for k in range(key_count):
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
            if append >= 0 and not _is_adjacent_to_previous_append(lists, position, append):
                torn[k] = at
                break
    return VersionOrders(longest, first, certain, order, position, garbage, failure, duplicate, torn)


@njit(cache=True, nogil=True)
def _is_adjacent_to_previous_append(lists: ListColumns, position: NDArray[np.int64], append: int) -> bool:
    """Return whether an appended element directly follows its transaction's previous element in the list.

    For example, if a transaction appends 1 and then 2, the result for the second append is True in [1, 2],
    and False in [1, 9, 2]. It is always True for a transaction's first append to a list.

    `append` is the index of a micro-operation, and `position` has the position of each append's element in
    its list.
    """
    before = lists.previous[append]
    while before >= 0 and lists.reads[before]:
        before = lists.previous[before]
    return bool(before < 0 or 0 <= position[before] == position[append] - 1)


@njit(cache=True, nogil=True)
def _measure_common_prefix(lists: ListColumns, read: int, other_read: int, length_max: int) -> int:
    """Return how many leading elements `read` and `other_read` have in common, up to `length_max`."""
    for at in range(length_max):
        if lists.elements[lists.low[read] + at] != lists.elements[lists.low[other_read] + at]:
            return at
    return length_max


@njit(cache=True, nogil=True)
def check_reads_are_prefixes(
    lists: ListColumns, orders: VersionOrders, external_length: NDArray[np.int64]
) -> NDArray[np.int64]:
    """Check that each list that was read is a prefix of the longest list that was read from the same key.

    `external_length[i]` is the number of elements of read i to compare, or negative to skip it. Return an
    entry per micro-operation: `external_length[i]` if those elements are a prefix, -1 if they are not, and -2
    if it was skipped. Other functions take this result as their parameter `matched_length`.
    """
    matched_length = np.full(len(lists.key), -2, np.int64)
    for i in range(len(lists.key)):
        if external_length[i] > 0:
            whole = (
                _measure_common_prefix(lists, i, orders.longest[lists.key[i]], external_length[i])
                == external_length[i]
            )
            matched_length[i] = external_length[i] if whole else -1
        elif external_length[i] == 0:
            matched_length[i] = 0
    return matched_length


@njit(cache=True, nogil=True)
def find_committed_transactions(
    lists: ListColumns, orders: VersionOrders, matched_length: NDArray[np.int64]
) -> NDArray[np.bool_]:
    """Return a mask of the transactions that are known to have committed.

    Those are the `ok` transactions, and those of unknown outcome that appended an element which was read.
    `matched_length` is the result of `check_reads_are_prefixes`.
    """
    is_committed = lists.ok.copy()
    for i in range(len(lists.key)):
        if orders.position[i] >= 0 and not lists.failed[lists.of[i]]:
            is_committed[lists.of[i]] = True
        if matched_length[i] == -1:
            for at in range(lists.low[i], lists.high[i]):
                append = find_writer(lists.slots, lists.key, lists.value, lists.key[i], lists.elements[at])
                if append >= 0 and not lists.failed[lists.of[append]]:
                    is_committed[lists.of[append]] = True
    return is_committed


@njit(cache=True, nogil=True)
def record_non_cycle_anomalies(
    lists: ListColumns,
    orders: VersionOrders,
    matched_length: NDArray[np.int64],
    findings: NonCycleAnomalyTable,
) -> None:
    """Find the anomalies that need no cycle search, such as aborted reads, and record them in `findings`."""
    last_read_by_append = np.full(len(lists.key), -1, np.int64)
    for i in range(len(lists.key)):
        k = lists.key[i]
        if not lists.ok[lists.of[i]]:
            continue
        if not lists.reads[i]:
            _record_future_read(lists, orders, matched_length, findings, i)
            continue
        if is_internally_inconsistent(lists, i):
            record_anomaly(findings, INTERNAL, i, lists.previous[i])
        if matched_length[i] == -2:
            continue
        if matched_length[i] == -1:
            record_anomaly(findings, INCOMPATIBLE, i, orders.longest[k])
            _record_anomalies_of_non_prefix_read(lists, findings, i, last_read_by_append)
            continue
        at = orders.first[k]
        if matched_length[i] > orders.garbage[k]:
            record_anomaly(findings, GARBAGE, i, orders.garbage[k])
        if matched_length[i] > orders.duplicate[k]:
            record_anomaly(findings, DUPLICATE, i, orders.duplicate[k])
        else:
            _record_duplicated_own_append(lists, orders, matched_length, findings, i)
        if matched_length[i] > orders.failure[k]:
            record_anomaly(findings, G1A, i, orders.order[at + orders.failure[k]])
        if matched_length[i] > orders.torn[k]:
            record_anomaly(findings, INCOMPATIBLE, i, orders.order[at + orders.torn[k]])
        if matched_length[i] > 0:
            append = orders.order[at + matched_length[i] - 1]
            if append >= 0 and lists.overwritten[append] >= 0 and lists.of[append] != lists.of[i]:
                record_anomaly(findings, G1B, i, append)
    _record_dirty_and_lost_updates(lists, orders, matched_length, findings)


@njit(cache=True, nogil=True)
def _record_future_read(
    lists: ListColumns,
    orders: VersionOrders,
    matched_length: NDArray[np.int64],
    findings: NonCycleAnomalyTable,
    append: int,
) -> None:
    """Record a future-read anomaly if the element of `append` was read earlier in the same transaction."""
    j = lists.previous[append]
    while j >= 0:
        if lists.reads[j] and 0 <= orders.position[append] < matched_length[j]:
            record_anomaly(findings, FUTURE_READ, j, append)
            return
        if matched_length[j] == -1:
            for at in range(lists.low[j], lists.high[j]):
                if lists.elements[at] == lists.value[append]:
                    record_anomaly(findings, FUTURE_READ, j, append)
                    return
        j = lists.previous[j]


@njit(cache=True, nogil=True)
def _record_duplicated_own_append(
    lists: ListColumns,
    orders: VersionOrders,
    matched_length: NDArray[np.int64],
    findings: NonCycleAnomalyTable,
    read: int,
) -> None:
    """Record a duplicate-elements anomaly if `read` shows one of its transaction's own appends twice.

    That is, the element is at the end of the list, as expected, and also among the elements before it.
    """
    j = lists.previous[read]
    while j >= 0:
        if not lists.reads[j] and 0 <= orders.position[j] < matched_length[read]:
            for at in range(lists.low[read] + matched_length[read], lists.high[read]):
                if lists.elements[at] == lists.value[j]:
                    record_anomaly(findings, DUPLICATE, read, orders.position[j])
                    return
        j = lists.previous[j]


@njit(cache=True, nogil=True)
def _record_anomalies_of_non_prefix_read(
    lists: ListColumns, findings: NonCycleAnomalyTable, read: int, last_read_by_append: NDArray[np.int64]
) -> None:
    """Check each element that `read` returned, and record any anomalies in `findings`.

    An element is anomalous if it was never appended, was appended by a failed transaction, or appears twice.
    The last element is also anomalous if it shows an intermediate state of another transaction.

    This slow check is for reads that are not a prefix of their key's longest read. `last_read_by_append` is
    scratch space for finding duplicates: for each append, the last read that showed it.
    """
    append = -1
    k = lists.key[read]
    for at in range(lists.low[read], lists.high[read]):
        append = find_writer(lists.slots, lists.key, lists.value, k, lists.elements[at])
        if append < 0:
            record_anomaly(findings, GARBAGE, read, at - lists.low[read])
            continue
        if lists.failed[lists.of[append]]:
            record_anomaly(findings, G1A, read, append)
        if last_read_by_append[append] == read:
            record_anomaly(findings, DUPLICATE, read, at - lists.low[read])
        last_read_by_append[append] = read
    if append >= 0 and lists.overwritten[append] >= 0 and lists.of[append] != lists.of[read]:
        record_anomaly(findings, G1B, read, append)


@njit(cache=True, nogil=True)
def _record_dirty_and_lost_updates(
    lists: ListColumns,
    orders: VersionOrders,
    matched_length: NDArray[np.int64],
    findings: NonCycleAnomalyTable,
) -> None:
    """Record the dirty-update and lost-update anomalies in `findings`.

    In a dirty update, a committed element follows an element of a failed transaction. In a lost update, two
    transactions read the same list, and both then append to it.
    """
    key_count = len(orders.longest)
    for k in range(key_count):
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
    reader = np.full(len(orders.order) + key_count, -1, np.int64)
    for i in range(len(lists.key)):
        if matched_length[i] >= 0 and lists.previous[i] < 0 and lists.overwritten[i] >= 0:
            slot = orders.first[lists.key[i]] + lists.key[i] + matched_length[i]
            if reader[slot] >= 0:
                record_anomaly(findings, LOST_UPDATE, i, reader[slot])
            else:
                reader[slot] = i


@njit(cache=True, nogil=True)
def add_dependency_edges(
    lists: ListColumns,
    orders: VersionOrders,
    external_length: NDArray[np.int64],
    matched_length: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
) -> tuple[int, int]:
    """Write the ww, wr and rw dependencies between the transactions into `source`, `target` and `edge_type`.

    Return the number of edges, and the number of graph nodes, which includes helper nodes.

    `external_length` has each read's length without the reader's own appends. `matched_length` has the same
    length if the read agrees with the element order in `orders`, and is negative otherwise. `is_committed` is
    a mask of the committed transactions.
    """
    unread_appenders, unread_appender_offsets = _find_writers_of_unread_appends(lists, orders, is_committed)
    first_auxiliary_nodes, node_count = _allocate_auxiliary_nodes(unread_appender_offsets, len(is_committed))
    # For each position, the first transaction that happened and appended there or later.
    following = np.full(len(orders.order) + 1, -1, np.int64)
    edge_count = 0
    for k in range(len(orders.longest)):
        last = certain = -1
        for at in range(orders.first[k], orders.first[k + 1]):
            append = orders.order[at]
            if append < 0 or not is_committed[lists.of[append]]:
                continue
            t = lists.of[append]
            if last >= 0 and last != t:
                source[edge_count], target[edge_count], edge_type[edge_count] = last, t, WW
                edge_count += 1
            last = t
            if at < orders.first[k] + orders.certain[k]:
                certain = t
        upcoming = -1
        for at in range(orders.first[k + 1] - 1, orders.first[k] - 1, -1):
            append = orders.order[at]
            if append >= 0 and is_committed[lists.of[append]]:
                upcoming = lists.of[append]
            following[at] = upcoming
        for at in range(unread_appender_offsets[k], unread_appender_offsets[k + 1]):
            if certain >= 0 and certain != unread_appenders[at]:
                source[edge_count], target[edge_count] = certain, unread_appenders[at]
                edge_type[edge_count] = WW + KINDS * _get_isolation_needed_to_prove_commit(
                    lists, unread_appenders[at]
                )
                edge_count += 1
            if last != certain and last != unread_appenders[at]:
                source[edge_count], target[edge_count], edge_type[edge_count] = (
                    last,
                    unread_appenders[at],
                    WW + KINDS * CONSISTENT_VIEW,
                )
                edge_count += 1
        edge_count = _link_auxiliary_nodes(
            first_auxiliary_nodes[k],
            unread_appenders[unread_appender_offsets[k] : unread_appender_offsets[k + 1]],
            source,
            target,
            edge_type,
            edge_count,
        )
    for i in range(len(lists.key)):
        if matched_length[i] == -2:
            continue
        t = lists.of[i]
        k = lists.key[i]
        append = find_last_observed_append(lists, orders, external_length, matched_length, is_committed, i)
        if append >= 0 and lists.of[append] != t:
            source[edge_count], target[edge_count], edge_type[edge_count] = lists.of[append], t, WR
            edge_count += 1
        if matched_length[i] < 0:
            continue
        at = orders.first[k] + matched_length[i]
        if at < orders.first[k + 1] and following[at] >= 0:
            if following[at] != t:
                source[edge_count], target[edge_count], edge_type[edge_count] = t, following[at], RW
                edge_count += 1
            continue
        low, high = unread_appender_offsets[k], unread_appender_offsets[k + 1]
        if first_auxiliary_nodes[k] < 0:
            for j in range(low, high):
                if unread_appenders[j] != t:
                    source[edge_count], target[edge_count], edge_type[edge_count] = t, unread_appenders[j], RW
                    edge_count += 1
            continue
        mine = np.searchsorted(unread_appenders[low:high], t)
        among = low + mine < high and unread_appenders[low + mine] == t
        for how in (RW, WW + KINDS * CONSISTENT_VIEW):
            if how != RW and not among:
                break  # of two appenders, the one that missed the other comes first
            after = mine + 1 if among else 0
            if low + after < high:
                source[edge_count], target[edge_count], edge_type[edge_count] = (
                    t,
                    first_auxiliary_nodes[k] + after,
                    how,
                )
                edge_count += 1
            if among and mine > 0:
                source[edge_count], target[edge_count], edge_type[edge_count] = (
                    t,
                    first_auxiliary_nodes[k] + (high - low) + mine - 1,
                    how,
                )
                edge_count += 1
    edge_count = _add_edges_between_unread_appends(
        lists, orders, unread_appenders, source, target, edge_type, edge_count, len(is_committed)
    )
    return edge_count, node_count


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
    unread_appenders: NDArray[np.int32],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
    edge_count: int,
    transaction_count: int,
) -> int:
    """Add ww edges between transactions whose appends to the same key were never read.

    No read shows the order of such appends. But if transaction A missed an append of B (an rw edge from A to
    B), A's append must be first, because the opposite order would be a G-single anomaly.

    `unread_appenders` lists the transactions with unread appends. The arrays `source`, `target` and
    `edge_type` already hold `edge_count` edges. Return the new number of edges.
    """
    in_tail = np.zeros(transaction_count, np.bool_)
    in_tail[unread_appenders] = True
    for e in range(edge_count):
        one, other = source[e], target[e]
        if edge_type[e] != RW or other >= transaction_count or not in_tail[one] or not in_tail[other]:
            continue
        if _have_unread_appends_to_same_key(lists, orders, one, other):
            source[edge_count], target[edge_count], edge_type[edge_count] = (
                one,
                other,
                WW + KINDS * CONSISTENT_VIEW,
            )
            edge_count += 1
    return edge_count


@njit(cache=True, nogil=True)
def _have_unread_appends_to_same_key(
    lists: ListColumns, orders: VersionOrders, transaction: int, other_transaction: int
) -> bool:
    for i in range(lists.begin[transaction], lists.begin[transaction + 1]):
        if lists.reads[i] or orders.position[i] >= 0:
            continue
        for j in range(lists.begin[other_transaction], lists.begin[other_transaction + 1]):
            if lists.key[i] == lists.key[j] and not lists.reads[j] and orders.position[j] < 0:
                return True
    return False


@njit(cache=True, nogil=True)
def _get_isolation_needed_to_prove_commit(lists: ListColumns, transaction: int) -> int:
    """Return the isolation level that the checker must assume in order to treat `transaction` as committed.

    A transaction that completed as `ok` certainly committed, so the result is NONE. A transaction of unknown
    outcome counts as committed because another transaction read its append. That reasoning is valid only if
    uncommitted writes are invisible, so the result is READ_COMMITTED.
    """
    return NONE if lists.ok[transaction] else READ_COMMITTED


@njit(cache=True, nogil=True)
def _find_writers_of_unread_appends(
    lists: ListColumns, orders: VersionOrders, is_committed: NDArray[np.bool_]
) -> tuple[NDArray[np.int32], NDArray[np.int64]]:
    """Find, for each key, the committed transactions whose appends are missing from the longest list read.

    `is_committed` is a mask of the committed transactions. Return the arrays (unread_appenders, first), in
    which the transactions for key k are `unread_appenders[first[k]:first[k + 1]]`.
    """
    key_count = len(orders.longest)
    first = np.zeros(key_count + 1, np.int64)
    last = np.full(key_count, -1, np.int64)
    for count in (True, False):
        if not count:
            first[1:] = np.cumsum(first[1:])
            unread_appenders = np.empty(first[-1], np.int32)
            at = first[:-1].copy()
            last[:] = -1
        for i in range(len(lists.key)):
            k, t = lists.key[i], lists.of[i]
            if lists.reads[i] or orders.position[i] >= 0 or not is_committed[t] or last[k] == t:
                continue
            last[k] = t
            if count:
                first[k + 1] += 1
            else:
                unread_appenders[at[k]] = t
                at[k] += 1
    return unread_appenders, first


@njit(cache=True, nogil=True)
def _allocate_auxiliary_nodes(
    unread_appender_offsets: NDArray[np.int64], node_count: int
) -> tuple[NDArray[np.int64], int]:
    """Allocate helper nodes that keep the number of edges linear when many appends to a key were never read.

    Key k has m = `unread_appender_offsets[k + 1] - unread_appender_offsets[k]` transactions with unread
    appends. Each reader of the whole list precedes all m, which would take m edges per reader. So if m
    exceeds TAIL_MAX, the key gets 2m consecutive helper nodes: one for each suffix of those transactions,
    then one for each prefix. A reader then needs at most two edges, even if it is one of the m and must skip
    itself.

    `node_count` is the number of graph nodes so far. Return each key's first helper node (-1 if it has none),
    and the new number of nodes.
    """
    first_auxiliary_nodes = np.full(len(unread_appender_offsets) - 1, -1, np.int64)
    for k in range(len(first_auxiliary_nodes)):
        count = unread_appender_offsets[k + 1] - unread_appender_offsets[k]
        if count > TAIL_MAX:
            first_auxiliary_nodes[k] = node_count
            node_count += 2 * count
    return first_auxiliary_nodes, node_count


@njit(cache=True, nogil=True)
def _link_auxiliary_nodes(
    first_auxiliary_node: int,
    unread_appenders: NDArray[np.int32],
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
    edge_count: int,
) -> int:
    count = len(unread_appenders)
    if first_auxiliary_node < 0:
        return edge_count
    for i in range(count):
        for base, step in ((first_auxiliary_node, 1), (first_auxiliary_node + count, -1)):
            source[edge_count], target[edge_count], edge_type[edge_count] = (
                base + i,
                unread_appenders[i],
                LINK,
            )
            edge_count += 1
            if 0 <= i + step < count:
                source[edge_count], target[edge_count], edge_type[edge_count] = (
                    base + i,
                    base + i + step,
                    LINK,
                )
                edge_count += 1
    return edge_count


@njit(cache=True, nogil=True)
def find_last_observed_append(
    lists: ListColumns,
    orders: VersionOrders,
    external_length: NDArray[np.int64],
    matched_length: NDArray[np.int64],
    is_committed: NDArray[np.bool_],
    read: int,
) -> int:
    """Return the append of the last element that `read` saw, or -1 if there is none.

    Only the first `external_length[read]` elements count, which excludes the reader's own appends at the end
    of the list. An element is skipped unless its transaction is in `is_committed`, the mask of committed
    transactions. `matched_length[read]` is negative if the read contradicts the element order in `orders`.
    """
    k = lists.key[read]
    for at in range(external_length[read] - 1, -1, -1):
        if matched_length[read] >= 0:
            append = orders.order[orders.first[k] + at]
        else:
            append = find_writer(lists.slots, lists.key, lists.value, k, lists.elements[lists.low[read] + at])
        if append >= 0 and is_committed[lists.of[append]]:
            return int(append)
    return -1
