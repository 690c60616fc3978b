"""Read-only requests (thesis section 6.4).

`read_index` is linearizable whatever the clocks do. The leader notes its commit index and confirms its
leadership with one round of heartbeats (`impl.raft.reads` queues the reads meanwhile).

`is_lease_valid` saves that round, but depends on bounded clock drift. A follower that has heard the leader
stays out of elections for the heartbeat timeout. So after a quorum answers a message, no other leader can be
elected for that long. The lease runs from when the leader *sent* that message, and a pause of the leader does
not extend it.
"""

from __future__ import annotations

from splitbrain.impl.raft.errors import NotLeader
from splitbrain.impl.raft.state import RaftState
from splitbrain.impl.raft.types import LEADER


class ReadOnlyQueryMixin(RaftState):
    """The methods of `Raft` that let a leader serve reads without writing to the log: ReadIndex and the
    leader lease."""

    def read_index(self, request: int, now_ns: int) -> None:
        """Start a linearizable read (Raft's ReadIndex). `request` is the caller's id for the read.

        Once a quorum has confirmed this server's leadership, `Effects.reads` has that id and the index that
        must be applied before the read is served. If leadership is lost first, the id appears in
        `Effects.reads_failed`. Raises NotLeader.
        """
        self._now_ns = now_ns
        if self.role is not LEADER:
            raise NotLeader(self.leader)
        self._reads.waiting.append(request)

    def _confirm_reads(self) -> None:
        """Queue the newly confirmed linearizable reads for the next `Effects.reads`.

        A read is confirmed once a quorum has answered a heartbeat that was sent after the read began. Those
        answers prove that this server was still the leader.
        """
        if self._reads.in_flight:
            self._reads_confirmed += self._reads.take_confirmed_reads(
                self._find_last_confirmed_heartbeat_round()
            )

    def _find_last_confirmed_heartbeat_round(self) -> int:
        """Return the number of the latest heartbeat round that a quorum has answered, which proves that this
        server was still the leader when that round began."""
        return self._find_value_reached_by_quorum(
            self._round, [progress.round for progress in self._voting_progress]
        )

    def is_lease_valid(self, now_ns: int) -> bool:
        """Return whether this server holds the leader lease, which lets it serve a read from its applied
        state without contacting a quorum (thesis 6.4.1).

        The lease requires that a quorum has answered a message sent within the leader lease timeout. No other
        leader can exist during that time. A rejection for a log mismatch counts as an answer, because that
        follower has heard the leader and stays out of elections (4.2.3), even after a power cut. A rejection
        for a stale term does not count; see `_reject_stale_term`.

        A new leader has all committed entries but may not have applied them. Its lease is therefore valid
        only after it has applied an entry of its own term (6.4, steps 1 and 4).

        There is no lease during a leadership transfer, because voters then do not wait for it to expire.
        After an abandoned transfer, a delayed TimeoutNow can still break the lease. `read_index` is safe in
        all cases.
        """
        if self.role is not LEADER or self.transfer_target is not None:
            return False
        if self.applied_index < self._own_term_index:
            return False
        sent = [progress.lease_ns for progress in self._voting_progress]
        return (
            self._find_value_reached_by_quorum(now_ns, sent) > now_ns - self._config.leader_lease_timeout_ns
        )
