"""What the first failure does to the other runs of a session."""

import io
import re
import sys
from contextlib import closing

import pytest

from splitbrain import ROOT
from splitbrain.harness import assembly, store
from splitbrain.harness.options import resolve
from splitbrain.harness.options.parsing import parse_run_options
from splitbrain.harness.runner import Run
from splitbrain.harness.suite.causes import iter_cause_lines
from splitbrain.harness.suite.first_failure import (
    STOPPED,
    SessionSupervisor,
    is_stopped_by_other_test,
    signal_failure,
)
from splitbrain.harness.suite.job import RunJob
from splitbrain.harness.suite.overlap import OverlappingRuns
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.local import LocalPool
from tests.support import sessions

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="runs overlap only on Linux")
SUITE = ROOT / "harness" / "test_promises.py"


def build_endless_job(root, workload, *words):
    """Return a run of the fake system that is supervised like one of the main job."""
    common = ["--seed=1", "--time-limit=3600", "--rate=500", f"--store={root}"]
    fake = parse_run_options(["--world=memory", "--system=memory", *common, *words])
    main = parse_run_options(["--world=memory", "--nemesis=partition", *common])
    return RunJob(resolve.build_test_record(fake, workload, "none"), main, is_brief=True)


def test_a_failure_cuts_off_a_correct_run_which_then_neither_passes_nor_fails(tmp_path):
    correct = build_endless_job(tmp_path, "register")
    broken = build_endless_job(tmp_path, "set", "--setting=fault=lose-writes")
    with closing(OverlappingRuns(LocalPool(2), [correct, broken], stops_at_first_failure=True)) as runs:
        _, stopped = runs.follow("register-none", io.StringIO())
        _, failed = runs.follow("set-none", io.StringIO())
    assert stopped.outcome == "unknown" and is_stopped_by_other_test(stopped)
    assert failed.outcome == "invalid" and not is_stopped_by_other_test(failed)


def test_without_x_a_failure_stops_no_other_run(tmp_path):
    correct = build_endless_job(tmp_path, "register", "--time-limit=2")
    broken = build_endless_job(tmp_path, "set", "--setting=fault=lose-writes")
    with closing(OverlappingRuns(LocalPool(2), [correct, broken])) as runs:
        outcomes = [runs.follow(name, io.StringIO())[1].outcome for name in ("set-none", "register-none")]
    assert outcomes == ["invalid", "valid"]


def test_a_run_that_has_not_started_by_the_first_failed_test_is_skipped(tmp_path):
    jobs = [build_endless_job(tmp_path, "set")]
    with closing(OverlappingRuns(LocalPool(2), jobs, stops_at_first_failure=True)) as runs:
        runs.note_failed_test()
        with pytest.raises(pytest.skip.Exception, match=STOPPED):
            runs.follow("set-none", io.StringIO())


@pytest.mark.skipif(capacity.count_parallel_runs() < 2, reason="the runs must overlap")
def test_x_ends_a_correct_cluster_and_prints_the_one_that_failed(tmp_path, real_processes):
    options = ("--nemesis=partition", "--seed=1", "--bug=AppliesBeforeCommit", "--time-limit=600", "-x")
    done = sessions.run(str(SUITE), *options, "-k", "set-partition or gossip-partition", cwd=tmp_path)
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout
    assert re.search(rf"^gossip-partition +{STOPPED}$", done.stdout, re.MULTILINE), done.stdout
    assert "\nFAILED  " in done.stdout and "1 failed, 1 skipped" in done.stdout
    assert store.read_results(tmp_path / "store" / "latest").is_red
    assert store.read_results(tmp_path / "store" / "gossip-partition" / "latest").outcome == "unknown"


def test_only_the_first_failure_of_a_session_is_announced(tmp_path):
    terminal = io.StringIO()
    for name in ("set", "append"):
        SessionSupervisor(terminal, signals=tmp_path).announce_failure(name, "n1 has crashed.")
    assert terminal.getvalue() == "set has failed: n1 has crashed.\n"


def test_notes_on_progress_end_at_the_first_failure(tmp_path):
    options = parse_run_options(["--world=netns", "--seed=1"])
    record, terminal = resolve.build_test_record(options, "set", "none"), io.StringIO()
    run = Run(record, assembly.build_test(record), resolve.build_world(options))
    supervisor = SessionSupervisor(terminal, signals=tmp_path, is_brief=True)
    supervisor.ends_at_failure = True
    with supervisor.watch_run(run, tmp_path):
        run.world.tell("early note")
        signal_failure(tmp_path)
        run.world.tell("late note")
    assert "early note" in terminal.getvalue() and "late note" not in terminal.getvalue()


def test_each_further_cause_takes_three_lines():
    lines = ["Expected: a", "Fault: b", "Seen: c", "Where: d", "  from e"]
    common = {"title": "", "seed": None, "rank": [], "lines": lines, "again": "", "report": "", "test": ""}
    causes = [{**common, "key": key} for key in "abc"]
    assert len([*iter_cause_lines(causes)]) - len([*iter_cause_lines(causes[:1])]) == 2 * 3
