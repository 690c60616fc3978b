"""Freezes a node at one change of its disk, before the program learns that the change was made.

The journal up to the previous instant is then a state in which a crash could have left the node. A fault at a
system call cannot do this: it sees neither a truncation nor what came before the call.
"""

from __future__ import annotations

import glob
import os
import signal
from collections.abc import Sequence

from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.disk.journal import Kind, Record

ANY_CHANGE = "*"

_PAGE_BYTES = 4096


class ChangePattern:
    """A test for a change, or for a change and the next one in its directory. Feed it a journal in order."""

    def __init__(self, labels: Sequence[str], sees_syncs: bool, needs_page_border: bool = False) -> None:
        """`labels` has results of `label_change`. The second one may be `ANY_CHANGE`, in any directory.

        With `needs_page_border`, the first change must be a write that a power cut can tear.
        """
        self.arguments = [*labels], sees_syncs, needs_page_border
        self._labels, self._sees_syncs, self._needs_page_border = self.arguments
        self._directories: set[str] = set()
        """The directories whose latest change has the first label."""

    def is_completed_by(self, record: Record) -> bool:
        if not is_change(record, sees_syncs=self._sees_syncs):
            return False
        label, directory = label_change(record), get_directory(record)
        is_first = label == self._labels[0] and (not self._needs_page_border or _meets_page_border(record))
        if len(self._labels) == 1:
            return is_first
        if self._labels[1] == ANY_CHANGE:
            is_complete = bool(self._directories)
            self._directories.clear()
        else:
            is_complete = label == self._labels[1] and directory in self._directories
            self._directories.discard(directory)
        if is_first:
            self._directories.add(directory)
        return is_complete


class ChangeTrap:
    """A trap for the `ordinal`-th match of a pattern, or for the first one after `due_ns`."""

    def __init__(self, pattern: ChangePattern, ordinal: int, due_ns: int) -> None:
        self.fired_ns: int | None = None
        """The time of the change at which the node was frozen."""
        self._pattern, self._matches_left, self._due_ns = pattern, ordinal, due_ns

    def follow(self, record: Record) -> None:
        if self.fired_ns is None and self._pattern.is_completed_by(record):
            self._matches_left -= 1
            if self._matches_left <= 0 or record.time_ns >= self._due_ns:
                self._stop_all_threads()
                self.fired_ns = record.time_ns

    def _stop_all_threads(self) -> None:
        """Signal each thread. A process's signal goes to one thread, and the caller could outrun that one."""
        assert os.getpid() == 1, "only a node's init may signal all processes"
        for path in glob.glob("/proc/[0-9]*/task/*"):
            process, thread = map(int, path.split("/")[2::2])
            if process != 1:
                linux.signal_thread(process, thread, signal.SIGSTOP)


def is_change(record: Record, *, sees_syncs: bool) -> bool:
    return sees_syncs or record.kind not in (Kind.SYNC, Kind.SYNCFS)


def label_change(record: Record) -> str:
    """Return a name that the same change has in another run, such as "RESIZE ./spool/#.log"."""
    kind = Kind.WRITE if record.kind == Kind.MAPPED_WRITE else Kind(record.kind)
    return f"{kind.name} {classify_file(_get_path(record))}"


def get_directory(record: Record) -> str:
    return os.path.dirname(_get_path(record))


def _get_path(record: Record) -> str:
    return os.fsdecode(record.data) if record.kind in (Kind.RENAME, Kind.EXCHANGE) else record.path


def _meets_page_border(write: Record) -> bool:
    """Return whether a write crosses a border, or begins at one, where the kernel may have split it."""
    return max(0, write.number - 1) // _PAGE_BYTES < (write.number + len(write.data) - 1) // _PAGE_BYTES
