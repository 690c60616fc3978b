"""What the processes of a node have too little of, and how its init sees to that.

No control group is needed, and so neither root nor anybody's leave: the time that processes run is shared
out by signals, and what they may open and allocate is their own limit (prlimit(2)), counted from what they
have. It belongs to the processes that it was done to, and their children.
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

SCARCITY = frozenset({"little processor", "little memory", "few descriptors"})
"""What worlds can do whose nodes have an init."""

_PERIOD_SECONDS = 0.1
"""As long as that of the kernel's own shares (cpu.max)."""
_INIT = 1


@dataclass(frozen=True, slots=True)
class Scarcity:
    """Raises ValueError."""

    processor: float = 1.0
    """The share of all time in which processes run."""
    memory_mb: float | None = None
    """So much more than they have now may each allocate; None: as much as ever."""
    descriptors: int | None = None
    """So many more than now may each have open; None: as many as ever."""

    def __post_init__(self) -> None:
        if not 0.0 < self.processor <= 1.0:
            raise ValueError(f"processor is a share of all time, not {self.processor:g}")
        if (self.memory_mb or 0.0) < 0.0 or (self.descriptors or 0) < 0:
            raise ValueError("memory_mb and descriptors must not be negative")

    @property
    def needs(self) -> frozenset[str]:
        """What a world must be able to do for it (`worlds.CAPABILITIES`)."""
        asked = (self.processor < 1.0, self.memory_mb is not None, self.descriptors is not None)
        names = ("little processor", "little memory", "few descriptors")
        return frozenset(name for name, wanted in zip(names, asked, strict=True) if wanted)


PLENTY = Scarcity()
"""There is enough of everything."""


class Shortage:
    """The init's part: of all processes of its pid namespace."""

    def __init__(self, signal_all: Callable[[signal.Signals], None]) -> None:
        self._signal_all = signal_all
        self._share = 1.0
        self._stopped = False
        """By this, and not by a pause."""
        self._due = 0.0
        self._usual: dict[tuple[int, int], tuple[int, int]] = {}
        """By process and limit, those that it had."""
        self._given: set[tuple[int, int]] = set()
        """Limits, and how little of each somebody got."""
        self.paused = False
        """Whether somebody else has stopped them: then nothing is shared out."""

    def set(self, scarcity: Scarcity) -> None:
        """Be so from now on. Raises OSError."""
        import resource  # few nodes need it

        self._share = scarcity.processor
        if self._stopped and not self.paused:
            self._signal_all(signal.SIGCONT)
        self._stopped, self._due = False, time.monotonic()
        self._give_back()
        for process in _processes():
            with suppress(ProcessLookupError, FileNotFoundError):
                if scarcity.descriptors is not None:
                    opened = set(map(int, os.listdir(f"/proc/{process}/fd")))
                    free = (number for number in itertools.count() if number not in opened)
                    most = next(itertools.islice(free, scarcity.descriptors, None))
                    self._limit(process, resource.RLIMIT_NOFILE, most)
                if scarcity.memory_mb is not None:
                    allocated = _told(process, "VmData") * 1024
                    self._limit(process, resource.RLIMIT_DATA, allocated + int(scarcity.memory_mb * 2**20))

    def _limit(self, process: int, limit: int, most: int) -> None:
        import resource

        soft, hard = resource.prlimit(process, limit)
        if hard == resource.RLIM_INFINITY or most < hard:
            resource.prlimit(process, limit, (most, hard))
            self._usual[process, limit] = soft, hard
            self._given.add((limit, most))

    def _give_back(self) -> None:
        """All have what they had. Who was born meanwhile has inherited too little, and gets what its parent
        has; also who is born during this, by a parent that was not yet given anything."""
        import resource

        seen: set[int] = set()
        found = bool(self._given)
        while found:
            found = False
            new = _processes() - seen
            seen |= new
            for process, (limit, most) in itertools.product(new, self._given):
                with suppress(ProcessLookupError, FileNotFoundError):
                    usual = self._usual_of(process, limit)
                    if resource.prlimit(process, limit) == (most, usual[1]):  # it has not helped itself
                        found = True
                        resource.prlimit(process, limit, usual)
        self._usual.clear()
        self._given.clear()

    def _usual_of(self, process: int, limit: int) -> tuple[int, int]:
        """Its own, or its parent's; whose parents have ended belongs to the init."""
        import resource

        while process > _INIT and (process, limit) not in self._usual:
            process = _told(process, "PPid")
        return self._usual.get((process, limit)) or resource.getrlimit(limit)

    @property
    def turn_ms(self) -> int | None:
        """After how long `turn` has something to do; None if nothing will be."""
        if self._share == 1.0 or self.paused:
            return None
        return max(0, round(1000 * (self._due - time.monotonic())))

    def turn(self) -> None:
        """Stop them for a moment, or have them go on, if it is time for that."""
        now = time.monotonic()
        if self._share == 1.0 or self.paused or now < self._due:
            return
        self._stopped = not self._stopped
        self._signal_all(signal.SIGSTOP if self._stopped else signal.SIGCONT)
        self._due = now + _PERIOD_SECONDS * (1.0 - self._share if self._stopped else self._share)


def _processes() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()} - {_INIT}


def _told(process: int, field: str) -> int:
    """By the kernel, of the process; 0 if it has ended."""
    for line in Path(f"/proc/{process}/status").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1])
    return 0
