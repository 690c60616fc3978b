"""Keeps the vector clocks of a dependency graph up to date while `_inference` adds edges to it.

The late rounds of an inference add few edges, which change few clocks. Those changes are propagated. All
clocks are computed anew if many change, or if they are too wide to keep.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph, _inference
from splitbrain.checkers.elle.graph import Graph
from splitbrain.harness.kernels.dispatch import njit

_NODES_PER_NEW_EDGE_MIN = 8
"""With more new edges than this allows, propagation is slower than computing all clocks."""


class VectorClocks:
    """The vector clocks and the cycles of a growing graph. Paths use only `allowed_edge_types`."""

    def __init__(
        self, graph: Graph, chains: _inference.TransactionChains, allowed_edge_types: NDArray[np.bool_]
    ) -> None:
        self.allowed_edge_types = allowed_edge_types
        self.sums: dict[tuple[bool, int], NDArray[np.int64]] = {}
        """The checksums with which the inference skips unchanged clocks, by the arguments of `compute`."""
        self._graph = graph
        self._chains = chains
        self._kept: dict[bool, NDArray[np.int32]] = {}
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
        if all((clocks[source] == clocks[target]).all(axis=1).any() for clocks in self._kept.values()):
            self._sort_graph()

    def compute(self, of_successors: bool, first_chain: int) -> NDArray[np.int32]:
        """Return each node's clock of its successors or predecessors, for the chains from `first_chain`."""
        if of_successors in self._kept:
            return self._kept[of_successors]
        if not self._is_sorted:
            self._sort_graph()
        width = min(_inference.CLOCK, -(-self._chains.number // 8) * 8)
        clocks = np.empty((self._graph.nodes, width), np.int32)
        if of_successors:
            _inference.compute_successor_vector_clocks(self._sorted, self._chains, first_chain, clocks)
        else:
            _inference.compute_predecessor_vector_clocks(self._sorted, self._chains, first_chain, clocks)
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
        rows = _graph.group_edges_by_source(graph.nodes, source, target, graph.edge)
        queue = np.append(source[first_new_edge:], np.zeros(graph.nodes, np.int32))
        clocks, count = self._kept[of_successors], len(source) - first_new_edge
        return _propagate_clocks(*rows, self.allowed_edge_types, clocks, of_successors, queue, count)


@njit(cache=True, nogil=True)
def _propagate_clocks(
    edge_offsets: NDArray[np.int64],
    targets: NDArray[np.int32],
    edge_types: NDArray[np.int8],
    allowed_edge_types: NDArray[np.bool_],
    clocks: NDArray[np.int32],
    keeps_minimum: bool,
    queue: NDArray[np.int32],
    queued: int,
) -> bool:
    """Merge the clocks of the nodes `queue[:queued]` into those of all nodes that they reach.

    Return False, and leave the clocks unfinished, if `queue` has no room for another changed node.
    """
    done = 0
    while done < queued:
        v = queue[done]
        done += 1
        for i in range(edge_offsets[v], edge_offsets[v + 1]):
            if not allowed_edge_types[edge_types[i]]:
                continue
            w, has_changed = targets[i], False
            for c in range(clocks.shape[1]):
                if clocks[v, c] < clocks[w, c] if keeps_minimum else clocks[v, c] > clocks[w, c]:
                    clocks[w, c], has_changed = clocks[v, c], True
            if has_changed:
                if queued == len(queue):
                    return False
                queue[queued] = w
                queued += 1
    return True
