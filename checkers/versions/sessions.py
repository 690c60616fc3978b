"""Checks session guarantees: what a client can rely on from one of its operations to the next.

Verifies
    the guarantees in `promised` for each session, which is one client (D. Terry et al., "Session Guarantees
    for Weakly Consistent Replicated Data", PDIS 1994, section 3):
    - *read-your-writes*: a read is not older than the session's earlier writes;
    - *monotonic-reads*: a read is not older than the session's earlier reads;
    - *monotonic-writes*: a session's writes take effect in the order in which it made them;
    - *writes-follow-reads*: a write takes effect after the writes that its session read before;
    - *pram*: a session that sees a write also sees the writer's earlier writes, on all keys;
    - *causal*: it also sees everything that the writer had seen. This extends the first four to all keys
      (J. Brzezinski et al., "From Session Causality to Causal Consistency", PDP 2004).
    The first four need one order of a key's writes. With pram and causal, each session may see concurrent
    writes in its own order, unless versions or `writes="linearizable"` order them.
    Guarantees that are not promised are checked and reported, but do not affect the verdict. A read of a
    value that was never written violates all of them.

Does not verify
    freshness or transactions. A key on which a value was written twice makes the verdict unknown, unless the
    system reports versions. Sessions, reads, versions and compare-and-sets order the writes. The clock does
    so only with `writes="linearizable"`. Whatever some order explains is not a violation.

Algorithm and source
    Each guarantee adds edges (`_graph`) to the known order of versions (`_versions`). It can hold iff there
    is no cycle, which is exact for each key. Vector clocks track each operation's past across keys, as in A.
    Bouajjani et al., "On Verifying Causal Consistency", POPL 2017 (CyclicCF and CyclicHB, per key).

Complexity
    O(n log n) for n operations. For s sessions, of which w write the same key, pram and causal take
    O(n (s + w log n)) time. pram needs O(s^2) memory and causal O(n s), up to a limit.

A session is a `History.client`. In a run, a thread continues as a new client after an indeterminate
operation, because systems give their guarantees per connection. A session that continues cannot rely on its
indeterminate write.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.clients import find_abandoned_operations
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.initial_values import annotate_with_initial_values
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers.versions._explain import VersionDescriber
from splitbrain.checkers.versions._seen import (
    assign_ids_to_distinct_pairs,
    build_operation_version_columns,
    find_session_guarantee_violations,
)
from splitbrain.checkers.versions._versions import (
    VersionHistory,
    Writes,
    find_version_number_conflicts,
    infer_versions,
)
from splitbrain.harness.history import OK, History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

if TYPE_CHECKING:
    from splitbrain.checkers.versions._graph import Graph

SINGLE = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")
"""The guarantees that concern a single key, in the order of their codes in `_session_order`."""
GUARANTEES = (*SINGLE, "pram", "causal")

EVIDENCE_MAX = 5
CLOCK_ENTRIES_MAX = 1 << 27
"""The maximum total size of the vector clocks. Beyond it, pram and causal are not checked."""

Column = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Sessions:
    """Checker of session guarantees. `promised` has the names, from `GUARANTEES`, that must hold."""

    promised: Sequence[str] = SINGLE
    writes: Writes = "by-session"
    initial: Any = None
    """The registers' initial value, a map from key to initial value, or INFER_INITIAL to infer it from the
    history."""

    def __post_init__(self) -> None:
        unknown = set(self.promised) - set(GUARANTEES)
        if unknown:
            raise ValueError(f"no guarantee {', '.join(sorted(unknown))}; there are {', '.join(GUARANTEES)}")

    @property
    def name(self) -> str:
        return "sessions"

    def check(self, history: History) -> Verdict:
        if not (history.operations.outcome == OK).any():
            return self._build_unknown_verdict("There is nothing to judge: no operation succeeded.")
        try:
            versions = infer_versions(history, self.writes, self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        verdict = _SessionCheck(self, versions).run_checks()
        if verdict.valid == "unknown" and versions.found_out and versions.repeated.any():
            certain = infer_versions(history, self.writes, self.initial, drops_rewrites=True)
            if (found := _SessionCheck(self, certain).run_checks()).valid == "invalid":
                verdict = found
            else:
                remedy = "If the keys began empty, say so with --initial=nil."
                verdict = msgspec.structs.replace(verdict, summary=f"{verdict.summary} {remedy}")
        return annotate_with_initial_values(verdict, versions.found_out)

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


@dataclass(frozen=True, slots=True)
class _CausalEdges:
    """The edges that PRAM or causal consistency adds to the order of versions, as parallel arrays.

    Version `source[i]` must be older than version `target[i]`.
    """

    source: Column
    target: Column
    label: Column
    """The operation that has the source in its past, and observes or writes the target."""
    via: Column
    """The operation through which the session learned of the source, or -1 if it wrote the source itself."""


class _SessionCheck:
    """One run of the `Sessions` checker. It collects the violations of each session guarantee."""

    def __init__(self, checker: Sessions, versions: VersionHistory) -> None:
        self.checker = checker
        self.versions = versions
        self.describer = VersionDescriber(versions)
        client = versions.history.client[versions.registers.start]
        self.session = np.unique(client, return_inverse=True)[1].astype(np.int64)
        self.seen = build_operation_version_columns(self.session, versions)
        self.broken: dict[str, int] = {}
        self.evidence: dict[str, list[Evidence]] = {}
        self.doubts: list[str] = []

    def run_checks(self) -> Verdict:
        earlier, same, checked_counts = find_session_guarantee_violations(
            self.seen, self.versions, has_global_versions=False
        )
        for code, name in enumerate(SINGLE):
            behind = np.flatnonzero(earlier[code] >= 0)
            self.broken[name] = len(behind)
            self.evidence[name] = [
                self._build_regression_evidence(name, at, int(earlier[code, at]), int(same[at]))
                for at in behind[:EVIDENCE_MAX].tolist()
            ]
        for name in ("pram", "causal"):
            causal_edges = self.causal_constraints.get(name)
            if causal_edges is not None:
                behind = np.flatnonzero(
                    self.versions.is_certainly_older(causal_edges.target, causal_edges.source)
                )
                self.broken[name] = len(behind)
                self.evidence[name] = [
                    self._build_causal_evidence(name, causal_edges, at)
                    for at in behind[:EVIDENCE_MAX].tolist()
                ]
        self._record_version_order_cycles()
        reads_with_past = int(max(checked_counts[0], checked_counts[-1]))  # after a write, or after a read
        counts = [*checked_counts[: len(SINGLE)].tolist(), reads_with_past, reads_with_past]
        return self._build_verdict(dict(zip(GUARANTEES, counts, strict=True)))

    # --- What the guarantees demand together ---------------------------------------------------------------

    def _record_version_order_cycles(self) -> None:
        """Record the violations that involve more than two operations. They appear as cycles in the order of
        versions."""
        from splitbrain.checkers.versions._graph import build_version_order_graph

        base_graph = build_version_order_graph(self.versions)
        if cycle := base_graph.find_short_cycle():
            self._record_cycle("version order", cycle)
            return
        # PRAM alone does not order a write after its session's reads for other sessions.
        ordering = ("monotonic-writes",) if set(self.checker.promised) == {"pram"} else SINGLE[2:]
        for name in ordering if self.checker.writes == "by-session" else ():
            base_graph = self._build_graph_with_guarantees(base_graph, [name])
            if cycle := base_graph.find_short_cycle():
                if name not in self.checker.promised:
                    self._record_cycle("version order", cycle)
                elif not self.broken[name]:
                    self._record_cycle(name, cycle)
                return
        open_ = [name for name in self.checker.promised if not self.broken.get(name)]
        if not self._build_graph_with_guarantees(base_graph, open_).find_short_cycle():
            return
        for name in open_:
            if cycle := self._build_graph_with_guarantees(base_graph, [name]).find_short_cycle():
                self._record_cycle(name, cycle)
        if not any(map(self.broken.get, open_)):
            self._record_cycle(
                "guarantees together", self._build_graph_with_guarantees(base_graph, open_).find_short_cycle()
            )

    def _build_graph_with_guarantees(self, base_graph: Graph, guarantees: Sequence[str]) -> Graph:
        """Return a copy of the graph with the edges that the named guarantees require."""
        from splitbrain.checkers.versions._graph import build_session_edges

        versions, columns, seen = self.versions, self.versions.registers, self.seen
        usable = ~versions.repeated[columns.key]
        reads = np.where(seen.observes & usable, columns.observed, -1)
        writes = np.where(seen.writes & usable, columns.written, -1)
        acknowledged = np.where(columns.finish < columns.horizon, writes, -1)
        single = set(guarantees) & set(SINGLE)
        single |= set(SINGLE[:3]) if "pram" in guarantees else set()
        single |= set(SINGLE) if "causal" in guarantees else set()
        rows = np.lexsort((columns.start, seen.place))
        graph = base_graph.copy()
        owner = np.full_like(self.session, -1) if self.checker.writes == "linearizable" else self.session
        for name, imposed_version, constrained_version in (
            ("read-your-writes", acknowledged, reads),
            ("monotonic-reads", reads, reads),
            ("monotonic-writes", acknowledged, writes),
            ("writes-follow-reads", reads, writes),
        ):
            if name in single:
                edges = build_session_edges(
                    rows, seen.place, imposed_version, constrained_version, columns.values, graph.vertices
                )
                is_shared = name in guarantees or constrained_version is writes
                graph.add_edges(*edges, owner=None if is_shared else owner[edges[2]])
        for name in ("pram", "causal"):
            if name in guarantees and name in self.causal_constraints:
                causal_edges = self.causal_constraints[name]
                source, target, label = causal_edges.source, causal_edges.target, causal_edges.label
                is_causal_order = (target == columns.written[label]) & (name == "causal")
                owners = np.where(is_causal_order, -1, owner[label])
                graph.add_edges(source, target, label, graph.vertices, owners)
        return graph

    @cached_property
    def causal_constraints(self) -> dict[str, _CausalEdges]:
        """The edges between versions that PRAM and causal consistency require, keyed by "pram" and "causal".

        These edges come in addition to those of the single-key guarantees. The result is empty if there are
        too many sessions to check.
        """
        from splitbrain.checkers.versions._graph import WriteIndex, build_causal_edges

        versions, columns, seen = self.versions, self.versions.registers, self.seen
        usable = ~versions.repeated[columns.key]
        observes, writes = seen.observes & usable, (columns.written >= 0) & usable
        written = np.where(writes, columns.written, -1)
        shown = np.unique(columns.observed[(columns.observed >= 0) & usable])
        is_abandoned = find_abandoned_operations(self.session, writes & (columns.finish == columns.horizon))
        sequence = np.where(is_abandoned, self.session.max() + np.cumsum(is_abandoned), self.session)
        sessions = int(sequence.max()) + 1
        if (2 * sessions + len(shown)) * sessions > CLOCK_ENTRIES_MAX:
            self.doubts.append(f"pram and causal are not judged: {sessions} sessions are too many")
            return {}
        kept = np.full(columns.values, -1, np.int64)
        kept[shown] = np.arange(len(shown))

        rows = np.flatnonzero(writes)
        rows = rows[np.lexsort((columns.start[rows], sequence[rows]))]
        position = np.zeros(len(columns.row), np.int64)
        first = np.searchsorted(sequence[rows], sequence[rows])
        position[rows] = np.arange(len(rows)) - first
        place = assign_ids_to_distinct_pairs(sequence, np.where(writes, columns.key, -1))
        place_rows = rows[np.lexsort((columns.start[rows], place[rows]))]
        places = int(place.max()) + 1
        key_of_place = np.zeros(places, np.int64)
        key_of_place[place] = np.where(writes, columns.key, columns.keys)
        key_places = np.argsort(key_of_place, kind="stable")
        place_begin = np.searchsorted(place[place_rows], np.arange(places + 1))
        key_begin = np.searchsorted(key_of_place[key_places], np.arange(columns.keys + 1))
        where = WriteIndex(
            self.session, sequence, position, place, place_rows, place_begin, key_places, key_begin, kept
        )
        operations = columns.arrays._replace(written=written)
        return {
            name: _CausalEdges(
                *build_causal_edges(operations, observes, versions.order, where, name == "causal")
            )
            for name in ("pram", "causal")
        }

    # --- Evidence ------------------------------------------------------------------------------------------

    def _find_impossible_reads(self) -> list[Evidence]:
        """Return evidence of reads that no order of versions can explain.

        Such a read returned a value that was never written, or whose write began only later. Conflicting
        version numbers are reported here too.
        """
        versions, columns, describer = self.versions, self.versions.registers, self.describer
        seen = np.flatnonzero((columns.observed >= columns.keys) & (columns.finish < columns.horizon))
        value = columns.observed[seen]
        found = []
        for at in seen[
            (versions.writer[value] < 0) | (columns.finish[seen] < versions.since[value])
        ].tolist():
            version = int(columns.observed[at])
            writer = describer.get_writer(version)
            if writer < 0:
                text = (
                    f"{describer.describe_operation(at)}, "
                    f"but no client wrote {describer.format_value(version)}"
                )
            else:
                text = (
                    f"{describer.describe_operation(at)} before that value was written: "
                    f"{describer.describe_operation(writer)}"
                )
            kind = "read from nowhere" if writer < 0 else "read from the future"
            found.append(self.describer.build_evidence(kind, version, text, [at, writer], at))
        return found + self._find_version_number_conflicts()

    def _find_version_number_conflicts(self) -> list[Evidence]:
        """Return evidence that one value got two version numbers, or that two values got the same number."""
        describer = self.describer
        return [
            self.describer.build_evidence(
                "version numbers",
                version,
                *describer.explain_version_number_conflict(version, *operations),
                operations[-1],
            )
            for version, *operations in find_version_number_conflicts(self.versions)
        ]

    def _build_regression_evidence(
        self, guarantee: str, operation: int, earlier_operation: int, earlier_equal_read: int
    ) -> Evidence:
        """Build the evidence that two operations of one session violate `guarantee`.

        `operation` read or wrote an older version than `earlier_operation`. `earlier_equal_read` is a still
        earlier read of the same value as `operation`, or -1.
        """
        columns, describer = self.versions.registers, self.describer
        reads = guarantee in ("read-your-writes", "monotonic-reads")
        version = int(columns.observed[operation] if reads else columns.written[operation])
        if guarantee == "monotonic-reads" and earlier_equal_read >= 0:
            text = (
                f"{describer.describe_operation(earlier_equal_read)}, "
                f"then {describer.describe_operation(earlier_operation)}, "
                f"and then {describer.describe_operation(operation)}: whichever value is "
                f"the older, the session went back"
            )
            return self.describer.build_evidence(
                guarantee,
                version,
                text,
                [earlier_equal_read, earlier_operation, operation],
                earlier_operation,
            )
        wrote = guarantee in ("read-your-writes", "monotonic-writes")
        previous_version = int(
            columns.written[earlier_operation] if wrote else columns.observed[earlier_operation]
        )
        why, shown = describer.explain_version_order(version, previous_version)
        text = (
            f"{describer.describe_operation(earlier_operation)}, "
            f"and then {describer.describe_operation(operation)}, which is older: {why}"
        )
        return self.describer.build_evidence(
            guarantee, version, text, [earlier_operation, operation, *shown], operation
        )

    def _build_causal_evidence(self, guarantee: str, causal_edges: _CausalEdges, edge: int) -> Evidence:
        """Build the evidence for a violation of PRAM or causal consistency, whichever `guarantee` says.

        An operation read or wrote an older version than a write that its session already knew of.
        `causal_edges` has the ordering constraints between versions, and `edge` is the index of the violated
        one.
        """
        describer = self.describer
        source, target = int(causal_edges.source[edge]), int(causal_edges.target[edge])
        operation, via = int(causal_edges.label[edge]), int(causal_edges.via[edge])
        writer = describer.get_writer(source)
        knew = (
            f"{describer.describe_operation(via)}, which comes after {describer.describe_operation(writer)}"
            if via >= 0
            else describer.describe_operation(writer)
        )
        why, shown = describer.explain_version_order(target, source)
        text = f"{knew}; and then {describer.describe_operation(operation)}, which is older: {why}"
        return self.describer.build_evidence(
            guarantee, target, text, [writer, via, operation, *shown], operation
        )

    def _record_cycle(self, guarantee: str, cycle: list[tuple[int, int]]) -> None:
        """Record a cycle in the order of versions as a violation of `guarantee`."""
        describer = self.describer

        def explain_constraint(version: int, operation: int) -> tuple[str, list[int]]:
            before = self._find_previous_operation_on_version(operation, version)
            had = (
                describer.describe_operation(before)
                if before >= 0
                else f"with {describer.format_value(version)} in its past"
            )
            return f"{had}, {describer.describe_operation(operation)}", [
                describer.get_writer(version),
                before,
                operation,
            ]

        text, operations = describer.explain_cycle(cycle, explain_constraint)
        self.broken[guarantee] = 1
        demanding = [operation for _, operation in cycle if operation >= 0]
        offending_operation = demanding[-1] if demanding else operations[-1]
        self.evidence[guarantee] = [
            self.describer.build_evidence(guarantee, cycle[-1][0], text, operations, offending_operation)
        ]

    def _find_previous_operation_on_version(self, operation: int, version: int) -> int:
        """Return the latest operation before `operation`, in the same session, that wrote or observed
        `version`. Return -1 if there is none."""
        columns = self.versions.registers
        own = (self.session == self.session[operation]) & (columns.start < columns.start[operation])
        found = np.flatnonzero(own & ((columns.observed == version) | (columns.written == version)))
        return int(found[-1]) if len(found) else -1

    # --- The verdict ---------------------------------------------------------------------------------------

    def _build_verdict(self, checked_counts: dict[str, int]) -> Verdict:
        promised = self.checker.promised
        impossible = self._find_impossible_reads()
        kept = [name for name in promised if not self.broken.get(name)]
        always = ("version order", "guarantees together")
        wrong = [name for name in (*always, *promised) if self.broken.get(name)]
        evidence = [*impossible, *(one for name in wrong for one in self.evidence[name])]
        empty = [name for name in kept if not checked_counts[name]]
        if empty:
            self.doubts.append(f"no session did anything that {', '.join(empty)} speaks of")
        unchecked_key_count = self._count_unchecked_keys()
        if unchecked_key_count:
            self.doubts.append(
                f"on {unchecked_key_count} of {len(self.versions.repeated)} "
                f"{inflect('key', len(self.versions.repeated))} a value was written more "
                "than once"
                f"{', or was there at first,' * bool(self.versions.registers.initial)} and the system told "
                "no "
                f"versions"
            )
        doubts: list[Evidence] = []
        if self.doubts:
            reason = f"Not all can be judged: {'; '.join(self.doubts)}."
            doubts.append(Evidence(kind="not-judged", summary=reason))
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif doubts:
            validities.append("unknown")
            summary = doubts[0].summary
        else:
            sessions = int(self.session.max()) + 1
            held = ", ".join(f"{name} ({checked_counts[name]} operations)" for name in kept)
            summary = f"In {sessions} sessions: {held or 'no session guarantee was required'}."
        besides = {
            name: self.broken[name] for name in GUARANTEES if name not in promised and self.broken.get(name)
        }
        if besides and not evidence:
            also = ", ".join(f"{name} {count} {inflect('time', count)}" for name, count in besides.items())
            summary += f" Broken, but not promised: {also}."
            evidence = [self.evidence[name][0] for name in besides]
        return Verdict(
            checker=self.checker.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            doubts=doubts,
            details=self._build_verdict_details(checked_counts, len(impossible), unchecked_key_count),
        )

    def _count_unchecked_keys(self) -> int:
        versions = self.versions
        ok = versions.registers.finish < versions.horizon
        silent = ok & (versions.number_of_row < 0) & versions.repeated[versions.registers.key]
        return len(np.unique(versions.registers.key[silent]))

    def _build_verdict_details(
        self, checked_counts: dict[str, int], impossible_read_count: int, unchecked_key_count: int
    ) -> dict[str, Any]:
        return {
            "promised": list(self.checker.promised),
            "sessions": int(self.session.max()) + 1,
            "operations judged": checked_counts,
            "violations": self.broken,
            "impossible reads": impossible_read_count,
            "keys not judged": unchecked_key_count,
            "writes": self.checker.writes,
        }
