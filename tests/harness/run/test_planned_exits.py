"""Exits with status 0 under a restart policy are excused, unless a fault has made them more frequent."""

import json
import shutil
from pathlib import Path

import pytest

from benchmarks.judgement.planted.planted_server import Behaviour
from splitbrain.harness import store
from splitbrain.harness.reading.judge.restarts import judge_exit
from splitbrain.harness.records.exits import ExitPeriod, ExitRecord
from splitbrain.harness.run.planned_exits import compare_exits
from splitbrain.harness.run.problems import Problem
from tests.support.commands import ROOT, SPLITBRAIN, get_only_run, run, run_test

SYSTEM = """
port = 8080
requests_to = ["server"]
service.db = {{ command = "python3 planted_server.py" }}
service.server = {{ command = "python3 planted_server.py {{data}} none {behaviour}" }}
service.worker = {{ command = "python3 recycling_world.py {worker}", restart = "always" }}
operations.order = {{ request = "POST /order/{{id}}" }}
checks.within = "2s"
checks.listed = {{ request = "GET /list/", exactly_once = "order" }}
"""
EARLY, LATE = (f"pause:db[start={start} duration=0.5 times=1]" for start in (0.5, 9))
NIGHTLY = pytest.mark.nightly


def run_worker(directory, monkeypatch, worker, nemesis):
    shutil.copytree(ROOT / "benchmarks/judgement/planted", directory, dirs_exist_ok=True)
    shutil.copy(Path(__file__).with_name("recycling_world.py"), directory)
    monkeypatch.setenv("PYTHONPATH", str(directory))
    (directory / "s.toml").write_text(SYSTEM.format(behaviour=Behaviour().format(), worker=worker))
    options = "--system=s.toml", "--world=recycling_world:Recycling", "--seed=1", "--rate=20"
    document = run_test(directory, *options, f"--nemesis={nemesis}", "--time-limit=12")
    return Path(directory, get_only_run(document)["path"])


@pytest.mark.parametrize(
    ("worker", "nemesis", "outcome", "words"),
    [
        ("60 60 0", "none", "valid", "no more often than without faults"),
        ("60 60 0", EARLY, "valid", "without its restart policy"),
        ("0 60 0", EARLY, "crashed", "Without faults, worker exited not once"),
        pytest.param("60 60 1", "none", "crashed", "No dependency was faulted", marks=NIGHTLY),
        pytest.param("60 60 0", LATE, "valid", "no more often than without faults", marks=NIGHTLY),
        pytest.param("60 5 0", LATE, "crashed", "did not recover", marks=NIGHTLY),
        pytest.param("200 30 0", EARLY, "crashed", "Without faults, worker exited", marks=NIGHTLY),
        pytest.param("60 60 0", EARLY.replace("db", "server"), "valid", "restart policy", marks=NIGHTLY),
    ],
)
def test_only_exits_that_a_fault_has_caused_are_a_crash(
    tmp_path, monkeypatch, worker, nemesis, outcome, words
):
    results = store.read_results(run_worker(tmp_path, monkeypatch, worker, nemesis))
    assert results.outcome == outcome, results.summary
    assert words in " ".join([results.summary, *results.untested])


@NIGHTLY
def test_a_later_check_has_the_comparison(tmp_path, monkeypatch):
    directory = run_worker(tmp_path, monkeypatch, "60 60 0", EARLY)
    again = run([*SPLITBRAIN, "check", "--trust", "--json", str(directory)], tmp_path)
    assert json.loads(again.stdout)["runs"][0]["outcome"] == "valid"


@pytest.mark.parametrize(("control", "kind"), [([], None), ([Problem("interrupted", "stopped")], "doubt")])
def test_a_comparison_that_ended_early_blames_nothing(control, kind):
    periods = {"period": ExitPeriod(5, 50), "usual_period": ExitPeriod(2, 20, is_minimum=True)}
    crash = Problem("crash", "w ended", 30, "exited", "w", exits=(ExitRecord(at=30, **periods),))
    [compared] = compare_exits([crash], control, 13)
    excuse = judge_exit(compared.exits[0])
    assert (excuse and excuse.kind) == kind
