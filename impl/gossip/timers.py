"""A timer queue. Callbacks run in order of their due times, and in order of creation for equal times."""

from __future__ import annotations

import heapq
from collections.abc import Callable

NEVER_NS = 1 << 63
"""A deadline that never expires."""


class Timer:
    """A scheduled callback that can be cancelled."""

    __slots__ = ("callback", "due_ns")

    def __init__(self, due_ns: int, callback: Callable[[], None]) -> None:
        self.due_ns = due_ns
        self.callback: Callable[[], None] | None = callback

    def cancel(self) -> None:
        """Cancel the callback. This does nothing if it has already run."""
        self.callback = None


class TimerHeap:
    """A heap of timers. Cancelled timers are removed lazily, when they reach the top."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Timer]] = []
        self._serial = 0

    def call_at(self, due_ns: int, callback: Callable[[], None]) -> Timer:
        timer = Timer(due_ns, callback)
        self._serial += 1
        heapq.heappush(self._heap, (due_ns, self._serial, timer))
        return timer

    @property
    def deadline_ns(self) -> int:
        """When the next timer is due; `NEVER_NS` if there is none."""
        while self._heap and self._heap[0][2].callback is None:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else NEVER_NS

    def run_due_timers(self, now_ns: int) -> None:
        """Run all due callbacks, including those that become due because a callback schedules them."""
        while self.deadline_ns <= now_ns:
            _, _, timer = heapq.heappop(self._heap)
            callback, timer.callback = timer.callback, None
            if callback is not None:
                callback()
