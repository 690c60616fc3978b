"""Doubts the failures that the harness's disk may have caused by refusing a call.

Many programs try a call and do without it, so a refusal alone is only a note.

Rules
-----
1. A node has *coped* with a call if it served a request that began a moment after the call's first refusal.
   That call explains none of its later exits, even if it is refused again just before.
2. Otherwise the node's exit or failing log line is in doubt, unless it came before the refusal.
3. An outage is in doubt after such an exit, or if a kind of operation never succeeded on the node again.
4. Wrong data stays red. The program was told that its call had failed.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.history import NEMESIS, History
from splitbrain.harness.reading.judge.causes import doubt
from splitbrain.harness.reading.judge.doubts import may_show_unfinished_work
from splitbrain.harness.reading.judge.outcomes import verdict_to_outcome
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Excuse, Verdict

REFUSED_CALL = "refused-call"
"""The name of the doubt, and the code of the problem that has a node, a call as its detail, and a time."""

_GIVING_UP_SECONDS = 1.0
"""How long a process that gives up may still serve."""


class _Aftermath:
    """What a node's clients saw after a call's first refusal. A back end is judged by all clients."""

    def __init__(self, history: History, refusal: ProblemRecord) -> None:
        self._node = refusal.node
        self._refused_at = -math.inf if refusal.at is None else refusal.at
        since = 0.0 if self._refused_at < 0 else self._refused_at + _GIVING_UP_SECONDS
        calls = [(invoke, done) for invoke, done in history.pairs() if invoke.process != NEMESIS]
        calls = [call for call in calls if call[0].node == self._node] or calls
        successes = [invoke for invoke, done in calls if done is not None and done.type == "ok"]
        served = [invoke for invoke in successes if invoke.time / 1e9 >= since]
        self._coped_at = min((invoke.time / 1e9 for invoke in served), default=math.inf)
        # An operation that is first tried after the last success, such as a final read, shows nothing.
        last_ns = max((invoke.time for invoke in served), default=0)
        tried = {invoke.f for invoke, _ in calls if since * 1e9 <= invoke.time <= last_ns}
        self.has_stopped_serving = not served or bool(tried - {invoke.f for invoke in served})

    def explains_exit(self, problem: ProblemRecord) -> bool:
        is_exit = problem.kind in ("crash", "violation") and problem.node == self._node
        return is_exit and self._refused_at <= (problem.at or 0.0) <= self._coped_at


def doubt_failures(
    history: History, verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]
) -> tuple[Sequence[Verdict], Sequence[ProblemRecord]]:
    """Return the verdicts and problems with their doubts. A refusal that raises one is no longer a note."""
    for refusal in [problem for problem in problems if problem.code == REFUSED_CALL]:
        verdicts, problems = _apply_refusal(refusal, _Aftermath(history, refusal), verdicts, problems)
    return verdicts, problems


def get_doubt(problem: ProblemRecord) -> Excuse | None:
    """Return the doubt that `doubt_failures` has given to a problem, if any."""
    return problem.excuse if problem.excuse is not None and problem.excuse.rule == REFUSED_CALL else None


def _apply_refusal(
    refusal: ProblemRecord, after: _Aftermath, verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]
) -> tuple[Sequence[Verdict], Sequence[ProblemRecord]]:
    has_exited = any(map(after.explains_exit, problems))
    is_down = has_exited or after.has_stopped_serving
    cause = f"harness's disk refused {refusal.detail} on {refusal.node}"
    excuse = Excuse("doubt", REFUSED_CALL, f"This proves nothing, because the {cause}.")

    def explains_problem(problem: ProblemRecord) -> bool:
        return after.explains_exit(problem) or (is_down and problem.kind == "recovery")

    def explains_verdict(verdict: Verdict) -> bool:
        is_outage = verdict_to_outcome(verdict) == "no liveness"
        return (is_down and is_outage) or (has_exited and may_show_unfinished_work(verdict))

    has_never_served = is_down and any(problem.kind == "setup" for problem in problems)
    if not (has_never_served or any(map(explains_problem, problems)) or any(map(explains_verdict, verdicts))):
        return verdicts, problems
    message = (
        f"The {cause}, which may be why the system failed. Turn off its use of that call, "
        "or run without power cuts, disk faults and crash images."
    )
    others = [
        replace(problem, excuse=excuse) if explains_problem(problem) else problem
        for problem in problems
        if problem is not refusal
    ]
    verdicts = [
        doubt(verdict, REFUSED_CALL, excuse.reason) if explains_verdict(verdict) else verdict
        for verdict in verdicts
    ]
    return verdicts, [replace(refusal, kind="doubt", message=message), *others]
