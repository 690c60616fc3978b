"""Read-only recovery of a server's state from its log segments and snapshot.

The newest segment's header lists the segments of the log, and all of them must exist. They are replayed in
order, and later records win: a hard state replaces the previous one, an entry replaces the entries from its
index on, and a restart replaces the whole log. Finally the log is reconciled with the snapshot.
"""

from __future__ import annotations

import bisect
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from splitbrain.impl.ports import Disk
from splitbrain.impl.raft import Entry, HardState, RestoredState, Snapshot
from splitbrain.impl.storage.errors import CorruptData, DiskFailed
from splitbrain.impl.storage.format import (
    Batch,
    TornTail,
    decode_segment,
    decode_segment_header,
    decode_snapshot,
)

SNAPSHOT_FILE = "snapshot"
_SEGMENT_FILE = re.compile(r"log-([0-9a-f]{16})")


def format_segment_file_name(number: int) -> str:
    return f"log-{number:016x}"


@dataclass(slots=True)
class RetainedSegment:
    """Bookkeeping for a segment file that is still part of the log.

    The file's size decides when a new segment is started. The index of its last entry decides when the file
    can be removed.
    """

    number: int
    size: int = 0
    last_index: int = 0
    """The highest index of any entry in the segment; 0 if there is none."""

    def record_batch(self, size: int, entries: Sequence[Entry]) -> None:
        self.size += size
        self.last_index = max(self.last_index, entries[-1].index if entries else 0)


class LogTerms:
    """The term of every log entry, run-length encoded to stay small."""

    def __init__(self) -> None:
        self.last_index = 0
        self._first_indexes: list[int] = []
        self._terms: list[int] = []

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is unknown."""
        run = bisect.bisect_right(self._first_indexes, index) - 1
        return self._terms[run] if run >= 0 and index <= self.last_index else None

    def append(self, index: int, term: int) -> None:
        """Record the term of a new entry at `index`. It replaces any entries from that index on."""
        while self._first_indexes and self._first_indexes[-1] >= index:
            self._first_indexes.pop()
            self._terms.pop()
        if not self._terms or self._terms[-1] != term:
            self._first_indexes.append(index)
            self._terms.append(term)
        self.last_index = index

    def reset_to_snapshot(self, index: int, term: int) -> None:
        """Forget all terms, and record only that the entry at `index` has `term`. Call this when a
        snapshot that ends there replaces the log."""
        self._first_indexes.clear()
        self._terms.clear()
        self.append(index, term)


@dataclass(slots=True)
class ReplayResult:
    """The result of reading a server's snapshot and log from disk at startup.

    It has the restored state. It also lists the repairs that `Storage.open` must make, such as removing an
    incomplete last write.
    """

    restored: RestoredState
    terms: LogTerms
    segments: list[RetainedSegment]
    """The live segments, oldest first; empty for a new data directory."""
    next_batch: int
    newest: bytes
    """The content of the newest segment, without its torn tail."""
    restart: tuple[int, int] | None
    """The snapshot's (index, term) if the log conflicts with it and must be discarded."""
    leftovers: list[int]
    """The numbers of the segments to remove."""
    cut: TornTail | None


@dataclass(slots=True)
class _ReplayedLog:
    """The term, vote and log entries that replaying the segments has produced so far."""

    hard_state: HardState = field(default_factory=HardState)
    restart: tuple[int, int] | None = None
    entries: list[Entry] = field(default_factory=list)

    def apply_batch(self, file: str, offset: int, batch: Batch) -> None:
        if batch.hard_state is not None:
            self.hard_state = batch.hard_state
        if batch.restart is not None:
            self.restart = batch.restart
            self.entries.clear()
        for entry in batch.entries:
            if self.entries:
                last_index = self.entries[-1].index
                if entry.index > last_index + 1:
                    raise CorruptData(file, offset, f"entry {entry.index} comes after entry {last_index}")
                del self.entries[max(0, entry.index - self.entries[0].index) :]
            self.entries.append(entry)

    @property
    def base_index(self) -> int | None:
        """The log index just before the first entry.

        If there are no entries because a snapshot replaced the log, this is the snapshot's last index. For
        any other empty log it is None.
        """
        if self.entries:
            return self.entries[0].index - 1
        return self.restart[0] if self.restart else None


