"""Checks of the Raft invariants that span all servers of one cluster, made while the cores run.

Verifies
--------
- Election Safety: at most one server leads a term, and not again after a restart (Raft section 5.2).
- Leader Append-Only: a leader neither replaces nor drops an entry of its log (5.3).
- Log Matching: two entries with the same index and term are equal, and so are all entries before them (5.3).
- Leader Completeness: a leader has every entry that was committed in an earlier term (5.4).
- State Machine Safety: all servers commit the same entry at an index, and apply exactly the committed
  entries, without gaps (5.4.3).
- Equal States: two servers that have applied the same entries are in the same state.
- Acknowledged Entries Stay: a server has all entries up to the leader's match index for it (figure 2).
- Latest Configuration: a server uses the latest configuration in its log, committed or not (thesis 4.1).
- Monotonic Commit: a server's commit index never decreases while it runs.
- Stable Vote: a server's term never decreases while it runs, and its vote in a term never changes.
- One Vote: a server sends votes for at most one candidate per term, even across crashes (5.2; figure 2 keeps
  the vote on stable storage).
- Answered Terms Stay: a server that has answered a leader never restarts in an earlier term. The term on its
  disk is how it knows that a lease may depend on it (figure 2; thesis 6.4.1).
- Linearizable Read: a read's index is at least the commit index at the time of its request.
- Leader Lease: while a lease is valid, there is no leader of a later term. A leader that abandoned a transfer
  in its term is exempt, because its TimeoutNow may still arrive.
- Lease Reads: a leader with a valid lease has applied all entries committed in earlier terms. Those were
  acknowledged to clients, and lease reads use the applied state (thesis 6.4).

Does not verify
---------------
- Liveness: an idle cluster satisfies every invariant. The simulation checks liveness separately.
- Messages and disks, except through their effect on the servers' state.
- Transient states between two observations of a server.

Use
---
    invariants = RaftInvariants()
    core = invariants.instrument_core_class(Raft)(id, config, restored, random, now_ns)

`instrument_core_class` returns a subclass of the core (or of a mutant) that reports its start, and its state
at every `take_effects`, which a shell calls after every input. To report manually instead:

    invariants.record_start(core)                       a server started or restarted
    invariants.check_core_state(core)                   its core handled an input
    invariants.check_applied_entry(id, entry)           its state machine applied an entry
    invariants.record_snapshot_load(id, index)          its state machine loaded a snapshot
    invariants.check_vote(id, term, candidate)          it sent its vote
    invariants.record_response_to_leader(id, term)      it responded to a leader
    invariants.record_stop(id)                          it crashed

In both cases, also report these if they are available:

    invariants.check_state_digest(id, index, digest)    the digest of the state after that entry
    asked = invariants.committed_index                  when a read is requested; and when it is confirmed:
    invariants.check_read_not_stale(id, asked, index)

Each call may raise PropertyViolated, which names the invariant, the servers and the index. The core's caller
might catch that exception with its other errors, so the first one is also stored in `violation`. Given a
`clock` that returns each server's local time, leases are checked after every election and at every
observation of a stale leader. Watch a cluster from its start: a snapshot is trusted only while no entry is
known to be committed.

Cost
----
Every observation costs a few comparisons, and O(1) for each new entry in the server's log. Log prefixes are
never compared. Each entry is recorded by index and term, with the term of the previous entry, which was
checked earlier. By induction, one comparison therefore covers the whole prefix. A log is only reread after a
truncation. Memory grows with the number of entries seen.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.membership import decode_configuration
from splitbrain.impl.raft.messages import (
    AppendReply,
    Configuration,
    Entry,
    EntryKind,
    Message,
    RequestVote,
    ServerId,
    VoteReply,
)
from splitbrain.impl.raft.progress import Progress
from splitbrain.impl.raft.types import LEADER, Effects
from splitbrain.impl.simulation.places import Violation, describe_entry

Core = TypeVar("Core", bound=Raft)


class PropertyViolated(Violation):
    """A violation of the Raft invariant `name`.

    `servers`, `term` and `index` say where it was found. `expected` is the value known earlier, and `found`
    is the value that contradicts it. If two servers disagree, `expected` is the first server's value.
    """

    def __init__(
        self,
        name: str,
        text: str,
        *,
        servers: tuple[ServerId, ...] = (),
        term: int | None = None,
        index: int | None = None,
        expected: object = None,
        found: object = None,
    ) -> None:
        super().__init__(name, text)
        self.servers = servers
        self.term = term
        self.index = index
        self.expected = expected
        self.found = found


@dataclass(slots=True, eq=False)
class _ObservedServerState:
    """A server's state at its last observation."""

    core: Raft
    life: int
    term: int
    vote: ServerId | None
    commit_index: int
    last_index: int
    rewrites: int
    leads_term: int = 0
    """The term that the server leads, or 0."""
    matches: dict[ServerId, int] = field(default_factory=dict)
    """On a leader, the match index of each other server."""
    configuration: Configuration | None = None
    """The last verified configuration; None if it must be checked again."""
    configuration_entry: Entry | None = None
    """The last configuration entry in the log; None if it is compacted."""
    applied_index: int = 0
    is_transferring: bool = False


