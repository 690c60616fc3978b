"""A simulated disk for a Raft core."""

from __future__ import annotations

from collections import deque

from splitbrain.impl.raft.messages import (
    Entry,
    Snapshot,
)
from splitbrain.impl.raft.types import Effects, HardState, RestoredState


class Disk:
    """A server's simulated disk, with its durable state and a queue of unsynced writes. A crash may lose
    the writes at the end of the queue."""

    def __init__(self, trailing_entries: int) -> None:
        """Create an empty disk. When the server takes a snapshot, the disk keeps the last
        `trailing_entries` entries that the snapshot covers."""
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.entries: list[Entry] = []
        self.writing: deque[Effects | Snapshot] = deque()
        self._trailing_entries = trailing_entries

    def complete_oldest_write(self) -> Effects | Snapshot:
        """Make the oldest pending write durable, and return it."""
        write = self.writing.popleft()
        if isinstance(write, Snapshot):
            self.compact(write)
            return write
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        if write.snapshot is not None:
            self.snapshot = write.snapshot
            self.entries = []
        if write.entries:
            self._append(write.entries)
        return write

    def _append(self, entries: tuple[Entry, ...]) -> None:
        """Append `entries`, replacing any stored entries from their first index on. If they do not overlap
        or directly follow the stored log, they replace all of it."""
        kept = entries[0].index - self.entries[0].index if self.entries else 0
        if not 0 <= kept <= len(self.entries):
            kept = 0
        del self.entries[kept:]
        self.entries.extend(entries)

    def compact(self, snapshot: Snapshot) -> None:
        """Store a snapshot that the server took itself, unless it is not newer than the stored snapshot.
        Drop the entries that it covers, except for the last `trailing_entries`."""
        if self.snapshot is None or snapshot.index > self.snapshot.index:
            self.snapshot = snapshot
            first = snapshot.index - self._trailing_entries + 1
            self.entries = [entry for entry in self.entries if entry.index >= first]

    def crash(self, survivors: int) -> None:
        """Complete the first `survivors` pending writes, and lose the rest."""
        for _ in range(survivors):
            self.complete_oldest_write()
        self.writing.clear()

    def read_state(self) -> RestoredState:
        return RestoredState(self.hard_state, self.snapshot, list(self.entries))
