"""The reusable timers, in virtual time."""

import asyncio

import pytest

from splitbrain.harness.run.alarms import Alarm, ReusableTimeout
from splitbrain.harness.worlds.sim.loop import SimulatedLoop


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([(5, 9)], [5]),
        ([(5, 2), (5, 9)], [7]),
        ([(5, 2), (1, 9)], [3]),
        ([(5, 2), (None, 9)], []),
        ([(5, 2), (None, 9), (1, 9)], [12]),
        ([(1, 2), (1, 2)], [1, 3]),
    ],
)
def test_an_alarm_fires_once_at_its_latest_deadline(steps, expected):
    loop, fired = SimulatedLoop(), []

    async def main():
        alarm = Alarm(lambda: fired.append(loop.time()))
        for seconds, sleep in steps:
            alarm.clear() if seconds is None else alarm.set(seconds)
            await asyncio.sleep(sleep)
        alarm.set(1)
        alarm.close()
        assert not loop.list_pending_timers()

    loop.run(main())
    assert fired == expected


def test_each_block_gets_the_whole_timeout():
    loop = SimulatedLoop()

    async def main():
        timeout = ReusableTimeout(5)
        for _ in range(2):
            for _ in range(3):
                with timeout:
                    await asyncio.sleep(4)
            with pytest.raises(TimeoutError), timeout:
                await asyncio.sleep(6)
            await asyncio.sleep(10)
        assert (loop.time(), asyncio.current_task().cancelling()) == (54, 0)

    loop.run(main())


def test_a_cancellation_at_the_deadline_is_not_taken_for_the_timeout():
    loop = SimulatedLoop()

    async def wait():
        with ReusableTimeout(5):
            await asyncio.sleep(9)

    async def main():
        task = asyncio.create_task(wait())
        loop.call_later(5, task.cancel)
        await asyncio.wait([task])
        assert task.cancelled()

    loop.run(main())
