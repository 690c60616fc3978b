"""Orders what the harness does within one instant of virtual time.

In the simulator many callbacks share an instant, and their order depends on when their timers were set. A run
and its replay set different timers, so a time alone would not say where an operation belongs. The harness
therefore acts only when nothing else is left to do in the instant. On a real event loop this does nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol, runtime_checkable


@runtime_checkable
class VirtualTimeLoop(Protocol):
    """An event loop whose time stands still while callbacks run."""

    def call_when_idle(self, callback: Callable[[], object]) -> None:
        """Run `callback` when no other callback is ready, before time advances."""
        ...


async def await_idle() -> None:
    """Wait until no other callback is ready at the current instant of virtual time."""
    loop = asyncio.get_running_loop()
    if isinstance(loop, VirtualTimeLoop):
        idle = asyncio.Event()
        loop.call_when_idle(idle.set)
        await idle.wait()
