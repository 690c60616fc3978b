"""Checks that generated identifiers are unique.

Verifies
    for each key, that no two `generate` operations returned the same identifier. With `increasing`, no
    identifier is less than one that was returned before it was requested.

Does not verify
    that identifiers are dense or random. The verdict is unknown if fewer than two were generated.

Crashed operations
    A crashed `generate` is ignored, and so is one that returned null.

Algorithm and source
    Counting, as in Jepsen's `checker/unique-ids`. For the order, each identifier is compared with the
    greatest one returned before its request.

Complexity
    O(n), or O(n log n) with `increasing`, for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.monotonic import find_monotonicity_violations
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class UniqueIds:
    """Checks that identifiers are unique. With `increasing`, they must also increase, as numbers or
    strings."""

    increasing: bool = False

    @property
    def name(self) -> str:
        return "unique-ids"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        asked = np.array([f == "generate" for f in history.fs], np.bool_)[operations.f]
        rows = np.flatnonzero(asked & (operations.outcome == OK))
        ids = history.results(operations.take(rows))
        rows = rows[[given is not None for given in ids]] if None in ids else rows
        ids = [given for given in ids if given is not None]
        holders: dict[tuple[int, Any], list[int]] = {}
        for row, key, given in zip(rows.tolist(), operations.key[rows].tolist(), ids, strict=True):
            holders.setdefault((key, make_hashable(given)), []).append(row)
        twice = [given for given in holders.values() if len(given) > 1]
        evidence = [_build_evidence(history, "duplicate", given) for given in twice[:EVIDENCE_MAX]]
        if evidence:
            completions = (sorted(operations.complete[given].tolist()) for given in twice)
            evidence[0].details["affected"] = sorted(event for events in completions for event in events[1:])
        back: list[tuple[int, int]] = []
        if self.increasing:
            for key in np.unique(operations.key[rows]):
                mine = rows[operations.key[rows] == key]
                given = history.results(operations.take(mine))
                pairs = find_monotonicity_violations(
                    operations.invoke[mine], operations.complete[mine], given
                )
                back += [(int(mine[one]), int(mine[other])) for one, other in pairs]
            evidence += [_build_evidence(history, "decreasing", pair) for pair in back[:EVIDENCE_MAX]]
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif len(ids) < 2:
            validities.append("unknown")
            handed = "1 identifier was" if len(ids) == 1 else "0 identifiers were"
            summary = f"There is nothing to judge: {handed} handed out."
        else:
            summary = f"All {len(ids)} identifiers are different" + (
                ", and increase." if self.increasing else "."
            )
        return Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=evidence,
            details={
                "attempted": int(asked.sum()),
                "handed out": len(ids),
                "different": len(holders),
                "duplicates": len(twice),
                "decreasing": len(back),
            },
        )


def _build_evidence(history: History, kind: str, rows: list[int] | tuple[int, int]) -> Evidence:
    text = [describe.describe_operation(history, row) for row in rows]
    key = history.keys[int(history.operations.key[rows[0]])]
    where = "" if key is None else f" on key {key}"
    joined = ", and ".join(text[:3]) if kind == "duplicate" else f"{text[1]}, after {text[0]}"
    return Evidence(
        kind=describe.slugify(kind),
        summary=f"{kind.capitalize()}{where}: {joined}.",
        operations=describe.list_event_indices(history, list(rows)),
        key=key,
        details={"kind": kind, "operations": text},
    )
