"""coverage.py looks at a source file when it first runs, which may be inside a simulated process."""

import subprocess
import sys

import pytest


def test_a_simulated_run_passes_under_coverage(tmp_path):
    pytest.importorskip("coverage")
    run = "test --world=sim --workload=register --nodes=1 --time-limit=1 --seed=1"
    command = [sys.executable, "-m", "coverage", "run", "-m", "splitbrain.harness.cli", *run.split()]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
