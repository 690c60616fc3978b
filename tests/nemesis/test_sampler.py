"""The plans that hunts and sweeps draw."""

import re
from collections import Counter
from dataclasses import replace
from itertools import combinations
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs

from splitbrain.harness.campaigns.hunt.draw import pool_faults
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.scenarios.scenario import simulate_seed
from splitbrain.harness.simulation.seeds import SweepPlan, run_seed
from splitbrain.harness.simulation.topologies import list_topologies
from splitbrain.harness.systems import ABILITIES, System
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.worlds import CAPABILITIES
from splitbrain.nemesis import FaultTiming, build_package, list_nemesis_factories, named_plans
from splitbrain.nemesis.maintenance import OPERATION
from splitbrain.nemesis.named_plans import NAMED_PLANS
from splitbrain.nemesis.sampler import DrawnPlan, FaultSpace, PlanSampler
from tests.support import campaigns

KINDS = [*list_nemesis_factories()]
SPACE = FaultSpace(
    kinds=dict.fromkeys(KINDS, 1),
    failover_seconds=5.0,
    nodes=3,
    has_leader=True,
    excluded=["swarm"],
    operations=["vacuum", "backup", "remove-peer"],
    shrinking_operations=["remove-peer"],
    moments={"vacuum": 'begins "vacuum", [1]'},
    lacks_events=True,
)
SWEEP = SweepPlan(workloads=("register",), nodes=3, servers=3, rate=10.0, time_limit=8.0, draws_plans=True)


def draw(count, **changes):
    sampler = PlanSampler(replace(SPACE, **changes), Random(0))
    return [sampler.draw() for _ in range(count)]


@pytest.fixture(scope="module")
def plans():
    return [drawn.plan for drawn in draw(8000)]


@settings(max_examples=campaigns.examples(150, 20_000), deadline=None)
@given(
    seed=st.integers(0, 2**31),
    lacking=st.sets(st.sampled_from(KINDS)),
    nodes=st.integers(1, 5),
    has_leader=st.booleans(),
    seconds=st.sampled_from([0.0, 0.5, 4.0, 90.0]),
)
def test_every_drawn_plan_prints_parses_back_and_has_a_schedule(seed, lacking, nodes, has_leader, seconds):
    kinds = dict.fromkeys({*KINDS} - lacking - {*["partition", "network"] * (nodes == 1)}, 1)
    space = replace(SPACE, kinds=kinds, nodes=nodes, has_leader=has_leader, failover_seconds=seconds)
    sampler = PlanSampler(space, Random(seed))
    plan = sampler.add_skew_by_chance(sampler.draw().plan)
    assert parse_plan(format_plan(plan)) == plan
    assert len(plan.kinds) == len(plan.faults)
    able = frozenset({*CAPABILITIES, *ABILITIES, "upgrade", *(OPERATION + one for one in SPACE.operations)})
    timing = FaultTiming(5.0, seconds, nodes=tuple(f"n{number}" for number in range(nodes)))
    for one in (plan, pool_faults(plan)):
        build_package(format_plan(one), capabilities=able, nodes=nodes, timing=timing, seed=seed)


@pytest.mark.parametrize("seed", campaigns.seeds(3, 600))
def test_every_drawn_plan_runs(seed):
    records = (SWEEP.build_test_record("register", 1000 * seed + number) for number in range(1000))
    results = simulate_seed(next(record for record in records if record.nemesis != "swarm")).results
    assert not results.problems and results.outcome in ("valid", "unknown")
    assert {one.checker for one in results.verdicts if one.valid != "valid"} <= {"faults", "evidence"}


def test_any_two_kinds_are_drawn_together(plans):
    assert {pair for plan in plans for pair in combinations(sorted(plan.kinds), 2)} == {
        *combinations(sorted(KINDS), 2)
    }


