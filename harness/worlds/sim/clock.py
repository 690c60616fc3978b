"""A simulated node's clocks, which follow virtual time and which a nemesis can skew.

The monotonic clock has its own origin and rate, and never goes backwards when the rate changes. The wall
clock is the simulation's time plus an offset, which may jump either way. Timers follow the monotonic clock,
and fire on time by it even if its rate changes while they are pending.

asyncio's own timers (`asyncio.sleep`, timeouts) follow true virtual time.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable

from splitbrain.harness.worlds import Skew
from splitbrain.harness.worlds.sim.loop import Callback, SimulatedLoop
from splitbrain.harness.worlds.sim.process import CURRENT

EPOCH_NS = 1_767_225_600_000_000_000
"""The wall time at which every simulation begins: 2026-01-01T00:00:00Z."""

PPB = 1_000_000_000
"""Rates are kept in billionths, so that there is no rounding."""


class Clock:
    """The simulated monotonic and wall clocks of one node, which its processes use for time and timers."""

    def __init__(self, loop: SimulatedLoop, started_ns: int) -> None:
        """Create the clocks of a node. The monotonic clock initially reads `started_ns`."""
        self.wall_offset_ns = 0
        """The constant part of the wall clock's offset, without drift and strobe."""
        self._skew: Skew | None = None
        self._skewed_ns = loop.now_ns
        self._loop = loop
        self._rate_ppb = PPB
        self._since_ns = loop.now_ns
        self._base_ns = started_ns

    @property
    def rate(self) -> float:
        """The speed of the monotonic clock, relative to virtual time."""
        return self._rate_ppb / PPB

    def set_rate(self, rate: float) -> None:
        """Set the rate of the monotonic clock, and reschedule its pending timers. The rate must be
        positive."""
        rate_ppb = round(rate * PPB)
        if rate_ppb <= 0:
            raise ValueError(f"a clock's rate must be positive, not {rate}")
        self._base_ns, self._since_ns, self._rate_ppb = self.monotonic_ns(), self._loop.now_ns, rate_ppb
        timers = [t for t in self._loop.list_pending_timers() if isinstance(t, Timer) and t.clock is self]
        for timer in timers:
            timer.when_ns = max(self._loop.now_ns, self.to_virtual_time(timer.due_ns))
        self._loop.reschedule(timers)

    def set_skew(self, skew: Skew) -> None:
        """Replace the clock's current skew with `skew`."""
        self.set_rate(skew.rate)
        self.wall_offset_ns = skew.compute_offset_ns(0)
        self._skew = skew if skew.drift or skew.strobe else None
        self._skewed_ns = self._loop.now_ns

    def monotonic_ns(self) -> int:
        passed_ns = self._loop.now_ns - self._since_ns
        if self._rate_ppb != PPB:
            passed_ns = passed_ns * self._rate_ppb // PPB
        return self._base_ns + passed_ns

    def wall_ns(self) -> int:
        off_ns = self.wall_offset_ns
        if self._skew is not None:
            off_ns = self._skew.compute_offset_ns(self._loop.now_ns - self._skewed_ns)
        return EPOCH_NS + self._loop.now_ns + off_ns

    def call_at(self, when_ns: int, callback: Callable[[], None]) -> Timer:
        at_ns, context = max(self._loop.now_ns, self.to_virtual_time(when_ns)), contextvars.copy_context()
        timer = Timer(at_ns, callback, (), context, context.get(CURRENT), self, when_ns)
        self._loop.schedule(timer)
        return timer

    async def sleep(self, duration_ns: int) -> None:
        over: asyncio.Future[None] = self._loop.create_future()

        def wake_sleeper() -> None:
            if not over.done():  # cancelled in the same instant as the timer fired
                over.set_result(None)

        timer = self.call_at(self.monotonic_ns() + duration_ns, wake_sleeper)
        try:
            await over
        finally:
            timer.cancel()

    def to_virtual_time(self, when_ns: int) -> int:
        """Convert `when_ns`, a reading of this node's monotonic clock, to the event loop's virtual time.

        The result is the first virtual time at which the clock has reached that reading.
        """
        left_ns = when_ns - self._base_ns
        if self._rate_ppb != PPB:
            left_ns = -(-left_ns * PPB // self._rate_ppb)
        return self._since_ns + left_ns


class Timer(Callback, eq=False):
    """A pending call that is scheduled by a node's monotonic clock."""

    clock: Clock
    due_ns: int
    """The reading of `clock` at which the timer fires."""
