"""Compiled graph algorithms for the dependency graph: strongly connected components and shortest cycles.

Representation
--------------
Nodes 0 to n - 1 are transactions. Further nodes are auxiliary. They keep the number of edges linear where
many transactions precede many others (`add_real_time_edges`, and the unread tails of lists). An edge is one
byte, with its kind in the low three bits and its premise above them. An edge that leaves an auxiliary node is
a LINK, which continues the kind of the edge that entered that node.

Algorithms: Tarjan (1972) without recursion, and 0-1 breadth-first search in which links cost nothing. The
real-time order is the transitive reduction of an interval order, with one auxiliary node per run of
completions. All take time linear in the number of edges.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.kernels.cache import njit

WW, WR, RW, PROCESS, REALTIME, LINK = range(6)
KINDS = 8
"""An edge is kind + KINDS * premise."""

NONE, READ_COMMITTED, CONSISTENT_VIEW, SERIALIZABLE = range(4)
"""The premise of an inferred edge: none, or the named model. Without the edge there would be a cycle that
this model forbids (G1c, G-single or G2)."""


@njit(cache=True, nogil=True)
def group_edges_by_source(
    nodes: int, source: NDArray[np.int32], target: NDArray[np.int32], edge: NDArray[np.int8]
) -> tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int8]]:
    """Convert a graph's edges to compressed sparse row form, and return the arrays (first, to, how).

    In the input, edge i leads from `source[i]` to `target[i]` and has the type `edge[i]`, such as ww or wr.
    In the result, the edges that leave node v are at the positions `first[v]:first[v + 1]`. `to` has their
    targets, and `how` their types.
    """
    first = np.zeros(nodes + 1, np.int64)
    for i in range(len(source)):
        first[source[i] + 1] += 1
    for v in range(nodes):
        first[v + 1] += first[v]
    at = first[:-1].copy()
    to = np.empty(len(source), np.int32)
    how = np.empty(len(source), np.int8)
    for i in range(len(source)):
        v = source[i]
        to[at[v]] = target[i]
        how[at[v]] = edge[i]
        at[v] += 1
    return first, to, how


@njit(cache=True, nogil=True)
def strongly_connected_components(
    first: NDArray[np.int64], to: NDArray[np.int32], how: NDArray[np.int8], allowed: NDArray[np.bool_]
) -> tuple[NDArray[np.int32], int]:
    """Return the number of each node's strongly connected component, and the count of components.

    `first`, `to` and `how` are the graph, as `group_edges_by_source` returns it. `allowed` says for each edge
    type whether to follow such edges. The components are numbered in reverse topological order.
    """
    nodes = len(first) - 1
    component = np.full(nodes, -1, np.int32)
    reached = np.full(nodes, -1, np.int32)  # when the search came to the node
    low = np.empty(nodes, np.int32)
    at = first[:-1].copy()
    path = np.empty(nodes, np.int32)
    waiting = np.empty(nodes, np.int32)
    count = clock = waits = 0
    for root in range(nodes):
        if reached[root] >= 0:
            continue
        depth = 0
        path[0] = root
        reached[root] = low[root] = clock
        clock += 1
        waiting[waits] = root
        waits += 1
        while depth >= 0:
            v = path[depth]
            if at[v] < first[v + 1]:
                i = at[v]
                at[v] += 1
                if not allowed[how[i]]:
                    continue
                w = to[i]
                if reached[w] < 0:
                    depth += 1
                    path[depth] = w
                    reached[w] = low[w] = clock
                    clock += 1
                    waiting[waits] = w
                    waits += 1
                elif component[w] < 0 and reached[w] < low[v]:
                    low[v] = reached[w]
                continue
            depth -= 1
            if depth >= 0 and low[v] < low[path[depth]]:
                low[path[depth]] = low[v]
            if low[v] == reached[v]:
                while True:
                    waits -= 1
                    w = waiting[waits]
                    component[w] = count
                    if w == v:
                        break
                count += 1
    return component, count


@njit(cache=True, nogil=True)
def add_real_time_edges(
    events: int,
    invoke: NDArray[np.int64],
    complete: NDArray[np.int64],
    nodes: int,
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge: NDArray[np.int8],
) -> tuple[int, int]:
    """Add edges so that each transaction precedes all transactions that began after it completed.

    The history has `events` events. Transaction t begins at the event `invoke[t]`, or is left out if that is
    -1. It completes at the event `complete[t]`, or never if that is -1.

    To keep their number linear, the edges pass through new helper nodes, which are numbered from `nodes` up.
    The edges are written into `source`, `target` and `edge`, which must have room for 3 per transaction.
    Return the number of edges and the new number of nodes.
    """
    begins = np.full(events, -1, np.int32)
    ends = np.full(events, -1, np.int32)
    for t in range(len(invoke)):
        if invoke[t] >= 0:
            begins[invoke[t]] = t
            if complete[t] >= 0:
                ends[complete[t]] = t
    used = 0
    over = -1  # the node that stands for all completions so far
    closed = True  # a transaction began after `over`, so later completions need a new node
    for event in range(events):
        t = ends[event]
        if t >= 0:
            if closed:
                if over >= 0:
                    source[used], target[used], edge[used] = over, nodes, LINK
                    used += 1
                over = nodes
                nodes += 1
                closed = False
            source[used], target[used], edge[used] = t, over, REALTIME
            used += 1
        t = begins[event]
        if t >= 0 and over >= 0:
            source[used], target[used], edge[used] = over, t, LINK
            used += 1
            closed = True
    return used, nodes


@njit(cache=True, nogil=True)
def add_process_edges(
    process: NDArray[np.int64],
    takes_part: NDArray[np.bool_],
    processes: int,
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge: NDArray[np.int8],
) -> int:
    """Add an edge from each transaction to the next transaction of the same client process.

    `process` has each transaction's process, from 0 to `processes - 1`. Only the transactions in the mask
    `takes_part` are linked. The edges are written into `source`, `target` and `edge`. Return their number.
    """
    last = np.full(processes, -1, np.int64)
    used = 0
    for t in range(len(process)):
        if not takes_part[t]:
            continue
        who = process[t]
        if last[who] >= 0:
            source[used], target[used], edge[used] = last[who], t, PROCESS
            used += 1
        last[who] = t
    return used


@njit(cache=True, nogil=True)
def build_snapshot_isolation_graph(
    source: NDArray[np.int32], target: NDArray[np.int32], edge: NDArray[np.int8]
) -> tuple[NDArray[np.int32], NDArray[np.int32], NDArray[np.int8]]:
    """Transform a dependency graph so that only the cycles that snapshot isolation forbids remain.

    The input and the result both list each edge's source, target and type.

    Snapshot isolation allows a cycle that has two rw edges (anti-dependencies) in a row. To break those
    cycles, each node v becomes two nodes. An rw edge enters node 2v + 1, which no rw edge leaves. Other
    dependencies enter node 2v.
    """
    again_source = np.empty(2 * len(source), np.int32)
    again_target = np.empty(2 * len(source), np.int32)
    again_edge = np.empty(2 * len(source), np.int8)
    used = 0
    for i in range(len(source)):
        kind = edge[i] % KINDS
        for after in range(2):
            if kind == RW and after:
                continue
            again_source[used] = 2 * source[i] + after
            again_target[used] = 2 * target[i] + (kind == RW or (kind == LINK and after))
            again_edge[used] = edge[i]
            used += 1
    return again_source[:used], again_target[:used], again_edge[:used]


class SparseGraph(NamedTuple):
    """A graph in compressed sparse row form, with scratch arrays for searching it."""

    first: NDArray[np.int64]
    """The edges of node v are first[v]:first[v + 1]."""
    origin: NDArray[np.int32]
    to: NDArray[np.int32]
    how: NDArray[np.int8]
    cost: NDArray[np.int32]
    reached: NDArray[np.int64]
    """The number of the last search that reached each node. reached[nodes] is the current search's number."""
    by: NDArray[np.int64]
    """The edge that led to the node."""
    now: NDArray[np.int32]
    later: NDArray[np.int32]


