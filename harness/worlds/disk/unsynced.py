"""What a power cut takes: of a folder, whatever was done to it and not synced.

Rules
-----
1. Everything is done at once, so that whoever looks sees it; and how to undo it is remembered until it is
   safe.
2. Of each file the changes up to some point survive a power cut, and of the next one perhaps a part: an
   append cut short at any byte, since ext4 and XFS write a file's length after its data; or else some sectors
   of 512 bytes, and others not. Of different files, any.
3. What happens to names (files that are made, renamed, removed) survives in its order, up to some point, as
   on file systems with a journal (ext4, XFS). Syncing a file or a folder makes all of it safe up to the last
   that happened to that file, or in that folder.
4. Or nothing survives that was not synced: that is as likely, since it finds the most.
5. After `WRITTEN_BACK_SECONDS` the kernel has written everything by itself.
6. A flush that failed has dropped what it should have written: everybody sees it as before, and no later
   flush writes it. (Rebello et al., Can Applications Recover from fsync Failures?, USENIX ATC 2020.)

Paths are relative to the folder, which is the current directory of the thread that calls.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import NamedTuple

SECTOR_BYTES = 512
"""What a disk writes as a whole or not at all."""

WRITTEN_BACK_SECONDS = 30.0
"""Linux's vm.dirty_expire_centisecs, as it is unless somebody changes it."""


class _Change(NamedTuple):
    """What was done to a file's content, and what undoes it."""

    at: float
    offset: int
    length: int
    """Of what was written there; 0 if the file was cut off."""
    before: bytes
    """What had been there."""
    size: int
    """The file's, before."""


class Content:
    """What was not synced of one file."""

    __slots__ = ("_changes", "_dropped")

    def __init__(self) -> None:
        self._changes: deque[_Change] = deque()
        self._dropped: list[_Change] = []
        """What a flush should have written, and did not."""

    def write(self, file: int, offset: int, length: int) -> None:
        """So much is about to be written there."""
        size = os.fstat(file).st_size
        before = os.pread(file, length, offset) if offset < size else b""
        self._add(offset, length, before, size)

    def resize(self, file: int, length: int) -> None:
        """The file is about to be so long."""
        size = os.fstat(file).st_size
        start, before = length, b""
        if length < size:
            with suppress(OSError):  # there is nothing but a hole
                start = os.lseek(file, length, os.SEEK_DATA)
                before = os.pread(file, size - start, start)
        self._add(start, 0, before, size)

    def _add(self, offset: int, length: int, before: bytes, size: int) -> None:
        now = time.monotonic()
        self._write_back(now)
        self._changes.append(_Change(now, offset, length, before, size))

    def _write_back(self, now: float) -> None:
        while self._changes and now - self._changes[0].at > WRITTEN_BACK_SECONDS:
            self._make_first_safe()

    def sync(self, until: float) -> None:
        """All that was done until then is safe."""
        while self._changes and self._changes[0].at <= until:
            self._make_first_safe()

    def _make_first_safe(self) -> None:
        """It is on the disk, and so is nothing any more that was dropped where it was written, or cut off."""
        change = self._changes.popleft()
        end = change.offset + max(change.length, len(change.before))
        self._dropped = [
            one for one in self._dropped if one.offset >= end or one.offset + one.length <= change.offset
        ]

    def drop(self) -> None:
        """A flush has failed."""
        self._write_back(time.monotonic())
        self._dropped += self._changes
        self._changes.clear()

    def __bool__(self) -> bool:
        return bool(self._changes or self._dropped)

    def lose(self, file: int, random: Random, some: bool = True) -> None:
        """Only what a power cut leaves is there; `some`: perhaps more than what was synced."""
        self._write_back(time.monotonic())
        survivors = random.randrange(len(self._changes) + 1) if some else 0
        while len(self._changes) > survivors:
            change = self._changes.pop()
            written = os.pread(file, change.length, change.offset)
            os.ftruncate(file, change.size)
            _write(file, change.before, change.offset)
            if some and len(self._changes) == survivors and random.random() < 0.5:
                _tear(file, change, written, random)
        self.sync(float("inf"))  # what has survived
        for change in reversed(self._dropped):
            # What was written later stays, and so does the length that it gave the file.
            room = max(0, min(change.length, os.fstat(file).st_size - change.offset))
            _write(file, change.before.ljust(room, b"\0")[:room], change.offset)
        self._dropped.clear()


def _tear(file: int, change: _Change, written: bytes, random: Random) -> None:
    """Write a part of it."""
    if change.offset + len(written) > change.size:
        _write(file, written[: random.randrange(len(written) + 1)], change.offset)
        return
    begin = 0
    while begin < len(written):
        end = begin + SECTOR_BYTES - (change.offset + begin) % SECTOR_BYTES
        if random.random() < 0.5:
            _write(file, written[begin:end], change.offset + begin)
        begin = end


def _write(file: int, data: bytes, offset: int) -> None:
    while data:
        written = os.pwrite(file, data, offset)
        data, offset = data[written:], offset + written


class _Step(NamedTuple):
    """What happened to a name."""

    at: float
    number: int
    undo: Callable[[], object]
    bury: Callable[[], object] | None
    """Ends for good what may come back until then."""


class Names:
    """What was not synced of a folder's names, and of those in the folders in it."""

    def __init__(self) -> None:
        self._steps: deque[_Step] = deque()
        self.number = 0
        """Of the last step."""

    def add(self, undo: Callable[[], object], bury: Callable[[], object] | None = None) -> int:
        """Something has happened; returns its number, for `sync`."""
        now = time.monotonic()
        self._write_back(now)
        self.number += 1
        self._steps.append(_Step(now, self.number, undo, bury))
        return self.number

    def _write_back(self, now: float) -> None:
        while self._steps and now - self._steps[0].at > WRITTEN_BACK_SECONDS:
            self._make_first_safe()

    def sync(self, until: int) -> None:
        """All that happened up to this number is safe."""
        while self._steps and self._steps[0].number <= until:
            self._make_first_safe()

    def lose(self, random: Random, some: bool = True) -> None:
        """Only what a power cut leaves has happened; `some`: likewise."""
        self._write_back(time.monotonic())
        survivors = random.randrange(len(self._steps) + 1) if some else 0
        while len(self._steps) > survivors:
            self._steps.pop().undo()
        self.sync(self.number)

    def _make_first_safe(self) -> None:
        bury = self._steps.popleft().bury
        if bury is not None:
            bury()
