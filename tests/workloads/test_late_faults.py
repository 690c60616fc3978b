"""A run repeats a missed fault after its time limit, and must still have something to judge."""

import dataclasses

import pytest

from splitbrain.harness.assembly import build_test
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.worlds.sim import Sim


@pytest.mark.parametrize(("workload", "datacenters"), [("services", 1), ("failover", 2)])
def test_instances_are_judged_after_a_late_fault_with_unknown_victims(workload, datacenters):
    plan = SweepPlan(
        workloads=(),
        nemesis="maintenance:snapshot",
        nodes=2,
        servers=1,
        datacenters=datacenters,
        rate=10.0,
        time_limit=5.0,
    )
    record = plan.build_test_record(workload, 1)
    test = build_test(record)
    test = dataclasses.replace(test, nemesis=dataclasses.replace(test.nemesis, generator=None))
    checked = run_and_check(Run(record, test, Sim()), None)
    starts = [begun.time for begun, _ in checked.history.nemesis if begun.f == "start-maintenance"]
    assert min(starts) > test.time_limit * 1e9
    assert checked.results.outcome == "valid", checked.results.summary
    names = [op.value for op in checked.history.ops if (op.f, op.type) == ("register", "invoke")]
    assert len({*names}) == len(names)
