"""Tracks the unsynced changes to a directory tree, and rolls some of them back at a power cut.

Rules
-----
1. Each change is applied at once, so readers see it. An undo record is kept until the change is durable.
2. For each file, a prefix of its changes survives a power cut, and the next change may be torn. A torn append
   is cut short at any byte, because ext4 and XFS write a file's length after its data. A torn overwrite keeps
   any subset of its 512-byte sectors. Files are independent of each other.
3. A prefix of the directory operations (create, rename, remove) survives, as on a journalling file system
   (ext4, XFS). Syncing a file or directory makes them durable up to the last one that affected it.
4. Half of all power cuts instead lose every unsynced change, because that finds the most bugs.
5. After `WRITTEN_BACK_SECONDS`, a change is durable without a sync, because the kernel has written it back.
6. A failed fsync drops the writes that it should have persisted: they stay readable, but no later fsync
   persists them. (Rebello et al., Can Applications Recover from fsync Failures?, USENIX ATC 2020.)

Paths are relative to the backing directory, which must be the calling thread's working directory.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import NamedTuple

from splitbrain.harness.worlds.losses import Change

SECTOR_BYTES = 512
"""The unit that a disk writes atomically."""

WRITTEN_BACK_SECONDS = 30.0
"""The default of Linux's vm.dirty_expire_centisecs, in seconds."""


class _WriteUndoRecord(NamedTuple):
    """The undo record of one write or truncation."""

    at: float
    offset: int
    length: int
    """The number of bytes written, or 0 for a truncation."""
    before: bytes
    """The bytes that were overwritten or cut off."""
    size: int
    """The file's size before the change."""


class LostContent(NamedTuple):
    """What a power cut has undone in one file."""

    byte_count: int
    """A byte that was written several times counts once."""
    was_resized: bool
    """Whether a truncation or an allocation was undone."""


class UnsyncedWrites:
    """The unsynced changes to the contents of one file."""

    __slots__ = ("_changes", "_dropped", "_now")

    def __init__(self, now: Callable[[], float] = lambda: time.monotonic()) -> None:
        self._now = now
        self._changes: deque[_WriteUndoRecord] = deque()
        self._dropped: list[_WriteUndoRecord] = []
        """The changes that a failed fsync has dropped."""

    def copy(self) -> UnsyncedWrites:
        """Return the same changes, for a power cut of a copy of the file."""
        other = UnsyncedWrites(self._now)
        other._changes, other._dropped = self._changes.copy(), self._dropped.copy()
        return other

    def record_write(self, descriptor: int, offset: int, length: int) -> None:
        """Save the bytes that a write is about to overwrite, so that a power cut can undo the write."""
        size = os.lseek(descriptor, 0, os.SEEK_END)  # after an fstat, the write would also update the inode
        before = os.pread(descriptor, length, offset) if offset < size else b""
        self._add_undo_record(offset, length, before, size)

    def record_resize(self, descriptor: int, length: int) -> None:
        """Save what is needed to undo a change of the file's size to `length`. Call this before resizing."""
        size = os.fstat(descriptor).st_size
        start, before = length, b""
        if length < size:
            with suppress(OSError):  # only a hole is cut off
                start = os.lseek(descriptor, length, os.SEEK_DATA)
                before = os.pread(descriptor, size - start, start)
        self._add_undo_record(start, 0, before, size)

    def _add_undo_record(self, offset: int, length: int, old_bytes: bytes, old_size: int) -> None:
        now = self._now()
        self._write_back_old_changes(now)
        self._changes.append(_WriteUndoRecord(now, offset, length, old_bytes, old_size))

    def _write_back_old_changes(self, now: float) -> None:
        while self._changes and now - self._changes[0].at > WRITTEN_BACK_SECONDS:
            self._commit_oldest_change()

    def sync(self, until: float) -> None:
        """Make all changes up to the time `until` durable."""
        while self._changes and self._changes[0].at <= until:
            self._commit_oldest_change()

    def _commit_oldest_change(self) -> None:
        """Make the oldest unsynced change durable.

        This also drops the undo records of earlier writes to the same bytes whose fsync failed. Otherwise a
        power cut would undo those writes, and thereby overwrite this durable change.
        """
        change = self._changes.popleft()
        if not self._dropped:
            return
        end = change.offset + max(change.length, len(change.before))
        self._dropped = [
            one for one in self._dropped if one.offset >= end or one.offset + one.length <= change.offset
        ]

    def record_failed_fsync(self) -> None:
        """Record that an fsync failed: the unsynced changes stay readable, but a power cut will undo them."""
        self._write_back_old_changes(self._now())
        self._dropped += self._changes
        self._changes.clear()

    def __bool__(self) -> bool:
        return bool(self._changes or self._dropped)

    def lose_unsynced_changes(
        self, descriptor: int, random: Random, may_keep_some: bool = True
    ) -> LostContent:
        """Roll the file back to a state that a power cut could leave.

        If `may_keep_some` is true, a random part of the unsynced changes survives. Otherwise all of them are
        lost.
        """
        self._write_back_old_changes(self._now())
        survivors = random.randrange(len(self._changes) + 1) if may_keep_some else 0
        lost: list[range] = []
        was_resized = False
        while len(self._changes) > survivors:
            change = self._changes.pop()
            written = os.pread(descriptor, change.length, change.offset)
            was_resized |= not change.length and os.fstat(descriptor).st_size != change.size
            os.ftruncate(descriptor, change.size)
            _write_all_at(descriptor, change.before, change.offset)
            if may_keep_some and len(self._changes) == survivors and random.random() < 0.5:
                lost += _apply_torn_write(descriptor, change, written, random)
            else:
                lost.append(range(change.offset, change.offset + change.length))
        self.sync(float("inf"))  # the survivors are durable
        for change in reversed(self._dropped):
            # Later writes stay, and so does the length that they gave the file.
            room = max(0, min(change.length, os.fstat(descriptor).st_size - change.offset))
            _write_all_at(descriptor, change.before.ljust(room, b"\0")[:room], change.offset)
            lost.append(range(change.offset, change.offset + room))
        self._dropped.clear()
        return LostContent(_measure_union(lost), was_resized)


