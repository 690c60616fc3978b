"""A run in the background hands its output and its results to the session."""

import io
from contextlib import closing

import msgspec

from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.suite.background import BackgroundRun


def test_a_run_has_results_only_if_its_store_has_them(tmp_path):
    plan = SweepPlan(workloads=("set",), nemesis="none", system="memory", rate=200.0, time_limit=0.5)
    record = msgspec.structs.replace(plan.build_test_record("set", seed=1), world="memory")
    terminal = io.StringIO()
    with closing(BackgroundRun(record, tmp_path)) as run:
        directory, results = run.follow(terminal)
        assert results.outcome == "valid" and record.name in terminal.getvalue()
        (directory / "verdicts.json").unlink()  # as after a full disk
        assert run.follow(terminal) is None
