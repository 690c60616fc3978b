"""Reassembly of a snapshot from InstallSnapshot chunks (Figure 13, steps 2 to 5)."""

from __future__ import annotations

from splitbrain.impl.raft.messages import InstallSnapshot


class SnapshotAssembler:
    """A follower's buffer that collects the chunks of the newest snapshot that it is receiving.

    A snapshot is identified by its leader's term and its index. Two leaders' snapshots at the same index may
    differ in their bytes, so their chunks are never mixed.
    """

    def __init__(self) -> None:
        self._identity = (0, 0)
        self._data = bytearray()

    def add_chunk(self, message: InstallSnapshot) -> int | None:
        """Store the snapshot chunk in `message` if it is the next chunk, and return the byte offset that the
        leader must send next.

        Return None if the chunk belongs to an older snapshot than the snapshot being received. A chunk of a
        newer snapshot clears the buffer.
        """
        identity = (message.term, message.index)
        if identity < self._identity:
            return None
        if identity > self._identity:
            self._identity = identity
            self._data.clear()
        if message.offset == len(self._data):
            self._data += message.data
        return len(self._data)

    def take_complete_snapshot(self) -> bytes:
        """Return the complete snapshot and clear the buffer. Call this after adding the last chunk."""
        data = bytes(self._data)
        self._data.clear()
        return data
