"""A report is judged again by somebody who has nothing but the file."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness import cli, registry, store
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.store import TestRecord
from tests.support.stored_runs import run_record

ADAPTER = """
from splitbrain.harness.systems.memory.adapter import Memory

open("imported", "a").close()

class Store(Memory):
    async def fetch_running_version(self, cluster, options):
        return "7.1"
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, with an adapter of one's own in it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "somebodys_own.py").write_text(ADAPTER)
    return tmp_path


def ran(folder: Path, workload: str = "set") -> tuple[Path, TestRecord]:
    """A run that loses writes."""
    plan = SweepPlan(workloads=(workload,), nemesis="none", system="somebodys_own:Store", rate=200.0,
                time_limit=0.5, extra={"fault": "lose-writes"})  # fmt: skip
    record = msgspec.structs.replace(plan.build_test_record(workload, seed=1), world="memory")
    world = registry.create_world("memory")
    directory, _ = run_record(record, world, folder / "store")
    return directory, store.read_test_record(directory)


def test_a_report_is_judged_again_without_the_adapter_and_runs_nothing_of_a_stranger(
    folder: Path, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    directory, record = ran(folder)
    assert record.versions["somebodys_own:Store"] == "7.1"
    page = (directory / "report.html").rename(folder / "report.html")
    (folder / "imported").unlink()
    monkeypatch.delitem(sys.modules, "somebodys_own")
    assert cli.main(["check", str(page)]) == 1
    said = capsys.readouterr().out
    assert said.startswith(f"{page}: invalid: set-full: Lost: ")
    assert not (folder / "imported").exists()
    assert "class Store(Memory):" not in page.read_text()


def test_a_stored_run_is_judged_where_its_adapter_is_gone(
    folder: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, _ = ran(folder)
    (folder / "somebodys_own.py").unlink()
    monkeypatch.delitem(sys.modules, "somebodys_own")
    assert cli.main(["check", str(directory)]) == 1
    assert "invalid: set-full: Lost: " in capsys.readouterr().out


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (lambda page: "<p>Hello", "this is not a run's report"),
        (lambda page: re.sub(r'id="run">.{99}', 'id="run">', page), "its embedded run is damaged"),
        (lambda page: re.sub(r'id="run">[^<]*', 'id="run">', page), "the run was too large to embed"),
    ],
    ids=["another page", "cut", "too long"],
)
def test_a_page_without_a_run_is_told(
    folder: Path, damage: Callable[[str], str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    directory, _ = ran(folder)
    page = folder / "damaged.html"
    page.write_text(damage((directory / "report.html").read_text()))
    assert cli.main(["check", str(page)]) == 65
    assert f"{page}: broken: {said}" in capsys.readouterr().err


def test_a_run_that_is_too_long_is_not_carried_and_the_page_says_so(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(embedded_run, "PACKED_MAX", 100)
    directory, _ = ran(folder)
    assert "The run is too long to embed in this file" in (directory / "report.html").read_text()
