"""Reads the evidence of an outage in mid-run: a recovery that failed, or a broken promise of availability."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from splitbrain.harness.store import Results


class OutageEvidence(msgspec.Struct, frozen=True):
    """The `Evidence.details` of such an outage. Times are in seconds since the run began."""

    at: float
    """The start of its period."""
    since: float
    until: float
    nodes: list[str] = []
    """The nodes whose requests failed."""
    away: list[str] = []
    """The nodes without which the system had to serve."""
    within: float | None = None
    """How soon it had to."""
    deadline: float | None = None
    """How long the recovery was allowed to take."""
    promise: str = ""
    """The bound on errors or on the time to a response that was broken."""


def find_outage_evidence(results: Results) -> OutageEvidence | None:
    """Return the outage that gave a run its outcome, or None if that was its last recovery."""
    failed = [
        verdict
        for verdict in results.verdicts
        if verdict.valid == "invalid" and verdict.outcome == "liveness" and not verdict.excuse
    ]
    if any(problem.kind == "recovery" and not problem.excuse for problem in results.problems):
        return None
    deciding = [verdict for verdict in failed if verdict.summary in results.summary] or failed
    if deciding and deciding[0].evidence:
        with suppress(msgspec.ValidationError):
            return msgspec.convert(deciding[0].evidence[0].details, OutageEvidence)
    return None
