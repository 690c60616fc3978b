"""Leadership transfer (thesis section 3.10).

The leader stops accepting proposals, brings the target up to date, and sends it TimeoutNow. The target then
starts an election at once, without a pre-vote (`impl.raft.elections`).
"""

from __future__ import annotations

from splitbrain.impl.raft.errors import TransferRefused
from splitbrain.impl.raft.messages import ServerId, TimeoutNow
from splitbrain.impl.raft.terms import TermMixin


class LeadershipTransferMixin(TermMixin):
    """The methods of `Raft` with which a leader transfers its leadership to another server."""

    def transfer_leadership(self, target: ServerId | None, now_ns: int) -> None:
        """Start to transfer leadership to `target`, or to the most up-to-date voter if `target` is None.

        The transfer lasts at most one election timeout, and proposals are refused meanwhile. If it succeeds,
        this server steps down. If it fails, this server stays the leader and resets `self.transfer_target` to
        None. Raises NotLeader, LeadershipTransferInProgress or TransferRefused.
        """
        self._now_ns = now_ns
        self._raise_unless_accepting_proposals()
        choice = [progress for progress in self._voting_progress if target in (None, progress.id)]
        if not choice:
            raise TransferRefused(
                f"{target} is not another voter of this cluster"
                if target
                else "this cluster has no other voter"
            )
        best = max(
            choice, key=lambda progress: (self._is_follower_responsive(progress), progress.match_index)
        )
        self.transfer_target = best.id
        self._transfer_deadline_ns = now_ns + self._config.election_timeout_ns
        self._maybe_send_timeout_now()

    def _maybe_send_timeout_now(self) -> None:
        """Send TimeoutNow to the target of a leadership transfer, which makes the target start an election.

        The message is sent only when two conditions hold. The target must have the whole log, so that it can
        win. The whole log must be committed, so that this leader can report the outcome of every proposal
        that it accepted.
        """
        if self.transfer_target is None or self.commit_index < self._log.last_index:
            return
        target = self._progress[self.transfer_target]
        if target.match_index == self._log.last_index:
            self._send_now.append(TimeoutNow(self.id, target.id, self.term))
