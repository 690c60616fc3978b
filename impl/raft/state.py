"""The state of one Raft server (Figure 2), and its two outboxes.

Messages in `_send_now` leave at once. Messages in `_send_after_sync` leave after everything before them is on
disk, because each makes a promise that must survive a crash:

    a vote                       this server votes for no other candidate in this term
    a request for votes          the candidate has voted for itself
    an acknowledgement           the follower has these entries
    any AppendEntries response   the follower has heard the leader of this term

The other responses promise nothing and do not wait: a denied vote, the refusal of a past term, and a request
for the next chunk of a snapshot. The leader's entries do not wait either. The leader counts itself only for
synced entries, so it can write them while its followers do (thesis section 10.2.1).
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from types import MappingProxyType

import msgspec

from splitbrain.impl.raft.assembly import SnapshotAssembler
from splitbrain.impl.raft.errors import InvariantViolation
from splitbrain.impl.raft.log import Log
from splitbrain.impl.raft.membership import ERA, ConfigurationHistory
from splitbrain.impl.raft.messages import Configuration, Message, ServerId, Snapshot
from splitbrain.impl.raft.progress import Progress
from splitbrain.impl.raft.reads import ReadQueue
from splitbrain.impl.raft.types import FOLLOWER, LEADER, NEVER_NS, Config, RestoredState


class RaftState:
    """The fields of one Raft server, and the helpers that elections, replication and snapshots share."""

    def __init__(
        self,
        id: ServerId,  # noqa: A002
        config: Config,
        restored: RestoredState,
        random: Random,
        now_ns: int,
    ) -> None:
        """Start as a follower with the state that storage restored.

        Raises InvariantViolation if that state is inconsistent.
        """
        self.id = id
        self.role = FOLLOWER
        self.term = restored.hard_state.term
        self.vote = restored.hard_state.vote
        self.leader: ServerId | None = None
        self.leader_contact_ns = -NEVER_NS
        """When the leader's last message arrived; -NEVER_NS if none has."""
        self._config = config
        self._random = random
        self._now_ns = now_ns

        self._snapshot = restored.snapshot
        base = restored.snapshot or Snapshot(0, 0, Configuration(), b"")
        self._log = Log.from_snapshot(base, restored.entries)
        self.commit_index = base.index
        self.applied_index = base.index
        self._applying_index = base.index
        """The last index that was returned in `Effects.apply`."""
        entries = self._log.slice(base.index + 1, self._log.last_index)
        self._configurations = ConfigurationHistory(base.index, base.configuration, entries)
        if restored.recovery is not None and base.term <= restored.recovery.term:
            self._configurations = restored.recovery.build_configuration_history(base.index, entries)
            if self._snapshot is not None:
                # A follower that installs this snapshot must not get the voters that the recovery removed.
                self._snapshot = msgspec.structs.replace(base, configuration=restored.recovery.configuration)
        self._recovered = frozenset[str]() if restored.recovery is None else restored.recovery.server_ids
        if self.term > 0:
            # Before the restart this server may have answered a leader whose lease still runs, so it acts as
            # if it had just heard one. A server without a term has never answered a leader.
            self.leader_contact_ns = now_ns

        self._batch = 0
        self._synced_batch = 0
        self._hard_state_batch = 0
        """The batch of effects that writes the current term and vote."""
        if restored.recovery is not None and restored.recovery.term > self.term:
            self.term, self.vote = restored.recovery.term, None
            self._mark_hard_state_changed()
        self._send_now: list[Message] = []
        self._send_after_sync: list[Message] = []
        self._reads_confirmed: list[tuple[int, int]] = []
        self._reads_failed: list[int] = []
        self._snapshot_received: Snapshot | None = None
        self._assembly = SnapshotAssembler()

        # As a candidate or pre-candidate.
        self._votes: dict[ServerId, bool] = {}
        self._election_deadline_ns = now_ns + self._randomize_timeout_ns(config.heartbeat_timeout_ns)
        self._pre_vote_retry_ns = NEVER_NS
        self._is_timeout_extended = False
        """Whether the election timeout was extended after a pause, to read queued messages. It is extended
        only once, or an overloaded server would never start an election."""

        # As leader.
        self._progress: dict[ServerId, Progress] = {}
        self._voting_progress: list[Progress] = []
        self._reads = ReadQueue()
        self._round = 0
        self._own_term_index = NEVER_NS
        self._heartbeat_ns = NEVER_NS
        self._commit_broadcast_ns = NEVER_NS
        self._transfer_deadline_ns = NEVER_NS
        self.transfer_target: ServerId | None = None
        """The target of the running leadership transfer, or None."""

        self.configuration = Configuration()
        self._quorum = 1
        self._is_voter = False
        self._switch_to_latest_configuration()
        if self.term < self._log.last_term:
            raise self._make_invariant_violation(
                f"the log ends with an entry of the later term {self._log.last_term}"
            )

    # ---- Views

    @property
    def last_index(self) -> int:
        """The index of the last entry in the log."""
        return self._log.last_index

    @property
    def log(self) -> Log:
        """The log in memory. Callers must not modify it."""
        return self._log

    @property
    def era(self) -> int:
        """The number that identifies the latest manual recovery (`peers.json`), or 0 if there was none."""
        return self.term // ERA

    @property
    def has_committed_in_own_term(self) -> bool:
        """Whether this server is the leader and has committed an entry of its current term. All earlier
        entries are then committed too."""
        return self.commit_index >= self._own_term_index

    @property
    def progress(self) -> Mapping[ServerId, Progress]:
        """The leader's replication state for each other member; empty on other servers."""
        return MappingProxyType(self._progress)

    # ---- Durability

    def _send_when_synced(self, message: Message) -> None:
        """Send `message` after all state changes so far are on disk."""
        self._send_after_sync.append(message)

    def _mark_hard_state_changed(self) -> None:
        self._hard_state_batch = self._batch + 1

    def _is_hard_state_synced(self) -> bool:
        return self._hard_state_batch <= self._synced_batch

    # ---- Quorums

    def _find_value_reached_by_quorum(self, own: int, others: list[int]) -> int:
        """Return the greatest value, such as a match index or a time, that a quorum of voters has reached.

        `own` is this server's value, which counts only if this server is a voter. `others` has one value per
        other voter, and is modified in place.
        """
        if self._is_voter:
            others.append(own)
        others.sort()
        return others[len(others) - self._quorum]

    def _is_follower_responsive(self, progress: Progress) -> bool:
        """Return whether the follower has answered within the heartbeat timeout."""
        return self._now_ns - progress.contact_ns < self._config.heartbeat_timeout_ns

    def _advance_commit_index(self, index: int) -> None:
        if index > self._log.last_index:
            raise self._make_invariant_violation(f"entry {index} is committed but not in the log")
        self.commit_index = max(self.commit_index, index)

    def _switch_to_latest_configuration(self) -> None:
        """Switch to the last configuration in the log, even if it is uncommitted (thesis section 4.1)."""
        was_voter = self._is_voter
        self.configuration = self._configurations.latest
        voters = self.configuration.voters
        self._quorum = len(voters) // 2 + 1
        self._is_voter = self.id in voters
        if self._is_voter and not was_voter:
            self._restart_election_timer(self._config.heartbeat_timeout_ns)
        if self.role is LEADER:
            self._rebuild_follower_progress()

    def _rebuild_follower_progress(self) -> None:
        """Update the leader's `Progress` records to match the current configuration, with one for each
        other member. Replication to a new member starts at the end of the leader's log."""
        known = self._progress
        self._progress = {}
        for server in self.configuration.servers:
            if server.id != self.id:
                progress = known.get(server.id)
                if progress is None:
                    progress = Progress(server.id, server.voter, self._log.last_index + 1, self._now_ns)
                progress.voter = server.voter
                self._progress[server.id] = progress
        self._voting_progress = [progress for progress in self._progress.values() if progress.voter]

    # ---- The election timer

    def _restart_election_timer(self, timeout_ns: int) -> None:
        self._is_timeout_extended = False
        self._election_deadline_ns = self._now_ns + self._randomize_timeout_ns(timeout_ns)

    def _randomize_timeout_ns(self, timeout_ns: int) -> int:
        """Return a random timeout between `timeout_ns` and twice that. The randomness makes split votes
        rare and short (section 5.2)."""
        return timeout_ns + int(self._random.random() * timeout_ns)

    # ---- Errors

    def _make_invariant_violation(self, what: str) -> InvariantViolation:
        """Return an InvariantViolation that describes `what` and this server's state."""
        return InvariantViolation(
            f"{what} [server {self.id}, {self.role.value}, term {self.term}, vote {self.vote}, leader "
            f"{self.leader}, base {self._log.base_index}, applied {self.applied_index}, committed "
            f"{self.commit_index}, synced {self._log.synced_index}, last {self._log.last_index} of term "
            f"{self._log.last_term}, configuration {self.configuration.voters}]"
        )
