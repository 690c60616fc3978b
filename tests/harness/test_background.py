"""A run in the background hands its output and its results to the session."""

import io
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
