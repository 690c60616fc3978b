"""Log replication and commitment (Raft sections 5.3 and 5.4.2, thesis section 10.2).

The leader sends entries together with the index and term of the entry before them. A follower accepts them
only if it has that entry. Otherwise it rejects them with a hint, and the leader probes backward until the
logs match. `impl.raft.progress` describes the states in which the leader tracks each follower.

An entry is committed when a quorum has it on disk and it, or a later entry on that quorum, is from the
leader's own term.
"""

from __future__ import annotations

from splitbrain.impl.raft.errors import EraMismatch
from splitbrain.impl.raft.messages import AppendEntries, AppendReply, Entry, EntryKind
from splitbrain.impl.raft.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from splitbrain.impl.raft.read_only import ReadOnlyQueryMixin
from splitbrain.impl.raft.snapshots import SnapshotMixin
from splitbrain.impl.raft.transfer import LeadershipTransferMixin
from splitbrain.impl.raft.types import NEVER_NS


class ReplicationMixin(SnapshotMixin, ReadOnlyQueryMixin, LeadershipTransferMixin):
    """The methods of `Raft` that replicate the log: sending and receiving AppendEntries, and committing
    entries."""

    # ---- The leader

    def _append_entry(self, kind: EntryKind, data: bytes) -> int:
        """Append an entry of the current term to the leader's log, and return its index."""
        index = self._log.last_index + 1
        self._log.append(Entry(index, self.term, int(kind), data))
        return index

    def _replicate_to_followers(self) -> None:
        """Send each follower the entries or the snapshot that it has not been sent yet."""
        last_index = self._log.last_index
        for progress in self._progress.values():
            if progress.next_index > last_index:
                continue
            if progress.next_index <= self._log.base_index and progress.state is not SNAPSHOT:
                self._maybe_send_snapshot(progress)
            elif progress.state is REPLICATE:
                self._replicate_to_follower(progress)

    def _replicate_to_follower(self, progress: Progress) -> None:
        """Send batches of entries to a follower, up to the limit of messages in flight."""
        log, config = self._log, self._config
        while progress.next_index <= log.last_index and len(progress.in_flight) < config.append_in_flight_max:
            entries = log.slice_within_limits(
                progress.next_index, config.append_entries_max, config.append_bytes_max
            )
            self._send_entries(progress, entries)
            progress.record_entries_sent(entries[-1].index)

    def _send_entries(self, progress: Progress, entries: tuple[Entry, ...]) -> None:
        """Send `entries` to a follower in an AppendEntries that starts at `progress.next_index`.

        Without entries, the message serves as a heartbeat or as a probe of the follower's log. The message
        normally names the entry before `next_index`, for the follower's consistency check. If that entry has
        been compacted, the message names index 0, which matches every log.
        """
        previous_index = progress.next_index - 1
        previous_term = self._log.term_at(previous_index)
        if previous_term is None:
            previous_index = previous_term = 0
        progress.commit_index_sent = min(self.commit_index, previous_index + len(entries))
        self._send_now.append(
            AppendEntries(
                self.id,
                progress.id,
                self.term,
                previous_index,
                previous_term,
                entries,
                self.commit_index,
                self._round,
                self._now_ns,
            )
        )

    def _on_append_reply(self, message: AppendReply) -> None:
        progress = self._progress.get(message.source)
        if message.term < self.term or progress is None:
            return
        progress.contact_ns = self._now_ns
        progress.has_answered = True
        if message.sent_ns is not None:
            progress.lease_ns = max(progress.lease_ns, message.sent_ns)
        if message.round > progress.round:
            progress.round = message.round
            self._confirm_reads()
        if message.rejected:
            self._on_append_rejected(progress, message)
        else:
            self._on_append_accepted(progress, message.index)

    def _on_append_accepted(self, progress: Progress, index: int) -> None:
        """Record that the follower has all entries up to `index` on disk."""
        if index > self._log.last_index:
            if self.era and index > progress.match_index:
                # The follower was part of a recovery, but started after the others had elected a leader
                # without its entries.
                raise EraMismatch(f"{progress.id} has entry {index}, and {self.id} leads without it")
            raise self._make_invariant_violation(
                f"{progress.id} acknowledged entry {index}, which was never sent"
            )
        if index > progress.match_index:
            progress.record_ack(index)
        state = progress.state
        if (state is PROBE and index >= progress.next_index - 1) or (
            state is SNAPSHOT and progress.can_stop_sending_snapshot(self._log.base_index)
        ):
            progress.become_replicate()
        if index > self.commit_index:
            self._maybe_commit()
        self._maybe_send_timeout_now()

    def _on_append_rejected(self, progress: Progress, message: AppendReply) -> None:
        """Handle a follower's rejection of an AppendEntries: go back to the last index at which the two logs
        may match, and send an empty AppendEntries (a probe) to test that index.

        Rejections of messages sent before the latest probe or acknowledgement are stale, and are ignored.
        """
        if message.index == 0:
            return
        state = progress.state
        if (
            state is SNAPSHOT
            or (state is REPLICATE and message.index <= progress.match_index)
            or (state is PROBE and message.index != progress.next_index - 1)
        ):
            return
        hint = min(message.hint_index, message.index - 1)
        progress.become_probe(self._log.find_conflict_by_term(hint, message.hint_term) + 1)
        self._send_entries(progress, ())

    # ---- The follower

    def _on_append_entries(self, message: AppendEntries) -> None:
        if message.term < self.term:
            self._reject_stale_term(message)
            return
        self._record_leader_contact(message.source)
        log = self._log
        if message.previous_index < log.base_index:
            # Compacted entries are committed, so they match the leader's.
            self._acknowledge_append(message, self.commit_index)
        elif not self._has_previous_entry(message):
            if message.previous_index <= self.commit_index:
                raise self._make_invariant_violation(
                    f"the leader {message.source} has term {message.previous_term} at the committed entry "
                    f"{message.previous_index} of term {log.term_at(message.previous_index)}"
                )
            hint = log.find_conflict_by_term(message.previous_index - 1, message.previous_term)
            self._reject_append(message, max(hint, self.commit_index))
        else:
            if message.entries:
                self._append_missing_entries(message.entries)
            last_new_index = message.previous_index + len(message.entries)
            self._advance_commit_index(min(message.commit_index, last_new_index))
            self._acknowledge_append(message, last_new_index)

    def _has_previous_entry(self, message: AppendEntries) -> bool:
        """Return whether this log has an entry with the previous index and previous term that `message`
        names (Raft's consistency check)."""
        return self._log.term_at(message.previous_index) == message.previous_term

    def _append_missing_entries(self, entries: tuple[Entry, ...]) -> None:
        """Append those of `entries` that are not in the log yet.

        The log is truncated only at a conflicting entry. A delayed message may hold fewer entries than the
        log, and must not shorten it.
        """
        log = self._log
        if entries[0].index <= log.last_index:
            for position, entry in enumerate(entries):
                term = log.term_at(entry.index)
                if term != entry.term:
                    if term is not None:
                        self._truncate_log(entry.index)
                    entries = entries[position:]
                    break
            else:
                return
        log.extend(entries)
        # A generator would stop at the first configuration and skip the later ones.
        if any([self._configurations.append(entry) for entry in entries]):  # noqa: C419
            self._switch_to_latest_configuration()

    def _truncate_log(self, first: int) -> None:
        """Drop the entries from index `first` on, which conflict with the leader's."""
        if first <= self.commit_index:
            raise self._make_invariant_violation(
                f"the committed entry {first} of term {self._log.term_at(first)} is replaced"
            )
        self._log.truncate(first)
        if self._configurations.truncate(first):
            self._switch_to_latest_configuration()

    def _acknowledge_append(self, message: AppendEntries, index: int) -> None:
        """Tell the leader that the logs match up to `index`, once those entries are on disk.

        The response to a heartbeat does not wait for entries to be synced. It acknowledges only the entries
        that are already on disk.
        """
        durable_index = self._log.synced_index
        if self._is_hard_state_synced() and (not message.entries or index <= durable_index):
            self._send_now.append(self._make_successful_append_reply(message, min(index, durable_index)))
        else:
            self._send_when_synced(self._make_successful_append_reply(message, index))

    def _make_successful_append_reply(self, message: AppendEntries, index: int) -> AppendReply:
        return AppendReply(self.id, message.source, self.term, False, index, message.round, message.sent_ns)

    def _reject_append(self, message: AppendEntries, hint_index: int) -> None:
        """Reject an AppendEntries that does not match this server's log. `hint_index` tells the leader the
        last index at which the two logs may match.

        The response waits until the term is on disk, because even a rejection renews the leader's lease.
        Otherwise this server could restart without a term, consider itself new, and vote for another
        candidate during the lease.
        """
        reply = AppendReply(
            self.id,
            message.source,
            self.term,
            True,
            message.previous_index,
            message.round,
            message.sent_ns,
            hint_index,
            self._log.term_at(hint_index) or 0,
        )
        if self._is_hard_state_synced():
            self._send_now.append(reply)
        else:
            self._send_when_synced(reply)

    # ---- Commitment

    def _maybe_commit(self) -> None:
        """Advance the commit index to the last entry that a quorum has on disk, if that entry is from the
        current term (section 5.4.2).

        The leader steps down once its own removal or demotion is committed.
        """
        index = self._find_value_reached_by_quorum(
            self._get_own_match_index(), [progress.match_index for progress in self._voting_progress]
        )
        if index > self.commit_index and self._can_commit(index):
            self._advance_commit_index(index)
            self._commit_broadcast_ns = min(
                self._commit_broadcast_ns, self._now_ns + self._config.commit_timeout_ns
            )
            if not self._is_voter and self._configurations.latest_index <= self.commit_index:
                self._become_follower(self.term)  # It was removed or demoted (thesis section 4.2.2).

    def _get_own_match_index(self) -> int:
        """Return the leader's own match index, which covers only the entries on its disk."""
        return self._log.synced_index

    def _can_commit(self, index: int) -> bool:
        """Return whether the entry at `index` is from the leader's current term. Entries of earlier terms are
        never committed by counting their replicas."""
        return self._log.term_at(index) == self.term

    def _broadcast_commit_index(self) -> None:
        """Send an empty AppendEntries to each follower that has not been sent the current commit index
        yet."""
        self._commit_broadcast_ns = NEVER_NS
        for progress in self._progress.values():
            if progress.commit_index_sent < self.commit_index:
                self._send_entries(progress, ())
