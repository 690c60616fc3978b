"""Decides which exits a restart policy excuses, and gives ignored log errors their reason.

Many programs exit when their database is gone, and leave the rest to a restart policy.

An existing container or a pod counts as depending on all other nodes. `verdicts.json` lists the excused exits
under `tolerated`.

Rules
-----
1. The policy must cover the exit, the exit must be orderly, and the node must come back.
2. A dependency must have been disturbed before the exit (`harness.run.disturbances`). That explains exits
   until the time for recovery is over, or until the process has served for `STABLE_SECONDS`.
3. Each exit is judged alone, so a later crash does not turn an excused exit into a failure.
4. If a node exited repeatedly after the disturbance, it must then outlast `MARGIN` times the writes between
   its last two exits. Otherwise the run may have ended between two exits, and that is a doubt.
5. A service that a fault restarts while a dependency is away or still starting may exit without such a
   policy, but not by a fatal signal. That is a finding, if it comes back when it is started again
   (`harness.run.early_starts`).
6. Exits with status 0 need no disturbance, as those of a worker that takes 200 jobs. But after a fault they
   must not be `MARGIN` times as frequent as without faults, both in seconds and in writes. If that is not
   known, they are a doubt (`harness.run.planned_exits`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.run import ProblemRecord
from splitbrain.harness.verdict import FINDINGS, Excuse, Verdict

STABLE_SECONDS = 5.0
"""A process that has run for so long has come back."""
MARGIN = 2
"""By what factor the time without exits must exceed the time with them."""
MAY_GO_ON = "exits-may-go-on"
"""The name of the doubts of rules 4 and 6."""
EARLY_START = "early-start"
"""The name of the exemption of rule 5."""
IGNORED = "ignored"
"""The code of a logged error that matches a pattern of `ignore`. The problem's detail is the pattern."""

_ROUTINE = Excuse("exemption", "restart-policy", "It exits with status 0 no more often than without faults.")
_UNCOMPARED = Excuse(
    "doubt",
    MAY_GO_ON,
    "It may exit as often without faults. Start the first fault after it has exited twice.",
)


def is_explained(exit_: ExitRecord) -> bool:
    """Return whether the disturbance of a dependency could have caused the exit."""
    is_in_time = exit_.recovery_seconds is None or exit_.calm_seconds <= exit_.recovery_seconds
    return bool(exit_.disturbance) and is_in_time and exit_.served_seconds < STABLE_SECONDS


def is_too_frequent(exit_: ExitRecord) -> bool:
    """Return whether a fault has made the node's exits with status 0 more frequent."""
    own, usual = exit_.period, exit_.usual_period
    if own is None or usual is None:
        return False
    has_fewer_writes = own.writes is None or usual.writes is None or MARGIN * own.writes <= usual.writes
    return has_fewer_writes and MARGIN * own.seconds < usual.seconds


def lacks_comparison(exit_: ExitRecord) -> bool:
    """Return whether only a longer time without faults can tell if the exit is routine."""
    return bool(exit_.usual_period and exit_.usual_period.is_minimum) and not is_too_frequent(exit_)


def is_routine(exit_: ExitRecord) -> bool:
    """Return whether the node is known to exit as often without faults."""
    return exit_.usual_period is not None and not (exit_.usual_period.is_minimum or is_too_frequent(exit_))


def judge_exit(exit_: ExitRecord) -> Excuse | None:
    """Return why the exit does not make its run red, or None if it is a crash."""
    is_tolerable = exit_.is_covered and exit_.is_orderly and is_explained(exit_)
    may_go_on = exit_.writes_after is not None and exit_.writes_after < MARGIN * exit_.writes_before
    too_soon = (
        f"It exited repeatedly {exit_.disturbance}, and the run ended too soon to show that this stops: "
        f"{exit_.writes_before} writes lay between its last two exits, and {exit_.writes_after} "
        "followed. Let the operations go on for longer after the last fault."
    )
    restarted = f"It exited {exit_.disturbance}, and was restarted."
    early = f"It was started while {exit_.started_without} was not ready, and again afterwards."
    rules = (
        (is_routine(exit_), _ROUTINE),
        (is_tolerable and may_go_on, Excuse("doubt", MAY_GO_ON, too_soon)),
        (is_tolerable, Excuse("exemption", "restart-policy", restarted)),
        (bool(exit_.started_without), Excuse("exemption", EARLY_START, early)),
        (lacks_comparison(exit_), _UNCOMPARED),
    )
    return next((excuse for applies, excuse in rules if applies and exit_.has_come_back), None)


def excuse_problem(problem: ProblemRecord) -> Excuse | None:
    """Return the excuse that a restart policy or a pattern of `ignore` gives to the problem, if any."""
    if problem.kind == "logged" and problem.code == IGNORED:
        return Excuse("exemption", "ignored-log", f"It matches the pattern “{problem.detail}” of `ignore`.")
    excuses = [excuse for one in problem.exits if (excuse := judge_exit(one))]
    if not excuses or len(excuses) < len(problem.exits):
        return None
    return next((one for one in excuses if one.kind == "doubt"), excuses[0])


def report_early_starts(
    tolerated: Sequence[ProblemRecord], others: Sequence[ProblemRecord] = ()
) -> list[Verdict]:
    """Return the verdict with the findings of rule 5, if there are any.

    An error with which the node has also crashed beside a ready dependency is no such finding.
    """
    findings = {}
    crashes = {(one.node, one.error and one.error.name) for one in others if one.kind == "crash"}
    for problem in tolerated:
        has_other_cause = (problem.node, problem.error and problem.error.name) in crashes
        if problem.excuse is not None and problem.excuse.rule == EARLY_START and not has_other_cause:
            service, first = re.sub(r"-\d+$", "", problem.node or ""), problem.exits[0]
            title = f"{service} exits if it starts without {first.started_without}"
            cause = f": {problem.error.title}" if problem.error and problem.error.line else ""
            findings[title] = f"{title} ({problem.status}{cause})."
            if not first.is_covered:
                findings[title] += (
                    " No restart policy covers that, so splitbrain started it again after the heal."
                )
    summary = f"Findings, which do not fail the run: {'; '.join(findings)}."
    verdict = Verdict(checker="starts", valid="valid", summary=summary, details={FINDINGS: findings})
    return [verdict] if findings else []
