"""A run passes only if its faults came, hit what was there, and took effect as recorded."""

import shutil
from pathlib import Path

import pytest

from splitbrain import Nemesis
from splitbrain.harness import store
from splitbrain.harness.assembly import build_test
from splitbrain.harness.cli import main
from splitbrain.harness.faults.timeline import (
    list_cluster_fault_states,
    list_effective_faults,
    list_injected_faults,
)
from splitbrain.harness.history import History
from splitbrain.harness.scenarios.scenario import simulate, simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.worlds.netns.cluster import NetnsCluster
from splitbrain.harness.worlds.sim.clock import Clock
from splitbrain.harness.worlds.sim.cluster import SimCluster
from splitbrain.harness.worlds.sim.network import Network
from tests.support.fault_histories import ALONE, CUT, HEAL, judge


def record(nemesis, seed=1, workload="register", nodes=3, **fields):
    fields = {"servers": nodes, "rate": 10.0, "time_limit": 6.0, **fields}
    return SweepPlan(workloads=(workload,), nemesis=nemesis, nodes=nodes, **fields).build_test_record(
        workload, seed
    )


def run(nemesis, **fields):
    return simulate_seed(record(nemesis, **fields))


# --- Faults are verified from outside


@pytest.mark.parametrize(
    ("damage", "complaint"),
    [
        (lambda links: sorted(links)[:-1], "recorded as cut"),
        (lambda links: links or [("n1", "n2")], "no probe crossed the link from n1 to n2, recorded as open"),
    ],
)
def test_a_cut_that_differs_from_its_record_fails_the_run(monkeypatch, damage, complaint):
    cut = Network.cut
    monkeypatch.setattr(Network, "cut", lambda self, links: cut(self, damage(links)))
    results = run("partition").results
    assert results.outcome == "injection failed" and complaint in results.summary


@pytest.mark.parametrize(
    ("method", "nemesis", "complaint"),
    [
        ("kill", "kill", "recorded as killed, but it runs"),
        ("power_off", "power", "recorded as killed, but it runs"),
        ("pause", "pause", "recorded as paused, but it runs"),
        ("resume", "pause", "recorded as resumed, but it is paused"),
        ("shape", "network:loss", "crossed links recorded as losing 20%"),
    ],
)
def test_a_fault_that_does_nothing_fails_the_run(monkeypatch, method, nemesis, complaint):
    async def nothing(*_):
        pass

    monkeypatch.setattr(SimCluster, method, nothing)
    played = run(nemesis)
    assert played.results.outcome == "injection failed" and complaint in played.results.summary
    assert simulate(played.scenario).results.summary == played.results.summary


@pytest.mark.parametrize(
    ("field", "complaint"), [("_base_ns", "moved the monotonic clock"), ("wall_offset_ns", "recorded skew")]
)
def test_a_clock_jump_that_differs_from_its_record_fails_the_run(monkeypatch, field, complaint):
    set_skew = Clock.set_skew

    def add_jump_to_field(clock, skew):
        jump_ns = max(0, skew.compute_offset_ns(0) - clock.wall_offset_ns)
        set_skew(clock, skew)
        setattr(clock, field, getattr(clock, field) + jump_ns)

    monkeypatch.setattr(Clock, "set_skew", add_jump_to_field)
    results = run("clock").results
    assert results.outcome == "injection failed" and complaint in results.summary


def test_real_probes_find_a_cut_that_misses_one_direction(monkeypatch, tmp_path):
    from splitbrain.harness.run.loop import run_synchronously
    from splitbrain.harness.run.progress import PhaseRecorder
    from splitbrain.harness.worlds.netns.cluster import Netns

    cut = NetnsCluster.cut
    monkeypatch.setattr(NetnsCluster, "cut", lambda self, links: cut(self, sorted(links)[:-1]))
    problems = run_synchronously(
        build_test(record("partition:one", nodes=2, time_limit=1.0)), Netns(), tmp_path, PhaseRecorder()
    )
    assert problems[0].kind == "injection" and "from n2 to n1, recorded as cut" in problems[0].message


def test_faults_that_could_not_be_verified_are_reported():
    unverified = (2.0, "start-partition", {**ALONE, "unverified": "this world cannot probe links"})
    verdict = judge(unverified, HEAL, served=("n2", "n3"))
    assert verdict.valid == "valid" and "1 of the faults were not verified" in verdict.details["untested"]


def test_the_timeline_knows_that_an_upgrade_started_a_killed_node():
    played = run("kill:all,upgrade:all", seed=2, upgrade_to=["log_level=debug"], time_limit=12.0)
    restarts = [end for _, end in played.history.nemesis if "restarted" in end.value]
    assert restarts
    by_time = {
        condition.begin_ns: condition for condition in reversed(list_cluster_fault_states(played.history))
    }
    assert all(by_time[end.time].dead.isdisjoint(end.value["restarted"]) for end in restarts)


class Pause(Nemesis):
    async def start(self, cluster, nodes):
        pass

    async def stop(self, cluster, nodes):
        pass


def test_a_users_fault_is_not_taken_for_the_built_in_one_of_the_same_name():
    played = run(f"{__name__}:Pause")
    assert played.results.outcome == "valid", played.results.summary
    assert {fault.kind for fault in list_injected_faults(played.history)} == {"own-pause"}


# --- The nemesis aims at what is there


