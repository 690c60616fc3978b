"""What `splitbrain keep` takes from a stored run, before any rerun."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.problem import Problem, find_image_need, read_problem
from splitbrain.harness.campaigns.shrinking.repeat_records import RepeatedFailure
from splitbrain.harness.cli import main
from splitbrain.harness.execution.pool import Ended, ExperimentPool, Observation
from splitbrain.harness.faults.kinds import decode_record
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.kept.entries import parse_entry
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.run import LoggedError
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.repeats import FaultSet, Repeats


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


@pytest.mark.parametrize(
    ("keys", "line", "need"),
    [(["crash:torn"], 2, {"kill@db"}), (["crash:torn"], 0, None), (["crash:torn", "lost-write"], 2, None)],
)
def test_only_a_named_crash_needs_no_more_than_its_image(record, tmp_path, keys, line, need):
    error = LoggedError(kind="message", name="torn", message="torn", node="db", line=line)
    results = store.read_results(write_run(tmp_path, record))
    results.problems = [ProblemRecord(kind="crash", message="", code="exit", node="db", error=error)]
    roles = Roles({"db": ("db",), "worker": ("worker",)}, has_majority=False)
    problem = Problem(Path(), replace(record, roles=roles), keys, frozenset())
    assert (
        find_image_need(problem, results, decode_record("crash-images", {"nodes": ["db", "worker"]})) == need
    )


def test_a_rerun_with_a_new_route_to_another_entry_stays(record, tmp_path, monkeypatch, capsys):
    class FailingPool(ExperimentPool):
        running = 0

        def start(self, experiment):
            assert not self._is_known, "late work would count as lost"
            self.running, self._started = 1, self._started + 1
            return self._started

        def wait(self, seconds=None):
            self.running, directory = 0, store.create_run_directory(self._root, "set")
            return [
                Ended(
                    self._started, Observation("crashed", "", {"crash:x": frozenset(["kill"])}, directory), 1
                )
            ]

    monkeypatch.setattr("splitbrain.harness.cli._keeping.ExperimentPool", FailingPool)
    monkeypatch.chdir(tmp_path)
    (old := tmp_path / "kept-failures" / "old").mkdir(parents=True)
    text = "status = 'open'\nreason = 'x'\nsystem = 'proconsul'\nkeys = ['crash:x']\nneeds = ['pause']"
    (old / "failure.toml").write_text(text)
    directory = write_run(tmp_path / "store", record)
    (directory.parent / "latest").symlink_to(directory)
    assert main(["keep", str(directory), "--reason=x", "--trust", "--jobs=1", "--runs=2"]) == 0
    [saved] = Path("store/kept").glob("*/*/*")
    assert f"splitbrain keep {saved} --trust --key=crash:x --into=old" in capsys.readouterr().out


def test_the_kinds_that_passed_alone_are_known_even_if_no_report_was_written(record, tmp_path, monkeypatch):
    original = write_run(tmp_path, record)
    smallest = store.create_run_directory(tmp_path, "set-scenario")
    sets = FaultSet(size=3, kinds=("pause",), runs=1), FaultSet(size=6, kinds=("clock", "pause"), runs=1)
    monkeypatch.setattr("splitbrain.harness.reading.report.write", lambda directory: 1 / 0)
    with pytest.raises(store.StoreError):
        RepeatedFailure(Repeats(symptom="crash:abort", fault_count=6, sets=sets), original, smallest).write()
    assert read_problem(original).passed_alone == {"pause"}
