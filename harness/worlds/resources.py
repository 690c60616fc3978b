"""Limits on the CPU time, memory and file descriptors of a node's processes, and their enforcement by the
init.

The limits need no cgroup, and therefore no privileges. CPU time is throttled with SIGSTOP and SIGCONT. Memory
and descriptors are limited with prlimit(2), relative to each process's current use. These two limits apply to
the processes that were running when they were set, and to their children.
"""

from __future__ import annotations

import itertools
import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

RESOURCE_CAPABILITIES = frozenset({"little processor", "little memory", "few descriptors"})
"""The resource-limit capabilities, which every world with a node init has."""

_PERIOD_SECONDS = 0.1
"""The length of one throttling cycle. It equals the default period of the kernel's cpu.max."""
_INIT = 1


@dataclass(frozen=True, slots=True)
class ResourceLimits:
    """Resource limits for the processes of a node. Raises ValueError for a value that is out of range."""

    processor: float = 1.0
    """The fraction of time in which the processes may run: above 0, and at most 1."""
    memory_mb: float | None = None
    """How many MiB each process may allocate beyond its current use. None means no limit."""
    descriptors: int | None = None
    """How many more file descriptors each process may open. None means no limit."""

    def __post_init__(self) -> None:
        if not 0.0 < self.processor <= 1.0:
            raise ValueError(f"processor must be above 0 and at most 1, not {self.processor:g}")
        if (self.memory_mb or 0.0) < 0.0 or (self.descriptors or 0) < 0:
            raise ValueError("memory_mb and descriptors must not be negative")

    @property
    def required_capabilities(self) -> frozenset[str]:
        """The capabilities (see `worlds.CAPABILITIES`) that a cluster needs to apply these limits."""
        asked = (self.processor < 1.0, self.memory_mb is not None, self.descriptors is not None)
        names = ("little processor", "little memory", "few descriptors")
        return frozenset(name for name, wanted in zip(names, asked, strict=True) if wanted)


NO_LIMITS = ResourceLimits()
"""No resource limits."""


class ResourceLimiter:
    """An object that enforces CPU, memory and file descriptor limits on all processes of a node.

    It runs in the node's init process, and affects every process in that pid namespace.
    """

    def __init__(self, signal_all: Callable[[signal.Signals], None]) -> None:
        self._signal_all = signal_all
        self._share = 1.0
        self._stopped = False
        """Whether CPU throttling, as opposed to a pause fault, has stopped the processes."""
        self._due = 0.0
        self._original: dict[tuple[int, int], tuple[int, int]] = {}
        """The original soft and hard limits, by pid and resource."""
        self._imposed: set[tuple[int, int]] = set()
        """The (resource, soft limit) pairs that were imposed on any process."""
        self.paused = False
        """Whether a pause fault has stopped the processes. Throttling is suspended meanwhile."""

    def set_limits(self, limits: ResourceLimits) -> None:
        """Replace the current limits with `limits`. Raises OSError."""
        import resource  # few nodes need it

        self._share = limits.processor
        if self._stopped and not self.paused:
            self._signal_all(signal.SIGCONT)
        self._stopped, self._due = False, time.monotonic()
        self._restore_limits()
        for process in _list_processes():
            with suppress(ProcessLookupError, FileNotFoundError):
                if limits.descriptors is not None:
                    opened = set(map(int, os.listdir(f"/proc/{process}/fd")))
                    free = (number for number in itertools.count() if number not in opened)
                    maximum = next(itertools.islice(free, limits.descriptors, None))
                    self._impose_limit(process, resource.RLIMIT_NOFILE, maximum)
                if limits.memory_mb is not None:
                    allocated = _read_status_field(process, "VmData") * 1024
                    self._impose_limit(
                        process, resource.RLIMIT_DATA, allocated + int(limits.memory_mb * 2**20)
                    )

    def _impose_limit(self, process: int, limit: int, maximum: int) -> None:
        import resource

        soft, hard = resource.prlimit(process, limit)
        if hard == resource.RLIM_INFINITY or maximum < hard:
            resource.prlimit(process, limit, (maximum, hard))
            self._original[process, limit] = soft, hard
            self._imposed.add((limit, maximum))

    def _restore_limits(self) -> None:
        """Restore the original rlimits of all processes.

        A process that was forked while the limits applied has inherited them, and gets its parent's original
        ones. The processes are scanned repeatedly, because a parent may fork before its own limits are
        restored.
        """
        import resource

        seen: set[int] = set()
        found = bool(self._imposed)
        while found:
            found = False
            new = _list_processes() - seen
            seen |= new
            for process, (limit, maximum) in itertools.product(new, self._imposed):
                with suppress(ProcessLookupError, FileNotFoundError):
                    original = self._find_original_limit(process, limit)
                    # it has not changed the limit itself
                    if resource.prlimit(process, limit) == (maximum, original[1]):
                        found = True
                        resource.prlimit(process, limit, original)
        self._original.clear()
        self._imposed.clear()

    def _find_original_limit(self, process: int, limit: int) -> tuple[int, int]:
        """Return the (soft, hard) rlimit that the process had before it was reduced.

        If none was saved for the process, this returns that of its nearest ancestor, or finally the init's
        own.
        """
        import resource

        while process > _INIT and (process, limit) not in self._original:
            process = _read_status_field(process, "PPid")
        return self._original.get((process, limit)) or resource.getrlimit(limit)

    @property
    def next_tick_ms(self) -> int | None:
        """The milliseconds until `tick` is next due, or None if the processes are not being throttled."""
        if self._share == 1.0 or self.paused:
            return None
        return max(0, round(1000 * (self._due - time.monotonic())))

    def tick(self) -> None:
        """Throttle the processes' CPU use, by alternately sending them SIGSTOP and SIGCONT.

        Each call sends the next signal if it is due.
        """
        now = time.monotonic()
        if self._share == 1.0 or self.paused or now < self._due:
            return
        self._stopped = not self._stopped
        self._signal_all(signal.SIGSTOP if self._stopped else signal.SIGCONT)
        self._due = now + _PERIOD_SECONDS * (1.0 - self._share if self._stopped else self._share)


def _list_processes() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()} - {_INIT}


def _read_status_field(process: int, field: str) -> int:
    """Return a numeric field of /proc/<pid>/status, or 0 if it is absent because the process has exited."""
    for line in Path(f"/proc/{process}/status").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1])
    return 0
