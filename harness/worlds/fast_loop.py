"""An event loop that keeps the time of a cluster whose clocks run faster than the machine's.

The schedule, the clients' timeouts and the history all take their time from the event loop, so none of them
needs to know the speed. Only a wait for real work does: `convert_real_to_loop_seconds` keeps its real length.
"""

from __future__ import annotations

import asyncio
import selectors
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar, runtime_checkable

from splitbrain.harness.worlds.skew import ClusterTimeScale

_Result = TypeVar("_Result")


@runtime_checkable
class ClusterWithAdjustableSpeed(Protocol):
    """A cluster whose clocks and timeouts can run faster than real time.

    Its world must run the harness on an `AcceleratedEventLoop`, with this module's function `run`.
    """

    async def set_speed(self, speed: ClusterTimeScale) -> None:
        """Make the clocks of all future processes and clients run at `speed`, relative to this machine's.

        Call this once, before any process or client is started. Raises SetupError if a node does not support
        it. The message says what the node lacks.
        """
        ...


class _AcceleratedSelector(selectors.DefaultSelector):
    factor = 1

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        return super().select(timeout and timeout / self.factor)


class AcceleratedEventLoop(asyncio.SelectorEventLoop):
    """An event loop whose time passes `factor` times as fast as the machine's. The factor is 1 at first."""

    def __init__(self) -> None:
        self._fast_selector = _AcceleratedSelector()
        self._real_anchor = self._own_anchor = 0.0
        super().__init__(self._fast_selector)

    @property
    def factor(self) -> int:
        return self._fast_selector.factor

    def set_speed_factor(self, factor: int) -> None:
        """Make the loop's clock run `factor` times as fast as real time from now on, without a jump."""
        self._own_anchor, self._real_anchor = self.time(), time.monotonic()
        self._fast_selector.factor = factor

    def time(self) -> float:
        return self._own_anchor + (time.monotonic() - self._real_anchor) * self._fast_selector.factor


def run(main: Coroutine[Any, Any, _Result]) -> _Result:
    """Run `main` on a new `AcceleratedEventLoop`, as `asyncio.run` does, and return its result."""
    with asyncio.Runner(loop_factory=AcceleratedEventLoop) as runner:
        return runner.run(main)


@contextmanager
def speed_up_running_loop(factor: int) -> Iterator[None]:
    """Make the running event loop's time pass `factor` times as fast as real time during the block.

    Unless `factor` is 1, the loop must be an `AcceleratedEventLoop`.
    """
    if factor == 1:
        yield
        return
    loop = asyncio.get_running_loop()
    assert isinstance(loop, AcceleratedEventLoop)
    loop.set_speed_factor(factor)
    try:
        yield
    finally:
        loop.set_speed_factor(1)


def convert_real_to_loop_seconds(real_seconds: float) -> float:
    """Convert a duration in real seconds to seconds on the running loop's clock, which may be faster."""
    loop = asyncio.get_running_loop()
    return real_seconds * loop.factor if isinstance(loop, AcceleratedEventLoop) else real_seconds
