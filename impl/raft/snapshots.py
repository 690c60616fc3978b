"""Log compaction and the transfer of snapshots (Raft section 7).

Each server takes its own snapshots: the caller stores one and then calls `compact`. If a follower needs an
entry that the leader has compacted, the leader sends its snapshot instead, one chunk at a time. The follower
answers each chunk with the offset that it needs next, and the last one with an ordinary acknowledgement.
"""

from __future__ import annotations

from splitbrain.impl.raft.messages import AppendReply, Configuration, InstallSnapshot, Snapshot, SnapshotReply
from splitbrain.impl.raft.progress import Progress
from splitbrain.impl.raft.terms import TermMixin


class SnapshotMixin(TermMixin):
    """The methods of `Raft` that compact the log, and that send and receive snapshots (InstallSnapshot)."""

    # ---- Compaction

    def compact(self, snapshot: Snapshot) -> None:
        """Drop the log entries covered by `snapshot`, which the caller has stored durably. The last few
        (`Config.trailing_entries`) are kept for slow followers.

        A snapshot that is not newer than the current one is ignored. That happens when the leader's snapshot
        arrives while the caller writes its own.
        """
        if snapshot.index <= self.get_snapshot_index():
            return
        if snapshot.index > self.applied_index:
            raise self._make_invariant_violation(
                f"a snapshot at {snapshot.index}, applied only up to {self.applied_index}"
            )
        if snapshot.term != self._log.term_at(snapshot.index):
            raise self._make_invariant_violation(
                f"a snapshot at {snapshot.index} of term {snapshot.term}, but the entry there has term "
                f"{self._log.term_at(snapshot.index)}"
            )
        self._snapshot = snapshot
        self._configurations.compact(snapshot.index)
        config = self._config
        base_index = self._log.find_compaction_index(
            snapshot.index, config.trailing_entries, config.trailing_bytes
        )
        if base_index > self._log.base_index:
            self._log.compact(base_index)

    def term_at(self, index: int) -> int:
        """Return the term of the entry at `index`. A caller needs it to build a `Snapshot` at that index."""
        term = self._log.term_at(index)
        if term is None:
            raise self._make_invariant_violation(
                f"the term of entry {index} is wanted, which is not in the log"
            )
        return term

    def configuration_at(self, index: int) -> Configuration:
        """Return the cluster configuration at `index`. A caller needs it to build a `Snapshot` at that
        index."""
        if not self.get_snapshot_index() <= index <= self._log.last_index:
            raise self._make_invariant_violation(
                f"the configuration at {index} is wanted, which is not in the log"
            )
        return self._configurations.configuration_at(index)

    def get_snapshot_index(self) -> int:
        """Return the last index that the newest snapshot covers, or 0 if there is no snapshot."""
        return 0 if self._snapshot is None else self._snapshot.index

    # ---- The leader

    def _maybe_send_snapshot(self, progress: Progress) -> None:
        """Start sending the snapshot to a follower that needs entries which were compacted. Does nothing if
        the follower has not responded recently."""
        if self._snapshot is None:
            raise self._make_invariant_violation(
                f"the log is compacted to {self._log.base_index}, but there is no snapshot"
            )
        if self._is_follower_responsive(progress):
            progress.become_snapshot(self._snapshot)
            self._send_snapshot_chunk(progress)

    def _send_snapshot_chunk(self, progress: Progress) -> None:
        snapshot, offset = progress.snapshot, progress.snapshot_offset
        assert snapshot is not None
        end = offset + self._config.snapshot_chunk_bytes
        progress.snapshot_sent_ns = self._now_ns
        self._send_now.append(
            InstallSnapshot(
                self.id,
                progress.id,
                self.term,
                snapshot.index,
                snapshot.term,
                snapshot.configuration,
                offset,
                snapshot.data[offset:end],
                done=end >= len(snapshot.data),
            )
        )

    def _on_snapshot_reply(self, message: SnapshotReply) -> None:
        progress = self._progress.get(message.source)
        if message.term < self.term or progress is None:
            return
        progress.contact_ns = self._now_ns
        progress.has_answered = True
        snapshot = progress.snapshot
        if (
            snapshot is not None
            and snapshot.index == message.index
            and message.offset != progress.snapshot_offset
            and message.offset < len(snapshot.data)
        ):
            progress.snapshot_offset = message.offset
            self._send_snapshot_chunk(progress)

    # ---- The follower

    def _on_install_snapshot(self, message: InstallSnapshot) -> None:
        if message.term < self.term:
            self._reject_stale_term(message)
            return
        self._record_leader_contact(message.source)
        if message.index > self.commit_index:
            if self._has_last_entry_of_snapshot(message):
                self._advance_commit_index(message.index)
            else:
                offset = self._assembly.add_chunk(message)
                if offset is None:
                    return
                if not message.done or offset != message.offset + len(message.data):
                    self._send_now.append(
                        SnapshotReply(self.id, message.source, self.term, message.index, offset)
                    )
                    return
                self._install_snapshot(message, self._assembly.take_complete_snapshot())
        self._send_when_synced(AppendReply(self.id, message.source, self.term, False, self.commit_index))

    def _has_last_entry_of_snapshot(self, message: InstallSnapshot) -> bool:
        """Return whether the log has the snapshot's last entry (Figure 13, step 6).

        If so, the entries after it must stay: they may have been acknowledged and counted toward a commit.
        """
        return self._log.term_at(message.index) == message.index_term

    def _install_snapshot(self, message: InstallSnapshot, data: bytes) -> None:
        """Replace the log and the state machine with the leader's snapshot (Figure 13, steps 7 and 8)."""
        snapshot = Snapshot(message.index, message.index_term, message.configuration, data)
        self._snapshot = self._snapshot_received = snapshot
        self._log.reset_to_snapshot(snapshot.index, snapshot.term, self.commit_index)
        self.commit_index = self._applying_index = snapshot.index
        self._configurations.reset_to_snapshot(snapshot.index, snapshot.configuration)
        self._switch_to_latest_configuration()
