"""The in-memory Raft log, which also tracks which entries were passed to storage and which are synced.

    base_index        synced_index     persisted_index     last_index
        |                  |                  |                |
    ....[=== on disk ======][= being written =][= memory only =]

`base_index` is the index of the last compacted entry. Only the term of that entry is kept. All operations
are O(1) or proportional to the entries they return, except for `compact` and the binary searches.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Sequence

from splitbrain.impl.raft.errors import InvariantViolation
from splitbrain.impl.raft.messages import Entry, Snapshot


def _get_entry_term(entry: Entry) -> int:
    return entry.term


class Log:
    """The Raft log in memory: consecutive entries after `base_index`, the last index that was compacted."""

    def __init__(self, base_index: int, base_term: int, entries: Sequence[Entry]) -> None:
        """Create a log from entries read from disk, which count as synced.

        Raises InvariantViolation if their indexes have a gap.
        """
        self.base_index = base_index
        self.base_term = base_term
        self._entries = list(entries)
        for index, entry in enumerate(self._entries, base_index + 1):
            if entry.index != index:
                raise InvariantViolation(f"the log has entry {entry.index} where {index} belongs")
        self.last_index = base_index + len(self._entries)
        self.last_term = self._entries[-1].term if self._entries else base_term
        self.persisted_index = self.last_index
        self.synced_index = self.last_index
        self.rewrites = 0
        """The number of truncations and resets. While it is unchanged, the log is only appended to."""
        self.size = sum(len(entry.data) for entry in self._entries)
        """The total size of the entries' data, in bytes."""
        self._syncing: deque[tuple[int, int]] = deque()
        self._batch: tuple[Entry, ...] = ()

    @classmethod
    def from_snapshot(cls, snapshot: Snapshot, entries: Sequence[Entry]) -> Log:
        """Build the log of a restarting server from its snapshot and its stored entries.

        The entries are dropped if they conflict with the snapshot or end before it. Raises InvariantViolation
        if there is a gap between the snapshot and the first entry.
        """
        index, term = snapshot.index, snapshot.term
        if entries and entries[0].index <= index:
            position = index - entries[0].index
            if position < len(entries) and entries[position].term == term:
                index, term = entries[0].index, entries[0].term
                entries = entries[1:]
            else:
                entries = ()
        return cls(index, term, entries)

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is before the base or after the end."""
        position = index - self.base_index - 1
        if position < 0:
            return self.base_term if position == -1 else None
        return self._entries[position].term if index <= self.last_index else None

    def slice(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return the entries from `first` through `last`. Raises InvariantViolation if any is missing."""
        if first > last:
            return ()
        if first <= self.base_index or last > self.last_index:
            raise InvariantViolation(
                f"entries {first} to {last} wanted of a log of {self.base_index + 1} to {self.last_index}"
            )
        return tuple(self._entries[first - self.base_index - 1 : last - self.base_index])

    def slice_within_limits(self, first: int, entries_max: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return the entries for one AppendEntries message, starting at index `first`.

        There are at most `entries_max` entries with at most `bytes_max` of data, except that the first entry
        is included whatever its size. The last result is cached, because a leader requests the same entries
        for each follower in turn.
        """
        last = min(self.last_index, first + entries_max - 1)
        batch = self._batch
        if batch and batch[0].index == first and batch[-1].index == last:
            return batch
        batch = self.slice(first, last)
        size = 0
        for count, entry in enumerate(batch):
            size += len(entry.data)
            if size > bytes_max and count:
                batch = batch[:count]
                break
        self._batch = batch
        return batch

    def append(self, entry: Entry) -> None:
        self._entries.append(entry)
        self.size += len(entry.data)
        self.last_index = entry.index
        self.last_term = entry.term

    def extend(self, entries: Sequence[Entry]) -> None:
        """Append `entries`, which must not be empty."""
        self._entries.extend(entries)
        self.size += sum([len(entry.data) for entry in entries])
        self.last_index = entries[-1].index
        self.last_term = entries[-1].term

    def truncate(self, first: int) -> None:
        """Drop the entry at index `first` and all later ones."""
        position = first - self.base_index - 1
        self.size -= sum(len(entry.data) for entry in self._entries[position:])
        del self._entries[position:]
        self.last_index = first - 1
        self.last_term = self._entries[-1].term if self._entries else self.base_term
        self._mark_entries_unpersisted_after(first - 1)

    def reset_to_snapshot(self, index: int, term: int, common_index: int) -> None:
        """Discard all entries, and make the log continue after a snapshot whose last entry has `index` and
        `term`.

        The old log is known to match the snapshot up to `common_index`. Until the snapshot is synced, the log
        counts as being on disk only up to that index at most.
        """
        self._entries.clear()
        self.size = 0
        self.base_index = self.last_index = index
        self.base_term = self.last_term = term
        self._mark_entries_unpersisted_after(common_index)
        self.persisted_index = index

    def compact(self, index: int) -> None:
        """Drop everything up to and including `index`, which becomes the base."""
        term = self.term_at(index)
        if term is None:
            raise InvariantViolation(
                f"cannot compact to {index} a log of {self.base_index + 1} to {self.last_index}"
            )
        position = index - self.base_index
        self.size -= sum(len(entry.data) for entry in self._entries[:position])
        del self._entries[:position]
        self.base_index, self.base_term = index, term

    def find_compaction_index(self, index: int, entries_max: int, bytes_max: int) -> int:
        """Return the index up to which the log may be compacted, given a snapshot that ends at `index`.

        The result may be below `index`, because the newest entries that the snapshot covers are kept for slow
        followers. At most `entries_max` such entries are kept, with at most `bytes_max` of data in total.
        """
        first, size = index, 0
        while first > max(self.base_index, index - entries_max):
            size += len(self._entries[first - self.base_index - 1].data)
            if size > bytes_max:
                break
            first -= 1
        return first

    def find_conflict_by_term(self, index: int, term: int) -> int:
        """Return the last index at which this log may still match another server's log.

        The other log has an entry of `term` at `index`, so none of its earlier entries has a higher term. The
        search therefore goes back from `index`, and skips this log's entries with a higher term. It stops at
        `base_index`. This is the optimisation of Raft section 5.3, as in findConflictByTerm of etcd-io/raft.
        """
        if index <= self.base_index:
            return index
        position = min(index, self.last_index) - self.base_index
        return self.base_index + bisect_right(self._entries, term, 0, position, key=_get_entry_term)

    def take_unpersisted_entries(self, batch: int) -> tuple[Entry, ...]:
        """Return the entries that have not been passed to storage yet, and record that they belong to the
        write batch numbered `batch` (`Effects.batch`)."""
        entries = self.slice(self.persisted_index + 1, self.last_index)
        self.persisted_index = self.last_index
        self._syncing.append((batch, self.last_index))
        return entries

    def mark_synced(self, batch: int) -> None:
        """Record that the write batch numbered `batch`, and all earlier batches, are on disk.

        `synced_index` advances to the last entry in those batches. `batch` is the number of an `Effects`.
        """
        syncing = self._syncing
        while syncing and syncing[0][0] <= batch:
            self.synced_index = syncing.popleft()[1]

    def _mark_entries_unpersisted_after(self, index: int) -> None:
        """Mark everything after `index` as not on disk, because those entries are being replaced.

        A write of the old entries that completes later does not count for the new ones.
        """
        self.rewrites += 1
        self.persisted_index = min(self.persisted_index, index)
        self.synced_index = min(self.synced_index, index)
        self._syncing = deque((batch, min(last, index)) for batch, last in self._syncing)
        self._batch = ()
