"""A seed and its scenario give the same history."""

import msgspec
import pytest

from benchmarks.verdicts import client_events, draw_run, run_twice
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation.sweep import SweepPlan


def record(workload, seed, **fields):
    return SweepPlan(workloads=(workload,), rate=10.0, **fields).build_test_record(workload, seed)


def assert_repeats(run):
    seeded, replayed = run_twice(run)
    assert client_events(seeded) == client_events(replayed) != []
    assert seeded.shown == replayed.shown
    return seeded


@pytest.mark.parametrize(
    "run",
    [
        record("events", 91036, nodes=5, servers=3, nemesis="all", time_limit=10.0),
        record("register", 3, nodes=3, servers=3, nemesis="kill,network", moment="election", time_limit=6.0),
        record("set", 2, nodes=3, servers=3, nemesis="maintenance,kill", moment="log:reload", time_limit=6.0),
        record("watch", 4, nodes=2, servers=1, nemesis="swarm", concurrency=4),
    ],
    ids=lambda run: f"{run.workload} {run.nemesis}",
)
@pytest.mark.nightly(keep=1)
def test_a_scenario_repeats_its_seed(run):
    assert assert_repeats(run).results.outcome == "valid"


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(40))
def test_scenarios_of_drawn_clusters_repeat_their_seeds(seed):
    seeded, replayed = run_twice(draw_run(seed))
    assert client_events(seeded) == client_events(replayed) != []


@pytest.mark.nightly
def test_the_system_can_tell_a_replay_without_the_lookups():
    """The control: a server that knows no leader draws a random number for each request."""
    seeded = assert_repeats(record("register", 15, nodes=3, servers=3, nemesis="all"))
    without = scenario.simulate(msgspec.structs.replace(seeded.scenario, lookups=[]))
    assert without.trace != seeded.trace


def test_files_of_both_versions_open(tmp_path):
    common = '"workload": "register", "nodes": 3, "servers": 3, "time_limit": 2.0'
    path = tmp_path / "scenario.json"
    path.write_text(f'{{"version": 1, {common}}}')
    assert (scenario.read(path).healed, scenario.read(path).lookups) == (0.0, [])
    path.write_text(
        f'{{"version": 2, {common}, "healed": 2.0, "rejoined": 0.0, "lookups": [[1.0, "n1", null]]}}'
    )
    assert (scenario.read(path).healed, scenario.read(path).lookups[0].node) == (2.0, "n1")


def test_a_change_of_membership_that_hit_no_node_hits_none_in_the_replay():
    missed = scenario.Fault(0.5, "start-membership", {"change": "move", "nodes": []})
    one = scenario.Scenario(workload="register", nodes=3, servers=3, time_limit=1.0, faults=[missed])
    _, completed = scenario.simulate(one).history.nemesis[0]
    assert completed.value["nodes"] == []
