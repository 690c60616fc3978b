"""Tracks the unsynced changes to a directory tree, and rolls some of them back at a power cut.

Rules
-----
1. Each change is applied at once, so readers see it. An undo record is kept until the change is durable.
2. `writeback` chooses what survives a power cut, among the states that ext4 or XFS can have.
3. Half of all power cuts lose all that they can, because that finds the most bugs. So does a disk's first cut
   of a file that has stayed unsynced for a second, so that a program which never syncs cannot pass by luck.
4. After `WRITTEN_BACK_SECONDS`, a change is durable without a sync, because the kernel has written it back.
5. A failed fsync drops the writes that it should have persisted: they stay readable, but no later fsync
   persists them. (Rebello et al., Can Applications Recover from fsync Failures?, USENIX ATC 2020.)

Paths are relative to the backing directory, which must be the calling thread's working directory.
"""

from __future__ import annotations

import math
import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from splitbrain.harness.worlds.disk import backing, writeback
from splitbrain.harness.worlds.disk.writeback import (
    PAGE_BYTES,
    FileChange,
    Horizon,
    Keep,
    MetadataLog,
    Remains,
    round_up_to_page,
)
from splitbrain.harness.worlds.losses import Change

_NEGLECTED_SECONDS = 1.0
WRITTEN_BACK_SECONDS = 30.0
"""The default of Linux's vm.dirty_expire_centisecs, in seconds."""


class LostContent(NamedTuple):
    """What a power cut has undone in one file."""

    byte_count: int
    """A byte that was written several times counts once."""
    was_resized: bool
    """Whether a truncation or an allocation was undone."""


