"""`splitbrain night` as people run it: done, followed up, interrupted, gone on with."""

from __future__ import annotations

import dataclasses
import io
import os
import runpy
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness import cli, store
from splitbrain.harness.campaigns.night import work
from splitbrain.harness.campaigns.night.plan import read as read_plan
from splitbrain.harness.campaigns.shrinking import shrink
from splitbrain.harness.execution import run_in_store
from splitbrain.harness.reading import index
from splitbrain.harness.scenarios.scenario import read, simulate, simulate_seed
from splitbrain.harness.simulation import seeds
from splitbrain.harness.store import file_locks, night_files
from splitbrain.harness.store import night as record
from splitbrain.harness.store.night import EntryRecord
from tests.support.night_command import ROOT, begin, last, plan
from tests.support.privileges import require_root

QUICK = """
[[runs]]
system = "memory"
world = "memory"
workload = "set"
time-limit = 1
"""


def run(cwd: Path, *arguments: str, expect: int) -> str:
    output = io.StringIO()
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(output), redirect_stderr(output):
        patch.chdir(cwd)
        patch.syspath_prepend(cwd)
        patch.setattr("signal.signal", lambda *_: None)
        assert cli.main(["night", *arguments]) == expect, output.getvalue()
    return output.getvalue()


def wait_for(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.mark.nightly
def test_a_failure_is_done_again_and_a_process_that_dies_costs_its_own_run(tmp_path: Path) -> None:
    (tmp_path / "deadly.py").write_text(
        "import os\n"
        "from splitbrain.harness.systems.memory.adapter import Memory\n"
        "class Deadly(Memory):\n"
        "    async def start(self, cluster, options, node):\n"
        "        os.abort()\n"
    )
    broken = plan(
        tmp_path, f'{QUICK}setting = "fault=lose-writes"\n{QUICK.replace("memory", "deadly:Deadly", 1)}'
    )
    told = run(tmp_path, broken, expect=1)
    entries = {entry.system: entry for entry in last(tmp_path).entries}
    lost, dead = entries["memory"], entries["deadly:Deadly"]
    assert (lost.state, lost.outcome) == ("done", "invalid")
    assert [one.outcome for one in lost.runs] == ["invalid", "invalid"]
    assert len({one.folder for one in lost.runs}) == 2
    assert all(one.folder and (tmp_path / "store" / one.folder / "report.html").exists() for one in lost.runs)
    assert "invalid in 2 of 2 runs: memory memory set none" in told

    assert dead.state == "interrupted"
    assert dead.reason.startswith("its process was killed by SIGABRT")
    assert [one.outcome for one in dead.runs] == [None]


def test_a_night_that_could_set_nothing_up_says_that_nothing_was_tested(tmp_path: Path) -> None:
    text = '[[runs]]\nworld = "sim"\nworkload = "register"\nagent = "python /nowhere.py"\n'
    assert "Nothing was tested" in run(tmp_path, plan(tmp_path, text), expect=5)
    assert "Nothing was tested" in (tmp_path / "store" / "summary.md").read_text().splitlines()[0]


def test_the_manual_lists_every_exit_code_of_a_night() -> None:
    manual = (ROOT / "docs/how-to/nightly.md").read_text()
    codes = {*store.EXIT_CODES.values(), cli.USAGE_ERROR, cli.OWN_BUG, 128 + signal.SIGINT}
    assert [code for code in codes if f"\n| {code} | " not in manual] == []


@pytest.mark.parametrize("outcome", ["invalid", "unknown"])
def test_a_rerun_that_passes_does_not_hide_the_failure_of_the_sweep(outcome, tmp_path, monkeypatch) -> None:
    def only_in_the_sweep(swept):
        if outcome == "unknown":
            raise RuntimeError("a bug of the simulator")
        played = simulate_seed(msgspec.structs.replace(swept, bug="AppliesNondeterministically"))
        return dataclasses.replace(played, record=swept)  # the rerun gets no bug

    monkeypatch.setattr(seeds, "simulate_seed", only_in_the_sweep)
    text = '[[runs]]\nworld = "sim"\nworkload = "register"\nnodes = 3\ntime-limit = 3\nrate = 20\n'
    (entry,) = read_plan(tmp_path / plan(tmp_path, text), [], seed=0).entries
    entry.state, root, saved = "running", tmp_path / "store", []
    job = work.EntryJob(entry=entry, store=str(root), seconds=600)
    work.EntryRunner(job, lambda entry: saved.append(entry.outcome)).run()
    assert (entry.state, entry.outcomes, entry.failures) == ("done", [outcome, "valid"], [outcome])
    assert set(saved) == {None, outcome}  # a night that is killed at any point has recorded no pass
    failed = root / entry.runs[0].folder
    assert store.read_results(failed).outcome == outcome
    assert cli.main(["check", str(failed / "report.html")]) == store.EXIT_CODES[outcome]
    index.update(root)
    assert "kept" not in (root / "summary.md").read_text().splitlines()[0]


def test_a_failed_run_that_ctrl_c_ended_is_not_rerun(tmp_path, monkeypatch):
    def fail_and_absorb_ctrl_c(*arguments, real=run_in_store, **options):
        directory, results = real(*arguments, **options)
        problems = [store.ProblemRecord(kind="interrupted", message="stopped by Ctrl-C")]
        return directory, msgspec.structs.replace(results, outcome="invalid", problems=problems)

    monkeypatch.setattr("splitbrain.harness.campaigns.night.runs.run_in_store", fail_and_absorb_ctrl_c)
    (entry,) = read_plan(tmp_path / plan(tmp_path, QUICK), [], seed=0).entries
    entry.state = "running"
    work.EntryRunner(
        work.EntryJob(entry=entry, store=str(tmp_path / "store"), seconds=600), lambda _: None
    ).run()
    assert (entry.state, entry.outcomes) == ("done", ["invalid"])


def test_one_quiet_run_mends_nothing(tmp_path: Path) -> None:
    (entry,) = read_plan(tmp_path / plan(tmp_path, QUICK), [], seed=0).entries
    entry.state, entry.priority = "running", record.FAILED_BEFORE
    work.EntryRunner(
        work.EntryJob(entry=entry, store=str(tmp_path / "store"), seconds=600), lambda entry: None
    ).run()
    assert (entry.state, entry.outcomes) == ("done", ["valid", "valid"])


@pytest.mark.nightly
def test_a_failure_in_the_simulator_is_made_small_beside_its_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shrink, "shrink", partial(shrink.shrink, runs_max=45))
    text = '[[runs]]\nworld = "sim"\nworkload = "register"\nseeds = 5\ntime-limit = 2\nrate = 20\n'
    path = tmp_path / plan(tmp_path, f'{text}bug = "AppliesNondeterministically"')
    (entry,) = read_plan(path, [], seed=0).entries
    entry.state = "running"
    work.EntryRunner(
        work.EntryJob(entry=entry, store=str(tmp_path / "store"), seconds=600), lambda entry: None
    ).run()
    assert (entry.state, entry.tried, entry.outcome, len(entry.runs)) == ("done", 1, "invalid", 1)
    assert entry.runs[0].folder is not None
    folder = tmp_path / "store" / entry.runs[0].folder
    small, whole = read(folder / night_files.SMALL), read(folder / "scenario.json")
    assert len(small.operations) < len(whole.operations)
    assert small.failure == whole.failure == simulate(small).failure == "invalid: Equal States"
    assert small.failure in (folder / night_files.SCRIPT).read_text()
    with pytest.raises(AssertionError):
        next(
            test()
            for name, test in runpy.run_path(str(folder / night_files.TEST)).items()
            if name.startswith("test_")
        )


