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
from splitbrain.checkers._common.findings import select_examples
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
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_MONOTONIC, _PREFIX = 1, 4
"""The codes of monotonic reads and consistent prefix in `_session_order`."""


@dataclass(frozen=True, slots=True)
class ServerLocalReads:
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
            versions = infer_versions(history, initial=self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        life, names = find_server_incarnation_per_operation(versions, self.nodes)
        if not len(names):
            return self._build_unknown_verdict(
                "There is nothing to judge: no operation says which node it talked to."
            )
        seen = build_operation_version_columns(life, versions)
        earlier, same, judged = find_session_guarantee_violations(
            seen, versions, has_global_versions=self.one_sequence
        )
        back = np.flatnonzero(earlier[_MONOTONIC] >= 0)
        torn = np.flatnonzero((earlier[_PREFIX] >= 0) & (earlier[_MONOTONIC] < 0))
        finding = _EvidenceBuilder(versions, [names[one] for one in life.tolist()])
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
                f"{len(set(names))} {inflect('server', len(set(names)))} showed "
                "successive states of one log, and never went back, in "
                f"{judged[_PREFIX]} {inflect('read', judged[_PREFIX])}."
            )
        verdict = Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            details=details,
        )
        return annotate_with_initial_values(verdict, versions.found_out)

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
    """Builds the evidence that one server's reads were not monotonic or showed no consistent prefix."""

    def __init__(self, versions: VersionHistory, nodes: list[str]) -> None:
        self.versions = versions
        self.describer = VersionDescriber(versions)
        self.nodes = nodes

    def build_nonmonotonic_read_evidence(
        self, read: int, earlier_read: int, earlier_equal_read: int
    ) -> Evidence:
        """Build the evidence that `read` returned an older version than `earlier_read`.

        `earlier_equal_read` is a still earlier read that returned the same value as `read`, or -1.
        """
        describer, observed = self.describer, self.versions.registers.observed
        version = int(observed[read])
        if earlier_equal_read >= 0:
            text = (
                f"{describer.describe_operation(earlier_equal_read)}, "
                f"then {describer.describe_operation(earlier_read)}, "
                f"and then {describer.describe_operation(read)}: whichever value is "
                f"the older, the server went back"
            )
            return self._build_evidence(
                "monotonic-reads", read, text, [earlier_equal_read, earlier_read, read]
            )
        why, shown = describer.explain_version_order(version, int(observed[earlier_read]))
        text = (
            f"{describer.describe_operation(earlier_read)}, "
            f"and then {describer.describe_operation(read)}, which is older: {why}"
        )
        return self._build_evidence("monotonic-reads", read, text, [earlier_read, read, *shown])

    def build_inconsistent_prefix_evidence(self, read: int, earlier_read: int) -> Evidence:
        """Build the evidence that a server's reads show no consistent prefix of the writes.

        `earlier_read` saw a write W. The later `read` returned a value that had already been overwritten when
        W happened.
        """
        versions, describer = self.versions, self.describer
        version, newer = (
            int(versions.registers.observed[read]),
            int(versions.registers.observed[earlier_read]),
        )
        writer = describer.get_writer(newer)
        text = (
            f"{describer.describe_operation(earlier_read)}{describer.format_key_suffix(newer)}, "
            f"and then {describer.describe_operation(read)}{describer.format_key_suffix(version)}; but "
        )
        if versions.over[version] < versions.since[newer]:
            successor = int(versions.over_by[version])
            witness = describer.find_first_witness_of_version(successor)
            text += (
                f"{describer.format_value(version)} had been overwritten "
                f"before {describer.format_value(newer)} was written: "
                f"{describer.describe_operation(witness)}, and {describer.describe_operation(writer)}"
            )
            return self._build_evidence(
                "prefix", read, text, [earlier_read, read, describer.get_writer(successor), witness, writer]
            )
        text += (
            f"{describer.format_value(version)} was overwritten at "
            f"version {versions.next_number[version]}, and what the "
            f"server had shown has version {versions.number[newer]}"
        )
        return self._build_evidence("prefix", read, text, [earlier_read, read, writer])

    def _build_evidence(self, kind: str, read: int, description: str, operations: list[int]) -> Evidence:
        describer, node = self.describer, self.nodes[read]
        version = int(self.versions.registers.observed[read])
        operations = describer.add_writers_of_observed_values(operations, read)
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{node} broke {kind}{describer.format_key_suffix(version)}: {description}.",
            operations=describer.list_event_indices(operations),
            accused=describer.get_invocation_index(read),
            key=describer.get_key(version),
            details={"kind": kind, "node": node, "operations": describer.describe_operations(operations)},
        )
