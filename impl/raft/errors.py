"""The exceptions of the Raft core. Each docstring says what the caller should do."""

from __future__ import annotations


class RaftError(Exception):
    """Base of all errors of the Raft core."""


class InvariantViolation(RaftError):
    """A safety property of Raft is broken: a bug, damaged storage, or two clusters mixed up.

    Stop this server and keep its disk for inspection; to go on would spread the damage.
    """


class MisdirectedMessage(RaftError):
    """A message addressed to another server, such as an earlier owner of this address. Drop it."""


class EraMismatch(MisdirectedMessage):
    """An error for a message whose sender has not been through the same manual recoveries (`peers.json`) as
    this server. Each recovery starts a new range of terms, called an era.

    Drop the message and warn the operator.
    """


class ProposalRefused(RaftError):
    """The request was refused and will never take effect, so it is safe to retry."""


class NotLeader(ProposalRefused):
    """This server is not the leader. Retry at `leader`, or wait for an election if that is None."""

    def __init__(self, leader: str | None) -> None:
        super().__init__(f"not the leader; the leader is {leader or 'unknown'}")
        self.leader = leader


class LeadershipTransferInProgress(ProposalRefused):
    """The leader is transferring its leadership. Retry within an election timeout."""


class ConfigurationChangeRefused(ProposalRefused):
    """The membership change is invalid or must be retried later. The configuration is unchanged."""


class TransferRefused(ProposalRefused):
    """The target of a leadership transfer is not another voter. Name a different target, or none."""
