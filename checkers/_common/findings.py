"""Builds the verdict of a checker that applies a few rules to single operations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from splitbrain.checkers._common import describe
from splitbrain.harness.history import Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5


class RuleResults:
    """The violations that a checker has found, and how often it has applied each rule."""

    def __init__(self) -> None:
        self._checked = Counter[str]()
        self._evidence: list[Evidence] = []

    def require(self, holds: bool, kind: str, violation: str, *events: Op) -> None:
        """Count one use of the rule `kind`. Unless it `holds`, record that the last event's node did
        `violation`."""
        self._checked[kind] += 1
        if not holds:
            last = events[-1]
            summary = f"At {last.time / 1e9:.3f} s, {last.node} {violation}."
            operations = sorted({event.index for event in events})
            self._evidence.append(
                Evidence(kind=describe.slugify(kind), summary=summary, operations=operations, key=last.key)
            )

    def build_verdict(self, checker: str, needed: Iterable[str]) -> Verdict:
        """Return the verdict. It is unknown if a rule in `needed` was never applied."""
        valid: Validity = "valid"
        summary = f"All {self._checked.total()} observations are as promised."
        if self._evidence:
            valid, summary = "invalid", self._evidence[0].summary
        elif missing := [kind for kind in needed if not self._checked[kind]]:
            valid, summary = "unknown", f"No operation tested for {', '.join(missing)}."
        details = {"checked": dict(self._checked), "violations": len(self._evidence)}
        return Verdict(
            checker=checker,
            valid=valid,
            summary=summary,
            evidence=self._evidence[:EVIDENCE_MAX],
            details=details,
        )
