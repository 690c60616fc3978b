"""Turns a run's verdicts and problems into its `Results`. No other code chooses or changes an outcome.

Rules
-----
1. Each failure is either counted or stored with an `Excuse`.
2. The outcome is the most severe of what counts (`outcomes.WEIGHT`). A doubt counts as `unknown`.
3. Whatever is learned after the judgement goes through `amend_results`, which never improves an outcome.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from splitbrain.harness.history import FAIL, INFO, OK, OPEN, History
from splitbrain.harness.history.cells import Column, Pool
from splitbrain.harness.reading.judge import cutoff, doubts, refusals, restarts, resumed, third_party
from splitbrain.harness.reading.judge.outages import (
    OUTAGES,
    SURVIVES,
    ExemptOutages,
    note_unsurvivable_faults,
)
from splitbrain.harness.reading.judge.outcomes import WEIGHT, problem_to_outcome, verdict_to_outcome
from splitbrain.harness.store import KEPT, Outcome, ProblemRecord, Results
from splitbrain.harness.store.anomalies import classify_anomalies
from splitbrain.harness.store.signatures import THIRD_PARTY
from splitbrain.harness.verdict import TESTED, UNTESTED, UNTESTED_RECOVERY, Verdict

_TOLERATING_RULES = ("restart-policy", "ignored-log", restarts.EARLY_START)
"""The exemptions for what a healthy system does too. Such a problem leaves a run `valid`."""


class Decision(NamedTuple):
    """An outcome, its most severe reason, and the verdicts and problems with their excuses."""

    outcome: Outcome
    summary: str
    verdicts: list[Verdict]
    problems: list[ProblemRecord]


def judge_run(
    history: History,
    verdicts: Sequence[Verdict],
    problems: Sequence[ProblemRecord],
    *,
    safety_only: bool = False,
    was_saturated: bool = False,
) -> Results:
    """Return the results of a run.

    `safety_only` says that its faults were so severe that the system need not recover. `was_saturated` says
    that it competed for the processors; if that matters, the results keep it as a problem.
    """
    problems = [replace(one, excuse=restarts.excuse_problem(one)) for one in problems]
    tolerated = [one for one in problems if _is_tolerated(one)]
    problems = [one for one in problems if not _is_tolerated(one)]
    verdicts = [cutoff.doubt_if_cut_off(verdict, problems, history) for verdict in verdicts]
    verdicts, problems = refusals.doubt_failures(history, verdicts, problems)
    if crash := resumed.find_image_crash(history):
        verdicts, problems = resumed.apply_image_rules(history, crash, resumed.RunFacts(verdicts, problems))
    findings = [one.error for one in problems if one.kind == "logged" and one.error is not None]
    limits = [one.message for one in problems if one.kind == "untested"]
    problems = [one for one in problems if one.kind not in ("logged", "untested")]
    if safety_only:
        verdicts = note_unsurvivable_faults(history, verdicts)
    problems = _drop_unneeded_precautions(verdicts, doubts.drop_outdated_excuses(problems), safety_only)
    verdicts = [doubts.excuse_verdict(one, problems, history) for one in verdicts]
    decision = decide(verdicts, problems, safety_only)
    if was_saturated and doubts.can_saturation_explain(verdicts, problems, decision.outcome):
        verdicts = [doubts.downgrade_unreliable_verdict(one, [doubts.SATURATION]) for one in verdicts]
        decision = decide(verdicts, [*problems, doubts.SATURATION], safety_only)
    # A failure shows that the cuts did reach the data, and its kept entry would not excuse this doubt.
    untested = doubts.doubt_unreached_files(history) or doubts.doubt_unsynced_disks(history)
    if decision.outcome in KEPT and untested:
        decision = decide([*verdicts, untested], problems, safety_only)
    # Findings come after the decision, because they are no evidence for a pass.
    decision.verdicts.extend(
        [*restarts.report_early_starts(tolerated, problems), *third_party.report_findings(problems)]
    )
    counts = _count_outcomes(history)
    advice = [] if crash else collect_sentences(verdicts, UNTESTED)  # no option makes an image's run longer
    if any(one.kind == "recovery" for one in problems) or decision.outcome == "no liveness":
        explained = collect_sentences(verdicts, UNTESTED_RECOVERY)
        advice = [sentence for sentence in advice if sentence not in explained]
    return Results(
        **decision._asdict(),
        operations=sum(sum(count.values()) for count in counts.values()),
        counts=counts,
        log_findings=findings,
        tolerated=tolerated,
        tested=collect_sentences(verdicts, TESTED),
        untested=[] if decision.outcome == "setup failed" else advice + limits,
        seconds=(int(history.time[-1]) - int(history.time[0])) / 1e9 if len(history) else 0.0,
    )


def decide(verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord], safety_only: bool) -> Decision:
    """Excuse the outages that are exempt or in doubt, and rank the rest."""
    exempt = ExemptOutages.from_verdicts(verdicts, safety_only)
    problems = [
        replace(
            one, excuse=exempt.excuse_problem(one) or restarts.excuse_problem(one) or refusals.get_doubt(one)
        )
        for one in problems
    ]
    has_outage = any(map(_is_unsurvived, problems)) or any(
        one.hoped and one.outcome == "liveness" for one in verdicts
    )
    verdicts = [
        replace(one, excuse=exempt.excuse_verdict(one, has_exempt_outage=has_outage) or one.excuse)
        for one in verdicts
    ]
    verdicts, problems = doubts.doubt_outages(*third_party.excuse_failures(verdicts, problems))
    is_safety_only = bool(exempt.safety_only_from)
    reasons = [*_list_reasons([one for one in verdicts if not exempt.is_unchecked(one)], problems)]
    if not verdicts:
        reasons.append(("unknown", "nothing was checked"))
    elif _has_waived_outage(verdicts, problems, exempt):
        reasons.append(("allowed", "The system did not recover, which its promise permits after that fault."))
    elif is_safety_only:
        reasons.append(("valid", "No safety property was violated. Nothing else was checked."))
    outcome, summary = _pick_most_severe(reasons)
    if outcome in KEPT:
        untested = collect_sentences(verdicts, UNTESTED)
        summary = " ".join([summary, *(note for note in untested if note not in summary)])
    return Decision(outcome, summary, verdicts, problems)


def amend_results(
    results: Results,
    verdicts: Sequence[Verdict] = (),
    problems: Sequence[ProblemRecord] = (),
    note: str = "",
) -> Results:
    """Return the results with verdicts and problems that arose after the run, and that nothing excuses.

    `note` limits what the run has shown. A pass has it in its summary too, which is all that a night shows.
    """
    outcome, summary = _pick_most_severe(
        [(results.outcome, results.summary), *_list_reasons(verdicts, problems)]
    )
    return replace(
        results,
        outcome=outcome,
        summary=f"{summary} {note}" if note and outcome in KEPT else summary,
        verdicts=[*results.verdicts, *verdicts],
        problems=[*results.problems, *problems],
        untested=[*results.untested, *filter(None, [note])],
    )


def collect_sentences(verdicts: Sequence[Verdict], key: str) -> list[str]:
    """Return the sentences that the verdicts have under `TESTED` or `UNTESTED`."""
    values = (verdict.details.get(key, ()) for verdict in verdicts)
    sentences = (one for value in values for one in (value if isinstance(value, list | tuple) else [value]))
    return [*dict.fromkeys(map(str, sentences))]


def _list_reasons(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]
) -> Iterator[tuple[Outcome, str]]:
    """Yield the outcome of each verdict and problem. Of equally severe ones, the first explains most."""
    for problem in sorted(problems, key=lambda one: (one.code != third_party.DOWN, one.kind != "client")):
        if problem.excuse is None:
            yield problem_to_outcome(problem), problem.message
        elif problem.excuse.rule in (restarts.MAY_GO_ON, THIRD_PARTY):
            yield "unknown", f"{problem.message.removesuffix('.')}. {problem.excuse.reason}"
    for verdict in sorted(verdicts, key=lambda one: (_says_nothing(one), _rank_violation(one))):
        if verdict.excuse is None or verdict.valid == "allowed":
            yield verdict_to_outcome(verdict), f"{verdict.checker}: {verdict.summary}"
        elif verdict.excuse.kind == "doubt":
            yield "unknown", f"{verdict.checker}: {verdict.summary}"
    for problem in filter(_is_unsurvived, problems):
        yield "allowed", f"{problem.message.removesuffix('.')}."
    # The cause of a doubt is usually a reason above, and explains more. This keeps any other from passing.
    for problem in problems:
        if problem.excuse is not None and problem.excuse.kind == "doubt":
            yield "unknown", f"{problem.message.removesuffix('.')}. {problem.excuse.reason}"


def _has_waived_outage(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord], exempt: ExemptOutages
) -> bool:
    """Return whether the system stayed down after a fault from which its own promise waives the recovery."""
    if not any(one.recovery_exempt for one in verdicts):
        return False
    has_problem = any(one.kind in OUTAGES and one.excuse is not None for one in problems)
    return has_problem or any(one.valid == "invalid" and exempt.is_unchecked(one) for one in verdicts)


def _says_nothing(verdict: Verdict) -> bool:
    """Return whether a checker passed that had no promise to check, so that another should explain a pass."""
    is_plain_pass = verdict.valid == "valid" and verdict.excuse is None and not verdict.evidence
    return is_plain_pass and verdict.details.get("promised") == []


def _pick_most_severe(reasons: Sequence[tuple[Outcome, str]]) -> tuple[Outcome, str]:
    return min(reasons, key=lambda one: WEIGHT.index(one[0]), default=("unknown", "nothing was checked"))


def _is_tolerated(problem: ProblemRecord) -> bool:
    return problem.excuse is not None and problem.excuse.rule in _TOLERATING_RULES


def _is_unsurvived(problem: ProblemRecord) -> bool:
    return problem.excuse is not None and problem.excuse.rule == SURVIVES


def _drop_unneeded_precautions(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord], safety_only: bool
) -> Sequence[ProblemRecord]:
    """Return the problems, without the precautions unless a missed time bound has cost the pass."""
    precautions = {one.kind: one for one in reversed(problems) if doubts.is_precaution(one)}
    others = [problem for problem in problems if not doubts.is_precaution(problem)]
    is_late = doubts.has_missed_time_bound(verdicts, others)
    if precautions and is_late and decide(verdicts, others, safety_only).outcome not in KEPT:
        return [*precautions.values(), *others]
    return others


def _rank_violation(verdict: Verdict) -> int:
    """Return a key that sorts invalid verdicts by their worst anomaly, the most serious first.

    All other verdicts get the key 0.
    """
    if verdict.valid != "invalid":
        return 0
    return classify_anomalies(verdict)[0].rank


def _count_outcomes(history: History) -> dict[str, dict[str, int]]:
    """For each type of client operation, such as "read", count the ok, fail, info and unfinished ones."""
    operations, width = history.operations, OPEN + 1
    counts = np.bincount(operations.f * width + operations.outcome, minlength=len(history.fs) * width)
    outcomes = {"ok": OK, "fail": FAIL, "info": INFO, "open": OPEN}
    return {
        history.fs[f]: {name: int(counts[f * width + code]) for name, code in outcomes.items()}
        for f in Column(Pool(), operations.f).number()[0]
    }
