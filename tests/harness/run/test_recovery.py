"""A slow adapter is not held against the system, and a run makes room for the faults that it needs."""

import asyncio

import pytest

from splitbrain import Refused, Unsettled
from splitbrain.harness.assembly import build_test
from splitbrain.harness.generator import Operation, repeat
from splitbrain.harness.options import parse_options
from splitbrain.harness.options.resolve import build_test_record
from splitbrain.harness.scenarios.running import _simulate_test, simulate
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.worlds.sim.loop import SimulatedLoop


def run_with_status(bench, seconds, get_result):
    """Run with an adapter that reads the status, and returns it `seconds` later. Return the problems."""

    class Slow(Memory):
        def get_max_recovery_seconds(self, options):
            return 10.0

        async def has_finished_recovering(self, cluster, options):
            result = get_result(asyncio.get_running_loop().time())
            await asyncio.sleep(seconds)
            return result

    bench.change(system=Slow(), rate=20.0)
    return SimulatedLoop().run(bench.start()).problems


@pytest.mark.parametrize(("seconds", "settles_at"), [(2.1, 0), (9, 0), (9, 5)])
def test_a_slow_status_of_a_healthy_system_is_no_problem(bench, seconds, settles_at):
    assert run_with_status(bench, seconds, lambda now: now >= settles_at) == ()


def test_a_status_that_never_returns_names_the_method(bench):
    (problem,) = run_with_status(bench, 1000, lambda now: True)
    assert (problem.kind, problem.code) == ("no-success", "adapter-timeout")
    assert "has_finished_recovering" in problem.message


@pytest.mark.parametrize("seconds", [0, 9])
def test_a_system_that_never_settles_is_reported_with_node_and_condition(bench, seconds):
    (problem,) = run_with_status(bench, seconds, lambda now: Unsettled("has no master", "n3"))
    assert (problem.kind, problem.code, problem.node) == ("recovery", "not-settled", "n3")
    assert "n3 has no master" in problem.message


def test_a_node_that_has_only_lost_races_is_probed_before_it_is_blamed(bench):
    async def perform(kv, operation):
        await asyncio.sleep(0.01)
        if operation.f == "acquire":
            raise Refused("held by another client")

    bench.workload.perform, bench.workload.source = perform, lambda: repeat(Operation("acquire"))
    bench.change(rate=50.0)
    assert "recovery" not in [problem.kind for problem in SimulatedLoop().run(bench.start()).problems]


@pytest.mark.parametrize(
    ("sent", "words"),
    [("browse", "no read succeeded on"), ("read", "all nodes stopped serving")],
)
def test_failed_probes_deny_no_earlier_success(bench, monkeypatch, sent, words):
    answers = iter(range(6))

    async def perform(kv, operation):
        await asyncio.sleep(0.01)
        if operation.f == "read" and (sent != "read" or next(answers, None) is None):
            raise Refused("down")

    monkeypatch.setattr("splitbrain.harness.run.recovery.QUIET", 1.0)
    bench.workload.perform, bench.workload.source = perform, lambda: repeat(Operation(sent))
    bench.change(rate=20.0, time_limit=3.0)
    (message,) = [
        one.message for one in SimulatedLoop().run(bench.start()).problems if one.kind == "recovery"
    ]
    assert message.startswith(words) and "s from 3.0 s on" in message


def plan_gossip(*words):
    return build_test_record(parse_options(["--world=sim", "--rate=5", *words]), "gossip", "kill")


@pytest.mark.parametrize("nodes", [3, 5, 7, 15])
def test_the_default_time_limit_has_room_for_two_detections(nodes):
    record = plan_gossip(f"--nodes={nodes}")
    test = build_test(record)
    assert (
        record.time_limit
        > 2 * test.long_fault_seconds
        > 2 * test.system.membership_bounds(test.options).detect
    )
    assert not any(word.startswith("--time-limit") for word in record.command)


@pytest.mark.parametrize(("words", "outcome"), [([], "valid"), (["--fault-duration=1"], "unknown")])
def test_a_short_run_grows_to_test_detection_unless_the_user_wants_brief_faults(words, outcome):
    record = plan_gossip("--nodes=3", "--time-limit=5", *words)
    run = _simulate_test(build_test(record), record, None)
    assert run.results.outcome == outcome
    assert bool(run.results.verdicts[0].details["views judged for completeness"]) == (outcome == "valid")
    replayed = simulate(run.scenario)
    assert (replayed.failure, replayed.results.verdicts[0]) == (run.failure, run.results.verdicts[0])
