"""The messages that Raft servers exchange, and the values that they carry.

Encode with `encode_message` and `decode_message`, or put `Message` into a union of your own. Messages may be
lost, duplicated, delayed and reordered. All carry the sender's `term` (Raft section 5.1: "current terms are
exchanged whenever servers communicate"), except that the two pre-vote messages may carry the next term.
"""

from __future__ import annotations

import enum

import msgspec

ServerId = str
"""The node id (a UUID as text) of a server. Never reused: a server that lost its disk is a new server."""


class EntryKind(enum.IntEnum):
    """The type of a log entry."""

    COMMAND = 0
    """A command for the state machine."""
    NOOP = 1
    """The first entry of a leader's term; changes nothing (section 8)."""
    CONFIGURATION = 2
    """A cluster configuration, in force from the moment it is in the log (thesis section 4.1)."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One log entry. `kind` is an EntryKind, as a plain integer for speed."""

    index: int
    term: int
    kind: int
    data: bytes


class Server(msgspec.Struct, frozen=True, gc=False):
    """A member of the cluster. A non-voter receives the log but counts in no quorum."""

    id: ServerId
    address: str
    """The "ip:port" address of the server's RPC listener."""
    voter: bool = True


class Configuration(msgspec.Struct, frozen=True):
    """The members of the cluster, in the order of joining."""

    servers: tuple[Server, ...] = ()

    def get(self, server_id: ServerId | None) -> Server | None:
        """Return the server with this id, or None if it is not a member."""
        for server in self.servers:
            if server.id == server_id:
                return server
        return None

    @property
    def voters(self) -> tuple[ServerId, ...]:
        return tuple(server.id for server in self.servers if server.voter)


class Snapshot(msgspec.Struct, frozen=True):
    """A copy of the state machine's state after it applied the entry at `index`, together with that entry's
    term and the cluster configuration at that index."""

    index: int
    term: int
    configuration: Configuration
    data: bytes


class RequestPreVote(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A request to learn whether the receiver would vote for the sender in `term`, the sender's next term.

    It changes no state at the receiver (thesis section 9.6).
    """

    source: ServerId
    target: ServerId
    term: int
    last_index: int
    last_term: int


class PreVoteReply(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """The response to RequestPreVote.

    If the pre-vote is granted, `term` is copied from the request. Otherwise it is the responder's current
    term.
    """

    source: ServerId
    target: ServerId
    term: int
    granted: bool


class RequestVote(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A candidate's request for a vote (Figure 2)."""

    source: ServerId
    target: ServerId
    term: int
    last_index: int
    last_term: int
    transfer: bool = False
    """Whether the leader requested this election (thesis 3.10). If so, voters ignore the leader's lease."""


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """The response to RequestVote."""

    source: ServerId
    target: ServerId
    term: int
    granted: bool


class AppendEntries(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """The leader's request to replicate log entries. Without entries it is a heartbeat (Figure 2)."""

    source: ServerId
    target: ServerId
    term: int
    previous_index: int
    previous_term: int
    entries: tuple[Entry, ...]
    commit_index: int
    round: int
    """The leader's latest heartbeat round. The response echoes it, which confirms reads (thesis 6.4)."""
    sent_ns: int
    """The leader's clock at sending. The response echoes it, which renews the lease (thesis 6.4.1)."""


class AppendReply(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """The response to AppendEntries, and to the last chunk of InstallSnapshot."""

    source: ServerId
    target: ServerId
    term: int
    rejected: bool
    """True if the follower has no entry with `previous_term` at `index`, or if the leader's term is stale."""
    index: int
    """If accepted, the index up to which the follower's log matches the leader's and is on disk. If rejected,
    the request's `previous_index`, or 0 if its term was stale."""
    round: int = 0
    """The request's `round`. Like `sent_ns`, it is not echoed if the request's term was stale."""
    sent_ns: int | None = None
    hint_index: int = 0
    """If rejected, the last index at which the logs may match."""
    hint_term: int = 0
    """The term of the follower's entry at `hint_index`."""


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """One chunk of the snapshot that the leader sends to a follower. Chunks are sent in order (Figure 13)."""

    source: ServerId
    target: ServerId
    term: int
    index: int
    """The last log index that the snapshot replaces (lastIncludedIndex)."""
    index_term: int
    """The term of the entry at `index` (lastIncludedTerm)."""
    configuration: Configuration
    offset: int
    data: bytes
    done: bool


class SnapshotReply(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A follower's request for the next chunk of a snapshot.

    `index` identifies the snapshot, and `offset` is the number of bytes that the follower has received.
    """

    source: ServerId
    target: ServerId
    term: int
    index: int
    offset: int


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """The leader's request that the target of a transfer start an election at once (thesis 3.10)."""

    source: ServerId
    target: ServerId
    term: int


Message = (
    RequestPreVote
    | PreVoteReply
    | RequestVote
    | VoteReply
    | AppendEntries
    | AppendReply
    | InstallSnapshot
    | SnapshotReply
    | TimeoutNow
)

encode_message = msgspec.msgpack.Encoder().encode
"""Encode a `Message` as bytes."""

decode_message = msgspec.msgpack.Decoder(Message).decode
"""Decode bytes as a `Message`. Raises msgspec.DecodeError or msgspec.ValidationError for invalid input."""
