"""Terms, and the return to the follower role (Raft section 5.1).

A server that sees a higher term adopts it and becomes a follower. There are two exceptions. Pre-votes do not
change any term. And a server that has heard a leader within the heartbeat timeout ignores requests for votes,
unless they belong to a leadership transfer.

An era is the range of terms that belongs to one manual recovery of the cluster (`impl.raft.membership`).
Servers of different eras refuse each other's messages.
"""

from __future__ import annotations

from splitbrain.impl.raft.errors import LeadershipTransferInProgress, NotLeader
from splitbrain.impl.raft.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    ServerId,
    SnapshotReply,
    VoteReply,
)
from splitbrain.impl.raft.state import RaftState
from splitbrain.impl.raft.types import FOLLOWER, LEADER, NEVER_NS


class TermMixin(RaftState):
    """The methods of `Raft` that every role uses to handle higher terms, stale terms and contact from the
    leader."""

    def _should_accept_from_other_era(self, message: Message) -> bool:
        """Return whether to accept a message from another era (the range of terms between two manual
        recoveries).

        Such a message is accepted in two cases. First, a new server with an empty log accepts any request,
        because it takes its era from its first leader. Second, a recovered server accepts messages from the
        servers listed in its `peers.json`. One of them may be in another era because it was recovered twice.
        """
        is_new = self._log.last_index == 0 and not self.configuration.servers
        is_answer = isinstance(message, AppendReply | SnapshotReply | PreVoteReply | VoteReply)
        return (is_new and not is_answer) or message.source in self._recovered

    def _maybe_adopt_higher_term(self, message: Message) -> bool:
        """Handle a message whose term is higher than this server's, and return whether to process it further.

        Normally this server becomes a follower in that term, and the result is True. The term stays unchanged
        in two cases:

        - For a pre-vote request or a granted pre-vote, the result is True.
        - For a vote request while a leader is active, the result is False. This does not apply to the
          vote requests of a leadership transfer.
        """
        match message:
            case RequestPreVote() | PreVoteReply(granted=True):
                return True  # A pre-vote carries a term that has not started.
            case RequestVote(transfer=False) if self._has_recent_leader_contact():
                return False
        self._become_follower(message.term)
        return True

    def _reject_stale_term(self, message: AppendEntries | InstallSnapshot) -> None:
        """Reject a message from the leader of an earlier term, and tell that leader the current term.

        The rejection carries no heartbeat round, send time or index. Before it arrives, the old leader may be
        elected again in the current term, and must not mistake it for a response to one of its new messages.
        """
        self._send_now.append(AppendReply(self.id, message.source, self.term, rejected=True, index=0))

    def _become_follower(self, term: int) -> None:
        """Become a follower in `term`, which is the current term or a later one."""
        was, self.role = self.role, FOLLOWER
        if term > self.term:
            self.term = term
            self.vote = None
            self.leader = None
            self._mark_hard_state_changed()
        if was is LEADER:
            self.leader = None
            self._progress = {}
            self._voting_progress = []
            self._reads_failed += self._reads.take_unconfirmed_reads()
            self._own_term_index = self._heartbeat_ns = self._commit_broadcast_ns = NEVER_NS
            self._end_leadership_transfer()
            self._restart_election_timer(self._config.heartbeat_timeout_ns)

    def _end_leadership_transfer(self) -> None:
        self.transfer_target = None
        self._transfer_deadline_ns = NEVER_NS

    def _record_leader_contact(self, source: ServerId) -> None:
        """Record a message from the leader of the current term, and restart the election timer."""
        if self.role is LEADER or (self.leader is not None and self.leader != source):
            raise self._make_invariant_violation(f"two leaders in one term: {self.leader} and {source}")
        if self.role is not FOLLOWER:
            self._become_follower(self.term)
        self.leader = source
        self.leader_contact_ns = self._now_ns
        self._restart_election_timer(self._config.heartbeat_timeout_ns)

    def _has_recent_leader_contact(self) -> bool:
        """Return whether this server is the leader, or has heard from the leader within the heartbeat
        timeout. While that holds, it ignores elections (thesis section 4.2.3)."""
        if self.role is LEADER:
            return True
        return self._now_ns - self.leader_contact_ns < self._config.heartbeat_timeout_ns

    def _raise_unless_accepting_proposals(self) -> None:
        if self.role is not LEADER:
            raise NotLeader(self.leader)
        if self.transfer_target is not None:
            raise LeadershipTransferInProgress(f"handing over to {self.transfer_target}")
