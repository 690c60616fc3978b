"""Finds and classifies dependency cycles, and selects short ones as examples.

Cycles are classified by their anti-dependencies (rw), from most to least severe. G0 has only ww edges, and
G1c has no rw. G-single has one rw. G-nonadjacent has several, but no two in a row. G2 is any other cycle. A
cycle that needs process or real-time edges has the corresponding suffix.

Rules
-----
1. Strongly connected components decide exactly whether a kind exists. They are computed for the ww edges, for
   the ww and wr edges, for the graph without two consecutive rw, and for the whole graph. Only G-single needs
   a search. A kind that exists, but has no example in time, is reported as "...-cycle-exists".
2. As in Elle, each component reports one cycle of each kind that is not implied by one already reported. So a
   G1c is not followed by a G1c-realtime, unless that is easier to understand.
3. A cycle is no more severe than the premises of its edges allow (see `_graph.NONE`).

Complexity: linear, except for the search for shortest cycles. That is a breadth-first search from each
candidate edge within its component, limited to `timeout_ms` worth of steps.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle import _graph
from splitbrain.checkers.elle._graph import (
    CONSISTENT_VIEW,
    KINDS,
    LINK,
    NONE,
    PROCESS,
    READ_COMMITTED,
    REALTIME,
    RW,
    SERIALIZABLE,
    WR,
    WW,
)
from splitbrain.checkers.elle.consistency import CYCLE_EXISTS, find_implied_anomalies
from splitbrain.checkers.elle.graph import LEVELS, Graph

STEPS_PER_MS = 200_000
"""The approximate number of edges that a search examines in a millisecond."""
COMPONENTS_MAX = 200
"""The number of components, smallest first, that are searched for examples. The rest are only classified."""
EACH_KIND_MAX = 5
"""The number of further components that are searched for each kind of cycle."""

EASY_EFFORT_MAX = 3
"""If a cycle takes more effort than this to follow, an easier one at a higher level is reported too."""

Known = dict[int, dict[str, int]]
"""For each transaction, the kinds of cycles reported for its component, and the effort to follow each."""

FAMILIES = ("G0", "G1c", "G-single", "G-nonadjacent", "G2")
_ORDER = (PROCESS, REALTIME, LINK)
_EDGES = np.arange(KINDS * (SERIALIZABLE + 1))
_KIND, _PREMISE = _EDGES % KINDS, _EDGES // KINDS
ALLOWED = {
    "G0": np.isin(_KIND, (WW, *_ORDER)) & (_PREMISE <= NONE),
    "G1c": np.isin(_KIND, (WW, WR, *_ORDER)) & (_PREMISE <= READ_COMMITTED),
    "G-single": np.isin(_KIND, (WW, WR, *_ORDER)) & (_PREMISE <= CONSISTENT_VIEW),
    "G-nonadjacent": _PREMISE <= CONSISTENT_VIEW,
    "G2": _PREMISE <= SERIALIZABLE,
}
"""The edges that a cycle of each family may contain, in addition to the one that defines it."""
_REQUIRED_EDGES = {
    "G0": ALLOWED["G0"] & (_KIND == WW),
    "G1c": ALLOWED["G1c"] & ((_KIND == WR) | (_PREMISE == READ_COMMITTED)),
    "G-single": (_PREMISE <= CONSISTENT_VIEW)
    & ((_KIND == RW) | ((_KIND == WW) & (_PREMISE == CONSISTENT_VIEW))),
    "G-nonadjacent": (_PREMISE <= CONSISTENT_VIEW) & (_KIND == RW),
    "G2": (_KIND == RW) | (_PREMISE == SERIALIZABLE),
}


def format_cycle_anomaly_name(family: str, level: int) -> str:
    """Return Elle's name for a type of cycle, such as "G-single-item-realtime".

    `family` is the base type, such as "G-single". `level` 1 adds the suffix "-process", and 2 adds
    "-realtime".
    """
    item = "-item" if family in ("G-single", "G-nonadjacent", "G2") else ""
    return family + item + LEVELS[level]


def list_anomalies_needing_write_order() -> list[str]:
    """Return the names of the cycle anomalies whose detection can depend on inferring the order of writes."""
    return [
        format_cycle_anomaly_name(family, level) for family in FAMILIES[2:] for level in range(len(LEVELS))
    ]


@dataclass(frozen=True, slots=True)
class CycleStep:
    """One edge of a dependency cycle.

    It has the transaction that the edge leaves, the edge's `kind`, such as ww, and its `premise`: the
    isolation level that was assumed in order to infer the edge.
    """

    transaction: int
    """The source of the edge."""
    kind: int
    premise: int


@dataclass(frozen=True, slots=True)
class Cycle:
    type: str
    level: int
    steps: tuple[CycleStep, ...]
    """The edges, starting at the transaction that began first."""


@dataclass(slots=True)
class CycleSearchResult:
    """The result of searching one dependency graph for cycles."""

    cycles: list[Cycle] = field(default_factory=list)
    proven: dict[str, list[int]] = field(default_factory=dict)
    """The "...-cycle-exists" anomalies, each with the transactions of the smallest component that has one."""
    unsure: list[str] = field(default_factory=list)
    """The kinds that were neither found nor ruled out, because the search timed out."""
    components: int = 0
    """The number of strongly connected components with a cycle."""
    largest: int = 0


def is_acyclic(graph: Graph) -> bool:
    return not len(find_transactions_on_cycles(graph))


def find_transactions_on_cycles(graph: Graph) -> NDArray[np.int64]:
    """Return the transactions that lie on a cycle."""
    first, to, how = _graph.group_edges_by_source(graph.nodes, graph.source, graph.target, graph.edge)
    component, count = _graph.strongly_connected_components(first, to, how, ALLOWED["G2"])
    if count == graph.nodes:
        return np.empty(0, np.int64)
    return np.flatnonzero((np.bincount(component, minlength=count)[component] > 1)[: graph.transactions])


def find_cycles(
    graph: Graph, level: int, timeout_ms: int, inferred_effort: int, known: Known
) -> CycleSearchResult:
    """Find short examples of each type of cycle (G0, G1c, G-single, ...) in a dependency graph.

    - `level` says what `graph` has besides data dependencies: nothing (0), process order (1) or real-time
      order (2).
    - `timeout_ms` is the approximate time limit for each strongly connected component.
    - `inferred_effort` is how many observed edges one inferred edge counts as, when cycles' lengths are
      compared.
    - `known` has the anomalies that earlier calls reported for each transaction, so that they are not
      repeated. It is updated.
    """
    parts = _CyclicComponents(graph)
    found = CycleSearchResult(components=len(parts.bounds) - 1, largest=parts.largest)
    exists = {
        family: parts.find_components_with_cycle_type(family) for family in FAMILIES if family != "G-single"
    }
    searched = set(range(min(len(parts.bounds) - 1, COMPONENTS_MAX)))
    for having in exists.values():  # also show the kinds that only larger components have
        searched.update((COMPONENTS_MAX + np.flatnonzero(having[COMPONENTS_MAX:])[:EACH_KIND_MAX]).tolist())
    for part in sorted(searched):
        members = parts.list_transactions(part)
        shown: dict[str, int] = {}
        for t in members:
            shown |= known.get(t, {})
        families = [
            family for family in FAMILIES if exists["G-nonadjacent" if family == "G-single" else family][part]
        ]
        _search_component_for_cycles(
            parts, part, families, level, timeout_ms * STEPS_PER_MS, inferred_effort, shown, found
        )
        for t in members:
            known.setdefault(t, {}).update(shown)
    seen = {name for names in known.values() for name in names}
    for family, having in exists.items():
        if having.any() and not _is_implied_by_reported_cycle(family, level, seen):
            name = CYCLE_EXISTS[family, LEVELS[level]]
            found.proven[name] = parts.list_transactions(int(having.argmax()))
    # A component with a G-nonadjacent cycle that was not searched may also have a G-single.
    left = set(np.flatnonzero(exists["G-nonadjacent"]).tolist()) - searched
    if left and not _is_implied_by_reported_cycle("G-single", level, seen):
        found.unsure.append(format_cycle_anomaly_name("G-single", level))
    return found


def _is_implied_by_reported_cycle(cycle_type: str, level: int, reported_anomalies: set[str]) -> bool:
    """Return whether `reported_anomalies` make it redundant to report another cycle.

    That cycle has the type `cycle_type`, such as "G1c", and needs only data dependencies (`level` 0), process
    order (1) or real-time order (2). It is redundant if a reported cycle is at least as severe, and has the
    same or a lower level. For example, G0 makes G1c-realtime redundant.
    """
    worse = FAMILIES[: FAMILIES.index(cycle_type) + 1]
    return bool(
        reported_anomalies.intersection(
            format_cycle_anomaly_name(one, at) for one in worse for at in range(level + 1)
        )
    )


def _search_component_for_cycles(
    components: _CyclicComponents,
    component: int,
    cycle_types: list[str],
    level: int,
    steps_max: int,
    inferred_edge_weight: int,
    complexity_by_anomaly: dict[str, int],
    result: CycleSearchResult,
) -> None:
    """Search one strongly connected component for an example of each of `cycle_types`, such as "G1c".

    The most severe type is tried first, and each cycle found is added to `result`.

    - `component` is the component's number in `components`.
    - `level` selects the suffix of the anomalies' names: none (0), "-process" (1) or "-realtime" (2).
    - `steps_max` is the approximate limit on the edges that one search examines.
    - `complexity_by_anomaly` has the complexity of the cycle of each anomaly already reported for the
      component, and is updated. A cycle's complexity is its length, with each inferred edge counted as
      `inferred_edge_weight` edges.

    A type is normally skipped if a reported anomaly implies it. But if the reported cycle's complexity
    exceeds EASY_EFFORT_MAX, a new cycle that is no more complex is reported too.
    """
    here: set[str] = set()
    steps = steps_max
    for cycle_type in cycle_types:
        name = format_cycle_anomaly_name(cycle_type, level)
        if name in find_implied_anomalies(here):
            continue
        easier_than = min(
            (
                complexity_by_anomaly[other]
                for other in complexity_by_anomaly
                if name in find_implied_anomalies([other])
            ),
            default=None,
        )
        if easier_than is not None and easier_than <= EASY_EFFORT_MAX:
            continue
        cycle, steps = components.find_shortest_cycle(cycle_type, component, steps)
        effort = _score_cycle_complexity(cycle, inferred_edge_weight)
        if cycle and (
            easier_than is None or (effort <= easier_than and _has_process_or_realtime_edge(cycle, level))
        ):
            here.add(name)
            complexity_by_anomaly[name] = effort
            result.cycles.append(Cycle(name, level, cycle))
        elif not cycle and not steps and easier_than is None:
            result.unsure.append(name)
        steps = steps or steps_max


def _has_process_or_realtime_edge(steps: tuple[CycleStep, ...], level: int) -> bool:
    """Return whether the cycle `steps` has a process edge, if `level` is 1, or a real-time edge, if it is 2.

    The result is always True for level 0, whose graph has only data dependencies.
    """
    order = {1: PROCESS, 2: REALTIME}.get(level)
    return order is None or any(step.kind == order for step in steps)


def _score_cycle_complexity(steps: tuple[CycleStep, ...], inferred_edge_weight: int) -> int:
    """Return how hard the cycle is for a person to follow: its length, with inferred edges weighted more.

    Each inferred edge counts as `inferred_edge_weight` edges.
    """
    return sum(1 if step.premise < CONSISTENT_VIEW else inferred_edge_weight for step in steps)


class _CyclicComponents:
    """A graph's strongly connected components, except those that consist of a single node.

    Each therefore contains a cycle. They are sorted by size, smallest first, and their nodes are renumbered.
    """

    def __init__(self, graph: Graph) -> None:
        edge_offsets, targets, edge_types = _graph.group_edges_by_source(
            graph.nodes, graph.source, graph.target, graph.edge
        )
        component, count = _graph.strongly_connected_components(
            edge_offsets, targets, edge_types, ALLOWED["G2"]
        )
        sizes = np.bincount(component, minlength=count)
        nodes = np.flatnonzero(sizes[component] > 1)
        order = np.lexsort((nodes, component[nodes], sizes[component[nodes]]))
        self.graph = graph
        self.nodes = nodes[order]
        """The original node for each new number."""
        part = component[self.nodes]
        starts = np.flatnonzero(np.diff(part, prepend=-1)) if len(part) else np.empty(0, np.int64)
        self.bounds = np.append(starts, len(part))
        """Component p has the nodes bounds[p]:bounds[p + 1]."""
        self.largest = int(np.diff(self.bounds).max(initial=0))
        number = np.full(graph.nodes, -1, np.int32)
        number[self.nodes] = np.arange(len(self.nodes), dtype=np.int32)
        inside = (number[graph.source] >= 0) & (component[graph.source] == component[graph.target])
        edges = (number[graph.source[inside]], number[graph.target[inside]], graph.edge[inside])
        self.plain = _graph.build_sparse_graph(*_graph.group_edges_by_source(len(self.nodes), *edges))
        self.doubled = _graph.build_sparse_graph(
            *_graph.group_edges_by_source(2 * len(self.nodes), *_graph.build_snapshot_isolation_graph(*edges))
        )
        self._components: dict[str, NDArray[np.int32]] = {}

    def list_transactions(self, component: int) -> list[int]:
        """Return the transactions of a component."""
        nodes = self.nodes[self.bounds[component] : self.bounds[component + 1]]
        return [int(node) for node in nodes if node < self.graph.transactions]

    def find_components_with_cycle_type(self, cycle_type: str) -> NDArray[np.bool_]:
        """Return a mask of the components that have a cycle of the type `cycle_type` or a more severe type.

        `cycle_type` is a name such as "G1c".
        """
        graph = self.doubled if cycle_type == "G-nonadjacent" else self.plain
        component, count = _graph.strongly_connected_components(
            graph.edge_offsets, graph.targets, graph.edge_types, ALLOWED[cycle_type]
        )
        self._components[cycle_type] = component
        cyclic = np.bincount(component, minlength=count)[component] > 1
        starts = self.bounds[:-1] * (2 if cycle_type == "G-nonadjacent" else 1)
        if not len(starts):
            return np.zeros(0, np.bool_)
        return np.logical_or.reduceat(cyclic, starts)

    def find_shortest_cycle(
        self, cycle_type: str, component_number: int, step_budget: int
    ) -> tuple[tuple[CycleStep, ...], int]:
        """Find a shortest cycle of `cycle_type`, such as "G1c", in one strongly connected component.

        The search may examine about `step_budget` edges. Return the cycle, or () if none was found, and how
        much of that budget is left.
        """
        doubled = cycle_type == "G-nonadjacent"
        graph = self.doubled if doubled else self.plain
        component = self._components[cycle_type if cycle_type != "G-single" else "G2"]
        low, high = (
            graph.edge_offsets[self.bounds[component_number : component_number + 2] * (2 if doubled else 1)]
        ).tolist()
        candidates = low + np.flatnonzero(_REQUIRED_EDGES[cycle_type][graph.edge_types[low:high]])
        candidates = candidates[np.argsort(graph.edge_types[candidates] % KINDS != RW, kind="stable")]
        edges = np.empty(0, np.int64)
        # Try the weakest premises first, because such cycles are the easiest to understand.
        for premise in range(READ_COMMITTED, SERIALIZABLE + 1):
            allowed = ALLOWED[cycle_type] & (premise >= _PREMISE)
            edges, step_budget = _graph.find_shortest_cycle(
                graph, component, candidates, allowed, 2, step_budget
            )
            if len(edges) or not step_budget or (allowed == ALLOWED[cycle_type]).all():
                break
        return self._convert_edges_to_cycle_steps(graph, edges, doubled), step_budget

    def _convert_edges_to_cycle_steps(
        self, graph: _graph.SparseGraph, edges: NDArray[np.int64], has_split_nodes: bool
    ) -> tuple[CycleStep, ...]:
        """Convert a cycle of `edges` in `graph` to one `CycleStep` per transaction on the cycle.

        Nodes that are not transactions are skipped. `has_split_nodes` says that `graph` has two nodes for
        each original node (see `_graph.build_snapshot_isolation_graph`).
        """
        steps: list[CycleStep] = []
        for at in edges.tolist():
            node = self.nodes[graph.origin[at] // (2 if has_split_nodes else 1)]
            kind, premise = divmod(int(graph.edge_types[at]), KINDS)[::-1]
            if kind != LINK:
                steps.append(CycleStep(int(node), kind, premise))
        return normalize_cycle(steps)


def normalize_cycle(steps: list[CycleStep]) -> tuple[CycleStep, ...]:
    """Return the cycle in a canonical form for reports.

    Runs of process edges and of real-time edges are merged, and the cycle starts at the transaction that
    began first.
    """
    return tuple(_rotate_cycle_to_earliest_transaction(_merge_process_and_realtime_edges(steps)))


def _merge_process_and_realtime_edges(steps: list[CycleStep]) -> list[CycleStep]:
    """Merge consecutive process edges, and consecutive real-time edges, since both orders are transitive."""
    kept: list[CycleStep] = []
    for step in steps:
        if kept and step.kind in (PROCESS, REALTIME) and kept[-1].kind == step.kind:
            continue
        kept.append(step)
    if len(kept) > 2 and kept[-1].kind == kept[0].kind and kept[0].kind in (PROCESS, REALTIME):
        kept = kept[1:]
    return kept


def _rotate_cycle_to_earliest_transaction(steps: list[CycleStep]) -> Iterator[CycleStep]:
    at = min(range(len(steps)), key=lambda i: steps[i].transaction, default=0)
    yield from steps[at:]
    yield from steps[:at]
