"""The commands and the code of the introductory pages do what the pages say."""

import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import store
from tests.support.privileges import require_real_processes

ROOT = Path(__file__).parents[2]
REAL = pytest.mark.nightly


def read_page(name):
    return (ROOT / "docs" / name).read_text()


def list_commands(page):
    return re.findall(r"^splitbrain (.+)$", read_page(page), re.M)


def run(command, directory):
    """Run a command of splitbrain, and return its output."""
    words = [sys.executable, "-m", "splitbrain.harness.cli", *shlex.split(command)]
    done = subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def read_outcome(directory):
    return store.read_results(directory / "store" / "latest").outcome


@pytest.mark.parametrize(
    ("step", "outcome"),
    [pytest.param(0, "valid", marks=REAL), (1, "invalid")],
)
def test_the_first_runs_end_as_the_tutorial_says(step, outcome, tmp_path):
    if step == 0:
        require_real_processes()
    page = "tutorials/first-run.md"
    assert re.findall(r"^The outcome is `(\w+)`", read_page(page), re.M)[step] == outcome
    output = run(list_commands(page)[step], tmp_path)
    assert read_outcome(tmp_path) == outcome, output


def test_the_example_workload_runs(tmp_path):
    (tmp_path / "reads.py").write_text(read_page("how-to/extend.md").split("```python\n")[1].split("```")[0])
    output = run("test --workload=reads:Reads --world=sim --nodes=1 --time-limit=1 --seed=1", tmp_path)
    assert read_outcome(tmp_path) == "valid", output


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
@pytest.mark.parametrize(
    ("serializable", "outcome"),
    [pytest.param(False, "valid", marks=REAL), pytest.param(True, "invalid", marks=REAL)],
)
@pytest.mark.usefixtures("real_processes")
def test_the_model_of_etcd_ends_as_the_page_says(serializable, outcome, tmp_path):
    code = read_page("how-to/model.md").split("```python\n")[1].split("```")[0]
    (tmp_path / "etcd_model.py").write_text(
        code.replace("serializable=False", f"serializable={serializable}")
    )
    output = run(list_commands("how-to/model.md")[0], tmp_path)
    assert read_outcome(tmp_path) == outcome, output


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_the_bug_of_the_challenges_is_found_shrunk_and_replayed(tmp_path):
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    test, shrink, replay = list_commands("tutorials/challenges.md")
    output = run(test, tmp_path)
    assert read_outcome(tmp_path) == "invalid", output
    output = run(shrink, tmp_path)
    assert (tmp_path / "small.json").exists(), output
    assert "the recorded failure returned" in run(replay, tmp_path)