@pytest.mark.parametrize("seed", range(4))
def test_the_disk_of_a_single_node_is_slow_while_the_node_runs(seed):
    played = run("power,disk", seed=seed, nodes=1, workload="set", time_limit=20.0)
    assert played.results.outcome == "valid", played.results.summary
    slow = [fault for fault in list_effective_faults(played.history) if fault.kind == "disk"]
    served = [op.time for op in played.history.ops if op.type == "ok" and op.f == "add"]
    assert any(fault.begin_ns < time < fault.end_ns for fault in slow for time in served)


def test_a_kind_that_missed_is_drawn_again_after_the_time_limit():
    """A crash point for snapshots is never reached in so short a run, and the others are."""
    for seed in range(30):
        played = run("crash-point:snapshot,crash-point:term", seed=seed, time_limit=2.0)
        if all(fault.begin_ns > 2e9 for fault in list_effective_faults(played.history)):
            break
    else:
        pytest.fail("no seed missed")
    assert len(list_injected_faults(played.history)) > len(list_effective_faults(played.history)) > 0
    assert played.results.outcome == "valid", played.results.summary


def test_a_kind_that_always_misses_is_unknown():
    results = run(
        "crash-point:snapshot", nodes=1, time_limit=2.0, extra={"raft_snapshot_threshold": "9999"}
    ).results
    assert results.outcome == "unknown" and "No crash-point took effect" in results.summary


def test_a_fault_that_was_stopped_at_once_does_not_count():
    assert judge(CUT, (2.0, "stop-partition", {"cut": []}), served=("n2",)).valid == "unknown"


def test_the_only_server_is_not_left_out_of_the_core():
    run_ = next(one for seed in range(50) if build_test(one := record("swarm", seed, servers=1)).nemesis.core)
    assert simulate_seed(run_).results.outcome == "valid"


# --- Moments and failovers


@pytest.mark.parametrize("nemesis", ["kill", "maintenance,kill"])
def test_a_moment_that_never_comes_is_unknown(nemesis):
    results = run(nemesis, moment="log:no such line").results
    assert results.outcome == "unknown" and "The moment never came: log:no such line" in results.summary


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_kill_lands_in_the_defragmentation_of_one_of_three_nodes(tmp_path):
    options = ["--system=etcd", "--nodes=3", "--workload=set", "--rate=20", "--time-limit=6", "--interval=1"]
    options += ["--nemesis=maintenance:defragmentation,kill:one", "--moment=log:defragmenting"]
    assert main(["test", *options, f"--store={tmp_path}"]) == 0
    done = list_injected_faults(History.read(tmp_path / "latest" / "history.jsonl"))
    kills = [fault for fault in done if fault.kind == "kill"]
    assert kills and not any(fault.value.get("missed") for fault in kills)
    actions = [fault for fault in done if fault.kind == "maintenance"]
    assert any(
        action.begin_ns <= kill.begin_ns <= action.end_ns and kill.nodes <= action.nodes
        for kill in kills
        for action in actions
    )


def test_the_replay_of_a_moment_that_never_came_is_unknown_too():
    played = run("kill", moment="log:no such line")
    assert simulate(played.scenario).results.summary == played.results.summary


def test_the_summary_says_if_no_failover_happened():
    stays = (7.0, "stop-partition", {"cut": [], "leaders": [[2.1, "n1"], [3.4, None]]})
    assert "No failover was seen" in judge(CUT, stays, served=("n2",)).summary
    assert "failover" not in judge(CUT, HEAL, served=("n2",)).summary


def test_a_run_whose_faults_are_too_short_for_a_failover_says_so():
    results = run("pause:leader", interval=0.2, time_limit=1.0).results
    assert results.outcome == "valid" and "No failover was seen" in results.summary


# --- Final reads


@pytest.mark.parametrize("workload", ["lock", "session"])
def test_a_node_without_a_client_does_the_final_operations_of_each_thread(workload):
    played = run("none", workload=workload, concurrency=2, rate=20.0)
    assert played.results.outcome == "valid", played.results.summary
    assert any(op.node == "n3" and op.type == "ok" and op.key != "probe" for op in played.history.ops)


def test_every_node_gets_final_reads_from_fewer_clients():
    played = run("partition", workload="set", nodes=5, concurrency=2)
    reads = [op for op in played.history.ops if op.type == "ok" and op.f == "read"]
    assert played.results.outcome == "valid", played.results.summary
    assert {op.node for op in reads} == {"n1", "n2", "n3", "n4", "n5"}


def test_a_node_without_a_client_that_lacks_elements_is_found(tmp_path):
    node = Path(__file__).with_name("last_node_gets_nothing.py")
    options = ["--system=maelstrom", f"--agent={node}", "--nodes=3", "--concurrency=2", "--workload=set"]
    options += ["--rate=20", "--time-limit=1", "--setting=convergence=1"]
    assert main(["test", *options, f"--store={tmp_path}"]) == 1
    assert store.read_results(tmp_path / "latest").outcome == "invalid"


def test_a_node_that_the_workload_does_not_ask_during_the_recovery_is_probed(monkeypatch):
    from splitbrain import Operation, generator
    from splitbrain.workloads.register import Register

    only_n1 = generator.on_threads(lambda thread: thread == 0, generator.repeat(Operation("read", key="x")))
    monkeypatch.setattr(Register, "generator", lambda self, test: only_n1)
    monkeypatch.setattr("splitbrain.harness.run.recovery.QUIET", 0.0)
    played = run("none", time_limit=1.0)
    assert not played.results.problems
    assert {op.node for op in played.history.ops if op.type == "ok"} == {"n1", "n2", "n3"}
