"""Decides, exactly and in polynomial time, the models that are defined by which transactions are visible.

Rules
-----
1. Transactions commit in some order. A writer commits before its readers, and the appends of a list that was
   read commit in that list's order.
2. Each model defines which transactions a transaction *sees*:
   - monotonic-atomic-view: each one that it read from, from that read onwards;
   - read-atomic: the same, from its start;
   - causal-cerone: those, and transitively all that they saw;
   - PRAM: its client's earlier transactions, those that it or they read from, and all earlier transactions of
     those writers' clients;
   - causal: all of these, and transitively all that they saw.
   With "strong-session-", a transaction also sees its client's earlier transactions, and commits after them.
3. A read returns the newest visible write of its key. So every other visible writer of the key committed
   before the one that was read.
4. A model is violated iff these constraints form a cycle.

Sources: the axioms are from R. Biswas and C. Enea, OOPSLA 2019. Their "read committed" and "read atomic"
include session order, so they are the "strong-session-" models here. See also A. Cerone, G. Bernardi and A.
Gotsman, CONCUR 2015; P. Bailis et al., "Highly Available Transactions", VLDB 2013, and "RAMP", SIGMOD 2014.
The algorithm is AWDIT's (`checkers.elle._visibility`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph, _inference, _visibility, cycles
from splitbrain.checkers.elle._graph import KINDS, PROCESS, RW, WR, WW
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._inference import TransactionChains, WritersByKey
from splitbrain.checkers.elle._visibility import NOTHING, CommitOrderEdges
from splitbrain.checkers.elle.cases import AnomalyCase, EdgeExplainer, build_cycle_case
from splitbrain.checkers.elle.cycles import Cycle, CycleStep
from splitbrain.checkers.elle.graph import Graph, add_process_or_realtime_edges
from splitbrain.checkers.elle.seen import ReadSources
from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.checkers.elle.words import EdgeExplanation, TransactionNames, format_transaction_value
from splitbrain.checkers.linearizability._zones import intern_values

WORK_MAX = 1_000_000_000
"""The limit on transactions times chains, which takes a few seconds."""
SEEN = _graph.SERIALIZABLE + 2
"""The premise of an edge that follows from visibility (see `_graph.NONE`)."""
SHOWN_MAX = 3


class WorkLimitExceeded(Exception):
    """Raised if a history is too large to check against a consistency model. The message gives its size."""


class VisibilityRule(NamedTuple):
    """The rule by which a consistency model decides which writes a transaction must see.

    `anomaly` is the name under which violations of the rule are reported.
    """

    anomaly: str
    sessions: bool
    """Whether a transaction sees its client's earlier transactions."""
    older: Callable[[_VisibilityGraphs], CommitOrderEdges]


def find_violations(history: HistoryWithDependencies, model: str) -> dict[str, list[AnomalyCase]]:
    """Return examples of violations of `model`, by the anomaly's name, or {} if the model holds.

    `model` must be a key of VISIBILITY_RULES. Raises WorkLimitExceeded.
    """
    rule = VISIBILITY_RULES[model]
    graphs = _VisibilityGraphs(history, rule.sessions)
    commit_edges = rule.older(graphs)
    count = int(commit_edges.used[0])
    commit_edges = CommitOrderEdges(
        commit_edges.source[:count], commit_edges.target[:count], commit_edges.read[:count], commit_edges.used
    )
    found = _find_stale_reads_of_initial_state(graphs, commit_edges) or _find_commit_order_cycles(
        graphs, commit_edges
    )
    if not found:
        return {}
    edge_explainer = history.make_edge_explainer()
    explainer = _VisibilityExplainer(edge_explainer, graphs, commit_edges)
    level = int(rule.sessions)
    return {rule.anomaly: [build_cycle_case(explainer, Cycle(rule.anomaly, level, steps)) for steps in found]}