@dataclass(frozen=True, slots=True)
class _ObservedEntry:
    """A log entry that the checker has seen. It is stored with the previous entry's term, and with the id of
    the first server on which it was seen."""

    entry: Entry
    previous_term: int | None
    server: ServerId


@dataclass(frozen=True, slots=True)
class _CommittedEntry:
    """The term of a committed log entry, and the first server that committed it."""

    term: int
    server: ServerId
    """The first server that committed the entry."""


class RaftInvariants:
    """A checker of the Raft invariants for the servers of one cluster."""

    def __init__(self, clock: Callable[[ServerId], int] | None = None) -> None:
        self.violation: PropertyViolated | None = None
        self.committed_index = 0
        """The last entry that any server has committed."""
        self.leaders: dict[int, ServerId] = {}
        """The leader of each term."""
        self._clock = clock
        self._servers: dict[ServerId, _ObservedServerState] = {}
        self._lives: dict[ServerId, int] = {}
        self._leading_lives: dict[int, int] = {}
        self._latest_term = 0
        self._given_up_transfers: set[int] = set()
        """The terms whose leader abandoned a leadership transfer."""
        self._votes: dict[tuple[ServerId, int], ServerId] = {}
        """The candidate for which each (server, term) has sent a vote."""
        self._answered: dict[ServerId, int] = {}
        """For each server, the latest term whose leader it has responded to."""
        self._entries: dict[tuple[int, int], _ObservedEntry] = {}
        self._committed: dict[int, _CommittedEntry] = {}
        self._committed_in: list[tuple[int, int]] = []
        """(term of the server that committed, last index), in the order of indexes."""
        self._committed_configurations: list[Entry] = []
        self._states: dict[int, tuple[object, ServerId]] = {}

    def instrument_core_class(self, core: type[Core]) -> type[Core]:
        """Return a subclass of `core` that reports to this checker."""
        return cast(
            type[Core], type(core.__name__, (InvariantCheckingRaftMixin, core), {"_invariants": self})
        )

    def describe_entry_of(self, violation: Violation) -> str:
        """Return the committed entry that a violation is about, or "" if there is none."""
        index = getattr(violation, "index", None) or 0
        committed = self._committed.get(index)
        known = committed and self._entries.get((index, committed.term))
        return describe_entry(known.entry) if known else ""

    # ---- Reports

    def record_start(self, core: Raft) -> None:
        """Record that a server has started, and check the state that it restored."""
        life = self._lives[core.id] = self._lives.get(core.id, 0) + 1
        base_index = core.log.base_index
        if not self.committed_index and core.commit_index:
            self.committed_index = core.commit_index
            self._committed[core.commit_index] = _CommittedEntry(core.term_at(core.commit_index), core.id)
        server = _ObservedServerState(
            core,
            life,
            term=core.term,
            vote=core.vote,
            commit_index=0,
            last_index=base_index,
            rewrites=core.log.rewrites,
            applied_index=core.applied_index,
        )
        self._servers[core.id] = server
        self.check_core_state(core)
        self._check_acknowledged_entries(core)
        answered = self._answered.get(core.id, 0)
        if core.term < answered:
            raise self._record_violation(
                "Answered Terms Stay",
                f"{core.id} starts in term {core.term}, but has answered the leader of term {answered}",
                servers=(core.id,),
                term=answered,
                expected=answered,
                found=core.term,
            )

    def record_stop(self, server: ServerId) -> None:
        """Record that a server has stopped. Its volatile state, including any leadership, is forgotten."""
        self._servers.pop(server, None)

    def check_core_state(self, core: Raft) -> None:
        """Check a server's state after its core has handled an input."""
        server = self._servers[core.id]
        log = core.log
        if log.last_index != server.last_index or log.rewrites != server.rewrites:
            self._check_and_record_log_changes(server, core)
        if core.configuration is not server.configuration:
            self._check_latest_configuration(server, core)
        if core.vote != server.vote or core.term != server.term:
            self._check_and_record_term_and_vote(server, core)
        if core.commit_index != server.commit_index:
            self._check_and_record_commit_index(server, core)
        if core.role is LEADER:
            self._check_leader_invariants(server, core)
        else:
            server.leads_term = 0

    def check_applied_entry(self, server: ServerId, entry: Entry) -> None:
        """Check that `entry`, which the server applies, is the next committed entry."""
        watched = self._servers[server]
        if entry.index != watched.applied_index + 1:
            raise self._record_violation(
                "State Machine Safety",
                f"{server} applies entry {entry.index} after {watched.applied_index}",
                servers=(server,),
                index=entry.index,
                expected=watched.applied_index + 1,
                found=entry.index,
            )
        watched.applied_index = entry.index
        committed = self._committed.get(entry.index)
        known = self._entries.get((entry.index, entry.term))
        if committed is None or committed.term != entry.term or known is None or known.entry != entry:
            raise self._record_violation(
                "State Machine Safety",
                f"{server} applies {entry}, where {known.entry if known else committed} is committed",
                servers=(server, *([committed.server] if committed else [])),
                term=entry.term,
                index=entry.index,
                expected=known.entry if known else committed,
                found=entry,
            )

    def record_snapshot_load(self, server: ServerId, index: int) -> None:
        """Record that a server's state machine has loaded a snapshot at `index`."""
        self._servers[server].applied_index = index

    def check_vote(self, server: ServerId, term: int, candidate: ServerId) -> None:
        """Record that a server has sent a vote, and check that it has sent no other in `term`."""
        known = self._votes.setdefault((server, term), candidate)
        if known != candidate:
            raise self._record_violation(
                "One Vote",
                f"{server} votes for {candidate} in term {term}, but has already voted for {known}",
                servers=(server, known, candidate),
                term=term,
                expected=known,
                found=candidate,
            )

    def record_response_to_leader(self, server: ServerId, term: int) -> None:
        """Record that `server` has responded to the leader of `term`. The leader may rely on that response to
        renew its lease."""
        self._answered[server] = max(term, self._answered.get(server, 0))

    def check_state_digest(self, server: ServerId, index: int, digest: object) -> None:
        """Check that a server's state `digest` after the entry at `index` equals that of the other
        servers."""
        known, first = self._states.setdefault(index, (digest, server))
        if known != digest:
            raise self._record_violation(
                "Equal States",
                f"after entry {index} the state of {server} differs from the one that {first} had",
                servers=(first, server),
                index=index,
                expected=known,
                found=digest,
            )

    def check_read_not_stale(self, server: ServerId, asked: int, index: int) -> None:
        """Check that a linearizable read is not stale: its read index `index` must be at least `asked`,
        the cluster's commit index when the read was requested."""
        if index < asked:
            raise self._record_violation(
                "Linearizable Read",
                f"{server} reads at {index}, but {asked} was committed before it was asked",
                servers=(server,),
                index=index,
                expected=asked,
                found=index,
            )

    # ---- Logs

    def _check_and_record_log_changes(self, server: _ObservedServerState, core: Raft) -> None:
        log = core.log
        first = max(server.last_index, log.base_index) + 1
        if log.rewrites != server.rewrites:
            if server.leads_term and core.role is LEADER and server.leads_term == core.term:
                raise self._record_violation(
                    "Leader Append-Only",
                    f"{core.id} rewrites its log while it leads term {core.term}",
                    servers=(core.id,),
                    term=core.term,
                    expected=server.rewrites,
                    found=log.rewrites,
                )
            first = log.base_index + 1
            server.rewrites = log.rewrites
            server.configuration_entry = server.configuration = None
            self._check_acknowledged_entries(core)
        server.last_index = log.last_index
        previous_term = log.term_at(first - 1)
        for entry in log.slice(first, log.last_index):
            known = self._entries.get((entry.index, entry.term))
            if known is None:
                self._entries[entry.index, entry.term] = _ObservedEntry(entry, previous_term, core.id)
            elif known.previous_term != previous_term or known.entry != entry:
                raise self._record_violation(
                    "Log Matching",
                    f"{core.id} has {entry} after term {previous_term}; {known.server} had {known.entry} "
                    f"after term {known.previous_term}",
                    servers=(known.server, core.id),
                    term=entry.term,
                    index=entry.index,
                    expected=(known.previous_term, known.entry),
                    found=(previous_term, entry),
                )
            previous_term = entry.term
            if entry.kind == EntryKind.CONFIGURATION:
                server.configuration_entry = entry
                server.configuration = None

    def _check_acknowledged_entries(self, core: Raft) -> None:
        """Check that the server `core` still has the log entries that it acknowledged to current leaders.

        Call this after its log was truncated, or after it crashed.
        """
        for other in self._servers.values():
            if other.leads_term:
                progress = other.core.progress.get(core.id)
                if progress is not None:
                    self._check_match_index(other.core, progress, core)

    def _check_match_index(self, leader: Raft, progress: Progress, core: Raft) -> None:
        """Check that the follower `core` really has the entry at `progress.match_index`, which `leader`
        believes it has.

        The check is skipped if `leader` is in an earlier term than the follower, because a later leader may
        have replaced that entry.
        """
        index = progress.match_index
        if leader.term < core.term or index <= core.log.base_index:
            return
        expected, found = leader.log.term_at(index), core.log.term_at(index)
        if found is None or (expected is not None and found != expected):
            raise self._record_violation(
                "Acknowledged Entries Stay",
                f"{core.id} has {f'an entry of term {found}' if found else 'nothing'} at {index}, up to "
                f"where {leader.id}, who leads term {leader.term}, counts it",
                servers=(leader.id, core.id),
                term=leader.term,
                index=index,
                expected=expected,
                found=found,
            )

    def _check_latest_configuration(self, server: _ObservedServerState, core: Raft) -> None:
        server.configuration = core.configuration
        entry = server.configuration_entry
        if entry is None:
            base_index = core.log.base_index
            before = [entry for entry in self._committed_configurations if entry.index <= base_index]
            entry = before[-1] if before else None
        if entry is not None and core.configuration != decode_configuration(entry.data):
            raise self._record_violation(
                "Latest Configuration",
                f"{core.id} uses {core.configuration}, but the latest in its log is that of entry "
                f"{entry.index}: {decode_configuration(entry.data)}",
                servers=(core.id,),
                term=core.term,
                index=entry.index,
                expected=decode_configuration(entry.data),
                found=core.configuration,
            )

    # ---- Commit

    def _check_and_record_commit_index(self, server: _ObservedServerState, core: Raft) -> None:
        index = core.commit_index
        if index < server.commit_index:
            raise self._record_violation(
                "Monotonic Commit",
                f"{core.id} had committed up to {server.commit_index}, and now up to {index}",
                servers=(core.id,),
                term=core.term,
                index=index,
                expected=server.commit_index,
                found=index,
            )
        server.commit_index = index
        if index > self.committed_index:
            self._record_newly_committed_entries(core)
        committed = self._committed.get(index)
        term = core.log.term_at(index)
        if committed is not None and term is not None and term != committed.term:
            raise self._record_violation(
                "State Machine Safety",
                f"{core.id} commits an entry of term {term} at {index}, where {committed.server} has "
                f"committed one of term {committed.term}",
                servers=(committed.server, core.id),
                term=core.term,
                index=index,
                expected=committed.term,
                found=term,
            )

    def _record_newly_committed_entries(self, core: Raft) -> None:
        """Record the entries that this server is the first to commit."""
        first, last = self.committed_index + 1, core.commit_index
        if first <= core.log.base_index:
            raise self._record_violation(
                "State Machine Safety",
                f"{core.id} has a snapshot at {core.log.base_index}, but no server had committed more than "
                f"{self.committed_index}",
                servers=(core.id,),
                term=core.term,
                index=core.log.base_index,
                expected=self.committed_index,
                found=core.log.base_index,
            )
        for entry in core.log.slice(first, last):
            self._committed[entry.index] = _CommittedEntry(entry.term, core.id)
            if entry.kind == EntryKind.CONFIGURATION:
                self._committed_configurations.append(entry)
        self.committed_index = last
        if self._committed_in and self._committed_in[-1][0] == core.term:
            self._committed_in.pop()
        self._committed_in.append((core.term, last))
        if core.term < self._latest_term:
            # The acknowledgement was delayed, but its quorum existed before the later leader was elected.
            for other in self._servers.values():
                if other.leads_term > core.term:
                    self._check_leader_completeness(other.core, last)

    # ---- Terms and leaders

    def _check_and_record_term_and_vote(self, server: _ObservedServerState, core: Raft) -> None:
        before, now = (server.term, server.vote), (core.term, core.vote)
        if core.term < server.term or (core.term == server.term and server.vote is not None):
            raise self._record_violation(
                "Stable Vote",
                f"{core.id} went from (term, vote) {before} to {now}",
                servers=(core.id,),
                term=core.term,
                expected=before,
                found=now,
            )
        server.term, server.vote = now

    def _check_leader_invariants(self, server: _ObservedServerState, core: Raft) -> None:
        if server.is_transferring and core.transfer_target is None and server.leads_term == core.term:
            self._given_up_transfers.add(core.term)
        if server.leads_term != core.term:
            server.leads_term = core.term
            server.matches = {}
            server.is_transferring = False
            self._check_election(server, core)
        elif core.term < self._latest_term:
            self._check_old_leader_lease_expired(core)
        server.is_transferring = core.transfer_target is not None
        self._check_lease_holder_caught_up(core)
        for progress in core.progress.values():
            if progress.match_index != server.matches.get(progress.id, 0):
                server.matches[progress.id] = progress.match_index
                other = self._servers.get(progress.id)
                if other is not None:
                    self._check_match_index(core, progress, other.core)

    def _check_election(self, server: _ObservedServerState, core: Raft) -> None:
        term = core.term
        known = self.leaders.setdefault(term, core.id)
        life = self._leading_lives.setdefault(term, server.life)
        if known != core.id or life != server.life:
            raise self._record_violation(
                "Election Safety",
                f"{known} and {core.id} both lead term {term}"
                if known != core.id
                else f"{core.id} leads term {term} again after a restart",
                servers=(known, core.id),
                term=term,
                expected=known,
                found=core.id,
            )
        inherited = self._find_commit_index_before_term(term)
        if inherited:
            self._check_leader_completeness(core, inherited)
        if term > self._latest_term:
            self._latest_term = term
            for other in self._servers.values():
                if other.leads_term and other.leads_term < term:
                    self._check_old_leader_lease_expired(other.core)

    def _find_commit_index_before_term(self, term: int) -> int:
        """Return the last index committed by a leader of a term before `term`, or 0."""
        return next((last for committed_in, last in reversed(self._committed_in) if committed_in < term), 0)

    def _check_leader_completeness(self, core: Raft, index: int) -> None:
        """Check that the leader `core` has the entry committed at `index`. By Log Matching, it then has all
        earlier entries too.

        Pass only an index that was committed before the leader's term. A paused leader may rightly lack
        entries that a later leader committed.
        """
        committed = self._committed[index]
        if index <= core.log.base_index:
            return
        term = core.log.term_at(index)
        if term != committed.term:
            raise self._record_violation(
                "Leader Completeness",
                f"{core.id} leads term {core.term} without entry {index} of term {committed.term}, which "
                f"{committed.server} has committed. {core.id} has "
                f"{f'an entry of term {term}' if term else 'no entry'} there",
                servers=(committed.server, core.id),
                term=core.term,
                index=index,
                expected=committed.term,
                found=term,
            )

    def _check_old_leader_lease_expired(self, core: Raft) -> None:
        """Check that the deposed leader `core` no longer has a valid lease.

        Call this when `core` still considers itself leader, although another leader has been elected in a
        later term.
        """
        if self._clock is None or core.term in self._given_up_transfers:
            return
        if core.is_lease_valid(self._clock(core.id)):
            later = self.leaders[self._latest_term]
            raise self._record_violation(
                "Leader Lease",
                f"{core.id} leads term {core.term} with a valid lease, while {later} leads term "
                f"{self._latest_term}",
                servers=(core.id, later),
                term=core.term,
                expected=core.term,
                found=self._latest_term,
            )

    def _check_lease_holder_caught_up(self, core: Raft) -> None:
        """Check that a leader with a valid lease has applied all entries committed before its term (the
        invariant "Lease Reads").

        The lease is tested as of the last time that the leader handled a message, tick or other call. That is
        enough, because time alone cannot make a lease valid.
        """
        inherited = self._find_commit_index_before_term(core.term)
        if core.applied_index < inherited and core.is_lease_valid(core._now_ns):
            raise self._record_violation(
                "Lease Reads",
                f"{core.id} leads term {core.term} with a valid lease, but has applied entries up to "
                f"{core.applied_index}, where {inherited} was committed before its term",
                servers=(core.id,),
                term=core.term,
                index=inherited,
                expected=inherited,
                found=core.applied_index,
            )

    def _record_violation(self, name: str, text: str, **where: Any) -> PropertyViolated:
        violation = PropertyViolated(name, text, **where)
        self.violation = self.violation or violation
        return violation


