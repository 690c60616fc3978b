"""Judges a *portability finding*: an image's failure that needs a state which neither ext4 nor XFS can have.

The recorded run reports it and keeps its outcome, unless its fault plan asks for POSIX's states.
"""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.faults.kinds.images import CRASH_IMAGES, POSIX
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.store import Results


def is_portability_required(plan: FaultPlan) -> bool:
    """Return whether a failure is red although only POSIX permits its state."""
    return plan.images is not None and POSIX in plan.images.words


def note_portability_finding(results: Results, title: str, issue: Path) -> Results:
    """Return the recorded run's results with a finding that does not count."""
    return amend_results(
        results,
        note=f"Portability finding: “{title}”, in a state that POSIX permits, but neither ext4 nor XFS "
        f"({issue}). It counts with --nemesis={CRASH_IMAGES.name}:{POSIX}.",
    )
