"""Single Raft cores and simulated disks, for tests that deliver the messages themselves.

`cluster` simulates whole clusters in virtual time.
"""

from __future__ import annotations

from collections import deque
from random import Random

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.messages import (
    Configuration,
    Entry,
    EntryKind,
    Message,
    PreVoteReply,
    Server,
    ServerId,
    Snapshot,
    VoteReply,
)
from splitbrain.impl.raft.types import Config, Effects, HardState, RestoredState, Role


def make_configuration(*voters: ServerId, nonvoters: tuple[ServerId, ...] = ()) -> Configuration:
    """Return a configuration of these voters and non-voters, with placeholder addresses."""
    return Configuration(
        tuple(Server(name, f"10.0.0.{name}:8300", name in voters) for name in (*voters, *nonvoters))
    )


def make_follower(
    name: ServerId = "1",
    configuration: Configuration = make_configuration("1", "2", "3"),  # noqa: B008 - immutable
    *,
    term: int = 1,
    vote: ServerId | None = None,
    log: tuple[int, ...] = (),
    config: Config = Config(),  # noqa: B008 - immutable
    core: type[Raft] = Raft,
) -> Raft:
    """Return a Raft core that has just restarted as a follower, at time 0. `log` lists the terms of its
    entries, from index 1."""
    start = Snapshot(0, 0, configuration, b"")
    entries = [Entry(index, of, EntryKind.COMMAND, b"%d" % index) for index, of in enumerate(log, 1)]
    restored = RestoredState(HardState(term, vote), start, entries)
    return core(name, config, restored, Random(name), 0)


def promote_to_candidate(raft: Raft) -> int:
    """Make `raft` a candidate by expiring its election timer and granting its pre-votes. Return the time at
    which the timer expired.

    Its vote requests stay queued until the caller calls `take_effects`.
    """
    now_ns = raft.deadline_ns
    raft.tick(now_ns)
    for voter in raft.configuration.voters:
        if raft.role is Role.PRE_CANDIDATE and voter != raft.id:
            raft.receive(PreVoteReply(voter, raft.id, raft.term + 1, granted=True), now_ns)
    return now_ns


def promote_to_leader(raft: Raft) -> int:
    """Make `raft` the leader by granting it all votes, and return the time of the election.

    Its first AppendEntries messages and its unsynced no-op entry stay queued until the caller calls
    `take_effects`.
    """
    now_ns = promote_to_candidate(raft)
    drain_messages(raft)
    for voter in raft.configuration.voters:
        if raft.role is Role.CANDIDATE and voter != raft.id:
            raft.receive(VoteReply(voter, raft.id, raft.term, granted=True), now_ns)
    return now_ns


def drain_messages(raft: Raft) -> list[Message]:
    """Call `raft.take_effects()` until no work is left, reporting each batch as written to disk. Return
    the messages in the order in which they would be sent."""
    messages: list[Message] = []
    while effects := raft.take_effects():
        messages += effects.send_now
        raft.on_synced(effects.batch, raft._now_ns)
        messages += effects.send_after_sync
    return messages


class Disk:
    """A server's simulated disk, with its durable state and a queue of unsynced writes. A crash may lose
    the writes at the end of the queue."""

    def __init__(self, trailing_entries: int) -> None:
        """Create an empty disk. When the server takes a snapshot, the disk keeps the last
        `trailing_entries` entries that the snapshot covers."""
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.entries: list[Entry] = []
        self.writing: deque[Effects | Snapshot] = deque()
        self._trailing_entries = trailing_entries

    def complete_oldest_write(self) -> Effects | Snapshot:
        """Make the oldest pending write durable, and return it."""
        write = self.writing.popleft()
        if isinstance(write, Snapshot):
            self.compact(write)
            return write
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        if write.snapshot is not None:
            self.snapshot = write.snapshot
            self.entries = []
        if write.entries:
            self._append(write.entries)
        return write

    def _append(self, entries: tuple[Entry, ...]) -> None:
        """Append `entries`, replacing any stored entries from their first index on. If they do not overlap
        or directly follow the stored log, they replace all of it."""
        kept = entries[0].index - self.entries[0].index if self.entries else 0
        if not 0 <= kept <= len(self.entries):
            kept = 0
        del self.entries[kept:]
        self.entries.extend(entries)

    def compact(self, snapshot: Snapshot) -> None:
        """Store a snapshot that the server took itself, unless it is not newer than the stored snapshot.
        Drop the entries that it covers, except for the last `trailing_entries`."""
        if self.snapshot is None or snapshot.index > self.snapshot.index:
            self.snapshot = snapshot
            first = snapshot.index - self._trailing_entries + 1
            self.entries = [entry for entry in self.entries if entry.index >= first]

    def crash(self, survivors: int) -> None:
        """Complete the first `survivors` pending writes, and lose the rest."""
        for _ in range(survivors):
            self.complete_oldest_write()
        self.writing.clear()

    def read_state(self) -> RestoredState:
        return RestoredState(self.hard_state, self.snapshot, list(self.entries))
