"""Decides what a built-in night has shown about each claim of the architecture."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from splitbrain.harness.reading.index.claims import CLAIMS, SCALE_CLAIM, Claim, is_claim_test
from splitbrain.harness.reading.report.formatting import Tone
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord, NightRecord

Status = Literal["held", "test failed", "no verdict", "not tested"]
"""Claims share runs, and a run checks more than its claims, so a failed test need not disprove each."""


@dataclass(frozen=True, slots=True)
class ClaimResult:
    """One row of a night's table of claims."""

    sentence: str
    status: Status
    note: str
    """How the claim was tested, or why it was not."""
    run: str | None = None
    """The directory of the run that decides the status."""
    is_testable: bool = True

    @property
    def tone(self) -> Tone:
        return "good" if self.status == "held" else "bad" if self.status == "test failed" else "doubt"


def list_claim_entries(night: NightRecord | None) -> list[EntryRecord]:
    """Return the entries that test the claims, or [] if the night does not have the built-in plan."""
    if night is None or night.hunt is not None or night.plan.path is not None:
        return []
    return [*filter(is_claim_test, night.entries)]


def list_claim_results(night: NightRecord | None) -> list[ClaimResult]:
    """Return a result for every claim, or [] if the night has planned to test none."""
    if not (entries := list_claim_entries(night)):
        return []
    scale = ClaimResult(SCALE_CLAIM, "not tested", "only a benchmark measures it", is_testable=False)
    return [*(_judge_claim(claim, entries) for claim in CLAIMS), scale]


def _judge_claim(claim: Claim, entries: Sequence[EntryRecord]) -> ClaimResult:
    # A pass in the simulated order does not stand in for the claim's own run.
    own = [one for one in filter(claim.test.is_run_by, entries) if not one.stride or one.failures]
    if not own:
        return ClaimResult(claim.sentence, "not tested", "the night's options exclude its run")
    runs = [(run, entry.world) for entry in own for run in entry.runs if run.outcome is not None]
    if not runs:
        return ClaimResult(claim.sentence, "not tested", own[0].reason or "its run has not finished")
    worst, world = min(runs, key=lambda pair: (pair[0].outcome not in FAILED, pair[0].outcome == "valid"))
    note = claim.test.description
    if get_built_in_traits(world).is_simulated:
        note += "; simulated"
    if worst.outcome in FAILED:
        return ClaimResult(claim.sentence, "test failed", note, worst.folder)
    return ClaimResult(
        claim.sentence, "held" if worst.outcome == "valid" else "no verdict", note, worst.folder
    )


def count_unverified_claims(results: Sequence[ClaimResult]) -> int:
    """Return how many claims have no result, although a night can test them."""
    return sum(result.is_testable and result.tone == "doubt" for result in results)


def format_claim_counts(results: Sequence[ClaimResult]) -> str:
    """Return a heading such as "14 claims of proconsul's architecture: 13 held, 1 not tested"."""
    statuses: list[str] = [result.status for result in results]
    phrases = {
        "held": "held",
        "test failed": "failed",
        "no verdict": "without a verdict",
        "not tested": "not tested",
    }
    counts = [
        f"{statuses.count(status)} {phrase}" for status, phrase in phrases.items() if status in statuses
    ]
    return f"{len(results)} claims of proconsul's architecture: {', '.join(counts)}"
