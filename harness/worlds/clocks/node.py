"""Applies a clock skew to all processes of a node. Runs in the node's init."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from splitbrain.harness.worlds.clocks import ptrace, vdso, waits
from splitbrain.harness.worlds.skew import RIGHT, Skew

TURN_SECONDS = 0.1
"""The interval between scans for new processes and overdue waits."""
SIGNALS_MAX = 100
"""A process that has received this many signals is no longer traced, because each costs it about 50 us."""


class Clock:
    """The wall clock of all processes in the init's pid namespace. Use it only on the init's main thread.

    While the clock is skewed, single-threaded processes are traced. When one of them or of their children
    executes a program, it is stopped and patched before the first instruction.
    """

    def __init__(self) -> None:
        self._skew = RIGHT
        self._since_ns = 0
        self._followed: dict[int, int] = {}
        """The traced processes, with the number of signals that each may still receive."""
        self._known: set[int] = set()
        """The processes of the last scan. A known process that was detached is not traced again."""
        os.register_at_fork(after_in_child=self._offer)

    @property
    def is_off(self) -> bool:
        return self._skew != RIGHT

    @property
    def turn_ms(self) -> int | None:
        """The milliseconds until `turn` is next due, or None if the clock is not skewed."""
        return round(TURN_SECONDS * 1000) if self.is_off else None

    def set(self, skew: Skew) -> None:
        """Apply `skew` to the wall clock of all processes. Raises vdso.Unfit."""
        for process in list(self._followed):
            self._let_go(process)
        self._skew, self._since_ns = skew, time.time_ns()
        self._known = _processes()
        if self.is_off:
            for process in self._known:
                with suppress(ProcessLookupError):
                    self._set_off(process)
        else:
            self._set_right()

    def turn(self) -> None:
        """Patch processes that are new or have executed a program untraced, and time out overdue waits."""
        if self.is_off:
            there = _processes()
            for process in there - self._followed.keys():
                with suppress(OSError, vdso.Unfit):  # it has exited, or `ask` will report the error
                    if process not in self._known or not vdso.is_off(process):
                        self._set_off(process)
            self._known = there
            self._end_waits()

    def _end_waits(self) -> None:
        true_ns = time.time_ns()
        now_ns = true_ns + self._skew.off_ns(true_ns - self._since_ns)
        if now_ns <= true_ns:  # the kernel has already timed them out
            return
        for process in self._known:
            with suppress(OSError):  # it has exited, or `ask` will report the error
                for thread in waits.overdue(process, now_ns):
                    with self._unfollowed(process):
                        waits.end(thread, now_ns)

    def ask(self, process: int) -> tuple[int, int] | None:
        """Return the process's wall clock and the true time, in nanoseconds, or None if it has exited or is
        paused."""
        with suppress(ProcessLookupError), self._unfollowed(process):
            return vdso.ask(process)
        return None

    @contextmanager
    def _unfollowed(self, process: int) -> Iterator[None]:
        """Detach from the process for the duration of the block, since `ptrace.held` must attach to it
        anew."""
        signals = self._followed.get(process)
        if signals is not None:
            self._let_go(process)
        yield
        if signals is not None:
            self._follow(process, signals)

    def _set_off(self, process: int) -> None:
        vdso.set_off(process, self._skew, self._since_ns)
        if len(ptrace.threads(process)) == 1:
            self._follow(process)

    def _set_right(self) -> None:
        """Unpatch all processes. The scan repeats because a process that is still patched may fork
        meanwhile."""
        right: set[int] = set()
        found = True
        while found:
            found = False
            for process in _processes() - right:
                right.add(process)
                with suppress(ProcessLookupError):
                    if vdso.is_off(process):
                        found = True
                        vdso.set_right(process)

    # --- Traced processes

    def _offer(self) -> None:
        """In a newly forked child, ask to be traced if the clock is skewed."""
        if self.is_off:
            ptrace.offer()

    def accept(self, child: int) -> None:
        """Patch and trace a child that was spawned while the clock was skewed."""
        with suppress(ProcessLookupError):  # the init's reaper reports its exit
            ptrace.accept(child, ptrace.FOLLOW)
            self._followed[child] = SIGNALS_MAX
            self._go_on_as_new(child)

    def _follow(self, process: int, signals: int = SIGNALS_MAX) -> None:
        ptrace.seize(process, ptrace.FOLLOW)
        self._followed[process] = signals

    def stopped(self, thread: int, status: int) -> None:
        """Handle the ptrace stop of a traced thread, and resume the thread."""
        event, number = status >> 16, os.WSTOPSIG(status)
        is_new = thread not in self._followed
        left = self._followed.setdefault(thread, SIGNALS_MAX)
        with suppress(ProcessLookupError):  # killed meanwhile
            if event == ptrace.EXEC:
                self._go_on_as_new(thread)
            elif event == 0 and left:
                self._followed[thread] -= number != signal.SIGCHLD
                ptrace.go_on(thread, number)
            elif event == ptrace.STOP and number != signal.SIGTRAP:
                ptrace.stay(thread)
            elif event in (0, ptrace.CLONE) or not _is_process(thread):
                # It gets too many signals, has become multithreaded, or is a secondary thread.
                del self._followed[thread]
                ptrace.let_go(thread, ptrace.signal_of(status))
            elif is_new:
                self._go_on_as_new(thread)
            else:
                ptrace.go_on(thread)

    def ended(self, thread: int) -> None:
        self._followed.pop(thread, None)

    def _go_on_as_new(self, process: int) -> None:
        """Bring a process that has just executed or forked in line with the current skew, and resume it."""
        with suppress(OSError, vdso.Unfit):
            if self.is_off:
                vdso.put(process, process, self._skew, self._since_ns)
            elif vdso.is_off(process):
                vdso.put_back(process, process)
        ptrace.go_on(process)

    def _let_go(self, process: int) -> None:
        del self._followed[process]
        with suppress(ProcessLookupError):
            ptrace.interrupt(process)
            if (status := ptrace.await_stop(process)) is not None:
                ptrace.let_go(process, ptrace.signal_of(status))


def _processes() -> set[int]:
    return {int(one.name) for one in Path("/proc").iterdir() if one.name.isdigit()} - {os.getpid()}


def _is_process(thread: int) -> bool:
    """Return whether the thread is the main thread of its process."""
    with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{thread}/status") as status:
        return f"\nTgid:\t{thread}\n" in status.read()
    return False
