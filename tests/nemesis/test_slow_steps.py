"""A step that waits holds up no other fault, no heal and no Ctrl-C."""

import asyncio
import signal

import msgspec
import pytest

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_fault_script_steps
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.steps import select_fault_steps
from splitbrain.harness.faults.kinds.record import START_DELAY
from splitbrain.harness.history import History
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios import files
from splitbrain.harness.scenarios.fault_script import FaultScript
from splitbrain.harness.scenarios.scenario import Fault, Scenario, simulate, simulate_seed
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.worlds.memory import Memory as MemoryWorld
from splitbrain.harness.worlds.memory import MemoryCluster
from splitbrain.harness.worlds.sim import Sim

ORDERED = "pause:n1[name=hang start=1 duration={}],terminate:n3[during=hang start=1 duration=1]"


def record(nemesis, **fields):
    usual = {"seed": 1, "world": "sim", "workload": "register", "rate": 5.0, "time_limit": 8.0}
    return assembly.new_test_record(
        Spec(nemesis=nemesis, nodes=["n1", "n2", "n3"], servers=3, **usual | fields)
    )


def make_restarts_ordered(monkeypatch):
    """Like a StatefulSet with OrderedReady, restart n3 only while n1 is not paused."""
    start = Proconsul.start

    async def start_in_order(self, cluster, options, node):
        if node == "n3" and cluster.exits:
            while await cluster.is_paused("n1"):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await start(self, cluster, options, node)

    monkeypatch.setattr(Proconsul, "start", start_in_order)


def get_span(history, f):
    begun, completed = next(pair for pair in history.nemesis if pair[0].f == f)
    assert completed.error is None
    return round(begun.time / 1e9, 1), round(completed.time / 1e9, 1)


def play(nemesis, tmp_path, **fields):
    """Return a run, which its stored scenario must repeat exactly."""
    run = simulate_seed(record(nemesis, **fields))
    files.write(run.scenario, tmp_path / "scenario.json")
    again = simulate(files.read(tmp_path / "scenario.json"))
    ours, theirs = (
        [(op.time, op.type, op.f, op.value) for op in one.history.ops if op.process != "nemesis"]
        for one in (run, again)
    )
    assert ours == theirs
    assert [one.to_list()[:2] for one in again.scenario.faults] == [
        one.to_list()[:2] for one in run.scenario.faults
    ]
    assert not run.results.problems
    return run


def test_a_slow_restart_holds_up_neither_a_heal_nor_a_start(monkeypatch, tmp_path):
    make_restarts_ordered(monkeypatch)
    history = play(ORDERED.format(5) + ",partition:n2[start=4 duration=1]", tmp_path).history
    assert get_span(history, "stop-terminate") == (3, 6)
    assert [get_span(history, f)[0] for f in ("start-partition", "stop-partition", "stop-pause")] == [4, 5, 6]


@pytest.mark.parametrize("duration", [1, 6], ids=["restart under way", "restart by the heal"])
def test_a_slow_restart_does_not_hold_up_the_final_heal(monkeypatch, tmp_path, duration):
    make_restarts_ordered(monkeypatch)
    run = play(f"pause:n1[start=1 duration=7],terminate:n3[start=2 duration={duration}]", tmp_path)
    began, ended = get_span(run.history, "stop-terminate")
    assert began < get_span(run.history, "stop-pause")[0] == ended <= run.scenario.healed + 1.1


def test_a_slow_restart_does_not_hold_up_ctrl_c(monkeypatch, tmp_path):
    start, resume, resumed = Memory.start, MemoryCluster.resume, asyncio.Event()

    async def start_in_order(self, cluster, options, node):
        if cluster.exits:
            signal.raise_signal(signal.SIGINT)
            await resumed.wait()
        await start(self, cluster, options, node)

    async def resume_and_tell(self, node):
        await resume(self, node)
        if node == "n1":
            resumed.set()

    monkeypatch.setattr(Memory, "start", start_in_order)
    monkeypatch.setattr(MemoryCluster, "resume", resume_and_tell)
    plan = "pause:n1[start=0 duration=500],terminate:n3[start=0.1 duration=0.1]"
    test = assembly.build_test(record(plan, system="memory", world="memory", time_limit=600.0))
    problems = run_synchronously(test, MemoryWorld(), tmp_path, PhaseRecorder())
    assert [problem.kind for problem in problems if problem.kind != "no-success"] == ["interrupted"]
    pairs = History.read(tmp_path / "history.jsonl").nemesis
    restart, resume = (
        next(done for _, done in pairs if done.f == f) for f in ("stop-terminate", "stop-pause")
    )
    assert resume.value["nodes"] == ["n1"] and restart.value["nodes"] == ["n3"]


