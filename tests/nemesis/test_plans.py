"""Runs fault plans, and reads what they did from the history."""

import shutil
from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import assembly, cli
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_fault_script_steps
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.shrink import shrink
from splitbrain.harness.campaigns.shrinking.steps import select_fault_steps
from splitbrain.harness.faults.kinds.record import PLANNED_FAULT
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.records.spec import Spec, generate_node_names
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.fault_script import FaultScript
from splitbrain.harness.scenarios.scenario import Fault, Scenario, simulate, simulate_seed
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.worlds.sim import Sim
from splitbrain.nemesis.values import list_victims

EXAMPLE = str(Path(__file__).parents[2] / "docs/examples/plans/successor.toml")
PLANS = Path(__file__).with_name("plans")
SNAPSHOTS = {"raft_snapshot_threshold": "4", "raft_snapshot_interval": "1s"}


def record(nemesis, nodes=3, **fields):
    usual = {"seed": 1, "world": "sim", "workload": "register", "rate": 8.0, "time_limit": 12.0}
    return assembly.new_test_record(
        Spec(nemesis=nemesis, nodes=generate_node_names(nodes), servers=nodes, **usual | fields)
    )


def play(nemesis, **fields):
    """Return the faults of a run, which must pass and replay exactly."""
    run = simulate_seed(record(nemesis, **fields))
    assert run.results.outcome == "valid", run.results.summary
    ours, again = (
        [(op.time, op.type, op.f, op.value) for op in one.history.ops if op.process != "nemesis"]
        for one in (run, simulate(run.scenario))
    )
    assert ours == again
    return list_injected_faults(run.history)


def spans(faults, kind):
    return [(round(one.begin_ns / 1e9, 1), round(one.end_ns / 1e9, 1)) for one in faults if one.kind == kind]


def check_example(faults):
    cut, kill = faults[:2]
    assert (cut.kind, cut.value["target"], kill.kind) == ("partition", "leader", "kill")
    assert "note" not in cut.value | kill.value
    assert cut.begin_ns < kill.begin_ns < cut.end_ns
    assert kill.value["moment"] == "log:snapshot"
    assert len(kill.nodes) == 1 and kill.nodes.isdisjoint(list_victims(cut.value))


def test_the_example_kills_the_successor_during_the_cut():
    check_example(play(EXAMPLE, extra=SNAPSHOTS, rate=20.0))


@pytest.mark.skipif(not shutil.which("etcd"), reason="needs etcd")
def test_the_example_runs_on_etcd(tmp_path):
    options = "--system=etcd --workload=register --nodes=3 --setting=snapshot-count=10 --time-limit=13"
    assert cli.main(["test", *options.split(), f"--nemesis={EXAMPLE}", f"--store={tmp_path}"]) == 0
    path = next(tmp_path.rglob("history.jsonl"))
    faults = list_injected_faults(History.read(path))
    check_example(faults)
    [killed] = faults[1].nodes
    assert "became leader" in (path.parent / "nodes" / killed / "log").read_text()


def test_each_fault_has_its_own_times():
    faults = play("pause:n1[start=1 every=3 duration=0.5 times=3],partition:n2[start=2 duration=6]")
    assert spans(faults, "pause") == [(1, 1.5), (4, 4.5), (7, 7.5)]
    assert spans(faults, "partition") == [(2, 8)]
    assert {(fault.kind, fault.start.begun.value) for fault in faults} == {
        ("pause", "n1"),
        ("partition", "n2"),
    }


def test_a_fault_follows_each_end_of_another_and_hits_the_same_node():
    faults = play("partition:one[name=a every=5 duration=1],pause:same[after=a start=0.5 duration=2]")
    assert spans(faults, "pause") == [(3.5, 5.5), (8.5, 10.5)]
    assert [list_victims(one.value) for one in faults[::2]] == [one.value["nodes"] for one in faults[1::2]]


def test_a_fault_repeats_only_during_another():
    faults = play("disk:all[name=a start=3 duration=2.5],pause:n1[during=a every=1 duration=0.2]")
    assert spans(faults, "pause") == [(3, 3.2), (4, 4.2), (5, 5.2)]


