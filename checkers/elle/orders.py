"""Searches for an order of the unordered writes that explains a short history.

Reads and inference can leave the order of some writes of a key open. Every such order may lead to a cycle,
even though the known edges have none. So the search tries both orders for each pair of writes.

Rules
-----
1. If A wrote a key before B, then A precedes B (ww), and every reader of A's value precedes B (rw).
2. If that closes a forbidden cycle, B must be first. If that closes one too, an earlier assumption is wrong.
   If there is no such assumption, the history is invalid.
3. If neither order closes a cycle, the search assumes one, and backtracks to the other if necessary. An
   assumption that no cycle used is not reversed. A refutation consists of its cycles and their assumptions.
4. One complete order is tried first (`checkers.elle.witness`).

The result is an explanation, a refutation, or SearchLimitExceeded after WORK_MAX steps; the problem is
NP-complete. A history with more than TRANSACTIONS_MAX transactions can be refuted only by a part of it. Every
execution has a total order of each key's writes, so a refuted history violates the model, and an explained
one satisfies it.

Source: polygraphs and NP-completeness, C. Papadimitriou, "The serializability of concurrent database
updates", JACM 1979. This formulation follows C. Tan et al., "Cobra", OSDI 2020, and for snapshot isolation J.
Zhang et al., "Viper", EuroSys 2023.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations, pairwise
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph, cycles, witness
from splitbrain.checkers.elle._graph import KINDS, LINK, RW, SERIALIZABLE, WW
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._history import Write as Write
from splitbrain.checkers.elle.cases import AnomalyCase, EdgeExplainer, build_cycle_case
from splitbrain.checkers.elle.cycles import FAMILIES, Cycle, CycleStep, format_cycle_anomaly_name
from splitbrain.checkers.elle.graph import LEVELS, Graph
from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.checkers.elle.words import EdgeExplanation, TransactionNames, format_transaction_value

TRANSACTIONS_MAX = 5000
WORK_MAX = 500_000
"""The search's budget of inner-loop iterations, about half a second."""
ASSUMED = SERIALIZABLE + 1
"""The premise of an edge that follows from an assumed order of writes (see `_graph.NONE`)."""
DEPTH_MAX = 200
"""The maximum number of nested assumptions, not counting forced ones."""
CASES_MAX = 8
"""The maximum number of a refutation's cycles that are reported."""


UNOBSERVED_ORDER = "no read shows the order of some writes"


class SearchLimitExceeded(Exception):
    """The search gave up before it had tried all orders. The message says why."""


def group_writes_by_key(writes: dict[tuple[int, int], Write]) -> list[list[Write]]:
    """Group the writes into one list per key, and leave out the keys that have only one write.

    `writes` maps (key, transaction) to that transaction's write of the key.
    """
    keys: dict[int, list[Write]] = {}
    for (key, _), write in writes.items():
        keys.setdefault(key, []).append(write)
    return [those for those in keys.values() if len(those) > 1]


@dataclass(slots=True, eq=False)
class AssumedWriteOrder:
    """The assumption that one write of a key preceded another. Compared by identity."""

    first: Write
    second: Write
    edges: tuple[_Edge, ...] = field(init=False)
    """The ww and rw edges that follow from the assumption (rule 1)."""

    def __post_init__(self) -> None:
        target = self.second.transaction
        reads = [(reader, target, RW) for reader in self.first.readers if reader != target]
        self.edges = (self.first.transaction, target, WW), *reads


_Edge = tuple[int, int, int]
"""Source, target, kind."""
_Pair = tuple[AssumedWriteOrder, AssumedWriteOrder]
"""The two possible orders of a pair of writes."""


@dataclass(frozen=True, slots=True)
class CycleUnderAssumedWriteOrder:
    """A dependency cycle that exists only if certain writes happened in an assumed order."""

    cycle: Cycle
    supposed: dict[tuple[int, int, int], AssumedWriteOrder]
    """The assumption behind each assumed edge, by (source, target, kind)."""


