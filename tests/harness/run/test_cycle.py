"""Faults that last until they have shown their result: in virtual time, and on real processes."""

import asyncio
import itertools
import shutil
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from benchmarks.judgement import default_files, runs
from benchmarks.judgement.defaults import DefaultCase
from splitbrain import History
from splitbrain.harness import assembly
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.generator import Operation
from splitbrain.harness.options import resolve
from splitbrain.harness.options.parsing import parse_run_options
from splitbrain.harness.run.cycle import FaultCycle, Turn
from splitbrain.harness.run.scheduler import starts_with_turns
from tests.support.commands import get_only_run, require_programs, run_test

CLUSTER = DefaultCase(
    "split-brain",
    "three",
    "partition-leader",
    "register",
    "0s",
    "0s",
    "data",
    "10s",
    "nothing",
    "named",
    "nothing",
)
SERVER = replace(
    CLUSTER, bug="wedges", layout="single", faults="pause+kill", takeover="none", leader="unnamed"
)
FORGETFUL = replace(SERVER, bug="forgets", faults="kill", workload="set", loses="30s")
PEAK = "--rate=2", "--peak-rate=40"
WORKER = replace(SERVER, bug="stuck-worker", layout="worker", faults="kill", workload="invariant")


def add_faults(run):
    faults = list_injected_faults(History.read(Path(run["path"], "history.jsonl")))
    return run | {"faults": faults, "lengths": [(one.end_ns - one.begin_ns) / 1e9 for one in faults]}


@pytest.fixture(scope="module")
def play(tmp_path_factory):
    """Return a function that runs a case of the benchmark, with further options."""
    directory = tmp_path_factory.mktemp("cycle")
    shutil.copytree(Path(runs.__file__).with_name("planted"), directory, dirs_exist_ok=True)
    batch = runs._Batch(runs.Settings(sys.executable, directory))

    def play(case, *options):
        (directory / "system.toml").write_text(default_files.format_system_file(case))
        words = "--system=system.toml", *default_files.list_options(case), *options
        run = batch.run(directory / "test.out", "test", *words)
        assert "path" in run, run
        return add_faults(run) | {"text": " ".join((directory / "test.out.log").read_text().split())}

    yield play
    batch.close()


@pytest.mark.parametrize(
    ("case", "outcome"),
    [
        (CLUSTER, "invalid"),
        (replace(CLUSTER, faults="partition"), "invalid"),
        (replace(CLUSTER, leader="unnamed", followers="reads", takeover="25s"), "invalid"),
        (replace(CLUSTER, leader="unnamed", followers="all"), "invalid"),
        (
            replace(CLUSTER, bug="lossy-takeover", faults="kill-leader", workload="set", leader="unnamed"),
            "invalid",
        ),
        (SERVER, "no liveness"),
        (replace(SERVER, recovery="30s"), "no liveness"),
        (FORGETFUL, "invalid"),
        (WORKER, "invalid"),
    ],
    ids=lambda one: getattr(one, "name", one),
)
def test_a_broken_system_fails_and_its_twin_passes_without_any_time(play, case, outcome):
    broken, twin = play(case), play(case.twin)
    assert broken["outcome"] == outcome, broken["summary"]
    assert twin["outcome"] in ("valid", "allowed"), twin["summary"]


def test_a_fast_system_gets_more_faults_and_a_slow_one_longer_ones(play):
    fast, slow = (play(replace(CLUSTER.twin, takeover=one), "--rate=30") for one in ("500ms", "20s"))
    assert len(fast["faults"]) >= 3 and max(fast["lengths"]) < 4 and fast["faults"][-1].end_ns < 17e9
    assert len(slow["faults"]) == 1 and 22 <= slow["lengths"][0] < 24
    assert "past its time limit" in slow["text"] and "past its time limit" not in fast["text"]


@pytest.mark.parametrize(
    ("changes", "outcome"),
    [
        ({}, "unknown"),
        ({"leader": "unnamed"}, "unknown"),
        ({"faults": "partition"}, "unknown"),
        ({"faults": "partition", "leader": "unnamed", "followers": "reads"}, "unknown"),
        ({"faults": "kill", "leader": "unnamed"}, "unknown"),
        ({"faults": "kill", "leader": "unnamed", "declares": "no-failover"}, "valid"),
        ({"declares": "no-failover"}, "valid"),
    ],
)
def test_a_missing_takeover_is_unknown_unless_the_file_says_that_there_is_no_failover(play, changes, outcome):
    run = play(replace(CLUSTER.twin, takeover="never", **changes))
    assert run["outcome"] == outcome, run["summary"]
    if outcome == "unknown":
        assert "set `failover`" in run["summary"] and "`without = []`" in run["summary"]
    elif "declares" in changes:
        assert max(run["lengths"]) < 5


