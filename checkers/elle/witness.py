"""Guesses one complete order of the writes. If it leads to no cycle, it proves that the history is valid.

The transactions are executed serially. Each runs once its predecessors, and the readers of what it
overwrites, have run. Transactions whose writes are never read go first, and ties go to the earlier
completion. This gives an order of each key's writes, which determines all dependencies. If those have a
cycle, the few transactions around it are reordered by an exact search, with as little change as possible, and
the check is repeated.

Each attempt takes linear time, so histories of any length can be proven valid. Failed attempts prove nothing,
unless the exact search finds that those few transactions have no valid order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _execution, _graph, _inference
from splitbrain.checkers.elle._graph import KINDS, RW, SERIALIZABLE, WW
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._inference import ReadTable, TransactionChains
from splitbrain.checkers.elle.graph import Graph, add_process_or_realtime_edges

OrderFinder = Callable[[NDArray[np.int64], HistoryWithDependencies, str, int], list[int] | None]
"""A function that finds a valid order of a short history, close to the given one
(`orders.find_acyclic_transaction_order`)."""

TRIES = 5
NEIGHBOURHOOD_RADIUS = 25
"""The number of positions before and after a cycle that form its neighbourhood. It doubles with each
attempt."""
PART_MAX = 1000
"""The size of the largest neighbourhood that is reordered."""

_EVERY = np.ones(KINDS * (SERIALIZABLE + 1), np.bool_)


def guess_serial_order(history: HistoryWithDependencies, graph: Graph) -> NDArray[np.int64]:
    """Guess a serial order of the transactions, by running them one at a time against a simulated database.

    The order follows the dependencies in `graph` where possible. Return the position of each node of `graph`
    in that order.
    """
    transactions, seen = history.transactions, history.find_read_sources()
    count = len(transactions)
    rows = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
    component, _ = _graph.strongly_connected_components(*rows, _EVERY)
    row = TransactionChains(np.zeros(count, np.int32), np.arange(count, dtype=np.int32), 1)
    writers = _inference.group_writers_by_key(
        *seen.list_writers_and_keys(transactions), len(transactions.keys), count, row
    )
    over = np.full(graph.nodes, -1)  # auxiliary nodes go first
    over[:count] = np.where(transactions.complete >= 0, transactions.complete, transactions.event_count)
    is_read = np.zeros(graph.nodes, np.bool_)
    is_read[seen.reads.writer[seen.reads.writer >= 0]] = True
    rank = np.empty(graph.nodes, np.int64)
    rank[np.lexsort((over, is_read))] = np.arange(graph.nodes)
    return _execution.simulate_serial_execution(
        rows, component, seen.reads, writers.begin, writers.keys, len(transactions.keys), rank
    )


class AcyclicOrderSearchResult(NamedTuple):
    """The result of an attempt to order the transactions so that there is no forbidden dependency cycle."""

    explained: bool
    """Whether the last order that was tried has no cycle."""
    turn: NDArray[np.int64]
    """The position of each transaction in that order."""
    stuck: NDArray[np.bool_] | None = None
    """A mask of the transactions for which, on their own, no order was found."""


def search_acyclic_order(
    history: HistoryWithDependencies, family: str, level: int, settle: OrderFinder
) -> AcyclicOrderSearchResult:
    """Try to find an order of the transactions that causes no cycle of the type `family`, such as "G2".

    `level` 1 adds process order to the dependencies, and 2 adds real-time order. The search starts from a
    guess. While that causes cycles, it calls `settle` to reorder the transactions around each cycle. It gives
    up after TRIES rounds. The result says whether it succeeded, and has the last order tried.
    """
    turn = guess_serial_order(history, history.build_graph_for_guessing_serial_order(level))
    for number in range(TRIES):
        circles = _find_cycles_of_guessed_order(history, turn, family, level)
        if circles is None:
            return AcyclicOrderSearchResult(True, turn)
        for around, its_turn in circles.iter_transactions_near_cycles(turn, NEIGHBOURHOOD_RADIUS << number):
            if around.sum() > PART_MAX:
                return AcyclicOrderSearchResult(False, turn)
            members = np.flatnonzero(around)
            order = settle(turn[members], history.select_transactions(around), family, level)
            if order is None:
                return AcyclicOrderSearchResult(False, turn, around)
            moved = members[order]
            moved = moved[its_turn[moved]]
            turn[moved] = np.sort(turn[moved])
    return AcyclicOrderSearchResult(False, turn)


def _build_dependency_graph(
    history: HistoryWithDependencies, guessed_position: NDArray[np.int64], level: int
) -> Graph:
    """Return the dependency graph that results if the writes happened in a guessed serial order.

    `guessed_position[t]` is the position of transaction t in that order. `level` 1 adds process order to the
    graph, and 2 adds real-time order.
    """
    transactions, seen = history.transactions, history.find_read_sources()
    count, reads = len(transactions), seen.reads
    of, key = seen.list_writers_and_keys(transactions)
    of = of.astype(np.int64)
    order = np.lexsort((guessed_position[of], key))
    of, key = of[order], key[order]
    place = key * (len(guessed_position) + 1) + guessed_position[of] + 1
    after = np.flatnonzero(key[1:] == key[:-1])
    # A reader precedes the next writer of its key. A reader of the initial state precedes the first writer.
    saw = reads.key * (len(guessed_position) + 1) + np.where(
        reads.writer >= 0, guessed_position[reads.writer] + 1, 0
    )
    following = np.searchsorted(place, saw, side="right")
    there = np.flatnonzero(following < len(of))
    there = there[key[following[there]] == reads.key[there]]
    there = there[of[following[there]] != reads.reader[there]]
    missed, reader = of[following[there]], reads.reader[there]
    graph = add_process_or_realtime_edges(seen.proven, level, transactions, history.happened)
    edge = np.repeat(np.array([WW, RW], np.int8), (len(after), len(there)))
    source, target = np.concatenate([of[after], reader]), np.concatenate([of[after + 1], missed])
    return graph.with_edges(Graph(count, graph.nodes, source.astype(np.int32), target.astype(np.int32), edge))


def _find_cycles_of_guessed_order(
    history: HistoryWithDependencies, guessed_position: NDArray[np.int64], cycle_type: str, level: int
) -> _CyclesOfGuessedOrder | None:
    """Return the dependency cycles that a guessed serial order causes, or None if there are none.

    `guessed_position[t]` is the position of transaction t in that order. If `cycle_type` is "G-nonadjacent",
    cycles with two rw edges in a row do not count. `level` 1 adds process order to the dependencies, and 2
    adds real-time order.
    """
    graph = _build_dependency_graph(history, guessed_position, level)
    edges, nodes, copies = (graph.source, graph.target, graph.edge), graph.nodes, 1
    if cycle_type == "G-nonadjacent":
        nodes, edges, copies = 2 * nodes, _graph.build_snapshot_isolation_graph(*edges), 2
    component, number = _graph.strongly_connected_components(
        *_graph.group_edges_by_source(nodes, *edges), _EVERY
    )
    if number == nodes:
        return None
    circle = np.where(np.bincount(component, minlength=number)[component] > 1, component, -1)
    circle = circle.reshape(-1, copies).max(axis=1)
    return _CyclesOfGuessedOrder(history.find_read_sources().reads, history.happened, circle)


@dataclass(frozen=True, slots=True)
class _CyclesOfGuessedOrder:
    """The cycles that a guessed order of writes causes."""

    reads: ReadTable
    happened: NDArray[np.bool_]
    circle: NDArray[np.int64]
    """The strongly connected component of each node, or -1 if it is on no cycle."""

    def iter_transactions_near_cycles(
        self, guessed_position: NDArray[np.int64], radius: int
    ) -> Iterator[tuple[NDArray[np.bool_], NDArray[np.bool_]]]:
        """Yield, for each cycle, the nearby transactions that may be reordered to remove the cycle.

        `guessed_position[t]` is the position of transaction t in the guessed order. Each item is a pair of
        masks, (context, movable). `movable` has the transactions within `radius` positions of the cycle.
        `context` has those transactions, plus the ones that they read from.
        """
        count, reads = len(self.happened), self.reads
        done = np.zeros(count, np.bool_)
        for number in np.unique(self.circle[self.circle >= 0]).tolist():
            members = np.flatnonzero(self.circle == number)
            if done[members[members < count]].all():
                continue
            low, high = guessed_position[members].min() - radius, guessed_position[members].max() + radius
            its_turn = (guessed_position[:count] >= low) & (guessed_position[:count] <= high) & self.happened
            around = its_turn.copy()
            around[reads.writer[its_turn[reads.reader] & (reads.writer >= 0)]] = True
            done |= its_turn
            yield around, its_turn
