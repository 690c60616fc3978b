"""Infers the order of a register's writes from the other dependencies between transactions.

Theory
------
Every value is written once, so a read identifies its write (wr). The order of a key's writes is not
observable, and must be inferred. Suppose that R read W's value of a key, and that W2 also wrote that key.

- If W precedes W2, then R precedes W2 (rw), because R did not see W2's value.
- If W2 precedes R, then W2 precedes W (ww), because otherwise R would have seen W2's value.
- If R missed W2, and both write some common key, then R's write is first (ww). Otherwise there is a G-single.

"Precedes" means any path in the graph: reads, process order, real time and earlier inferences. So the rules
are applied until nothing new follows. A read of the initial state precedes all writers of its key.

*Chains.* Testing all pairs W and W2 would be quadratic. But the transactions form a few totally ordered
chains: one per client or, in real time, as many as ran concurrently. A vector clock gives each node the first
transaction of each chain that it precedes, and another the last that precedes it. Each read then needs at
most one new edge of each kind per chain, because the others follow along the chain. Clocks are computed for
CLOCK chains at a time.

*Premises.* A rule is sound because the opposite order of the values would close a cycle with the path from W
to W2. That cycle is G1c or G-single if the path has no rw edge, and G2 otherwise. So an inference over paths
without rw holds in every model that forbids G-single, including snapshot isolation. An inference over other
paths holds only under serializability. Each edge records its premise (`_graph.CONSISTENT_VIEW` or
`SERIALIZABLE`), which limits the severity of a cycle through it.

The inference misses orders that follow only from trying both alternatives; the problem is NP-complete
(Papadimitriou 1979). It never rejects a valid history.

Complexity: O(edges x chains) per round, for a few rounds.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._graph import KINDS, NONE, RW
from splitbrain.harness.support.kernels.dispatch import njit

NEVER = np.int32(2**31 - 1)
NO_SUM = -(1 << 62)
CLOCK = 32


class TransactionChains(NamedTuple):
    """A partition of the transactions into chains.

    A chain is a sequence of transactions whose order is known, such as the transactions of one client.
    """

    chain: NDArray[np.int32]
    """The chain of each transaction, or -1 if it is in none."""
    position: NDArray[np.int32]
    """The position of each transaction in its chain: 0, 1, 2, ..."""
    number: int


@njit(cache=True, nogil=True)
def partition_by_real_time(
    event_count: int, invoke: NDArray[np.int64], complete: NDArray[np.int64]
) -> TransactionChains:
    """Partition the transactions into as few sequences (chains) as possible.

    The transactions of one chain do not overlap in time. The history has `event_count` events. Transaction t
    begins at the event `invoke[t]`, or is left out if that is -1. It ends at the event `complete[t]`, which
    is -1 if its end is unknown.
    """
    begins = np.full(event_count, -1, np.int32)
    following = np.full(len(invoke), -1, np.int32)  # a linked list of the transactions that end at one event
    ends = np.full(event_count, -1, np.int32)
    for t in range(len(invoke)):
        if invoke[t] >= 0:
            begins[invoke[t]] = t
            if complete[t] >= 0:
                following[t] = ends[complete[t]]
                ends[complete[t]] = t
    chain = np.full(len(invoke), -1, np.int32)
    position = np.zeros(len(invoke), np.int32)
    free = np.empty(len(invoke), np.int32)  # the last transactions of the chains that can be extended
    idle = count = 0
    for event in range(event_count):
        t = ends[event]
        while t >= 0:
            free[idle] = t
            idle += 1
            t = following[t]
        t = begins[event]
        if t < 0:
            continue
        if idle:
            idle -= 1
            chain[t] = chain[free[idle]]
            position[t] = position[free[idle]] + 1
        else:
            chain[t] = count
            count += 1
    return TransactionChains(chain, position, count)


@njit(cache=True, nogil=True)
def partition_by_process(
    process: NDArray[np.int64], is_committed: NDArray[np.bool_], process_count: int
) -> TransactionChains:
    chain = np.full(len(process), -1, np.int32)
    position = np.zeros(len(process), np.int32)
    length = np.zeros(process_count, np.int32)
    for t in range(len(process)):
        if is_committed[t]:
            chain[t] = process[t]
            position[t] = length[process[t]]
            length[process[t]] += 1
    return TransactionChains(chain, position, process_count)


@njit(cache=True, nogil=True)
def partition_into_paths(
    edge_offsets: NDArray[np.int64],
    targets: NDArray[np.int32],
    edge_types: NDArray[np.int8],
    allowed_edge_types: NDArray[np.bool_],
    component: NDArray[np.int32],
    is_on_no_cycle: NDArray[np.bool_],
    transaction_count: int,
) -> TransactionChains:
    """Partition the transactions into sequences (chains), each of which is a path in the dependency graph.

    `edge_offsets`, `targets` and `edge_types` are the graph, as `_graph.group_edges_by_source` returns it,
    and its first `transaction_count` nodes are the transactions. A path uses only the edge types in the mask
    `allowed_edge_types`. `component` numbers the strongly connected components in reverse topological order.
    Only the transactions in the mask `is_on_no_cycle`, which must be on no cycle, are put into chains.

    The algorithm is greedy: it extends each chain by the first successor that is not yet in a chain.
    """
    order = sort_nodes_by_component(component, len(component))[::-1]
    chain = np.full(transaction_count, -1, np.int32)
    position = np.zeros(transaction_count, np.int32)
    count = 0
    for v in order:
        if v >= transaction_count or not is_on_no_cycle[v]:
            continue
        if chain[v] < 0:
            chain[v] = count
            count += 1
        for i in range(edge_offsets[v], edge_offsets[v + 1]):
            w = targets[i]
            if (
                allowed_edge_types[edge_types[i]]
                and w < transaction_count
                and is_on_no_cycle[w]
                and chain[w] < 0
            ):
                chain[w] = chain[v]
                position[w] = position[v] + 1
                break
    return TransactionChains(chain, position, count)


# --- Clocks --------------------------------------------------------------------------------------------


class TopologicallySortedGraph(NamedTuple):
    """A dependency graph, with its nodes sorted so that successors come before their predecessors.

    The nodes of one strongly connected component are adjacent in that order.
    """

    edge_offsets: NDArray[np.int64]
    targets: NDArray[np.int32]
    edge_types: NDArray[np.int8]
    allowed_edge_types: NDArray[np.bool_]
    component: NDArray[np.int32]
    order: NDArray[np.int64]
    """The nodes sorted by component, with successors before their predecessors."""


@njit(cache=True, nogil=True)
def sort_nodes_by_component(component: NDArray[np.int32], count: int) -> NDArray[np.int64]:
    """Return the nodes in the order of their components, which are numbered below `count`. It is a counting
    sort."""
    first = np.zeros(count + 1, np.int64)
    for v in range(len(component)):
        first[component[v] + 1] += 1
    for number in range(count):
        first[number + 1] += first[number]
    order = np.empty(len(component), np.int64)
    for v in range(len(component)):
        order[first[component[v]]] = v
        first[component[v]] += 1
    return order


@njit(cache=True, nogil=True)
def compute_successor_vector_clocks(
    graph: TopologicallySortedGraph, chains: TransactionChains, first_chain: int, clocks: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each node of `graph`, to say which transactions follow it.

    `chains` partitions the transactions into ordered sequences. One call handles the chains from number
    `first_chain` on, one per column of the output array `clocks`. `clocks[v, c]` becomes the position, in
    chain `first_chain + c`, of the earliest transaction that node v can reach, or NEVER if there is none. A
    node reaches itself.
    """
    edge_offsets, targets, component, order = graph.edge_offsets, graph.targets, graph.component, graph.order
    width = clocks.shape[1]
    clocks[:] = NEVER
    clock = np.empty(width, np.int32)  # a separate array lets the compiler vectorize the inner loops
    low = 0
    while low < len(order):
        high = low + 1
        while high < len(order) and component[order[high]] == component[order[low]]:
            high += 1
        for c in range(width):  # the nodes of one component share a clock
            clock[c] = NEVER
        for n in range(low, high):
            v = order[n]
            for i in range(edge_offsets[v], edge_offsets[v + 1]):
                if graph.allowed_edge_types[graph.edge_types[i]]:
                    w = targets[i]
                    for c in range(width):
                        clock[c] = min(clock[c], clocks[w, c])
            if v < len(chains.chain):
                column = chains.chain[v] - first_chain
                if 0 <= column < width:
                    clock[column] = min(clock[column], chains.position[v])
        for n in range(low, high):
            v = order[n]
            for c in range(width):
                clocks[v, c] = clock[c]
        low = high


