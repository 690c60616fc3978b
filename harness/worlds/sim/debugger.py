"""Lets pdb stop inside a simulated process.

Virtual time stands still meanwhile.
"""

from __future__ import annotations

import pdb
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import FrameType
from typing import Any

from splitbrain.harness.worlds.sim.loop import SimulatedLoop

PauseDisplay = Callable[[], AbstractContextManager[None]]
"""Returns a context within which nothing redraws the terminal."""


class _ProcessDebugger(pdb.Pdb):
    """A debugger whose prompt runs as the harness, so that it has the terminal and the real machine."""

    def __init__(self, loop: SimulatedLoop, pause_display: PauseDisplay) -> None:
        with loop.run_as_harness():  # it reads .pdbrc
            super().__init__(nosigint=True)
        self._loop = loop
        self._pause_display = pause_display

    def message(self, *arguments: Any, **options: Any) -> None:
        with self._loop.run_as_harness():  # pdb also prints between two prompts
            super().message(*arguments, **options)

    def interaction(self, frame: FrameType | None, traceback: Any) -> None:
        with self._loop.run_as_harness(), self._pause_display():
            super().interaction(frame, traceback)
        if self.quitting and frame is not None:  # the process would take BdbQuit for an error of its own
            self.quitting = False
            self._loop.fail(KeyboardInterrupt())


@contextmanager
def allow_breakpoints(loop: SimulatedLoop, pause_display: PauseDisplay) -> Iterator[None]:
    """Make `breakpoint()` and `pdb.set_trace()` work in simulated processes, within the block."""
    real = pdb.set_trace

    def set_trace(**options: Any) -> None:
        _ProcessDebugger(loop, pause_display).set_trace(sys._getframe(1))

    pdb.set_trace = set_trace
    try:
        yield
    finally:
        pdb.set_trace = real


def debug_failure(loop: SimulatedLoop, pause_display: PauseDisplay, title: str, error: BaseException) -> None:
    """Start a debugger in the frames in which `error` was raised."""
    debugger = _ProcessDebugger(loop, pause_display)
    debugger.message(f"\n{title}")
    debugger.reset()
    debugger.interaction(None, error.__traceback__)