def _measure_union(ranges: list[range]) -> int:
    total = end = 0
    for one in sorted(ranges, key=lambda one: one.start):
        total += max(0, one.stop - max(one.start, end))
        end = max(end, one.stop)
    return total


def _apply_torn_write(
    descriptor: int, change: _WriteUndoRecord, written: bytes, random: Random
) -> list[range]:
    """Simulate a torn write, by writing only a random part of the bytes `written` to the file.

    `change` gives the write's offset and the file's previous size. An append keeps a prefix of its bytes. An
    overwrite keeps a random subset of its sectors. Returns the offsets that were not written.
    """
    offsets = range(change.offset, change.offset + len(written))
    if offsets.stop > change.size:
        kept = random.randrange(len(written) + 1)
        _write_all_at(descriptor, written[:kept], change.offset)
        return [offsets[kept:]]
    begin, lost = 0, []
    while begin < len(written):
        end = begin + SECTOR_BYTES - (change.offset + begin) % SECTOR_BYTES
        if random.random() < 0.5:
            _write_all_at(descriptor, written[begin:end], change.offset + begin)
        else:
            lost.append(offsets[begin:end])
        begin = end
    return lost


def _write_all_at(descriptor: int, data: bytes, offset: int) -> None:
    while data:
        written = os.pwrite(descriptor, data, offset)
        data, offset = data[written:], offset + written


class _DirectoryUndoRecord(NamedTuple):
    """The undo record of one directory operation."""

    at: float
    number: int
    undo: Callable[[], object]
    commit: Callable[[], object] | None
    """The function that frees what was kept for the undo, once the operation is durable."""
    change: Change | None


class DirectoryJournal:
    """The journal of unsynced directory operations in a directory tree."""

    def __init__(self) -> None:
        self._steps: deque[_DirectoryUndoRecord] = deque()
        self.number = 0
        """The sequence number of the latest operation."""

    def add(
        self,
        undo: Callable[[], object],
        commit: Callable[[], object] | None = None,
        change: Change | None = None,
    ) -> int:
        """Record a directory operation, and return its sequence number for `sync`.

        `undo` is called if a power cut loses the operation. `commit` is called when it becomes durable.
        """
        now = time.monotonic()
        self._write_back_old_changes(now)
        self.number += 1
        self._steps.append(_DirectoryUndoRecord(now, self.number, undo, commit, change))
        return self.number

    def _write_back_old_changes(self, now: float) -> None:
        while self._steps and now - self._steps[0].at > WRITTEN_BACK_SECONDS:
            self._commit_oldest_change()

    def sync(self, until: int) -> None:
        """Make all operations up to the sequence number `until` durable."""
        while self._steps and self._steps[0].number <= until:
            self._commit_oldest_change()

    def lose_unsynced_changes(self, random: Random, may_keep_some: bool = True) -> list[Change]:
        """Undo unsynced directory operations as a power cut does, and return them in their original order.

        If `may_keep_some` is true, a random number of them is undone. Otherwise all of them are.
        """
        self._write_back_old_changes(time.monotonic())
        survivors = random.randrange(len(self._steps) + 1) if may_keep_some else 0
        undone = [step.change for step in list(self._steps)[survivors:] if step.change]
        while len(self._steps) > survivors:
            self._steps.pop().undo()
        self.sync(self.number)
        return undone

    def _commit_oldest_change(self) -> None:
        commit = self._steps.popleft().commit
        if commit is not None:
            commit()
