"""Faults that follow each other, or an operator's action, closely. The system runs in virtual time."""

from itertools import pairwise

import msgspec
import pytest

from splitbrain import generator as gen
from splitbrain.harness import assembly
from splitbrain.harness.faults.timeline import list_cluster_fault_states, list_effective_faults
from splitbrain.harness.generator import SECOND, Operation
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History
from splitbrain.harness.options import parse_options, resolve
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.nemesis import NemesisError
from splitbrain.nemesis.moments import parse_moment_option
from splitbrain.nemesis.tracks import Track, schedule_tracks
from tests.support import commands

SMALL = ["--world=sim", "--nodes=3", "--rate=5", "--concurrency=3", "--seed=1"]


def build(nemesis, *words):
    options = parse_options([*SMALL, *words])
    return assembly.build_test(resolve.build_test_record(options, "set", nemesis)), resolve.build_world(
        options
    )


def run(directory, nemesis, *words):
    problems = run_synchronously(*build(nemesis, *words), directory, PhaseRecorder())
    assert not problems
    return History.read(directory / "history.jsonl")


@pytest.mark.parametrize("kind", ["kill", "partition"])
def test_rolling_faults_hit_the_nodes_in_rotation(tmp_path, kind):
    faults = list_effective_faults(
        run(tmp_path, f"{kind}:rolling", "--interval=2", "--fault-duration=1", "--time-limit=9")
    )
    hit = [str(fault.value.get("nodes") or fault.value["cut"]) for fault in faults]
    assert len(hit) >= 5
    assert len(set(hit[:3])) == 3
    assert hit[3:] == hit[:-3]
    assert all(0 < later.begin_ns - earlier.end_ns < 1.1 * SECOND for earlier, later in pairwise(faults))


@pytest.mark.parametrize(
    "nemesis", ["terminate:rolling", "partition:rolling", "kill:rolling,kill:all[start=0.1 duration=0.2]"]
)
def test_an_unfinished_rotation_is_reported(tmp_path, nemesis):
    test, world = build(nemesis, "--interval=12", "--fault-duration=6", "--time-limit=6")
    [problem] = run_synchronously(test, world, tmp_path, PhaseRecorder())
    assert (problem.kind, problem.code) == ("untested", "unfinished-rotation")


@pytest.mark.parametrize("kind", ["kill", "partition"])
def test_a_rotation_need_not_reach_nodes_that_are_no_servers(tmp_path, kind):
    words = ["--nodes=4", "--servers=3", "--interval=2", "--fault-duration=1", "--time-limit=9"]
    assert not run_synchronously(*build(f"{kind}:rolling", *words), tmp_path, PhaseRecorder())


def test_a_second_check_repeats_what_the_run_did_not_test(tmp_path):
    options = ["--workload=set", "--nemesis=kill:rolling", "--fault-duration=6", "--time-limit=7"]
    for command in (["test", *SMALL, *options], ["check", "store/latest"]):
        done = commands.run([*commands.SPLITBRAIN, *command], tmp_path)
        assert done.returncode == 0
        assert "not tested: The rolling kill never reached n" in done.stdout


def test_a_relapse_is_brief_and_follows_the_recovery_closely(tmp_path):
    history = run(tmp_path, "pause:relapse", "--interval=2", "--fault-duration=1", "--time-limit=12")
    faults = list_effective_faults(history)
    assert len(faults) >= 6
    for first, second in zip(faults[::2], faults[1:-1:2], strict=False):
        assert second.end_ns - second.begin_ns < 0.4 * SECOND < first.end_ns - first.begin_ns
        assert first.nodes <= second.nodes or second.value["target"] == "leader"


def test_a_paused_leader_wakes_before_its_paused_successor(tmp_path):
    history = run(tmp_path, "pause:successive", "--interval=7", "--fault-duration=6", "--time-limit=25")
    first, both, second = [one.paused for one in list_cluster_fault_states(history) if one.paused][:3]
    assert len(first) == len(second) == 1
    assert first != second
    assert both == first | second
    alone, overlap, *_ = list_effective_faults(history)
    assert overlap.begin_ns - alone.begin_ns > 5.5 * SECOND
    assert overlap.end_ns - overlap.begin_ns > 4 * SECOND  # less the time to find the successor


def test_a_straggler_stays_out_through_several_other_faults(tmp_path):
    words = ["--interval=2", "--fault-duration=0.5", "--time-limit=12"]
    faults = list_effective_faults(run(tmp_path, "partition:straggler,pause:rolling", *words))
    first, second, *_ = (fault for fault in faults if fault.kind == "partition")
    assert sum(first.begin_ns < fault.begin_ns < first.end_ns for fault in faults) >= 2
    assert second.begin_ns - first.end_ns > 1.9 * SECOND
    assert first.value["cut"] != second.value["cut"]


def test_a_fault_follows_an_action_on_its_node_within_the_delay(tmp_path):
    words = ["--moment=action+0.2", "--interval=2", "--fault-duration=0.5", "--time-limit=12"]
    faults = list_effective_faults(run(tmp_path, "maintenance:reload,pause:one", *words))
    pairs = [(action, fault) for action, fault in pairwise(faults) if fault.kind == "pause"]
    assert len(pairs) >= 2
    for action, fault in pairs:
        assert action.kind == "maintenance"
        assert fault.nodes <= action.nodes
        assert 0 < fault.begin_ns - action.begin_ns <= 0.21 * SECOND
        assert fault.end_ns - fault.begin_ns >= 0.2 * SECOND


def test_a_fault_that_starts_late_keeps_its_length():
    times = {2: "start-kill", 3: "stop-kill", 4: "start-kill", 6: "stop-kill"}
    schedule = gen.to_generator([Operation(f, time=at * SECOND) for at, f in times.items()])

    def complete(begun):
        return msgspec.structs.replace(begun, time=begun.time + 3 * SECOND)

    track = Track(schedule, key="kill", kind="kill", keeps_lengths=True)
    events = simulate(gen.nemesis(schedule_tracks([track])), complete)
    assert [event.time // SECOND for event in events] == [2, 5, 6, 9, 9, 12, 14, 17]


def test_a_moment_may_have_a_delay():
    assert parse_moment_option("log+0.05:a+1:b") == ("log:a+1:b", 0.05)
    assert parse_moment_option("log:a+1") == ("log:a+1", 0.0)
    for wrong in ("log+:a", "log+1", "action+-1", "action:a", "election+nan"):
        with pytest.raises(NemesisError, match="no trigger"):
            parse_moment_option(wrong)


@pytest.mark.parametrize(
    ("nemesis", "words", "message"),
    [
        ("kill:rolling,kill:leader", [], "rolling cannot be combined"),
        ("clock:constant,clock:one", [], "name no other target"),
        ("kill", ["--moment=action"], "needs an operator's action"),
    ],
)
def test_a_contradiction_is_refused(nemesis, words, message):
    with pytest.raises(NemesisError, match=message):
        build(nemesis, *words)
