"""Faults that last until a takeover: their plans, and runs in the simulator and with real processes."""

import json
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import cross_check
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.nemesis.planned import compute_min_plan_seconds
from tests.harness.run.primary_store import write_file
from tests.support.commands import ROOT, SPLITBRAIN, get_only_run, require_programs, run, run_test

UNTIL = "duration=60 until=takeover"
SIMULATED = ("--world=sim", "--workload=register", "--nodes=3", "--rate=20", "--seed=1")


def list_faults(found):
    return list_injected_faults(History.read(Path(found["path"]) / "history.jsonl"))


def list_lengths(found):
    return [(fault.end_ns - fault.begin_ns) / 1e9 for fault in list_faults(found)]


def read_verdicts(found):
    return (Path(found["path"]) / "verdicts.json").read_text()


def test_the_faults_of_a_plan_need_the_sum_of_their_bounds():
    text = f"kill:leader[{UNTIL} min_duration=9],pause[target=n2 start=1 {UNTIL}]"
    assert format_plan(parse_plan(text)) == text
    assert compute_min_plan_seconds(parse_plan(text)) == 2 + 60 + 1 + 60


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("kill[duration=9 until=5s]", 'expected "takeover"'),
        ("kill[until=takeover]", "needs a `duration`"),
        (f"kill[{UNTIL} min_duration=61]", "needs a `duration`"),
        ("kill[min_duration=5]", "applies to a fault with `until`"),
        (f"clock[{UNTIL}]", "stops or cuts off no node"),
        (f"kill[{UNTIL} times=2]", "start once"),
        (f"kill[{UNTIL}],pause", "fault 2.*to all or to none"),
        (f"crash-images[duration=9],kill[{UNTIL}],pause", "to all or to none"),
    ],
)
def test_a_mistake_names_its_remedy(text, error):
    with pytest.raises(NemesisError, match=error):
        parse_plan(text)


def test_each_fault_ends_after_its_takeover_and_the_run_soon_after_the_last(tmp_path):
    plan = f"partition:leader[{UNTIL}],kill:follower[{UNTIL}],pause:leader[{UNTIL} min_duration=13]"
    found = get_only_run(run_test(tmp_path, *SIMULATED, f"--nemesis={plan}"))
    assert found["outcome"] == "valid", found["summary"]
    cut, kill, pause = list_lengths(found)
    assert 3 < cut <= 8 and 7 <= kill <= 8 and 13 <= pause <= 14  # proconsul's time for a failover is 4 s
    scenario = json.loads((Path(found["path"]) / "scenario.json").read_text())
    assert scenario["time_limit"] < scenario["recovered"] < 60


def test_a_broken_promise_outlasts_the_bound_and_ends_the_turns(tmp_path):
    plan = f"pause:leader[duration=5 until=takeover],kill:leader[{UNTIL}]"
    found = get_only_run(run_test(tmp_path, *SIMULATED, f"--nemesis={plan}", "--bug=WaitsForEveryVoter"))
    [pause] = list_lengths(found)
    assert found["outcome"] == "no liveness" and pause > 13
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], tmp_path).stdout)["runs"][0]
    assert again["outcome"] == "no liveness"


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_store_that_never_fails_over_gets_the_bound_and_no_verdict(tmp_path):
    plan = "kill[target=n1 duration=4 until=takeover],kill[target=n2 duration=4 until=takeover]"
    found = get_only_run(run_test(tmp_path, f"--system={write_file(tmp_path, '')}", f"--nemesis={plan}"))
    assert found["outcome"] == "unknown", found["summary"]  # replicas must show a takeover
    assert [sorted(fault.nodes) for fault in list_faults(found)] == [["n1"], ["n2"]]
    assert "No failover was seen while n1 was dead" in read_verdicts(found)


@pytest.mark.usefixtures("real_processes")
def test_a_node_that_does_not_recover_is_blamed_before_the_next_fault(tmp_path):
    system = Path(write_file(tmp_path, 'recovery = "2s"\nfailover = "1s"'))
    hang = "sh -c '[ -e {data}/db ] && exec sleep 600; exec \\\"$@\\\"' sh "
    system.write_text(system.read_text().replace('command = "', f'command = "{hang}'))
    plan = "kill[target=n2 duration=2 until=takeover],kill[target=n3 duration=2 until=takeover]"
    found = get_only_run(run_test(tmp_path, f"--system={system}", f"--nemesis={plan}"))
    assert found["outcome"] == "no liveness", found["summary"]
    assert [sorted(fault.nodes) for fault in list_faults(found)] == [["n2"]]


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(("election_ms", "bound", "is_seen"), [(1000, 40, True), (10000, 5, False)])
def test_etcd_without_a_named_leader_is_cut_in_turn(tmp_path, election_ms, bound, is_seen):
    require_programs("etcd")
    text = (ROOT / "docs/examples/programs/etcd.toml").read_text().partition("[leader]")[0]
    text = text.replace("--logger=zap", f"--election-timeout={election_ms}")
    (tmp_path / "etcd.toml").write_text(text)
    plan = ",".join(f"partition[target=n{number} duration={bound} until=takeover]" for number in (1, 2, 3))
    found = get_only_run(run_test(tmp_path, "--system=etcd.toml", f"--nemesis={plan}"))
    if not is_seen:  # the file names a time for its failover, so the run must see one
        assert (found["outcome"], "No other node took over" in found["summary"]) == ("unknown", True)
        return
    assert found["outcome"] == "valid", found["summary"]
    assert len(list_faults(found)) == 3
    assert "No failover was seen" not in read_verdicts(found)


@pytest.mark.parametrize(("bound", "count"), [(2, 1), (60, 2)])
def test_an_optional_turn_is_left_out_after_a_fault_that_lasted_its_bound(tmp_path, bound, count):
    plan = f"partition:leader[duration={bound} until=takeover],partition:leader[{UNTIL} optional=true]"
    found = get_only_run(run_test(tmp_path, *SIMULATED, f"--nemesis={plan}"))
    assert (found["outcome"], len(list_faults(found))) == ("valid", count)


def test_a_script_and_a_cross_check_last_as_long_as_the_faults_did(tmp_path):
    found = get_only_run(run_test(tmp_path, *SIMULATED, f"--nemesis=partition:leader[{UNTIL}]"))
    path = Path(found["path"])
    judged = cross_check.JudgedRun.read(store.read_test_record(path), path, store.read_results(path))
    script, _ = extract_script(judged.record, judged.history, "lost-write", path)
    calm = cross_check._build_record(judged, ["partition"], [])
    assert list_faults(found)[0].end_ns / 1e9 < script.time_limit == calm.time_limit < 20
