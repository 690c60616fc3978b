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

from splitbrain.harness.support.kernels.dispatch import njit

WW, WR, RW, PROCESS, REALTIME, LINK = range(6)
KINDS = 8
"""An edge is kind + KINDS * premise."""

NONE, READ_COMMITTED, CONSISTENT_VIEW, SERIALIZABLE = range(4)
"""The premise of an inferred edge: none, or the named model. Without the edge there would be a cycle that
this model forbids (G1c, G-single or G2)."""


@njit(cache=True, nogil=True)
def group_edges_by_source(
    node_count: int, source: NDArray[np.int32], target: NDArray[np.int32], edge_type: NDArray[np.int8]
) -> tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int8]]:
    """Convert a graph's edges to compressed sparse row form: (edge_offsets, targets, edge_types).

    In the input, edge i leads from `source[i]` to `target[i]` and has the type `edge_type[i]`, such as ww or
    wr. In the result, the edges that leave node v are at the positions `edge_offsets[v]:edge_offsets[v + 1]`.
    `targets` has their targets, and `edge_types` their types.
    """
    edge_offsets = np.zeros(node_count + 1, np.int64)
    for i in range(len(source)):
        edge_offsets[source[i] + 1] += 1
    for v in range(node_count):
        edge_offsets[v + 1] += edge_offsets[v]
    at = edge_offsets[:-1].copy()
    targets = np.empty(len(source), np.int32)
    edge_types = np.empty(len(source), np.int8)
    for i in range(len(source)):
        v = source[i]
        targets[at[v]] = target[i]
        edge_types[at[v]] = edge_type[i]
        at[v] += 1
    return edge_offsets, targets, edge_types


@njit(cache=True, nogil=True)
def strongly_connected_components(
    edge_offsets: NDArray[np.int64],
    targets: NDArray[np.int32],
    edge_types: NDArray[np.int8],
    allowed_edge_types: NDArray[np.bool_],
) -> tuple[NDArray[np.int32], int]:
    """Return the number of each node's strongly connected component, and the count of components.

    `edge_offsets`, `targets` and `edge_types` are the graph, as `group_edges_by_source` returns it.
    `allowed_edge_types` says for each edge type whether to follow such edges. The components are numbered in
    reverse topological order.
    """
    node_count = len(edge_offsets) - 1
    component = np.full(node_count, -1, np.int32)
    reached = np.full(node_count, -1, np.int32)  # when the search came to the node
    low = np.empty(node_count, np.int32)
    at = edge_offsets[:-1].copy()
    path = np.empty(node_count, np.int32)
    waiting = np.empty(node_count, np.int32)
    count = clock = waits = 0
    for root in range(node_count):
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
            if at[v] < edge_offsets[v + 1]:
                i = at[v]
                at[v] += 1
                if not allowed_edge_types[edge_types[i]]:
                    continue
                w = targets[i]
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
    event_count: int,
    invoke: NDArray[np.int64],
    complete: NDArray[np.int64],
    node_count: int,
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
) -> tuple[int, int]:
    """Add edges so that each transaction precedes all transactions that began after it completed.

    The history has `event_count` events. Transaction t begins at the event `invoke[t]`, or is left out if
    that is -1. It completes at the event `complete[t]`, or never if that is -1.

    To keep their number linear, the edges pass through new helper nodes, which are numbered from `node_count`
    up. The edges are written into `source`, `target` and `edge_type`, which must have room for 3 per
    transaction. Return the number of edges and the new number of nodes.
    """
    begins = np.full(event_count, -1, np.int32)
    ends = np.full(event_count, -1, np.int32)
    for t in range(len(invoke)):
        if invoke[t] >= 0:
            begins[invoke[t]] = t
            if complete[t] >= 0:
                ends[complete[t]] = t
    edge_count = 0
    over = -1  # the node that stands for all completions so far
    closed = True  # a transaction began after `over`, so later completions need a new node
    for event in range(event_count):
        t = ends[event]
        if t >= 0:
            if closed:
                if over >= 0:
                    source[edge_count], target[edge_count], edge_type[edge_count] = over, node_count, LINK
                    edge_count += 1
                over = node_count
                node_count += 1
                closed = False
            source[edge_count], target[edge_count], edge_type[edge_count] = t, over, REALTIME
            edge_count += 1
        t = begins[event]
        if t >= 0 and over >= 0:
            source[edge_count], target[edge_count], edge_type[edge_count] = over, t, LINK
            edge_count += 1
            closed = True
    return edge_count, node_count


@njit(cache=True, nogil=True)
def add_process_edges(
    process: NDArray[np.int64],
    is_included: NDArray[np.bool_],
    precedes_next: NDArray[np.bool_],
    process_count: int,
    source: NDArray[np.int32],
    target: NDArray[np.int32],
    edge_type: NDArray[np.int8],
) -> int:
    """Add an edge from each transaction to the next transaction of the same client process.

    `process` has each transaction's process, from 0 to `process_count - 1`. Only the transactions in the mask
    `is_included` are linked, and edges start only at those in `precedes_next`. The edges are written into
    `source`, `target` and `edge_type`. Return their number.
    """
    last = np.full(process_count, -1, np.int64)
    edge_count = 0
    for t in range(len(process)):
        if not is_included[t]:
            continue
        client = process[t]
        if last[client] >= 0:
            source[edge_count], target[edge_count], edge_type[edge_count] = last[client], t, PROCESS
            edge_count += 1
        if precedes_next[t]:
            last[client] = t
    return edge_count


