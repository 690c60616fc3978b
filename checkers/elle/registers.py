"""The rw-register workload: the dependencies between transactions, and the anomalies that are not cycles.

`checkers.elle._registers` explains what a read proves, and `checkers.elle._inference` how the order of writes
is inferred. This module runs the rounds of inference and explains their results.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, Literal

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _findings, _graph, _inference, _registers, cycles
from splitbrain.checkers.elle._clocks import VectorClocks
from splitbrain.checkers.elle._graph import CONSISTENT_VIEW, LINK, RW, SERIALIZABLE, WW
from splitbrain.checkers.elle._guarantees import NOTHING, UNKNOWN, ObservedVersions
from splitbrain.checkers.elle._writes import index_writes
from splitbrain.checkers.elle.cycles import CycleStep
from splitbrain.checkers.elle.graph import KIND_NAMES, Graph, add_process_or_realtime_edges
from splitbrain.checkers.elle.orders import Write, group_writes_by_key
from splitbrain.checkers.elle.seen import ReadSources
from splitbrain.checkers.elle.transactions import NIL, Transactions
from splitbrain.checkers.elle.words import (
    EdgeExplanation,
    TransactionNames,
    explain_process_or_realtime_edge,
    format_transaction_value,
)
from splitbrain.harness.history import OK

ROUNDS_MAX = 300
WORK_MAX = 10_000_000_000
"""The budget of one inference, in edges times chains: about ten seconds."""
PART_MAX = 2000
"""Up to this many transactions, cycles are classified on the whole history. In a longer one, only the
transactions on and around cycles are analysed."""
NEIGHBOURS_MAX = 3
"""The maximum number of times that the neighbourhood of the cycles is widened."""
SUMS_MAX = 256
"""With more chains than this, the inference does not track which clocks changed."""


@dataclass(frozen=True)
class RwRegisterHistory:
    """An rw-register history with the dependencies between its transactions. Implements
    `_history.HistoryWithDependencies`.
    """

    inferred_effort: ClassVar[int] = 4
    explained: ClassVar[bool] = False
    ordered: ClassVar[bool] = False
    disordered: ClassVar[str] = ""
    transactions: Transactions
    registers: _registers.RegisterColumns
    saw: NDArray[np.int64]
    """The write that each read saw; see `_registers.find_observed_writes`."""
    reads: NDArray[np.int64]
    """The micro-operations that inference starts from."""
    happened: NDArray[np.bool_]
    findings: _findings.NonCycleAnomalyTable
    known: Graph
    """The wr edges, which need no inference."""
    inferences: dict[int, DependencyInference] = field(default_factory=dict)
    """The inference for each level that has been computed."""
    infers: bool = True
    """Whether to infer the order of writes, in addition to the wr edges."""
    guides: dict[int, Graph] = field(default_factory=dict)
    """For each level, the graph that was inferred under the premise of serializability."""
    cut_short: list[int] = field(default_factory=list)
    """The levels at which the inference stopped at WORK_MAX or ROUNDS_MAX."""

    @classmethod
    def from_transactions(cls, transactions: Transactions, infers: bool = True) -> RwRegisterHistory:
        """Find the transactions' wr dependencies, and the anomalies that need no cycle search.

        With `infers`, the returned history also infers the order of writes when it builds a dependency graph.
        Raises BrokenHistory if a value is written to a key twice.
        """
        keys = len(transactions.keys)
        of, is_read, failed, slots, previous, overwritten = index_writes(transactions)
        registers = _registers.RegisterColumns(
            of=of,
            reads=is_read,
            key=transactions.key,
            value=transactions.value,
            ok=transactions.outcome == OK,
            failed=failed,
            slots=slots,
            previous=previous,
            overwritten=overwritten,
        )
        saw = _registers.find_observed_writes(registers, NIL)
        happened = _registers.find_committed_transactions(registers, saw)
        findings = _findings.allocate_anomaly_table()
        _registers.record_non_cycle_anomalies(registers, saw, keys, findings)
        count = int(is_read.sum())
        source, target, edge = np.empty(count, np.int32), np.empty(count, np.int32), np.empty(count, np.int8)
        used, reads = _registers.add_wr_edges(registers, saw, happened, source, target, edge)
        nodes = len(transactions)
        known = Graph(nodes, nodes, source[:used], target[:used], edge[:used])
        return cls(transactions, registers, saw, reads, happened, findings, known, infers=infers)

    @property
    def dependency_count(self) -> int:
        """The number of reads that show a dependency between two transactions.

        Such a read either saw another transaction's write, or found a key empty that another transaction
        writes.
        """
        registers, keys = self.registers, len(self.transactions.keys)
        writes = np.flatnonzero(~registers.reads & self.happened[registers.of])
        writer = registers.of[writes].astype(np.int64)  # `ufunc.at` is slow if it must convert
        first, last = np.full(keys, len(self.transactions)), np.full(keys, -1)
        np.minimum.at(first, registers.key[writes], writer)
        np.maximum.at(last, registers.key[writes], writer)
        key, reader = registers.key[self.reads], registers.of[self.reads]
        others = (last[key] >= 0) & ((first[key] != reader) | (last[key] != reader))
        return int(((self.saw[self.reads] >= 0) | others).sum())

    @property
    def unfinished(self) -> bool:
        return bool(self.cut_short)

    def narrow_to_cycle_candidates(self, level: int) -> tuple[RwRegisterHistory, int] | None:
        """Narrow the history down to the transactions that must be searched for dependency cycles.

        `level` selects the dependency graph: 0 has only data dependencies, 1 adds process order, and 2 adds
        real-time order. Return None if that graph has no cycle. Otherwise return the narrowed history, and
        the lowest level whose graph should be searched.
        """
        if not self.infers:
            return None if cycles.is_acyclic(self.build_dependency_graph(level)) else (self, 0)
        inference = DependencyInference(self, level)
        inference.infer_to_fixed_point(SERIALIZABLE)
        self.guides[level] = inference.graph
        self._record_if_inference_incomplete(inference)
        chosen = inference.is_on_cycle
        if not chosen.any():
            return None
        for _ in range(NEIGHBOURS_MAX):
            chosen = self._add_related_transactions(chosen)
            if chosen.sum() > len(chosen) // 2:
                break
            history = RwRegisterHistory.from_transactions(self.transactions.select(chosen))
            closer = DependencyInference(history, level)
            closer.infer_to_fixed_point(SERIALIZABLE)
            if closer.is_on_cycle.any():
                return history, 0
        return self, 0 if len(chosen) <= PART_MAX else level

    def _add_related_transactions(self, selected: NDArray[np.bool_]) -> NDArray[np.bool_]:
        """Return a copy of the mask `selected`, extended by two groups of transactions.

        - Each transaction that read from a selected transaction, or that a selected transaction read from.
        - Each transaction that overlaps the period from the first invocation to the last completion of the
          selected transactions. This group is left out if it has more than PART_MAX transactions.
        """
        transactions, registers = self.transactions, self.registers
        reads = self.reads[self.saw[self.reads] >= 0]
        reader, writer = registers.of[reads], registers.of[self.saw[reads]]
        around = selected.copy()
        around[writer[selected[reader]]] = True
        around[reader[selected[writer]]] = True
        first, last = transactions.invoke[selected].min(), transactions.complete[selected].max()
        begun = transactions.invoke <= last
        meanwhile = begun & ((transactions.complete >= first) | (transactions.complete < 0))
        return around | meanwhile if meanwhile.sum() <= PART_MAX else around

    def build_dependency_graph(self, level: int) -> Graph:
        """Infer the dependency graph, with process order if `level` is 1, or real-time order if it is 2."""
        if not self.infers:
            return add_process_or_realtime_edges(self.known, level, self.transactions, self.happened)
        inference = self.inferences[level] = DependencyInference(self, level)
        inference.infer_to_fixed_point(CONSISTENT_VIEW)
        if cycles.is_acyclic(inference.graph):
            inference.infer_to_fixed_point(SERIALIZABLE)
        self._record_if_inference_incomplete(inference)
        return inference.graph

    def select_transactions(self, which: NDArray[np.bool_]) -> RwRegisterHistory:
        """Return a new history that has only the transactions in the mask `which`."""
        return RwRegisterHistory.from_transactions(self.transactions.select(which))

    def build_graph_for_guessing_serial_order(self, level: int) -> Graph:
        """Return the dependency graph to use for guessing a serial order (`witness.guess_serial_order`)."""
        return self.guides.get(level) or add_process_or_realtime_edges(
            self.known, level, self.transactions, self.happened
        )

    def _record_if_inference_incomplete(self, inference: DependencyInference) -> None:
        if not inference.finished:
            self.cut_short.append(inference.level)

    def find_final_writes(self) -> NDArray[np.int64]:
        """Return the writes of committed transactions, except those that the same transaction overwrote."""
        registers = self.registers
        return np.flatnonzero(~registers.reads & (registers.overwritten < 0) & self.happened[registers.of])

    def find_read_sources(self) -> ReadSources:
        # Include every read of another transaction's write, also the repeated ones that the inference skips.
        writer = self.registers.of[np.maximum(self.saw, 0)]
        of_others = (self.saw >= 0) & self.happened[writer] & (writer != self.registers.of)
        reads = np.flatnonzero(of_others | (self.saw == NOTHING))
        return ReadSources(
            _build_read_table(self, reads), np.zeros_like(reads), self.find_final_writes(), self.known
        )

    def find_observed_versions(self) -> ObservedVersions:
        saw = np.where(self.saw >= NOTHING, self.saw, UNKNOWN)
        none = np.empty(0, np.int64)
        return ObservedVersions(saw, saw, none, none, np.zeros_like(saw))

    def list_unordered_writes(self) -> list[list[Write]]:
        """Return each transaction's last write of each key, grouped by key.

        All these writes count as unordered, because reading a register does not reveal the order of its
        writes.
        """
        registers = self.registers
        final = self.find_final_writes()
        readers: dict[tuple[int, int], list[int]] = {}
        for read in self.reads[self.saw[self.reads] >= 0].tolist():
            writer, key = int(registers.of[self.saw[read]]), int(registers.key[read])
            readers.setdefault((key, writer), []).append(int(registers.of[read]))
        writes: dict[tuple[int, int], Write] = {}
        for micro in final.tolist():
            at = int(registers.key[micro]), int(registers.of[micro])
            writes[at] = Write(micro, at[1], tuple(readers.get(at, ())))
        return group_writes_by_key(writes)

    def make_edge_explainer(self) -> RwRegisterExplainer:
        return RwRegisterExplainer(self)


@dataclass(frozen=True, slots=True)
class InferenceRound:
    """The edges that one round of `DependencyInference` added, with the read from which each follows."""

    first: int
    """The position of the round's first edge in the graph."""
    read: NDArray[np.int64]
    """The read from which each edge follows."""
    allowed: NDArray[np.bool_]
    """The edge bytes that paths could use in this round."""