class UnsyncedWrites:
    """The unsynced changes to the contents of one file."""

    __slots__ = ("_changes", "_dropped", "_now", "_synced_size", "_written_end")

    def __init__(self, now: Callable[[], float] = lambda: time.monotonic()) -> None:
        self._now = now
        self._changes: deque[FileChange] = deque()
        self._dropped: list[FileChange] = []
        """The writes that a failed fsync has dropped."""
        self._written_end: int | None = None
        self._synced_size = 0
        """The size that syncs of ranges have saved, although earlier appends may be unsynced."""

    def copy(self) -> UnsyncedWrites:
        """Return the same changes, for a power cut of a copy of the file."""
        other = UnsyncedWrites(self._now)
        other._changes, other._dropped = self._changes.copy(), self._dropped.copy()
        other._written_end, other._synced_size = self._written_end, self._synced_size
        return other

    def record_write(self, descriptor: int, offset: int, length: int) -> None:
        """Save the bytes that a write is about to overwrite, so that a power cut can undo the write."""
        if length > 0:
            size = os.lseek(descriptor, 0, os.SEEK_END)  # after an fstat, the write would update the inode
            before = [(offset, os.pread(descriptor, length, offset))] if offset < size else []
            self._add(range(offset, offset + length), size, max(size, offset + length), before, is_write=True)

    def record_resize(self, descriptor: int, length: int) -> None:
        """Save what is needed to undo a change of the file's size to `length`. Call this before resizing."""
        size, page_end = os.fstat(descriptor).st_size, round_up_to_page(length)
        if length != size:
            self._record_zeroing(descriptor, length, min(size, page_end))
            before = _read_data(descriptor, page_end, size)
            self._add(range(length, size), size, length, before, is_write=False)

    def record_punch(self, descriptor: int, offset: int, length: int) -> None:
        """Save the bytes that a hole is about to replace."""
        size = os.fstat(descriptor).st_size
        end = min(size, offset + length)
        pages = range(round_up_to_page(offset), end if end == size else end - end % PAGE_BYTES)
        self._record_zeroing(descriptor, offset, min(end, pages.start))
        self._record_zeroing(descriptor, max(pages.start, pages.stop), end)
        if pages:
            self._add(pages, size, size, _read_data(descriptor, pages.start, pages.stop), is_write=False)

    def _record_zeroing(self, descriptor: int, start: int, stop: int) -> None:
        if self._written_end is not None:
            stop = min(stop, self._written_end)
        self.record_write(descriptor, start, stop - start)

    def _add(
        self, span: range, old_size: int, new_size: int, before: list[tuple[int, bytes]], *, is_write: bool
    ) -> None:
        now = self._now()
        self._write_back_old_changes(now)
        written_end = old_size if self._written_end is None else self._written_end
        self._changes.append(FileChange(now, span, is_write, old_size, new_size, written_end, before))
        self._written_end = max(written_end, span.stop) if is_write else min(written_end, new_size)

    def list_changes(self) -> list[FileChange]:
        """Return the changes that a power cut could take now, the oldest first."""
        self._write_back_old_changes(self._now())
        changes, size = [], self._synced_size
        for change in self._changes:
            if change.new_size < change.old_size:
                size = 0  # the truncation came after those syncs
            if change.old_size >= size:
                changes.append(change)
            else:
                changes.append(change._replace(old_size=size, new_size=max(size, change.new_size)))
        return changes

    def _write_back_old_changes(self, now: float) -> None:
        while self._changes and now - self._changes[0].at > WRITTEN_BACK_SECONDS:
            self._commit_oldest_change()

    def sync(self, until: float, span: range | None = None) -> float:
        """Make the changes up to the time `until` durable. Return the time of the last one with metadata.

        With a `span`, the writes to other pages stay unsynced.
        """
        if span is not None:
            return self._sync_pages(until, span.start - span.start % PAGE_BYTES, round_up_to_page(span.stop))
        committed = -math.inf
        while self._changes and self._changes[0].at <= until:
            if self._changes[0].changes_metadata:
                committed = self._changes[0].at
            self._commit_oldest_change()
        return committed

    def _sync_pages(self, until: float, start: int, stop: int) -> float:
        # The undo records before a truncation or a hole depend on it, so they become durable with it.
        freed = [change.at for change in self._changes if not change.is_write and change.span]
        committed = self.sync(max((at for at in freed if at <= until), default=-math.inf))
        changes, self._changes = self._changes, deque()
        for change in changes:
            span = change.span
            if change.at > until or (change.is_write and (span.stop <= start or stop <= span.start)):
                self._changes.append(change)
                continue
            if change.changes_metadata:
                committed = change.at
            size = min(stop, change.new_size) if change.is_write else change.new_size
            self._synced_size = max(self._synced_size, size)
            if change.is_write:
                self._forget_dropped_writes(change.clip(start, stop).span)
                outside = change.clip(span.start, start), change.clip(stop, span.stop)
                self._changes.extend(part for part in outside if part.span)
        return committed

    def _commit_oldest_change(self) -> None:
        """Make the oldest unsynced change durable.

        This also drops the undo records of earlier writes to the same bytes whose fsync failed. Otherwise a
        power cut would undo those writes, and thereby overwrite this durable change.
        """
        change = self._changes.popleft()
        self._forget_dropped_writes(change.span)
        if change.new_size < change.old_size:
            self._synced_size = 0

    def _forget_dropped_writes(self, span: range) -> None:
        if self._dropped:
            self._dropped = [
                write
                for write in self._dropped
                if write.span.start >= span.stop or write.span.stop <= span.start
            ]

    def record_failed_fsync(self) -> None:
        """Record that an fsync failed: the unsynced changes stay readable, but a power cut will undo them."""
        self._write_back_old_changes(self._now())
        self._dropped += [change for change in self._changes if change.is_write]
        self._changes.clear()
        self._synced_size = 0

    def __bool__(self) -> bool:
        return bool(self._changes or self._dropped)

    def is_neglected(self) -> bool:
        """Return whether a change has been waiting for a sync for longer than any flush takes."""
        return any(self._now() - change.at > _NEGLECTED_SECONDS for change in self.list_changes()[:1])

    def lose_unsynced_changes(
        self, descriptor: int, random: Random, may_keep_some: bool = True, horizon: Horizon | None = None
    ) -> LostContent:
        """Roll the file back to a state that a power cut could leave.

        If `may_keep_some` is true, a random part of the unsynced changes survives. Otherwise all of them are
        lost. The files of one disk must share their `horizon`.
        """
        horizon = horizon or DirectoryJournal().choose_horizon([self], random, may_keep_some)
        lost: list[range] = []
        was_resized = False
        if changes := self.list_changes():
            remains = writeback.choose_remains(changes, horizon, random, _to_keep(may_keep_some))
            roll_back(descriptor, changes, remains, horizon)
            for change, parts in zip(changes, remains.lost, strict=True):
                if change.is_write:
                    cut_off = range(
                        max(remains.size, change.span.start), min(change.span.stop, changes[-1].new_size)
                    )
                    lost += [*parts, cut_off]
                elif change.at >= horizon.first_lost:
                    was_resized = True
                    continue
                if not parts:
                    self._forget_dropped_writes(change.span)
        size = os.fstat(descriptor).st_size
        for change in reversed(self._dropped):
            # Later writes stay, and so does the length that they gave the file.
            lost.append(range(change.span.start, min(size, change.span.stop)))
            _restore(descriptor, change, lost[-1])
        self._changes.clear()
        self._dropped.clear()
        self._written_end, self._synced_size = None, 0
        return LostContent(_measure_union(lost), was_resized)


