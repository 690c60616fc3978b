"""The checklist and its faults on real processes."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt.planner import Planner
from splitbrain.harness.cli import main
from splitbrain.harness.store import night, night_files
from tests.support.commands import SPLITBRAIN, require_programs, run, run_test
from tests.support.night_command import last

pytestmark = pytest.mark.timeout(600)

RELAY = f"--system={Path(__file__).with_name('relay.toml')}"
EARLY_START = "kill:db[name=outage start=~1 duration=4],kill:api[during=outage start=0.5 duration=0.2]"


def run_relay(directory, bug, nemesis):
    options = [RELAY, f"--setting=BUG={bug}", f"--nemesis={nemesis}", "--time-limit=6", "--rate=20"]
    [found] = run_test(directory, *options)["runs"]
    return found


def test_the_first_failure_is_confirmed_before_the_next_cell(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    system = ["--world=sim", "--workload=register", "--rate=5", "--bug=WaitsForEveryVoter"]
    code = main(["hunt", *system, "--trials=2", "--jobs=1", "--budget=1h", "--seed=1"])
    assert code == store.EXIT_CODES["no liveness"]
    leader, follower = last(tmp_path).entries
    assert [(entry.state, entry.unfinished_causes) for entry in (leader, follower)] == [("done", [])] * 2
    assert [run.role for run in leader.runs] == ["trial", "trial", "control"]
    rerun, control, next_cell = (
        (tmp_path / "store" / run.folder / "test.json").stat().st_mtime_ns
        for run in (*leader.runs[1:], follower.runs[0])
    )
    assert rerun < control < next_cell
    failed, unfaulted = (tmp_path / "store" / run.folder for run in leader.runs[::2])
    assert store.read_test_record(unfaulted).time_limit < store.read_results(failed).seconds + 1


def test_a_resumed_hunt_has_the_reruns_that_it_had_deferred(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    system = ["--world=sim", "--workload=register", "--rate=5", "--bug=WaitsForEveryVoter"]
    with monkeypatch.context() as patch:
        patch.setattr(Planner, "_build_rerun_row", Mock(side_effect=KeyboardInterrupt))
        assert main(["hunt", *system, "--trials=2", "--jobs=1", "--budget=1h", "--seed=1"]) == 130
    record, [directory] = last(tmp_path), night_files.list_nights(tmp_path / "store")
    assert [run.role for run in record.entries[0].runs] == ["trial"]
    record.entries[0].options.append("--agent=my-store")
    store.write(directory / "night.json", record)
    assert main(["hunt", "--resume", "--jobs=1"]) == 64
    record.entries[0].options.pop()
    record.entries[0].runs.append(night.RunRecord())  # as if Ctrl-C had ended a rerun
    store.write(directory / "night.json", record)
    assert main(["hunt", "--resume", "--jobs=1"]) == store.EXIT_CODES["no liveness"]
    leader = last(tmp_path).entries[0]
    assert (leader.state, leader.unfinished_causes, len(leader.trial_runs)) == ("done", [], 2)


@pytest.mark.usefixtures("real_processes")
def test_a_caller_that_exits_at_its_start_is_a_finding(tmp_path):
    found = run_relay(tmp_path, "needs-db", EARLY_START)
    assert found["outcome"] == "valid", found["summary"]
    assert "ConnectionRefusedError" in found["findings"]["api exits if it starts without db"]


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_caller_that_then_stays_down_has_crashed(tmp_path):
    assert run_relay(tmp_path, "never-starts-again", EARLY_START)["outcome"] == "crashed"


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(("bug", "outcome"), [("resolves-once", "no liveness"), ("none", "valid")])
def test_an_outage_after_a_new_address_fails(tmp_path, bug, outcome):
    assert run_relay(tmp_path, bug, "readdress:db[start=~2 duration=1]")["outcome"] == outcome


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(("bug", "code"), [("forgets", 1), ("none", 0)])
def test_the_first_trial_of_a_short_night_kills_the_database(tmp_path, bug, code):
    (tmp_path / "night.toml").write_text(f'[[hunts]]\nbudget = "2min"\ntrials = 1\nsetting = "BUG={bug}"')
    done = run([*SPLITBRAIN, "night", "night.toml", "--json", RELAY], tmp_path)
    assert done.returncode == code, done.stderr
    cells = json.loads(done.stdout)["hunts"][0]["checklist"]["cells"]
    assert [(cell["row"], cell["column"]) for cell in cells if cell["run"]] == [("db", "crash")]


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_primary_without_a_failover_passes_its_crash(tmp_path):
    require_programs("pg_config")
    done = run(
        [*SPLITBRAIN, "hunt", "--system=postgres", "--checklist=only", "--trials=1", "--json"], tmp_path
    )
    assert done.returncode == 0, done.stderr
    cells = json.loads(done.stdout)["hunts"][0]["checklist"]["cells"]
    [cell] = [cell for cell in cells if cell["run"]]
    assert (cell["row"], cell["column"]) == ("each leader (set)", "cut off")
