"""What a run does for the index of its store."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from splitbrain.harness import cli, index, registry
from splitbrain.harness.assembly import build_test
from splitbrain.harness.execution import execute_run
from tests.support.nights import Runs


def test_a_run_leaves_the_index_of_its_store(real: Runs, tmp_path: Path) -> None:
    record, _ = real["set", "none", ""]
    directory, _ = execute_run(
        record, build_test(record), registry.create_world("memory"), tmp_path, io.StringIO()
    )
    assert "All promises were kept" in (tmp_path / "index.html").read_text()
    assert directory.name in (tmp_path / "index.html").read_text()
    assert not (directory / "lock").exists()


def test_a_store_whose_index_cannot_be_written_costs_no_run(real: Runs, tmp_path: Path) -> None:
    (tmp_path / "runs.jsonl").mkdir()
    record, _ = real["set", "none", ""]
    told = io.StringIO()
    _, results = execute_run(record, build_test(record), registry.create_world("memory"), tmp_path, told)
    assert results.outcome == "valid"
    assert f"splitbrain: no index: cannot write the store at {tmp_path}/runs.jsonl" in told.getvalue()


def test_the_index_can_be_made_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["index", str(tmp_path)]) == 0
    assert capsys.readouterr().out == f"{tmp_path}/index.html\n"
    assert index.exists(tmp_path)
    assert cli.main(["index", str(tmp_path / "nowhere")]) == 64
