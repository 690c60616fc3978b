"""Which runs a sweep makes: its time budget, its early end, and the topologies that its seeds draw."""

import pickle
from types import SimpleNamespace

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.simulation import budget
from splitbrain.harness.simulation.seeds import SeedResult
from splitbrain.harness.simulation.sweep import SeedBatch, SweepPlan, sweep
from splitbrain.harness.simulation.topologies import list_topologies
from splitbrain.workloads.set import Set

SECONDS = {"register": 1.0, "set": 1.0, "gossip": 10.0}
PLAN = SweepPlan(workloads=tuple(SECONDS))


@pytest.fixture
def runs(monkeypatch):
    """Replace each run with one that takes `SECONDS` on the budget's clock, and fails for seed 2."""
    made = []

    def run_seed(plan, workload, seed):
        made.append((workload, seed))
        outcome, shown = ("invalid", "invalid: planted") if seed == 2 else ("valid", None)
        return SeedResult(workload, seed, outcome, shown, "", None, 0, {}, 0.0, SECONDS[workload])

    monkeypatch.setattr("splitbrain.harness.simulation.sweep.run_seed", run_seed)
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: sum(SECONDS[w] for w, _ in made)))
    return made


def test_workloads_share_the_time_by_weight_and_each_run_has_a_new_seed(runs, monkeypatch):
    monkeypatch.setattr(Set, "sweep_weight", 3, raising=False)
    assert sweep(PLAN, jobs=1, budget=100).runs == {"register": 20, "set": 60, "gossip": 2}
    assert len({seed for _, seed in runs}) == len(runs)


def test_a_budget_that_outlasts_the_seeds_runs_each_with_each_workload(runs):
    sweep(PLAN, range(3), jobs=1, budget=100)
    assert sorted(runs) == [(workload, seed) for workload in sorted(SECONDS) for seed in range(3)]


def test_the_command_needs_only_a_budget(runs, capsys):
    assert main(["sweep", "--budget=1min", "--jobs=1", "--workload=set,gossip"]) == 0
    assert "runs: set 30, gossip 3" in capsys.readouterr().out


def test_a_weight_of_zero_is_refused(monkeypatch, capsys):
    monkeypatch.setattr(Set, "sweep_weight", 0, raising=False)
    assert main(["sweep", "--budget=1min", "--workload=set"]) == 64
    assert "the sweep_weight of set must be a number above 0" in capsys.readouterr().err


def test_fail_fast_stops_at_the_first_failure(runs):
    assert main(["sweep", "--seeds=0:9", "--jobs=1", "--workload=set", "--fail-fast"]) == 1
    assert [seed for _, seed in runs] == [0, 1, 2]


@pytest.mark.nightly
def test_a_dask_batch_ends_with_the_budget_and_returns_its_coverage():
    plan = SweepPlan(workloads=("set",), nemesis="none", nodes=1, servers=1, time_limit=1, coverage=True)
    batch = SeedBatch(plan, [("set", seed) for seed in range(9)], seconds=0.0)
    updates = []
    batch.run(updates.append)
    (result,) = pickle.loads(pickle.dumps(updates))
    assert any(result.coverage["impl/features/kv.py"].values())


def draw_shapes(monkeypatch, workload, *options):
    """Return the (datacenters, servers, nodes, reads) of the first seeds of a command line."""
    plans = []
    monkeypatch.setattr(
        "splitbrain.harness.simulation.sweep.sweep", lambda plan, *_, **__: plans.append(plan)
    )
    main(["sweep", "--seeds=0", "--nemesis=none", f"--workload={workload}", *options])
    records = [plans[0].build_test_record(workload, seed) for seed in range(40)]
    return {(one.datacenters, one.servers, len(one.nodes), one.reads) for one in records}


def test_seeds_draw_servers_clients_datacenters_and_reads(monkeypatch):
    shapes = draw_shapes(monkeypatch, "register")
    assert all(len(set(column)) >= 3 for column in zip(*shapes, strict=True))
    assert any(nodes > datacenters * servers for datacenters, servers, nodes, _ in shapes)


@pytest.mark.parametrize(
    ("arguments", "datacenters"),
    [
        (["cross-dc"], {2, 3}),
        (["events"], {1}),
        (["gossip"], {1, 2, 3}),
        (["set", "--nemesis=partition:datacenter-one-way"], {2, 3}),
        (["set", "--datacenters=1"], {1}),
        (["set", "--datacenters=4"], {4}),
    ],
)
def test_drawn_datacenters_suit_the_workload_and_the_options(monkeypatch, arguments, datacenters):
    assert {shape[0] for shape in draw_shapes(monkeypatch, *arguments)} == datacenters


def test_given_options_are_not_drawn(monkeypatch):
    assert {shape[3] for shape in draw_shapes(monkeypatch, "set", "--reads=consistent")} == {"consistent"}
    assert draw_shapes(monkeypatch, "set", "--nodes=5") == {(1, 5, 5, "consistent")}


def test_another_adapter_gets_only_the_topologies_that_it_declares(monkeypatch):
    system = "splitbrain.harness.systems.proconsul:Proconsul"
    assert draw_shapes(monkeypatch, "set", f"--system={system}") == {(1, 5, 5, "consistent")}
    monkeypatch.setattr(f"{system.replace(':', '.')}.topologies", [(1, 1, 2)], raising=False)
    assert draw_shapes(monkeypatch, "set", f"--system={system}", "--reads=stale") == {(1, 1, 3, "stale")}


def test_malformed_topologies_are_refused(monkeypatch):
    monkeypatch.setattr(
        "splitbrain.harness.systems.proconsul.adapter.Proconsul.topologies", [(1, 3)], raising=False
    )
    with pytest.raises(ValueError, match="datacenters, servers, clients"):
        list_topologies("proconsul")
