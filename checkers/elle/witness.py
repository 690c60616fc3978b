"""One order of all writes, tried out whole: if nothing goes in a circle, it explains the history.

Transactions are executed one after the other, each as soon as what has to be before it has been, and whoever
read what it overwrites; those first whose writes nobody read, as they are in nobody's way, and of them those
that were over first. What they leave is a guess at the order of each key's writes, and with that order given
all dependencies are known. Where they go in a circle, the few transactions that had their turn about then are
put into an order that is right for them alone, as near to the old one as can be, since what others read of
them hangs on that; and it is tried again. Each try is linear, so that histories of any length can be shown to
be right. That none succeeds proves nothing; that there is no order for those few does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _execution, _graph, _inference
from splitbrain.checkers.elle._graph import KINDS, RW, SERIALIZABLE, WW
from splitbrain.checkers.elle._history import History
from splitbrain.checkers.elle._inference import Chains, Premises
from splitbrain.checkers.elle.graph import Graph, with_order

Settle = Callable[[NDArray[np.int64], History, str, int], list[int] | None]
"""Puts a short history, of which the turns are given, into an order that explains it (`orders.settle`)."""

TRIES = 5
NEAR = 25
"""Turns before and after a circle that belong to its neighbourhood; twice as many at each further try."""
PART_MAX = 1000
"""A larger neighbourhood is left alone."""

_EVERY = np.ones(KINDS * (SERIALIZABLE + 1), np.bool_)


def executed(history: History, graph: Graph) -> NDArray[np.int64]:
    """The turn of each of the graph's nodes."""
    transactions, seen = history.transactions, history.seen()
    count = len(transactions)
    rows = _graph.rows(graph.nodes, graph.source, graph.target, graph.edge)
    component, _ = _graph.components(*rows, _EVERY)
    row = Chains(np.zeros(count, np.int32), np.arange(count, dtype=np.int32), 1)
    writers = _inference.by_key(*seen.writers(transactions), len(transactions.keys), count, row)
    over = np.full(graph.nodes, -1)  # what is no transaction takes no time
    over[:count] = np.where(transactions.complete >= 0, transactions.complete, transactions.events)
    is_read = np.zeros(graph.nodes, np.bool_)
    is_read[seen.reads.writer[seen.reads.writer >= 0]] = True
    rank = np.empty(graph.nodes, np.int64)
    rank[np.lexsort((over, is_read))] = np.arange(graph.nodes)
    return _execution.in_turn(
        rows, component, seen.reads, writers.begin, writers.keys, len(transactions.keys), rank
    )


class Attempt(NamedTuple):
    explained: bool
    """Whether there is no cycle in the last order that was tried."""
    turn: NDArray[np.int64]
    """That order: the turn of each transaction."""
    stuck: NDArray[np.bool_] | None = None
    """The transactions for which, alone, no order was found."""


def explains(history: History, family: str, level: int, settle: Settle) -> Attempt:
    """Looks for an order by which there is no cycle of the family."""
    turn = executed(history, history.guide(level))
    for number in range(TRIES):
        circles = _circles(history, turn, family, level)
        if circles is None:
            return Attempt(True, turn)
        for around, its_turn in circles.neighbourhoods(turn, NEAR << number):
            if around.sum() > PART_MAX:
                return Attempt(False, turn)
            members = np.flatnonzero(around)
            order = settle(turn[members], history.part(around), family, level)
            if order is None:
                return Attempt(False, turn, around)
            moved = members[order]
            moved = moved[its_turn[moved]]
            turn[moved] = np.sort(turn[moved])
    return Attempt(False, turn)


def _dependencies(history: History, turn: NDArray[np.int64], level: int) -> Graph:
    """All of them, if writes came in that order."""
    transactions, seen = history.transactions, history.seen()
    count, reads = len(transactions), seen.reads
    of, key = seen.writers(transactions)
    of = of.astype(np.int64)
    order = np.lexsort((turn[of], key))
    of, key = of[order], key[order]
    place = key * (len(turn) + 1) + turn[of] + 1
    after = np.flatnonzero(key[1:] == key[:-1])
    # Whoever read a value is before the next one's writer; who read nothing, before the first.
    saw = reads.key * (len(turn) + 1) + np.where(reads.writer >= 0, turn[reads.writer] + 1, 0)
    following = np.searchsorted(place, saw, side="right")
    there = np.flatnonzero(following < len(of))
    there = there[key[following[there]] == reads.key[there]]
    there = there[of[following[there]] != reads.reader[there]]
    missed, reader = of[following[there]], reads.reader[there]
    graph = with_order(seen.proven, level, transactions, history.happened)
    edge = np.repeat(np.array([WW, RW], np.int8), (len(after), len(there)))
    source, target = np.concatenate([of[after], reader]), np.concatenate([of[after + 1], missed])
    return graph.with_edges(Graph(count, graph.nodes, source.astype(np.int32), target.astype(np.int32), edge))


def _circles(history: History, turn: NDArray[np.int64], family: str, level: int) -> _Circles | None:
    """What goes in a circle if writes came in that order; None if nothing does."""
    graph = _dependencies(history, turn, level)
    edges, nodes, copies = (graph.source, graph.target, graph.edge), graph.nodes, 1
    if family == "G-nonadjacent":
        nodes, edges, copies = 2 * nodes, _graph.doubled(*edges), 2
    component, number = _graph.components(*_graph.rows(nodes, *edges), _EVERY)
    if number == nodes:
        return None
    circle = np.where(np.bincount(component, minlength=number)[component] > 1, component, -1)
    circle = circle.reshape(-1, copies).max(axis=1)
    return _Circles(history.seen().reads, history.happened, circle)


@dataclass(frozen=True, slots=True)
class _Circles:
    """Transactions that would each have to come before itself."""

    reads: Premises
    happened: NDArray[np.bool_]
    circle: NDArray[np.int64]
    """The number of each node's; -1: in none."""

    def neighbourhoods(
        self, turn: NDArray[np.int64], near: int
    ) -> Iterator[tuple[NDArray[np.bool_], NDArray[np.bool_]]]:
        """For each circle the transactions whose turn is about then, with those that they read of; and
        without."""
        count, reads = len(self.happened), self.reads
        done = np.zeros(count, np.bool_)
        for number in np.unique(self.circle[self.circle >= 0]).tolist():
            members = np.flatnonzero(self.circle == number)
            if done[members[members < count]].all():
                continue
            low, high = turn[members].min() - near, turn[members].max() + near
            its_turn = (turn[:count] >= low) & (turn[:count] <= high) & self.happened
            around = its_turn.copy()
            around[reads.writer[its_turn[reads.reader] & (reads.writer >= 0)]] = True
            done |= its_turn
            yield around, its_turn
