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
from splitbrain.harness.support.kernels.dispatch import njit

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
def allocate_commit_order_edges(capacity: int) -> CommitOrderEdges:
    return CommitOrderEdges(
        np.empty(capacity, np.int32),
        np.empty(capacity, np.int32),
        np.empty(capacity, np.int64),
        np.zeros(1, np.int64),
    )


@njit(cache=True, nogil=True)
def _append_edge(edges: CommitOrderEdges, source: int, target: int, read: int) -> CommitOrderEdges:
    """Append an edge from `source` to `target` to `edges`, and return the table.

    `read` is the read from which the edge was inferred. If the table is full, the edge is appended to a
    larger copy, and the copy is returned.
    """
    at = edges.used[0]
    if at == len(edges.source):
        more = allocate_commit_order_edges(2 * at + 16)
        more.source[:at], more.target[:at], more.read[:at] = edges.source, edges.target, edges.read
        more.used[0] = at
        edges = more
    edges.source[at], edges.target[at], edges.read[at] = source, target, read
    edges.used[0] = at + 1
    return edges


@njit(cache=True, nogil=True)
def infer_atomic_visibility_edges(
    reads: ReadTable, writers: WritersByKey, is_read_atomic: bool
) -> CommitOrderEdges:
    """Infer the order of commits from the rule that a reader sees all of a transaction's writes or none.

    For example, if R read x from W and y from V, and V also wrote x, then V committed before W. With
    `is_read_atomic`, the order of R's two reads does not matter. Without it (monotonic atomic view), the edge
    is inferred only if R read x after y.
    """
    edges = allocate_commit_order_edges(len(reads.key) + 16)
    later_read_by_key = np.full(
        len(writers.segments) - 1, -1, np.int64
    )  # by key, the next read of the transaction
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
            if is_read_atomic and later_read_by_key[reads.key[i]] < 0:
                later_read_by_key[reads.key[i]] = i
                keys[count] = reads.key[i]
                count += 1
        for i in range(high - 1, low - 1, -1):
            writer, following = reads.writer[i], later_read_by_key[reads.key[i]]
            if following >= 0 and reads.writer[following] != writer:  # it read the key twice
                if writer >= 0:
                    edges = _append_edge(edges, writer, reads.writer[following], following)
                if is_read_atomic and reads.writer[following] >= 0:
                    edges = _append_edge(edges, reads.writer[following], writer, i)
            if first[i - low]:
                edges = _add_edges_from_observed_writer(
                    edges, reads, writers, i, later_read_by_key, keys[:count]
                )
            if is_read_atomic:
                continue
            if following < 0:
                keys[count] = reads.key[i]
                count += 1
            later_read_by_key[reads.key[i]] = i
        for k in keys[:count]:
            later_read_by_key[k] = -1
        low = high
    return edges


@njit(cache=True, nogil=True)
def _add_edges_from_observed_writer(
    edges: CommitOrderEdges,
    reads: ReadTable,
    writers: WritersByKey,
    read: int,
    later_read_by_key: NDArray[np.int64],
    keys: NDArray[np.int64],
) -> CommitOrderEdges:
    """Add the commit-order edges that `read` implies if a reader sees all of a transaction's writes or none.

    Suppose that `read` got its value from transaction W, which also wrote the key y. If the same reader got y
    from another transaction V, then W committed before V.

    `keys` lists the keys y to consider, and `later_read_by_key[y]` is the reader's read of y. The edges are
    appended to the table `edges`. Return that table, or a larger copy if it was full.
    """
    writer = reads.writer[read]
    written = writers.keys[writers.begin[writer] : writers.begin[writer + 1]]
    if len(written) <= len(keys):
        for k in written:
            if later_read_by_key[k] >= 0 and reads.writer[later_read_by_key[k]] != writer:
                edges = _append_edge(edges, writer, reads.writer[later_read_by_key[k]], later_read_by_key[k])
        return edges
    for k in keys:
        at = np.searchsorted(written, k)
        if at < len(written) and written[at] == k and reads.writer[later_read_by_key[k]] != writer:
            edges = _append_edge(edges, writer, reads.writer[later_read_by_key[k]], later_read_by_key[k])
    return edges


