"""A worker that is interrupted, or that inherits an unusual state from the hunt."""

import os
import signal
import sys

import pytest

from splitbrain.harness.campaigns.night import plan, trial
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.work import EntryJob, EntryRunner
from splitbrain.harness.options import parse_options
from splitbrain.harness.reading import report
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.workers.local import LocalPool

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs signals and priorities")


@pytest.mark.parametrize(("module", "step"), [(report, "write"), (trial, "collect_statistics")])
def test_ctrl_c_after_the_verdict_does_not_lose_a_failure(tmp_path, monkeypatch, module, step):
    original = getattr(module, step)

    def interrupt(*_):
        monkeypatch.setattr(module, step, original)
        raise KeyboardInterrupt

    monkeypatch.setattr(module, step, interrupt)
    words = ["--world=memory", "--system=memory", "--setting=fault=lose-writes", "--time-limit=0.5"]
    entry = plan.build_entry(parse_options([*words, "--rate=400", "--nemesis=none"]), "set", 1)
    entry.state = "running"
    context = TrialContext(known_causes=[], events={})
    EntryRunner(
        EntryJob(entry=entry, store=str(tmp_path), seconds=60, trial=context), lambda entry: None
    ).run()
    assert (entry.state, entry.outcomes) == ("done", ["invalid"])
    assert (tmp_path / entry.trial_runs[0].folder / "report.html").exists()


def test_a_worker_of_a_background_job_can_be_interrupted(tmp_path):
    """A script's `splitbrain hunt &` ignores SIGINT, and its children inherit that."""
    entry = plan.build_entry(parse_options(["--world=memory", "--system=memory", "--time-limit=1"]), "set", 1)
    entry.state = "running"
    job = EntryJob(
        entry=entry, store=str(tmp_path), seconds=60, trial=TrialContext(known_causes=[], events={})
    )
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        worker = LocalPool().start_worker(job, tmp_path / "output")
    finally:
        signal.signal(signal.SIGINT, handler)
    assert worker.receive_update().runs
    worker.interrupt()
    worker.confirm_update_saved()
    while (update := worker.receive_update()) is not None:
        entry = update
        worker.confirm_update_saved()
    worker.wait_for_exit()
    assert entry.state == "interrupted"


def test_a_simulated_worker_starts_under_nice(tmp_path, monkeypatch):
    """Under `nice -n 19`, only root may set the niceness to 10."""

    def set_priority(which, pid, niceness):
        if niceness < 19:
            raise PermissionError

    monkeypatch.setattr(os, "getpriority", lambda which, pid: 19)
    monkeypatch.setattr(os, "setpriority", set_priority)
    job = EntryJob(
        entry=plan.build_entry(parse_options(["--world=sim"]), "set", 1), store=str(tmp_path), seconds=60
    )
    worker = LocalPool().start_worker(job, tmp_path / "output")
    worker.process.kill()
    assert worker.wait_for_exit().startswith("its process was killed by SIGKILL")


@pytest.mark.parametrize(
    ("nemesis", "is_reusable"), [("kill[at=log:elected]", True), ("kill,mine:Fault", False), ("kill[", False)]
)
def test_a_worker_ends_after_a_users_own_fault(monkeypatch, nemesis, is_reusable):
    monkeypatch.setattr("threading.active_count", lambda: 1)
    entry = EntryRecord(system="etcd", world="netns", workload="set", nemesis=nemesis, seed=1, options=[])
    assert EntryJob(entry=entry, store="", seconds=1).is_process_reusable() == is_reusable
