"""The dependency graph of transactions, optionally with process or real-time edges.

`checkers.elle._graph` has the algorithms that work on it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.harness.history import OK

LEVELS = ("", "-process", "-realtime")
"""The anomaly suffix of each level of order: data dependencies only, with process order, with real-time
order."""


def find_graph_level_for_anomalies(anomalies: Iterable[str]) -> int:
    """Return the level of dependency graph that is needed to find all these anomalies.

    Level 0 has only data dependencies, level 1 adds process order, and level 2 adds real-time order.
    """
    names = list(anomalies)
    return max(
        level
        for level, suffix in enumerate(LEVELS)
        if not suffix or any(name.endswith(suffix) for name in names)
    )


KIND_NAMES = ("ww", "wr", "rw", "process", "realtime", "link")


@dataclass(frozen=True, slots=True)
class Graph:
    """A directed graph, stored as parallel arrays with one entry per edge.

    Edge i leads from `source[i]` to `target[i]`, and has the kind `edge[i]`. The fields `transactions` and
    `nodes` are counts. Nodes 0 to `transactions - 1` are transactions. Higher numbers are helper nodes, which
    only link transactions to each other.
    """

    transactions: int
    nodes: int
    source: NDArray[np.int32]
    target: NDArray[np.int32]
    edge: NDArray[np.int8]

    def select_edges(self, chosen: NDArray[np.bool_]) -> Graph:
        """Return the graph with only the edges that the mask selects."""
        edges = self.source[chosen], self.target[chosen], self.edge[chosen]
        return Graph(self.transactions, self.nodes, *edges)

    def with_edges(self, other: Graph) -> Graph:
        """Return the union of two graphs. `other` must have at least as many nodes."""
        return Graph(
            self.transactions,
            other.nodes,
            np.concatenate([self.source, other.source]),
            np.concatenate([self.target, other.target]),
            np.concatenate([self.edge, other.edge]),
        )


def add_process_or_realtime_edges(
    graph: Graph, level: int, transactions: Transactions, happened: NDArray[np.bool_]
) -> Graph:
    """Return `graph` with edges added for process order if `level` is 1, or for real-time order if it is 2.

    For level 0, the graph is returned unchanged. Only the transactions in the mask `happened` get edges.
    """
    if level == 0:
        return graph
    from splitbrain.checkers.elle import _graph
    from splitbrain.checkers.linearizability._zones import intern_values

    count = len(happened)
    room = 3 * count + 1
    source, target = np.empty(room, np.int32), np.empty(room, np.int32)
    edge = np.empty(room, np.int8)
    nodes = graph.nodes
    if level == 1:
        process = intern_values(np.zeros(count, np.int32), transactions.process)
        processes = int(process.max(initial=-1)) + 1
        precedes = transactions.session == transactions.process
        used = _graph.add_process_edges(process, happened, precedes, processes, source, target, edge)
    else:
        invoke = np.where(happened, transactions.invoke, -1)
        complete = np.where(transactions.outcome == OK, transactions.complete, -1)  # others may commit later
        used, nodes = _graph.add_real_time_edges(
            transactions.event_count, invoke, complete, nodes, source, target, edge
        )
    return graph.with_edges(Graph(count, nodes, source[:used], target[:used], edge[:used]))
