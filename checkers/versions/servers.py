"""Checks the guarantees of a server that serves stale reads from its local state.

Verifies
    that every server, between restarts, exposes successive states of a single log:
    - *monotonic-reads*: a read does not return an older value than an earlier read from the same server;
    - *prefix*: on any key, a read does not return a value that had been overwritten before the write of a
      value that the same server returned earlier.
    Concurrent reads are not ordered. A killed server may lose what it had applied, so each restart begins a
    new session. Nothing is checked while servers may restart without an event in the history
    (`harness.faults.timeline.NodeRestartTimeline`).

Does not verify
    freshness, or monotonicity for a client that moves to another server. Concurrent writes are ordered only
    by reported versions, and whatever some order explains is not a violation. Only pairs of reads are
    compared, and triples in which a value returns after another.

Algorithm and source
    The order of versions (`_versions`). For each server, the checker tracks the most recently written value
    that it has returned. A later read of a value that was overwritten before that write is a violation.
    Consul promises this for stale reads from "any server, regardless of whether it is the leader", because
    each applies one Raft log in order.

Complexity
    O(n log n) for n operations.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.initial_values import annotate_with_initial_values
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers.versions._explain import VersionDescriber
from splitbrain.checkers.versions._seen import (
    build_operation_version_columns,
    find_session_guarantee_violations,
)
from splitbrain.checkers.versions._versions import VersionHistory, infer_versions
from splitbrain.harness.faults.timeline import NodeRestartTimeline
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict, worst

EVIDENCE_MAX = 5
_MONOTONIC, _PREFIX = 1, 4
"""The codes of monotonic reads and consistent prefix in `_session_order`."""


@dataclass(frozen=True, slots=True)
class Servers:
    """Checks that each server's reads are monotonic and show a consistent prefix of the writes."""

    nodes: Sequence[str] = ()
    """The nodes that serve reads from their own state. By default, every node that a client contacted."""
    one_sequence: bool = False
    """Whether version numbers form one sequence over all keys, like Consul's ModifyIndex and etcd's
    revision."""
    initial: Any = None
    """The initial value of the registers, as in `Sessions.initial`."""

    @property
    def name(self) -> str:
        return "servers"

    def check(self, history: History) -> Verdict:
        if not (history.operations.outcome == OK).any():
            return self._build_unknown_verdict("There is nothing to judge: no operation succeeded.")
        try:
            known = infer_versions(history, initial=self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        life, names = find_server_incarnation_per_operation(known, self.nodes)
        if not len(names):
            return self._build_unknown_verdict(
                "There is nothing to judge: no operation says which node it talked to."
            )
        seen = build_operation_version_columns(life, known)
        earlier, same, judged = find_session_guarantee_violations(seen, known, one_sequence=self.one_sequence)
        back = np.flatnonzero(earlier[_MONOTONIC] >= 0)
        torn = np.flatnonzero((earlier[_PREFIX] >= 0) & (earlier[_MONOTONIC] < 0))
        finding = _EvidenceBuilder(known, [names[one] for one in life.tolist()])
        evidence = [
            *(
                finding.build_nonmonotonic_read_evidence(at, int(earlier[_MONOTONIC, at]), int(same[at]))
                for at in back[:EVIDENCE_MAX]
            ),
            *(
                finding.build_inconsistent_prefix_evidence(at, int(earlier[_PREFIX, at]))
                for at in torn[:EVIDENCE_MAX]
            ),
        ]
        details: dict[str, Any] = {
            "servers": len(set(names)),
            "lives": len(names),
            "reads after another of the same key": int(judged[_MONOTONIC]),
            "reads after another": int(judged[_PREFIX]),
            "monotonic-reads violations": len(back),
            "prefix violations": len(torn),
        }
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif not judged[_PREFIX]:
            validities.append("unknown")
            summary = "There is nothing to judge: no server was read twice."
        else:
            summary = (
                f"{len(set(names))} servers showed successive states of one log, and never went back, in "
                f"{judged[_PREFIX]} reads."
            )
        verdict = Verdict(
            checker=self.name,
            valid=worst(validities),
            summary=summary,
            evidence=evidence[:EVIDENCE_MAX],
            details=details,
        )
        return annotate_with_initial_values(verdict, known.found_out)

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


class ServerIncarnations:
    """An index of which incarnation of each server was running at a given event.

    Each restart begins a new incarnation. An operation belongs to the incarnation in which it was invoked.
    """

    def __init__(self, history: History, nodes: Sequence[str]) -> None:
        """Track the restarts of `nodes`, or of all nodes if `nodes` is empty.

        `nodes` are the servers that answer reads from their own state.
        """
        self._nodes = nodes
        self._restarts = NodeRestartTimeline(history)

    def find_incarnation(self, node: str | None, event: int) -> tuple[str, int] | None:
        """Return the node's incarnation at the event, or None if the node is not tracked or may be
        restarting."""
        if node is None or (self._nodes and node not in self._nodes):
            return None
        life = self._restarts.get_process_generation(node, event)
        return None if life is None else (node, life)

    # Earlier names.
    of = find_incarnation


def find_server_incarnation_per_operation(
    known: VersionHistory, nodes: Sequence[str]
) -> tuple[NDArray[np.int64], list[str]]:
    """Find which server incarnation served each operation. A server gets a new incarnation when it restarts.

    Return an array with each operation's incarnation id (-1 if there is none), and a list with the node name
    for each id.
    """
    history, columns = known.history, known.registers
    of_servers = ServerIncarnations(history, nodes)
    names: list[str] = []
    ids: dict[tuple[str, int], int] = {}
    found = np.full(len(columns.row), -1, np.int64)
    node_of = [history.nodes[node] for node in history.node[columns.start].tolist()]
    for i, (node, start) in enumerate(zip(node_of, columns.start.tolist(), strict=True)):
        life = of_servers.find_incarnation(node, start)
        if life is None:
            continue
        if life not in ids:
            ids[life] = len(names)
            names.append(life[0])
        found[i] = ids[life]
    return found, names


class _EvidenceBuilder:
    """Builds the evidence for violations by servers."""

    def __init__(self, known: VersionHistory, nodes: list[str]) -> None:
        self.known = known
        self.words = VersionDescriber(known)
        self.nodes = nodes

    def build_nonmonotonic_read_evidence(self, at: int, before: int, same: int) -> Evidence:
        """Build the evidence that the read `at` returned an older version than the earlier read `before`.

        `same` is a still earlier read that returned the same value as `at`, or -1.
        """
        words, observed = self.words, self.known.registers.observed
        version = int(observed[at])
        if same >= 0:
            text = (
                f"{words.describe_operation(same)}, then {words.describe_operation(before)}, "
                f"and then {words.describe_operation(at)}: whichever value is "
                f"the older, the server went back"
            )
            return self._build_evidence("monotonic-reads", at, text, [same, before, at])
        why, shown = words.explain_version_order(version, int(observed[before]))
        text = (
            f"{words.describe_operation(before)}, "
            f"and then {words.describe_operation(at)}, which is older: {why}"
        )
        return self._build_evidence("monotonic-reads", at, text, [before, at, *shown])

    def build_inconsistent_prefix_evidence(self, at: int, before: int) -> Evidence:
        """Build the evidence that a server's reads show no consistent prefix of the writes.

        The earlier operation `before` saw a write W. The later read `at` returned a value that had already
        been overwritten when W happened.
        """
        known, words = self.known, self.words
        version, newer = int(known.registers.observed[at]), int(known.registers.observed[before])
        writer = words.get_writer(newer)
        text = (
            f"{words.describe_operation(before)}{words.format_key_suffix(newer)}, "
            f"and then {words.describe_operation(at)}{words.format_key_suffix(version)}; but "
        )
        if known.over[version] < known.since[newer]:
            successor = int(known.over_by[version])
            witness = words.find_first_operation_proving_version(successor)
            text += (
                f"{words.format_value(version)} had been overwritten "
                f"before {words.format_value(newer)} was written: "
                f"{words.describe_operation(witness)}, and {words.describe_operation(writer)}"
            )
            return self._build_evidence(
                "prefix", at, text, [before, at, words.get_writer(successor), witness, writer]
            )
        text += (
            f"{words.format_value(version)} was overwritten at "
            f"version {known.next_number[version]}, and what the "
            f"server had shown has version {known.number[newer]}"
        )
        return self._build_evidence("prefix", at, text, [before, at, writer])

    def _build_evidence(self, kind: str, at: int, description: str, operations: list[int]) -> Evidence:
        words, node = self.words, self.nodes[at]
        version = int(self.known.registers.observed[at])
        operations = words.add_writers_of_values_read(operations, at)
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{node} broke {kind}{words.format_key_suffix(version)}: {description}.",
            operations=words.list_event_indices(operations),
            accused=words.get_invocation_index(at),
            key=words.get_key(version),
            details={"kind": kind, "node": node, "operations": words.describe_operations(operations)},
        )


# Earlier names.
Lives = ServerIncarnations
lives = find_server_incarnation_per_operation
