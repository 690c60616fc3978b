"""Ends a worker process that is stopped, or far past the time that it has announced (`expectation`).

Rules
-----
1. The watchdog is a thread of the pool's owner, so it also frees an owner that is blocked on the worker.
2. Time counts in ticks of that thread. It stands still while the owner is suspended or the machine sleeps.
3. A worker that wants a processor is charged only for the processor time that it gets.
4. A stalled worker is first continued and interrupted, so that it can remove its cluster. Then it is killed,
   with every process that it has started.
5. After its job's cut-off, a worker gets only a moment for anything but cleaning up (`cutoff`).
"""

from __future__ import annotations

import math
import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness import limits
from splitbrain.harness.workers import processes
from splitbrain.harness.workers.expectation import Expectation, SharedExpectation
from splitbrain.harness.workers.pool import Stall

TICK_SECONDS = 0.5
_STOPPED_SECONDS = 15.0
_CLEAN_UP_SECONDS = 30.0
_REACTION_SECONDS = 3.0


class Watchdog:
    """The thread that watches one worker process until `close`."""

    def __init__(
        self,
        pid: int,
        send_signal: Callable[[int], None],
        expectation: SharedExpectation,
        on_kill: Callable[[], None] = lambda: None,
    ) -> None:
        self.stall: Stall | None = None
        """Why the worker is being ended. It is set before the first signal."""
        self.is_impatient = False
        """Whether the owner waits for the worker to end, so that a stop is not waited out."""
        self.cutoff = math.inf
        """That of the worker's job, by `time.monotonic`."""
        self._pid = pid
        self._first_status = processes.read_status(pid)
        self._send_signal = send_signal
        self._expectation = expectation
        self._on_kill = on_kill
        self._overrun_seconds = limits.OVERRUN.value
        self._is_closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name=f"watchdog of {pid}", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop watching. After a stall, return when the worker and its descendants have been killed."""
        self._is_closed.set()
        self._thread.join()

    def _watch(self) -> None:
        self.stall = self._wait_for_stall()
        if self.stall is not None:
            self._end_worker()

    def _wait_for_stall(self) -> Stall | None:
        expected: Expectation | None = None
        before = self._first_status
        spent = overdue = stopped = 0.0
        while not self._is_closed.wait(TICK_SECONDS):
            now = self._read_status()
            cpu_seconds = now.cpu_seconds - before.cpu_seconds if now and before else 0.0
            before = now
            # A program that throttles another one stops it again and again, but lets it run in between.
            stopped = stopped + TICK_SECONDS if now and now.is_stopped and not cpu_seconds else 0.0
            if stopped and (self.is_impatient or stopped >= min(_STOPPED_SECONDS, self._overrun_seconds)):
                return Stall(f"its worker was killed, because a signal had stopped it for {stopped:g} s")
            if (latest := self._expectation.read()) != expected:
                expected, spent, overdue = latest, 0.0, 0.0
                continue
            charge = min(cpu_seconds, TICK_SECONDS) if processes.is_runnable(self._pid) else TICK_SECONDS
            spent += charge
            overdue += charge if self._is_overdue(latest) else 0.0
            if overdue >= _REACTION_SECONDS:
                return Stall(f"its worker was killed, because it hung {latest.activity} after the budget")
            if spent >= latest.seconds + self._overrun_seconds:
                return Stall(
                    f"its worker was killed, because it made no progress {latest.activity} for "
                    f"{spent:.0f} s; if it was only slow, raise --limit={limits.OVERRUN.name}=SECONDS"
                )
        return None

    def _is_overdue(self, latest: Expectation) -> bool:
        return time.monotonic() > self.cutoff and math.isfinite(latest.seconds) and not latest.is_cleaning_up

    def _end_worker(self) -> None:
        descendants = self._list_descendants()  # the worker's exit would orphan them
        self._expectation.abandon()
        self._signal(signal.SIGCONT)
        self._signal(signal.SIGINT)
        for tick in range(int(min(_CLEAN_UP_SECONDS, self._overrun_seconds) / TICK_SECONDS)):
            if self._is_closed.wait(TICK_SECONDS):
                break
            # After only one interrupt, a run would still wait for the recovery.
            if tick == 1 and not self._expectation.read().is_cleaning_up:
                self._signal(signal.SIGINT)
            if tick > 1 and self._is_overdue(self._expectation.read()):
                break
        descendants += self._list_descendants()
        self._signal(signal.SIGKILL)
        processes.kill_survivors(descendants)
        self._on_kill()

    def _read_status(self) -> processes.ProcessStatus | None:
        return self._first_status and processes.refresh_status(self._first_status)

    def _list_descendants(self) -> list[processes.ProcessStatus]:
        return processes.list_descendants(self._pid) if self._read_status() else []

    def _signal(self, number: int) -> None:
        with suppress(OSError, ValueError):  # the owner has just seen its exit
            self._send_signal(number)
