"""What `splitbrain keep` takes from a stored run, before any rerun."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.keeping.problem import Problem, read_problem
from splitbrain.harness.kept.entries import parse_entry
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.standings import Standing


@pytest.fixture
def record():
    return resolve.build_test_record(parse_run_options(["--world=sim", "--seed=1"]), "set", "none")


def write_run(root, record, standings=()):
    problems = [
        ProblemRecord(kind="crash", message="n1 exited", at=1.5, code="exit", status="abort"),
        ProblemRecord(kind="recovery", message="no leader"),
    ]
    results = Results(
        outcome="crashed", summary="why", verdicts=[], problems=problems, operations=0, counts={}, seconds=3
    )
    (directory := root / "set-none" / "20260302T220000").mkdir(parents=True)
    store.write_test_record(directory, record)
    store.write_results(directory, replace(results, standings=[*standings]))
    (directory / "history.jsonl").touch()
    exact = scenario.Scenario(system=record.system, workload="set", time_limit=1.0)
    scenario.write(exact, directory / "scenario.json")
    return directory


def test_a_module_that_came_with_the_run_needs_trust(record, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "unpacked.py").write_text("import splitbrain\nopen('imported', 'w').close()")
    directory = write_run(tmp_path, replace(record, system="unpacked:System"))
    assert main(["keep", str(directory), "--reason=x"]) != 0
    assert not (tmp_path / "imported").exists() and "--trust" in capsys.readouterr().err


def test_the_new_failure_beside_an_open_one_is_kept_alone(record, tmp_path):
    standings = Standing(key="crash:abort", status="open", name="old"), Standing(key="not-recovered")
    assert read_problem(write_run(tmp_path, record, standings)).keys == ["not-recovered"]


@pytest.mark.parametrize(("need", "added"), [("pause", []), ("partition", ["stale-read"])])
def test_a_reruns_key_is_left_to_another_entry_only_if_that_covers_it(record, need, added):
    text = f"status = 'open'\nreason = 'x'\nsystem = 'proconsul'\nkeys = ['stale-read']\nneeds = ['{need}']"
    problem = Problem(Path(), record, ["lost-write"], frozenset(["pause"]))
    problem.exclude_kept([parse_entry(text, Path("stale"))])
    problem.add_keys(["stale-read"])
    assert problem.keys == ["lost-write", *added]
