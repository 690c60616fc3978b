"""The leader's replication state for each follower (Figure 2: nextIndex, matchIndex).

    PROBE       the match index is unknown: one empty AppendEntries per response or heartbeat
    REPLICATE   entries are pipelined: `next_index` advances without waiting for responses
    SNAPSHOT    the follower's next entry is compacted: snapshot chunks, one at a time, and heartbeats

    PROBE -> REPLICATE      the follower accepted the probe
    REPLICATE -> PROBE      the follower rejected entries, or was silent for the heartbeat timeout
    PROBE -> SNAPSHOT       the follower responds, and its next entry is compacted
    SNAPSHOT -> REPLICATE   the follower has the snapshot, or its log reaches the start of the leader's
    SNAPSHOT -> PROBE       the follower was silent for the heartbeat timeout

Modelled on tracker/progress.go of etcd-io/raft.
"""

from __future__ import annotations

import enum
from collections import deque
from dataclasses import dataclass, field

from splitbrain.impl.raft.messages import ServerId, Snapshot
from splitbrain.impl.raft.types import NEVER_NS


class ProgressState(enum.Enum):
    """The mode in which the leader replicates to a follower: searching for the last entry that their logs
    share (PROBE), streaming entries (REPLICATE), or sending a snapshot (SNAPSHOT)."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


PROBE, REPLICATE, SNAPSHOT = ProgressState
"""Aliases that are faster to look up than the enum's members (see `impl.raft.types`)."""


@dataclass(slots=True)
class Progress:
    """The leader's replication state for one follower."""

    id: ServerId
    voter: bool
    next_index: int
    contact_ns: int
    """When the follower's last response arrived; before the first, when the leader began to track it.

    `Raft._shift_contact_times_after_pause` moves it forward after the leader was paused.
    """
    has_answered: bool = False
    state: ProgressState = PROBE
    match_index: int = 0
    """The last index that is known to match the leader's log and to be on the follower's disk."""
    commit_index_sent: int = 0
    round: int = 0
    """The latest heartbeat round that the follower has answered."""
    lease_ns: int = -NEVER_NS
    """When the leader sent the latest message that the follower has answered. For the minimum election
    timeout after that, the follower votes for no other server."""
    in_flight: deque[int] = field(default_factory=deque)
    """The last entry index of each unacknowledged AppendEntries, excluding empty ones."""
    snapshot: Snapshot | None = None
    snapshot_offset: int = 0
    """The offset of the snapshot chunk in flight."""
    snapshot_sent_ns: int = 0

    def become_probe(self, next_index: int) -> None:
        """Enter the PROBE state, in which the leader searches for the last entry that it shares with the
        follower. The search starts at the entry before `next_index`."""
        self.state = PROBE
        self.next_index = next_index
        self.in_flight.clear()
        self.snapshot = None

    def become_replicate(self) -> None:
        """Enter the REPLICATE state, in which the leader streams the entries after `match_index` to the
        follower."""
        self.state = REPLICATE
        self.next_index = max(self.next_index, self.match_index + 1)
        self.snapshot = None

    def become_snapshot(self, snapshot: Snapshot) -> None:
        """Enter the SNAPSHOT state, at the first chunk of `snapshot`."""
        self.state = SNAPSHOT
        self.in_flight.clear()
        self.snapshot = snapshot
        self.snapshot_offset = 0

    def can_stop_sending_snapshot(self, base_index: int) -> bool:
        """Return whether this follower no longer needs the snapshot that the leader is sending.

        That is the case once the follower has all entries that the snapshot covers, or all entries up to
        `base_index`, the last index that the leader has compacted. The follower may still need a newer
        snapshot, if the leader has compacted again meanwhile.
        """
        assert self.snapshot is not None
        return self.match_index >= min(self.snapshot.index, base_index)

    def record_entries_sent(self, index: int) -> None:
        """Record that the entries up to `index` were sent, and assume that they will arrive."""
        self.next_index = index + 1
        self.in_flight.append(index)

    def record_ack(self, index: int) -> None:
        """Record that the follower has acknowledged all entries up to `index`.

        The caller must ensure that `index` is greater than the current `match_index`.
        """
        self.match_index = index
        self.next_index = max(self.next_index, index + 1)
        in_flight = self.in_flight
        while in_flight and in_flight[0] <= index:
            in_flight.popleft()
