"""Each command of docs/proconsul/claims.md passes, and fails with its bug and its failure key."""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.reading.index.claims import CLAIMS, SCALE_COMMAND, Claim
from splitbrain.harness.store.signatures import list_keys
from splitbrain.impl.bugs import list_bugs
from tests.docs.generate_claims import PAGE, build_command, render

COMMANDS = sorted({shlex.join(build_command(claim)) for claim in CLAIMS})


def run(command: list[str], directory: Path) -> tuple[int, store.Results]:
    arguments = [sys.executable, "-m", "splitbrain.harness.cli", *command[1:]]
    done = subprocess.run(arguments, cwd=directory, check=False, timeout=900)
    (stored,) = store.list_runs(directory / "store")
    return done.returncode, store.read_results(stored)


def test_the_table_is_current_and_its_bugs_exist() -> None:
    assert PAGE.read_text() == render(), "run `python -m tests.docs.generate_claims`"
    assert {claim.bug for claim in CLAIMS} <= list_bugs().keys()


@pytest.mark.nightly
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_passes(command: str, tmp_path: Path) -> None:
    code, results = run(shlex.split(command), tmp_path)
    assert (code, results.outcome) == (0, "valid"), results.summary


@pytest.mark.nightly
@pytest.mark.parametrize("claim", CLAIMS, ids=lambda claim: f"{claim.test.workload}-{claim.bug}")
def test_a_command_fails_with_its_bug(claim: Claim, tmp_path: Path) -> None:
    code, results = run([*build_command(claim), f"--bug={claim.bug}"], tmp_path)
    assert claim.failure_key in list_keys(results), results.summary
    assert code != 0 and results.outcome in store.FAILED


@pytest.mark.nightly
def test_the_benchmark_measures_its_smallest_pool(tmp_path: Path) -> None:
    _, script, *options = shlex.split(SCALE_COMMAND)
    command = [sys.executable, str(PAGE.parents[2] / script), *options, "--agents=100", "--seconds=5"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True, timeout=900)
    assert "user event known to 50 %" in done.stdout and (tmp_path / "gossip-scale.svg").is_file()
