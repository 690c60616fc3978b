"""`splitbrain hunt` with real worker processes."""

import html
import shlex
import shutil
from pathlib import Path

import pytest

from splitbrain.harness.assembly import new_test_record
from splitbrain.harness.cli import main
from splitbrain.harness.options import parse_options, resolve
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.scenarios.scenario import read, simulate
from splitbrain.harness.store import read_test_record
from tests.support.night_command import last

SMALL = [
    "--world=sim",
    "--rate=100",
    "--concurrency=6",
    "--workload=register",
    "--nodes=3",
    "--time-limit=4",
    "--budget=1h",
    "--seed=2",
    "--checklist=off",
]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)


def test_a_hunt_finds_a_planted_bug(tmp_path, capsys):
    assert main(["hunt", *SMALL, "--trials=1", "--bug=AdvancesMatchIndexOnSend"]) == 1
    [cause] = summarize(last(tmp_path)).failures
    printed = capsys.readouterr().out
    assert f"FAILED: {cause.title}\n" in printed and "\n  In 1 trial" in printed
    assert "repeated in 1 of 1 rerun" in printed
    run = Path("store", cause.example_run_directory)
    assert {"report.html", "history.jsonl", "scenario.json"} <= {path.name for path in run.iterdir()}
    stored = read_test_record(run)
    again = resolve.build_spec(parse_options(shlex.split(cause.command)[2:]), stored.workload, stored.nemesis)
    record = new_test_record(again)  # it adds the features that the faults need
    for name in again.__struct_fields__:
        assert getattr(record, name) == getattr(stored, name)
    for page in ("index.html", "summary.md"):
        assert cause.description in html.unescape(Path("store", page).read_text())
    assert "First seen" not in Path("store/index.html").read_text()


def test_a_simulated_failure_is_narrowed_to_a_scenario_that_repeats(tmp_path, capsys):
    bug = ["--bug=NeverSyncs", "--workload=set", "--rate=10", "--time-limit=11"]
    faults = ["--nemesis=power:all[start=6s times=1],network[every=1s duration=0.5s]"]
    assert main(["hunt", *SMALL, *bug, *faults, "--trials=1"]) == 1
    cause = summarize(last(tmp_path)).failures[0]
    assert cause.fault_sets.fault_count >= 5 and cause.fault_sets.smallest_set.kinds == ("power",)
    file = Path("store", cause.smallest_run_directory, "scenario.json")
    assert simulate(read(file)).key == cause.name
    assert main(["shrink", "--runs=1", f"store/{cause.example_run_directory}"]) == 0
    assert f"Continuing from {file.resolve()}" in capsys.readouterr().err


def test_the_correct_agent_passes_the_same_trial_and_leaves_only_records(tmp_path):
    assert main(["hunt", *SMALL, "--trials=1"]) == 0
    night = last(tmp_path)
    summary = summarize(night)
    assert summary.outcomes == {"valid": 1}
    assert summary.faults.total() > 0
    for entry in night.entries:
        [run] = entry.runs
        assert {path.name for path in Path("store", run.folder).iterdir()} == {"test.json", "verdicts.json"}
    page = Path("store/index.html").read_text()
    assert "0 failed, 1 valid, 0 without a verdict" in page
    assert "What the hunt tried" in page


def test_the_page_of_a_night_has_the_trials_of_its_hunts(tmp_path):
    table = 'system = "memory"\nworkload = "set"\nnemesis = "none"\ntime-limit = 0.3\n'
    (tmp_path / "night.toml").write_text(f"[[hunts]]\n{table}trials = 1\n[[runs]]\n{table}")
    assert main(["night", "night.toml"]) == 0
    shown = build_night_view(read_store(Path("store")))
    assert (len(shown.nights), len(shown.runs)) == (1, 2)
    assert [len(grid.rows) for grid in shown.grids] == [1]


def test_a_system_that_does_not_start_ends_the_hunt_with_its_own_message(tmp_path, capsys):
    assert main(["hunt", "--system=memory", "--setting=fault=typo", "--jobs=1", "--budget=1h"]) == 5
    assert len(last(tmp_path).entries) == 1
    first, second = capsys.readouterr().err.splitlines()
    assert first.startswith("splitbrain hunt: memory does not start: the memory system knows no fault 'typo'")
    assert second.startswith("To try it alone: splitbrain test --system=memory")


@pytest.mark.nightly
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_hunt_on_etcd(tmp_path):
    """Debian's etcd has published bugs, so trials may fail. They must test something."""
    if (missing := resolve.choose_world(parse_options([]))) is not None:
        pytest.skip(missing)
    assert main(["hunt", "--system=etcd", "--budget=1h", "--trials=8", "--seed=1", "--checklist=off"]) in (
        0,
        1,
        3,
        4,
    )
    summary = summarize(last(tmp_path))
    assert summary.conclusive_trial_count > summary.outcomes.total() / 2
    assert summary.faults.total() >= 20
    assert "a member saved a snapshot" not in summary.gaps["Never happened"]


@pytest.mark.nightly
def test_proconsul_logs_every_event_of_its_search_space(tmp_path):
    small = [
        f"--setting=raft_{one}"
        for one in ("snapshot_threshold=10", "snapshot_interval=1s", "trailing_logs=0")
    ]
    faults = ["--nemesis=partition:one", "--interval=12", "--fault-duration=9", "--time-limit=27"]
    trial = ["--world=sim", "--workload=set", "--nodes=3", "--rate=20", "--moment=", *small, *faults]
    assert main(["hunt", *trial, "--trials=1", "--seed=1"]) == 0
    assert not summarize(last(tmp_path)).gaps.get("Never happened")
