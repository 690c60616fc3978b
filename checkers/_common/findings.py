"""Selects a verdict's evidence, and builds the verdict of a checker that applies a few simple rules."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from splitbrain.checkers._common import describe
from splitbrain.harness.history import Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5


def select_examples(evidence: Sequence[Evidence], count: int) -> list[Evidence]:
    """Return the first `count` anomalies, and one of each further kind, so that no kind hides another."""
    selected = [*evidence[:count]]
    kinds = {one.kind for one in selected}
    for one in evidence[count:]:
        if one.kind not in kinds:
            kinds.add(one.kind)
            selected.append(one)
    return selected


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
        doubts: list[Evidence] = []
        if missing := [kind for kind in needed if not self._checked[kind]]:
            doubts.append(
                Evidence(kind="not-judged", summary=f"No operation tested for {', '.join(missing)}.")
            )
        if self._evidence:
            valid, summary = "invalid", self._evidence[0].summary
        elif doubts:
            valid, summary = "unknown", doubts[0].summary
        details = {"checked": dict(self._checked), "violations": len(self._evidence)}
        return Verdict(
            checker=checker,
            valid=valid,
            summary=summary,
            evidence=select_examples(self._evidence, EVIDENCE_MAX),
            doubts=doubts,
            details=details,
        )