class DependencyInference:
    """Infers ww and rw dependencies between register transactions, in rounds, and adds them to `graph`."""

    def __init__(self, history: RwRegisterHistory, level: int) -> None:
        self.history = history
        self.level = level
        self.graph = add_process_or_realtime_edges(
            history.known, level, history.transactions, history.happened
        )
        self.rounds: list[InferenceRound] = []
        self.finished = True
        """False if the inference stopped at a limit before it reached a fixed point."""
        self.is_on_cycle = np.zeros(len(history.transactions), np.bool_)
        """A mask of the transactions on cycles of `graph`, after an inference that assumes SERIALIZABLE."""
        self._work = WORK_MAX
        self._reads = _build_read_table(history, history.reads)
        self._chains = _partition_into_chains(history, level, self.graph)
        self._writers = _index_writers_by_key(history, self._chains)

    def infer_to_fixed_point(self, premise: int) -> None:
        """Infer dependency edges in rounds, until a round finds no new edge.

        `premise` is the isolation level that the inference may assume. With SERIALIZABLE, any path in the
        graph shows that one transaction precedes another. With CONSISTENT_VIEW, only a path without rw edges
        does. Inferred rw edges then lead to no further edges, so they are added last.
        """
        every = np.ones(_graph.KINDS * (SERIALIZABLE + 1), np.bool_)
        if premise == SERIALIZABLE:
            clocks = self._run_rounds_until_stable(premise, every, (("overwriters", RW), ("overwritten", WW)))
            clocks.update(self.graph)  # at a limit, they lack the last round's edges
            self.is_on_cycle = ~clocks.is_on_no_cycle[: self.graph.transactions]
            return
        plain = every & (np.arange(len(every)) % _graph.KINDS != RW)
        # Also infer rw edges first: later rounds skip the transactions that are already on a cycle.
        clocks = VectorClocks(self.graph, self._chains, plain)
        self._run_round(premise, (("overwriters", RW),), clocks)
        self._run_rounds_until_stable(premise, plain, (("overwriters", WW), ("overwritten", WW)))
        self._run_round(premise, (("overwriters", RW),), clocks)

    def _run_rounds_until_stable(
        self, assumed_isolation: int, allowed_edge_types: NDArray[np.bool_], rules: tuple[_Rule, ...]
    ) -> VectorClocks:
        clocks = VectorClocks(self.graph, self._chains, allowed_edge_types)
        for _ in range(ROUNDS_MAX):
            if not self._run_round(assumed_isolation, rules, clocks):
                return clocks
        self.finished = False
        return clocks

    def _run_round(self, assumed_isolation: int, rules: tuple[_Rule, ...], clocks: VectorClocks) -> bool:
        """Apply each of the inference `rules` once, and return whether that added an edge to the graph.

        `assumed_isolation` is the isolation level that the rules assume. `clocks` is carried from round to
        round, so that transactions whose clocks have not changed are skipped.
        """
        graph, chains = self.graph, self._chains
        self._work -= len(graph.edge) * chains.number * len(rules)
        if self._work < 0:
            self.finished = False
            return False
        clocks.update(graph)
        room = 4 * len(self._reads.key) + 1024
        inferred = _inference.InferredEdges(
            np.empty(room, np.int32),
            np.empty(room, np.int32),
            np.empty(room, np.int8),
            np.empty(room, np.int64),
        )
        used = 0
        for first_chain in range(0, chains.number, _inference.CLOCK):
            for rule, kind in rules:
                of_successors = rule == "overwriters"
                rows, has_changed = clocks.compute(of_successors, first_chain)
                infer = _inference.infer_rw_edges if of_successors else _inference.infer_ww_edges
                used = infer(
                    self._reads,
                    self._writers,
                    chains,
                    clocks.is_on_no_cycle,  # anything would follow from a node on a cycle
                    first_chain,
                    rows,
                    has_changed,
                    kind,
                    assumed_isolation,
                    inferred,
                    used,
                )
                if used == room or chains.number > SUMS_MAX:  # without room, edges may have been left out
                    clocks.mark_all_changed(of_successors, first_chain)
        if not used:
            return False
        added = Graph(
            graph.transactions,
            graph.nodes,
            inferred.source[:used],
            inferred.target[:used],
            inferred.edge[:used],
        )
        self.rounds.append(
            InferenceRound(len(graph.edge), inferred.read[:used].copy(), clocks.allowed_edge_types)
        )
        self.graph = graph.with_edges(added)
        return True


