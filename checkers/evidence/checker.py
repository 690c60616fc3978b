"""Checks that a run has the evidence that its workload requires for a pass.

Verifies
    each `Requirement`. Missing evidence makes the verdict `unknown`. An operation that has stopped working
    makes it a failure of liveness. The details list what was tested, and what was not.

Does not verify
    any promise of safety, or that the faults took effect (`checkers.faults`).

Complexity
    O(n log n) for n operations. Most requirements stop reading once they are met.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers.deadlines import allow_for_backoff
from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.harness.history import History
from splitbrain.harness.verdict import (
    CONTROL_SECONDS,
    EXCUSED_BY,
    MISSED_DEADLINE,
    TESTED,
    UNTESTED,
    UNTESTED_RECOVERY,
    Evidence,
    Verdict,
)


@dataclass(frozen=True, slots=True)
class EvidenceForPass:
    """Checks that a violation could have been seen."""

    requirements: Sequence[Requirement]
    recovery_seconds: float
    is_required: bool = True
    """False for a replay, which cannot collect evidence. What is missing is then only reported."""
    safety_only: bool = False
    """Whether the faults may rightly have stopped the system, and with it the evidence."""
    time_limit_min: float = 0.0
    is_advisory: bool = False
    """True for a stored run that could not collect evidence. Every finding is then only reported."""
    recovery_origin: str = ""
    """Where `recovery_seconds` comes from, such as "the default of `recovery`"."""
    lag_advice: str = ""
    """A sentence that tells how to decide a run in which a node stays behind."""
    recovery_limit_seconds: float = 0.0
    """If `recovery_seconds` is only a default, the time within which a later recovery still counts."""

    @property
    def name(self) -> str:
        return "evidence"

    def check(self, history: History) -> Verdict:
        run = ObservedRun(
            history,
            self.recovery_seconds,
            self.time_limit_min,
            self.recovery_origin,
            self.recovery_limit_seconds and allow_for_backoff(history, self.recovery_limit_seconds),
        )
        findings = [finding for requirement in self.requirements for finding in requirement.check(run)]
        if self.is_advisory:
            findings = [
                one if one.status == "tested" else replace(one, status="untested") for one in findings
            ]
        tested = [finding.sentence for finding in findings if finding.status == "tested"]
        untested = [finding.sentence for finding in findings if finding.status in ("untested", "missing")]
        details: dict[str, Any] = {TESTED: tested} | ({UNTESTED: untested} if untested else {})
        if unproven := [one.sentence for one in findings if one.needs_recovery and one.sentence in untested]:
            details[UNTESTED_RECOVERY] = unproven
        if seconds := max((finding.control_seconds for finding in findings), default=0):
            details[CONTROL_SECONDS] = seconds
        unrecovered = [finding for finding in findings if finding.status == "unrecovered"]
        if unrecovered and history.time[-1] < (run.heal_ns or 0) + run.recovery_limit_seconds * 1e9:
            details[EXCUSED_BY] = ["interrupted"]
        missing = [finding for finding in findings if finding.status == "missing" and self.is_required]
        # The lack that no fault excuses comes first, so that a run that need not recover still reports it.
        missing.sort(key=lambda finding: finding.needs_recovery)
        is_inexcusable = bool(missing) and not missing[0].needs_recovery
        lacks = missing if is_inexcusable and self.safety_only else unrecovered or missing
        if not lacks:
            summary = " ".join(tested or untested) or "The workload requires no evidence."
            return Verdict(checker=self.name, valid="valid", summary=summary, details=details)
        is_lag = bool(self.lag_advice) and lacks[0].kind == "node-behind"
        return Verdict(
            checker=self.name,
            valid="invalid" if lacks[0].status == "unrecovered" else "unknown",
            outcome="liveness" if lacks[0].needs_recovery else "safety" if self.safety_only else "test",
            summary=lacks[0].sentence + f" {self.lag_advice}." * is_lag,
            evidence=[_build_evidence(finding, history) for finding in lacks],
            doubts=[_build_evidence(finding, history) for finding in missing if not finding.needs_recovery],
            details=details,
        )


def _build_evidence(finding: Finding, history: History) -> Evidence:
    evidence = Evidence(kind=describe.slugify(finding.kind), summary=finding.sentence)
    if (op := finding.example) is not None:
        operations = history.operations
        evidence.operations = [*operations.invoke[operations.complete == op.index].tolist(), op.index]
        evidence.details = {"node": op.node}
    if finding.unseen:
        evidence.details["unseen"] = [*finding.unseen]
    if finding.outage:
        evidence.details[MISSED_DEADLINE] = [*finding.outage]
    return evidence
