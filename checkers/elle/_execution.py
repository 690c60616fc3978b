"""Executes transactions serially in a greedy order, to guess the order of a history's writes."""

from __future__ import annotations

from heapq import heappop, heappush
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._graph import KINDS, RW
from splitbrain.checkers.elle._inference import ReadTable
from splitbrain.harness.kernels.cache import njit


class DatabaseState(NamedTuple):
    """The simulated database state after the transactions that were executed so far."""

    reads: ReadTable
    reads_of: NDArray[np.int64]
    """The reads of transaction t are those from reads_of[t] to reads_of[t + 1]."""
    begin: NDArray[np.int64]
    keys: NDArray[np.int64]
    """The keys that transaction t writes are keys[begin[t]:begin[t + 1]], sorted."""
    readers: NDArray[np.int64]
    """The number of reads of each write in `keys`."""
    current: NDArray[np.int64]
    """For each key, the transaction that wrote its current value, or -1."""
    unread: NDArray[np.int64]
    """For each key, the number of reads of its current value that are not yet executed."""


@njit(cache=True, nogil=True)
def _build_initial_state(
    reads: ReadTable, begin: NDArray[np.int64], keys: NDArray[np.int64], number_of_keys: int
) -> DatabaseState:
    readers, unread = np.zeros(len(keys), np.int64), np.zeros(number_of_keys, np.int64)
    for i in range(len(reads.key)):
        writer = reads.writer[i]
        if writer < 0:
            unread[reads.key[i]] += 1
            continue
        at = begin[writer] + np.searchsorted(keys[begin[writer] : begin[writer + 1]], reads.key[i])
        if at < begin[writer + 1] and keys[at] == reads.key[i]:
            readers[at] += 1
    reads_of = np.searchsorted(reads.reader, np.arange(len(begin)))
    current = np.full(number_of_keys, -1, np.int64)
    return DatabaseState(reads, reads_of, begin, keys, readers, current, unread)


@njit(cache=True, nogil=True)
def _find_key_with_pending_readers(store: DatabaseState, node: int) -> int:
    """Return a key that transaction `node` must not overwrite yet, or -1 if there is none.

    A key must not be overwritten while its current value in the simulated database `store` is still to be
    read by a transaction that has not run.
    """
    reads = store.reads
    for at in range(store.begin[node], store.begin[node + 1]):
        key = store.keys[at]
        others = store.unread[key]
        for i in range(store.reads_of[node], store.reads_of[node + 1]):
            if reads.key[i] == key and reads.writer[i] == store.current[key]:
                others -= 1
        if others > 0:
            return int(key)
    return -1


@njit(cache=True, nogil=True)
def simulate_serial_execution(
    rows: tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int8]],
    component: NDArray[np.int32],
    reads: ReadTable,
    begin: NDArray[np.int64],
    keys: NDArray[np.int64],
    number_of_keys: int,
    rank: NDArray[np.int64],
) -> NDArray[np.int64]:
    """Guess a serial order of the transactions by running them one at a time against a simulated database.

    Return the position in that order of each node of the dependency graph. The graph's first nodes are the
    transactions.

    - `rows` is the graph, as `_graph.group_edges_by_source` returns it.
    - `component` has each node's strongly connected component. Within a component, rw edges are ignored.
    - `reads` has the transactions' reads. Transaction t writes the keys `keys[begin[t]:begin[t + 1]]`.
    - `rank` has each node's priority, as a permutation of 0, 1, and so on.

    A node is ready once its predecessors have run, and so have all readers of the values that it overwrites.
    The ready node with the lowest rank runs next. If no node is ready, the lowest-ranked node that had to
    wait for readers runs, or else the lowest-ranked remaining node.
    """
    first, to, how = rows
    nodes, transactions = len(first) - 1, len(begin) - 1
    waits_for = np.zeros(nodes, np.int64)
    for v in range(nodes):
        for i in range(first[v], first[v + 1]):
            if how[i] % KINDS != RW or component[v] != component[to[i]]:
                waits_for[to[i]] += 1
    by_rank = np.empty(nodes, np.int64)
    by_rank[rank] = np.arange(nodes)
    store = _build_initial_state(reads, begin, keys, number_of_keys)
    # per key, a list of the transactions that wait to overwrite it
    held = np.full(number_of_keys, -1, np.int64)
    following = np.full(nodes, -1, np.int64)
    turn = np.full(nodes, -1, np.int64)
    ready = [np.int64(0) for _ in range(0)]
    late = [np.int64(0) for _ in range(0)]
    for node in range(nodes):
        if waits_for[node] == 0:
            heappush(ready, rank[node])
    number = next_rank = 0
    while number < nodes:
        forced = len(ready) == 0
        if not forced:
            node = by_rank[heappop(ready)]
        elif len(late) > 0:
            node = by_rank[heappop(late)]
        else:
            node = by_rank[next_rank]
            next_rank += 1
        if turn[node] >= 0:
            continue
        if node < transactions and not forced:
            too_early = _find_key_with_pending_readers(store, node)
            if too_early >= 0:
                following[node], held[too_early] = held[too_early], node
                heappush(late, rank[node])
                continue
        turn[node] = number
        number += 1
        if node < transactions:
            _execute_transaction(store, node, held, following, rank, ready)
        for i in range(first[node], first[node + 1]):
            if how[i] % KINDS != RW or component[node] != component[to[i]]:
                waits_for[to[i]] -= 1
                if waits_for[to[i]] == 0:
                    heappush(ready, rank[to[i]])
    return turn


@njit(cache=True, nogil=True)
def _execute_transaction(
    store: DatabaseState,
    node: int,
    held: NDArray[np.int64],
    following: NDArray[np.int64],
    rank: NDArray[np.int64],
    ready: list[np.int64],
) -> None:
    """Apply the reads and writes of transaction `node` to the simulated database `store`.

    This may unblock transactions that are waiting to overwrite a key. They are unblocked once the key's value
    has at most one reader left.

    The waiting transactions form a linked list: `held[key]` is the first, and `following[t]` comes after t.
    Unblocking t pushes its priority, `rank[t]`, onto the heap `ready`.
    """
    reads = store.reads
    for i in range(store.reads_of[node], store.reads_of[node + 1]):
        key = reads.key[i]
        if reads.writer[i] == store.current[key]:
            store.unread[key] -= 1
            if store.unread[key] <= 1:
                _unblock_writers_of_key(key, held, following, rank, ready)
    for at in range(store.begin[node], store.begin[node + 1]):
        key = store.keys[at]
        store.current[key], store.unread[key] = node, store.readers[at]
        if store.readers[at] <= 1:
            _unblock_writers_of_key(key, held, following, rank, ready)


@njit(cache=True, nogil=True)
def _unblock_writers_of_key(
    key: int,
    held: NDArray[np.int64],
    following: NDArray[np.int64],
    rank: NDArray[np.int64],
    ready: list[np.int64],
) -> None:
    node = held[key]
    held[key] = -1
    while node >= 0:
        heappush(ready, rank[node])
        node = following[node]
