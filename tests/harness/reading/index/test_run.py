"""What a run does for the index of its store."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.harness import cli
from splitbrain.harness.reading import index
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation.sweep import SweepPlan
from tests.support.commands import get_only_run, run_test


def test_a_run_leaves_the_index_of_its_store(tmp_path: Path) -> None:
    options = ("--system=memory", "--workload=register", "--time-limit=0.5", "--rate=200", "--store=.")
    directory = Path(get_only_run(run_test(tmp_path, *options))["path"])
    assert "All promises were kept" in (tmp_path / "index.html").read_text()
    assert directory.name in (tmp_path / "index.html").read_text()
    assert not (directory / "lock").exists()


def test_a_store_whose_index_cannot_be_written_costs_no_run(tmp_path, capsys) -> None:
    (tmp_path / "runs.jsonl").mkdir()
    plan = SweepPlan(workloads=("register",), nemesis="none", rate=30, time_limit=1)
    scenario.write(plan.simulate("register", 1).scenario, file := tmp_path / "scenario.json")
    assert cli.main(["replay", str(file), f"--store={tmp_path}"]) == 0
    assert f"splitbrain: no index: cannot write the store at {tmp_path}/runs.jsonl" in capsys.readouterr().err


def test_the_index_can_be_made_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["index", str(tmp_path)]) == 0
    assert capsys.readouterr().out == f"{tmp_path}/index.html\n"
    assert index.exists(tmp_path)
    assert cli.main(["index", str(tmp_path / "nowhere")]) == 64
