"""How long a worker expects its current activity to take, in memory that it shares with its pool.

Memory needs no reader, so a worker never blocks on it, and the pool can read it while the worker is stuck.
"""

from __future__ import annotations

import mmap
import os
import struct
import tempfile
import time
from typing import IO, NamedTuple

ORDINARY_SECONDS = 900.0
"""The expectation for work that has timeouts of its own, and does not announce its length."""

_LAYOUT = struct.Struct("qd??64p")
_BYTES = _LAYOUT.size + 1
"""The last byte says whether the pool has given the worker up."""


class Expectation(NamedTuple):
    stamp: int
    """Differs between any two announcements."""
    seconds: float
    is_cleaning_up: bool
    is_setting_up: bool
    activity: str
    """Completes "it made no progress ...", such as "in the main phase"."""


class SharedExpectation:
    """The latest `Expectation` of one worker process. Both the worker and its pool write it."""

    def __init__(self, descriptor: int) -> None:
        self._memory = mmap.mmap(descriptor, _BYTES)

    def write(
        self, seconds: float, activity: str, *, is_cleaning_up: bool = False, is_setting_up: bool = False
    ) -> None:
        stamp = time.monotonic_ns()
        self._memory[:-1] = _LAYOUT.pack(stamp, seconds, is_cleaning_up, is_setting_up, activity.encode())

    def read(self) -> Expectation:
        stamp, seconds, is_cleaning_up, is_setting_up, activity = _LAYOUT.unpack(self._memory[:-1])
        return Expectation(stamp, seconds, is_cleaning_up, is_setting_up, activity.decode(errors="replace"))

    def abandon(self) -> None:
        self._memory[-1] = 1

    def is_abandoned(self) -> bool:
        return bool(self._memory[-1])


def create_memory() -> IO[bytes]:
    """Return a file without a name for a `SharedExpectation`. Raises OSError."""
    in_memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None  # it works on a full disk too
    file = tempfile.TemporaryFile(dir=in_memory)  # noqa: SIM115
    os.write(file.fileno(), bytes(_BYTES))
    return file


_own: SharedExpectation | None = None


def attach(descriptor: int) -> None:
    """Make `expect` write to the file that this worker got from its pool, and close the descriptor."""
    global _own
    _own = SharedExpectation(descriptor)
    os.close(descriptor)


def is_worker() -> bool:
    """Return whether this process runs a pool's jobs, and so shares the machine with others."""
    return _own is not None


def expect(
    seconds: float, activity: str, *, is_cleaning_up: bool = False, is_setting_up: bool = False
) -> None:
    """Announce that the next call, or the job's next update, comes within `seconds`.

    The pool kills a worker that is far past that time. Outside a worker, this does nothing.
    """
    if _own is not None:
        _own.write(seconds, activity, is_cleaning_up=is_cleaning_up, is_setting_up=is_setting_up)


def is_abandoned() -> bool:
    """Return whether this is a worker that its pool has given up, and lets run only to clean up."""
    return _own is not None and _own.is_abandoned()


def raise_if_abandoned() -> None:
    """Raise KeyboardInterrupt in a worker that its pool has given up."""
    if is_abandoned():
        raise KeyboardInterrupt


def describe_phase(phase: str) -> str:
    """Return the words for a run's phase in a message, such as "in the main phase"."""
    return {
        "faults": "during a further fault",
        "overtime": "during a fault after the time limit",
        "core": "while the cluster recovered without a minority",
    }.get(phase, f"in the {phase} phase")
