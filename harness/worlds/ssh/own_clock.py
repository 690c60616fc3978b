"""Sets a host's own clock, as `date --set` does. Use this only on machines that are dedicated to the run.

It affects everything on the host, including kernel timers and file times, and works on any architecture. The
true time is recorded in a file, so that any process that heals the host can restore it. NTP may correct the
clock earlier, which the clock readings then show.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

_NOTE = Path("/run/splitbrain/clock")
"""The file with the host's true boot time, in nanoseconds since 1970, recorded before the first change."""
_FIRST = {"uts": 0xEFFFFFFE, "pid": 0xEFFFFFFC}
"""The inode numbers of the kernel's initial namespaces."""

_CAP_SYS_TIME = 25


def explain_why_unavailable() -> str | None:
    """Return why the host's clock cannot be set, with the remedy, or None if it can."""
    if any(os.stat(f"/proc/self/ns/{kind}").st_ino != number for kind, number in _FIRST.items()):
        return "this is a container, and its clock is that of the machine below it: leave out --clocks"
    rights = next(line for line in Path("/proc/self/status").read_text().splitlines() if "CapEff" in line)
    if not int(rights.split()[1], 16) >> _CAP_SYS_TIME & 1:
        return "setting this machine's clock is not permitted: leave out --clocks"
    return None


def _read_boot_time_ns() -> int:
    return time.time_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def set_offset(seconds: float) -> None:
    """Set the host's clock to the true time plus `seconds`. Raises OSError."""
    if not _NOTE.exists():
        _NOTE.write_text(str(_read_boot_time_ns()))
    _set_clock(round(seconds * 1e9))


def restore() -> None:
    """Restore the true time, if the clock was changed."""
    with suppress(FileNotFoundError):
        _set_clock(0)
        _NOTE.unlink()


def _set_clock(offset_ns: int) -> None:
    now_ns = int(_NOTE.read_text()) + time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    time.clock_settime_ns(time.CLOCK_REALTIME, now_ns + offset_ns)