@njit(cache=True, nogil=True)
def infer_session_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains
) -> CommitOrderEdges:
    """Infer commit-order edges from the rule that a transaction sees all earlier transactions of its client.

    So if the client wrote a key and later read it from a different transaction, the client's write committed
    first. `chains` has each client's transactions in order.
    """
    edges = allocate_commit_order_edges(len(reads.key) + 16)
    for i in range(len(reads.key)):
        reader, k = reads.reader[i], reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        s = begin + np.searchsorted(writers.chain[begin:end], chains.chain[reader])
        if s == end or writers.chain[s] != chains.chain[reader]:
            continue
        edges = _add_edge_from_last_visible_writer(edges, reads, writers, i, s, chains.position[reader] - 1)
    return edges


@njit(cache=True, nogil=True)
def compute_session_vector_clocks(
    reads: ReadTable, chains: TransactionChains, first_chain: int, clocks: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each transaction, to say which transactions of each client it has seen.

    Transaction t has seen u if t read from u, or if an earlier transaction of t's client did. `chains` has
    each client's transactions in order. The transactions must be numbered in invocation order.

    One call handles the clients from number `first_chain` on, one per column of the output array `clocks`.
    `clocks[t, c]` becomes the position of the latest transaction of client `first_chain + c` that t has seen,
    or -1.
    """
    width = clocks.shape[1]
    known = np.full((chains.number, width), -1, np.int32)
    i = 0
    for t in range(len(chains.chain)):
        own = chains.chain[t]
        while i < len(reads.key) and reads.reader[i] == t:
            writer = reads.writer[i]
            if writer >= 0:
                c = chains.chain[writer] - first_chain
                if 0 <= c < width:
                    known[own, c] = max(known[own, c], chains.position[writer])
            i += 1
        if own >= 0:
            clocks[t] = known[own]


@njit(cache=True, nogil=True)
def add_edges_from_vector_clocks(
    edges: CommitOrderEdges,
    reads: ReadTable,
    writers: WritersByKey,
    chains: TransactionChains,
    first_chain: int,
    clocks: NDArray[np.int32],
) -> CommitOrderEdges:
    """Add the commit-order edges that follow from the rule that a read returns the newest visible write.

    That is, if R read x from W, and another writer V of x is visible to R, then V committed before W.

    `chains` partitions the transactions into ordered sequences. `clocks` says which are visible: reader r
    sees those of chain `first_chain + c` up to position `clocks[r, c]`. The edges are appended to the table
    `edges`. Return that table, or a larger copy if it was full.
    """
    for i in range(len(reads.key)):
        reader, k = reads.reader[i], reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(begin + np.searchsorted(writers.chain[begin:end], first_chain), end):
            chain = writers.chain[s]
            if chain >= first_chain + clocks.shape[1]:
                break
            until = clocks[reader, chain - first_chain]
            if chain == chains.chain[reader]:
                until = chains.position[reader] - 1
            edges = _add_edge_from_last_visible_writer(edges, reads, writers, i, s, until)
    return edges


@njit(cache=True, nogil=True)
def _add_edge_from_last_visible_writer(
    edges: CommitOrderEdges,
    reads: ReadTable,
    writers: WritersByKey,
    read: int,
    writer_group: int,
    last_visible_position: int,
) -> CommitOrderEdges:
    """Add the edge "V committed before W" if `read` returned W's value although V's write was visible.

    V is chosen from group `writer_group` of the index `writers`. That group has the writers of the read's key
    in one ordered sequence of transactions, such as one client's. V is the last of them at or before position
    `last_visible_position` of the sequence. No edge is added if there is no such V, or if V is W.

    The edge is appended to `edges`. Return that table, or a larger copy if it was full.
    """
    low, high = writers.first[writer_group], writers.first[writer_group + 1]
    at = low + np.searchsorted(writers.position[low:high], last_visible_position, side="right") - 1
    if at >= low and writers.transaction[at] != reads.writer[read]:
        edges = _append_edge(edges, writers.transaction[at], reads.writer[read], read)
    return edges
