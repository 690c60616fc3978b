"""Kernels are compiled beside a hunt; whatever becomes of the process that does it, nobody is worse off."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

BEGUN = """
import os, sys, time
from splitbrain.harness.execution import warmup
from splitbrain.harness.support.kernels import cache
from splitbrain.harness.execution.warmup import CheckerWarmUpProcess

process = CheckerWarmUpProcess(["register"])
print(process._process.pid if process._process else 0, flush=True)
"""


def begin(cache: Path, then: str) -> subprocess.Popen[str]:
    """A process that begins to compile, with nothing compiled before, and goes on as told."""
    return subprocess.Popen(
        [sys.executable, "-c", BEGUN + then],
        env={**os.environ, "NUMBA_CACHE_DIR": str(cache)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def ended(process: subprocess.Popen[str]) -> str:
    """What it wrote, once it has ended without a complaint."""
    out, err = process.communicate(timeout=300)
    assert (process.returncode, err) == (0, "")
    return out


def await_end(pid: int) -> None:
    """Until the process is gone, or only waits to be reaped by somebody else."""
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        try:
            if Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z":
                return
        except (FileNotFoundError, ProcessLookupError):
            return
        time.sleep(0.02)
    pytest.fail(f"{pid} still runs")


def await_work(cache: Path) -> None:
    """Until it has begun with a workload."""
    deadline = time.monotonic() + 60
    while not list(cache.glob("kernels/*/*.lock")):
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.mark.nightly
def test_what_it_has_compiled_the_next_one_need_not(tmp_path: Path) -> None:
    then = """
while not warmup._get_warm_up_marker_path("register").exists():
    assert process._process.poll() is None
    time.sleep(0.05)
process.close()
print(cache.count_compiled_kernels(), cache.COMPILATION.kernels)
warmup._get_warm_up_marker_path("search").touch()
print(CheckerWarmUpProcess(["register"])._process)
"""
    _, done, here, begun = ended(begin(tmp_path, then)).split()
    assert int(done) >= 3 and here == "0"
    assert begun == "None"


def test_it_is_closed_at_once_whatever_it_does(tmp_path: Path) -> None:
    then = """
import signal
os.kill(process._process.pid, signal.SIGSTOP)
process.close()
"""
    await_end(int(ended(begin(tmp_path, then))))


def test_where_nothing_can_be_kept_nothing_is_begun(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert int(ended(begin(tmp_path / "file", "process.close()"))) == 0


@pytest.mark.skipif(sys.platform != "linux", reason="looks into /proc")
@pytest.mark.parametrize("stopped", [False, True])
def test_it_ends_with_whoever_began_it_however_that_ends(tmp_path: Path, stopped: bool) -> None:
    run = begin(tmp_path, "time.sleep(60)")
    assert run.stdout is not None
    pid = int(run.stdout.readline())
    if stopped:
        await_work(tmp_path)
        os.kill(pid, signal.SIGSTOP)
    run.send_signal(signal.SIGKILL)
    run.communicate()
    await_end(pid)