_Rule = tuple[Literal["overwriters", "overwritten"], int]
"""A rule of `checkers.elle._inference`, and the kind of edge that it adds."""


def _build_read_table(history: RwRegisterHistory, reads: NDArray[np.int64]) -> _inference.ReadTable:
    registers, writes = history.registers, history.saw[reads]
    return _inference.ReadTable(
        micro=reads,
        key=registers.key[reads],
        reader=registers.of[reads],
        writer=np.where(writes >= 0, registers.of[writes], -1).astype(np.int32),
    )


def _partition_into_chains(
    history: RwRegisterHistory, level: int, graph: Graph
) -> _inference.TransactionChains:
    transactions = history.transactions
    if level == 0:
        rows = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
        every = np.ones(_graph.KINDS, np.bool_)
        component, count = _graph.strongly_connected_components(*rows, every)
        is_on_no_cycle = np.bincount(component, minlength=count)[component] == 1
        return _inference.partition_into_paths(
            *rows, every, component, is_on_no_cycle & history.happened, len(transactions)
        )
    if level == 1:
        from splitbrain.checkers.linearizability._zones import intern_values

        process = intern_values(np.zeros(len(transactions), np.int32), transactions.session)
        return _inference.partition_by_process(process, history.happened, int(process.max(initial=-1)) + 1)
    # An indeterminate transaction has committed by the time that one of its readers completes.
    over = np.where(transactions.outcome == OK, transactions.complete, transactions.event_count)
    writer, read_by = history.known.source, transactions.complete[history.known.target]
    is_earlier = read_by < over[writer]  # `ufunc.at` is slow, and few readers complete before their writer
    np.minimum.at(over, writer[is_earlier], read_by[is_earlier])
    over = np.where(history.happened & (over < transactions.event_count), over, -1)
    invoke = np.where(history.happened, transactions.invoke, -1)
    return _inference.partition_by_real_time(transactions.event_count, invoke, over)


