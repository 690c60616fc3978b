"""The worked example of CONTRIBUTING.md applies to today's code, and its commands pass."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.commands import ROOT, replace_in, require_programs

PATCH = ROOT / "docs/examples/increment.patch"
EXAMPLE = (ROOT / "CONTRIBUTING.md").read_text().partition("## An example")[2].partition("\n## ")[0]
COMMANDS = [line for line in EXAMPLE.splitlines() if ".venv/bin/" in line]
COPIED = ("splitbrain", "harness", "checkers", "nemesis", "workloads", "impl", "tests", "benchmarks", "docs")
SENDING = "done = await exchange.apply_command(Increment(key))"


@pytest.fixture
def patched(tmp_path):
    """Return a copy of the repository with the example."""
    require_programs("git")
    for name in COPIED:
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(ROOT / name, tmp_path / name, symlinks=True, ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    run(f"git init -q; git apply {PATCH.relative_to(ROOT)}", tmp_path)
    return tmp_path


def run(command, directory, exit_code=0):
    done = subprocess.run(
        ["sh", "-ec", command.replace(".venv/bin", str(Path(sys.executable).parent))],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(directory)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


def test_the_steps_name_each_file_of_the_patch():
    files = re.findall(r"^\+\+\+ b/(.+)", PATCH.read_text(), re.MULTILINE)
    assert files and [file for file in files if f"{Path(file).name}`" not in EXAMPLE] == []


def test_the_patched_proconsul_keeps_its_new_promise(patched):
    assert "promise kept: Each increment counts once" in run(COMMANDS[1], patched)


@pytest.mark.nightly
def test_the_tests_of_the_example_pass(patched):
    for command in (COMMANDS[0], COMMANDS[2]):
        assert " passed" in run(command, patched)


@pytest.mark.nightly
def test_the_workload_finds_a_command_that_is_sent_twice(patched):
    retry = f"try:\n            {SENDING}\n        except RequestFailed:\n            {SENDING}"
    replace_in(patched / "impl/features/kv.py", SENDING, retry)
    assert "why: The counter reached" in run(COMMANDS[1], patched, exit_code=1)
