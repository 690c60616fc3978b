"""`pytest harness/` tests the checkout in which it runs, although the environment belongs to another."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain import ROOT

SOURCES = ("checkers", "harness", "impl", "nemesis", "workloads", "splitbrain", ".editable")
JOB = ("harness/", "--workload=register", "--nodes=1", "--time-limit=1")


def run(command, directory):
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


@pytest.fixture
def clone(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    for name in SOURCES:
        shutil.copytree(ROOT / name, tmp_path / name, symlinks=True)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


@pytest.mark.parametrize("is_broken", [True, False])
def test_the_nodes_run_the_second_clone(clone, real_processes, is_broken):
    if is_broken:
        with (clone / "impl/raft/types.py").open("a") as file:
            file.write("raise SystemExit('the second clone')\n")
    done = run([sys.executable, "-m", "pytest", *JOB], clone)
    assert (done.returncode != 0, "the second clone" in done.stdout) == (is_broken, is_broken), done.stdout


def test_a_session_that_has_imported_the_first_clone_is_refused(clone):
    done = run([Path(sys.executable).with_name("pytest"), "--override-ini=pythonpath=", *JOB], clone)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "and not its own checkout" in done.stdout + done.stderr
