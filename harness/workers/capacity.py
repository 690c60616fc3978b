"""The cores and the memory that this process may use, within the limits of its container."""

from __future__ import annotations

import math
import os
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.workers.quota import find_quota

CGROUP = Path("/sys/fs/cgroup")
"""The root of the cgroup file system. In a container, it is the container's own cgroup."""
MEMINFO = Path("/proc/meminfo")
_RUN_MEMORY_BYTES = 1 << 30
"""The memory that one run is assumed to need, for its nodes, history and checkers."""


def count_usable_cores() -> int:
    """Return the number of cores that this process may keep busy, given its affinity and its container's
    quota."""
    seen = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    if quota := find_quota(CGROUP):
        seen = min(seen, math.ceil(quota.cores))
    return max(seen, 1)


def read_available_memory_bytes() -> float:
    """Return the bytes that can be allocated without swapping or an OOM kill; infinity if that is unknown."""
    free = math.inf
    with suppress(OSError, ValueError):
        lines = dict(line.split(":", 1) for line in MEMINFO.read_text().splitlines())
        free = int(lines.get("MemAvailable", "").split()[0]) * 1024 if "MemAvailable" in lines else free
    with suppress(OSError, ValueError):
        limit, used = ((CGROUP / name).read_text() for name in ("memory.max", "memory.current"))
        free = min(free, max(int(limit) - int(used) + _read_idle_cache_bytes(), 0))
    return free


def _read_idle_cache_bytes() -> int:
    """Return the page cache that the cgroup counts as used, although the kernel frees it on demand."""
    with suppress(OSError, ValueError):
        counters = dict(line.split() for line in (CGROUP / "memory.stat").read_text().splitlines())
        return int(counters.get("inactive_file", 0))
    return 0


def count_parallel_runs(per_core: int = 1) -> int:
    """Return how many runs fit on this machine: `per_core` for each core, if there is enough memory."""
    return max(
        1, int(min(per_core * count_usable_cores(), read_available_memory_bytes() / _RUN_MEMORY_BYTES))
    )