def test_each_replica_stands_in_for_a_leader_that_the_system_does_not_name(play):
    run = play(replace(CLUSTER.twin, layout="five", faults="kill-leader", leader="unnamed"))
    assert sorted(node for fault in run["faults"] for node in fault.nodes) == ["n1", "n2", "n3", "n4", "n5"]


@pytest.mark.parametrize("declares", ["nothing", "no-failover"])
def test_a_plain_kill_hits_all_replicas_together_even_in_a_short_run(play, declares):
    case = replace(CLUSTER.twin, faults="kill", leader="unnamed", takeover="1s", declares=declares)
    victims = [fault.nodes for fault in play(case, "--time-limit=3")["faults"]]
    assert victims[-1] == {"n1", "n2", "n3"}
    assert declares == "nothing" or frozenset().union(*victims[:-1]) == victims[-1]


def test_no_fault_starts_before_a_slow_recovery_is_over(play):
    run = play(replace(SERVER.twin, recovery="15s"), "--time-limit=90")
    gaps = [later.begin_ns - one.end_ns for one, later in zip(run["faults"], run["faults"][1:], strict=False)]
    assert len(gaps) >= 3 and min(gaps) > 15e9


@pytest.mark.parametrize(("kind", "recovery_phases"), [("kill", 1), ("pause", 0)])
def test_only_a_restart_waits_for_the_recovery_phase_although_the_clients_are_served(kind, recovery_phases):
    """A prompt return of the service would miss a relapse, which the restart would then repair."""
    test = assembly.build_test(resolve.build_test_record(parse_run_options(["--world=sim"]), "set", kind))
    service = Mock(recovering={"an earlier fault"})
    cycle = FaultCycle(test, Mock(now=lambda: 0), Mock(), Mock(), service, AsyncMock())
    cycle._await_prompt_recovery = AsyncMock(return_value=True)
    cycle.await_whole_recovery = AsyncMock()
    asyncio.run(cycle.await_recovery(Turn(test.nemesis.series[0], [Operation(f"start-{kind}")], 1.0)))
    assert cycle.await_whole_recovery.await_count == recovery_phases


@pytest.mark.parametrize(
    ("case", "plan", "outcome"),
    [
        (SERVER, "pause[start=2 duration=3],kill[start=8 duration=1]", "no liveness"),
        (WORKER, "kill:db[start=2 duration=3],kill:worker[start=11 duration=1]", "invalid"),
    ],
    ids=["server", "worker"],
)
def test_a_recovery_that_the_users_times_hide_gets_one_more_fault_of_the_same_length(
    play, case, plan, outcome
):
    run = play(case, f"--nemesis={plan}")
    assert run["outcome"] == outcome, run["summary"]
    assert run["lengths"] == pytest.approx([3, 1, 3], abs=0.1)
    assert play(case.twin, f"--nemesis={plan}")["outcome"] == "valid"


@pytest.mark.parametrize(
    ("case", "plan"),
    [
        (SERVER.twin, "pause[start=2 duration=3],kill[start=8 duration=1]"),
        (SERVER, "pause[name=a start=2 duration=3],kill[during=a start=1 duration=3]"),
    ],
    ids=["seen", "on purpose"],
)
def test_no_fault_is_added_after_a_recovery_or_an_overlap_on_purpose(play, case, plan):
    assert len(play(case, f"--nemesis={plan}")["faults"]) == 2


def test_kinds_overlap_although_their_cycles_have_used_up_the_time_limit(play):
    run = play(CLUSTER.twin, "--nemesis=pause,kill", "--nodes=5", "--time-limit=10")
    first, second, *later = run["faults"]
    assert run["outcome"] == "valid" and first.end_ns < second.begin_ns
    assert any(one.end_ns > other.begin_ns for one, other in itertools.pairwise(later))


def test_faults_that_need_no_recovery_overlap_before_their_cycles():
    def is_cycled(nemesis):
        options = parse_run_options(["--world=netns", "--seed=1"])
        record = assembly.new_test_record(resolve.build_spec(options, "set", nemesis))
        return starts_with_turns(assembly.build_test(record))

    assert is_cycled("broken-disk:rotten") and is_cycled("pause,kill")
    assert not is_cycled("broken-disk:rotten,kill")


