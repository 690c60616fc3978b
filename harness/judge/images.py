"""Judges the run that continues a crash image, which has no load after its crash.

Rules
-----
1. The crash may have come before the first success of a rare operation, so `stats` does not count, provided
   that the run has read data from before the crash.
2. An exit ends the run before its final reads, without which a checker can take a lag for a loss. Only the
   exit counts then.
3. On some images, only an exit shows a bug. Any other failure there is in doubt.
4. A failure that needs a state which neither ext4 nor XFS can have is a *portability finding*. The recorded
   run reports it and keeps its outcome, unless its plan asks for POSIX's states.
"""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.faults.kinds.images import CRASH_IMAGES, POSIX
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.history import History
from splitbrain.harness.judge.causes import doubt
from splitbrain.harness.judge.judgement import amend_results, decide
from splitbrain.harness.judge.responses import doubt_responses
from splitbrain.harness.store import FAILED, KEPT, ProblemRecord, Results
from splitbrain.harness.verdict import Excuse

UNJUDGED = "reads-unjudged"
"""The code of the problem of a run that failed in a way which proves nothing."""

_EARLY_CRASH = Excuse("exemption", "early-crash", "The crash came before each operation had succeeded.")


def judge_image(
    history: History, results: Results, *, has_read: bool, has_writes: bool, unjudged: str
) -> Results:
    """Return the results of an image, given those of its run. `unjudged` says why rule 3 applies."""
    if has_unreliable_reads(results, unjudged):
        return _doubt_reads(results, unjudged)
    if has_read and results.outcome == "unknown":
        verdicts = [
            replace(one, excuse=_EARLY_CRASH) if (one.checker, one.valid) == ("stats", "unknown") else one
            for one in results.verdicts
        ]
        results = replace(results, **decide(verdicts, results.problems, safety_only=False)._asdict())
        # Only a pass has been compared with its doubted responses.
        if results.outcome in KEPT and (doubted := doubt_responses(history, passes=lambda _: False)):
            results = amend_results(results, problems=[doubted])
    # These notes replace the checkers' advice, which is for runs that have a load after their faults.
    untested = []
    if results.outcome in KEPT:
        if unjudged or not has_read:
            why = unjudged or "the workload read nothing that it had written before"
            untested.append(f"The data after the crash, because {why}.")
        if not (has_writes or unjudged):
            untested.append("A write after the recovery.")
    return replace(results, untested=untested)


def is_portability_required(plan: FaultPlan) -> bool:
    """Return whether a failure is red although only POSIX permits its state."""
    return plan.images is not None and POSIX in plan.images.words


def note_portability_finding(results: Results, title: str, issue: Path) -> Results:
    """Return the recorded run's results with a failure that rule 4 does not count."""
    return amend_results(
        results,
        note=f"Portability finding: “{title}”, in a state that POSIX permits, but neither ext4 nor XFS "
        f"({issue}). It counts with --nemesis={CRASH_IMAGES.name}:{POSIX}.",
    )


def has_unreliable_reads(results: Results, unjudged: str) -> bool:
    """Return whether rule 2 or 3 applies to the results of an image's run."""
    return any(one.kind == "crash" for one in results.problems) or bool(
        unjudged and results.outcome in FAILED
    )


def _doubt_reads(results: Results, unjudged: str) -> Results:
    crashes = [problem for problem in results.problems if problem.kind == "crash"]
    reason = f"This proves nothing, because {'a node had crashed' if crashes else unjudged}."
    verdicts = [doubt(one, UNJUDGED, reason) for one in results.verdicts if one.valid == "invalid"]
    message = f"“{results.summary}” proves nothing, because {unjudged}"
    problems = crashes or [ProblemRecord(kind="harness", message=message, code=UNJUDGED)]
    return replace(results, **decide(verdicts, problems, safety_only=False)._asdict(), tested=[], untested=[])