@pytest.mark.parametrize(
    "number",
    [
        signal.SIGKILL,
        pytest.param(signal.SIGINT, marks=pytest.mark.nightly),
        pytest.param(signal.SIGTERM, marks=pytest.mark.nightly),
    ],
)
def test_a_night_that_was_interrupted_is_true_and_goes_on_when_asked(number: int, tmp_path: Path) -> None:
    slow = QUICK.replace("time-limit = 1", "time-limit = [1, 60]").replace("set", "set,register")
    with begin(tmp_path, plan(tmp_path, slow), "--jobs=2") as night:
        wait_for(lambda: bool(night_files.list_nights(tmp_path / "store")))

        def under_way() -> list[EntryRecord]:
            return [one for one in last(tmp_path).entries if one.state == "running" and one.runs]

        def done() -> list[EntryRecord]:
            return [one for one in last(tmp_path).entries if one.state == "done"]

        wait_for(lambda: len(done()) == 2 and len(under_way()) == 2)
        histories = [tmp_path / "store" / str(one.runs[0].folder) / "history.jsonl" for one in under_way()]
        wait_for(lambda: all(history.exists() and history.stat().st_size for history in histories))
        night.send_signal(number)
        if number == signal.SIGTERM:  # as timeout(1) does
            time.sleep(0.1)
            night.send_signal(number)
        out, err = night.communicate(timeout=600)
    assert night.returncode == (-number if number == signal.SIGKILL else 130), out + err
    halted = last(tmp_path)
    assert halted.finished is None
    assert sorted(one.state for one in halted.entries) == ["done", "done", "interrupted", "interrupted"]
    if number != signal.SIGKILL:
        assert "continue it with splitbrain night --resume" in err
    # Whatever was under way notices by itself that its night is dead: soon, and long before its own end.
    wait_for(lambda: not any(file_locks.is_held(history.parent / store.LOCK) for history in histories))
    for history in histories:
        assert (history.parent / "report.html").exists() == (number != signal.SIGKILL)
    sizes = [history.stat().st_size for history in histories]

    finished = run(tmp_path, "--resume", "--budget=10s", expect=0)
    assert "did not fit into the budget" in finished, "a run of a minute has no place in ten seconds"
    after = last(tmp_path)
    assert after.finished is not None
    assert [one for one in after.entries if one.state == "done"] == done()
    assert [history.stat().st_size for history in histories] == sizes, "somebody still writes there"
    assert "was finished at" in run(tmp_path, "--resume", expect=64)


