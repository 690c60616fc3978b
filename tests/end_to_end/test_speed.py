"""Whole runs at a higher speed."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.work import EntryJob, EntryRunner
from splitbrain.harness.history import History
from splitbrain.harness.options import parse_options
from splitbrain.harness.verdict import Verdict
from splitbrain.workloads.register import Register
from tests.end_to_end.conftest import Suite


@dataclass
class Liveness:
    is_kept: bool
    name: str = "liveness"

    def check(self, history: History) -> Verdict:
        valid = "valid" if self.is_kept else "invalid"
        return Verdict(checker=self.name, valid=valid, outcome="liveness", summary="As configured.")


@pytest.mark.parametrize("outcome", ["valid", pytest.param("no liveness", marks=pytest.mark.nightly)])
def test_a_trial_that_misses_a_bound_gets_the_verdict_of_normal_speed(
    outcome: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Slow(Register):
        def checkers(self, test):
            return [Liveness(test.options.speed == 1 and outcome == "valid")]

    module = ModuleType("own_workload")
    module.Slow, Slow.__module__ = Slow, module.__name__
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setattr("splitbrain.harness.run.crowding.SATURATED", 2.0)  # other tests may load the machine
    words = ["--world=netns", "--nodes=1", "--nemesis=none", "--time-limit=0.5", "--speed=2"]
    entry = plan.build_entry(parse_options(words), "own_workload:Slow", 1)
    entry.state = "running"
    job = EntryJob(
        entry=entry, store=str(tmp_path), seconds=600, trial=TrialContext(known_causes=[], events={})
    )
    EntryRunner(job, lambda entry: None).run()

    faster, *normal = (tmp_path / run.folder for run in entry.runs)
    assert (entry.outcome, entry.outcomes) == (outcome, [outcome] * (1 if outcome == "valid" else 2))
    assert (store.read_test_record(faster).speed, store.read_results(faster).outcome) == (2, "unknown")
    for record in map(store.read_test_record, normal):
        assert (record.speed, record.seed) == (1, 1)
        assert not any(word.startswith("--speed") for word in record.command)


@pytest.mark.nightly
@pytest.mark.alone
def test_etcd_fails_over_in_the_clusters_time(suite: Suite, etcd: None) -> None:
    run = suite(
        *("--system=etcd", "--nodes=3", "--workload=register", "--nemesis=kill:leader,pause:leader,clock"),
        *("--speed=5", "--time-limit=60", "--rate=10", "--seed=1"),
    )
    assert run.exit_code == 0, run.output
    assert "at 5 times normal speed" in run.output
    (directory,) = run.store.glob("register-*/latest")
    assert store.read_results(directory).seconds >= 60
    written = [(directory / name).stat().st_mtime for name in ("test.json", "history.jsonl")]
    assert written[1] - written[0] < 30
    assert "5 times normal speed" in (directory / "report.html").read_text()
    logs = "".join(log.read_text() for log in directory.glob("nodes/*/log"))
    assert logs.count("became leader at term") >= 3