@njit(cache=True, nogil=True)
def build_sparse_graph(first: NDArray[np.int64], to: NDArray[np.int32], how: NDArray[np.int8]) -> SparseGraph:
    nodes = len(first) - 1
    origin = np.empty(len(to), np.int32)
    for v in range(nodes):
        origin[first[v] : first[v + 1]] = v
    return SparseGraph(
        first,
        origin,
        to,
        how,
        np.empty(nodes, np.int32),
        np.zeros(nodes + 1, np.int64),
        np.empty(nodes, np.int64),
        np.empty(2 * nodes + 2, np.int32),
        np.empty(2 * nodes + 2, np.int32),
    )


@njit(cache=True, nogil=True)
def find_shortest_path(
    rows: SparseGraph,
    component: NDArray[np.int32],
    start: int,
    goal: int,
    allowed: NDArray[np.bool_],
    limit: int,
) -> tuple[int, int]:
    """Find a shortest path from node `start` to node `goal` in the graph `rows`.

    Return the path's length, or -1 if no path is shorter than `limit`, and the number of edges examined. Call
    `trace_path_edges` afterwards to get the path itself.

    The path uses only the edge types in the mask `allowed`, and only nodes with the same `component` number
    as `goal`. Edges that leave a helper node (a node that is not a transaction) do not count towards the
    length.
    """
    first, to, how, cost, reached, by = rows.first, rows.to, rows.how, rows.cost, rows.reached, rows.by
    now, later = rows.now, rows.later
    reached[-1] += 1
    search = reached[-1]
    now[0] = start
    cost[start], reached[start] = 0, search
    waits, distance, steps = 1, 0, 0
    while waits > 0 and distance < limit:
        soon = 0
        at = 0
        while at < waits:  # the queue grows during the loop, because links cost nothing
            v = now[at]
            at += 1
            if cost[v] < distance:
                continue
            if v == goal:
                return distance, steps
            for i in range(first[v], first[v + 1]):
                steps += 1
                w = to[i]
                new = distance + (how[i] % KINDS != LINK)
                if not allowed[how[i]] or component[w] != component[goal]:
                    continue
                if reached[w] == search and cost[w] <= new:
                    continue
                cost[w], reached[w], by[w] = new, search, i
                if new == distance:
                    now[waits] = w
                    waits += 1
                else:
                    later[soon] = w
                    soon += 1
        now, later = later, now
        waits = soon
        distance += 1
    return -1, steps


