"""Infers the commit order of writes from which transactions were visible to each reader.

Theory
------
Suppose that R read x from W, and also saw a transaction V that wrote x. Then V's x is the older one, because
otherwise R would have read it, so V committed before W. Each model defines what R sees
(`checkers.elle.visibility`). That does not depend on the inferred order, so one pass finds all constraints,
and a commit order exists iff they are acyclic (R. Biswas and C. Enea, "On the Complexity of Checking
Transactional Consistency", OOPSLA 2019).

Among one client's transactions that R saw, only the last that wrote x needs an edge. If R sees only the
transactions that it read from, the algorithm iterates over the smaller of V's written keys and R's read keys.
That takes O(n^1.5) for n reads and writes (L. Møldrup and A. Pavlogiannis, "AWDIT", PLDI 2025, who also show
that this is optimal).
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._inference import ReadTable, TransactionChains, WritersByKey
from splitbrain.harness.kernels.cache import njit

NOTHING = -1
"""The edge target that stands for the initial state. No transaction can precede it, so such an edge is a
violation."""


class CommitOrderEdges(NamedTuple):
    """Edges of the form "transaction `source` committed before `target`", each with the read that
    implies it.
    """

    source: NDArray[np.int32]
    target: NDArray[np.int32]
    read: NDArray[np.int64]
    """The row of the read in `ReadTable`."""
    used: NDArray[np.int64]
    """A one-element array with the number of edges."""


@njit(cache=True, nogil=True)
def allocate_commit_order_edges(room: int) -> CommitOrderEdges:
    return CommitOrderEdges(
        np.empty(room, np.int32), np.empty(room, np.int32), np.empty(room, np.int64), np.zeros(1, np.int64)
    )


@njit(cache=True, nogil=True)
def _append_edge(older: CommitOrderEdges, source: int, target: int, read: int) -> CommitOrderEdges:
    """Append an edge from `source` to `target` to the table `older`, and return the table.

    `read` is the read from which the edge was inferred. If the table is full, the edge is appended to a
    larger copy, and the copy is returned.
    """
    at = older.used[0]
    if at == len(older.source):
        more = allocate_commit_order_edges(2 * at + 16)
        more.source[:at], more.target[:at], more.read[:at] = older.source, older.target, older.read
        more.used[0] = at
        older = more
    older.source[at], older.target[at], older.read[at] = source, target, read
    older.used[0] = at + 1
    return older


@njit(cache=True, nogil=True)
def infer_atomic_visibility_edges(reads: ReadTable, writers: WritersByKey, at_once: bool) -> CommitOrderEdges:
    """Infer the order of commits from the rule that a reader sees all of a transaction's writes or none.

    For example, if R read x from W and y from V, and V also wrote x, then V committed before W. With
    `at_once` (read atomic), the order of R's two reads does not matter. Without it (monotonic atomic view),
    the edge is inferred only if R read x after y.
    """
    older = allocate_commit_order_edges(len(reads.key) + 16)
    later = np.full(len(writers.segments) - 1, -1, np.int64)  # by key, the next read of the transaction
    keys = np.empty(len(reads.key), np.int64)
    newest = np.full(len(writers.begin), -1, np.int64)  # by writer, the last reader that was looked at
    low = 0
    while low < len(reads.key):
        high = low + 1
        while high < len(reads.key) and reads.reader[high] == reads.reader[low]:
            high += 1
        count = 0
        first = np.zeros(high - low, np.bool_)
        for i in range(low, high):
            writer = reads.writer[i]
            if writer >= 0 and newest[writer] != reads.reader[i]:
                newest[writer] = reads.reader[i]
                first[i - low] = True
            if at_once and later[reads.key[i]] < 0:
                later[reads.key[i]] = i
                keys[count] = reads.key[i]
                count += 1
        for i in range(high - 1, low - 1, -1):
            writer, following = reads.writer[i], later[reads.key[i]]
            if following >= 0 and reads.writer[following] != writer:  # it read the key twice
                if writer >= 0:
                    older = _append_edge(older, writer, reads.writer[following], following)
                if at_once and reads.writer[following] >= 0:
                    older = _append_edge(older, reads.writer[following], writer, i)
            if first[i - low]:
                older = _add_edges_from_observed_writer(older, reads, writers, i, later, keys[:count])
            if at_once:
                continue
            if following < 0:
                keys[count] = reads.key[i]
                count += 1
            later[reads.key[i]] = i
        for k in keys[:count]:
            later[k] = -1
        low = high
    return older


@njit(cache=True, nogil=True)
def _add_edges_from_observed_writer(
    older: CommitOrderEdges,
    reads: ReadTable,
    writers: WritersByKey,
    i: int,
    later: NDArray[np.int64],
    keys: NDArray[np.int64],
) -> CommitOrderEdges:
    """Add the commit-order edges that follow from read `i`, given that a transaction's writes appear
    together.

    Suppose that read `i` got its value from transaction W, which also wrote y. If the same reader got y from
    another transaction V, then W committed before V.

    `keys` lists the keys y to consider, and `later[y]` is the reader's read of y. The edges are appended to
    the table `older`. Return that table, or a larger copy if it was full.
    """
    writer = reads.writer[i]
    written = writers.keys[writers.begin[writer] : writers.begin[writer + 1]]
    if len(written) <= len(keys):
        for k in written:
            if later[k] >= 0 and reads.writer[later[k]] != writer:
                older = _append_edge(older, writer, reads.writer[later[k]], later[k])
        return older
    for k in keys:
        at = np.searchsorted(written, k)
        if at < len(written) and written[at] == k and reads.writer[later[k]] != writer:
            older = _append_edge(older, writer, reads.writer[later[k]], later[k])
    return older


@njit(cache=True, nogil=True)
def infer_session_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains
) -> CommitOrderEdges:
    """Infer commit-order edges from the rule that a transaction sees all earlier transactions of its client.

    So if the client wrote a key and later read it from a different transaction, the client's write committed
    first. `chains` has each client's transactions in order.
    """
    older = allocate_commit_order_edges(len(reads.key) + 16)
    for i in range(len(reads.key)):
        reader, k = reads.reader[i], reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        s = begin + np.searchsorted(writers.chain[begin:end], chains.chain[reader])
        if s == end or writers.chain[s] != chains.chain[reader]:
            continue
        older = _add_edge_from_last_visible_writer(older, reads, writers, i, s, chains.position[reader] - 1)
    return older


@njit(cache=True, nogil=True)
def fill_session_clocks(
    reads: ReadTable, chains: TransactionChains, block: int, clock: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each transaction, to say which transactions of each client it has seen.

    Transaction t has seen u if t read from u, or if an earlier transaction of t's client did. `chains` has
    each client's transactions in order. The transactions must be numbered in invocation order.

    One call handles the clients from number `block` on, one per column of the output array `clock`. `clock[t,
    c]` becomes the position of the latest transaction of client `block + c` that t has seen, or -1.
    """
    width = clock.shape[1]
    known = np.full((chains.number, width), -1, np.int32)
    i = 0
    for t in range(len(chains.chain)):
        own = chains.chain[t]
        while i < len(reads.key) and reads.reader[i] == t:
            writer = reads.writer[i]
            if writer >= 0:
                c = chains.chain[writer] - block
                if 0 <= c < width:
                    known[own, c] = max(known[own, c], chains.position[writer])
            i += 1
        if own >= 0:
            clock[t] = known[own]


