"""From a history and what happened around it to the outcome of a run.

Rules
-----
1. A checker that raises, or takes longer than it may, says `unknown`; it never takes the others down.
2. The outcome is the weightiest of what is known: a broken promise is broken whatever else happened; then an
   agent that crashed, a fault that was not injected, a system that did not come back; then doubt.
3. Nothing is `valid` while there is any problem but an interruption. Faults that go beyond what a system can
   survive excuse a system that does not serve, and no more: where a promise could not be judged, nothing is
   known of it.
"""

from __future__ import annotations

import threading
import time
import traceback
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from splitbrain.harness import report, store
from splitbrain.harness.history import History
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.store import Outcome, ProblemRecord, Results
from splitbrain.harness.test import Checker
from splitbrain.harness.verdict import Verdict

CHECK_TIMEOUT = 120.0
"""Seconds that one checker may take."""

_BY_PROBLEM: Mapping[str, Outcome] = {
    "violation": "invalid",
    "setup": "setup failed",
    "injection": "injection failed",
    "crash": "crashed",
    "recovery": "no liveness",
    "no-success": "unknown",
    "harness": "unknown",
    "store": "unknown",
    "crowded": "unknown",
    "interrupted": "valid",
}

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
"""The weightiest first."""


_EXCUSED = ("crash", "recovery", "no-success")
"""Problems that count for nothing where the faults go beyond what a system can be expected to survive."""


def judge(
    history: History,
    checkers: Iterable[Checker],
    problems: Sequence[Problem | ProblemRecord],
    safety_only: bool = False,
) -> Results:
    """Check the history and weigh the verdicts and problems against each other.

    `safety_only`: the faults went beyond what a system can be expected to come back from, so that only what
    must never happen counts, and trouble with the run itself.
    """
    verdicts = [check(checker, history, CHECK_TIMEOUT) for checker in checkers]
    outcome, summary = weigh(verdicts, problems, safety_only)
    counts = _counts(history)
    return Results(
        outcome=outcome,
        summary=summary,
        verdicts=verdicts,
        problems=[ProblemRecord(kind=one.kind, message=one.message, at=one.at) for one in problems],
        operations=sum(sum(count.values()) for count in counts.values()),
        counts=counts,
        seconds=(int(history.time[-1]) - int(history.time[0])) / 1e9 if len(history) else 0.0,
    )


def weigh(
    verdicts: Sequence[Verdict], problems: Sequence[Problem | ProblemRecord], safety_only: bool
) -> tuple[Outcome, str]:
    """Return the outcome of a run with these verdicts and problems, and its weightiest reason."""
    exempt = [one.details.get("recovery exempt from", 0.0) for one in verdicts if one.recovery_exempt]
    excused_from = 0.0 if safety_only else min(exempt, default=0.0)
    safety_only = safety_only or bool(exempt)
    # Problems first: of reasons that weigh the same, they are what the verdicts' doubt comes from.
    reasons: list[tuple[Outcome, str]] = [
        (_BY_PROBLEM[problem.kind], problem.message)
        for problem in problems
        if not (
            safety_only and problem.kind in _EXCUSED and (problem.at is None or problem.at >= excused_from)
        )
    ]
    reasons += [
        (outcome_of(verdict), f"{verdict.checker}: {verdict.summary}")
        for verdict in verdicts
        if not (safety_only and verdict.outcome == "liveness")
    ]
    if any(problem.kind == "crowded" for problem in problems):
        reasons = [reason for reason in reasons if reason[0] != "no liveness"]
    if not verdicts:
        reasons.append(("unknown", "nothing was checked"))
    elif safety_only:
        reasons.append(("valid", "No safety property was violated. Nothing else was checked."))
    outcome, summary = min(reasons, key=lambda reason: WEIGHT.index(reason[0]))
    if outcome in store.KEPT:
        untested = [str(one.details["untested"]) for one in verdicts if "untested" in one.details]
        summary = " ".join([summary, *(note for note in untested if note not in summary)])
    return outcome, summary


def conclude(
    directory: Path,
    history: History,
    checkers: Iterable[Checker],
    problems: Sequence[Problem | ProblemRecord],
    safety_only: bool = False,
) -> Results:
    """Judge, and write verdicts.json and the report.

    What cannot be written does not hide the verdict, but nothing is green without it.
    """
    return publish(directory, judge(history, checkers, problems, safety_only))


def publish(directory: Path, results: Results) -> Results:
    """Write verdicts.json and the report. Return the results, with a problem for what was not written."""
    try:
        store.write_results(directory, results)
        try:
            report.write(directory)
        except Exception as error:  # whatever it is, the verdict is known, and must be told
            _doubt(results, f"no report: {type(error).__name__}: {error}")
            store.write_results(directory, results)
    except store.StoreError as error:
        _doubt(results, str(error))
    return results


def unanswered(results: Results) -> bool:
    """Whether a run is in doubt for no other reason than that nobody was left to be asked."""
    return (
        results.outcome == "unknown"
        and all(problem.kind in _EXCUSED for problem in results.problems)
        and not any(one.valid == "unknown" and one.outcome == "test" for one in results.verdicts)
    )


def _doubt(results: Results, message: str) -> None:
    """Add trouble that came after the verdicts."""
    problem = ProblemRecord(kind="harness", message=message)
    results.problems.append(problem)
    outcome = weightiest([results.outcome, _BY_PROBLEM[problem.kind]])
    if outcome != results.outcome:
        results.outcome, results.summary = outcome, message


def weightiest(outcomes: Iterable[Outcome]) -> Outcome:
    """The one that decides; `unknown` of nothing."""
    return min(outcomes, key=WEIGHT.index, default="unknown")


def outcome_of(verdict: Verdict) -> Outcome:
    """What a verdict alone would make of the run."""
    if verdict.valid == "invalid" and verdict.outcome == "liveness":
        return "no liveness"
    return verdict.valid


def check(checker: Checker, history: History, timeout: float) -> Verdict:
    """The checker's verdict; `unknown` if it raises or takes longer than `timeout` seconds.

    What it has to compile first does not count.
    """
    from splitbrain.harness.kernels.cache import HEARD

    verdicts: list[Verdict] = []

    def work() -> None:
        try:
            verdicts.append(checker.check(history))
        except Exception as error:
            summary = f"the checker failed: {type(error).__name__}: {error}"
            verdicts.append(_unknown(checker, summary, traceback.format_exc()))

    # A thread can be left behind, and a daemon does not keep the process alive.
    thread = threading.Thread(target=work, name=f"checker {checker.name}", daemon=True)
    deadline = time.monotonic() + timeout - HEARD.seconds()
    thread.start()
    while thread.is_alive() and (left := deadline + HEARD.seconds() - time.monotonic()) > 0:
        thread.join(left)
    return verdicts[0] if verdicts else _unknown(checker, f"no verdict within {timeout:g} s", "")


def _unknown(checker: Checker, summary: str, trace: str) -> Verdict:
    details = {"traceback": trace} if trace else {}
    return Verdict(checker=checker.name, valid="unknown", outcome="test", summary=summary, details=details)


def _counts(history: History) -> dict[str, dict[str, int]]:
    """Per function, how clients' operations ended."""
    counts: dict[str, dict[str, int]] = {}
    for invocation, completion in history.pairs():
        if isinstance(invocation.process, str):
            continue
        count = counts.setdefault(invocation.f, {"ok": 0, "fail": 0, "info": 0, "open": 0})
        count["open" if completion is None else completion.type] += 1
    return counts