def replay_snapshot_and_log(disk: Disk, trailing_entries: int) -> ReplayResult:
    """Read and validate the snapshot and all log segments. Raises CorruptData or DiskFailed."""
    names = _list_files(disk)
    snapshot = (
        decode_snapshot(SNAPSHOT_FILE, _read_file(disk, SNAPSHOT_FILE)) if SNAPSHOT_FILE in names else None
    )
    numbers = [int(match[1], 16) for name in names if (match := _SEGMENT_FILE.fullmatch(name))]
    if not numbers:
        if snapshot is not None:
            raise CorruptData(SNAPSHOT_FILE, 0, "there is a snapshot, but the log with term and vote is gone")
        return ReplayResult(RestoredState(), LogTerms(), [], 1, b"", None, [], None)

    newest_data = _read_file(disk, format_segment_file_name(numbers[-1]))
    oldest = decode_segment_header(format_segment_file_name(numbers[-1]), newest_data, numbers[-1]).oldest
    log = _ReplayedLog()
    segments: list[RetainedSegment] = []
    next_batch: int | None = None
    cut: TornTail | None = None
    for number in range(oldest, numbers[-1] + 1):
        file = format_segment_file_name(number)
        if number not in numbers:
            raise CorruptData(file, 0, "the file is missing")
        data = newest_data if number == numbers[-1] else _read_file(disk, file)
        header = decode_segment_header(file, data, number)
        if next_batch is not None and header.first_batch != next_batch:
            why = f"the next batch here is {next_batch}, but {file} begins with batch {header.first_batch}"
            raise CorruptData(format_segment_file_name(number - 1), segments[-1].size, why)
        batches, next_batch, size, cut = decode_segment(file, data, header, newest=number == numbers[-1])
        segment = RetainedSegment(number, size)
        for offset, batch in batches:
            log.apply_batch(file, offset, batch)
            segment.record_batch(0, batch.entries)
        segments.append(segment)
    assert next_batch is not None, "the header's checksum covers that oldest <= number"

    terms, restart = _reconcile_log_with_snapshot(log, snapshot)
    if restart is not None:
        log.entries.clear()
    if snapshot is not None:
        kept_from_index = snapshot.index - trailing_entries + 1
        log.entries = [entry for entry in log.entries if entry.index >= kept_from_index]
    return ReplayResult(
        restored=RestoredState(log.hard_state, snapshot, log.entries),
        terms=terms,
        segments=segments,
        next_batch=next_batch,
        newest=newest_data[: segments[-1].size],
        restart=restart,
        leftovers=[n for n in numbers if n < oldest or restart is not None],
        cut=cut,
    )


def _reconcile_log_with_snapshot(
    log: _ReplayedLog, snapshot: Snapshot | None
) -> tuple[LogTerms, tuple[int, int] | None]:
    """Decide whether the log that was read from disk fits the snapshot. Return the pair (terms, restart).

    `terms` has the term of each entry that is kept. If the log fits, `restart` is None. If the log conflicts
    with the snapshot's last entry or ends before it, the log must be discarded, and `restart` is that entry's
    (index, term).

    Raises CorruptData if there is a gap between the snapshot and the log.
    """
    terms = LogTerms()
    index = snapshot.index if snapshot else 0
    if log.base_index is not None and log.base_index > index:
        raise CorruptData(
            SNAPSHOT_FILE, 0, f"the log begins after index {log.base_index}, but the snapshot ends at {index}"
        )
    if snapshot is not None and (not log.entries or log.base_index == index):
        terms.reset_to_snapshot(index, snapshot.term)
    for entry in log.entries:
        terms.append(entry.index, entry.term)
    if snapshot is not None and terms.term_at(index) != snapshot.term:
        terms.reset_to_snapshot(index, snapshot.term)
        return terms, (index, snapshot.term)
    return terms, None


def _list_files(disk: Disk) -> list[str]:
    try:
        return disk.list_file_names()
    except OSError as error:
        raise DiskFailed("the directory", error.errno, error.strerror or str(error)) from error


def _read_file(disk: Disk, file: str) -> bytes:
    try:
        return disk.read(file)
    except OSError as error:
        raise DiskFailed(file, error.errno, error.strerror or str(error)) from error