@njit(cache=True, nogil=True)
def compute_predecessor_vector_clocks(
    graph: TopologicallySortedGraph, chains: TransactionChains, first_chain: int, clocks: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each node of `graph`, to say which transactions precede it.

    `chains` partitions the transactions into ordered sequences. One call handles the chains from number
    `first_chain` on, one per column of the output array `clocks`. `clocks[v, c]` becomes the position, in
    chain `first_chain + c`, of the latest transaction that can reach node v, or -1 if there is none. A node
    reaches itself.
    """
    edge_offsets, targets, component, order = graph.edge_offsets, graph.targets, graph.component, graph.order
    width = clocks.shape[1]
    clocks[:] = -1
    clock = np.empty(width, np.int32)  # as in `compute_successor_vector_clocks`
    high = len(order)
    while high > 0:
        low = high - 1
        while low > 0 and component[order[low - 1]] == component[order[low]]:
            low -= 1
        for c in range(width):
            clock[c] = -1
        for n in range(low, high):
            v = order[n]
            for c in range(width):
                clock[c] = max(clock[c], clocks[v, c])
            if v < len(chains.chain):
                column = chains.chain[v] - first_chain
                if 0 <= column < width:
                    clock[column] = max(clock[column], chains.position[v])
        for n in range(low, high):
            v = order[n]
            for c in range(width):
                clocks[v, c] = clock[c]
            for i in range(edge_offsets[v], edge_offsets[v + 1]):
                if graph.allowed_edge_types[graph.edge_types[i]]:
                    w = targets[i]
                    for c in range(width):
                        clocks[w, c] = max(clocks[w, c], clock[c])
        high = low


# --- The rules -----------------------------------------------------------------------------------------


class WritersByKey(NamedTuple):
    """An index of the transactions that write each key.

    The writers of a key are split into groups, one per chain (a sequence of transactions whose order is
    known). Key k has the groups `segments[k]:segments[k + 1]`. Group s belongs to `chain[s]`, and has the
    transactions `transaction[first[s]:first[s + 1]]` in chain order.
    """

    segments: NDArray[np.int64]
    chain: NDArray[np.int32]
    first: NDArray[np.int64]
    transaction: NDArray[np.int32]
    position: NDArray[np.int32]
    begin: NDArray[np.int64]
    """Transaction t writes keys[begin[t]:begin[t + 1]], in order."""
    keys: NDArray[np.int64]


def group_writers_by_key(
    writer: NDArray[np.int32],
    key: NDArray[np.int64],
    key_count: int,
    transaction_count: int,
    chains: TransactionChains,
) -> WritersByKey:
    """Build an index of the transactions that write each key.

    The input has one row per write: transaction `writer[i]` wrote `key[i]`. `key_count` and
    `transaction_count` are the total numbers of each. `chains` partitions the transactions into ordered
    sequences, and the index groups each key's writers by their sequence. Transactions that are in no sequence
    are left out.
    """
    kept = chains.chain[writer] >= 0
    writer, key = writer[kept], key[kept]
    number = max(chains.number, 1)
    row = key * number + chains.chain[writer]
    # One number for each chain and position, because `np.lexsort` takes several times as long.
    lengths = np.bincount(chains.chain[chains.chain >= 0], minlength=number)
    rank = (lengths.cumsum() - lengths)[chains.chain[writer]] + chains.position[writer]
    order = np.argsort(key.astype(np.int64) * len(chains.chain) + rank)
    row = row[order]
    starts = np.flatnonzero(np.diff(row, prepend=-1))
    begin = np.append(0, np.bincount(writer, minlength=transaction_count).cumsum())
    return WritersByKey(
        segments=np.searchsorted(row[starts] // number, np.arange(key_count + 1)),
        chain=(row[starts] % number).astype(np.int32),
        first=np.append(starts, len(row)).astype(np.int64),
        transaction=writer[order],
        position=chains.position[writer[order]],
        begin=begin.astype(np.int64),
        keys=key[np.argsort(writer.astype(np.int64) * key_count + key, kind="stable")],
    )


class ReadTable(NamedTuple):
    """A table of reads, with the key, the reading transaction and the writing transaction of each.

    The order of writes is inferred from these reads.
    """

    micro: NDArray[np.int64]
    key: NDArray[np.int64]
    reader: NDArray[np.int32]
    writer: NDArray[np.int32]
    """The transaction whose write was read, or -1 for the initial state."""


class InferredEdges(NamedTuple):
    """Dependency edges that were inferred instead of observed, each with the read that implies it."""

    source: NDArray[np.int32]
    target: NDArray[np.int32]
    edge: NDArray[np.int8]
    read: NDArray[np.int64]
    """The micro-operation of the read."""


@njit(cache=True, nogil=True)
def _have_common_written_key(writers: WritersByKey, transaction: int, other_transaction: int) -> bool:
    """Return whether two transactions write a common key."""
    i, j = writers.begin[transaction], writers.begin[other_transaction]
    while i < writers.begin[transaction + 1] and j < writers.begin[other_transaction + 1]:
        if writers.keys[i] == writers.keys[j]:
            return True
        if writers.keys[i] < writers.keys[j]:
            i += 1
        else:
            j += 1
    return False


@njit(cache=True, nogil=True)
def _find_first_at_least(values: NDArray[np.int32], low: int, high: int, least: int | np.int32) -> int:
    """Return the first index in the sorted `values[low:high]` whose value is at least `least`, or `high`.

    Most ranges have one or two values, so `np.searchsorted` would spend its time on making the slice.
    """
    while low < high:
        middle = (low + high) >> 1
        if values[middle] < least:
            low = middle + 1
        else:
            high = middle
    return low


@njit(cache=True, nogil=True)
def infer_rw_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains, is_on_no_cycle: NDArray[np.bool_],
    first_chain: int, clocks: NDArray[np.int32], has_changed: NDArray[np.bool_], edge_type: int,
    assumed_isolation: int, inferred: InferredEdges, edge_count: int,
) -> int:  # fmt: skip
    """Infer RW or WW edges from each reader to the transactions that overwrote the value it read.

    Suppose that R read W's value of a key, and that W precedes another writer W2 of that key. `edge_type`
    selects which edge from R to W2 is inferred:

    - RW, because R did not see W2's value.
    - WW, only if R and W2 also write a common key. R must have written that key first, because a WW edge from
      W2 to R would form a forbidden cycle (G-single) with the RW edge.

    Append each edge to `inferred`, unless the graph already implies it. `edge_count` is the number of edges
    in `inferred`. Return the new number.

    - `reads` has the reads to examine, and `writers` the writers of each key.
    - `chains` partitions the transactions into totally ordered sequences.
    - `is_on_no_cycle` is a mask of the transactions that are on no cycle. All others are skipped.
    - `clocks` has one vector clock per row, from `compute_successor_vector_clocks`. `clocks[t, c]` is the
      position, in chain `first_chain + c`, of the first transaction that transaction t can reach in the
      graph, or NEVER if there is none. Only writers in these chains are considered.
    - `has_changed` is a mask of the rows of `clocks` that may have changed since the previous call. A read is
      skipped if its writer's row has not.
    - `assumed_isolation` is the isolation level that the inference assumes. It is recorded in the edges that
      depend on it.
    """
    for i in range(len(reads.key)):
        reader, writer = reads.reader[i], reads.writer[i]
        unchanged = writer >= 0 and not has_changed[writer]
        if unchanged or not is_on_no_cycle[reader] or (writer >= 0 and not is_on_no_cycle[writer]):
            continue
        k = reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(_find_first_at_least(writers.chain, begin, end, first_chain), end):
            chain = writers.chain[s]
            if chain >= first_chain + clocks.shape[1]:
                break
            since = np.int32(0)
            if writer >= 0:
                since = clocks[writer, chain - first_chain]
                if chain == chains.chain[writer]:
                    since = chains.position[writer] + 1
            low, high = writers.first[s], writers.first[s + 1]
            at = _find_first_at_least(writers.position, low, high, since)
            if at == high:
                continue
            other = writers.transaction[at]
            known = clocks[reader, chain - first_chain] <= writers.position[at]
            if known or other == reader or not is_on_no_cycle[other] or edge_count == len(inferred.source):
                continue
            if edge_type != RW and not _have_common_written_key(writers, reader, other):
                continue
            inferred.source[edge_count], inferred.target[edge_count] = reader, other
            certain = writer < 0 and edge_type == RW
            inferred.edge[edge_count] = edge_type + KINDS * (NONE if certain else assumed_isolation)
            inferred.read[edge_count] = reads.micro[i]
            edge_count += 1
    return edge_count


@njit(cache=True, nogil=True)
def infer_ww_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains, is_on_no_cycle: NDArray[np.bool_],
    first_chain: int, clocks: NDArray[np.int32], has_changed: NDArray[np.bool_], edge_type: int,
    assumed_isolation: int, inferred: InferredEdges, edge_count: int,
) -> int:  # fmt: skip
    """Infer the order of writes: the write that a reader saw is the newest of those that precede the reader.

    That is, if R read W's value of a key, and another writer W2 of that key precedes R, then W2 precedes W.
    Append each such edge from W2 to W to `inferred`, unless the graph already implies it. `edge_count` is the
    number of edges in `inferred`. Return the new number.

    - `reads` has the reads to examine, and `writers` the writers of each key.
    - `is_on_no_cycle` is a mask of the transactions that are on no cycle. All others are skipped.
    - `clocks` says which transactions precede which. It comes from `compute_predecessor_vector_clocks`,
      called with the same `chains` and `first_chain`.
    - `has_changed` is a mask of the rows of `clocks` that may have changed since the previous call. A read is
      skipped if its reader's row has not.
    - `edge_type` is the type of the new edges, and `assumed_isolation` the isolation level that they assume.
    """
    for i in range(len(reads.key)):
        reader, writer = reads.reader[i], reads.writer[i]
        if not has_changed[reader] or writer < 0 or not is_on_no_cycle[reader] or not is_on_no_cycle[writer]:
            continue
        k = reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(_find_first_at_least(writers.chain, begin, end, first_chain), end):
            chain = writers.chain[s]
            if chain >= first_chain + clocks.shape[1]:
                break
            until = clocks[reader, chain - first_chain]
            if chain == chains.chain[reader]:
                until = chains.position[reader] - 1
            low, high = writers.first[s], writers.first[s + 1]
            at = _find_first_at_least(writers.position, low, high, until + 1) - 1
            if at < low:
                continue
            other = writers.transaction[at]
            known = clocks[writer, chain - first_chain] >= writers.position[at]
            if known or other == writer or not is_on_no_cycle[other] or edge_count == len(inferred.source):
                continue
            inferred.source[edge_count], inferred.target[edge_count] = other, writer
            inferred.edge[edge_count] = edge_type + KINDS * assumed_isolation
            inferred.read[edge_count] = reads.micro[i]
            edge_count += 1
    return edge_count


@njit(cache=True, nogil=True)
def sum_clock_rows(clocks: NDArray[np.int32]) -> NDArray[np.int64]:
    """Return the sum of each row of a matrix of vector clocks, as a cheap way to detect changes.

    As edges are added to the graph, a clock's entries only rise or only fall. So a row is unchanged if its
    sum is unchanged.
    """
    sums = np.zeros(len(clocks), np.int64)
    for v in range(len(clocks)):
        for c in range(clocks.shape[1]):
            sums[v] += clocks[v, c]
    return sums
