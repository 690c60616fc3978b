"""`splitbrain replay` says whether the failure that a scenario records has returned."""

from __future__ import annotations

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.scenarios.replay import describe_replay_outcome
from splitbrain.harness.scenarios.scenario import Scenario, write
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.verdict import Verdict

DIVERGED = "invalid: Equal States"
STALE = "invalid: linearizable"
BUG = {"bug": "AppliesNondeterministically"}


@pytest.mark.parametrize(
    ("fields", "failure", "code", "note"),
    [
        (BUG, DIVERGED, 1, f"the recorded failure returned ({DIVERGED})"),
        (BUG, STALE, 1, f"did not return ({STALE}); this run shows another failure ({DIVERGED})"),
        (BUG, None, 1, f"the scenario records no failure, but this run shows one ({DIVERGED})"),
        ({}, STALE, 0, f"the recorded failure did not return ({STALE}); this run shows no failure"),
        ({}, None, 0, "the scenario records no failure"),
        ({"agent": ["python", "/nowhere.py"]}, STALE, 5, f"whether the recorded failure returns ({STALE})"),
    ],
)
def test_replay_compares_its_outcome_with_the_recorded_one(fields, failure, code, note, tmp_path, capsys):
    writes = [Invocation(number / 50, number % 3, "write", "r0", number) for number in range(60)]
    scenario = Scenario(
        workload="register", nodes=3, servers=3, time_limit=1.3, operations=writes, failure=failure, **fields
    )
    write(scenario, tmp_path / "scenario.json")
    assert main(["replay", "--trust", str(tmp_path / "scenario.json"), f"--store={tmp_path}"]) == code
    (said,) = [line for line in capsys.readouterr().out.splitlines() if line.startswith("note: ")]
    assert said.endswith(note)


def results(outcome, validity, *problems):
    verdict = Verdict(checker="linearizable", valid=validity, summary="")
    return Results(
        outcome=outcome,
        summary="",
        verdicts=[verdict],
        problems=[*problems],
        operations=1,
        counts={},
        seconds=1,
    )


def test_a_failure_has_returned_even_if_another_outweighs_it() -> None:
    scenario = Scenario(workload="register", time_limit=1.0, failure=STALE)
    both = results(
        "invalid",
        "invalid",
        ProblemRecord(
            kind="violation", message="Equal States: n1, n2", code="invariant", detail="Equal States"
        ),
    )
    assert describe_replay_outcome(scenario, both) == f"the recorded failure returned ({STALE})"


def test_an_allowed_anomaly_is_not_called_a_failure() -> None:
    allowed = results("allowed", "allowed")
    notes = [
        describe_replay_outcome(Scenario(workload="register", time_limit=1.0, failure=failure), allowed)
        for failure in (STALE, "allowed: linearizable", None)
    ]
    assert notes == [
        f"the recorded failure did not return ({STALE}); this run shows only an allowed anomaly "
        "(allowed: linearizable)",
        "the recorded anomaly returned (allowed: linearizable)",
        "the scenario records no failure",
    ]
