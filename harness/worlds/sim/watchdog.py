"""Detects a callback that never returns. It would hang the simulation, and only real time can reveal it.

Rules
-----
1. A process that spends between one and two times `ENDLESS_SECONDS` of CPU time in one callback raises
   `EndlessCallback`, which names the process and the location. The time of other programs and of the harness
   does not count.
2. The watchdog interrupts Python code only, not a loop in C code.
3. It needs an interval timer and the main thread, and does not replace a timer that other code has set.
   Without it, an endless callback hangs the simulation.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from splitbrain.harness.worlds import WorldError
from splitbrain.harness.worlds.sim.loop import SimulatedLoop, find_caller_location
from splitbrain.harness.worlds.sim.process import ProcessExited

ENDLESS_SECONDS = 30.0
"""The CPU time after which a callback counts as endless."""


class EndlessCallback(WorldError):
    """An error raised when a process's callback does not return. The message gives the location."""


@contextmanager
def detect_endless_callbacks(loop: SimulatedLoop) -> Iterator[None]:
    """Watch for infinite loops in simulated processes during the block.

    The simulation fails with `EndlessCallback` once one callback has used too much CPU time: at least
    `ENDLESS_SECONDS`, and at most twice that. Detection is disabled if the caller is not the main thread, if
    the platform lacks SIGVTALRM, or if that already has a handler.
    """
    if (
        not hasattr(signal, "SIGVTALRM")
        or threading.current_thread() is not threading.main_thread()
        or signal.getsignal(signal.SIGVTALRM) is not signal.SIG_DFL
    ):
        yield
        return
    seen = -1

    def check_progress(signal_number: int, frame: FrameType | None) -> None:
        nonlocal seen
        process = loop.running
        if process is not None and loop.callbacks == seen:
            loop.fail(
                EndlessCallback(
                    f"{process.name} has computed for {ENDLESS_SECONDS:g} s without returning from a "
                    f"callback at {loop.time():.9f} s: it is at {find_caller_location(frame)}"
                )
            )
            loop.kill(process)  # so that the loop ignores the exception below
            raise ProcessExited
        seen = loop.callbacks

    signal.signal(signal.SIGVTALRM, check_progress)
    signal.setitimer(signal.ITIMER_VIRTUAL, ENDLESS_SECONDS, ENDLESS_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
