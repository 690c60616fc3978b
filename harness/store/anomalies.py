"""Pairs the evidence of a run with the titles and ranks of its failures, for the report."""

from __future__ import annotations

import re
from typing import NamedTuple

from splitbrain.harness.store import FAILED, ProblemRecord, Results
from splitbrain.harness.store.failures import build_failure, get_evidence_kind
from splitbrain.harness.verdict import Evidence, Verdict

_STALE_UPDATE = re.compile(
    r"Stale read(?=(?: on key (?:(?!: process ).)*)?: process \S+(?: on \S+)? replaced )"
)


class ClassifiedAnomaly(NamedTuple):
    """One piece of a verdict's evidence, with its headline."""

    verdict: Verdict
    evidence: Evidence | None
    """None if the verdict has no evidence."""
    kind: str
    headline: str
    rank: int


def list_deciding_verdicts(results: Results) -> list[Verdict]:
    """Return the verdicts whose anomalies decided the run's outcome."""
    validity = "allowed" if results.outcome == "allowed" else "invalid"
    return [
        verdict
        for verdict in results.verdicts
        if verdict.valid == validity
        and (results.outcome != "invalid" or verdict.outcome == "safety")
        and (verdict.excuse is None or results.outcome not in FAILED)
    ]


def list_deciding_problems(results: Results) -> list[ProblemRecord]:
    """Return the run's problems, without the excused ones if it has failed for another reason."""
    return [one for one in results.problems if one.excuse is None or results.outcome not in FAILED]


def rank_anomalies(results: Results) -> list[ClassifiedAnomaly]:
    """Return the anomalies that decided the run's outcome, the most serious first."""
    anomalies = (one for verdict in list_deciding_verdicts(results) for one in classify_anomalies(verdict))
    return sorted(anomalies, key=lambda one: one.rank)


def classify_anomalies(verdict: Verdict) -> list[ClassifiedAnomaly]:
    """Return the verdict's anomalies, the most serious first."""
    named = [_classify_anomaly(verdict, one) for one in verdict.evidence] or [
        _classify_anomaly(verdict, None)
    ]
    return sorted(named, key=lambda one: one.rank)


def _classify_anomaly(verdict: Verdict, evidence: Evidence | None) -> ClassifiedAnomaly:
    failure = build_failure(verdict, evidence)
    return ClassifiedAnomaly(verdict, evidence, get_evidence_kind(evidence), failure.title, failure.rank)


def relabel_stale_compare_and_set(summary: str) -> str:
    """Correct a checker's summary that reports a compare-and-set as a stale read.

    The label becomes "Stale compare-and-set". Other summaries are returned unchanged.
    """
    return _STALE_UPDATE.sub("Stale compare-and-set", summary)
