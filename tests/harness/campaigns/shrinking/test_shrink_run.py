"""`splitbrain shrink` turns a real run into a script and a test, and `splitbrain replay` repeats it."""

from __future__ import annotations

import os
import runpy
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking import script_runs
from splitbrain.harness.campaigns.shrinking.script_formatting import format_script_as_pytest_test
from splitbrain.harness.campaigns.shrinking.script_runs import repeat_script, run_script
from splitbrain.harness.campaigns.shrinking.steps import get_script
from splitbrain.harness.cli import main
from splitbrain.harness.history import History
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario, read, write
from splitbrain.harness.store import repeats
from splitbrain.harness.worlds.netns.cluster import Netns

COMMAND = [sys.executable, "-m", "splitbrain.harness.cli"]
LOST = "Acknowledged writes were lost"
LOSING = Scenario(
    system="memory",
    world="memory",
    workload="set",
    nodes=3,
    servers=3,
    extra={"fault": "lose-writes"},
    rate=400.0,
    time_limit=1.0,
    script=FaultScript(
        LOST, [ScriptStep(0.3, "start-pause", {"nodes": ["n1"]}), ScriptStep(0.05, "stop-pause")]
    ),
)
FIXED = msgspec.structs.replace(LOSING, extra={})


@pytest.fixture(scope="module")
def failed_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = run_script(LOSING, tmp_path_factory.mktemp("store"))
    assert run.has_symptom
    return run.directory


def test_ctrl_c_keeps_the_best_script_and_leaves_nothing_else(tmp_path: Path) -> None:
    write(LOSING, tmp_path / "large.json")
    command = [*COMMAND, "shrink", "--trust", "--jobs=1", str(tmp_path / "large.json")]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, process_group=0
    ) as process:
        assert process.stderr is not None
        assert any("failed in 1 of 1 runs" in line for line in process.stderr)
        assert get_script(read(tmp_path / "large.small.json")).symptom == LOST  # saved before the end
        os.killpg(process.pid, signal.SIGINT)
        output, errors = process.communicate()
    assert process.returncode == 130 and "Traceback" not in errors
    assert f"-> {LOST}, in " in output and "stopped by Ctrl-C; to go on: splitbrain shrink" in output
    assert {path.name for path in tmp_path.iterdir()} == {
        "large.json",
        "large.small.json",
        "test_large_small.py",
    }


@pytest.mark.parametrize(
    ("scenario", "code", "verdict"),
    [(LOSING, 1, "the failure returned after"), (FIXED, 0, "the failure did not return in")],
)
def test_a_replay_is_brief_and_says_whether_the_failure_returned(
    scenario: Scenario, code: int, verdict: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write(scenario, tmp_path / "script.json")
    words = [
        "replay",
        "--trust",
        str(tmp_path / "script.json"),
        "--budget=1",
        f"--store={tmp_path / 'store'}",
    ]
    assert main(words) == code
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) < 12 and lines[-2].startswith(verdict)
    assert (page := Path(lines[-1].removeprefix("report: "))).exists()
    (tmp_path / "script.json").unlink()
    assert read(Path(store.read_test_record(page.parent).command[-1])) == scenario


