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
from splitbrain.harness.kernels.cache import njit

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
    number: int


@njit(cache=True, nogil=True)
def partition_by_real_time(
    events: int, invoke: NDArray[np.int64], over: NDArray[np.int64]
) -> TransactionChains:
    """Partition the transactions into as few sequences (chains) as possible.

    The transactions of one chain do not overlap in time. The history has `events` events. Transaction t
    begins at the event `invoke[t]`, or is left out if that is -1. It ends at the event `over[t]`, which is -1
    if its end is unknown.
    """
    begins = np.full(events, -1, np.int32)
    following = np.full(len(invoke), -1, np.int32)  # a linked list of the transactions that end at one event
    ends = np.full(events, -1, np.int32)
    for t in range(len(invoke)):
        if invoke[t] >= 0:
            begins[invoke[t]] = t
            if over[t] >= 0:
                following[t] = ends[over[t]]
                ends[over[t]] = t
    chain = np.full(len(invoke), -1, np.int32)
    position = np.zeros(len(invoke), np.int32)
    free = np.empty(len(invoke), np.int32)  # the last transactions of the chains that can be extended
    idle = count = 0
    for event in range(events):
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
    process: NDArray[np.int64], did: NDArray[np.bool_], processes: int
) -> TransactionChains:
    chain = np.full(len(process), -1, np.int32)
    position = np.zeros(len(process), np.int32)
    length = np.zeros(processes, np.int32)
    for t in range(len(process)):
        if did[t]:
            chain[t] = process[t]
            position[t] = length[process[t]]
            length[process[t]] += 1
    return TransactionChains(chain, position, processes)


@njit(cache=True, nogil=True)
def partition_into_paths(
    first: NDArray[np.int64],
    to: NDArray[np.int32],
    how: NDArray[np.int8],
    allowed: NDArray[np.bool_],
    component: NDArray[np.int32],
    lonely: NDArray[np.bool_],
    transactions: int,
) -> TransactionChains:
    """Partition the transactions into sequences (chains), each of which is a path in the dependency graph.

    `first`, `to` and `how` are the graph, as `_graph.group_edges_by_source` returns it, and its first
    `transactions` nodes are the transactions. A path uses only the edge types in the mask `allowed`.
    `component` numbers the strongly connected components in reverse topological order. Only the transactions
    in the mask `lonely`, which must be on no cycle, are put into chains.

    The algorithm is greedy: it extends each chain by the first successor that is not yet in a chain.
    """
    order = np.argsort(-component)
    chain = np.full(transactions, -1, np.int32)
    position = np.zeros(transactions, np.int32)
    count = 0
    for v in order:
        if v >= transactions or not lonely[v]:
            continue
        if chain[v] < 0:
            chain[v] = count
            count += 1
        for i in range(first[v], first[v + 1]):
            w = to[i]
            if allowed[how[i]] and w < transactions and lonely[w] and chain[w] < 0:
                chain[w] = chain[v]
                position[w] = position[v] + 1
                break
    return TransactionChains(chain, position, count)


# --- Clocks --------------------------------------------------------------------------------------------


class TopologicallySortedGraph(NamedTuple):
    """A dependency graph, with its nodes sorted so that successors come before their predecessors.

    The nodes of one strongly connected component are adjacent in that order.
    """

    first: NDArray[np.int64]
    to: NDArray[np.int32]
    how: NDArray[np.int8]
    allowed: NDArray[np.bool_]
    component: NDArray[np.int32]
    order: NDArray[np.int64]
    """The nodes sorted by component, with successors before their predecessors."""


