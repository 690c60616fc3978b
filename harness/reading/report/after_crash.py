"""Gives a crash or a broken invariant as the reason for what a run could not test, in place of advice.

The checkers see only the history. To them, a cluster with dead nodes looks like a run that was too short.
"""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.reading.judge.judgement import collect_sentences
from splitbrain.harness.store import FAILED, Results
from splitbrain.harness.verdict import TESTED, UNTESTED, UNTESTED_RECOVERY, Verdict

_RECOVERY_CHECKERS = ("service", "availability")


def explain_doubts_by_crashes(results: Results) -> Results:
    """Return the results as a report shows them. The outcome and the failures stay."""
    if results.outcome not in FAILED or (reason := _find_reason(results)) is None:
        return results
    doubted = [one for one in results.verdicts if _is_doubt_about_the_test(one)]
    of_recovery = [one for one in results.verdicts if one.checker in _RECOVERY_CHECKERS]
    misleading = {
        *collect_sentences(of_recovery, TESTED),
        *collect_sentences([*doubted, *of_recovery], UNTESTED),
        *collect_sentences(results.verdicts, UNTESTED_RECOVERY),
    }
    untested = [sentence for sentence in results.untested if sentence not in misleading]
    return replace(
        results,
        verdicts=[_reword_verdict(verdict, reason, misleading) for verdict in results.verdicts],
        tested=[sentence for sentence in results.tested if sentence not in misleading],
        untested=[f"The service of the whole cluster until the run's end: {reason}.", *untested],
    )


def _find_reason(results: Results) -> str | None:
    problems = [one for one in results.problems if one.excuse is None]
    if nodes := sorted({one.node for one in problems if one.kind == "crash" and one.node}):
        return f"{join_words(nodes)} had crashed"
    if any(one.kind == "violation" and one.code == "invariant" for one in problems):
        return "a broken invariant had stopped the run"
    return None


def _reword_verdict(verdict: Verdict, reason: str, misleading: set[str]) -> Verdict:
    details = {**verdict.details}
    for key in (TESTED, UNTESTED, UNTESTED_RECOVERY):
        sentences = collect_sentences([verdict], key)
        if not misleading.isdisjoint(sentences):
            details[key] = [sentence for sentence in sentences if sentence not in misleading]
    if _is_doubt_about_the_test(verdict):
        summary = f"This could not be judged: {reason}."
        return replace(verdict, summary=summary, evidence=[], doubts=[], details=details)
    return replace(verdict, details=details)


def _is_doubt_about_the_test(verdict: Verdict) -> bool:
    return verdict.valid == "unknown" and verdict.outcome != "safety" and verdict.excuse is None