class _VisibilityGraphs:
    """Two graphs of transactions that are needed to work out which writes each transaction must see.

    The graph `reading` has an edge from each writer to its readers. The graph `order` has an edge from A to B
    if A is known to have committed before B. If `sessions` is true, both also link each client's transactions
    in order.
    """

    def __init__(self, history: HistoryWithDependencies, sessions: bool) -> None:
        self.transactions = history.transactions
        self.seen: ReadSources = history.find_read_sources()
        self.happened = history.happened
        self.sessions = sessions
        proven = self.seen.proven
        self.reading = add_process_or_realtime_edges(
            proven.select_edges(proven.edge == WR), int(sessions), self.transactions, self.happened
        )
        """The edges along which transactions become visible: wr, and process order if sessions count."""
        self.order = add_process_or_realtime_edges(proven, int(sessions), self.transactions, self.happened)

    def group_writers_by_key(self, chains: TransactionChains) -> WritersByKey:
        of, key = self.seen.list_writers_and_keys(self.transactions)
        return _inference.group_writers_by_key(
            of, key, len(self.transactions.keys), len(self.transactions), chains
        )

    def partition_by_client(self) -> TransactionChains:
        process = intern_values(np.zeros(len(self.transactions), np.int32), self.transactions.session)
        return _inference.partition_by_process(process, self.happened, int(process.max(initial=-1)) + 1)

    def partition_into_single_chain(self) -> TransactionChains:
        """Return a trivial partition of the transactions, with all of them in one sequence (chain).

        It is used to index the writers of each key for checks that do not distinguish clients.
        """
        count = len(self.transactions)
        return TransactionChains(np.zeros(count, np.int32), np.arange(count, dtype=np.int32), 1)


def _infer_monotonic_view_edges(graphs: _VisibilityGraphs) -> CommitOrderEdges:
    return _visibility.infer_atomic_visibility_edges(
        graphs.seen.reads, graphs.group_writers_by_key(graphs.partition_into_single_chain()), False
    )


def _infer_read_atomic_edges(graphs: _VisibilityGraphs) -> CommitOrderEdges:
    commit_edges = _visibility.infer_atomic_visibility_edges(
        graphs.seen.reads, graphs.group_writers_by_key(graphs.partition_into_single_chain()), True
    )
    if not graphs.sessions:
        return commit_edges
    chains = graphs.partition_by_client()
    return _concatenate_edges(
        commit_edges,
        _visibility.infer_session_edges(graphs.seen.reads, graphs.group_writers_by_key(chains), chains),
    )


def _concatenate_edges(one: CommitOrderEdges, other: CommitOrderEdges) -> CommitOrderEdges:
    first, second = int(one.used[0]), int(other.used[0])
    return CommitOrderEdges(
        np.concatenate([one.source[:first], other.source[:second]]),
        np.concatenate([one.target[:first], other.target[:second]]),
        np.concatenate([one.read[:first], other.read[:second]]),
        np.array([first + second]),
    )


def _infer_pram_edges(graphs: _VisibilityGraphs) -> CommitOrderEdges:
    return _infer_edges_from_clocks(
        graphs,
        graphs.partition_by_client(),
        lambda chains, first_chain, clocks: _visibility.compute_session_vector_clocks(
            graphs.seen.reads, chains, first_chain, clocks
        ),
    )


def _infer_causal_edges(graphs: _VisibilityGraphs) -> CommitOrderEdges:
    graph = graphs.reading
    every = np.ones(KINDS, np.bool_)
    rows = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
    component, count = _graph.strongly_connected_components(*rows, every)
    if graphs.sessions:
        chains = graphs.partition_by_client()
    else:
        is_on_no_cycle = np.bincount(component, minlength=count)[component] == 1
        chains = _inference.partition_into_paths(
            *rows, every, component, is_on_no_cycle & graphs.happened, len(graphs.transactions)
        )
    sorted_graph = _inference.TopologicallySortedGraph(
        *rows, every, component, np.argsort(component, kind="stable")
    )
    return _infer_edges_from_clocks(
        graphs,
        chains,
        lambda chains, first_chain, clocks: _inference.compute_predecessor_vector_clocks(
            sorted_graph, chains, first_chain, clocks
        ),
    )