def _index_writers_by_key(
    history: RwRegisterHistory, chains: _inference.TransactionChains
) -> _inference.WritersByKey:
    final = history.find_final_writes()
    of, key = history.registers.of[final], history.registers.key[final]
    return _inference.group_writers_by_key(
        of, key, len(history.transactions.keys), len(history.transactions), chains
    )


# --- Reasons -------------------------------------------------------------------------------------------

NESTED_MAX = 2
"""The maximum depth of nested explanations."""
PATH_SHOWN_MAX = 6
"""A longer path is summarized by its length."""


class RwRegisterExplainer:
    """Explains the dependencies between rw-register transactions. Implements `cases.EdgeExplainer`."""

    def __init__(self, history: RwRegisterHistory) -> None:
        self.history = history
        self.transactions = history.transactions
        self._ways: dict[tuple[int, int], _graph.SparseGraph] = {}

    def explain_dependency(
        self, names: TransactionNames, level: int, step: CycleStep, to: int
    ) -> EdgeExplanation:
        return self._explain_edge(names, level, step, to, NESTED_MAX)

    def _explain_edge(
        self, names: TransactionNames, level: int, step: CycleStep, target: int, depth: int
    ) -> EdgeExplanation:
        kind = KIND_NAMES[step.kind]
        if kind in ("process", "realtime"):
            return explain_process_or_realtime_edge(self.transactions, names, step.transaction, target, kind)
        if kind == "wr":
            return self._explain_wr_edge(names, step.transaction, target)
        return self._explain_inferred_edge(names, level, step, target, depth)

    def _explain_wr_edge(self, names: TransactionNames, writer: int, reader: int) -> EdgeExplanation:
        for micro in self._list_micro_operations(reader):
            write = int(self.history.saw[micro])
            if write >= 0 and self.history.registers.of[write] == writer:
                key, value = self._decode_key(micro), self._decode_value(micro)
                return EdgeExplanation(
                    f"{names[reader]} read {key} = {value}, which {names[writer]} wrote", key, value, value
                )
        raise AssertionError("a wr edge follows from a read")

    def _explain_inferred_edge(
        self, names: TransactionNames, level: int, step: CycleStep, target: int, depth: int
    ) -> EdgeExplanation:
        """Explain the inferred ww or rw edge from the transaction of `step` to the transaction `target`.

        An rw edge leads from a reader to a writer that it missed. A ww edge leads from the writer of an older
        value to the writer of a newer one. The explanation cites other edges of the graph for `level`, nested
        at most `depth` deep.
        """
        read, number = self._find_read_implying_edge(level, step, target)
        registers = self.history.registers
        reader, write = int(registers.of[read]), int(self.history.saw[read])
        key, saw = self._decode_key(read), self._decode_value(read)
        if reader == step.transaction:
            value = self._find_last_written_value(target, int(registers.key[read]))
            both = (
                f" (and both write the same key, so {names[reader]} was first there)"
                if step.kind == WW
                else ""
            )
            if write < 0:
                text = f"{names[reader]} read {key} = {format_transaction_value(saw)}"
                why = f"{text}, so before {names[target]} wrote {key} = {value}{both}"
                return EdgeExplanation(why, key, saw, value)
            writer = int(registers.of[write])
            way = self._explain_path(names, level, number, writer, target, depth)
            read_it = f"{names[reader]} read {key} = {saw} of {names[writer]}"
            why = f"{read_it}, not {names[target]}'s {value}, which is later{both}: {way}"
            return EdgeExplanation(why, key, saw, value)
        value = self._find_last_written_value(step.transaction, int(registers.key[read]))
        way = self._explain_path(names, level, number, step.transaction, reader, depth)
        read_it = f"{names[reader]} read {key} = {saw} of {names[target]}"
        there = f"{names[step.transaction]}'s {value} was there before {names[reader]}"
        return EdgeExplanation(f"{read_it}, and {there}, so {saw} is later: {way}", key, value, saw)

    def _find_read_implying_edge(self, level: int, step: CycleStep, target: int) -> tuple[int, int]:
        """Return the read from which an edge was inferred, and the number of the round that inferred it.

        The edge leads from the transaction of `step` to the transaction `target`, in the graph for `level`.
        """
        inference = self.history.inferences[level]
        graph = inference.graph
        edge = step.kind + _graph.KINDS * step.premise
        first = inference.rounds[0].first
        same = (
            (graph.source[first:] == step.transaction)
            & (graph.target[first:] == target)
            & (graph.edge[first:] == edge)
        )
        at = first + int(same.argmax())
        number = max(i for i, one in enumerate(inference.rounds) if one.first <= at)
        return int(inference.rounds[number].read[at - inference.rounds[number].first]), number

    def _explain_path(
        self,
        names: TransactionNames,
        level: int,
        inference_round: int,
        source: int,
        destination: int,
        depth: int,
    ) -> str:
        """Explain why transaction `source` precedes `destination`, by describing a path between them.

        The path uses only edges that were known before `inference_round`, so that the explanation is not
        circular. If the path is long, or the remaining nesting `depth` is 0, only its length and its edge
        types are given.
        """
        inference = self.history.inferences[level]
        graph, made = inference.graph, inference.rounds[inference_round]
        if (level, inference_round) not in self._ways:
            known = slice(0, made.first)
            self._ways[level, inference_round] = _graph.build_sparse_graph(
                *_graph.group_edges_by_source(
                    graph.nodes, graph.source[known], graph.target[known], graph.edge[known]
                )
            )
        rows = self._ways[level, inference_round]
        anywhere = np.zeros(graph.nodes, np.int32)
        _graph.find_shortest_path(rows, anywhere, source, destination, made.allowed, graph.nodes)
        steps = [
            CycleStep(int(rows.origin[at]), *divmod(int(rows.edge_types[at]), _graph.KINDS)[::-1])
            for at in _graph.trace_path_edges(rows, source, destination).tolist()
            if rows.edge_types[at] % _graph.KINDS != LINK
        ]
        around = [*(step.transaction for step in steps), destination]
        if not depth or len(steps) > PATH_SHOWN_MAX:
            kinds = ", ".join(sorted({KIND_NAMES[step.kind] for step in steps}))
            return f"that follows in {len(steps)} steps ({kinds})"
        return ", and ".join(
            self._explain_edge(names, level, step, to, depth - 1).why
            for step, to in zip(steps, around[1:], strict=True)
        )

    def _list_micro_operations(self, transaction: int) -> range:
        begin = self.transactions.begin
        return range(int(begin[transaction]), int(begin[transaction + 1]))

    def _find_last_written_value(self, transaction: int, key: int) -> Any:
        """Return the last value that the transaction wrote to the key."""
        registers = self.history.registers
        for micro in self._list_micro_operations(transaction):
            final = not registers.reads[micro] and registers.overwritten[micro] < 0
            if final and registers.key[micro] == key:
                return self._decode_value(micro)
        raise AssertionError("the transaction writes the key")

    def _decode_key(self, micro_op: int) -> Any:
        return self.transactions.keys[self.transactions.key[micro_op]]

    def _decode_value(self, micro_op: int) -> Any:
        return self.transactions.decode_value_as_recorded(micro_op)
