"""A Raft server's durable state, on top of the `Disk` port.

The files are `snapshot` and the log segments `log-<number, 16 hexadecimal digits>`. As in etcd and Kafka, the
log is segmented so that compaction removes files and copies no entries. Written bytes are never overwritten.
An entry that replaces others is appended like any other, and replay follows the order of writing, so a
replaced suffix cannot reappear. Each segment starts with the current hard state, so removing older segments
loses neither term nor vote.

Group commit: `append` only buffers. `sync` writes the whole buffer as one batch with one write, and flushes
it. Entries appended meanwhile wait for the next `sync`, so at most one write is ever unflushed. `format`
relies on this to distinguish torn tails from damage.

The following order makes every power cut recoverable:

- A new segment is created atomically with its first batch (`Disk.replace`), after all older ones are flushed.
- `install_snapshot` flushes the log, replaces the snapshot, starts a new segment, and then removes the
  segments that hold only entries before the trailing ones. The new segment names the oldest live segment, so
  replay detects both a removed file that reappears after a power cut and a missing file. If the log does not
  reach the snapshot, or has another term at its last index, the power failed before the new segment was
  created. `open` then discards the log, as `install_snapshot` would have done. (Raft section 7: entries after
  a snapshot are kept only if the log has the snapshot's last entry.)
- `open` rewrites the newest segment with `Disk.replace` before it returns. This truncates a torn tail
  permanently. It also persists data that was only in the page cache, after a killed process or a failed flush
  that marked it clean. All restored state is therefore durable.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Iterator, Sequence

from splitbrain.impl.ports import Disk
from splitbrain.impl.raft import Entry, HardState, RestoredState, Snapshot
from splitbrain.impl.storage.errors import DiskFailed
from splitbrain.impl.storage.format import (
    Batch,
    SegmentHeader,
    TornTail,
    encode_batch,
    encode_segment_header,
    encode_snapshot,
)
from splitbrain.impl.storage.replay import (
    SNAPSHOT_FILE,
    ReplayResult,
    RetainedSegment,
    format_segment_file_name,
    replay_snapshot_and_log,
)

TRAILING_ENTRIES = 10240
"""Entries kept before a snapshot. (hashicorp/raft, config.go, TrailingLogs.)"""

SEGMENT_BYTES = 16 * 1024 * 1024
"""The size at which a new segment is started."""


class Storage:
    """One server's term, vote, log and snapshot on disk. Create it with `open`; the caller closes the disk.

    Other files on the same disk are not touched.

    Every method may raise DiskFailed, after which all calls fail. Cancelling `sync` or `install_snapshot` has
    the same effect, because the disk's content is then unknown.
    """

    cut: TornTail | None
    """The torn tail that `open` truncated, if any. Report it to the operator."""

    def __init__(self, disk: Disk, found: ReplayResult, trailing_entries: int, segment_bytes: int) -> None:
        """Initialize the storage from `found`, the state that was read from `disk`. Callers use `open`
        instead."""
        self.cut = found.cut
        self._disk = disk
        self._trailing_entries = trailing_entries
        self._segment_bytes = segment_bytes
        self._segments = found.segments
        self._next_batch = found.next_batch
        self._terms = found.terms
        self._hard_state = found.restored.hard_state
        self._snapshot_index = found.restored.snapshot.index if found.restored.snapshot else 0
        self._pending_hard_state = False
        self._pending_entries: list[Entry] = []
        self._is_discarding_log = False
        self._writing = asyncio.Lock()
        self._installing = asyncio.Lock()
        self._failure: DiskFailed | None = None

    @classmethod
    async def open(
        cls,
        disk: Disk,
        *,
        trailing_entries: int = TRAILING_ENTRIES,
        segment_bytes: int = SEGMENT_BYTES,
        load_state: Callable[[bytes], None] | None = None,
    ) -> tuple[Storage, RestoredState]:
        """Restore the state on `disk`, which may be empty, and make it durable. Raises CorruptData or
        DiskFailed.

        `RestoredState.entries` includes at most `trailing_entries` entries that the snapshot covers.
        `load_state` receives the snapshot's data before anything is written. If it raises, the files stay as
        they are.
        """
        found = replay_snapshot_and_log(disk, trailing_entries)
        if load_state is not None and found.restored.snapshot is not None:
            load_state(found.restored.snapshot.data)
        storage = cls(disk, found, trailing_entries, segment_bytes)
        if found.restart is not None or not found.segments:
            await storage._begin_segment([], found.restart)
        else:
            await storage._replace_file(format_segment_file_name(found.segments[-1].number), found.newest)
        storage._remove_segments(found.leftovers)
        return storage, found.restored

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Buffer a term and vote (`hard_state`) and log entries in memory. The next `sync` writes them to
        disk.

        The entries must have consecutive indices. If the log already has an entry at the first index, the new
        entries replace that entry and all later ones.

        Raises ValueError if the entries leave a gap, if a snapshot covers one of them, or if
        `install_snapshot` is currently discarding the log.
        """
        self._raise_if_disk_failed()
        self._check_entries_can_be_appended(entries)
        if hard_state is not None:
            self._hard_state = hard_state
            self._pending_hard_state = True
        self._pending_entries.extend(entries)
        for entry in entries:
            self._terms.append(entry.index, entry.term)

    async def sync(self) -> None:
        """Make everything that was appended before this call durable."""
        async with self._writing:
            await self._write_pending_records()

    async def install_snapshot(self, snapshot: Snapshot) -> None:
        """Persist a local or received snapshot, and drop the log that it covers.

        This also syncs everything appended before. Entries after the snapshot stay if the log has the
        snapshot's last entry. Otherwise the whole log is discarded, and no entries can be appended until that
        is done. A snapshot that is not newer than the current one is ignored.
        """
        async with self._installing:
            self._raise_if_disk_failed()
            if snapshot.index <= self._snapshot_index:
                return
            self._is_discarding_log = self._terms.term_at(snapshot.index) != snapshot.term
            await self.sync()
            await self._replace_file(SNAPSHOT_FILE, encode_snapshot(snapshot))
            self._snapshot_index = snapshot.index
            async with self._writing:
                await self._drop_segments_covered_by_snapshot(snapshot)

    async def _drop_segments_covered_by_snapshot(self, snapshot: Snapshot) -> None:
        restart = None
        kept_after_index = snapshot.index - self._trailing_entries
        kept = list(itertools.dropwhile(lambda s: s.last_index <= kept_after_index, self._segments))
        if self._is_discarding_log:
            restart, kept = (snapshot.index, snapshot.term), []
            self._terms.reset_to_snapshot(*restart)
        dropped = self._segments[: len(self._segments) - len(kept)]
        await self._begin_segment(kept, restart)
        self._is_discarding_log = False
        self._remove_segments([segment.number for segment in dropped])

    async def _write_pending_records(self) -> None:
        self._raise_if_disk_failed()
        if not self._pending_hard_state and not self._pending_entries:
            return
        newest = self._segments[-1]
        if newest.size >= self._segment_bytes:
            await self._begin_segment(self._segments, None)
            return
        batch = Batch(
            self._hard_state if self._pending_hard_state else None, None, self._take_pending_entries()
        )
        data = encode_batch(batch, newest.number, self._next_batch)
        file = format_segment_file_name(newest.number)
        with self._mark_storage_failed_on_error(file):
            self._disk.append(file, data)
            await self._disk.sync(file)
        self._next_batch += 1
        newest.record_batch(len(data), batch.entries)

    async def _begin_segment(
        self, kept: list[RetainedSegment], snapshot_position: tuple[int, int] | None
    ) -> None:
        """Create a new segment file, and write the pending records to it.

        `kept` lists the older segments that remain part of the log. If a snapshot replaces the whole log,
        `snapshot_position` is that snapshot's (index, term). Otherwise it is None.
        """
        number = self._segments[-1].number + 1 if self._segments else 1
        header = SegmentHeader(number, kept[0].number if kept else number, self._next_batch)
        batch = Batch(self._hard_state, snapshot_position, self._take_pending_entries())
        data = encode_segment_header(header) + encode_batch(batch, number, self._next_batch)
        await self._replace_file(format_segment_file_name(number), data)
        self._next_batch += 1
        segment = RetainedSegment(number)
        segment.record_batch(len(data), batch.entries)
        self._segments = [*kept, segment]

    def _take_pending_entries(self) -> list[Entry]:
        entries, self._pending_entries = self._pending_entries, []
        self._pending_hard_state = False
        return entries

    async def _replace_file(self, file: str, data: bytes) -> None:
        with self._mark_storage_failed_on_error(file):
            await self._disk.replace(file, data)

    def _remove_segments(self, segments: Sequence[int]) -> None:
        for number in segments:
            with self._mark_storage_failed_on_error(format_segment_file_name(number)):
                self._disk.remove(format_segment_file_name(number))

    def _raise_if_disk_failed(self) -> None:
        if self._failure is not None:
            raise DiskFailed(self._failure.file, self._failure.errno, f"{self._failure.why} (earlier)")

    def _check_entries_can_be_appended(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        if self._is_discarding_log:
            raise ValueError("no entry can be appended while the log is being replaced by a snapshot")
        if not self._snapshot_index < entries[0].index <= self._terms.last_index + 1:
            raise ValueError(
                f"entry {entries[0].index} must come after the snapshot, which ends at "
                f"{self._snapshot_index}, and leave no gap in the log, which ends at {self._terms.last_index}"
            )
        for before, after in itertools.pairwise(entries):
            if after.index != before.index + 1:
                raise ValueError(f"entry {after.index} comes after entry {before.index}")

    @contextlib.contextmanager
    def _mark_storage_failed_on_error(self, file: str) -> Iterator[None]:
        """Mark the storage as failed if any exception interrupts the enclosed disk operation."""
        try:
            yield
        except OSError as error:
            self._failure = DiskFailed(file, error.errno, error.strerror or str(error))
            raise self._failure from error
        except BaseException:
            self._failure = DiskFailed(file, None, "the write was interrupted")
            raise
