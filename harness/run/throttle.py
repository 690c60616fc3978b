"""Lowers the rate of a crowd of clients while the event loop is late.

On slow or shared cores, the clients would otherwise delay the run's own requests beyond their timeouts. The
leader would then be unknown, and the faults would be late and miss it.
"""

from __future__ import annotations

import asyncio

_TICK_SECONDS = 0.1
_LATE_SECONDS = 0.15
"""A request takes several turns of the event loop, and the shortest timeouts are one second."""
_SPEED_MIN, _SPEED_STEP = 0.1, 0.06


class Throttle:
    """A factor for the clients' rate. Each late tick halves it, and each punctual one raises it a little."""

    def __init__(self) -> None:
        self.speed = 1.0
        self._loop = asyncio.get_running_loop()
        self._schedule_tick()

    def close(self) -> None:
        self._timer.cancel()

    def _schedule_tick(self) -> None:
        self._due = self._loop.time() + _TICK_SECONDS
        self._timer = self._loop.call_at(self._due, self._adjust_speed)

    def _adjust_speed(self) -> None:
        if self._loop.time() - self._due > _LATE_SECONDS:
            self.speed = max(_SPEED_MIN, self.speed / 2)
        else:
            self.speed = min(1.0, self.speed + _SPEED_STEP)
        self._schedule_tick()