@njit(cache=True, nogil=True)
def trace_path_edges(rows: SparseGraph, start: int, goal: int) -> NDArray[np.int64]:
    """Return the edges of the path that `find_shortest_path` has just found."""
    length = 0
    v = goal
    while v != start:
        length += 1
        v = rows.origin[rows.by[v]]
    edges = np.empty(length, np.int64)
    v = goal
    while v != start:
        length -= 1
        edges[length] = rows.by[v]
        v = rows.origin[rows.by[v]]
    return edges


@njit(cache=True, nogil=True)
def find_shortest_cycle(
    rows: SparseGraph,
    component: NDArray[np.int32],
    candidates: NDArray[np.int64],
    allowed: NDArray[np.bool_],
    enough: int,
    steps: int,
) -> tuple[NDArray[np.int64], int]:
    """Find a shortest cycle in the graph `rows` whose first edge is one of `candidates`.

    The other edges must have a type in the mask `allowed`. `component` has each node's strongly connected
    component. The search stops early when it finds a cycle of at most `enough` transactions, or when it has
    examined about `steps` edges.

    Return the edges of the shortest cycle found (an empty array if none was), and the number of steps left.
    """
    best = len(rows.first) + 1
    found = np.empty(0, np.int64)
    for i in candidates:
        if steps <= 0 or best <= enough:
            break
        start, goal = rows.to[i], rows.origin[i]
        if component[start] != component[goal]:
            continue
        length, taken = find_shortest_path(rows, component, start, goal, allowed, best - 1)
        steps -= taken + 1
        if length >= 0:
            best = length + 1
            found = np.concatenate((np.array([i]), trace_path_edges(rows, start, goal)))
    return found, max(steps, 0)


# Earlier names.
shortest_cycle = find_shortest_cycle
