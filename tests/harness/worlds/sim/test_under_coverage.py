"""coverage.py looks at a source file when it first runs, which may be inside a simulated process."""

import subprocess
import sys

import pytest


def test_a_simulated_run_is_the_same_under_coverage(tmp_path):
    pytest.importorskip("coverage")
    run = "test --world=sim --workload=register --nodes=1 --time-limit=1 --seed=1"
    for store, prefix in {"plain": [], "traced": ["-m", "coverage", "run"]}.items():
        command = [sys.executable, *prefix, "-m", "splitbrain.harness.cli", *run.split(), f"--store={store}"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    # The log has the node's clock, so it shows that the sandbox still applies.
    plain, traced = (next((tmp_path / store).rglob("n1/log")).read_text() for store in ("plain", "traced"))
    assert plain and plain == traced
