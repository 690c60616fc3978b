"""The clock of a node, as its init keeps it."""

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
"""How often the clock looks for processes that are new, and for waits that are over."""
SIGNALS_MAX = 100
"""After so many a process is followed no more: each costs it some 50 us."""


class Clock:
    """Belongs to the thread that serves the node. Its processes are all but this one, which is pid 1.

    While it is off, it follows processes that have one thread: if they begin a program, or a child does, that
    one stands still before its first instruction, and gets the node's time.
    """

    def __init__(self) -> None:
        self._skew = RIGHT
        self._since_ns = 0
        self._followed: dict[int, int] = {}
        """How many signals each may still get."""
        self._known: set[int] = set()
        """Those of the last turn: a process that is let go stays so."""
        os.register_at_fork(after_in_child=self._offer)

    @property
    def is_off(self) -> bool:
        return self._skew != RIGHT

    @property
    def turn_ms(self) -> int | None:
        """After how long `turn` has something to do; None if nothing will be."""
        return round(TURN_SECONDS * 1000) if self.is_off else None

    def set(self, skew: Skew) -> None:
        """Have all processes' wall clocks be so wrong from now on. Raises vdso.Unfit."""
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
        """Find who is new, or has become another program without being followed. End waits that are over."""
        if self.is_off:
            there = _processes()
            for process in there - self._followed.keys():
                with suppress(OSError, vdso.Unfit):  # it has ended, or `ask` will tell why not
                    if process not in self._known or not vdso.is_off(process):
                        self._set_off(process)
            self._known = there
            self._end_waits()

    def _end_waits(self) -> None:
        true_ns = time.time_ns()
        now_ns = true_ns + self._skew.off_ns(true_ns - self._since_ns)
        if now_ns <= true_ns:  # the kernel has ended them
            return
        for process in self._known:
            with suppress(OSError):  # it has ended, or `ask` will tell why not
                for thread in waits.overdue(process, now_ns):
                    with self._unfollowed(process):
                        waits.end(thread, now_ns)

    def ask(self, process: int) -> tuple[int, int] | None:
        """What time it is for the process, and what in truth, in nanoseconds.

        None if it has ended, or is paused.
        """
        with suppress(ProcessLookupError), self._unfollowed(process):
            return vdso.ask(process)
        return None

    @contextmanager
    def _unfollowed(self, process: int) -> Iterator[None]:
        """Only a process that is not followed can be held."""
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
        """Until nobody is off: who is forked meanwhile by a process that still is would stay so."""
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

    # --- Whoever is followed

    def _offer(self) -> None:
        """Of a child that is to become a program."""
        if self.is_off:
            ptrace.offer()

    def accept(self, child: int) -> None:
        """It was forked while the clock was off, and has become a program."""
        with suppress(ProcessLookupError):  # its end is heard by whoever waits for it
            ptrace.accept(child, ptrace.FOLLOW)
            self._followed[child] = SIGNALS_MAX
            self._go_on_as_new(child)

    def _follow(self, process: int, signals: int = SIGNALS_MAX) -> None:
        ptrace.seize(process, ptrace.FOLLOW)
        self._followed[process] = signals

    def stopped(self, thread: int, status: int) -> None:
        """A thread that is followed stands still: have it go on."""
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
                # It gets too many signals, has threads, or is one.
                del self._followed[thread]
                ptrace.let_go(thread, ptrace.signal_of(status))
            elif is_new:
                self._go_on_as_new(thread)
            else:
                ptrace.go_on(thread)

    def ended(self, thread: int) -> None:
        self._followed.pop(thread, None)

    def _go_on_as_new(self, process: int) -> None:
        """It is about to begin a program, or was just born, by a parent whose clock has changed since."""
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
    """Whether it is the first of its threads."""
    with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{thread}/status") as status:
        return f"\nTgid:\t{thread}\n" in status.read()
    return False
