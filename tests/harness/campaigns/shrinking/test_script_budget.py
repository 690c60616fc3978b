"""A replay's budget counts the script's time, and not the time that its clusters take to start."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking import script_runs
from splitbrain.harness.campaigns.shrinking.reliability import list_first_scripts
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import FaultScript
from splitbrain.harness.scenarios.scenario import Scenario


@pytest.mark.parametrize(
    ("seconds", "overhead", "runs"),
    [(12, 20, [12] * 5), (24, 20, [24, 24, 12]), (50, 0, [50]), (3, 57, [3] * 3), (90, 0, [90])],
)
def test_a_slow_start_costs_no_runs_within_three_times_the_budget(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, seconds: float, overhead: float, runs: list[int]
) -> None:
    elapsed: list[float] = []

    def pass_slowly(scenario: Scenario, *arguments: object) -> SimpleNamespace:
        elapsed.append(scenario.time_limit + overhead)
        return SimpleNamespace(
            has_symptom=False, results=SimpleNamespace(outcome="valid"), directory=tmp_path
        )

    monkeypatch.setattr(script_runs, "run_script", pass_slowly)
    monkeypatch.setattr(script_runs, "time", SimpleNamespace(monotonic=lambda: sum(elapsed)))
    scenario = Scenario(workload="set", time_limit=seconds, script=FaultScript("Lost"))
    store.write_test_record(tmp_path, scenario.build_test_record("sim"))
    assert len(list(script_runs.repeat_script(scenario, tmp_path))) == len(runs)
    assert [one - overhead for one in elapsed] == runs


def test_no_first_candidate_for_a_race_asks_for_fewer_operations_than_its_run() -> None:
    base = Scenario(workload="set", world="netns", time_limit=24.0, rate=100.0, script=FaultScript("Lost"))
    failure = FailureRecord(symptom="lost-write", evidence="", at=9, seen=9)
    candidates = [one.scenario for one in list_first_scripts(base, [], failure)]
    assert candidates[0].rate > base.rate
    assert min(one.rate * one.time_limit for one in candidates) == 2400
