"""Runs the checkers on a history, and gives their verdicts and the run's problems to
`harness.reading.judge`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from splitbrain.harness import store
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.doubts import has_only_outages_in_doubt
from splitbrain.harness.reading.judge.judgement import collect_sentences, decide, judge_run
from splitbrain.harness.reading.judge.outages import OUTAGES
from splitbrain.harness.reading.judge.outcomes import pick_most_severe_outcome as pick_most_severe_outcome
from splitbrain.harness.reading.judge.responses import judge_both_readings
from splitbrain.harness.reading.judge.timed_checks import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.problems import Problem, to_problem_record
from splitbrain.harness.run.starvation import Starvation
from splitbrain.harness.store import Outcome, ProblemRecord, Results
from splitbrain.harness.verdict import (
    UNTESTED,
    Verdict,
)

if TYPE_CHECKING:
    from splitbrain.harness.test import Checker


def check_history_and_decide_outcome(
    history: History,
    checkers: Iterable[Checker],
    problems: Sequence[Problem | ProblemRecord],
    safety_only: bool = False,
) -> Results:
    """Run the checkers on the history, and combine their verdicts with the run's problems into `Results`.

    Set `safety_only` if the faults were so severe that the system need not recover. Then only safety
    violations and errors of the harness affect the outcome.
    """
    return check_history_on_shared_machine(history, checkers, problems, safety_only, None)


def check_history_on_shared_machine(
    history: History,
    checkers: Iterable[Checker],
    problems: Sequence[Problem | ProblemRecord],
    safety_only: bool,
    crowding: CpuLoadMonitor | None,
) -> Results:
    """Check the history of a run that competed for the processors, such as a hunt's trial."""
    checkers, records = [*checkers], [to_problem_record(one) for one in problems]

    def judge(reading: History) -> Results:
        verdicts = [run_checker_with_timeout(one, reading, CHECK_TIMEOUT) for one in checkers]
        starvation = Starvation(reading, crowding.samples if crowding else {})
        if has_only_outages_in_doubt(verdicts, records) and any(map(starvation.has_proven_outage, verdicts)):
            others = [one for one in records if one.kind != "crowded"]
            return judge_run(reading, verdicts, others, safety_only=safety_only)
        was_saturated = crowding is not None and crowding.was_saturated()
        return judge_run(reading, verdicts, records, safety_only=safety_only, was_saturated=was_saturated)

    return judge_both_readings(history, judge)


def decide_outcome(
    verdicts: Sequence[Verdict], problems: Sequence[Problem | ProblemRecord], safety_only: bool
) -> tuple[Outcome, str]:
    """Return the outcome of a run with these verdicts and problems, and the most severe reason for it."""
    decision = decide(verdicts, [to_problem_record(one) for one in problems], safety_only)
    return decision.outcome, decision.summary


def copy_run_observations(earlier: Results, rechecked: Results) -> None:
    """Copy what only the live run could observe, and no checker can derive from its history."""
    rechecked.log_findings, rechecked.hint = earlier.log_findings, earlier.hint
    from_checkers = collect_sentences(earlier.verdicts, UNTESTED)
    rechecked.untested += [one for one in earlier.untested if one not in from_checkers]


def needs_rerun_at_normal_speed(results: Results) -> bool:
    """Return whether the run must be repeated at normal speed to get a verdict.

    That is so if it ran with `--speed` above 1, missed a time bound, and showed no definite failure. The
    missed bound proves nothing, because the machine seems slower to a sped-up cluster.
    """
    kinds = {problem.kind for problem in results.problems}
    return "speed" in kinds and results.outcome not in store.FAILED


def is_unknown_due_to_unresponsive_nodes(results: Results) -> bool:
    """Return whether the outcome is unknown only because the nodes had stopped responding."""
    return (
        results.outcome == "unknown"
        and all(problem.kind in OUTAGES for problem in results.problems)
        and not any(one.valid == "unknown" and one.outcome == "test" for one in results.verdicts)
    )
