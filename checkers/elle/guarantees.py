"""Checks session guarantees for the operations inside transactions.

Rules
-----
1. Each key's versions have one order, which starts with the empty state. For lists, reads show the order. For
   registers, a client's own writes are in the order in which it made them.
2. A client's read is not older than its earlier writes (read-your-writes) or reads (monotonic-reads). Its
   write is newer than its earlier reads (writes-follow-reads) and writes (monotonic-writes).
3. monotonic-writes and writes-follow-reads also order the writes of different keys.
4. A guarantee is violated iff its constraints form a cycle. Several guarantees are violated iff their
   combined constraints do, because one order of versions must satisfy them all.
5. Each read may go to a different server. So a read must reflect the predecessors of a write on other keys
   only if a read guarantee is promised too. The guarantees then add up to PRAM or, with all four, to causal
   consistency of the individual operations (`check_guarantees_across_keys`).

A client is a process, and its operations count equally within and across transactions. Values of failed or
unfinished transactions are ordinary versions, because isolation is a separate property.

Sources: D. Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994, section 3; P.
Viotti and M. Vukolic, "Consistency in Non-Transactional Distributed Storage Systems", ACM Computing Surveys
49(1), 2016, section 3.3; J. Brzezinski et al., "From Session Causality to Causal Consistency", PDP 2004.
`checkers.versions.sessions` checks the same guarantees for single-key operations.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph, _guarantees, cycles
from splitbrain.checkers.elle._guarantees import (
    FIRST,
    LINK,
    LISTED,
    MONOTONIC_READS,
    OWN,
    READ_YOUR_WRITES,
    WRITES_FOLLOW_READS,
    VersionConstraints,
)
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._workloads import find_dependencies
from splitbrain.checkers.elle.cases import AnomalyCase
from splitbrain.checkers.elle.transactions import APPEND, READ, Transactions
from splitbrain.checkers.elle.words import format_transaction_value
from splitbrain.checkers.linearizability._zones import intern_values
from splitbrain.harness.history import FAIL, INFO, OK

Micros = NDArray[np.int64]

SHOWN_MAX = 3


class Guarantee(NamedTuple):
    anomaly: str
    demands: int


GUARANTEES = {
    "read-your-writes": Guarantee("missing-own-write", READ_YOUR_WRITES),
    "monotonic-reads": Guarantee("non-monotonic-read", MONOTONIC_READS),
    "monotonic-writes": Guarantee("non-monotonic-write", OWN),
    "writes-follow-reads": Guarantee("write-before-read", WRITES_FOLLOW_READS),
}


OF_READS = {"read-your-writes", "monotonic-reads"}
OF_PRAM = OF_READS | {"monotonic-writes"}


def find_violations(
    history: HistoryWithDependencies, models: Collection[str]
) -> dict[str, list[AnomalyCase]]:
    """Check that the history satisfies all the session guarantees in `models`, such as "monotonic-reads".

    Return {} if it does. Otherwise return {anomaly name: examples}. The anomaly is named after the first
    guarantee in `models`, even if only their combination is violated.
    """
    anomaly = GUARANTEES[next(iter(models))].anomaly
    transactions = history.transactions
    if not len(transactions.kind):
        return {}
    of = transactions.owning_transactions
    process = intern_values(np.zeros(len(transactions), np.int32), transactions.session)
    observed = history.find_observed_versions()
    writes = (transactions.kind != READ) & history.happened[of]
    place = intern_values(process[of].astype(np.int32), transactions.key)
    made = _guarantees.find_version_constraints(
        transactions.begin, history.happened, writes, place, transactions.key, observed
    )
    demanded = [GUARANTEES[model].demands for model in models]
    if (transactions.kind == APPEND).any():
        made = _concatenate_constraints(
            [
                _select_constraints_by_reason(made, [OWN, WRITES_FOLLOW_READS]),
                *_build_constraints_for_missed_appends(transactions, writes, place),
            ]
        )
    else:
        demanded.append(OWN)  # rule 1
    edges = _add_initial_state_and_list_order_constraints(
        _select_constraints_by_reason(made, demanded), observed, len(transactions.kind)
    )
    if len(transactions.keys) > 1:
        edges = _concatenate_constraints([edges, *_build_cross_key_constraints(history, observed, models)])
    return {anomaly: cases} if (cases := _explain_constraint_cycles(transactions, edges, anomaly)) else {}


def find_model_implying_guarantees(models: Collection[str]) -> str:
    """Return the consistency model with which to check the session guarantees in `models` across keys.

    If `models` mixes a guarantee about reads, such as monotonic-reads, with one about writes, such as
    monotonic-writes, return "PRAM" or "causal": the weaker of the two that implies all of `models`. Otherwise
    no such check is needed, and the result is "".
    """
    if OF_READS.isdisjoint(models) or OF_READS.issuperset(models):
        return ""
    return "causal" if "writes-follow-reads" in models else "PRAM"


def check_guarantees_across_keys(
    history: HistoryWithDependencies, models: Collection[str]
) -> tuple[dict[str, list[AnomalyCase]], str]:
    """Check that the session guarantees in `models` also hold between operations on different keys.

    Each read and write is treated as its own transaction, and checked against the model that
    `find_model_implying_guarantees` returns. Return (violations, doubt). `violations` has examples by anomaly
    name. `doubt` says why the check was inconclusive, and is "" if it was conclusive.
    """
    from splitbrain.checkers.elle import visibility

    model = find_model_implying_guarantees(models)
    transactions = history.transactions
    of = transactions.owning_transactions
    columns = {name: getattr(transactions, name)[of] for name in ("invoke", "complete")}
    columns |= {"process": transactions.session[of], "abandoned": ()}  # a transaction's parts stay in order
    outcome = np.where(transactions.outcome == FAIL, INFO, transactions.outcome)[of]
    operations = replace(transactions, begin=np.arange(len(of) + 1), outcome=outcome, **columns)
    lists = bool((transactions.kind == APPEND).any())
    try:
        found = visibility.find_violations(
            find_dependencies(operations, "list-append" if lists else "rw-register"), model
        )
    except visibility.WorkLimitExceeded as error:
        return {}, str(error)
    if not found or OF_PRAM.issubset(models):
        return found, ""
    return {}, explain_undecided_guarantees(models)


def explain_undecided_guarantees(models: Collection[str]) -> str:
    """Return a message that explains why the check of the session guarantees in `models` is inconclusive.

    The guarantees hold for each key on its own, but could not be proved for operations on different keys.
    """
    return (
        f"one order of versions keeps {', '.join(models)}; "
        f"across keys only {find_model_implying_guarantees(models)} would prove "
        "that, and it does not hold"
    )


def _build_constraints_for_missed_appends(
    transactions: Transactions, is_committed_append: NDArray[np.bool_], client_key_id: Micros
) -> Iterator[VersionConstraints]:
    """Yield an unsatisfiable constraint for each list read that lacks an element which its client knew.

    The client appended or read that element earlier, so the read is a violation in any order of versions. To
    express that, the constraint requires a version to be older than the initial state.

    `is_committed_append` is a mask of the committed appends, and `client_key_id` numbers each
    micro-operation's (client, key) pair.
    """
    reads = (transactions.kind == READ) & (transactions.outcome == OK)[transactions.owning_transactions]
    missed = _guarantees.find_reads_with_vanished_elements(
        reads,
        is_committed_append,
        client_key_id,
        transactions.value,
        transactions.low,
        transactions.high,
        transactions.elements,
    )
    for why, past in zip((READ_YOUR_WRITES, MONOTONIC_READS), missed, strict=True):
        read = np.flatnonzero(past >= 0)
        yield _build_constraints(
            past[read], len(client_key_id) + transactions.key[read], why, past[read], read
        )


def _build_cross_key_constraints(
    history: HistoryWithDependencies, observed: _guarantees.ObservedVersions, models: Collection[str]
) -> list[VersionConstraints]:
    """Return the constraints that the session guarantees in `models` put on the order of writes across keys.

    With monotonic-writes, each of a client's writes precedes its next one. With writes-follow-reads, the
    writes that a client has read precede its own later writes. Other guarantees add nothing.

    The constraints are edges of a graph. For writes-follow-reads, each read gets a helper node, which stands
    for everything that its client has read so far. The helper nodes are numbered after the nodes of the
    micro-operations and the keys.
    """
    transactions, happened = history.transactions, history.happened
    of = transactions.owning_transactions
    rows = np.flatnonzero(happened[of])
    rows = rows[np.argsort(transactions.session[of[rows]], kind="stable")]
    process, writes = transactions.session[of[rows]], transactions.kind[rows] != READ
    found = []
    if "monotonic-writes" in models:
        wrote, by = rows[writes], process[writes]
        next_ = np.flatnonzero(by[1:] == by[:-1])
        found.append(_build_constraints(wrote[next_], wrote[next_ + 1], OWN, wrote[next_], wrote[next_ + 1]))
    if "writes-follow-reads" in models:
        known = len(transactions.kind) + len(transactions.keys) + np.arange(len(transactions.kind))
        for version in (observed.found, observed.left):
            read = rows[~writes & (version[rows] >= 0)]
            found.append(_build_constraints(version[read], known[read], WRITES_FOLLOW_READS, read, read))
        # the latest read at or before each row
        last = np.maximum.accumulate(np.where(writes, -1, np.arange(len(rows))))
        last = np.concatenate([[-1], last[:-1]])
        follows = np.flatnonzero((last >= 0) & (process[last] == process))
        to = np.where(writes, rows, known[rows])
        found.append(
            _build_constraints(
                known[rows[last[follows]]], to[follows], LINK, rows[last[follows]], rows[follows]
            )
        )
    return found


def _build_constraints(
    source: Micros, target: Micros, reason: int, earlier_micro_op: Micros, later_micro_op: Micros
) -> VersionConstraints:
    return VersionConstraints(
        source, target, np.full(len(source), reason, np.int8), earlier_micro_op, later_micro_op
    )


def _select_constraints_by_reason(
    constraints: VersionConstraints, reasons: Sequence[int]
) -> VersionConstraints:
    kept = np.isin(constraints.why, reasons)
    return VersionConstraints._make(column[kept] for column in constraints)


def _concatenate_constraints(parts: Sequence[VersionConstraints]) -> VersionConstraints:
    return VersionConstraints._make(np.concatenate(columns) for columns in zip(*parts, strict=True))


def _add_initial_state_and_list_order_constraints(
    constraints: VersionConstraints, observed: _guarantees.ObservedVersions, micro_op_count: int
) -> VersionConstraints:
    """Return the version-order `constraints`, plus those that hold regardless of any session guarantee.

    The added constraints say that a key's initial state is its oldest version, and that a list's versions
    follow the order of its elements in `observed`. `micro_op_count` is the number of reads and writes in the
    history.
    """
    nothing = np.flatnonzero(constraints.target >= micro_op_count)
    older, newer = observed.older, observed.newer
    return VersionConstraints(
        np.concatenate([constraints.source, older, constraints.target[nothing]]),
        np.concatenate([constraints.target, newer, constraints.source[nothing]]),
        np.concatenate(
            [constraints.why, np.full(len(older), LISTED, np.int8), np.full(len(nothing), FIRST, np.int8)]
        ),
        np.concatenate([constraints.before, older, constraints.before[nothing]]),
        np.concatenate([constraints.after, newer, constraints.after[nothing]]),
    )


def _explain_constraint_cycles(
    transactions: Transactions, edges: VersionConstraints, anomaly: str
) -> list[AnomalyCase]:
    nodes = 2 * len(transactions.kind) + len(transactions.keys)
    source, target = edges.source.astype(np.int32), edges.target.astype(np.int32)
    every = np.ones(_graph.KINDS, np.bool_)
    component, count = _graph.strongly_connected_components(
        *_graph.group_edges_by_source(nodes, source, target, edges.why), every
    )
    if count == nodes:
        return []
    sizes = np.bincount(component, minlength=count)
    cases = []
    for part in np.flatnonzero(sizes > 1)[:SHOWN_MAX].tolist():
        inside = np.flatnonzero((component[source] == part) & (component[target] == part))
        rows = _graph.build_sparse_graph(
            *_graph.group_edges_by_source(nodes, source[inside], target[inside], edges.why[inside])
        )
        candidates = np.arange(len(inside))
        found, _ = _graph.find_shortest_cycle(
            rows, component, candidates, every, 2, cycles.STEPS_PER_MS * 1000
        )
        steps = []
        for at in found.tolist():
            same = (
                (source == rows.origin[at])
                & (target == rows.targets[at])
                & (edges.why == rows.edge_types[at])
            )
            steps.append(int(same.argmax()))
        cases.append(_build_case(transactions, edges, steps, anomaly))
    return cases


def _build_case(
    transactions: Transactions, edges: VersionConstraints, steps: list[int], anomaly: str
) -> AnomalyCase:
    first = next(place for place, at in enumerate(steps) if edges.why[at] != LINK)
    text, who, before = [], set(), -1
    for at in steps[first:] + steps[:first]:
        why, after = int(edges.why[at]), int(edges.after[at])
        before = int(edges.before[at]) if why != LINK else before
        if edges.target[at] >= len(transactions.kind) + len(transactions.keys):
            continue  # an auxiliary node: the following steps name the write
        one, other = transactions.find_owning_transaction(before), transactions.find_owning_transaction(after)
        who |= {one, other}
        key = transactions.keys[transactions.key[after]]
        if why == LISTED:
            text.append(
                f"{key} had {_decode_value(transactions, before)} before {_decode_value(transactions, after)}"
            )
        elif why != FIRST:
            text.append(
                f"process {transactions.process[one]} "
                f"{_describe_micro_operation(transactions, before)} (event "
                f"{transactions.get_last_event_index(one)}), and after that "
                f"{_describe_micro_operation(transactions, after)} (event "
                f"{transactions.get_last_event_index(other)})"
            )
    return AnomalyCase(transactions, anomaly, "; ".join(text), tuple(sorted(who)))


def _describe_micro_operation(transactions: Transactions, micro_op: int) -> str:
    transaction = transactions.find_owning_transaction(micro_op)
    f, key, value = transactions.decode_micro_operations(transaction)[
        micro_op - int(transactions.begin[transaction])
    ]
    if f == "append":
        return f"appended {format_transaction_value(value)} to {key}"
    return f"{'read' if f == 'r' else 'wrote'} {key} = {format_transaction_value(value)}"


def _decode_value(transactions: Transactions, micro_op: int) -> Any:
    return transactions.decode_value(int(transactions.value[micro_op]))