def _infer_edges_from_clocks(
    graphs: _VisibilityGraphs,
    chains: TransactionChains,
    compute_clocks: Callable[[TransactionChains, int, NDArray[np.int32]], None],
) -> CommitOrderEdges:
    count = len(graphs.transactions)
    if count * chains.number > WORK_MAX:
        raise WorkLimitExceeded(
            f"{count} transactions, up to {chains.number} at once, are too many to compare"
        )
    commit_edges = _visibility.allocate_commit_order_edges(1024)
    writers = graphs.group_writers_by_key(chains)
    clocks = np.empty((count, min(_inference.CLOCK, chains.number)), np.int32)
    for first_chain in range(0, chains.number, _inference.CLOCK):
        compute_clocks(chains, first_chain, clocks)
        commit_edges = _visibility.add_edges_from_vector_clocks(
            commit_edges, graphs.seen.reads, writers, chains, first_chain, clocks
        )
    return commit_edges


VISIBILITY_RULES: Mapping[str, VisibilityRule] = {
    "monotonic-atomic-view": VisibilityRule(
        "observed-transaction-vanishes", False, _infer_monotonic_view_edges
    ),
    "strong-session-monotonic-atomic-view": VisibilityRule(
        "observed-transaction-vanishes-process", True, _infer_monotonic_view_edges
    ),
    "read-atomic": VisibilityRule("fractured-read", False, _infer_read_atomic_edges),
    "strong-session-read-atomic": VisibilityRule("fractured-read-process", True, _infer_read_atomic_edges),
    "causal-cerone": VisibilityRule("causally-inconsistent-read", False, _infer_causal_edges),
    "PRAM": VisibilityRule("out-of-order-read-process", True, _infer_pram_edges),
    "causal": VisibilityRule("causally-inconsistent-read-process", True, _infer_causal_edges),
}
"""The visibility rule of each model."""


# --- Cycles and their explanations ---------------------------------------------------------------------


def _find_stale_reads_of_initial_state(
    graphs: _VisibilityGraphs, commit_edges: CommitOrderEdges
) -> list[tuple[CycleStep, ...]]:
    """Find transactions that read a key's initial state although a write of that key was visible to them.

    `commit_edges` has the inferred commit-order edges, in which such a read appears as an edge to the initial
    state. Return at most SHOWN_MAX violations, each as a cycle from the writer to the reader and back.
    """
    found = []
    for at in np.flatnonzero(commit_edges.target == NOTHING)[:SHOWN_MAX].tolist():
        seen, reader = int(commit_edges.source[at]), int(graphs.seen.reads.reader[commit_edges.read[at]])
        found.append(
            cycles.normalize_cycle(
                [*_find_visibility_path(graphs, seen, reader), CycleStep(reader, RW, SEEN)]
            )
        )
    return found


def _find_commit_order_cycles(
    graphs: _VisibilityGraphs, commit_edges: CommitOrderEdges
) -> list[tuple[CycleStep, ...]]:
    count = len(graphs.transactions)
    edge = np.full(len(commit_edges.source), WW + KINDS * SEEN, np.int8)
    graph = graphs.order.with_edges(Graph(count, count, commit_edges.source, commit_edges.target, edge))
    rows = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
    every = np.ones(KINDS * (SEEN + 1), np.bool_)
    component, number = _graph.strongly_connected_components(*rows, every)
    if number == graph.nodes:
        return []
    searchable = _graph.build_sparse_graph(*rows)
    sizes = np.bincount(component, minlength=number)
    found = []
    for part in np.flatnonzero(sizes > 1)[np.argsort(sizes[sizes > 1], kind="stable")][:SHOWN_MAX].tolist():
        inside = (component[searchable.origin] == part) & (component[searchable.targets] == part)
        follows = searchable.edge_types // KINDS == SEEN
        candidates = np.flatnonzero(inside & follows)
        if not len(candidates):  # the cycle has only directly proven edges
            candidates = np.flatnonzero(inside)
        edges, _ = _graph.find_shortest_cycle(
            searchable, component, candidates, every, 2, cycles.STEPS_PER_MS * 1000
        )
        steps = [
            CycleStep(int(searchable.origin[at]), *divmod(int(searchable.edge_types[at]), KINDS)[::-1])
            for at in edges.tolist()
        ]
        found.append(cycles.normalize_cycle(steps))
    return found


