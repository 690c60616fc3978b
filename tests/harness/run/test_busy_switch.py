"""A switch that cannot keep up excuses a late system, and nothing else."""

import pytest

from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.run.checking import to_problem_record
from splitbrain.harness.run.lateness import note_busy_switch
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.verdict import Verdict

PASSED = Verdict(checker="invariant", valid="valid", summary="")
LOST = Verdict(checker="invariant", valid="invalid", summary="lost")
LATE = Verdict(checker="availability", valid="invalid", summary="late", outcome="liveness")


@pytest.mark.parametrize(
    ("load", "verdict", "has_recovered", "outcome"),
    [
        (0.9, LATE, True, "unknown"),
        (0.9, PASSED, False, "unknown"),
        (0.5, LATE, True, "no liveness"),
        (0.5, PASSED, False, "no liveness"),
        (0.9, LOST, True, "invalid"),
        (0.9, PASSED, True, "valid"),
    ],
)
def test_only_a_missed_time_bound_is_doubted(load, verdict, has_recovered, outcome):
    problems = Problems()
    if not has_recovered:
        problems.add("recovery", "no answer")
    note_busy_switch(problems, load)
    results = judge_run(History([]), [verdict], [*map(to_problem_record, problems)])
    assert (results.outcome, "switch" in results.summary) == (outcome, outcome == "unknown")
