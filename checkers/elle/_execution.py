"""Executes transactions serially in a greedy order, to guess the order of a history's writes."""

from __future__ import annotations

from heapq import heappop, heappush
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._graph import KINDS, RW
from splitbrain.checkers.elle._inference import ReadTable
from splitbrain.harness.support.kernels.dispatch import njit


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
    reads: ReadTable, write_offsets: NDArray[np.int64], written_keys: NDArray[np.int64], key_count: int
) -> DatabaseState:
    readers, unread = np.zeros(len(written_keys), np.int64), np.zeros(key_count, np.int64)
    for i in range(len(reads.key)):
        writer = reads.writer[i]
        if writer < 0:
            unread[reads.key[i]] += 1
            continue
        at = write_offsets[writer] + np.searchsorted(
            written_keys[write_offsets[writer] : write_offsets[writer + 1]], reads.key[i]
        )
        if at < write_offsets[writer + 1] and written_keys[at] == reads.key[i]:
            readers[at] += 1
    reads_of = np.searchsorted(reads.reader, np.arange(len(write_offsets)))
    current = np.full(key_count, -1, np.int64)
    return DatabaseState(reads, reads_of, write_offsets, written_keys, readers, current, unread)


@njit(cache=True, nogil=True)
def _find_key_with_pending_readers(database: DatabaseState, transaction: int) -> int:
    """Return a key that `transaction` must not overwrite yet, or -1 if there is none.

    A key must not be overwritten while its current value in the simulated `database` is still to be read by a
    transaction that has not run.
    """
    reads = database.reads
    for at in range(database.begin[transaction], database.begin[transaction + 1]):
        key = database.keys[at]
        others = database.unread[key]
        for i in range(database.reads_of[transaction], database.reads_of[transaction + 1]):
            if reads.key[i] == key and reads.writer[i] == database.current[key]:
                others -= 1
        if others > 0:
            return int(key)
    return -1


@njit(cache=True, nogil=True)
def simulate_serial_execution(
    adjacency_arrays: tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int8]],
    component: NDArray[np.int32],
    reads: ReadTable,
    write_offsets: NDArray[np.int64],
    written_keys: NDArray[np.int64],
    key_count: int,
    priority: NDArray[np.int64],
) -> NDArray[np.int64]:
    """Guess a serial order of the transactions by running them one at a time against a simulated database.

    Return an array with each graph node's position in that order. The graph's first nodes are the
    transactions.

    - `adjacency_arrays` is the dependency graph, as `_graph.group_edges_by_source` returns it.
    - `component` has each node's strongly connected component. Within a component, rw edges are ignored.
    - `reads` has the transactions' reads. Transaction t writes the keys
      `written_keys[write_offsets[t]:write_offsets[t + 1]]`.
    - `priority` has a distinct number for each node, from 0 up. Where there is a choice, the node with the
      lowest number runs first.

    A node is ready once its predecessors have run, and so have all readers of the values that it overwrites.
    Ready nodes run first. If no node is ready, a node that had to wait for readers runs anyway. If there is
    no such node either, any remaining node may run.
    """
    edge_offsets, targets, edge_types = adjacency_arrays
    nodes, transactions = len(edge_offsets) - 1, len(write_offsets) - 1
    waits_for = np.zeros(nodes, np.int64)
    for v in range(nodes):
        for i in range(edge_offsets[v], edge_offsets[v + 1]):
            if edge_types[i] % KINDS != RW or component[v] != component[targets[i]]:
                waits_for[targets[i]] += 1
    by_rank = np.empty(nodes, np.int64)
    for v in range(nodes):
        by_rank[priority[v]] = v
    database = _build_initial_state(reads, write_offsets, written_keys, key_count)
    # per key, a list of the transactions that wait to overwrite it
    first_blocked_writer = np.full(key_count, -1, np.int64)
    next_blocked_writer = np.full(nodes, -1, np.int64)
    serial_position = np.full(nodes, -1, np.int64)
    ready_heap = [np.int64(0) for _ in range(0)]
    late = [np.int64(0) for _ in range(0)]
    for node in range(nodes):
        if waits_for[node] == 0:
            heappush(ready_heap, priority[node])
    number = next_rank = 0
    while number < nodes:
        forced = len(ready_heap) == 0
        if not forced:
            node = by_rank[heappop(ready_heap)]
        elif len(late) > 0:
            node = by_rank[heappop(late)]
        else:
            node = by_rank[next_rank]
            next_rank += 1
        if serial_position[node] >= 0:
            continue
        if node < transactions and not forced:
            too_early = _find_key_with_pending_readers(database, node)
            if too_early >= 0:
                next_blocked_writer[node], first_blocked_writer[too_early] = (
                    first_blocked_writer[too_early],
                    node,
                )
                heappush(late, priority[node])
                continue
        serial_position[node] = number
        number += 1
        if node < transactions:
            _execute_transaction(
                database, node, first_blocked_writer, next_blocked_writer, priority, ready_heap
            )
        for i in range(edge_offsets[node], edge_offsets[node + 1]):
            if edge_types[i] % KINDS != RW or component[node] != component[targets[i]]:
                waits_for[targets[i]] -= 1
                if waits_for[targets[i]] == 0:
                    heappush(ready_heap, priority[targets[i]])
    return serial_position


@njit(cache=True, nogil=True)
def _execute_transaction(
    database: DatabaseState,
    transaction: int,
    first_blocked_writer: NDArray[np.int64],
    next_blocked_writer: NDArray[np.int64],
    priority: NDArray[np.int64],
    ready_heap: list[np.int64],
) -> None:
    """Apply the reads and writes of `transaction` to the simulated `database`.

    This may unblock transactions that are waiting to overwrite a key. They are unblocked once the key's value
    has at most one reader left.

    The waiting transactions form a linked list: `first_blocked_writer[key]` is the first, and
    `next_blocked_writer[t]` comes after t. Unblocking t pushes its priority, `priority[t]`, onto
    `ready_heap`.
    """
    reads = database.reads
    for i in range(database.reads_of[transaction], database.reads_of[transaction + 1]):
        key = reads.key[i]
        if reads.writer[i] == database.current[key]:
            database.unread[key] -= 1
            if database.unread[key] <= 1:
                _unblock_writers_of_key(key, first_blocked_writer, next_blocked_writer, priority, ready_heap)
    for at in range(database.begin[transaction], database.begin[transaction + 1]):
        key = database.keys[at]
        database.current[key], database.unread[key] = transaction, database.readers[at]
        if database.readers[at] <= 1:
            _unblock_writers_of_key(key, first_blocked_writer, next_blocked_writer, priority, ready_heap)


@njit(cache=True, nogil=True)
def _unblock_writers_of_key(
    key: int,
    first_blocked_writer: NDArray[np.int64],
    next_blocked_writer: NDArray[np.int64],
    priority: NDArray[np.int64],
    ready_heap: list[np.int64],
) -> None:
    node = first_blocked_writer[key]
    first_blocked_writer[key] = -1
    while node >= 0:
        heappush(ready_heap, priority[node])
        node = next_blocked_writer[node]