@njit(cache=True, nogil=True)
def build_snapshot_isolation_graph(
    source: NDArray[np.int32], target: NDArray[np.int32], edge_type: NDArray[np.int8]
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
    edge_count = 0
    for i in range(len(source)):
        kind = edge_type[i] % KINDS
        for after in range(2):
            if kind == RW and after:
                continue
            again_source[edge_count] = 2 * source[i] + after
            again_target[edge_count] = 2 * target[i] + (kind == RW or (kind == LINK and after))
            again_edge[edge_count] = edge_type[i]
            edge_count += 1
    return again_source[:edge_count], again_target[:edge_count], again_edge[:edge_count]


class SparseGraph(NamedTuple):
    """A graph in compressed sparse row form, with scratch arrays for searching it."""

    edge_offsets: NDArray[np.int64]
    """The edges of node v are edge_offsets[v]:edge_offsets[v + 1]."""
    origin: NDArray[np.int32]
    targets: NDArray[np.int32]
    edge_types: NDArray[np.int8]
    cost: NDArray[np.int32]
    reached: NDArray[np.int64]
    """The number of the last search that reached each node. reached[nodes] is the current search's number."""
    by: NDArray[np.int64]
    """The edge that led to the node."""
    now: NDArray[np.int32]
    later: NDArray[np.int32]


@njit(cache=True, nogil=True)
def build_sparse_graph(
    edge_offsets: NDArray[np.int64], targets: NDArray[np.int32], edge_types: NDArray[np.int8]
) -> SparseGraph:
    node_count = len(edge_offsets) - 1
    origin = np.empty(len(targets), np.int32)
    for v in range(node_count):
        origin[edge_offsets[v] : edge_offsets[v + 1]] = v
    return SparseGraph(
        edge_offsets,
        origin,
        targets,
        edge_types,
        np.empty(node_count, np.int32),
        np.zeros(node_count + 1, np.int64),
        np.empty(node_count, np.int64),
        np.empty(2 * node_count + 2, np.int32),
        np.empty(2 * node_count + 2, np.int32),
    )


@njit(cache=True, nogil=True)
def find_shortest_path(
    graph: SparseGraph,
    component: NDArray[np.int32],
    start: int,
    destination: int,
    allowed_edge_types: NDArray[np.bool_],
    length_limit: int,
) -> tuple[int, int]:
    """Find a shortest path from node `start` to node `destination` in `graph`.

    Return (the path's length, the number of edges examined). The length is -1 if no path is shorter than
    `length_limit`. Call `trace_path_edges` afterwards to get the path itself.

    The path uses only the edge types in the mask `allowed_edge_types`, and only nodes with the same
    `component` number as `destination`. Edges that leave a helper node (a node that is not a transaction) do
    not count towards the length.
    """
    edge_offsets, targets, edge_types, cost, reached, by = (
        graph.edge_offsets,
        graph.targets,
        graph.edge_types,
        graph.cost,
        graph.reached,
        graph.by,
    )
    now, later = graph.now, graph.later
    reached[-1] += 1
    search = reached[-1]
    now[0] = start
    cost[start], reached[start] = 0, search
    waits, distance, steps = 1, 0, 0
    while waits > 0 and distance < length_limit:
        soon = 0
        at = 0
        while at < waits:  # the queue grows during the loop, because links cost nothing
            v = now[at]
            at += 1
            if cost[v] < distance:
                continue
            if v == destination:
                return distance, steps
            for i in range(edge_offsets[v], edge_offsets[v + 1]):
                steps += 1
                w = targets[i]
                new = distance + (edge_types[i] % KINDS != LINK)
                if not allowed_edge_types[edge_types[i]] or component[w] != component[destination]:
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
def trace_path_edges(graph: SparseGraph, start: int, destination: int) -> NDArray[np.int64]:
    """Return the edges of the path that `find_shortest_path` has just found."""
    length = 0
    v = destination
    while v != start:
        length += 1
        v = graph.origin[graph.by[v]]
    edges = np.empty(length, np.int64)
    v = destination
    while v != start:
        length -= 1
        edges[length] = graph.by[v]
        v = graph.origin[graph.by[v]]
    return edges


@njit(cache=True, nogil=True)
def find_shortest_cycle(
    graph: SparseGraph,
    component: NDArray[np.int32],
    candidate_first_edges: NDArray[np.int64],
    allowed_edge_types: NDArray[np.bool_],
    acceptable_length: int,
    step_budget: int,
) -> tuple[NDArray[np.int64], int]:
    """Find a shortest cycle in `graph` whose first edge is one of `candidate_first_edges`.

    The other edges must have a type in the mask `allowed_edge_types`. `component` has each node's strongly
    connected component. The search stops early when it finds a cycle of at most `acceptable_length`
    transactions, or when it has examined about `step_budget` edges.

    Return the edges of the shortest cycle found (an empty array if none was), and the number of steps left.
    """
    best = len(graph.edge_offsets) + 1
    found = np.empty(0, np.int64)
    for i in candidate_first_edges:
        if step_budget <= 0 or best <= acceptable_length:
            break
        start, destination = graph.targets[i], graph.origin[i]
        if component[start] != component[destination]:
            continue
        length, taken = find_shortest_path(graph, component, start, destination, allowed_edge_types, best - 1)
        step_budget -= taken + 1
        if length >= 0:
            best = length + 1
            found = np.concatenate((np.array([i]), trace_path_edges(graph, start, destination)))
    return found, max(step_budget, 0)