def test_two_kills_overlap_and_lose_the_majority():
    run = simulate_seed(record(str(PLANS / "overlap-kills.toml"), time_limit=13.0, rate=20.0))
    assert spans(list_injected_faults(run.history), "kill") == [(2, 12), (5, 7)]
    served = [done.time / 1e9 for _, done in run.history.pairs() if done and done.type == "ok"]
    assert not [at for at in served if 5.1 < at < 7] and [at for at in served if 7 < at < 12]


def test_two_delays_overlap():
    faults = play(str(PLANS / "two-delays.toml"), time_limit=13.0)
    assert spans(faults, "network") == [(2, 12)] * 2
    assert [one.value["latency_ms"] for one in faults] == [20, 80]


def test_faults_of_an_exclusive_kind_take_turns_and_report_the_delay():
    plan = "maintenance:n1:snapshot[start=1 duration=3],maintenance:n2:snapshot[start=2 duration=3]"
    run = simulate_seed(record(plan, time_limit=8.0))
    assert spans(list_injected_faults(run.history), "maintenance") == [(1, 4), (4, 7)]
    assert any("maintenance #2 started 2.0 s later" in one.summary for one in run.results.verdicts)


@pytest.mark.parametrize(
    "kind", ["kill", "pause", "power", "terminate", "partition", "network", "clock", "disk"]
)
def test_a_fault_during_one_of_its_kind_has_its_own_victims_and_end(kind):
    plan = f"{kind}[name=a target=n1 start=1 duration=4],{kind}[target=n2 during=a start=1 duration=1]"
    faults = play(plan + f",{kind}[target=n3 during=a start=3]", time_limit=6.0)
    assert [one.value[PLANNED_FAULT] for one in faults] == [f"{kind} 'a'", f"{kind} #2", f"{kind} #3"]
    assert [list_victims(one.value) for one in faults] == [["n1"], ["n2"], ["n3"]]
    assert spans(faults, kind) == [(1, 5), (2, 3), (4, 5)]


def test_shrinking_keeps_the_identities_of_overlapping_faults():
    cut = {"cut": [[a, b] for other in ("n2", "n3") for a, b in (("n1", other), (other, "n1"))]}
    faults = [Fault(0.5, "start-partition", cut, "long"), Fault(1.0, "start-partition", cut, "brief")]
    scenario = Scenario(
        workload="register", nodes=3, servers=3, concurrency=3, reads="stale", time_limit=7.0, final=False,
        operations=[Invocation(6.0, 1, "write", "x", 1), Invocation(6.5, 0, "read", "x")],
        faults=[*faults, Fault(1.5, "stop-partition", None, "brief")],
    )  # fmt: skip
    small = shrink(scenario, runs_max=12)
    assert len(small.faults) < 3 and None not in {one.key for one in small.faults}
    assert simulate(small).shown == small.failure is not None


def test_a_script_heals_one_fault_by_its_key_and_all_without_one(tmp_path):
    run = simulate_seed(record("kill:n1[start=1 duration=4],kill:n2[start=2 duration=1]", time_limit=6.0))
    steps = [one.step for one in extract_fault_script_steps(run.history)]
    assert [(step.f, step.key[-1]) for step in steps] == [
        *(("start-kill", "1"), ("start-kill", "2"), ("stop-kill", "2"), ("stop-kill", "1"))
    ]
    assert [(step.after, step.key) for step in select_fault_steps(steps, [0])] == [
        (1, "kill #1"),
        (4, "kill #1"),
    ]
    for name, stop, ends in (("new", steps[2], [5, 3]), ("old", replace(steps[2], key=None), [3, 3])):
        script = FaultScript("", [*steps[:2], stop, steps[3]])
        scenario = Scenario(workload="register", nodes=3, servers=3, rate=2.0, time_limit=5.5, script=script)
        (tmp_path / name).mkdir()
        run_synchronously(build_script_test(scenario), Sim(), tmp_path / name, PhaseRecorder())
        faults = list_injected_faults(History.read(tmp_path / name / "history.jsonl"))
        assert [end for _, end in spans(faults, "kill")] == ends


