"""Keeps the vector clocks of a dependency graph up to date while `_inference` adds edges to it.

The late rounds of an inference add few edges, which change few clocks. Those changes are propagated. All
clocks are computed anew if many change, or if they are too wide to keep.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph, _inference
from splitbrain.checkers.elle.graph import Graph
from splitbrain.harness.support.kernels.dispatch import njit

_NODES_PER_NEW_EDGE_MIN = 4
"""With more new edges than this allows, propagation is slower than computing all clocks."""


class _Clocks(NamedTuple):
    """One vector clock for each node."""

    rows: NDArray[np.int32]
    sums: NDArray[np.int64]
    """The sum of each row, which changes whenever the row does."""


class _EdgeLists(NamedTuple):
    """A linked list of each node's edges, which is cheap to extend. A list ends at -1."""

    last: NDArray[np.int32]
    """The latest edge of each node."""
    previous: NDArray[np.int32]
    """For each edge, the one before it in its list."""


class VectorClocks:
    """The vector clocks and the cycles of a growing graph. Paths use only `allowed_edge_types`."""

    def __init__(
        self, graph: Graph, chains: _inference.TransactionChains, allowed_edge_types: NDArray[np.bool_]
    ) -> None:
        self.allowed_edge_types = allowed_edge_types
        self._previous_sums: dict[tuple[bool, int], NDArray[np.int64]] = {}
        """The sums of the clocks that `compute` last returned, by its arguments."""
        self._graph = graph
        self._chains = chains
        self._kept: dict[bool, _Clocks] = {}
        self._edge_lists: dict[bool, _EdgeLists] = {}
        self._sort_graph()

    def update(self, graph: Graph) -> None:
        """Switch to `graph`, which must be the previous graph with edges appended."""
        old, self._graph = len(self._graph.edge), graph
        source, target = graph.source[old:], graph.target[old:]
        if not len(source):
            return
        self._is_sorted = False
        is_few = len(source) * _NODES_PER_NEW_EDGE_MIN <= graph.nodes
        if not (is_few and all(self._propagate(of_successors, old) for of_successors in self._kept)):
            self._kept.clear()
        # The ends of an edge on a cycle have equal clocks. Without kept clocks, any edge may be on one.
        if all((sums[source] == sums[target]).any() for _, sums in self._kept.values()):
            self._sort_graph()

    def compute(self, of_successors: bool, first_chain: int) -> tuple[NDArray[np.int32], NDArray[np.bool_]]:
        """Return each node's clock of its successors or predecessors, for the chains from `first_chain`.

        Also return a mask of the clocks that have changed since the last call with these arguments.
        """
        rows, sums = self._kept.get(of_successors) or self._compute_anew(of_successors, first_chain)
        has_changed = sums != self._previous_sums.get((of_successors, first_chain), _inference.NO_SUM)
        self._previous_sums[of_successors, first_chain] = sums.copy()
        return rows, has_changed

    def mark_all_changed(self, of_successors: bool, first_chain: int) -> None:
        """Make the next call of `compute` with these arguments report every clock as changed."""
        del self._previous_sums[of_successors, first_chain]

    def _compute_anew(self, of_successors: bool, first_chain: int) -> _Clocks:
        if not self._is_sorted:
            self._sort_graph()
        width = min(_inference.CLOCK, -(-self._chains.number // 8) * 8)
        rows = np.empty((self._graph.nodes, width), np.int32)
        if of_successors:
            _inference.compute_successor_vector_clocks(self._sorted, self._chains, first_chain, rows)
        else:
            _inference.compute_predecessor_vector_clocks(self._sorted, self._chains, first_chain, rows)
        clocks = _Clocks(rows, _inference.sum_clock_rows(rows))
        if self._chains.number <= _inference.CLOCK:
            self._kept[of_successors] = clocks
        return clocks

    def _sort_graph(self) -> None:
        graph = self._graph
        rows = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
        component, count = _graph.strongly_connected_components(*rows, self.allowed_edge_types)
        order = _inference.sort_nodes_by_component(component, count)
        self._sorted = _inference.TopologicallySortedGraph(*rows, self.allowed_edge_types, component, order)
        self._is_sorted = True
        self.is_on_no_cycle: NDArray[np.bool_] = np.bincount(component, minlength=count)[component] == 1

    def _propagate(self, of_successors: bool, first_new_edge: int) -> bool:
        graph = self._graph
        source, target = (graph.target, graph.source) if of_successors else (graph.source, graph.target)
        last, previous = self._edge_lists.get(of_successors) or (
            np.full(graph.nodes, -1, np.int32),
            np.zeros(0, np.int32),
        )
        lists = _EdgeLists(last, np.append(previous, np.zeros(len(source) - len(previous), np.int32)))
        self._edge_lists[of_successors] = lists
        _link_edges(lists, source, graph.edge, self.allowed_edge_types, len(previous))
        queue = np.append(source[first_new_edge:], np.zeros(graph.nodes, np.int32))
        clocks, count = self._kept[of_successors], len(source) - first_new_edge
        return _propagate_clocks(lists, target, clocks, of_successors, queue, count)


@njit(cache=True, nogil=True)
def _link_edges(
    lists: _EdgeLists,
    sources: NDArray[np.int32],
    edge_types: NDArray[np.int8],
    allowed_edge_types: NDArray[np.bool_],
    first_edge: int,
) -> None:
    """Add the allowed edges from `first_edge` on to the lists of their sources."""
    for i in range(first_edge, len(sources)):
        if allowed_edge_types[edge_types[i]]:
            lists.previous[i] = lists.last[sources[i]]
            lists.last[sources[i]] = i


@njit(cache=True, nogil=True)
def _propagate_clocks(
    lists: _EdgeLists,
    targets: NDArray[np.int32],
    clocks: _Clocks,
    keeps_minimum: bool,
    queue: NDArray[np.int32],
    queued: int,
) -> bool:
    """Merge the clocks of the nodes `queue[:queued]` into those of all nodes that they reach.

    Return False, and leave the clocks unfinished, if `queue` has no room for another changed node.
    """
    rows, sums = clocks
    done = 0
    while done < queued:
        v = queue[done]
        done += 1
        edge = lists.last[v]
        while edge >= 0:
            w, edge, change = targets[edge], lists.previous[edge], np.int64(0)
            for c in range(rows.shape[1]):
                merged = min(rows[v, c], rows[w, c]) if keeps_minimum else max(rows[v, c], rows[w, c])
                change += merged - rows[w, c]
                rows[w, c] = merged
            if change:
                sums[w] += change
                if queued == len(queue):
                    return False
                queue[queued] = w
                queued += 1
    return True
