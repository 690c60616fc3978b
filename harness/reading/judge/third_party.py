"""Judges the failure of a third-party service, which is another project's program, such as a database.

Rules
-----
1. Its crash, or its failure to start again, is a finding. The run can pass only if the service is back.
2. The outages and exits of its callers are then in doubt, unless they had failed before it did. So is work
   that is missing while it stays down. Any other wrong or lost data counts.

`harness.run.dependencies` gives these problems their codes, so the rules need nothing but verdicts.json.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.reading.judge import causes, doubts, restarts
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.signatures import THIRD_PARTY
from splitbrain.harness.verdict import FINDINGS, OUTAGE_PROVEN_AT, Excuse, Verdict

BACK, DOWN = "third-party-back", "third-party-down"
"""The codes of a third-party service's failure, by whether the service was ready at the end of the run."""

_EXCUSES = {
    BACK: Excuse("exemption", BACK, "It is another project's program, and it came back."),
    DOWN: Excuse(
        "doubt", THIRD_PARTY, "It is another project's program, so the run has no verdict on its callers."
    ),
}
_TITLES = {BACK: "crashed", DOWN: "stayed down"}


def list_failures(problems: Sequence[ProblemRecord]) -> list[ProblemRecord]:
    return [one for one in problems if one.code in _EXCUSES]


def excuse_failures(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]
) -> tuple[Sequence[Verdict], Sequence[ProblemRecord]]:
    """Return the verdicts and problems with the excuses of both rules, unless they have another one."""
    problems = [replace(one, excuse=one.excuse or _EXCUSES.get(one.code or "")) for one in problems]
    for failure in list_failures(problems):
        reason = f"This proves nothing, because the third-party service {failure.node} {_describe(failure)}."
        problems = [
            replace(one, excuse=Excuse("doubt", THIRD_PARTY, reason))
            if _may_cause_problem(failure, one)
            else one
            for one in problems
        ]
        verdicts = [
            causes.doubt(one, THIRD_PARTY, reason) if _may_cause_violation(failure, one) else one
            for one in verdicts
        ]
    return verdicts, problems


def report_findings(problems: Sequence[ProblemRecord]) -> list[Verdict]:
    """Return a verdict with the finding of each service's failure."""
    messages = {}
    for failure in sorted(list_failures(problems), key=lambda one: one.kind == "crash"):  # it has the cause
        service = re.sub(r"-\d+$", "", failure.node or "")
        messages[f"The third-party service {service} {_describe(failure)}"] = failure.message
    return [
        Verdict(
            checker=THIRD_PARTY,
            valid="valid",
            summary=f"{title}.",
            details={FINDINGS: {title: f"{title}: {text}"}},
        )
        for title, text in messages.items()
    ]


def _describe(failure: ProblemRecord) -> str:
    return _TITLES[failure.code or ""]


def _may_cause_problem(failure: ProblemRecord, problem: ProblemRecord) -> bool:
    """An earlier exit is the failure's too if all that it lacks for an excuse is the node's return.

    So is an orderly one under a restart policy just before it: a server drops its connections before it ends.
    """
    since = failure.at or 0.0
    is_late = (problem.at or 0.0) >= since
    are_explained = (
        one.at >= since
        or (one.is_covered and one.is_orderly and one.at >= since - doubts.EXIT_SECONDS)
        or restarts.judge_exit(replace(one, has_come_back=True))
        for one in problem.exits
    )
    is_exit = problem.kind == "crash" and (is_late or (bool(problem.exits) and all(are_explained)))
    return problem.excuse is None and (is_exit or problem.kind == "recovery")


def _may_cause_violation(failure: ProblemRecord, verdict: Verdict) -> bool:
    is_late = verdict.details.get(OUTAGE_PROVEN_AT, math.inf) >= (failure.at or 0.0)
    is_outage = (verdict.valid, verdict.outcome) == ("invalid", "liveness") and is_late
    is_unfinished = failure.code == DOWN and doubts.may_show_unfinished_work(verdict)
    return verdict.excuse is None and (is_outage or is_unfinished)
