"""Builds the examples ("cases") of anomalies, in a form that can be checked by hand.

A case names its transactions T1, T2, ... in invocation order. The case of a cycle also explains each edge.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from splitbrain.checkers._common import describe
from splitbrain.checkers.elle import _findings
from splitbrain.checkers.elle._findings import NAMES
from splitbrain.checkers.elle.cycles import Cycle, CycleStep
from splitbrain.checkers.elle.graph import KIND_NAMES
from splitbrain.checkers.elle.transactions import LACKS_INITIAL, READ, Transactions
from splitbrain.checkers.elle.words import (
    EdgeExplanation,
    TransactionNames,
    describe_transaction,
    format_transaction_value,
)
from splitbrain.harness.verdict import Evidence


@dataclass(frozen=True, slots=True, eq=False)
class AnomalyCase:
    """One example of an anomaly. Cases are compared by identity, because they hold numpy arrays."""

    columns: Transactions
    """The history's transactions, into which `transactions` indexes."""
    type: str
    summary: str
    transactions: tuple[int, ...]
    """The transactions involved, in cycle order if they form a cycle."""
    edges: tuple[str, ...] = ()
    """The kind of the edge from each transaction to the next. The last edge leads back to the first."""
    reasons: tuple[EdgeExplanation, ...] = ()
    names: tuple[tuple[int, str], ...] = ()
    """The name, such as T1, of each transaction that the summary or the reasons mention."""

    def to_evidence(self) -> Evidence:
        columns = self.columns
        events = set()
        for transaction in {*self.transactions, *dict(self.names)}:
            events |= {int(columns.invoke[transaction]), int(columns.complete[transaction])}
        details: dict[str, Any] = {"kind": self.type}
        if self.edges:
            details["cycle"] = [
                {
                    "op": columns.get_last_event_index(transaction),
                    "text": describe_transaction(columns, transaction),
                    "edge": edge,
                    "why": reason.why,
                }
                for transaction, edge, reason in zip(self.transactions, self.edges, self.reasons, strict=True)
            ]
        return Evidence(
            kind=describe.slugify(self.type),
            summary=f"{self.type}: {self.summary}",
            operations=sorted(events - {-1}),
            details=details,
        )


class EdgeExplainer(Protocol):
    """The protocol for explaining why one transaction precedes another."""

    @property
    def transactions(self) -> Transactions: ...

    def explain_dependency(
        self, names: TransactionNames, level: int, step: CycleStep, to: int
    ) -> EdgeExplanation: ...


def build_cycle_case(
    explainer: EdgeExplainer, cycle: Cycle, preface: Callable[[TransactionNames], str] = lambda _: ""
) -> AnomalyCase:
    """Describe a dependency cycle as an example of its anomaly.

    `preface` is called with the transactions' names (T1, T2, ...), and returns the start of the summary.
    """
    columns = explainer.transactions
    around = [step.transaction for step in cycle.steps]
    following = [*around[1:], around[0]]
    names = TransactionNames(columns, sorted(set(around)))
    reasons = [
        explainer.explain_dependency(names, cycle.level, step, to)
        for step, to in zip(cycle.steps, following, strict=True)
    ]
    before = "; ".join(
        f"{names[one]} is before {names[other]}: {reason.why}"
        for one, other, reason in zip(around, following, reasons, strict=True)
    )
    who = "; ".join(f"{name}: {describe_transaction(columns, t)}" for t, name in names.items())
    return AnomalyCase(
        columns=columns,
        type=cycle.type,
        summary=f"{preface(names)}{who}. {before}. So each would have to come before itself.",
        transactions=tuple(around),
        edges=tuple(KIND_NAMES[step.kind] for step in cycle.steps),
        reasons=tuple(reasons),
        names=tuple(names.items()),
    )


def build_cyclic_component_case(columns: Transactions, name: str, members: list[int]) -> AnomalyCase:
    return AnomalyCase(
        columns=columns,
        type=name,
        summary=f"among {len(members)} transactions that all depend on each other there is such a cycle; the "
        f"search for one to show was cut short (--cycle-search-timeout)",
        transactions=tuple(members[:20]),
    )


