"""The steps of the main phase. Faults wait until the system has something to lose."""

import asyncio
import math

import pytest

from splitbrain import nemesis
from splitbrain.harness import generator as gen
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems.clients import Refused

ONE_KILL = "kill:n2[duration=3 times=1]"


def list_spans(bench, plan, warm_up_seconds):
    """Return the faults of a run of 6 s, on a system that refuses all requests at first."""
    times = []

    async def perform(kv, operation):
        times.append(asyncio.get_running_loop().time())
        if times[-1] - times[0] < warm_up_seconds:
            raise Refused("warming up")

    timing = nemesis.FaultTiming(6.0, nodes=bench.test.nodes)
    package = nemesis.build_package(
        plan, capabilities=bench.world.capabilities, nodes=5, timing=timing, seed=1
    )
    bench.change(time_limit=6.0, rate=20.0, nemesis=package)
    bench.workload.perform = perform
    faults = list_injected_faults(bench.drive()[1])
    return [(round(fault.begin_ns / 1e9), round(fault.end_ns / 1e9)) for fault in faults]


@pytest.mark.parametrize(
    ("plan", "warm_up_seconds", "spans"),
    [
        (ONE_KILL, 1, [(2, 5)]),
        (ONE_KILL, 5, [(7, 10)]),
        (ONE_KILL, math.inf, [(8, 11)]),
        ("kill:n2[start=1 duration=3]", 5, [(1, 4)]),
        ("kill:n2[start=~1 duration=3]", 5, [(6, 9)]),
        ("kill:n2[name=a duration=1 times=1],pause:n3[after=a start=1 duration=1]", 5, [(7, 8), (9, 10)]),
    ],
)
def test_a_plan_counts_from_a_late_first_success(bench, plan, warm_up_seconds, spans):
    assert format_plan(parse_plan(plan)) == plan
    assert list_spans(bench, plan, warm_up_seconds) == spans


def test_a_cycle_waits_for_the_first_success(bench):
    spans = list_spans(bench, "kill:one", 5)
    assert len(spans) == 1 and spans[0][1] - spans[0][0] >= 2
    assert all(5 < start < end for start, end in spans)


def test_a_simulated_seed_keeps_its_times(bench):
    bench.change(is_simulated=True)
    assert list_spans(bench, ONE_KILL, 5) == [(2, 5)]


def test_no_fault_waits_for_a_workload_that_sends_nothing_yet(bench):
    bench.workload.source = lambda: gen.repeat(Operation("read", time=gen.nanoseconds(6)))
    assert list_spans(bench, ONE_KILL, 0) == [(2, 5)]


def test_faults_that_overlap_after_a_recovery_start_in_the_main_phase_again(bench):
    timing = nemesis.FaultTiming(6.0, fault_seconds=1.0, nodes=bench.test.nodes)
    package = nemesis.build_package(
        "partition:one,kill:one", capabilities=bench.world.capabilities, nodes=5, timing=timing, seed=1
    )
    bench.change(time_limit=6.0, rate=20.0, nemesis=package)
    phases_of_starts = []

    def note_phase(event):
        if event.f.startswith("start-"):
            phases_of_starts.append(bench.observer.phases[-1])

    bench.observer.on_event = note_phase
    bench.drive()
    has_recovered_between_faults = bench.observer.phases.count("recovery") == 2
    assert has_recovered_between_faults
    assert set(phases_of_starts) <= {"main", "faults", "overtime"}
