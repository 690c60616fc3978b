"""The leader's timers: heartbeats and check-quorum (thesis section 6.2).

A leader steps down when no quorum has answered within the leader lease timeout. Unlike the lease for reads,
this counts from when the responses *arrived*.

A server can be paused, or be busy for a long time. It sends nothing meanwhile and leaves its messages unread,
so the silence says nothing about its peers. After a pause, a leader therefore keeps leading unless another
one may have been elected, and a follower waits one more heartbeat interval before it starts an election
(`Raft.tick`).
"""

from __future__ import annotations

from splitbrain.impl.raft.progress import SNAPSHOT, Progress
from splitbrain.impl.raft.replication import ReplicationMixin


class HeartbeatMixin(ReplicationMixin):
    """The methods of `Raft` that run the leader's timers: sending heartbeats, and stepping down when no
    quorum responds."""

    def _tick_leader(self) -> None:
        """Act on the leader's expired timers.

        Abandon a leadership transfer that has timed out. When a heartbeat is due, send it, or step down if no
        quorum has responded recently. Send the commit index to the followers when that is due.
        """
        if self._now_ns >= self._transfer_deadline_ns:
            self._end_leadership_transfer()
        if self._now_ns >= self._heartbeat_ns:
            self._shift_contact_times_after_pause(self._measure_own_pause_ns(self._heartbeat_ns))
            if not self._has_quorum_contact():
                self._become_follower(self.term)
                return
            for progress in self._progress.values():
                self._recover_from_lost_messages(progress)
            self._heartbeat_ns = self._now_ns + self._config.heartbeat_interval_ns
            self._start_heartbeat_round()
        if self._now_ns >= self._commit_broadcast_ns:
            self._broadcast_commit_index()

    def _start_heartbeat_round(self) -> None:
        """Send a heartbeat with a new round number to every follower.

        The linearizable reads that are waiting now will be confirmed once a quorum has answered this round.
        If the leader has not yet committed an entry of its own term, they wait for a later round.
        """
        self._round += 1
        if self.has_committed_in_own_term:
            self._reads.assign_reads_to_round(self._round, self.commit_index)
        for progress in self._progress.values():
            self._send_entries(progress, ())
        self._confirm_reads()

    def _has_quorum_contact(self) -> bool:
        """Return whether a quorum has answered within the leader lease timeout (check-quorum)."""
        contacts = [progress.contact_ns for progress in self._voting_progress]
        return (
            self._find_value_reached_by_quorum(self._now_ns, contacts)
            >= self._now_ns - self._config.leader_lease_timeout_ns
        )

    def _recover_from_lost_messages(self, progress: Progress) -> None:
        """Recover from lost messages to a follower.

        If the follower has not responded within the heartbeat timeout, go back to probing its log at the
        match index. If it responds, but has not acknowledged a snapshot chunk within an election timeout,
        resend the chunk.
        """
        if not self._is_follower_responsive(progress):
            progress.become_probe(progress.match_index + 1)
        elif (
            progress.state is SNAPSHOT
            and self._now_ns - progress.snapshot_sent_ns >= self._config.election_timeout_ns
        ):
            self._send_snapshot_chunk(progress)

    def _measure_own_pause_ns(self, deadline_ns: int) -> int:
        """Return how long this process appears to have been paused: the time by which the current tick missed
        `deadline_ns`.

        A delay of less than one heartbeat interval is normal jitter, and gives 0.
        """
        late_ns = self._now_ns - deadline_ns
        return late_ns if late_ns >= self._config.heartbeat_interval_ns else 0

    def _shift_contact_times_after_pause(self, pause_ns: int) -> None:
        """Keep a pause of this leader's process from counting as silence of its followers, which would make
        the leader step down. To do so, add `pause_ns` to each follower's last contact time.

        Do nothing unless a quorum has answered a message sent within the heartbeat timeout, which proves that
        no other leader has been elected. A partitioned leader therefore steps down after that timeout,
        however often it pauses.
        """
        sent = [progress.lease_ns for progress in self._voting_progress]
        if (
            pause_ns
            and self._find_value_reached_by_quorum(self._now_ns, sent)
            > self._now_ns - self._config.heartbeat_timeout_ns
        ):
            for progress in self._progress.values():
                progress.contact_ns = min(self._now_ns, progress.contact_ns + pause_ns)
