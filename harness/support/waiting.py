"""Waits for a condition until a deadline. Coroutines use their loop's clock, which may be virtual."""

from __future__ import annotations

import asyncio
import inspect
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Self


class Polls:
    """The turns of a wait: `async for _ in Polls(seconds, pause)`, or a plain `for` in blocking code.

    The first turn comes at once. The last is the first that ends after `seconds`, so none is interrupted.
    The loop's `else` handles the timeout.
    """

    def __init__(self, seconds: float, pause: float) -> None:
        self._seconds, self._pause = seconds, pause
        self._deadline: float | None = None

    def __iter__(self) -> Iterator[None]:
        deadline = time.monotonic() + self._seconds
        yield
        while time.monotonic() <= deadline:
            time.sleep(self._pause)
            yield

    # An asynchronous generator would be closed by the garbage collector, in a task that no seed repeats.
    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> None:
        now = asyncio.get_running_loop().time()
        if self._deadline is None:
            self._deadline = now + self._seconds
        elif now > self._deadline:
            raise StopAsyncIteration
        else:
            await asyncio.sleep(self._pause)


async def wait_until(condition: Callable[[], object], seconds: float, pause: float = 0.02) -> bool:
    """Return whether `condition` becomes true within `seconds`. It may be a coroutine function."""
    async for _ in Polls(seconds, pause):
        if await result if inspect.isawaitable(result := condition()) else result:
            return True
    return False


async def require(
    condition: Callable[[], Awaitable[object]],
    seconds: float,
    pause: float,
    ignoring: tuple[type[Exception], ...] = (),
) -> None:
    """Wait until `condition` is true. After `seconds`, cancel its call and raise TimeoutError.

    The errors in `ignoring` count as false.
    """
    async with asyncio.timeout(seconds):
        async for _ in Polls(math.inf, pause):
            with suppress(*ignoring):
                if await condition():
                    return