@dataclass(frozen=True, slots=True)
class _WriteOrderRefutation:
    """A proof that some assumptions about the order of writes cannot all be true.

    The field `uses` has the assumptions, and the field `wrong` has forbidden dependency cycles. If all the
    assumptions are true, every order of the other writes causes at least one of those cycles.
    """

    wrong: tuple[CycleUnderAssumedWriteOrder, ...]
    uses: frozenset[AssumedWriteOrder]

    @classmethod
    def from_cycle(cls, cycle: CycleUnderAssumedWriteOrder) -> _WriteOrderRefutation:
        return cls((cycle,), frozenset(cycle.supposed.values()))

    def combine_branches(
        self, other: _WriteOrderRefutation, opposite_assumptions: _Pair
    ) -> _WriteOrderRefutation:
        """Combine the refutations of both orders of two writes, A and B, into one proof.

        `self` refutes "A before B", and `other` refutes "B before A". `opposite_assumptions` has these two
        assumptions. One of them must be true, so the combined proof depends on neither.
        """
        return _WriteOrderRefutation(
            self.wrong + other.wrong, (self.uses | other.uses) - set(opposite_assumptions)
        )


def find_anomalies(
    history: HistoryWithDependencies, forbidden: Collection[str]
) -> dict[str, list[AnomalyCase]]:
    """Search for an order of the writes that causes none of the cycle anomalies in `forbidden`.

    Return {} if there is such an order. Otherwise return {anomaly name: example cycles} for the anomaly that
    no order avoids. The history's known dependencies must have no forbidden cycle by themselves. Raises
    SearchLimitExceeded if the search gives up.
    """
    found: dict[str, list[AnomalyCase]] = {}
    explained: list[tuple[int, int]] = []
    for level in reversed(range(len(LEVELS))):
        for family in FAMILIES[:-3:-1]:  # G2 and G-nonadjacent
            name, rank = format_cycle_anomaly_name(family, level), FAMILIES.index(family)
            if name not in forbidden or any(rank <= other and level <= at for other, at in explained):
                continue
            attempt = witness.search_acyclic_order(history, family, level, find_acyclic_transaction_order)
            try:
                refuted = (
                    [] if attempt.explained else _find_unavoidable_cycles(history, family, level, attempt)
                )
            except SearchLimitExceeded:
                if found:  # whether there is also a more severe anomaly stays open
                    return found
                raise
            if refuted:
                found = {name: refuted}
            else:
                explained.append((rank, level))
    return found


def _find_unavoidable_cycles(
    history: HistoryWithDependencies,
    cycle_type: str,
    level: int,
    heuristic_result: witness.AcyclicOrderSearchResult,
) -> list[AnomalyCase]:
    """Return examples which show that every order of the writes causes a cycle of the type `cycle_type`.

    Return [] if some order causes none. `level` 1 adds process order to the dependencies, and 2 adds
    real-time order. Raises SearchLimitExceeded if the search gives up.

    `heuristic_result` is the result of an earlier, heuristic search, whose last order is tried first. If the
    history is long, only the transactions that the heuristic failed to order are searched.
    """
    if len(history.transactions) <= TRANSACTIONS_MAX:
        return _build_cases(
            history, _prove_every_write_order_cyclic(heuristic_result.turn, history, cycle_type, level)
        )
    if heuristic_result.stuck is not None:
        part = history.select_transactions(heuristic_result.stuck)
        if conditional_cycles := _prove_every_write_order_cyclic(
            heuristic_result.turn[np.flatnonzero(heuristic_result.stuck)], part, cycle_type, level
        ):
            return _build_cases(part, conditional_cycles)
    raise SearchLimitExceeded(
        f"{UNOBSERVED_ORDER}, and not all orders of more than {TRANSACTIONS_MAX} transactions are tried"
    )


def _prove_every_write_order_cyclic(
    guessed_position: NDArray[np.int64], history: HistoryWithDependencies, cycle_type: str, level: int
) -> tuple[CycleUnderAssumedWriteOrder, ...]:
    return refute_all_write_orders(
        history.build_dependency_graph(level),
        cycle_type,
        level,
        _sort_writes_by_guessed_order(guessed_position, history),
    )


