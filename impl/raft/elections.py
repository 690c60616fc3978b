"""Leader election, with pre-votes (Raft sections 5.2 and 5.4.1, thesis section 9.6).

    follower -> pre-candidate    the election timer expired
    pre-candidate -> candidate   a quorum granted pre-votes
    follower -> candidate        the leader sent TimeoutNow
    candidate -> leader          a quorum granted votes
    candidate -> pre-candidate   the election timer expired again

A pre-vote changes no term and writes nothing. A partitioned server therefore does not raise its term, and
does not depose the leader when it returns.
"""

from __future__ import annotations

from splitbrain.impl.raft.messages import (
    EntryKind,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    ServerId,
    TimeoutNow,
    VoteReply,
)
from splitbrain.impl.raft.replication import ReplicationMixin
from splitbrain.impl.raft.types import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE


class ElectionMixin(ReplicationMixin):
    """The methods of `Raft` that run elections: requesting, granting and counting pre-votes and votes."""

    # ---- The candidate

    def _become_pre_candidate(self) -> None:
        """Become a pre-candidate: ask whether an election could be won, without starting a new term."""
        self.role = PRE_CANDIDATE
        self.leader = None
        self._votes = {}
        self._restart_election_timer(self._config.election_timeout_ns)
        self._send_pre_vote_requests()
        self._count_vote(self.id, granted=True)

    def _send_pre_vote_requests(self) -> None:
        """Send a RequestPreVote to each voter that has not granted a pre-vote yet, and schedule a retry.

        The retry is needed because a voter ignores the request while its last contact with the leader is
        still recent.
        """
        self._pre_vote_retry_ns = self._now_ns + self._config.heartbeat_interval_ns
        log = self._log
        for voter in self.configuration.voters:
            if voter != self.id and not self._votes.get(voter, False):
                self._send_now.append(
                    RequestPreVote(self.id, voter, self.term + 1, log.last_index, log.last_term)
                )

    def _on_pre_vote_reply(self, message: PreVoteReply) -> None:
        expected_term = self.term + 1 if message.granted else self.term
        if self.role is PRE_CANDIDATE and message.term == expected_term:
            self._count_vote(message.source, message.granted)

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if message.term == self.term and self.role is FOLLOWER and self._is_voter:
            self._start_election(transfer=True)

    def _start_election(self, transfer: bool = False) -> None:
        """Become a candidate in a new term, and request votes.

        `transfer` marks an election that a leadership transfer started. Voters answer its requests even if
        they have recently heard from a leader.
        """
        self.role = CANDIDATE
        self.term += 1
        self.vote = self.id
        self.leader = None
        self._mark_hard_state_changed()
        self._votes = {}
        self._restart_election_timer(self._config.election_timeout_ns)
        log = self._log
        for voter in self.configuration.voters:
            if voter != self.id:
                self._send_when_synced(
                    RequestVote(self.id, voter, self.term, log.last_index, log.last_term, transfer)
                )
        # The candidate's own vote counts once it is on disk: see `Raft.on_synced`.

    def _on_vote_reply(self, message: VoteReply) -> None:
        if self.role is CANDIDATE and message.term == self.term:
            self._count_vote(message.source, message.granted)

    def _count_vote(self, source: ServerId, granted: bool) -> None:
        """Record a vote or pre-vote. Once a quorum of the current voters has granted theirs, a pre-candidate
        starts the election and a candidate becomes the leader."""
        self._votes[source] = granted
        yes = [voter for voter in self.configuration.voters if self._votes.get(voter, False)]
        if len(yes) >= self._quorum:
            if self.role is PRE_CANDIDATE:
                self._start_election()
            else:
                self._become_leader()

    def _become_leader(self) -> None:
        """Become the leader, and append a no-op entry. Committing that entry also commits the entries of
        earlier terms (section 8)."""
        self.role = LEADER
        self.leader = self.id
        self._rebuild_follower_progress()
        for progress in self._progress.values():
            progress.become_replicate()
        self._own_term_index = self._append_entry(EntryKind.NOOP, b"")
        self._heartbeat_ns = self._now_ns + self._config.heartbeat_interval_ns
        self._replicate_to_followers()

    # ---- The voter

    def _on_request_pre_vote(self, message: RequestPreVote) -> None:
        if message.term <= self.term:
            self._send_now.append(PreVoteReply(self.id, message.source, self.term, granted=False))
        elif not self._has_recent_leader_contact():
            granted = self._is_log_up_to_date(message)
            term = message.term if granted else self.term
            self._send_now.append(PreVoteReply(self.id, message.source, term, granted))

    def _on_request_vote(self, message: RequestVote) -> None:
        if message.term == self.term and not message.transfer and self._has_recent_leader_contact():
            return
        if self._should_grant_vote(message):
            if self.vote is None:
                self.vote = message.source
                self._mark_hard_state_changed()
            self._restart_election_timer(self._config.heartbeat_timeout_ns)
            self._send_when_synced(VoteReply(self.id, message.source, self.term, granted=True))
        else:
            self._send_now.append(VoteReply(self.id, message.source, self.term, granted=False))

    def _should_grant_vote(self, message: RequestVote) -> bool:
        """Return whether to vote for the candidate that sent `message`.

        The candidate must be in this server's term and have an up-to-date log. This server must either have
        voted for that candidate already, or have neither a vote nor a known leader in the term.
        """
        free = self.vote == message.source or (self.vote is None and self.leader is None)
        return message.term == self.term and free and self._is_log_up_to_date(message)

    def _is_log_up_to_date(self, message: RequestVote | RequestPreVote) -> bool:
        """Return whether the candidate's log is at least as up to date as this server's (section 5.4.1)."""
        return (message.last_term, message.last_index) >= (self._log.last_term, self._log.last_index)
