"""Workers hand their runs' output and results to the session, and only suitable runs overlap."""

import io
import signal
import sys
from contextlib import closing
from types import SimpleNamespace

import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.options import read_options, resolve
from splitbrain.harness.options.parsing import parse_options, parse_run_options
from splitbrain.harness.store import StoreError
from splitbrain.harness.suite import overlap
from splitbrain.harness.suite.job import RunJob
from splitbrain.harness.suite.overlap import OverlappingRuns, can_overlap, create_pool
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobResult

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="runs overlap only on Linux")


def build_job(root, workload="set", seconds=0.5):
    words = ["--world=memory", "--system=memory", "--seed=1", f"--time-limit={seconds}", f"--store={root}"]
    options = parse_run_options(words)
    return RunJob(resolve.build_test_record(options, workload, "none"), options, is_brief=False)


def test_a_later_run_is_shown_while_the_first_goes_on_and_the_end_of_the_session_stops_both(tmp_path):
    endless, short, terminal = build_job(tmp_path, "register", 3600), build_job(tmp_path), io.StringIO()
    with closing(OverlappingRuns(LocalPool(2), [endless, short])) as runs:
        _, results = runs.follow("set-none", terminal)
        assert results.outcome == "valid" and "set-none" in terminal.getvalue()
        assert runs.has_started("register-none") and runs.has_runs()
        (worker,) = runs._group.running
    assert worker.process.returncode is not None


def test_only_a_run_that_recorded_nothing_may_be_repeated(tmp_path):
    job = build_job(tmp_path)
    with closing(OverlappingRuns(LocalPool(2), [job])) as runs:
        directory, results = runs.follow("set-none", io.StringIO())
        killed = JobResult(job, [directory], "its process was killed by SIGKILL")
        assert runs._read_results(killed) == (directory, results)
        (directory / "verdicts.json").unlink()  # as after a full disk
        with pytest.raises(StoreError, match="ended without a verdict"):
            runs._read_results(killed)
        (directory / "history.jsonl").write_text("")
        assert runs._read_results(killed) is None


@pytest.mark.parametrize("is_followed", [True, False], ids=["followed", "closed"])
def test_a_stopped_run_does_not_hold_up_the_session(tmp_path, monkeypatch, is_followed):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", "overrun=3")
    with closing(OverlappingRuns(LocalPool(2), [build_job(tmp_path, seconds=3600)])) as runs:
        runs._start_runs()
        (worker,) = runs._group.running
        while not any(path.stat().st_size for path in tmp_path.glob("*/*/history.jsonl")):
            assert not runs._group.wait(0.05)
        worker.process.send_signal(signal.SIGSTOP)
        if is_followed:
            _, results = runs.follow("set-none", io.StringIO())
            assert results.outcome == "unknown" and "a signal had stopped it" in results.summary
    assert worker.process.returncode is not None


@pytest.mark.parametrize(
    ("words", "flags", "jobs"),
    [
        ("--world=netns --nemesis=partition", {}, 6),
        ("--world=netns --nemesis=partition --bug=NeverRefutes", {}, 6),
        ("--world=netns --nemesis=partition --rate=20", {}, 2),
        ("--world=netns --nemesis=kill --system=etcd --workload=set,register", {}, 2),
        ("--world=sim --nemesis=partition", {}, 2),
        ("--world=netns --stop-on-violation", {}, None),
        ("--world=netns", {"usepdb": True}, None),
        ("--world=netns --share=run:/tmp", {}, None),
        ("--world=netns --system=own:System", {}, None),
        ("--world=netns --workload=set,own:Workload", {}, None),
    ],
)
def test_the_options_decide_how_many_runs_overlap_on_two_cores(monkeypatch, words, flags, jobs):
    monkeypatch.setattr(overlap.capacity, "count_parallel_runs", lambda per_core=1: 2 * per_core)
    option = parse_options(words.split())
    vars(option).update({"usepdb": False, "trace": False, "setuponly": False, **flags})
    items = [SimpleNamespace(path=ROOT / "harness" / "test_promises.py")] * 2
    may_overlap = can_overlap(SimpleNamespace(option=option), items)
    assert (create_pool(read_options(option), 2, None).least if may_overlap else None) == jobs


def test_the_latest_run_is_the_one_at_which_the_session_has_stopped(tmp_path):
    jobs = [build_job(tmp_path), build_job(tmp_path, "register", 3600)]
    with closing(OverlappingRuns(LocalPool(2), jobs)) as runs:
        directory, _ = runs.follow("set-none", io.StringIO())
        store.create_run_directory(tmp_path, "later")
    assert (tmp_path / "latest").resolve() == directory


@pytest.mark.parametrize(("seconds_per_turn", "turns"), [(1.0, 8), (3.0, 16)])
def test_the_runs_wait_for_more_seeds_on_slow_cores(monkeypatch, seconds_per_turn, turns):
    seeds = SimpleNamespace(updates=[])
    monkeypatch.setattr(
        overlap, "time", SimpleNamespace(monotonic=lambda: seconds_per_turn * len(seeds.updates))
    )
    with closing(OverlappingRuns(LocalPool(2), [])) as runs:
        monkeypatch.setattr(runs, "_list_running", lambda kind: [seeds])
        while runs._do_seeds_go_first():
            seeds.updates.append("a turn")
    assert len(seeds.updates) == turns
