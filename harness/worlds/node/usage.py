"""Measures what a node's processes use: processor time, threads and file descriptors.

Rules
-----
1. Nothing here takes a lock of the measured process, as reading /proc/PID/stat does. The process could hold
   it while it waits for a stalled disk, which only the init can heal.
2. A process or thread that begins and ends between two samples is not seen, except for a thread's processor
   time.
3. A figure that could not be measured is None, because 0 would speak against the node.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from splitbrain.harness.worlds.links.reset import count_accepted_connections

_THREADS_READ_MAX = 1000
"""The waiting time costs a read for each thread, so it is left out beyond this many."""


class UsageMeter:
    """The init's meter. Each measurement covers the time since the previous one."""

    def __init__(self) -> None:
        self._measured_ns = self._descriptors = 0
        self._accepted: int | None = 0
        self._used_ns: dict[int, int] = {}
        self._waited_ns: dict[int, int] | None = {}

    def measure(self, commands: Collection[int]) -> dict[str, float | None]:
        """Return the fields of a `ProcessUsage`. Leave out the sessions of the harness's own `commands`."""
        began, now_ns = time.thread_time(), time.monotonic_ns()
        used_ns: dict[int, int] = {}
        waited_ns: dict[int, int] = {}
        threads = descriptors = 0
        has_all_descriptors = True
        for pid in list_processes():
            with suppress(OSError):  # the process has exited meanwhile
                if os.getsid(pid) in commands:
                    continue
                used_ns[pid] = read_processor_ns(pid)
                threads += os.stat(f"/proc/{pid}/task").st_nlink - 2
                if threads <= _THREADS_READ_MAX:
                    waited_ns.update(_read_waiting_ns(pid))
                try:
                    descriptors += _count_descriptors(pid)
                except PermissionError:
                    has_all_descriptors = False
        if descriptors != self._descriptors:  # the count walks the whole machine's table of connections
            self._descriptors, self._accepted = descriptors, count_accepted_connections()
        elapsed_ns = now_ns - self._measured_ns
        cores = _sum_increases(self._used_ns, used_ns) / elapsed_ns
        has_waits, waiting = bool(waited_ns) and threads <= _THREADS_READ_MAX, None
        if has_waits and self._waited_ns is not None:
            waiting = _sum_increases(self._waited_ns, waited_ns) / elapsed_ns
        self._measured_ns, self._used_ns, self._waited_ns = now_ns, used_ns, waited_ns if has_waits else None
        return {
            "cores": cores,
            "waiting": waiting,
            "threads": threads,
            "descriptors": descriptors if has_all_descriptors else None,
            "accepted": self._accepted,
            "cost_seconds": time.thread_time() - began,
        }


def list_processes() -> list[int]:
    """Return the pids on the node, except the init's."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit() and name != "1"]


def read_processor_ns(pid: int) -> int:
    """Read the clock that clock_getcpuclockid(3) returns. Raises OSError if the process is gone."""
    return time.clock_gettime_ns(~pid << 3 | 2)


def _read_waiting_ns(pid: int) -> Iterator[tuple[int, int]]:
    """Yield each thread with the time that it has waited for a processor, if the kernel counts that."""
    for task in os.listdir(f"/proc/{pid}/task"):
        with suppress(OSError):
            file = os.open(f"/proc/{pid}/task/{task}/schedstat", os.O_RDONLY)
            try:
                fields = os.read(file, 128).split()
            finally:
                os.close(file)
            if any(map(int, fields)):  # a kernel may have the file, and count nothing
                yield int(task), int(fields[1])


def _count_descriptors(pid: int) -> int:
    directory = f"/proc/{pid}/fd"
    return os.stat(directory).st_size or len(os.listdir(directory))  # the size is 0 before Linux 6.2


def _sum_increases(before: Mapping[int, int], after: Mapping[int, int]) -> int:
    return sum(max(0, value - before.get(key, 0)) for key, value in after.items())
