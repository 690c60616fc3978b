"""The `gossip` workload observes the whole convergence bound after the last fault, and no more."""

import pytest

from splitbrain.harness.assembly import build_test
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.scenarios.scenario import simulate, simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan


@pytest.mark.parametrize("nemesis", ["partition", "network"])
def test_the_convergence_bound_counts_from_the_end_of_the_last_fault(nemesis):
    plan = SweepPlan(
        workloads=("gossip",),
        nemesis=nemesis,
        nodes=3,
        servers=3,
        rate=5.0,
        time_limit=12.0,
        fault_duration=0.5,
    )
    record = plan.build_test_record("gossip", 1)
    test, played = build_test(record), simulate_seed(record)
    bound = test.workload.get_seconds_to_run_after_heal(test)
    healed = list_injected_faults(played.history)[-1].end_ns / 1e9
    last_sample = max(event.time for event in played.history.ops if event.f == "members") / 1e9
    # Such a brief partition tests no detection, and a network fault is not meant to.
    assert played.failure == ("unknown: evidence" if nemesis == "partition" else None)
    assert healed < plan.time_limit - 0.5
    assert last_sample == pytest.approx(healed + bound, abs=0.4)  # the longest gap between two samples
    assert simulate(played.scenario).trace == played.trace