class InvariantCheckingRaftMixin(Raft):
    """A mixin that makes a `Raft` instance report its state and its sent messages to the checker
    `RaftInvariants`."""

    _invariants: RaftInvariants

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._to_send: deque[tuple[int, Message]] = deque()
        """The (batch, message) pairs that wait for their batch to be synced."""
        self._invariants.record_start(self)

    def take_effects(self) -> Effects:
        effects = super().take_effects()
        invariants = self._invariants
        invariants.check_core_state(self)
        for message in effects.send_now:
            self._report_sent_message(message)
        for message in effects.send_after_sync:
            self._to_send.append((effects.batch, message))
        if effects.snapshot is not None:
            invariants.record_snapshot_load(self.id, effects.snapshot.index)
        for entry in effects.apply:
            invariants.check_applied_entry(self.id, entry)
        return effects

    def on_synced(self, batch: int, now_ns: int) -> None:
        super().on_synced(batch, now_ns)
        while self._to_send and self._to_send[0][0] <= batch:
            self._report_sent_message(self._to_send.popleft()[1])

    def _report_sent_message(self, message: Message) -> None:
        """Report a sent vote, vote request or AppendEntries response to the invariant checker.

        The checker then requires the server to remember the message's vote or term, even after a restart.
        """
        if isinstance(message, AppendReply):
            if message.sent_ns is not None:
                self._invariants.record_response_to_leader(self.id, message.term)
        elif isinstance(message, RequestVote):
            self._invariants.check_vote(self.id, message.term, message.source)
        elif isinstance(message, VoteReply) and message.granted:
            self._invariants.check_vote(self.id, message.term, message.target)
