"""The event loop whose time passes faster."""

import asyncio
import time

from splitbrain.harness.worlds import fast_loop


def test_timers_follow_the_factor_and_time_does_not_jump() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        began, really_began = loop.time(), time.monotonic()
        with fast_loop.speed_up_running_loop(1000):
            assert fast_loop.convert_real_to_loop_seconds(2.0) == 2000.0
            await asyncio.sleep(100)
        assert fast_loop.convert_real_to_loop_seconds(2.0) == 2.0
        lasted, really_lasted = loop.time() - began, time.monotonic() - really_began
        assert 100 <= lasted <= 1000 * really_lasted
        assert really_lasted < 100

    fast_loop.run(main())