@pytest.mark.parametrize(
    ("fault", "field", "links"),
    [
        ("partition[between=n1/n2", "cut", "12 21"),
        ("partition[from=n1 to=n2+node-3", "cut", "12 13"),
        ("partition[from=all to=n2", "cut", "12 32"),
        ("network:latency[between=n1+n2/n3", "links", "13 23 31 32"),
        ("network:loss[target=n1", "links", "12 13 21 31"),
    ],
)
def test_a_plan_names_links(fault, field, links):
    [done] = play(f"{fault} start=1 duration=2]", time_limit=4.0)
    assert " ".join(a[1] + b[1] for a, b in done.value[field]) == links


@pytest.mark.parametrize(
    "kind", ["clock", "disk", "membership:restart", "maintenance:snapshot", "crash-point:written:entries"]
)
def test_any_kind_takes_any_victim(kind):
    [done] = play(f"{kind}[target=n2 start=1 duration=2]", time_limit=4.0)
    assert list_victims(done.value) == ["n2"]


@pytest.mark.parametrize("plan", ["kill:n1+n2[start=1 duration=2]", "pause:n1+n2"])
def test_a_list_of_victims_may_follow_a_colon(plan):
    assert sorted(list_victims(play(plan, time_limit=7.0)[0].value)) == ["n1", "n2"]


def test_a_follower_is_not_the_leader():
    disk, pause = play("disk:leader[start=1 duration=1],pause:follower[start=3 duration=1]", time_limit=5.0)
    assert len(disk.nodes | pause.nodes) == 2


def test_each_fault_has_its_own_place():
    faults = play(
        "maintenance:one:snapshot[start=3 duration=1],pause:one[at=action duration=0.2],"
        "partition:leader[start=6 at=election duration=1]"
    )
    assert [one.value.get("moment") for one in faults] == [None, "action", "election"]
    assert faults[0].nodes == faults[1].nodes


@pytest.mark.parametrize(("timeout", "kills"), [("", []), ("timeout=1.5", [(2.5, 3.5)])])
def test_a_place_that_never_comes_delays_no_other_fault_and_is_no_pass(timeout, kills):
    plan = f"kill:n1[start=1 duration=1 at=log:rain {timeout}],pause:n2[start=4 duration=1]"
    run = simulate_seed(record(plan, time_limit=6.0))
    faults = list_injected_faults(run.history)
    assert (spans(faults, "kill"), spans(faults, "pause")) == (kills, [(4, 5)])
    assert run.results.outcome == "unknown" and "log:rain, for kill #1" in run.results.summary


def test_a_fault_that_misses_is_reported_although_another_of_its_kind_hits():
    plan = "kill:n1[start=1 duration=3],pause:n1[start=2 duration=1],pause:n2[start=5 duration=1]"
    results = simulate_seed(record(plan, time_limit=7.0)).results
    assert results.outcome == "unknown" and "plan's entry “pause #2” took effect" in results.summary


def test_the_options_apply_to_faults_without_their_own_timing():
    faults = play("pause:one,disk:n1[start=1 duration=9]", interval=2.0, fault_duration=0.2)
    pauses = spans(faults, "pause")
    assert len(pauses) == 5 and all(end - start < 0.45 for start, end in pauses)
    assert len({round(b[0] - a[0], 1) for a, b in pairwise(pauses)}) > 1
    assert "--interval" in assembly.build_test(record("pause[every=3]", interval=2.0)).nemesis.skipped


def test_the_default_time_limit_has_room_for_the_plan():
    assert assembly.find_default_time_limit(record("kill[name=a start=60 duration=9],pause[after=a]")) > 74
    assert assembly.find_default_time_limit(record("kill[every=~60]")) > 120
    assert (
        assembly.find_default_time_limit(record("maintenance[start=1 duration=40],maintenance[duration=40]"))
        > 81
    )


