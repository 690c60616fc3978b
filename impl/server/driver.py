"""Runs the Raft core: feeds it messages and time, and carries out its effects in a safe order.

Rules
-----
1. Only this module changes the core. Every input schedules `_run_scheduled_step`, at most once
   per turn of the event loop, so inputs that arrive together are handled as a batch.
2. Effects that depend on the disk wait for the writer. The writer is one task that appends, in order,
   everything queued while it was busy, and then syncs once (group commit).
3. A proposal completes when it is applied here, or with an unknown outcome when leadership is lost. Entries
   are applied in order, and usually at once. A background task applies an `IncrementalCommand`, a large batch
   (after a restart), and the entries behind a snapshot from the leader, so that heartbeats continue
   meanwhile.
4. Any disk failure, violated invariant or unexpected error stops the driver: `failed` gets the exception, and
   nothing more is acknowledged.

Proposals are queued while the writer is busy and then proposed together, because one AppendEntries for all of
them costs as much as for one. The wait is bounded: a quorum of followers may persist them sooner than a slow
disk here.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.impl.ports import Clock, Timer
from splitbrain.impl.raft import (
    NEVER_NS,
    Configuration,
    ConfigurationChange,
    Effects,
    Entry,
    EntryKind,
    EraMismatch,
    InvariantViolation,
    Message,
    MisdirectedMessage,
    NotLeader,
    ProposalRefused,
    Raft,
    Role,
    Snapshot,
)
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.sizes import USUAL_SIZES
from splitbrain.impl.state import StateMachine
from splitbrain.impl.storage import Storage, StorageError
from splitbrain.impl.telemetry.samples import MetricAggregate

TRANSFER_POLL_NS = 50_000_000

SNAPSHOT_BYTES = 4 * 1024 * 1024
"""A snapshot is due, whatever the number of entries, once the bytes applied since the last snapshot exceed
both this and that snapshot's size. Otherwise a restart would have to replay them all."""

LARGE_STATE_ROWS = 200_000
SNAPSHOT_TURN_NS = 3_000_000_000

APPLIED_AT_ONCE = 256
"""How many entries are applied before yielding to the event loop. They take a few milliseconds."""
APPLIED_BYTES_AT_ONCE = 64 * 1024
"""How many bytes are applied before yielding. One transaction may take as long as a hundred small entries."""

PROPOSAL_DELAY_NS_MAX = 50_000_000
"""The longest that proposals wait for a write in progress."""

log = logging.getLogger("agent.raft")


def compute_snapshot_delay_ns(server: str, configuration: Configuration, wall_ns: int) -> int:
    """Return the time until this server's turn to snapshot a large state.

    Servers take turns, because a snapshot of a million rows stalls a server for about as long as the leader's
    lease lasts. The leader would step down if its followers stalled together. The turns follow the wall
    clock. If the clocks disagree, turns may overlap, but nothing else goes wrong.
    """
    servers = sorted({server, *configuration.voters})
    return (servers.index(server) * SNAPSHOT_TURN_NS - wall_ns) % (len(servers) * SNAPSHOT_TURN_NS)


class LeadershipLost(Exception):
    """Leadership ended while a proposal was pending. The proposal may or may not be committed."""

    def __init__(self) -> None:
        super().__init__("leadership lost before the entry was committed")


@dataclass(slots=True)
class _Proposal:
    command: bytes
    future: asyncio.Future[Any]


@dataclass(slots=True)
class _WriteJob:
    """A job for the task that writes to disk: either Raft effects to persist, or a barrier.

    A barrier has the future `passed`, which completes once all earlier writes are durable.
    """

    effects: Effects
    passed: asyncio.Future[None] | None = None


@dataclass(slots=True)
class _Counters:
    """The driver's counters, for the metrics."""

    proposals: int = 0
    elections: int = 0
    elections_won: int = 0
    leader_changes: int = 0
    syncs: int = 0
    messages_sent: int = 0
    messages_received: int = 0
    snapshots: int = 0
    commit_ms: MetricAggregate = field(default_factory=MetricAggregate)
    """The time from proposing an entry to applying it on this server."""