@pytest.mark.parametrize(
    ("kind", "variant"), [("pause", "held-leader"), ("disk", "stalled"), ("syscall", "catch-up")]
)
def test_special_faults_meet_every_other_kind_and_keep_their_timing(plans, kind, variant):
    having = [plan for plan in plans if variant in plan.list_words(kind)]
    assert {other for plan in having for other in plan.kinds} == {*KINDS}
    assert any(len({fault.duration for fault in plan.faults} - {None}) > 1 for plan in having)


def test_every_shape_of_fault_is_drawn(plans):
    faults = [fault for plan in plans for fault in plan.faults]
    expected = "rolling relapse successive leader all replace hand-over running recovery catch-up write"
    assert {word for fault in faults for word in fault.words} >= {*expected.split()}
    durations = [fault.duration / SPACE.failover_seconds for fault in faults if fault.duration]
    assert min(durations) < 0.05 and max(durations) > 1


def test_only_faults_that_need_no_recovery_follow_each_other_at_once():
    faults = [fault for one in draw(500) if "change" not in one.names for fault in one.plan.faults]
    kinds = {fault.kind for fault in faults if fault.every and fault.every < 0.11 * SPACE.failover_seconds}
    assert {"partition", "pause", "network"} <= kinds
    assert not kinds & {"kill", "power", "crash-point"}


def test_the_removal_of_a_failed_server_is_never_the_only_maintenance(plans):
    drawn = {plan.list_words("maintenance") for plan in plans}
    assert ("vacuum", "remove-peer") in drawn and ("remove-peer",) not in drawn


@pytest.mark.parametrize(
    ("name", "suited", "other"),
    [
        ("durability", {"nodes": 1}, {}),
        ("long-partitions", {"failover_seconds": 30}, {}),
        ("paused-leaders", {"failover_seconds": 30}, {}),
        ("crash-loop", {}, {"failover_seconds": 30}),
    ],
)
def test_a_plan_is_drawn_more_for_the_systems_that_it_suits(name, suited, other):
    more, less = (Counter(one.names[0] for one in draw(500, **space))[name] for space in (suited, other))
    assert more > 2 * less


def test_a_sweep_draws_mostly_swarm_and_changes_nothing_else():
    explicit = structs.replace(SWEEP, draws_plans=False)
    pairs = [[one.build_test_record("set", seed) for one in (SWEEP, explicit)] for seed in range(30)]
    assert 15 < sum(drawn == swarm for drawn, swarm in pairs) < 30
    assert all(structs.replace(drawn, nemesis="swarm", name=swarm.name) == swarm for drawn, swarm in pairs)


def test_a_drawn_trigger_that_never_comes_is_counted_and_raises_no_alarm(monkeypatch):
    monkeypatch.setattr(PlanSampler, "draw", lambda _: DrawnPlan(parse_plan("kill:one[at=log:no-such-line]")))
    result = run_seed(SWEEP, "register", 1)
    assert (result.failure, result.reached["named plan that tested nothing"]) == (None, 1)


def test_a_sweep_draws_from_the_search_space(monkeypatch):
    space = SearchSpace([Setting("batch", [1]), Setting("new", [1], optional=True)], [1, 3], rates=[7])
    monkeypatch.setattr(Proconsul, "search_space", space)
    monkeypatch.setattr(Proconsul, "draw_random_settings", System.draw_random_settings)
    plan = SweepPlan(workloads=("set",), topologies=tuple(list_topologies("proconsul")))
    records = [plan.build_test_record("set", seed) for seed in range(20)]
    assert {tuple(record.extra.items()) for record in records} == {(), (("batch", "1"),)}
    assert {len(record.nodes) for record in records} == {1, 3}
    assert {(record.rate, record.reads) for record in records} == {(7, "consistent")}


def test_each_named_plan_is_described():
    assert re.findall(r"^    ([\w-]+)  ", named_plans.__doc__, re.MULTILINE) == [*NAMED_PLANS]
