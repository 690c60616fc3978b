"""Coverage counts exactly the statements that ran, and does not change a run."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.simulation.coverage import CoverageTotals
from splitbrain.harness.worlds.sim import Sim
from splitbrain.harness.worlds.sim.coverage import measure_coverage

LIBRARY = '''\
def choose(word):
    """A docstring."""
    size: int
    try:
        size = int(word)
    except ValueError:
        return "text"
    match size:
        case 0:
            return "zero"
        case _:
            return choose.__doc__
'''
MAIN = """\
import asyncio, sys
async def main():
    from {library} import choose
    try:
        print(choose(sys.argv[1]))
        await asyncio.sleep(100)
    finally:
        print("a killed process does not get here")
asyncio.run(main())
"""
MAIN_LINES = {3: True, 4: True, 5: True, 6: True, 8: False}


def run_program(directory: Path, *arguments: str) -> str:
    world = Sim()

    async def start_and_kill() -> str:
        cluster = await world.open(("n1",), directory, 0)
        await cluster.start("n1", [sys.executable, *arguments], {})
        await asyncio.sleep(1)
        await cluster.kill("n1")
        await cluster.close()
        return cluster.get_log_path("n1").read_text()

    return world.run(start_and_kill())


@pytest.mark.parametrize("is_imported_before", [False, True])
def test_a_script_is_measured_with_the_modules_that_it_imports(tmp_path, monkeypatch, is_imported_before):
    library = f"measured_{is_imported_before}"
    script = tmp_path / "node.py"
    script.write_text(MAIN.format(library=library))
    (tmp_path / f"{library}.py").write_text(LIBRARY)
    (tmp_path / "unrelated.py").write_text(LIBRARY)
    monkeypatch.syspath_prepend(tmp_path)
    if is_imported_before:
        run_program(tmp_path / "plain", str(script), "0")
    for word, output, executed in (("7", "A docstring.", {4, 5, 8, 12}), ("x", "text", {4, 5, 7})):
        with measure_coverage() as coverage:
            assert output in run_program(tmp_path / word, str(script), word)
        lines = {line: line in executed for line in (4, 5, 7, 8, 10, 12)}
        assert coverage == {"node.py": MAIN_LINES, f"{library}.py": lines}
    assert not any(b"__splitbrain_hits__" in path.read_bytes() for path in tmp_path.rglob("*.pyc"))


def test_a_package_is_measured_without_what_it_omits(tmp_path, monkeypatch):
    package = tmp_path / "measured_package"
    (package / "tools").mkdir(parents=True)
    (package / "__init__.py").write_text("COVERAGE_OMIT = ['tools']")
    (package / "__main__.py").write_text(MAIN.format(library=".tools.words"))
    (package / "tools" / "words.py").write_text(LIBRARY)
    (package / "unused.py").write_text("def f():\n    pass\n")
    monkeypatch.syspath_prepend(tmp_path)
    with measure_coverage() as coverage:
        run_program(tmp_path / "run", "-m", package.name, "0")
    assert coverage == {
        "measured_package/__init__.py": {},
        "measured_package/__main__.py": MAIN_LINES,
        "measured_package/unused.py": {2: False},
    }


def test_the_reports_add_up_the_runs(tmp_path):
    totals = CoverageTotals()
    totals.add_run({"a/x.py": {1: True, 3: False, 5: False, 6: False, 9: False}, "a/b/y.py": {2: True}})
    totals.add_run({"a/x.py": {1: True, 3: False, 5: False, 6: True, 9: False}, "a/b/y.py": {2: True}})
    assert [line.split() for line in totals.format_table()][1:] == [
        ["a/", "5", "3", "40.0%"],
        ["a/b/", "1", "0", "100.0%"],
        ["total", "6", "3", "50.0%"],
    ]
    totals.write_reports(tmp_path)
    assert (tmp_path / "missed.txt").read_text() == "a/x.py: 3 of 5 missed: 3-5, 9\n"
    assert (tmp_path / "lcov.info").read_text().startswith("SF:a/b/y.py\nDA:2,2\nLH:1\nLF:1\nend_of_record\n")


def test_an_unusable_directory_is_refused_before_the_sweep(capsys):
    assert main(["sweep", "--seeds=0", "--workload=set", f"--coverage={__file__}"]) == 64
    assert "cannot create the directory" in capsys.readouterr().err


def test_a_sweep_that_measures_nothing_keeps_the_last_report(tmp_path, capsys):
    (tmp_path / "missed.txt").write_text("earlier")
    options = ["--budget=0.000000001", "--jobs=1", "--workload=set", "--nodes=3", f"--coverage={tmp_path}"]
    assert main(["sweep", *options]) == 64
    assert "no function of the program was loaded" in capsys.readouterr().out
    assert (tmp_path / "missed.txt").read_text() == "earlier"


@pytest.mark.nightly
def test_coverage_changes_no_run_and_is_the_same_with_several_jobs(tmp_path):
    def sweep(name: str, *options: str) -> list[bytes]:
        command = [sys.executable, "-m", "splitbrain.harness.cli", "sweep", "--seeds=0:2", "--nodes=3"]
        command += ["--workload=register", "--time-limit=3", "--rate=60", "--bug=AppliesNondeterministically"]
        subprocess.run([*command, f"--failures={tmp_path / name}", *options], check=False)
        return [path.read_bytes() for path in sorted((tmp_path / name).glob("*.json"))]

    scenarios = sweep("plain", "--jobs=1")
    assert scenarios
    for jobs in "12":
        assert sweep(jobs, f"--jobs={jobs}", f"--coverage={tmp_path / jobs}") == scenarios
    missed = (tmp_path / "1" / "missed.txt").read_text()
    assert "impl/raft/" in missed and "impl/bugs/" not in missed
    assert (tmp_path / "2" / "missed.txt").read_text() == missed
