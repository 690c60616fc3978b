"""Reads the state of other processes from Linux's /proc. On other systems, no process is found."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class ProcessStatus(NamedTuple):
    pid: int
    state: str
    parent: int
    cpu_seconds: float
    started: int
    """Tells the process from a later one with the same id."""

    @property
    def is_stopped(self) -> bool:
        """Whether a signal has stopped it. A debugger's stop is another state."""
        return self.state == "T"


def read_status(pid: int) -> ProcessStatus | None:
    """Return the status of a process or a thread, or None if there is none."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        cpu_seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        return ProcessStatus(pid, fields[0].decode(), int(fields[1]), cpu_seconds, int(fields[19]))
    except (OSError, IndexError):
        return None


def refresh_status(process: ProcessStatus) -> ProcessStatus | None:
    """Return the present status of the same process, or None if it is gone."""
    now = read_status(process.pid)
    return now if now is not None and now.started == process.started else None


def read_memory_bytes(pid: int) -> int:
    """Return the process's proportional set size, which divides each shared page among its users, or 0."""
    try:
        return int(Path(f"/proc/{pid}/smaps_rollup").read_bytes().partition(b"\nPss:")[2].split()[0]) << 10
    except (OSError, IndexError):
        return 0


def is_runnable(pid: int) -> bool:
    """Return whether a thread of the process runs, or waits for a processor."""
    return any(thread.state == "R" for thread in _read_statuses(f"/proc/{pid}/task"))


def list_descendants(pid: int) -> list[ProcessStatus]:
    children: dict[int, list[ProcessStatus]] = {}
    for process in _read_statuses("/proc"):
        children.setdefault(process.parent, []).append(process)
    found = children.pop(pid, [])
    for process in found:
        found.extend(children.pop(process.pid, ()))
    return found


def kill_survivors(processes: Iterable[ProcessStatus]) -> None:
    """Kill those of the processes that still exist."""
    for process in processes:
        if refresh_status(process) is not None:
            with suppress(OSError):
                os.kill(process.pid, signal.SIGKILL)


def _read_statuses(directory: str) -> list[ProcessStatus]:
    try:
        names = os.listdir(directory)
    except OSError:
        return []
    return [status for name in names if name.isdigit() and (status := read_status(int(name)))]
