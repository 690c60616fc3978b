"""Whether the index that comes with a service's instances counts their changes.

An operation `discover` (`discovery`) may be answered with an index as well: its `version`. With
{"index": i, "wait": seconds} as its value it asks for an answer once the index is past i, or when the wait is
over (Consul's blocking queries). Whoever waits would never hear of a change that has a lower index.

Verifies
    - *back*: no answer has a lower index than another that was over before it was asked for: anywhere if
      answers are `fresh`, else from the same server since it was last killed;
    - *two answers*: an index stands for one answer, whoever gives it.
    So no answer is older than another whose index is lower.
Does not verify
    that who waits is woken in time (`checkers.versions.watch` does, for keys), or that an index stays while
    nothing changes. Answers without an index say nothing.
Algorithm and source
    docs/proconsul.md, "Promises". Consul's own page on blocking queries lets an index go back, so there a
    violation is `allowed`.
Complexity
    O(n log n) for n answers.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.monotonic import went_back
from splitbrain.checkers.versions.servers import Lives
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Indexes:
    """The checker."""

    fresh: bool = True
    """Whether answers are as fresh as the leader's."""
    nodes: Sequence[str] = ()
    """If they are not: the nodes that answer for themselves; by default, all."""
    required: bool = True
    """Whether it is a doubt that the system tells no index at all."""

    @property
    def name(self) -> str:
        return "indexes"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        asked = np.array([f == "discover" for f in history.fs], np.bool_)[operations.f]
        rows = np.flatnonzero(asked & (operations.outcome == OK))
        rows = rows[history.version[operations.complete[rows]] > 0]
        if len(rows) < 2:
            said = "There is nothing to judge: the system told no two indexes."
            valid: Validity = "valid" if not (self.required or len(rows)) else "unknown"
            return Verdict(checker=self.name, valid=valid, summary=said)
        answers = _Answers(history, rows.tolist())
        evidence = [*answers.back(None if self.fresh else Lives(history, self.nodes)), *answers.ambiguous()]
        indexes = len(answers.of_index)
        order = "never went back" if self.fresh else "went back nowhere that they must not"
        summary = f"{len(rows)} answers had {indexes} indexes, which {order}."
        return Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            summary=evidence[0].summary if evidence else summary,
            evidence=evidence[:EVIDENCE_MAX],
            details={"answers": len(rows), "indexes": indexes, "violations": len(evidence)},
        )


class _Answers:
    """Those with an index, by their positions in `History.operations`."""

    def __init__(self, history: History, rows: list[int]) -> None:
        operations = history.operations
        self.history = history
        self.rows = rows
        self.index = dict(zip(rows, history.version[operations.complete[rows]].tolist(), strict=True))
        self.of_index: dict[tuple[int, int], list[int]] = {}
        """By service and index."""
        for row in rows:
            self.of_index.setdefault((int(operations.key[row]), self.index[row]), []).append(row)

    def back(self, lives: Lives | None) -> Iterator[Evidence]:
        operations = self.history.operations
        sequences: dict[Any, list[int]] = {}
        for row in self.rows:
            event = int(operations.invoke[row])
            life = None if lives is None else lives.of(self.history.ops[event].node, event)
            if lives is None or life is not None:
                sequences.setdefault((int(operations.key[row]), life), []).append(row)
        for mine in sequences.values():
            indexes = [self.index[row] for row in mine]
            for before, after in went_back(operations.invoke[mine], operations.complete[mine], indexes):
                yield self._evidence("back", "The index went back", mine[before], mine[after])

    def ambiguous(self) -> Iterator[Evidence]:
        for rows in self.of_index.values():
            found = map(frozenset, self.history.values_at(self.history.operations.complete[rows]))
            first = next(found)
            other = next((row for row, names in zip(rows[1:], found, strict=True) if names != first), None)
            if other is not None:
                yield self._evidence("two answers", "One index has two answers", rows[0], other)

    def _evidence(self, kind: str, what: str, *rows: int) -> Evidence:
        key = self.history.keys[int(self.history.operations.key[rows[0]])]
        said = ", and then ".join(
            f"{describe.describe(self.history, row)} at index {self.index[row]}" for row in rows
        )
        return Evidence(
            kind=describe.slug(kind),
            summary=f"{what}{'' if key is None else f' on key {key}'}: {said}.",
            operations=describe.events(self.history, list(rows)),
            key=key,
            details={"kind": kind},
        )
