"""The simulator finds `AnswersWithoutLease`, which only reads in Consul's default mode can show."""

import msgspec

from splitbrain.harness.simulation.sweep import SweepPlan, run_seed

# With a slow disk, a new leader takes long to apply the entries that its predecessor acknowledged. Without a
# lease, it serves reads from its old state meanwhile. About every second seed shows that.
PLAN = SweepPlan(
    workloads=("register",),
    nemesis="disk,kill",
    system="proconsul",
    bug="AnswersWithoutLease",
    reads="default",
    nodes=3,
    servers=3,
    concurrency=6,
    rate=40.0,
    time_limit=8.0,
)


def test_a_leader_that_answers_without_a_lease_is_found():
    failures = ((seed, run_seed(PLAN, "register", seed).failure) for seed in range(30))
    seed = next((seed for seed, failure in failures if failure == "invalid: linearizable"), None)
    assert seed is not None, "no seed finds the bug"
    assert run_seed(msgspec.structs.replace(PLAN, bug=""), "register", seed).failure is None