def _sort_writes_by_guessed_order(
    guessed_position: NDArray[np.int64], history: HistoryWithDependencies
) -> list[list[Write]]:
    """Return each key's writes of unknown order, sorted by a guessed serial order of the transactions.

    `guessed_position[t]` is the position of transaction t in the guessed order.
    """
    return [
        sorted(writes, key=lambda write: guessed_position[write.transaction])
        for writes in history.list_unordered_writes()
    ]


def refute_all_write_orders(
    graph: Graph, family: str, level: int, keys: Sequence[Sequence[Write]]
) -> tuple[CycleUnderAssumedWriteOrder, ...]:
    """Try to prove that every order of the writes causes a cycle of the type `family`, such as "G2".

    `graph` has the known dependencies, and must have no such cycle itself. `level` says whether it includes
    process order (1), real-time order (2) or neither (0). `keys` has each key's writes in the order to try
    first.

    Return the cycles of the proof, or () if some order causes none. Raises SearchLimitExceeded if the search
    gives up.
    """
    search = _WriteOrderSearch(graph, family, level)
    if not search.is_acyclic():
        raise SearchLimitExceeded("the search for cycles was cut short")
    proof = search.refute_remaining_write_orders(
        search.build_initial_closure(), search.list_write_order_choices(keys), 0
    )
    return proof.wrong if proof else ()


def find_acyclic_transaction_order(
    turn: NDArray[np.int64], history: HistoryWithDependencies, family: str, level: int
) -> list[int] | None:
    """Search for an order of each key's writes that leaves no dependency cycle of the type `family`, such as
    "G2". Return the transactions in a matching order.

    `turn[t]` is a guessed position for transaction t, and the search tries that order first. `level` 1 adds
    process order to the dependencies, and 2 adds real-time order. Return None if there is no such order, or
    if the search gives up.
    """
    search = _WriteOrderSearch(history.build_dependency_graph(level), family, level)
    if not search.is_acyclic():
        return None
    try:
        search.refute_remaining_write_orders(
            search.build_initial_closure(),
            search.list_write_order_choices(_sort_writes_by_guessed_order(turn, history)),
            0,
        )
    except SearchLimitExceeded:
        return None
    return None if search.explained is None else search.sort_topologically(search.explained)


class _TransitiveClosure(NamedTuple):
    """The transitive closure of a dependency graph, with the assumed orders of writes that it includes."""

    reach: list[int]
    """For each node, a bit set of itself and the nodes that it reaches."""
    supposed: tuple[AssumedWriteOrder, _TransitiveClosure] | None


_ForcedOrders = tuple[_Pair, AssumedWriteOrder, Callable[[], CycleUnderAssumedWriteOrder]]
"""A pair of orders, the one that is forced, and a function that builds the cycle which refutes the other."""


_EVERY = np.ones(KINDS * (ASSUMED + 1), np.bool_)


