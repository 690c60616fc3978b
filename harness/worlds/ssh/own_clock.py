"""A host's own clock, set as `date --set` does it: for machines that are there for the run alone.

Everything on the host goes by it then: the kernel, its timers and the times of files, on any processor. What
the time would be is noted where it outlives this process, so that whoever heals the host can set it right.
Whoever keeps the host's time meanwhile (NTP) may set it right earlier, which the readings show.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

_NOTE = Path("/run/splitbrain/clock")
"""Nanoseconds from the host's start to 1970, as they were before anything was set."""
_FIRST = {"uts": 0xEFFFFFFE, "pid": 0xEFFFFFFC}
"""The kernel's numbers of the namespaces that it begins with."""

_CAP_SYS_TIME = 25


def missing() -> str | None:
    """Why it cannot be set, and what to do; None if it can."""
    if any(os.stat(f"/proc/self/ns/{kind}").st_ino != number for kind, number in _FIRST.items()):
        return "this is a container, and its clock is that of the machine below it: leave out --clocks"
    rights = next(line for line in Path("/proc/self/status").read_text().splitlines() if "CapEff" in line)
    if not int(rights.split()[1], 16) >> _CAP_SYS_TIME & 1:
        return "setting this machine's clock is not permitted: leave out --clocks"
    return None


def _boot_ns() -> int:
    return time.time_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def set_off(seconds: float) -> None:
    """Have it be off by so much. Raises OSError."""
    if not _NOTE.exists():
        _NOTE.write_text(str(_boot_ns()))
    _set(round(seconds * 1e9))


def put_right() -> None:
    """If it was ever set off."""
    with suppress(FileNotFoundError):
        _set(0)
        _NOTE.unlink()


def _set(off_ns: int) -> None:
    now_ns = int(_NOTE.read_text()) + time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    time.clock_settime_ns(time.CLOCK_REALTIME, now_ns + off_ns)
