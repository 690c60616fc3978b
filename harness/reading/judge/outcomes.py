"""The order of the outcomes, and the outcome that one verdict or problem gives."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.store import Outcome, ProblemRecord
from splitbrain.harness.verdict import Verdict

WEIGHT: Sequence[Outcome] = (
    "invalid",
    "setup failed",
    "crashed",
    "injection failed",
    "no liveness",
    "unknown",
    "allowed",
    "valid",
)
"""The outcomes, the most severe first."""

_BY_PROBLEM: Mapping[str, Outcome] = {
    "violation": "invalid",
    "setup": "setup failed",
    "injection": "injection failed",
    "crash": "crashed",
    "recovery": "no liveness",
    "interrupted": "valid",
}


def pick_most_severe_outcome(outcomes: Iterable[Outcome]) -> Outcome:
    """Return the most severe outcome, or `unknown` if there is none."""
    return min(outcomes, key=WEIGHT.index, default="unknown")


def verdict_to_outcome(verdict: Verdict) -> Outcome:
    """Return the outcome that a run with only this verdict would have."""
    if verdict.valid == "invalid" and verdict.outcome == "liveness":
        return "no liveness"
    return verdict.valid


def problem_to_outcome(problem: ProblemRecord) -> Outcome:
    """Return the outcome that a run with only this problem would have, if nothing excused it."""
    return "unknown" if problem.code == CUT_OFF else _BY_PROBLEM.get(problem.kind, "unknown")