@njit(cache=True, nogil=True)
def fill_successor_clocks(
    walk: TopologicallySortedGraph, chains: TransactionChains, block: int, clock: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each node of the graph `walk`, to say which transactions follow it.

    `chains` partitions the transactions into ordered sequences. One call handles the chains from number
    `block` on, one per column of the output array `clock`. `clock[v, c]` becomes the position, in chain
    `block + c`, of the earliest transaction that node v can reach, or NEVER if there is none. A node reaches
    itself.
    """
    first, to, component, order = walk.first, walk.to, walk.component, walk.order
    width = clock.shape[1]
    clock[:] = NEVER
    low = 0
    while low < len(order):
        high = low + 1
        while high < len(order) and component[order[high]] == component[order[low]]:
            high += 1
        own = order[low]  # the nodes of one component share a clock
        for n in range(low, high):
            v = order[n]
            for i in range(first[v], first[v + 1]):
                if walk.allowed[walk.how[i]]:
                    w = to[i]
                    for c in range(width):
                        clock[own, c] = min(clock[own, c], clock[w, c])
            if v < len(chains.chain):
                c = chains.chain[v] - block
                if 0 <= c < width:
                    clock[own, c] = min(clock[own, c], chains.position[v])
        for n in range(low + 1, high):
            clock[order[n]] = clock[own]
        low = high


@njit(cache=True, nogil=True)
def fill_predecessor_clocks(
    walk: TopologicallySortedGraph, chains: TransactionChains, block: int, clock: NDArray[np.int32]
) -> None:
    """Compute a vector clock for each node of the graph `walk`, to say which transactions precede it.

    `chains` partitions the transactions into ordered sequences. One call handles the chains from number
    `block` on, one per column of the output array `clock`. `clock[v, c]` becomes the position, in chain
    `block + c`, of the latest transaction that can reach node v, or -1 if there is none. A node reaches
    itself.
    """
    first, to, component, order = walk.first, walk.to, walk.component, walk.order
    width = clock.shape[1]
    clock[:] = -1
    high = len(order)
    while high > 0:
        low = high - 1
        while low > 0 and component[order[low - 1]] == component[order[low]]:
            low -= 1
        own = order[low]
        for n in range(low, high):
            v = order[n]
            for c in range(width):
                clock[own, c] = max(clock[own, c], clock[v, c])
            if v < len(chains.chain):
                c = chains.chain[v] - block
                if 0 <= c < width:
                    clock[own, c] = max(clock[own, c], chains.position[v])
        for n in range(low, high):
            v = order[n]
            clock[v] = clock[own]
            for i in range(first[v], first[v + 1]):
                if walk.allowed[walk.how[i]]:
                    w = to[i]
                    for c in range(width):
                        clock[w, c] = max(clock[w, c], clock[own, c])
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
    of: NDArray[np.int32], key: NDArray[np.int64], keys: int, transactions: int, chains: TransactionChains
) -> WritersByKey:
    """Build an index of the transactions that write each key.

    The input has one row per write: transaction `of[i]` wrote `key[i]`. `keys` and `transactions` are the
    total numbers of each. `chains` partitions the transactions into ordered sequences, and the index groups
    each key's writers by their sequence. Transactions that are in no sequence are left out.
    """
    kept = chains.chain[of] >= 0
    of, key = of[kept], key[kept]
    number = max(chains.number, 1)
    row = key * number + chains.chain[of]
    order = np.lexsort((chains.position[of], row))
    row = row[order]
    starts = np.flatnonzero(np.diff(row, prepend=-1))
    begin = np.searchsorted(of, np.arange(transactions + 1))
    return WritersByKey(
        segments=np.searchsorted(row[starts] // number, np.arange(keys + 1)),
        chain=(row[starts] % number).astype(np.int32),
        first=np.append(starts, len(row)).astype(np.int64),
        transaction=of[order],
        position=chains.position[of[order]],
        begin=begin.astype(np.int64),
        keys=key[np.lexsort((key, of))],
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
def _have_common_written_key(writers: WritersByKey, one: int, other: int) -> bool:
    """Return whether two transactions write a common key."""
    i, j = writers.begin[one], writers.begin[other]
    while i < writers.begin[one + 1] and j < writers.begin[other + 1]:
        if writers.keys[i] == writers.keys[j]:
            return True
        if writers.keys[i] < writers.keys[j]:
            i += 1
        else:
            j += 1
    return False


@njit(cache=True, nogil=True)
def infer_rw_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains, lonely: NDArray[np.bool_], block: int,
    clock: NDArray[np.int32], sums: NDArray[np.int64], kind: int, premise: int,
    inferred: InferredEdges, used: int,
) -> int:  # fmt: skip
    """Infer anti-dependencies: a reader precedes the transactions that overwrite the value it read.

    That is, if R read W's value of a key, and W precedes another writer W2 of that key, then R precedes W2.
    Append each such edge from R to W2 to `inferred`, unless the graph already implies it. `used` is the
    number of edges in `inferred`. Return the new number.

    - `reads` has the reads to examine, and `writers` the writers of each key.
    - `lonely` is a mask of the transactions that are on no cycle. All others are skipped.
    - `clock` says which transactions follow which. It comes from `fill_successor_clocks`, called with the
      same `chains` and `block`.
    - `sums` has the row sums of `clock` from the previous call, or NO_SUM, and is updated. A read is skipped
      if its writer's row is unchanged.
    - `kind` is the type of the new edges, RW or WW. A WW edge is added only if R and W2 write a common key.
    - `premise` is the isolation level that the inference assumes. It is recorded in the edges that depend on
      it.
    """
    now = sum_clock_rows(clock)
    for i in range(len(reads.key)):
        reader, writer = reads.reader[i], reads.writer[i]
        unchanged = writer >= 0 and now[writer] == sums[writer]
        if unchanged or not lonely[reader] or (writer >= 0 and not lonely[writer]):
            continue
        k = reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(begin + np.searchsorted(writers.chain[begin:end], block), end):
            chain = writers.chain[s]
            if chain >= block + clock.shape[1]:
                break
            since = np.int32(0)
            if writer >= 0:
                since = clock[writer, chain - block]
                if chain == chains.chain[writer]:
                    since = chains.position[writer] + 1
            low, high = writers.first[s], writers.first[s + 1]
            at = low + np.searchsorted(writers.position[low:high], since)
            if at == high:
                continue
            other = writers.transaction[at]
            known = clock[reader, chain - block] <= writers.position[at]
            if known or other == reader or not lonely[other] or used == len(inferred.source):
                continue
            if kind != RW and not _have_common_written_key(writers, reader, other):
                continue
            inferred.source[used], inferred.target[used] = reader, other
            certain = writer < 0 and kind == RW
            inferred.edge[used] = kind + KINDS * (NONE if certain else premise)
            inferred.read[used] = reads.micro[i]
            used += 1
    if used < len(inferred.source):
        sums[:] = now
    else:
        sums[:] = NO_SUM
    return used


@njit(cache=True, nogil=True)
def infer_ww_edges(
    reads: ReadTable, writers: WritersByKey, chains: TransactionChains, lonely: NDArray[np.bool_], block: int,
    clock: NDArray[np.int32], sums: NDArray[np.int64], kind: int, premise: int,
    inferred: InferredEdges, used: int,
) -> int:  # fmt: skip
    """Infer the order of writes: the write that a reader saw is the newest of those that precede the reader.

    That is, if R read W's value of a key, and another writer W2 of that key precedes R, then W2 precedes W.
    Append each such edge from W2 to W to `inferred`, unless the graph already implies it. `used` is the
    number of edges in `inferred`. Return the new number.

    - `reads` has the reads to examine, and `writers` the writers of each key.
    - `lonely` is a mask of the transactions that are on no cycle. All others are skipped.
    - `clock` says which transactions precede which. It comes from `fill_predecessor_clocks`, called with the
      same `chains` and `block`.
    - `sums` has the row sums of `clock` from the previous call, or NO_SUM, and is updated. A read is skipped
      if its reader's row is unchanged.
    - `kind` is the type of the new edges, and `premise` the isolation level that they assume.
    """
    now = sum_clock_rows(clock)
    for i in range(len(reads.key)):
        reader, writer = reads.reader[i], reads.writer[i]
        unchanged = now[reader] == sums[reader]
        if unchanged or writer < 0 or not lonely[reader] or not lonely[writer]:
            continue
        k = reads.key[i]
        begin, end = writers.segments[k], writers.segments[k + 1]
        for s in range(begin + np.searchsorted(writers.chain[begin:end], block), end):
            chain = writers.chain[s]
            if chain >= block + clock.shape[1]:
                break
            until = clock[reader, chain - block]
            if chain == chains.chain[reader]:
                until = chains.position[reader] - 1
            low, high = writers.first[s], writers.first[s + 1]
            at = low + np.searchsorted(writers.position[low:high], until, side="right") - 1
            if at < low:
                continue
            other = writers.transaction[at]
            known = clock[writer, chain - block] >= writers.position[at]
            if known or other == writer or not lonely[other] or used == len(inferred.source):
                continue
            inferred.source[used], inferred.target[used] = other, writer
            inferred.edge[used] = kind + KINDS * premise
            inferred.read[used] = reads.micro[i]
            used += 1
    if used < len(inferred.source):
        sums[:] = now
    else:
        sums[:] = NO_SUM
    return used


@njit(cache=True, nogil=True)
def sum_clock_rows(clock: NDArray[np.int32]) -> NDArray[np.int64]:
    """Return the sum of each row of a matrix of vector clocks, as a cheap way to detect changes.

    As edges are added to the graph, a clock's entries only rise or only fall. So a row is unchanged if its
    sum is unchanged.
    """
    sums = np.zeros(len(clock), np.int64)
    for v in range(len(clock)):
        for c in range(clock.shape[1]):
            sums[v] += clock[v, c]
    return sums


# Earlier names.
Writers = WritersByKey