def roll_back(descriptor: int, changes: list[FileChange], remains: Remains, horizon: Horizon) -> None:
    """Turn a file that has all these changes into their remains."""
    os.ftruncate(descriptor, remains.size)
    for change, parts in zip(reversed(changes), reversed(remains.lost), strict=True):
        for part in parts:
            _restore(descriptor, change, range(part.start, min(part.stop, remains.size)))
        if not change.is_write and change.at >= horizon.first_lost:
            for offset, data in change.before:
                _write_all_at(descriptor, data[: max(0, remains.size - offset)], offset)


def _restore(descriptor: int, write: FileChange, part: range) -> None:
    start = part.start - write.span.start
    before = write.before[0][1][start : start + len(part)] if write.before else b""
    _write_all_at(descriptor, before.ljust(len(part), b"\0"), part.start)


def _read_data(descriptor: int, start: int, stop: int) -> list[tuple[int, bytes]]:
    parts = backing.iter_data_ranges(descriptor, start, stop)
    return [(part.start, os.pread(descriptor, len(part), part.start)) for part in parts]


def _to_keep(may_keep_some: bool) -> Keep:
    return Keep.SOME if may_keep_some else Keep.NOTHING


def _measure_union(ranges: list[range]) -> int:
    total = end = 0
    for one in sorted(ranges, key=lambda one: one.start):
        total += max(0, one.stop - max(one.start, end))
        end = max(end, one.stop)
    return total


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
        self._log = MetadataLog()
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

    def sync_file(self, content: UnsyncedWrites, began: float, last: int, span: range | None = None) -> None:
        """Make a file durable with its operation `last`, and with all metadata that precedes its own."""
        self._log.note_sync(began)
        self._log.commit(content.sync(began, span))
        self.sync(last)
        while self._steps and self._steps[0].at <= self._log.committed:
            self._commit_oldest_change()

    def choose_horizon(self, files: Sequence[UnsyncedWrites], random: Random, may_keep_some: bool) -> Horizon:
        """Choose how much metadata survives a power cut, given all files. It may free old, removed ones."""
        now = time.monotonic()
        self._write_back_old_changes(now)
        times = [change.at for file in files for change in file.list_changes() if not change.is_write]
        times += [step.at for step in self._steps]
        return self._log.choose_horizon(times, now, random, _to_keep(may_keep_some))

    def lose_unsynced_changes(
        self, random: Random, may_keep_some: bool = True, horizon: Horizon | None = None
    ) -> list[Change]:
        """Undo unsynced directory operations as a power cut does, and return them in their original order.

        Without a `horizon`, a random number of them is undone if `may_keep_some`, and otherwise all are.
        """
        horizon = horizon or self.choose_horizon([], random, may_keep_some)
        survivors = sum(step.at < horizon.first_lost for step in self._steps)
        undone = [step.change for step in list(self._steps)[survivors:] if step.change]
        while len(self._steps) > survivors:
            self._steps.pop().undo()
        self.sync(self.number)
        return undone

    def _commit_oldest_change(self) -> None:
        step = self._steps.popleft()
        self._log.commit(step.at)
        if step.commit is not None:
            step.commit()
