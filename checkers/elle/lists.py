"""The list-append workload: the dependencies between transactions, and the anomalies that are not cycles.

`checkers.elle._lists` has the theory and the compiled code.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _findings, _graph, _list_views, _lists, cycles
from splitbrain.checkers.elle._guarantees import ObservedVersions
from splitbrain.checkers.elle._inference import ReadTable
from splitbrain.checkers.elle._writes import index_writes
from splitbrain.checkers.elle.cycles import CycleStep
from splitbrain.checkers.elle.graph import KIND_NAMES, Graph, add_process_or_realtime_edges
from splitbrain.checkers.elle.orders import Write, group_writes_by_key
from splitbrain.checkers.elle.seen import ReadSources
from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.checkers.elle.words import (
    EdgeExplanation,
    TransactionNames,
    explain_process_or_realtime_edge,
    format_transaction_value,
)
from splitbrain.harness.history import OK


@dataclass(frozen=True)
class ListAppendHistory:
    """A list-append history with the dependencies between its transactions.

    Implements `_history.HistoryWithDependencies`.
    """

    inferred_effort: ClassVar[int] = 1
    unfinished: ClassVar[bool] = False
    explained: ClassVar[bool] = True
    transactions: Transactions
    lists: _lists.ListColumns
    orders: _lists.VersionOrders
    view: NDArray[np.int64]
    """The number of other transactions' elements that each read found. See
    `_lists.measure_reads_without_own_appends`."""
    prefix: NDArray[np.int64]
    """The same length if the view is a prefix of its key's order, and otherwise negative
    (`_lists.check_reads_are_prefixes`)."""
    happened: NDArray[np.bool_]
    findings: _findings.NonCycleAnomalyTable
    dependencies: Graph

    @classmethod
    def from_transactions(cls, transactions: Transactions) -> ListAppendHistory:
        """Find the transactions' dependencies, and the anomalies that need no cycle search.

        Raises BrokenHistory if an element is appended to a key twice.
        """
        keys = len(transactions.keys)
        of, reads, failed, slots, previous, overwritten = index_writes(transactions)
        lists = _lists.ListColumns(
            begin=transactions.begin,
            of=of,
            reads=reads,
            key=transactions.key,
            value=transactions.value,
            low=transactions.low,
            high=transactions.high,
            elements=transactions.elements,
            ok=transactions.outcome == OK,
            failed=failed,
            slots=slots,
            previous=previous,
            overwritten=overwritten,
        )
        view = _lists.measure_reads_without_own_appends(lists)
        orders = _lists.build_version_orders(lists, view, keys)
        seen = _lists.check_reads_are_prefixes(lists, orders, view)
        happened = _lists.find_committed_transactions(lists, orders, seen)
        findings = _findings.allocate_anomaly_table()
        _lists.record_non_cycle_anomalies(lists, orders, seen, findings)
        room = _lists.compute_max_edge_count(lists)
        source, target, edge = np.empty(room, np.int32), np.empty(room, np.int32), np.empty(room, np.int8)
        used, nodes = _lists.add_dependency_edges(lists, orders, view, seen, happened, source, target, edge)
        graph = Graph(len(transactions), nodes, source[:used], target[:used], edge[:used])
        return cls(transactions, lists, orders, view, seen, happened, findings, graph)

    @property
    def dependency_count(self) -> int:
        return len(self.dependencies.edge)

    @property
    def ordered(self) -> bool:
        """Whether the reads determine the order of all appends."""
        return not self.list_unordered_writes()

    @property
    def disordered(self) -> str:
        """The anomalies found that leave the order of a list's appends undefined, as text for a message.

        An example is "incompatible-order and garbage-read". The text is empty if there are none.
        """
        kinds = (_findings.INCOMPATIBLE, _findings.DUPLICATE, _findings.GARBAGE)
        return " and ".join(_findings.NAMES[kind] for kind in kinds if self.findings.counts[kind])

    def find_first_incompatible_reads(self) -> tuple[int, int] | None:
        """Return the two reads that first showed different orders of a list, or None."""
        lists = self.lists
        reads = np.flatnonzero((self.view > 0) & np.isin(lists.key, lists.key[self.prefix == -1]))
        ends = self.transactions.complete[lists.of[reads]]
        longest: dict[int, int] = {}
        for read in reads[np.argsort(ends, kind="stable")]:
            other = longest.setdefault(key := int(lists.key[read]), int(read))
            length = min(self.view[read], self.view[other])
            own, earlier = (lists.elements[lists.low[one] :][:length] for one in (read, other))
            if not np.array_equal(own, earlier):
                return other, int(read)
            if self.view[read] > length:
                longest[key] = int(read)
        return None

    def narrow_to_cycle_candidates(self, level: int) -> tuple[ListAppendHistory, int] | None:
        """Return the history to search for dependency cycles, and the level of graph to start with.

        Return None if the graph of `level` has no cycle. Otherwise return (self, 0): all transactions are
        searched, starting with the graph that has only data dependencies. Only register histories are
        narrowed down to fewer transactions.
        """
        return None if cycles.is_acyclic(self.build_dependency_graph(level)) else (self, 0)

    def list_unordered_writes(self) -> list[list[Write]]:
        """Return, for each key, the appends that no read saw, whose order is therefore unknown.

        If a transaction made several such appends to a key, only its first is included.
        """
        tails: dict[tuple[int, int], Write] = {}
        lists = self.lists
        for micro in np.flatnonzero(~lists.reads & (self.orders.position < 0)).tolist():
            transaction, key = int(lists.of[micro]), int(lists.key[micro])
            if self.happened[transaction]:
                tails.setdefault((key, transaction), Write(micro, transaction, ()))
        return group_writes_by_key(tails)

    def find_read_sources(self) -> ReadSources:
        lists, graph = self.lists, self.dependencies
        reads, writers, length = _list_views.find_observed_writers(
            lists, self.orders, self.view, self.prefix, self.happened
        )
        kind, premise = graph.edge % _graph.KINDS, graph.edge // _graph.KINDS
        proven = ((kind == _graph.WR) | (kind == _graph.WW)) & (premise <= _graph.READ_COMMITTED)
        return ReadSources(
            ReadTable(reads, lists.key[reads], lists.of[reads], writers),
            length,
            np.flatnonzero(~lists.reads & (lists.overwritten < 0) & self.happened[lists.of]),
            replace(
                graph.select_edges(proven), nodes=graph.transactions
            ),  # no such edge touches a tail's hub
        )

    def find_observed_versions(self) -> ObservedVersions:
        return _list_views.find_observed_versions(
            self.lists, self.orders, self.view, self.prefix, self.happened
        )

    def make_edge_explainer(self) -> ListAppendExplainer:
        return ListAppendExplainer(self)

    def select_transactions(self, which: NDArray[np.bool_]) -> ListAppendHistory:
        """Return a new history that has only the transactions in the mask `which`."""
        return ListAppendHistory.from_transactions(self.transactions.select(which))

    def build_graph_for_guessing_serial_order(self, level: int) -> Graph:
        """Return the dependency graph to use for guessing a serial order (`witness.guess_serial_order`)."""
        return self.build_dependency_graph(level)

    def build_dependency_graph(self, level: int) -> Graph:
        """Return the dependency graph, with process order if `level` is 1, or real-time order if it is 2."""
        return add_process_or_realtime_edges(self.dependencies, level, self.transactions, self.happened)


@dataclass(frozen=True)
class ListAppendExplainer:
    """Explains the dependencies between list-append transactions. Implements `cases.EdgeExplainer`."""

    history: ListAppendHistory

    @property
    def transactions(self) -> Transactions:
        return self.history.transactions

    def explain_dependency(
        self, names: TransactionNames, level: int, step: CycleStep, to: int
    ) -> EdgeExplanation:
        kind = KIND_NAMES[step.kind]
        one, other = names[step.transaction], names[to]
        if kind in ("process", "realtime"):
            return explain_process_or_realtime_edge(self.transactions, names, step.transaction, to, kind)
        if kind == "ww":
            return self._explain_ww_edge(step.transaction, to, one, other)
        if kind == "wr":
            return self._explain_wr_edge(step.transaction, to, one, other)
        return self._explain_rw_edge(step.transaction, to, one, other)

    def _explain_ww_edge(
        self, source: int, target: int, source_name: str, target_name: str
    ) -> EdgeExplanation:
        position = self.history.orders.position
        for micro in self._list_micro_operations(target, reads=False):
            for before in self._list_micro_operations(source, reads=False):
                if self._decode_key(before) != self._decode_key(micro):
                    continue
                key, value, earlier = (
                    self._decode_key(micro),
                    self._decode_value(micro),
                    self._decode_value(before),
                )
                if position[micro] > position[before] >= 0:
                    return EdgeExplanation(
                        f"{target_name} appended {value} to {key} after {source_name}'s {earlier}",
                        key,
                        earlier,
                        value,
                    )
                if position[micro] < 0 <= position[before]:
                    why = (
                        f"{target_name} appended {value} to {key}, and the longest list that was read there "
                        f"has {source_name}'s {earlier}, not {value}"
                    )
                    return EdgeExplanation(why, key, earlier, value)
                if position[micro] < 0:
                    why = (
                        f"{source_name} missed what {target_name} appended, "
                        f"and both appended to {key} ({earlier} and "
                        f"{value}), so {earlier} came first"
                    )
                    return EdgeExplanation(why, key, earlier, value)
        raise AssertionError("a ww edge follows from two appends")

    def _explain_wr_edge(
        self, source: int, target: int, source_name: str, target_name: str
    ) -> EdgeExplanation:
        for micro in self._list_micro_operations(target, reads=True):
            history = self.history
            append = _lists.find_last_observed_append(
                history.lists, history.orders, history.view, history.prefix, history.happened, micro
            )
            if append >= 0 and history.lists.of[append] == source:
                key, value = self._decode_key(micro), self._decode_value(append)
                return EdgeExplanation(
                    f"{target_name} read {source_name}'s {value} in {key}",
                    key,
                    value,
                    self.transactions.decode_list_as_recorded(micro),
                )
        raise AssertionError("a wr edge follows from a read")

    def _explain_rw_edge(
        self, source: int, target: int, source_name: str, target_name: str
    ) -> EdgeExplanation:
        history = self.history
        for read in self._list_micro_operations(source, reads=True):
            for micro in self._list_micro_operations(target, reads=False):
                if history.lists.key[micro] != history.lists.key[read] or history.prefix[read] < 0:
                    continue
                position = history.orders.position[micro]
                if position < 0 or position >= history.prefix[read]:
                    key, value = self._decode_key(micro), self._decode_value(micro)
                    saw = self.transactions.decode_list_as_recorded(read)
                    why = (
                        f"{source_name} read {key} = {format_transaction_value(saw)}, "
                        f"without {target_name}'s {value}"
                    )
                    return EdgeExplanation(why, key, saw, value)
        raise AssertionError("an rw edge follows from a read and an append")

    def _list_micro_operations(self, transaction: int, *, reads: bool) -> list[int]:
        """Return the transaction's reads, or its appends if `reads` is false."""
        begin = self.transactions.begin
        span = range(int(begin[transaction]), int(begin[transaction + 1]))
        return [micro for micro in span if bool(self.history.lists.reads[micro]) == reads]

    def _decode_key(self, micro_op: int) -> Any:
        return self.transactions.keys[self.transactions.key[micro_op]]

    def _decode_value(self, micro_op: int) -> Any:
        return self.transactions.decode_value(int(self.transactions.value[micro_op]))
