"""Harnesses in processes of their own, on a private engine, and what is left when they are gone."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.harness.worlds.docker.private_engine import PrivateEngine
from tests.support.commands import get_only_run, run_test

ROOT = Path(__file__).parents[4]


def run_suite(engine: PrivateEngine, store: Path, *options: str, passes: bool = True) -> str:
    """One call of pytest, on the engine's machine; what it says."""
    command = [sys.executable, "-m", "pytest", "harness/", f"--store={store}", *options]
    done = subprocess.run(engine.inside(command), cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == (0 if passes else 1), done.stdout + done.stderr
    return done.stdout


def kill_harness(program: str, arguments: Sequence[str | Path], line: str, seconds: float) -> None:
    """Run the program, and kill it so long after it has said the line."""
    command = [sys.executable, "-c", program, *arguments]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as harness:
        assert harness.stdout is not None
        while harness.stdout.readline() != f"{line}\n":
            assert harness.poll() is None
        try:
            harness.wait(seconds)
        except subprocess.TimeoutExpired:
            pass
        harness.send_signal(signal.SIGKILL)


def clean() -> str:
    """`splitbrain clean --machines`; what it says."""
    command = [sys.executable, "-m", "splitbrain.harness.cli", "clean", "--machines"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def cuts(engine: PrivateEngine) -> list[str]:
    """The tables of the engine's machine that are ours."""
    code = "from splitbrain.harness.worlds.links.nft import Nftables; print(Nftables().run('list tables'))"
    listed = subprocess.run(
        engine.inside([sys.executable, "-c", code]), cwd=ROOT, capture_output=True, text=True, check=True
    )
    return [line for line in listed.stdout.splitlines() if "splitbrain" in line]


def run_on_engine(engine, directory, *options):
    return get_only_run(run_test(directory, *options, prefix=engine.inside([])))
