"""A run in the background hands its output and its results to the session."""

import io
import signal
import time
from contextlib import closing

import msgspec
import pytest

from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.store import StoreError
from splitbrain.harness.suite.background import BackgroundRun


def test_only_a_run_that_recorded_nothing_may_be_repeated(tmp_path):
    plan = SweepPlan(workloads=("set",), nemesis="none", system="memory", rate=200.0, time_limit=0.5)
    record = msgspec.structs.replace(plan.build_test_record("set", seed=1), world="memory")
    terminal = io.StringIO()
    with closing(BackgroundRun(record, tmp_path)) as run:
        directory, results = run.follow(terminal)
        assert results.outcome == "valid" and record.name in terminal.getvalue()
        run._process.returncode = -9  # as if it was killed after its verdict
        assert run.follow(terminal) == (directory, results)
        (directory / "verdicts.json").unlink()  # as after a full disk
        with pytest.raises(StoreError, match="ended without a verdict"):
            run.follow(terminal)
        (directory / "history.jsonl").write_text("")
        assert run.follow(terminal) is None


@pytest.mark.parametrize("is_followed", [True, False], ids=["followed", "closed"])
def test_a_stopped_run_does_not_hold_up_the_session(tmp_path, monkeypatch, is_followed):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", "overrun=3")
    plan = SweepPlan(workloads=("set",), nemesis="none", system="memory", rate=200.0, time_limit=3600)
    record = msgspec.structs.replace(plan.build_test_record("set", seed=1), world="memory")
    with closing(BackgroundRun(record, tmp_path)) as run:
        while not any(path.stat().st_size for path in tmp_path.glob("*/*/history.jsonl")):
            assert run._process.poll() is None
            time.sleep(0.05)
        run._process.send_signal(signal.SIGSTOP)
        if is_followed:
            _, results = run.follow(io.StringIO())
            assert results.outcome == "unknown" and "a signal had stopped it" in results.summary
    assert run._process.returncode is not None
