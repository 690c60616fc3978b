"""The calls that ext4 and XFS accept and the disk does not. `judge.refusals` decides what they explain."""

from __future__ import annotations

import errno
import os
import time


class RefusedCalls:
    """The time of the first refusal of each call on one disk. Any thread may use it."""

    def __init__(self) -> None:
        self._first: dict[str, float] = {}

    def add(self, call: str) -> None:
        self._first.setdefault(call, time.monotonic())

    def refuse(self, call: str, number: int = errno.EOPNOTSUPP) -> OSError:
        """Record the call, and return the error to raise for it."""
        self.add(call)
        return OSError(number, os.strerror(number))

    def measure_ages(self) -> dict[str, float]:
        """Return the seconds since each call's first refusal. The harness may have another clock."""
        return {call: time.monotonic() - first for call, first in self._first.copy().items()}
