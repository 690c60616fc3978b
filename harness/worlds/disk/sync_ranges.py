"""Infers which part of a file a sync covers, because FUSE's FSYNC request has no range.

A synchronous write flushes only its own pages (`generic_write_sync` in include/linux/fs.h). It arrives
as WRITE requests with `O_DSYNC`, which `O_SYNC` includes, and then an FSYNC from the same thread. Every other
sync is taken to cover the whole file. That is too kind for `msync`, which FUSE cannot tell from `fdatasync`.
"""

from __future__ import annotations

import os

from splitbrain.harness.worlds.disk.inodes import Inode, WriteMethod


class SyncRanges:
    """The synchronous writes in progress on one disk."""

    def __init__(self) -> None:
        self.has_guessed = False
        """Whether a sync that may have been an `msync` has saved writes that did not go through a mapping."""
        self._writes_by_thread: dict[int, tuple[Inode, range]] = {}

    def note_write(self, thread: int, file: Inode, span: range, open_flags: int) -> None:
        """Record a write that did not go through a mapping. `thread` is 0 if it is unknown."""
        earlier_file, earlier = self._writes_by_thread.pop(thread, (None, span))
        if not (open_flags & os.O_DSYNC and thread):
            file.unsynced_methods.add(
                WriteMethod.DIRECT if open_flags & os.O_DIRECT else WriteMethod.BUFFERED
            )
            return
        if earlier_file is file and earlier.stop == span.start:  # the kernel splits a long write
            span = range(earlier.start, span.stop)
        self._writes_by_thread[thread] = file, span

    def take_range(self, thread: int, file: Inode, *, is_data_only: bool) -> range | None:
        """Return the offsets that the thread's sync covers, or None for the whole file."""
        written_file, span = self._writes_by_thread.pop(thread, (None, None))
        methods = file.unsynced_methods
        # Direct writes have reached the device's cache, which any sync may flush.
        if written_file is file and WriteMethod.DIRECT not in methods:
            return span
        if is_data_only and methods >= {WriteMethod.MAPPED, WriteMethod.BUFFERED}:
            self.has_guessed = True
        methods.clear()
        return None

    def forget_threads(self) -> None:
        """Drop the writes of the threads that a power cut has ended before their sync."""
        self._writes_by_thread.clear()