def test_a_run_that_is_repeated_at_normal_speed_keeps_its_script(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_late = [False, True]
    monkeypatch.setattr(script_runs, "needs_rerun_at_normal_speed", lambda results: is_late.pop())
    run = run_script(LOSING, tmp_path)
    assert not is_late and len(store.list_runs(tmp_path)) == 2
    assert History.read(run.directory / "history.jsonl").nemesis[0][0].value == "step 1"


@pytest.mark.parametrize(("wait", "is_read"), [(None, True), (2.5, True), (0.1, False)])
def test_a_replay_measures_skewed_clocks_unless_a_step_is_near(wait, is_read, tmp_path: Path) -> None:
    if why := Netns().explain_missing_capabilities().get("clock reading"):
        pytest.skip(why)
    skew = ScriptStep(0.0, "start-clock", {"clocks": {"n1": {"offset": 60}}})
    script = FaultScript(LOST, [ScriptStep(wait, "stop-pause")] if wait else [], background=[skew])
    scenario = Scenario(world="netns", workload="set", nodes=1, servers=1, time_limit=3.0, script=script)
    history = History.read(run_script(scenario, tmp_path).directory / "history.jsonl")
    readings = [done.value["offsets"] for begun, done in history.nemesis if begun.f == "check-offsets"]
    assert readings[:1] == [{"n1": pytest.approx(60, abs=1)}] * is_read


def test_a_search_keeps_its_smallest_failed_run_beside_the_original(tmp_path: Path) -> None:
    original = run_script(LOSING, tmp_path).directory
    repeats.write(original, repeats.Repeats(symptom=LOST, fault_count=3))
    assert main(["shrink", "--trust", "--jobs=1", "--runs=2", str(original / "script.json")]) == 0
    record = repeats.read(original)
    assert sum(one.failures for one in record.sets) == 2 and record.is_out_of_time
    smallest = (original / record.run).resolve()
    assert {*store.list_runs(tmp_path)} == {original, smallest} != {original}
    assert store.read_test_record(smallest).command[-1] == str(smallest / "script.json")
    assert (smallest / "report.html").exists() and (tmp_path / "latest").samefile(original)


def test_a_given_command_is_recorded(tmp_path: Path) -> None:
    [run] = repeat_script(FIXED, tmp_path, 1.0, ["make", "replay"])
    assert store.read_test_record(run.directory).command == ["make", "replay"]


def test_the_generated_test_fails_with_the_bug(tmp_path: Path) -> None:
    (tmp_path / "generated.py").write_text(format_script_as_pytest_test(LOSING))
    test = runpy.run_path(str(tmp_path / "generated.py"))["test_set_acknowledged_writes_were_lost"]
    with pytest.raises(AssertionError):
        test(tmp_path)
    assert [store.read_results(run).outcome for run in store.list_runs(tmp_path)] == ["invalid"]


@pytest.mark.parametrize(
    ("word", "message"),
    [
        ("--symptom=crash", "has only: lost-write"),
        ("--budget=soon", "--budget: must be a time"),
        ("--out=nowhere/small.json", "there is no directory nowhere"),
    ],
)
def test_a_wrong_option_is_refused_before_the_search(
    failed_run: Path, word: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["shrink", "--trust", str(failed_run), word]) == 64
    assert message in capsys.readouterr().err


def test_only_a_failed_run_can_be_shrunk(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["shrink", str(run_script(FIXED, tmp_path).directory)]) == 64
    assert "the run is valid, so there is nothing to shrink" in capsys.readouterr().err
    assert main(["shrink", str(tmp_path)]) == 64
    assert "name the directory of one run" in capsys.readouterr().err
    assert main(["shrink", "7", "--budget=1min"]) == 64
    assert "--budget: it applies only to a real run" in capsys.readouterr().err


def test_a_run_that_names_a_command_needs_trust(
    failed_run: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("history.jsonl", "verdicts.json"):
        (tmp_path / name).write_bytes((failed_run / name).read_bytes())
    store.write_test_record(
        tmp_path, msgspec.structs.replace(store.read_test_record(failed_run), agent=["true"])
    )
    assert main(["shrink", str(tmp_path)]) == 65
    assert "add --trust" in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_planted_bug_on_real_processes_shrinks_to_a_few_faults_and_returns(tmp_path: Path) -> None:
    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*COMMAND, *words], cwd=tmp_path, capture_output=True, text=True, check=False)

    bug = "--bug=AcknowledgesBeforeReplication", "--workload=set", "--nodes=3", "--rate=40", "--world=netns"
    faults = "--nemesis=partition:leader,pause:one", "--interval=6", "--fault-duration=4", "--time-limit=26"
    assert any(run("test", *bug, *faults, f"--seed={seed}").returncode == 1 for seed in range(3))
    shrunk = run("shrink", "store/latest", "--out=small.json", "--runs=10", "--jobs=2")
    assert shrunk.returncode == 0, shrunk.stderr
    script = get_script(read(tmp_path / "small.json"))
    assert script.symptom == "lost-write" and 1 <= len(script.faults) <= 3 and script.failures >= 2, (
        shrunk.stdout
    )
    assert "the failure returned" in run("replay", "small.json", "--budget=5min").stdout