class _WriteOrderSearch:
    """A backtracking search for an order of the writes that causes no cycle of one type, such as "G2"."""

    def __init__(self, graph: Graph, cycle_type: str, level: int) -> None:
        self._graph = graph
        self._family = cycle_type
        self._level = level
        self._twice = cycle_type == "G-nonadjacent"
        """Whether each transaction has a second node, for paths that enter it by an anti-dependency."""
        self._left = WORK_MAX
        self.explained: _TransitiveClosure | None = None
        """The closure under a complete set of assumptions without a cycle, once one is found."""
        self._rows = self._build_adjacency_arrays(graph)
        first, to, how = self._rows
        ways = list(zip(to.tolist(), how.tolist(), strict=True))
        self._out = [ways[low:high] for low, high in pairwise(first.tolist())]

    def _build_adjacency_arrays(
        self, graph: Graph
    ) -> tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int8]]:
        """Return the part of `graph` that the search needs, in compressed sparse row form.

        Edges are dropped, and nodes split, so that every remaining cycle is of the type that the search must
        avoid, or of a more severe type.
        """
        kept = cycles.ALLOWED[self._family][graph.edge]
        edges = graph.source[kept], graph.target[kept], graph.edge[kept]
        if self._twice:
            return _graph.group_edges_by_source(
                2 * graph.nodes, *_graph.build_snapshot_isolation_graph(*edges)
            )
        return _graph.group_edges_by_source(graph.nodes, *edges)

    def is_acyclic(self) -> bool:
        return _graph.strongly_connected_components(*self._rows, _EVERY)[1] == len(self._out)

    def build_initial_closure(self) -> _TransitiveClosure:
        """Return the transitive closure of the known dependencies, before any order of writes is assumed."""
        reach = [0] * len(self._out)
        component, _ = _graph.strongly_connected_components(*self._rows, _EVERY)
        for node in np.argsort(component).tolist():
            reach[node] = 1 << node
            for target, _ in self._out[node]:
                reach[node] |= reach[target]
        return _TransitiveClosure(reach, None)

    def list_write_order_choices(self, writes_by_key: Sequence[Sequence[Write]]) -> list[_Pair]:
        """Return the assumptions ("A before B", "B before A") for every two writes A and B of one key.

        `writes_by_key` has a list of writes for each key. Raises SearchLimitExceeded if there are too many
        pairs.
        """
        self._spend_work_budget(sum(len(writes) ** 2 for writes in writes_by_key))
        pairs = (pair for writes in writes_by_key for pair in combinations(writes, 2))
        return [(AssumedWriteOrder(one, other), AssumedWriteOrder(other, one)) for one, other in pairs]

    def sort_topologically(self, closure: _TransitiveClosure) -> list[int]:
        """Return the transactions in a topological order of the transitive `closure`.

        They are sorted by the number of nodes that each reaches, greatest first.
        """
        copies = 2 if self._twice else 1
        leads_to = [closure.reach[copies * node].bit_count() for node in range(self._graph.transactions)]
        return sorted(range(self._graph.transactions), key=lambda node: -leads_to[node])

    def refute_remaining_write_orders(
        self, closure: _TransitiveClosure, undecided: Sequence[_Pair], depth: int
    ) -> _WriteOrderRefutation | None:
        """Try to prove that every way of ordering the `undecided` pairs of writes causes a cycle.

        `closure` is the transitive closure of the dependencies so far, and `depth` is the recursion depth.
        Return the proof. If some order causes no cycle, store its closure in `self.explained` and return
        None. Raises SearchLimitExceeded if the search gives up.
        """
        forced: list[_ForcedOrders] = []
        closure, undecided, proof = self._add_forced_write_orders(closure, undecided, forced)
        if proof is None and undecided:
            proof = self._refute_both_write_orders(closure, undecided, depth)
        elif proof is None:
            self.explained = closure
        for pair, right, opposite in reversed(forced):
            if proof is not None and right in proof.uses:
                proof = proof.combine_branches(_WriteOrderRefutation.from_cycle(opposite()), pair)
        return proof

    def _add_forced_write_orders(
        self, closure: _TransitiveClosure, undecided: Sequence[_Pair], forced: list[_ForcedOrders]
    ) -> tuple[_TransitiveClosure, Sequence[_Pair], _WriteOrderRefutation | None]:
        """Decide each `undecided` pair of writes for which one of the two orders would create a cycle.

        The other order is added to the transitive `closure`, and recorded in `forced`. That can decide
        further pairs, so this repeats until nothing changes.

        Return the new closure, the pairs that are still undecided, and a proof of contradiction if a cycle
        turns out to be unavoidable (otherwise None).
        """
        news = True
        while news:
            news, left = False, undecided
            still: list[_Pair] = []
            for pair in left:
                one, other = pair
                wrong, otherwise = (
                    self._find_cycle_from_assumption(closure, one),
                    self._find_cycle_from_assumption(closure, other),
                )
                if wrong is not None and otherwise is not None:
                    return (
                        closure,
                        still,
                        _WriteOrderRefutation.from_cycle(wrong()).combine_branches(
                            _WriteOrderRefutation.from_cycle(otherwise()), pair
                        ),
                    )
                if wrong is not None:
                    right, opposite = other, wrong
                elif otherwise is not None:
                    right, opposite = one, otherwise
                else:
                    still.append(pair)
                    continue
                forced.append((pair, right, opposite))
                after = self._add_assumed_write_order(closure, right)
                if isinstance(after, CycleUnderAssumedWriteOrder):
                    return closure, still, _WriteOrderRefutation.from_cycle(after)
                news = news or after is not closure
                closure = after
            undecided = still
        return closure, undecided, None

    def _refute_both_write_orders(
        self, closure: _TransitiveClosure, undecided: Sequence[_Pair], depth: int
    ) -> _WriteOrderRefutation | None:
        """Branch on the first `undecided` pair of writes: assume each of its two orders in turn, and recurse.

        Return a proof that both orders lead to a cycle, or None if one of them does not. Raises
        SearchLimitExceeded if the recursion `depth` reaches DEPTH_MAX, or the work budget runs out.
        """
        if depth == DEPTH_MAX:
            raise SearchLimitExceeded(f"{UNOBSERVED_ORDER}, and there are too many to try them all")
        pair, *rest = undecided
        proofs: list[_WriteOrderRefutation] = []
        for assumption in pair:
            after = self._add_assumed_write_order(closure, assumption)
            if isinstance(after, CycleUnderAssumedWriteOrder):
                proof: _WriteOrderRefutation | None = _WriteOrderRefutation.from_cycle(after)
            else:
                proof = self.refute_remaining_write_orders(after, rest, depth + 1)
            if proof is None or assumption not in proof.uses:
                return proof
            proofs.append(proof)
        return proofs[0].combine_branches(proofs[1], pair)

    def _find_cycle_from_assumption(
        self, closure: _TransitiveClosure, assumption: AssumedWriteOrder
    ) -> Callable[[], CycleUnderAssumedWriteOrder] | None:
        """Check whether `assumption`, an assumed order of two writes, creates a cycle in `closure`.

        Each edge that the assumption implies is tested on its own. Return None if none creates a cycle.
        Otherwise return a function that builds the cycle, so that this work is done only if the cycle is
        needed.
        """
        for edge in assumption.edges:
            for source, target in self._to_search_graph_edges(edge):
                self._spend_work_budget(1)
                if closure.reach[target] >> source & 1:
                    return partial(self._build_cycle, closure, assumption, edge, source, target)
        return None

    def _add_assumed_write_order(
        self, closure: _TransitiveClosure, assumption: AssumedWriteOrder
    ) -> _TransitiveClosure | CycleUnderAssumedWriteOrder:
        """Return the transitive `closure`, extended by an assumed order of two writes.

        If the assumption creates a cycle, return that cycle instead. If it adds nothing new, return `closure`
        itself.
        """
        after = closure
        for edge in assumption.edges:
            for source, target in self._to_search_graph_edges(edge):
                if after.reach[target] >> source & 1:
                    return self._build_cycle(after, assumption, edge, source, target)
                if after.reach[source] >> target & 1:
                    continue
                new = after.reach[target]
                self._spend_work_budget(len(self._out))
                after = _TransitiveClosure(
                    [bits | new if bits >> source & 1 else bits for bits in after.reach],
                    (assumption, closure),
                )
        return after

    def _to_search_graph_edges(self, edge: tuple[int, int, int]) -> tuple[tuple[int, int], ...]:
        """Translate an edge between transactions to (source, target) edges between the search graph's nodes.

        Nodes differ from transactions only in a search for G-nonadjacent cycles, whose graph has two nodes
        per transaction.
        """
        source, target, kind = edge
        if not self._twice:
            return ((source, target),)
        if kind == RW:
            return ((2 * source, 2 * target + 1),)
        return (2 * source, 2 * target), (2 * source + 1, 2 * target)

    def _spend_work_budget(self, iterations: int) -> None:
        self._left -= iterations
        if self._left < 0:
            raise SearchLimitExceeded(f"{UNOBSERVED_ORDER}, and there are too many to try them all")

    def _build_cycle(
        self,
        closure: _TransitiveClosure,
        assumption: AssumedWriteOrder,
        edge: tuple[int, int, int],
        source: int,
        target: int,
    ) -> CycleUnderAssumedWriteOrder:
        """Return a shortest dependency cycle through `edge`.

        `edge` is a dependency that exists if two writes happened in the order `assumption`. `source` and
        `target` are the edge's nodes in the search graph. The rest of the cycle consists of known
        dependencies, and of edges that follow from `assumption` or from the assumptions in `closure`.
        """
        why = {edge: assumption}
        out: dict[int, list[tuple[int, int]]] = {}
        at = _TransitiveClosure([], (assumption, closure))
        while at.supposed is not None:
            one, at = at.supposed
            for other in one.edges:
                why.setdefault(other, one)
                for start, goal in self._to_search_graph_edges(other):
                    out.setdefault(start, []).append((goal, other[2] + KINDS * ASSUMED))
        came: dict[int, tuple[int, int]] = {target: (-1, -1)}
        waiting = deque([target])
        while source not in came:
            node = waiting.popleft()
            for goal, how in [*self._out[node], *out.get(node, ())]:
                if goal not in came:
                    came[goal] = node, how
                    waiting.append(goal)
        steps: list[CycleStep] = []
        at_node = source
        while at_node != target:
            at_node, how = came[at_node]
            premise, kind = divmod(how, KINDS)
            if kind != LINK:
                steps.append(CycleStep(at_node // 2 if self._twice else at_node, kind, premise))
        cycle = cycles.normalize_cycle([CycleStep(edge[0], edge[2], ASSUMED), *reversed(steps)])
        used = {}
        for step, to in zip(cycle, (*cycle[1:], cycle[0]), strict=True):
            if step.premise == ASSUMED:
                other = step.transaction, to.transaction, step.kind
                used[other] = why[other]
        return CycleUnderAssumedWriteOrder(
            Cycle(format_cycle_anomaly_name(self._family, self._level), self._level, cycle), used
        )


# --- Cases ---------------------------------------------------------------------------------------------


def _build_cases(
    history: HistoryWithDependencies, conditional_cycles: Sequence[CycleUnderAssumedWriteOrder]
) -> list[AnomalyCase]:
    return [
        _build_case(history.make_edge_explainer(), one, number, len(conditional_cycles))
        for number, one in enumerate(conditional_cycles[:CASES_MAX], 1)
    ]


def _build_case(
    explainer: EdgeExplainer, cycle: CycleUnderAssumedWriteOrder, case_number: int, case_count: int
) -> AnomalyCase:
    return build_cycle_case(
        _AssumedEdgeExplainer(explainer, cycle.supposed),
        cycle.cycle,
        lambda names: (
            "The order of some writes was not observed, and every order gives such a cycle. "
            f"Case {case_number} "
            f"of {case_count}, if "
            + " and ".join(
                _describe_assumption(explainer.transactions, names, one)
                for one in dict.fromkeys(cycle.supposed.values())
            )
            + ". "
        ),
    )


@dataclass(frozen=True)
class _AssumedEdgeExplainer:
    """Explains a cycle that contains assumed edges. Implements `cases.EdgeExplainer`."""

    explainer: EdgeExplainer
    supposed: dict[tuple[int, int, int], AssumedWriteOrder]

    @property
    def transactions(self) -> Transactions:
        return self.explainer.transactions

    def explain_dependency(
        self, names: TransactionNames, level: int, step: CycleStep, to: int
    ) -> EdgeExplanation:
        if step.premise != ASSUMED:
            return self.explainer.explain_dependency(names, level, step, to)
        assumption = self.supposed[step.transaction, to, step.kind]
        columns, first = self.transactions, assumption.first
        key = columns.keys[columns.key[first.micro]]
        value, later = (
            columns.decode_value(int(columns.value[write.micro])) for write in (first, assumption.second)
        )
        text = _describe_assumption(columns, names, assumption)
        if step.kind == WW:
            return EdgeExplanation(f"supposing that {text}, which no read shows", key, value, later)
        read = (
            f"{names[step.transaction]} read {names[first.transaction]}'s "
            f"{format_transaction_value(value)} in {key}"
        )
        return EdgeExplanation(f"{read}, and supposing that {text}, which no read shows", key, value, later)


def _describe_assumption(
    transactions: Transactions, names: TransactionNames, assumption: AssumedWriteOrder
) -> str:
    one, other = (
        f"{names[write.transaction]}'s {transactions.decode_value(int(transactions.value[write.micro]))}"
        for write in (assumption.first, assumption.second)
    )
    return f"{one} came before {other} in {transactions.keys[transactions.key[assumption.first.micro]]}"