@njit(cache=True, nogil=True)
def add_edges_from_vector_clocks(
    older: CommitOrderEdges,
    reads: ReadTable,
    writers: WritersByKey,
    chains: TransactionChains,
    block: int,
    clock: NDArray[np.int32],
) -> CommitOrderEdges:
    """Add the commit-order edges that follow from the rule that a read returns the newest visible write.

    That is, if R read x from W, and another writer V of x is visible to R, then V committed before W.

    `chains` partitions the transactions into ordered sequences. `clock` says which are visible: reader r sees
    those of chain `block + c` up to position `clock[r, c]`. The edges are appended to the table `older`.
    Return that table, or a larger copy if it was full.
    """
    for i in range(len(reads.key)):
        reader, k = reads.reader[i], reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(begin + np.searchsorted(writers.chain[begin:end], block), end):
            chain = writers.chain[s]
            if chain >= block + clock.shape[1]:
                break
            until = clock[reader, chain - block]
            if chain == chains.chain[reader]:
                until = chains.position[reader] - 1
            older = _add_edge_from_last_visible_writer(older, reads, writers, i, s, until)
    return older


@njit(cache=True, nogil=True)
def _add_edge_from_last_visible_writer(
    older: CommitOrderEdges, reads: ReadTable, writers: WritersByKey, i: int, s: int, until: int
) -> CommitOrderEdges:
    """Add the edge "V committed before W" if read `i` returned W's value although V's write was visible.

    V is chosen from group `s` of the index `writers`. That group has the writers of the read's key in one
    ordered sequence of transactions, such as one client's. V is the last of them at or before position
    `until` of the sequence. No edge is added if there is no such V, or if V is W.

    The edge is appended to the table `older`. Return that table, or a larger copy if it was full.
    """
    low, high = writers.first[s], writers.first[s + 1]
    at = low + np.searchsorted(writers.position[low:high], until, side="right") - 1
    if at >= low and writers.transaction[at] != reads.writer[i]:
        older = _append_edge(older, writers.transaction[at], reads.writer[i], i)
    return older