# --- Anomalies that are not cycles ---------------------------------------------------------------------


def build_non_cycle_cases(
    columns: Transactions, findings: _findings.NonCycleAnomalyTable
) -> dict[str, list[AnomalyCase]]:
    """Turn `findings` into a few explained examples of each anomaly, keyed by the anomaly's name.

    `findings` has the anomalies that are not dependency cycles, such as aborted reads.
    """
    cases: dict[str, list[AnomalyCase]] = {}
    for kind, name in enumerate(NAMES):
        shown = findings.shown[kind, : min(int(findings.counts[kind]), _findings.EXAMPLES_MAX)].tolist()
        if shown:
            cases[name] = [_CASE_BUILDERS[kind](_NonCycleAnomaly(columns, name, *pair)) for pair in shown]
    return cases


def build_incompatible_reads_case(columns: Transactions, read: int, other_read: int) -> AnomalyCase:
    name = NAMES[_findings.INCOMPATIBLE]
    return _build_incompatible_order_case(_NonCycleAnomaly(columns, name, read, other_read))


class _NonCycleAnomaly:
    """One occurrence of an anomaly that needs no cycle, such as an aborted read, with methods that describe
    it.

    `micro` is the offending read or write. Depending on the anomaly, `other` is a second read or write, or a
    position in the list that was read.
    """

    def __init__(self, columns: Transactions, name: str, micro_op: int, other: int) -> None:
        self.columns = columns
        self.name = name
        self.micro = micro_op
        self.other = other
        self.one = columns.find_owning_transaction(micro_op)
        self.key = columns.keys[columns.key[micro_op]]

    def format_value(self, micro_op: int) -> str:
        transaction = self.columns.find_owning_transaction(micro_op)
        at = micro_op - int(self.columns.begin[transaction])
        return format_transaction_value(self.columns.decode_micro_operations(transaction)[at][2])

    def format_element(self, position: int) -> str:
        """Format the element at `position` of the list that was read."""
        return str(
            self.columns.decode_value(int(self.columns.elements[self.columns.low[self.micro] + position]))
        )

    @property
    def is_list(self) -> bool:
        return bool(self.columns.low[self.micro] >= 0)

    @property
    def missed_initial_value_text(self) -> str:
        """The key's initial value as text if the offending read wrongly lacks that value, or else ""."""
        columns, key = self.columns, int(self.columns.key[self.micro])
        if self.is_list:
            gone = columns.elements[columns.low[self.micro] + self.other] == LACKS_INITIAL
            return (
                format_transaction_value([columns.decode_value(one) for one in columns.lists[key]])
                if gone
                else ""
            )
        missed = columns.initial.get(key) == columns.value[self.micro]
        return format_transaction_value(columns.decode_value(columns.initial[key])) if missed else ""

    @property
    def read_description(self) -> str:
        return self.describe_read(self.micro)

    def describe_read(self, micro_op: int) -> str:
        """Describe a read: its process, event, key and value."""
        columns, transaction = self.columns, self.columns.find_owning_transaction(micro_op)
        who = f"process {columns.process[transaction]} (event {columns.get_last_event_index(transaction)})"
        return f"{who} read {self.key} = {self.format_value(micro_op)}"

    def build_case(self, summary: str, *others: int) -> AnomalyCase:
        chosen = sorted({self.one, *others})
        return AnomalyCase(self.columns, self.name, summary, tuple(chosen))


def _build_internal_inconsistency_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    columns = anomaly.columns
    did = {0: "read", 1: "wrote", 2: "appended"}[int(columns.kind[anomaly.other])]
    return anomaly.build_case(
        f"{anomaly.read_description}, although the same transaction "
        f"had already {did} {anomaly.format_value(anomaly.other)}: "
        f"{describe_transaction(columns, anomaly.one)}"
    )


def _build_future_read_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    return anomaly.build_case(
        f"{anomaly.read_description}, and only after that did the "
        f"same transaction write {anomaly.format_value(anomaly.other)}: "
        f"{describe_transaction(anomaly.columns, anomaly.one)}"
    )