@pytest.mark.nightly
def test_a_night_on_a_full_disk_goes_on_once_there_is_room(tmp_path: Path) -> None:
    require_root("mounts a small disk")
    (tmp_path / "store").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=80M", "tmpfs", tmp_path / "store"], check=True)
    try:
        ballast = tmp_path / "store" / "ballast"
        ballast.write_bytes(bytes(30 << 20))
        told = run(tmp_path, plan(tmp_path, QUICK), expect=5)
        assert "too few for another run; continue it with splitbrain night --resume" in told
        assert [entry.state for entry in last(tmp_path).entries] == ["planned"]
        ballast.unlink()
        run(tmp_path, "--resume", expect=0)
        assert [entry.outcome for entry in last(tmp_path).entries] == ["valid"]
    finally:
        subprocess.run(["umount", tmp_path / "store"], check=True)


@pytest.mark.nightly
def test_pytest_does_the_same_night(tmp_path: Path) -> None:
    path = plan(tmp_path, f'{QUICK}setting = "fault=lose-writes"\n{QUICK}')
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.harness.cli", "test", "--nightly", f"--plan={path}", "-v"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
        timeout=600,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    assert "test_promise[set-none-memory-time-limit=1] PASSED" in done.stdout
    assert "test_promise[set-none-memory-time-limit=1-setting=fault=lose-writes] FAILED" in done.stdout
    assert "\nrepeated: invalid: " in done.stdout
    night = last(tmp_path)
    assert night.finished is not None and [entry.state for entry in night.entries] == ["done", "done"]
