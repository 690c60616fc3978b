"""A crowd of clients yields to a late event loop."""

import asyncio
from contextlib import closing
from itertools import pairwise
from types import SimpleNamespace

import pytest

from splitbrain.harness import generator as gen
from splitbrain.harness.run.pacing import pace_clients
from splitbrain.harness.run.throttle import Throttle
from splitbrain.harness.worlds.fast_loop import AcceleratedEventLoop


class SteppedLoop(AcceleratedEventLoop):
    now = 0.0

    def time(self):
        return self.now


def list_speeds(steps_seconds):
    """Let the loop's clock advance by each of the steps, and return the throttle's speed after each."""

    async def step():
        loop, speeds = asyncio.get_running_loop(), []
        with closing(Throttle()) as throttle:
            for seconds in steps_seconds:
                loop.now += seconds
                await asyncio.sleep(0)
                await asyncio.sleep(0)
                speeds.append(throttle.speed)
        return speeds

    with asyncio.Runner(loop_factory=SteppedLoop) as runner:
        return runner.run(step())


def test_a_punctual_loop_keeps_the_full_rate():
    assert list_speeds([0.12] * 5) == [1.0] * 5


def test_a_late_loop_lowers_the_rate_to_a_tenth_and_a_punctual_one_restores_it():
    speeds = list_speeds([0.5] * 5 + [0.12] * 20)
    assert speeds[:5] == [0.5, 0.25, 0.125, 0.1, 0.1]
    assert all(earlier <= later for earlier, later in pairwise(speeds[4:]))
    assert speeds[-1] == 1.0


def test_the_operations_follow_the_throttle():
    test = SimpleNamespace(rate=1000.0, peak_rate=None, concurrency=200, workload=None)

    def find_last_time(throttle):
        rest = pace_clients(test, gen.repeat(gen.Operation("read")), throttle=throttle)
        context = gen.Context.initial(200, seed=1)
        for _ in range(500):
            operation, rest = rest.op(context)
        return operation.time

    assert find_last_time(SimpleNamespace(speed=0.25)) == pytest.approx(4 * find_last_time(None))