def test_the_peak_rate_applies_only_after_the_start_and_each_change_of_the_faults(play):
    run = play(CLUSTER.twin, "--nemesis=pause[target=n1 start=20 duration=20]", "--time-limit=60", *PEAK)
    ops = History.read(Path(run["path"], "history.jsonl")).ops
    sent = Counter(op.time // 10**10 for op in ops if op.type == "invoke")  # in tens of seconds
    assert min(sent[0], sent[2], sent[4]) > 100 and max(sent[1], sent[3], sent[5]) < 50


def test_the_users_times_are_kept_although_they_are_too_short_for_a_takeover(play):
    run = play(CLUSTER, "--nemesis=partition:leader[start=2 duration=4]")
    assert run["lengths"] == pytest.approx([4], abs=0.1) and "No failover was seen" in run["text"]


def test_a_loss_window_that_no_run_waits_for_is_unknown(play):
    run = play(replace(FORGETFUL, loses="3600s"))
    assert run["outcome"] == "unknown" and "lower `loses`" in run["summary"]


NIGHTLY = pytest.mark.nightly
STUCK = "--nemesis=kill:queue[start=2 duration=3],kill:worker[start=11 duration=1]"


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("file", "option", "old", "new", "outcome"),
    [
        ("pair.toml", "--nemesis=partition:leader", "", "", "invalid"),
        pytest.param("pair.toml", "--nemesis=partition:leader", "[leader]", "#", "invalid", marks=NIGHTLY),
        pytest.param("wedges.toml", "--nemesis=pause,kill", "", "", "no liveness", marks=NIGHTLY),
        pytest.param("wedges.toml", "--nemesis=pause,kill", " wedges", "", "valid", marks=NIGHTLY),
        pytest.param("forgets.toml", "--nemesis=kill", "", "", "invalid", marks=NIGHTLY),
        pytest.param("forgets.toml", "--nemesis=kill", " forgets", "", "valid", marks=NIGHTLY),
        pytest.param("stuck-worker.toml", STUCK, "", "", "invalid", marks=NIGHTLY),
        pytest.param("stuck-worker.toml", STUCK, "stuck-worker", "worker", "valid", marks=NIGHTLY),
    ],
)
def test_real_programs_that_passed_with_a_bug_and_their_twins(tmp_path, file, option, old, new, outcome):
    require_programs("python3", *["redis-server"] * (option == STUCK))
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    text = (tmp_path / file).read_text()
    (tmp_path / file).write_text(text.partition(old)[0] if new == "#" else text.replace(old, new))
    run = get_only_run(run_test(tmp_path, f"--system={file}", option, "--seed=1"))
    assert run["outcome"] == outcome, run["summary"]


NO_FAILOVER = "[available]\nwithout = []\n"


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("arguments", "declaration", "nemesis", "outcome"),
    [
        pytest.param("10", "", "partition", "invalid", id="two primaries"),
        pytest.param("3 broken", "", "kill", "unknown", id="broken failover", marks=NIGHTLY),
        pytest.param("0", "", "partition", "unknown", id="no failover", marks=NIGHTLY),
        pytest.param("0", NO_FAILOVER, "partition", "valid", id="declared", marks=NIGHTLY),
    ],
)
def test_standbys_that_redirect_need_no_leader_table(tmp_path, arguments, declaration, nemesis, outcome):
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    text = (tmp_path / "standby.toml").read_text().replace("{nodes} 10", f"{{nodes}} {arguments}")
    (tmp_path / "standby.toml").write_text(text + declaration)
    run = get_only_run(run_test(tmp_path, "--system=standby.toml", f"--nemesis={nemesis}", "--seed=1"))
    assert run["outcome"] == outcome, run["summary"]
    assert outcome != "unknown" or "No other node took over" in run["summary"]


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("flag", "outcome"), [("", "invalid"), (" fixed", "valid")], ids=["forgets its batch", "correct"]
)
@NIGHTLY
def test_a_restart_of_the_worker_repairs_no_stuck_work(tmp_path, flag, outcome):
    require_programs("redis-server")
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    text = (tmp_path / "mailer.toml").read_text().replace("mailer.py worker", f"mailer.py worker{flag}")
    (tmp_path / "mailer.toml").write_text(
        'recovery = "15s"\n' + text.replace("python3", sys.executable) + 'within = "5s"\n'
    )
    run = get_only_run(run_test(tmp_path, "--system=mailer.toml", "--nemesis=kill", "--seed=1"))
    assert run["outcome"] == outcome, run["summary"]


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_real_primary_that_no_file_names_is_killed_until_a_backup_takes_over(tmp_path):
    """The outcome is left open: a kill shows the bug only if a lost write is read before the next one."""
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    (tmp_path / "pair.toml").write_text((tmp_path / "pair.toml").read_text().partition("[leader]")[0])
    get_only_run(run_test(tmp_path, "--system=pair.toml", "--nemesis=kill:leader", "--seed=1"))
    (log,) = tmp_path.glob("store/latest/nodes/n2/log")
    assert "took over" in log.read_text()
