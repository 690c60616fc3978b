"""Checks that the index returned with a service's instances increases with every change.

A `discover` operation (`discovery`) may report an index as its `version`. With the argument {"index": i,
"wait": seconds}, it blocks until the index exceeds i or the wait expires (Consul's blocking queries). A
blocked client would miss a change that has a lower index.

Verifies
    - *back*: no response has a lower index than one that completed before it was requested. This applies
      across all nodes if responses are `fresh`, and otherwise per server since its last restart;
    - *two answers*: all responses with the same index have the same instances.
    So a response with a higher index is never the older one.

Does not verify
    that a blocked query wakes in time, which `checkers.versions.watch` checks for keys, or that the index
    stays the same while nothing changes. Responses without an index are ignored.

Algorithm and source
    docs/proconsul/consul.md, "Promises". Consul's documentation of blocking queries lets an index decrease,
    so for Consul a violation is `allowed`.

Complexity
    O(n log n) for n responses.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.monotonic import find_monotonicity_violations
from splitbrain.checkers.versions.servers import ServerIncarnations
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class LookupIndexes:
    """Checker of the index (version number) that each service lookup returns.

    Indexes must never decrease, and two lookups with the same index must return the same instances.
    """

    fresh: bool = True
    """Whether responses must be as fresh as the leader's state."""
    nodes: Sequence[str] = ()
    """Without `fresh`, the nodes that serve reads from their own state. By default, all nodes."""
    required: bool = True
    """Whether the verdict is unknown if the system reports no index at all."""

    @property
    def name(self) -> str:
        return "indexes"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        asked = np.array([f == "discover" for f in history.fs], np.bool_)[operations.f]
        rows = np.flatnonzero(asked & (operations.outcome == OK))
        rows = rows[history.version[operations.complete[rows]] > 0]
        if len(rows) < 2:
            text = "There is nothing to judge: the system told no two indexes."
            valid: Validity = "valid" if not (self.required or len(rows)) else "unknown"
            return Verdict(checker=self.name, valid=valid, summary=text)
        answers = _LookupIndexCheck(history, rows.tolist())
        evidence = [
            *answers.check_indexes_never_decrease(
                None if self.fresh else ServerIncarnations(history, self.nodes)
            ),
            *answers.check_one_result_per_index(),
        ]
        indexes = len(answers.of_index)
        order = "never went back" if self.fresh else "never went back on one server"
        summary = f"{len(rows)} answers had {indexes} indexes, which {order}."
        return Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            summary=evidence[0].summary if evidence else summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            details={"answers": len(rows), "indexes": indexes, "violations": len(evidence)},
        )


class _LookupIndexCheck:
    """The service lookups whose response had an index (a version number), with checks of those indexes.

    A lookup is identified by its row in `History.operations`.
    """

    def __init__(self, history: History, rows: list[int]) -> None:
        operations = history.operations
        self.history = history
        self.rows = rows
        self.index = dict(zip(rows, history.version[operations.complete[rows]].tolist(), strict=True))
        self.of_index: dict[tuple[int, int], list[int]] = {}
        """The lookups for each (service, index)."""
        for row in rows:
            self.of_index.setdefault((int(operations.key[row]), self.index[row]), []).append(row)

    def check_indexes_never_decrease(self, incarnations: ServerIncarnations | None) -> Iterator[Evidence]:
        operations = self.history.operations
        sequences: dict[Any, list[int]] = {}
        for row in self.rows:
            event = int(operations.invoke[row])
            life = (
                None
                if incarnations is None
                else incarnations.find_incarnation(self.history.ops[event].node, event)
            )
            if incarnations is None or life is not None:
                sequences.setdefault((int(operations.key[row]), life), []).append(row)
        for mine in sequences.values():
            indexes = [self.index[row] for row in mine]
            for before, after in find_monotonicity_violations(
                operations.invoke[mine], operations.complete[mine], indexes
            ):
                yield self._build_evidence("back", "The index went back", mine[before], mine[after])

    def check_one_result_per_index(self) -> Iterator[Evidence]:
        for rows in self.of_index.values():
            found = map(frozenset, self.history.list_event_values(self.history.operations.complete[rows]))
            first = next(found)
            other = next((row for row, names in zip(rows[1:], found, strict=True) if names != first), None)
            if other is not None:
                yield self._build_evidence("two answers", "One index has two answers", rows[0], other)

    def _build_evidence(self, kind: str, what: str, *rows: int) -> Evidence:
        key = self.history.keys[int(self.history.operations.key[rows[0]])]
        text = ", and then ".join(
            f"{describe.describe_operation(self.history, row)} at index {self.index[row]}" for row in rows
        )
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{what}{'' if key is None else f' on key {key}'}: {text}.",
            operations=describe.list_event_indices(self.history, list(rows)),
            key=key,
            details={"kind": kind},
        )
