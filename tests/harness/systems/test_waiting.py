"""The progress of a set-up, in virtual time."""

import asyncio

import pytest

from splitbrain.harness.systems.waiting import note_waiting, show_waiting
from splitbrain.harness.worlds.sim.loop import SimulatedLoop


@pytest.mark.parametrize("begin", [0, 4, 5.5, 10.5])
def test_an_error_that_repeats_is_shown_within_ten_seconds_and_a_nodes_error_once(begin):
    shown = {}

    async def set_up():
        now = asyncio.get_running_loop().time
        began = now()
        with show_waiting(
            lambda text: shown.update({now() - began: text}), lambda: [f"no queue at {now():.0f}"]
        ):
            note_waiting("prepare")
            await asyncio.sleep(begin)
            for attempt in range(100):
                note_waiting(f"job {attempt} is missing")
                await asyncio.sleep(0.25)

    SimulatedLoop().run(set_up())
    (seconds,) = [seconds for seconds, text in shown.items() if "no queue" in text]
    assert seconds - begin < 10
    assert "is missing" in shown[seconds]