@dataclass(slots=True)
class DriverCallbacks:
    """Callbacks for the driver's events. They run on the event loop, after the core's effects are handled."""

    leadership: list[Callable[[], None]] = field(default_factory=list)
    """Called when the role, the term or the known leader changes, or a snapshot is restored."""
    configuration: list[Callable[[], None]] = field(default_factory=list)
    """Called when the Raft configuration changes."""
    renewal: list[Callable[[str], None]] = field(default_factory=list)
    """Called with the id of a session that was renewed."""


class Driver:
    """The I/O layer that connects one server's Raft core to its storage, state machine, clock and network."""

    def __init__(
        self,
        core: Raft,
        storage: Storage,
        machine: StateMachine,
        clock: Clock,
        send: Callable[[Message], None],
    ) -> None:
        self.core = core
        self.machine = machine
        self.sizes = USUAL_SIZES
        self.counts = _Counters()
        self.observers = DriverCallbacks()
        self.session_renewals: dict[str, int] = {}
        """When each session with a TTL was last renewed, by id. Only the leader tracks this; it is not
        replicated."""
        self.pending_coordinates: dict[str, NodeCoordinate] = {}
        """The coordinate updates that the leader has received but not yet replicated, by node name."""
        # Cached, because the lookup costs a system call before Python 3.12.
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        """Fails with the exception that stopped the driver. It never gets a result."""
        self._storage = storage
        self._clock = clock
        self._send = send
        self._timer: Timer | None = None
        self._timer_ns = NEVER_NS
        self._is_scheduled = False
        self._waiting_proposals: deque[_Proposal] = deque()
        self._proposed: dict[int, tuple[int, int, asyncio.Future[Any]]] = {}
        """The pending proposals by log index: the term, the time of the proposal, and the caller's future."""
        self._reads: dict[int, asyncio.Future[int]] = {}
        self._read_number = 0
        self._unapplied_reads: list[tuple[int, int]] = []
        self._writes: deque[_WriteJob] = deque()
        self._writer_woken = asyncio.Event()
        self._writing = False
        self._writing_since_ns = 0
        self._backlog: deque[Entry] = deque()
        """Committed entries that the `_catching_up` task has yet to apply."""
        self._catching_up: asyncio.Task[None] | None = None
        self._applied_bytes = 0
        """The size of the commands applied since the last snapshot."""
        self._snapshot_bytes = 0
        self._election_state = (core.role, core.term, core.leader, core.vote)
        self._led_until_ns = -NEVER_NS
        self._known_configuration = core.configuration
        self._known_generation = 0
        self._refused: set[str] = set()
        """The servers of another era (see `EraMismatch`) that have been logged already."""
        self._writer = self._loop.create_task(self._run_writer())
        self._schedule_core_step()

    # --- Inputs

    def receive(self, message: Message) -> None:
        """Pass a Raft message from another server to the core."""
        if self.failed.done():
            return
        self.counts.messages_received += 1
        try:
            self.core.receive(message, self._clock.monotonic_ns())
        except EraMismatch as error:
            if message.source not in self._refused:
                self._refused.add(message.source)
                log.error(
                    "not one cluster: %s. After a recovery only the servers with the same peers.json belong "
                    "together. Any other server can join with an empty data directory",
                    error,
                )
        except MisdirectedMessage as error:
            log.debug("%s", error)
        except Exception as error:  # see `stop_with_error`
            self.stop_with_error(error)
        self._schedule_core_step()

    async def propose(self, command: bytes) -> Any:
        """Replicate a command, apply it to the state machine, and return its result.

        Raises ProposalRefused, such as NotLeader, if the command will never be applied. Raises LeadershipLost
        if the outcome is unknown.
        """
        if self.core.role is not Role.LEADER:
            raise NotLeader(self.core.leader)
        future: asyncio.Future[Any] = self._loop.create_future()
        self._waiting_proposals.append(_Proposal(command, future))
        self._schedule_core_step()
        return await future

    async def wait_for_read_barrier(self) -> None:
        """Wait until this server's state includes every write acknowledged before the call (Raft's read
        index).

        Raises NotLeader.
        """
        future: asyncio.Future[int] = self._loop.create_future()
        self._read_number += 1
        number = self._read_number
        self.core.read_index(number, self._clock.monotonic_ns())
        self._reads[number] = future
        self._schedule_core_step()
        try:
            await future
        finally:
            self._reads.pop(number, None)

    def get_time_since_leader_contact_ns(self) -> int | None:
        """Return the time since this server last heard from a leader.

        Return 0 if this server is the leader, and None if it has never known a leader. For a former leader,
        the end of its own leadership counts as a contact (hashicorp/raft: raft.go, runLeader).
        """
        if self.core.role is Role.LEADER:
            return 0
        if not self.counts.leader_changes:
            return None
        return self._clock.monotonic_ns() - max(self.core.leader_contact_ns, self._led_until_ns)

    def has_lease(self) -> bool:
        """Return whether this server has a valid leader lease.

        If so, it can serve reads in the "default" consistency mode without contacting the other servers.
        """
        return self.core.is_lease_valid(self._clock.monotonic_ns())

    def propose_configuration_change(self, change: ConfigurationChange) -> int:
        """Propose a configuration change, and return its log index. Raises ProposalRefused."""
        index = self.core.propose_configuration(change, self._clock.monotonic_ns())
        self._schedule_core_step()
        return index

    async def commit_configuration(self, change: ConfigurationChange) -> None:
        """Propose a configuration change, and wait until it is committed. Raises the same errors as
        `propose`."""
        future: asyncio.Future[Any] = self._loop.create_future()
        index = self.propose_configuration_change(change)
        self._proposed[index] = (self.core.term, self._clock.monotonic_ns(), future)
        await future

    def replicate_recovery_configuration(self) -> None:
        """Replicate the configuration that an operator forced with `peers.json`. Raises ProposalRefused."""
        self.core.propose_current_configuration(self._clock.monotonic_ns())
        self._schedule_core_step()

    def transfer_leadership(self, target: str | None = None) -> None:
        """Start a leadership transfer to `target`, or to the most up-to-date voter. Raises
        ProposalRefused."""
        self.core.transfer_leadership(target, self._clock.monotonic_ns())
        self._schedule_core_step()

    async def wait_for_leadership_transfer(self) -> None:
        """Wait until this server has stepped down or has abandoned the leadership transfer."""
        while self.core.role is Role.LEADER and self.core.transfer_target is not None:
            await self._clock.sleep(TRANSFER_POLL_NS)

    def bootstrap(self, configuration: Configuration) -> None:
        """Start a new Raft cluster with `configuration`.

        Raises ConfigurationChangeRefused if this server already belongs to a cluster.
        """
        self.core.bootstrap(configuration)
        self._schedule_core_step()

    # --- The core's effects

    def _schedule_core_step(self) -> None:
        if not self._is_scheduled and not self.failed.done():
            self._is_scheduled = True
            self._loop.call_soon(self._run_scheduled_step)

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_ns = NEVER_NS
        self._run_scheduled_step()

    def _run_scheduled_step(self) -> None:
        self._is_scheduled = False
        if self.failed.done():
            return
        try:
            self._step_core()
            self._notify_observers()
        except Exception as error:  # see `stop_with_error`
            self.stop_with_error(error)
            return
        self._set_timer()

    def _step_core(self) -> None:
        now_ns = self._clock.monotonic_ns()
        if now_ns >= self.core.deadline_ns:
            self.core.tick(now_ns)
        if self._waiting_proposals and (
            not self._writing or now_ns - self._writing_since_ns >= PROPOSAL_DELAY_NS_MAX
        ):
            self._submit_waiting_proposals(now_ns)
        effects = self.core.take_effects()
        if effects:
            self._execute_effects(effects)

    def _execute_effects(self, effects: Effects) -> None:
        for message in effects.send_now:
            self._send(message)
        self.counts.messages_sent += len(effects.send_now)
        if effects.must_sync or effects.send_after_sync:
            self._enqueue_write(_WriteJob(effects))
        self._apply_to_state_machine(effects)
        for number in effects.reads_failed:
            self._fail_read_barrier(number)
        for number, index in effects.reads:
            heapq.heappush(self._unapplied_reads, (index, number))
        self._complete_read_barriers()

    def _complete_read_barriers(self) -> None:
        """Wake the callers of `wait_for_read_barrier` whose read index the state machine has now applied."""
        while self._unapplied_reads and self._unapplied_reads[0][0] <= self.machine.last_applied:
            index, number = heapq.heappop(self._unapplied_reads)
            future = self._reads.get(number)
            if future is not None and not future.done():
                future.set_result(index)

    def _submit_waiting_proposals(self, now_ns: int) -> None:
        while self._waiting_proposals:
            proposal = self._waiting_proposals.popleft()
            if proposal.future.done():
                continue  # the caller cancelled it before it was proposed
            try:
                index = self.core.propose(proposal.command, now_ns)
            except ProposalRefused as error:
                proposal.future.set_exception(error)
                continue
            self.counts.proposals += 1
            self._proposed[index] = (self.core.term, now_ns, proposal.future)

    def _apply_to_state_machine(self, effects: Effects) -> None:
        if effects.snapshot is not None:
            log.info("restoring a snapshot at index %d", effects.snapshot.index)
            if self._catching_up is not None:
                self._catching_up.cancel()
                self._backlog.clear()  # the snapshot covers these entries
            self._catching_up = self._loop.create_task(self._restore_snapshot(effects.snapshot))
        if self._catching_up is not None:
            self._backlog.extend(effects.apply)
        elif effects.apply:
            self._apply_or_defer_entries(effects.apply)

    def _apply_or_defer_entries(self, entries: Sequence[Entry]) -> None:
        """Apply committed `entries` to the state machine in order, without blocking the event loop for long.

        A small batch is applied at once, until a size limit or a slow (incremental) command is reached. A
        background task applies the remaining entries, or all entries of a large batch.
        """
        at_once = size = 0
        if len(entries) <= (self.sizes.applied_at_once or APPLIED_AT_ONCE):
            for entry in entries:
                if (
                    self._has_applied_enough(at_once, size)
                    or self._prepare_incremental_command(entry) is not None
                ):
                    break
                self._apply_entry(entry)
                at_once += 1
                size += len(entry.data)
        if at_once:
            self.core.on_applied(entries[at_once - 1].index)
        if at_once < len(entries):
            self._backlog.extend(entries[at_once:])
            self._catching_up = self._loop.create_task(self._apply_deferred_entries())

    def _has_applied_enough(self, entries: int, size: int) -> bool:
        """Return whether to yield to the event loop after applying so many entries of this total size."""
        entries_max = self.sizes.applied_at_once or APPLIED_AT_ONCE
        return entries >= entries_max or size >= (self.sizes.applied_bytes_at_once or APPLIED_BYTES_AT_ONCE)

    def _prepare_incremental_command(self, entry: Entry) -> Iterator[None] | None:
        return (
            self.machine.prepare_incremental_command(entry.index, entry.data)
            if entry.kind == EntryKind.COMMAND
            else None
        )

    async def _restore_snapshot(self, snapshot: Snapshot) -> None:
        """Restore the leader's snapshot, then apply the entries after it. Yields to the event loop
        regularly."""
        try:
            for _ in self.machine.restore_in_steps(snapshot.data):
                await self._yield_to_event_loop()
                if self.failed.done():
                    return
            self.core.on_applied(snapshot.index)
        except Exception as error:  # see `stop_with_error`
            self.stop_with_error(error)
            return
        await self._apply_deferred_entries()

    async def _apply_deferred_entries(self) -> None:
        """Apply the backlog of committed entries. Yields to the event loop regularly."""
        entries = size = 0
        try:
            while self._backlog:
                for _ in self._prepare_incremental_command(self._backlog[0]) or ():
                    await self._yield_to_event_loop()
                if self.failed.done():
                    return
                entry = self._backlog.popleft()
                self._apply_entry(entry)
                self.core.on_applied(entry.index)
                entries, size = entries + 1, size + len(entry.data)
                if self._has_applied_enough(entries, size):
                    entries = size = 0
                    self._complete_read_barriers()
                    await self._yield_to_event_loop()
            self._catching_up = None
            self._complete_read_barriers()
            self._schedule_core_step()
            for _ in self.machine.store.free_replaced_rows():
                await self._yield_to_event_loop()
        except Exception as error:  # see `stop_with_error`
            self.stop_with_error(error)

    async def _yield_to_event_loop(self) -> None:
        if self.sizes.yield_us:
            await self._clock.sleep(self.sizes.yield_us * 1000)
        else:
            await asyncio.sleep(0)

    def _apply_entry(self, entry: Entry) -> None:
        result: Any = None
        if entry.kind == EntryKind.COMMAND:
            result = self.machine.apply(entry.index, entry.data)
            self._applied_bytes += len(entry.data)
        else:
            self.machine.advance_last_applied(entry.index)
        proposed = self._proposed.pop(entry.index, None)
        if proposed is None:
            return
        term, proposed_ns, future = proposed
        self.counts.commit_ms.add((self._clock.monotonic_ns() - proposed_ns) / 1e6)
        if future.done():
            return
        if term == entry.term:
            future.set_result(result)
        else:
            future.set_exception(LeadershipLost())

    def _notify_observers(self) -> None:
        core = self.core
        before = self._election_state
        election_state = (core.role, core.term, core.leader, core.vote)
        if election_state != before:
            self._election_state = election_state
            self._log_role_change(before)
            if before[0] is Role.LEADER and (core.role is not Role.LEADER or core.term != before[1]):
                self._led_until_ns = self._clock.monotonic_ns()
                self._fail_pending_proposals()
            for callback in self.observers.leadership:
                callback()
        if self.machine.store.generation != self._known_generation:
            self._known_generation = self.machine.store.generation
            log.info("a snapshot is restored at index %d", self.machine.last_applied)
            for callback in self.observers.leadership:
                callback()
        if core.configuration is not self._known_configuration:
            self._known_configuration = core.configuration
            log.info(
                "configuration: %s", ", ".join(f"{s.id} at {s.address}" for s in core.configuration.servers)
            )
            for callback in self.observers.configuration:
                callback()

    def _log_role_change(self, before: tuple[Role, int, str | None, str | None]) -> None:
        core = self.core
        if core.role is not before[0]:
            log.info("entering %s state: term %d", core.role.value, core.term)
            self.counts.elections_won += core.role is Role.LEADER
        self.counts.elections += core.vote == core.id and core.term != before[1]
        if core.vote not in (None, before[3], core.id):
            log.info("votes for %s: term %d", core.vote, core.term)
        if core.leader != before[2]:
            log.info("leader is %s: term %d", core.leader or "unknown", core.term)
            self.counts.leader_changes += core.leader is not None

    def _fail_pending_proposals(self) -> None:
        """Fail all pending proposals with LeadershipLost, because this server's leadership has ended."""
        for _, _, future in self._proposed.values():
            if not future.done():
                future.set_exception(LeadershipLost())
        self._proposed.clear()
        # Wake the blocking queries, so that they move to the new leader.
        self.machine.store.wake_all_watches()

    def _fail_read_barrier(self, read_id: int) -> None:
        future = self._reads.get(read_id)
        if future is not None and not future.done():
            future.set_exception(NotLeader(self.core.leader))

    def _set_timer(self) -> None:
        deadline_ns = self.core.deadline_ns
        if deadline_ns >= self._timer_ns:
            # Nearly every message postpones the deadline. Keep the earlier timer: it is set again when it
            # fires.
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_ns = deadline_ns
        self._timer = self._clock.call_at(deadline_ns, self._on_timer)

    # --- The disk

    def _enqueue_write(self, write: _WriteJob) -> None:
        if not self._writing and not write.effects.must_sync and write.passed is None:
            self._send_messages_after_sync(write.effects)  # nothing to wait for
            return
        self._writes.append(write)
        if not self._writing:
            self._writing, self._writing_since_ns = True, self._clock.monotonic_ns()
        self._writer_woken.set()

    async def _run_writer(self) -> None:
        """Persist the queued writes in order, with one sync per batch. Runs until the driver stops."""
        try:
            while True:
                await self._writer_woken.wait()
                self._writer_woken.clear()
                while self._writes:
                    batch = self._dequeue_write_batch()
                    self._writing_since_ns = self._clock.monotonic_ns()
                    await self._persist_batch(batch)
                    for write in batch:
                        self._send_messages_after_sync(write.effects)
                        if write.passed is not None and not write.passed.done():
                            write.passed.set_result(None)
                    self.core.on_synced(max(w.effects.batch for w in batch), self._clock.monotonic_ns())
                self._writing = False
                self._schedule_core_step()
        except Exception as error:  # see `stop_with_error`
            self.stop_with_error(error)

    def _dequeue_write_batch(self) -> list[_WriteJob]:
        """Remove and return the next batch of queued disk writes.

        A snapshot from the leader is always alone in its batch, because it replaces the log.
        """
        batch = [self._writes.popleft()]
        while self._writes and batch[0].effects.snapshot is None and self._writes[0].effects.snapshot is None:
            batch.append(self._writes.popleft())
        return batch

    async def _persist_batch(self, batch: list[_WriteJob]) -> None:
        snapshot = batch[0].effects.snapshot
        if snapshot is not None:
            self._storage.append(batch[0].effects.hard_state, ())
            await self._storage.install_snapshot(snapshot)
            self._storage.append(None, batch[0].effects.entries)
        else:
            for write in batch:
                self._storage.append(write.effects.hard_state, write.effects.entries)
        self.counts.syncs += 1
        await self._storage.sync()

    def _send_messages_after_sync(self, effects: Effects) -> None:
        for message in effects.send_after_sync:
            self._send(message)
        self.counts.messages_sent += len(effects.send_after_sync)

    # --- Taking snapshots

    async def run_snapshot_loop(self, interval_ns: int, threshold: int) -> None:
        """Check every `interval_ns` whether a snapshot is due, and take one if so. Runs until cancelled.

        A snapshot is due once `threshold` entries have been applied since the last snapshot. It is also due
        once the size of those entries exceeds both `SNAPSHOT_BYTES` and the size of the last snapshot.
        """
        while True:
            await self._clock.sleep(interval_ns)
            entries = self.machine.last_applied - self.core.get_snapshot_index()
            bytes_max = max(self.sizes.snapshot_bytes or SNAPSHOT_BYTES, self._snapshot_bytes)
            if entries >= threshold or self._applied_bytes > bytes_max:
                rows = sum(map(len, self.machine.store.tables))
                if rows >= (self.sizes.large_state_rows or LARGE_STATE_ROWS):
                    await self._clock.sleep(
                        compute_snapshot_delay_ns(
                            self.core.id, self.core.configuration, self._clock.wall_ns()
                        )
                    )
                await self.take_snapshot()

    async def take_snapshot(self) -> None:
        """Write a snapshot of the current state and compact the log. The driver keeps running meanwhile."""
        index = self.machine.last_applied
        # The core may hold a snapshot from the leader that the state machine has not restored yet.
        if index <= self.core.get_snapshot_index():
            return
        log.info("taking a snapshot of %d new entries", index - self.core.get_snapshot_index())
        term = self.core.term_at(index)
        configuration = self.core.configuration_at(index)
        view = self.machine.capture_view()
        self._applied_bytes = 0
        # Applied entries may not be on this disk yet, and the snapshot must not get ahead of the log.
        passed: asyncio.Future[None] = self._loop.create_future()
        self._enqueue_write(_WriteJob(Effects(0), passed))
        await passed
        pieces = []
        for piece in view.encode_chunks():
            pieces.append(piece)
            await self._yield_to_event_loop()
        snapshot = Snapshot(index, term, configuration, b"".join(pieces))
        try:
            await self._storage.install_snapshot(snapshot)
            self.core.compact(snapshot)
        except (StorageError, InvariantViolation) as error:
            self.stop_with_error(error)
            return
        self._snapshot_bytes = len(snapshot.data)
        self.counts.snapshots += 1
        log.info("snapshot at index %d, %d bytes", index, len(snapshot.data))

    # --- Stopping

    def stop_with_error(self, error: Exception) -> None:
        """Stop the driver permanently because of `error`. Pending calls never complete, because the agent is
        about to exit.

        Unexpected exceptions are passed here too, because stopping is safer than running with a half-updated
        core or without the task that writes to disk.
        """
        if not self.failed.done():
            log.error("stopped: %s", error)
            self.failed.set_exception(error)

    def close(self) -> None:
        """Stop the driver without notifying the other servers, as a crash would."""
        self._writer.cancel()
        if self._catching_up is not None:
            self._catching_up.cancel()
        if self._timer is not None:
            self._timer.cancel()
        if not self.failed.done():
            self.failed.cancel()
