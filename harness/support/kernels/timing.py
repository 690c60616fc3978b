"""Measures the time spent on compiling, loading and interpreting kernels, which no time limit includes.

That time depends on the state of the machine's cache, and a verdict must not.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Any

COMPILING_MESSAGE = "compiling kernels, once on this machine: a minute or so"


class Stopwatch:
    """Sums the time during which at least one activity is in progress. Activities may nest or overlap."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._activities = 0
        self._began = 0.0
        self._seconds = 0.0

    def start(self) -> None:
        with self._lock:
            self._activities += 1
            if self._activities == 1:
                self._began = time.monotonic()

    def stop(self) -> None:
        with self._lock:
            self._activities -= 1
            if not self._activities:
                self._seconds += time.monotonic() - self._began

    def __enter__(self) -> None:
        self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def is_running(self) -> bool:
        return self._activities > 0

    def get_seconds(self) -> float:
        with self._lock:
            return self._seconds + (time.monotonic() - self._began if self._activities else 0.0)


OVERHEAD = Stopwatch()
"""Runs while this process compiles, loads or interprets a kernel."""


def read_checker_clock() -> float:
    """Return the seconds of a monotonic clock that stops during `OVERHEAD`. Checkers' time limits use it."""
    return time.monotonic() - OVERHEAD.get_seconds()


class CompilationTimeTracker:
    """Tracks the time that Numba spends compiling.

    A caller that waits for a compiling child process calls `on_start` and `on_end` itself.
    """

    def __init__(self) -> None:
        self.kernels = 0
        """The number of kernels that this process has compiled."""
        self.tell: Callable[[str], None] = lambda line: None
        """The callback that notifies the user. It is called once, in the thread that first compiles."""
        self._announcement = threading.Lock()
        """Acquired by the first compilation, and never released."""
        self._stopwatch = Stopwatch()

    def get_compilation_seconds(self) -> float:
        """Return the seconds spent compiling so far."""
        return self._stopwatch.get_seconds()

    def is_compiling(self) -> bool:
        return self._stopwatch.is_running()

    def on_start(self, _: object = None) -> None:
        self._stopwatch.start()
        OVERHEAD.start()
        if self._announcement.acquire(blocking=False):
            with contextlib.suppress(OSError, ValueError):  # the output stream may be closed
                self.tell(COMPILING_MESSAGE)

    def on_end(self, event: object = None) -> None:
        self.kernels += event is not None
        OVERHEAD.stop()
        self._stopwatch.stop()

    def notify(self, event: Any) -> None:
        """Handle an event of Numba. Implements `numba.core.event.Listener`."""
        if event.is_start:
            self.on_start(event)
        else:
            self.on_end(event)


COMPILATION = CompilationTimeTracker()
"""The compilation listener of this process."""
