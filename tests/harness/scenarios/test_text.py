"""Text from systems, workloads and checkers stays text on the terminal, in tests and in file names."""

import ast
from pathlib import Path

import pytest

from splitbrain import Verdict, workloads
from splitbrain.harness import assembly
from splitbrain.harness.cli import main
from splitbrain.harness.scenarios import formatting
from splitbrain.harness.scenarios.names import make_file_stem
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.systems.proconsul.adapter import Proconsul

TEXT = "[/x] [alpha] :smile: \x1b[31m\r\nsecond line²"
SHOWN = r"[/x] [alpha] :smile: \x1b[31m\r\nsecond line²"


class OddChecker:
    name = TEXT

    def check(self, history):
        return Verdict(checker=self.name, valid="invalid", summary=TEXT)


class OddWorkload(type(assembly.find_workload("register"))):
    name = "../escaped"

    def checkers(self, test):
        return [OddChecker()]


class OddSystem(Proconsul):
    def promises(self, options):
        return {OddWorkload.name: super().promises(options)["register"]}


RUN = [f"--system={__name__}:OddSystem", f"--workload={__name__}:OddWorkload"]
RUN += ["--nodes=1", "--nemesis=none", "--time-limit=1", "--rate=5"]


@pytest.fixture
def directory(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    return tmp_path / "work"


def assert_is_text(out):
    assert SHOWN in out
    assert "\x1b" not in out
    assert "\nsecond" not in out


def test_sweep_and_replay_print_text_and_stay_in_their_directories(directory, capsys):
    assert main(["sweep", "--seeds=0:1", "--jobs=1", *RUN]) == 1
    out = capsys.readouterr().out
    assert_is_text(out)
    assert SHOWN in out.splitlines()[0]
    (kept,) = directory.parent.rglob("*.json")
    assert kept.parent == directory / "failures"
    assert main(["replay", str(kept)]) == 1
    assert_is_text(capsys.readouterr().out)
    assert {path.name for path in directory.iterdir()} == {"failures", "store"}


def test_shrink_prints_text_and_stays_in_its_directory(directory, capsys):
    assert main(["shrink", "1", "--runs=2", *RUN]) == 0
    assert_is_text(capsys.readouterr().out)
    assert [path.parent for path in directory.parent.rglob("*.json")] == [directory]


def test_a_failure_adds_no_code_to_the_generated_test():
    module = ast.parse(
        formatting.format_as_pytest_test(Scenario(workload="register", time_limit=1, failure=TEXT))
    )
    assert [type(statement) for statement in module.body[-1].body] == [ast.Assign, ast.Assert]


def test_file_names_are_distinct_components(monkeypatch):
    names = ["a/b", "a b", "a-b", "..", "", "-rf", "/a", "é" * 300, "\udc80", TEXT]
    stems = set()
    for name in names:
        monkeypatch.setattr(OddWorkload, "name", name)
        stem = make_file_stem(f"{__name__}:OddWorkload")
        assert Path(stem).name == stem and stem[0] not in ".-" and len(stem.encode()) < 200
        stems.add(stem)
    assert len(stems) == len(names)


def test_built_in_workloads_keep_their_file_names():
    for name in workloads.parse_workload_names("all"):
        assert make_file_stem(name) == assembly.find_workload(name).name
