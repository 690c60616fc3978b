"""A stopped command leaves nothing running, keeps its results, and says what it did not do."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from splitbrain import start_cluster
from splitbrain.harness import store
from splitbrain.harness.cli import main
from tests.support.commands import PYTEST, SPLITBRAIN, build_environment, run

SCRIPT = """
import pathlib, sys, time
from splitbrain import start_cluster

with start_cluster(world=sys.argv[1], nodes=1) as cluster:
    cluster.client("n1").write("x", 1)
    pathlib.Path("ready").touch()
    time.sleep(600)
"""
UNSTORED_RUN = """
import pathlib, time
from splitbrain.harness.worlds.guarded import open_guarded_directory

with open_guarded_directory() as directory:
    pathlib.Path(directory, "history.jsonl").touch()
    pathlib.Path("ready").touch()
    time.sleep(600)
"""
EXAMPLES = """
from hypothesis import given, settings, strategies
from splitbrain import start_cluster

@settings(deadline=None, database=None, derandomize=True)
@given(strategies.data())
def test_example(data):
    with start_cluster(world="sim", nodes=1, store="file/store"):
        assert data.draw(strategies.booleans()), "the counterexample"
"""


@contextmanager
def start(directory, *command):
    with subprocess.Popen(
        command,
        cwd=directory,
        env=build_environment() | {"TMPDIR": str(directory)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_until(condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def list_simulators(directory):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if b"bugs.search" in (process / "cmdline").read_bytes() and directory.samefile(process / "cwd"):
                found.append(process)
    return found


@pytest.mark.parametrize(("number", "jobs"), [(signal.SIGTERM, 1), (signal.SIGTERM, 2), (signal.SIGKILL, 2)])
def test_a_stopped_sweep_leaves_no_simulator(tmp_path, number, jobs):
    with start(tmp_path, *SPLITBRAIN, "sweep", "--order=1", f"--jobs={jobs}") as sweep:
        wait_until(lambda: list_simulators(tmp_path))
        os.kill(int(list_simulators(tmp_path)[0].name), signal.SIGSTOP)  # or it might end by itself
        sweep.send_signal(number)
        wait_until(lambda: not list_simulators(tmp_path), 30)
        output = sweep.communicate(timeout=60)[0]
    if number == signal.SIGTERM:
        assert sweep.returncode == 130
        assert "stopped by SIGTERM" in output
        assert "left out 1 of 1 runs: raft-core 1" in output


@pytest.mark.parametrize(("words", "is_cut_short"), [("--seeds=0:1", False), ("--seeds=0:999", True)])
def test_a_sweep_names_what_its_budget_left_out(tmp_path, monkeypatch, capsys, words, is_cut_short):
    monkeypatch.chdir(tmp_path)
    small = ["--workload=register", "--nemesis=none", "--nodes=1", "--time-limit=2", "--jobs=1"]
    assert main(["sweep", words, "--budget=0.5s", *small]) == 0
    output = capsys.readouterr().out
    assert ("the budget left out" in output) == ("of 999 runs: register" in output) == is_cut_short


@pytest.mark.parametrize("world", ["sim", "netns"])
def test_a_terminated_script_has_a_report(tmp_path, world):
    (tmp_path / "script.py").write_text(SCRIPT)
    with start(tmp_path, sys.executable, "script.py", world) as script:
        wait_until(lambda: (tmp_path / "ready").exists() or script.poll() is not None)
        script.terminate()
        output = script.communicate(timeout=120)[0]
    assert script.returncode
    assert "report.html" in output
    assert (tmp_path / "store/latest/report.html").exists()
    assert store.read_results((tmp_path / "store/latest").resolve()).outcome == "unknown"


def test_a_terminated_run_has_a_report(tmp_path):
    words = ["--workload=register", "--nemesis=none", "--nodes=1", "--time-limit=600"]
    with start(tmp_path, *SPLITBRAIN, "test", *words) as test:
        history = tmp_path / "store/latest/history.jsonl"
        wait_until(lambda: (history.exists() and history.stat().st_size) or test.poll() is not None)
        test.terminate()
        output = test.communicate(timeout=120)[0]
    assert "interrupted; register-none so far" in output
    assert (tmp_path / "store/latest/report.html").exists()


def test_a_terminated_command_reports_the_failure_of_a_run_that_it_was_not_following(
    tmp_path, real_processes
):
    words = ["--workload=set,append", "--nodes=3", "--time-limit=600", "--bug=AppliesTransactionsInPart"]
    with start(tmp_path, *SPLITBRAIN, "test", *words, "--nemesis=none", "--junitxml=pytest.xml") as test:
        history = tmp_path / "store/append-none/latest/history.jsonl"

        def has_enough_transactions():
            return history.exists() and history.read_bytes().count(b"\n") > 1500

        wait_until(lambda: has_enough_transactions() or test.poll() is not None)
        test.terminate()
        output = test.communicate(timeout=120)[0]
    assert test.returncode == pytest.ExitCode.INTERRUPTED, output
    assert "interrupted; append-none so far: invalid" in output
    assert output.index("\nset-none ", output.index("= splitbrain =")) < output.rindex("\nappend-none ")
    assert "in progress" not in (tmp_path / "store/summary.md").read_text()
    for file in "store/junit.xml", "pytest.xml":
        assert 'failures="1"' in (tmp_path / file).read_text()


@pytest.mark.parametrize("own", [signal.SIG_DFL, lambda *_: None])
def test_a_cluster_gives_sigterm_back_and_spares_a_programs_handler(tmp_path, own):
    before = signal.signal(signal.SIGTERM, own)
    try:
        with start_cluster(world="sim", nodes=1, store=str(tmp_path)) as cluster:
            cluster.client("n1").write("x", 1)
            assert (signal.getsignal(signal.SIGTERM) == own) == callable(own)
        assert signal.getsignal(signal.SIGTERM) == own
    finally:
        signal.signal(signal.SIGTERM, before)


def test_a_killed_run_leaves_no_temporary_directory(tmp_path):
    with start(tmp_path, sys.executable, "-c", UNSTORED_RUN):
        wait_until((tmp_path / "ready").exists)
        assert [*tmp_path.glob("splitbrain-*")]
    wait_until(lambda: not [*tmp_path.glob("splitbrain-*")], 30)


def test_hypothesis_reports_its_example_and_the_error_of_the_store(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "test_examples.py").write_text(EXAMPLES)
    output = run([*PYTEST, "--tb=short"], tmp_path).stdout
    assert "AssertionError: the counterexample" in output
    assert "no report: " in output
    assert "Flaky" not in output