def _build_aborted_read_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    writer = anomaly.columns.find_owning_transaction(anomaly.other)
    return anomaly.build_case(
        f"{anomaly.read_description}, in which {anomaly.format_value(anomaly.other)} "
        "comes from a transaction that failed: "
        f"{describe_transaction(anomaly.columns, writer)}",
        writer,
    )


def _build_intermediate_read_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    writer = anomaly.columns.find_owning_transaction(anomaly.other)
    return anomaly.build_case(
        f"{anomaly.read_description}: an intermediate state of another transaction, which wrote again after "
        f"{anomaly.format_value(anomaly.other)}: {describe_transaction(anomaly.columns, writer)}",
        writer,
    )


def _build_garbage_read_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    if first := anomaly.missed_initial_value_text:
        return anomaly.build_case(f"{anomaly.read_description}, although {anomaly.key} held {first} at first")
    what = f"{anomaly.format_element(anomaly.other)}, " if anomaly.is_list else ""
    return anomaly.build_case(f"{anomaly.read_description}: {what}which no transaction wrote")


def _build_duplicate_element_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    return anomaly.build_case(
        f"{anomaly.read_description}, in which {anomaly.format_element(anomaly.other)} appears twice"
    )


def _build_incompatible_order_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    if anomaly.columns.kind[anomaly.other] != READ:
        writer = anomaly.columns.find_owning_transaction(anomaly.other)
        return anomaly.build_case(
            f"{anomaly.read_description}, in which "
            f"{anomaly.format_value(anomaly.other)} does not directly follow its "
            f"transaction's previous append: {describe_transaction(anomaly.columns, writer)}",
            writer,
        )
    return anomaly.build_case(
        f"{anomaly.read_description}, and {anomaly.describe_read(anomaly.other)}: "
        "neither is a prefix of the other, so the list was "
        "not only appended to",
        anomaly.columns.find_owning_transaction(anomaly.other),
    )


def _build_dirty_update_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    aborted = anomaly.columns.find_owning_transaction(anomaly.other)
    return anomaly.build_case(
        f"{anomaly.key} has {anomaly.format_value(anomaly.micro)} after "
        f"{anomaly.format_value(anomaly.other)}, which comes from a "
        f"transaction that failed: {describe_transaction(anomaly.columns, aborted)}",
        aborted,
    )


def _build_lost_update_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    other = anomaly.columns.find_owning_transaction(anomaly.other)
    return anomaly.build_case(
        f"two transactions both read {anomaly.key} = "
        f"{anomaly.format_value(anomaly.micro)} and wrote {anomaly.key} after "
        f"that, so one did not see the other's update: {describe_transaction(anomaly.columns, other)}; "
        f"{describe_transaction(anomaly.columns, anomaly.one)}",
        other,
    )


def _build_cyclic_versions_case(anomaly: _NonCycleAnomaly) -> AnomalyCase:
    return anomaly.build_case(
        f"{anomaly.key} went from {anomaly.format_value(anomaly.other)} "
        f"to {anomaly.format_value(anomaly.micro)}, each written by a "
        f"transaction that had read the one before, and so on back to {anomaly.format_value(anomaly.other)}",
        anomaly.columns.find_owning_transaction(anomaly.other),
    )


_CASE_BUILDERS: dict[int, Callable[[_NonCycleAnomaly], AnomalyCase]] = {
    _findings.INTERNAL: _build_internal_inconsistency_case,
    _findings.FUTURE_READ: _build_future_read_case,
    _findings.G1A: _build_aborted_read_case,
    _findings.G1B: _build_intermediate_read_case,
    _findings.GARBAGE: _build_garbage_read_case,
    _findings.DUPLICATE: _build_duplicate_element_case,
    _findings.INCOMPATIBLE: _build_incompatible_order_case,
    _findings.DIRTY_UPDATE: _build_dirty_update_case,
    _findings.LOST_UPDATE: _build_lost_update_case,
    _findings.CYCLIC_VERSIONS: _build_cyclic_versions_case,
}