@dataclass(frozen=True)
class _VisibilityExplainer:
    """Explains a cycle with edges that follow from visibility. Implements `cases.EdgeExplainer`."""

    explainer: EdgeExplainer
    graphs: _VisibilityGraphs
    commit_edges: CommitOrderEdges

    @property
    def transactions(self) -> Transactions:
        return self.explainer.transactions

    def explain_dependency(
        self, names: TransactionNames, level: int, step: CycleStep, to: int
    ) -> EdgeExplanation:
        if step.premise != SEEN:
            return self.explainer.explain_dependency(names, level, step, to)
        reads, commit_edges, columns = self.graphs.seen.reads, self.commit_edges, self.transactions
        if step.kind == RW:
            follows = (commit_edges.target == NOTHING) & (commit_edges.source == to)
            follows &= reads.reader[commit_edges.read] == step.transaction
        else:
            follows = (commit_edges.source == step.transaction) & (commit_edges.target == to)
        row = int(commit_edges.read[follows.argmax()])
        reader, at = int(reads.reader[row]), int(reads.micro[row])
        key = columns.keys[reads.key[row]]
        saw = columns.decode_micro_operations(reader)[at - int(columns.begin[reader])][2]
        read = f"{names[reader]} read {key} = {format_transaction_value(saw)}"
        if step.kind == RW:
            missed = self._find_last_written_value(to, key)
            return EdgeExplanation(f"{read}, without {names[to]}'s {missed}", key, saw, missed)
        first = self._find_last_written_value(step.transaction, key)
        way = _find_visibility_path(self.graphs, step.transaction, reader)
        known = ", and ".join(
            self.explainer.explain_dependency(names, level, one, goal).why
            for one, goal in zip(way, (*(one.transaction for one in way[1:]), reader), strict=True)
        )
        why = (
            f"{read} of {names[to]}, although it had seen {names[step.transaction]}, so {first} was there "
            f"before that ({known})"
        )
        return EdgeExplanation(why, key, first, self._find_last_written_value(to, key))

    def _find_last_written_value(self, transaction: int, key: Any) -> Any:
        """Return the last value that the transaction wrote to the key."""
        done = self.transactions.decode_micro_operations(transaction)
        return [value for f, of, value in done if f != "r" and of == key][-1]


def _find_visibility_path(
    graphs: _VisibilityGraphs, visible_transaction: int, observer: int
) -> list[CycleStep]:
    """Return a short path of wr and process edges that shows why transaction `observer` must see
    `visible_transaction`."""
    process, reads = graphs.transactions.session, graphs.seen.reads
    if graphs.sessions and process[visible_transaction] == process[observer]:
        return [CycleStep(visible_transaction, PROCESS, 0)]
    is_link = (reads.writer == visible_transaction) & (reads.reader == observer)
    if graphs.sessions and not is_link.any():
        # Look for a read by goal's client, up to goal, of a transaction of start's client, from start on.
        is_link = (process[reads.reader] == process[observer]) & (reads.reader <= observer)
        is_link &= (reads.writer >= visible_transaction) & (
            process[reads.writer] == process[visible_transaction]
        )
    if is_link.any():
        row = int(is_link.argmax())
        writer, reader = int(reads.writer[row]), int(reads.reader[row])
        steps = [CycleStep(visible_transaction, PROCESS, 0)] if writer != visible_transaction else []
        steps.append(CycleStep(writer, WR, 0))
        return [*steps, CycleStep(reader, PROCESS, 0)] if reader != observer else steps
    graph = graphs.reading
    rows = _graph.build_sparse_graph(
        *_graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
    )
    anywhere = np.zeros(graph.nodes, np.int32)
    _graph.find_shortest_path(
        rows, anywhere, visible_transaction, observer, np.ones(KINDS, np.bool_), graph.nodes
    )
    return [
        CycleStep(int(rows.origin[at]), int(rows.edge_types[at]), 0)
        for at in _graph.trace_path_edges(rows, visible_transaction, observer).tolist()
    ]
