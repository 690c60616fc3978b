"""What this machine, or the container that is all there is to see of it, has for us."""

from __future__ import annotations

import math
import os
from contextlib import suppress
from pathlib import Path

CGROUP = Path("/sys/fs/cgroup")
"""In a container: its own."""
MEMINFO = Path("/proc/meminfo")


def cores() -> int:
    """How many this process may keep busy: of those that it may run on, what its container may take."""
    seen = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    with suppress(OSError, ValueError):  # no limit is "max"
        quota, period = (CGROUP / "cpu.max").read_text().split()
        seen = min(seen, math.ceil(int(quota) / int(period)))
    return max(seen, 1)


def memory() -> float:
    """Bytes that can be had without anybody's being swapped out or killed; infinite if nobody knows."""
    free = math.inf
    with suppress(OSError, ValueError):
        lines = dict(line.split(":", 1) for line in MEMINFO.read_text().splitlines())
        free = int(lines.get("MemAvailable", "").split()[0]) * 1024 if "MemAvailable" in lines else free
    with suppress(OSError, ValueError):
        limit, used = ((CGROUP / name).read_text() for name in ("memory.max", "memory.current"))
        free = min(free, max(int(limit) - int(used), 0))
    return free
