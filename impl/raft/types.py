"""The input and output types of the Raft core.

All are immutable except `Effects`, which must not be modified after `Raft.take_effects` has returned it.
Indexes and terms count from 1; 0 means none. Times are integer nanoseconds of the server's monotonic clock,
comparable only with times of the same server.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

import msgspec

from splitbrain.impl.raft.membership import Recovery
from splitbrain.impl.raft.messages import Entry, Message, ServerId, Snapshot

MILLISECOND_NS = 1_000_000

NEVER_NS = 2**63 - 1
"""A deadline that never expires."""


class Role(enum.Enum):
    """A server's role (Raft section 5.1; for the pre-candidate, thesis section 9.6)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = Role
"""Aliases for hot paths: Python 3.11 looks up a global ten times as fast as a member of an enum."""


class HardState(msgspec.Struct, frozen=True, gc=False):
    """A server's persistent state other than its log (Figure 2: currentTerm, votedFor)."""

    term: int = 0
    vote: ServerId | None = None


@dataclass(frozen=True, slots=True)
class RestoredState:
    """The persistent state that storage read from disk at startup.

    `entries` have consecutive indexes. The first index is at most one past the snapshot's index, or 1 if
    there is no snapshot. Raft ignores the entries if they conflict with the snapshot or end before it. Such
    entries are left over when a server crashes after installing a snapshot but before dropping its old log.
    """

    hard_state: HardState = field(default_factory=HardState)
    snapshot: Snapshot | None = None
    entries: list[Entry] = field(default_factory=list)
    recovery: Recovery | None = None
    """The configuration that an operator forced in a manual recovery, if any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """Raft's timeouts and limits. The defaults are those of hashicorp/raft (config.go) unless noted."""

    heartbeat_timeout_ns: int = 1000 * MILLISECOND_NS
    """The timeout T after which a follower suspects the leader.

    A follower that has not heard a leader for a random time in [T, 2T) requests pre-votes. Each message from
    the leader restarts the timer. (hashicorp/raft checks the last contact whenever a free-running timer of
    [T, 2T) fires, so it may take up to 3T.) Within T of hearing a leader, a server takes part in no election
    (thesis section 4.2.3).
    """

    election_timeout_ns: int = 1000 * MILLISECOND_NS
    """A candidate retries after a random time between one and two times this timeout. It also limits the
    duration of a leadership transfer."""

    leader_lease_timeout_ns: int = 500 * MILLISECOND_NS
    """A leader steps down if it has not heard a quorum for this long, or for the heartbeat timeout if it was
    paused. It must not exceed the heartbeat timeout; the difference is the margin for clock drift."""

    heartbeat_interval_ns: int = 100 * MILLISECOND_NS
    """How often the leader sends heartbeats, and a pre-candidate repeats its requests. (hashicorp/raft: a
    random time between 1 and 2 tenths of the heartbeat timeout.)"""

    commit_timeout_ns: int = 50 * MILLISECOND_NS
    """The longest delay before followers are sent a new commit index, if no entries carry it earlier."""

    append_entries_max: int = 512
    """The maximum number of entries per AppendEntries. (hashicorp/raft: 64)"""

    append_bytes_max: int = 1 << 20
    """The maximum bytes of data per AppendEntries. A larger entry is sent alone."""

    append_in_flight_max: int = 16
    """The maximum number of unacknowledged, non-empty AppendEntries per follower."""

    snapshot_chunk_bytes: int = 1 << 20
    """Bytes of data per InstallSnapshot."""

    trailing_entries: int = 10240
    """How many entries compaction keeps before a snapshot, so that a slightly lagging follower needs none."""

    trailing_bytes: int = 16 * 1024 * 1024
    """The maximum bytes of data in the trailing entries. (hashicorp/raft has no such limit, because it keeps
    its log only on disk.)"""

    def __post_init__(self) -> None:
        if not 0 < self.heartbeat_interval_ns < self.leader_lease_timeout_ns <= self.heartbeat_timeout_ns:
            raise ValueError(
                "need 0 < heartbeat_interval_ns < leader_lease_timeout_ns <= heartbeat_timeout_ns, got "
                f"{self.heartbeat_interval_ns}, {self.leader_lease_timeout_ns}, {self.heartbeat_timeout_ns}"
            )
        if self.election_timeout_ns < self.heartbeat_timeout_ns:
            raise ValueError(
                "need election_timeout_ns >= heartbeat_timeout_ns, got "
                f"{self.election_timeout_ns} < {self.heartbeat_timeout_ns}"
            )
        for name in (
            "append_entries_max",
            "append_bytes_max",
            "append_in_flight_max",
            "snapshot_chunk_bytes",
        ):
            if getattr(self, name) < 1:
                raise ValueError(f"need {name} >= 1, got {getattr(self, name)}")

    @classmethod
    def from_multiplier(cls, raft_multiplier: int) -> Config:
        """Return the defaults with the timeouts and the heartbeat interval scaled by `raft_multiplier`.

        As in Consul, the multiplier ranges from 1 (production) to 10.
        """
        if not 1 <= raft_multiplier <= 10:
            raise ValueError(f"raft_multiplier must be between 1 and 10, got {raft_multiplier}")
        return cls(
            heartbeat_timeout_ns=1000 * MILLISECOND_NS * raft_multiplier,
            election_timeout_ns=1000 * MILLISECOND_NS * raft_multiplier,
            leader_lease_timeout_ns=500 * MILLISECOND_NS * raft_multiplier,
            heartbeat_interval_ns=100 * MILLISECOND_NS * raft_multiplier,
        )


@dataclass(slots=True)
class Effects:
    """One batch of work for the caller of `Raft.take_effects`, to be done in this order.

    1. Send `send_now`.
    2. Persist `hard_state`, then `snapshot`, then `entries`, and sync once.
    3. Call `Raft.on_synced(batch)`, and send `send_after_sync`.
    4. Pass `snapshot`, then `apply`, to the state machine, and call `Raft.on_applied`. Committed entries are
       already durable on a quorum, so this need not wait for step 2.
    5. Answer the `reads` whose index is applied, and fail `reads_failed`.

    The messages of `send_after_sync` wait for this batch *and all before it*, even if there is nothing new to
    persist (`must_sync` is false).
    """

    batch: int
    hard_state: HardState | None = None
    snapshot: Snapshot | None = None
    """A snapshot received from the leader. It replaces the state machine's state and the whole log."""
    entries: tuple[Entry, ...] = ()
    """The entries to append. If the log already has the first one's index, truncate it there first."""
    send_now: tuple[Message, ...] = ()
    send_after_sync: tuple[Message, ...] = ()
    apply: tuple[Entry, ...] = ()
    """The newly committed entries of every kind, in order and without gaps."""
    reads: tuple[tuple[int, int], ...] = ()
    """(request, index): the read may be answered once `index` is applied."""
    reads_failed: tuple[int, ...] = ()
    """The `read_index` requests that failed because leadership was lost."""

    @property
    def must_sync(self) -> bool:
        """Whether there is anything to persist."""
        return bool(self.hard_state is not None or self.entries or self.snapshot is not None)

    def __bool__(self) -> bool:
        """Return whether the batch contains any work."""
        return bool(
            self.send_now
            or self.entries
            or self.send_after_sync
            or self.apply
            or self.reads
            or self.hard_state is not None
            or self.snapshot is not None
            or self.reads_failed
        )


NOTHING = Effects(0)
"""The empty effects, which belong to no batch."""