def test_a_wait_for_a_leader_holds_up_no_other_fault_and_is_reported(tmp_path):
    run = play(
        "kill:all[start=1 duration=1],pause:leader[start=1.5 duration=1],clock:n1[start=2.5 duration=1]",
        tmp_path,
    )
    assert (get_span(run.history, "stop-kill")[0], get_span(run.history, "start-clock")[0]) == (2, 2.5)
    began, ended = get_span(run.history, "start-pause")
    paused = next(done for _, done in run.history.nemesis if done.f == "start-pause")
    assert paused.value[START_DELAY] == pytest.approx(ended - began, abs=0.1) and ended > 2.5
    assert any("pause #2 started" in verdict.summary for verdict in run.results.verdicts)


def test_a_start_that_still_waits_at_the_time_limit_is_healed_and_replayed(tmp_path):
    run = play("partition:n1[start=1 duration=6.9],pause:next-leader[start=7.5 duration=0.4]", tmp_path)
    assert get_span(run.history, "stop-pause")[0] >= get_span(run.history, "start-pause")[1] > 8


def test_many_steps_that_wait_do_not_add_up():
    plan = [
        "pause:all[start=1 duration=4]",
        *["clock:leader[start=2 duration=1]"] * 40,
        "partition:n1[start=3 duration=1]",
    ]
    history = simulate_seed(record(",".join(plan))).history
    assert get_span(history, "start-partition") == (3, 3)


def test_kinds_wait_for_a_moment_side_by_side(tmp_path):
    run = play("kill:one,pause:one", tmp_path, moment="log:never logged")
    (kill, _), (pause, _) = (get_span(run.history, f) for f in ("start-kill", "start-pause"))
    assert min(kill, pause) > 5 and max(kill, pause) < 10
    assert run.results.outcome == "unknown" and "never logged" in run.results.summary


def test_overlapping_elections_are_replayed(tmp_path):
    run = play("partition:one,pause:one", tmp_path, moment="election", interval=3.0, fault_duration=1.0)
    assert sum("deposed" in (one.value or ()) for one in run.scenario.faults) >= 4


def test_a_script_repeats_a_heal_that_overlapped_a_restart(monkeypatch, tmp_path):
    make_restarts_ordered(monkeypatch)
    history = simulate_seed(record(ORDERED.format(4) + ",clock:n2[start=3.5 duration=3]")).history
    steps = [one.step for one in extract_fault_script_steps(history)]
    assert [step.f for step in steps if step.overlaps] == ["start-clock"]
    steps = select_fault_steps(steps, [0, 1])
    assert [(step.f, step.overlaps) for step in steps[2:]] == [
        ("stop-terminate", False),
        ("stop-pause", True),
    ]
    fields = {"nodes": 3, "servers": 3, "rate": 5.0, "time_limit": 6.0}
    test = build_script_test(Scenario(workload="register", script=FaultScript("", steps), **fields))
    assert not run_synchronously(test, Sim(), tmp_path, PhaseRecorder())
    history = History.read(tmp_path / "history.jsonl")
    began, ended = get_span(history, "stop-terminate")
    assert began + 1.5 < get_span(history, "stop-pause")[0] <= ended


def test_the_steps_of_an_older_scenario_still_wait_for_each_other():
    restart = {"change": "restart-minority", "nodes": ["n1"]}
    faults = [Fault(1.0, "start-membership", restart), Fault(2.0, "start-pause", {"nodes": ["n2"]})]
    older = Scenario(workload="register", nodes=3, servers=3, time_limit=3.0, final=False, faults=faults)
    keyed = msgspec.structs.replace(older, faults=[msgspec.structs.replace(one, key="a") for one in faults])
    assert get_span(simulate(older).history, "start-pause")[0] == 7
    assert get_span(simulate(keyed).history, "start-pause")[0] == 2