@pytest.mark.parametrize(
    ("lines", "remedy"),
    [
        ('kind = "kil"', "did you mean kill?"),
        ('kind = "syscall"', "the world cannot"),
        ('kind = "no.module:Class"', "no.module"),
        ('kind = "kill"\ndurration = 1', "did you mean duration?"),
        ('kind = "kill"\ntarget = "n9"', "n1, n2, n3"),
        ('kind = "kill"\ntarget = "node-4"', "n1, n2, n3"),
        ('kind = "kill"\ntarget = "successor"', "`during` or `after`"),
        ('kind = "kill"\nvariant = "gentle"', "there are"),
        ('kind = "kill"\nduration = "soon"', '"10s"'),
        ('kind = "kill"\nduration = true', '"10s"'),
        ('kind = "kill"\nduration = "1h"', "--time-limit"),
        ('kind = "kill"\nat = "5s"', "`start`"),
        ('kind = "kill"\nat = "action"', "maintenance"),
        ('kind = "kill"\nduring = "cat"', "'cut'"),
        ('kind = "kill"\nname = "cut"', "rename"),
        ('kind = "kill"\nevery = 1\n"duration" = 2', "longer"),
        ('kind = "kill"\nevery = 1e-9', "limit"),
        ('kind = "kill"\nbetween = ["n1", "n2"]', "use `target`"),
        ('kind = "network"\nbetween = ["n1", "n9"]', "n1, n2, n3"),
        ('kind = "network"\nfrom = "n1"', "both"),
        ('kind = "partition"\ntarget = "all"', "leave some out"),
    ],
)
def test_a_mistake_gets_its_line_and_the_remedy(tmp_path, lines, remedy):
    text = '[[faults]] # target = 1\nname = "cut"\nkind = "partition"\nat.log = """\n[[faults]]"""'
    text += f"\n[[faults]]\n{lines}"
    (path := tmp_path / "plan.toml").write_text(text + "\n[[faults]]\nkind = 'pause'\nduration = 1\n")
    with pytest.raises(NemesisError) as error:
        assembly.build_test(record(str(path)))
    assert str(error.value).startswith(f"{path}:{len(text.splitlines())}: ")
    assert remedy in str(error.value)


def test_a_moment_does_not_pass_while_overdue_faults_start():
    plan = "membership:one:restart[start=1 duration=1],disk:next-leader[start=1 duration=1],"
    faults = play(plan + "pause:one[start=0 at=action duration=0.2]")
    assert [one.kind for one in faults] == ["membership", "pause", "disk"]


def test_same_means_the_victims_of_the_occurrence_that_the_fault_follows():
    faults = play("pause:one[name=a every=2 duration=0.5],disk:same[after=a start=1.6 duration=0.1]")
    pauses, disks = ([one.nodes for one in faults if one.kind == kind] for kind in ("pause", "disk"))
    assert disks == pauses[:-1] != pauses[1:]


def test_a_duration_that_was_missed_is_reported():
    run = simulate_seed(record("clock:next-leader[start=1 duration=5]", time_limit=6.0))
    [summary] = (one.summary for one in run.results.verdicts if one.checker == "faults")
    assert "not 5 s as planned: raise" in summary


def test_a_fault_that_finds_its_victim_too_late_is_no_fault_during_the_other():
    run = simulate_seed(
        record("disk:n1[name=a start=1 duration=0.2],pause:next-leader[during=a]", time_limit=6.0)
    )
    assert spans(list_injected_faults(run.history), "disk") == [(1, 1.2)]
    assert run.results.outcome == "unknown" and "plan's entry “pause #2” took effect" in run.results.summary


def test_a_script_keeps_the_jitter_and_the_leader_of_a_plan():
    run = simulate_seed(
        record(
            "partition[between=follower/leader start=1 duration=1],"
            "pause:one[start=4 duration=1 at=election+0.5]",
            time_limit=6.0,
        )
    )
    cut, _, pause, _ = (one.step for one in extract_fault_script_steps(run.history))
    assert cut.leader == list_injected_faults(run.history)[0].leaders[0][1]
    assert 0 < pause.jitter <= 0.5


def test_a_fault_that_could_never_start_is_refused():
    with pytest.raises(NemesisError, match=r"fault 3 .* the end of a"):
        assembly.build_test(record("maintenance[name=a],clock[name=b during=a],maintenance[during=b]"))
    with pytest.raises(NemesisError, match="cannot overlap"):
        assembly.build_test(record("maintenance[name=a],maintenance[during=a]"))
