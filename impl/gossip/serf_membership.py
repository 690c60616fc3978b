"""Serf's membership, on top of memberlist: member statuses, graceful joins and leaves, and reconnects.

Rules
-----
1. A member is alive, leaving, left or failed. A leave intent turns alive into leaving. When memberlist
   reports a member gone, it has left if it was leaving, and has failed otherwise. A leave intent
   (`force_leave`) turns failed into left.
2. A Lamport clock orders the intents. An intent that is not newer than the member's last one is ignored. An
   intent for an unknown member is buffered for a while, because it may arrive before the alive message.
3. An agent that is not leaving refutes a leave intent about itself with a newer join intent.
4. Agents periodically try to reconnect to failed members until these are reaped, but not to members that
   left.
5. Acks carry network coordinates, and their round-trip times update this agent's: see `coordinates`.

Differences from Serf 0.9:

- A member that announces its own death has left, even if its leave intent was lost.
- A peer's list of left members does not make a live member leaving, and an agent also refutes a status time
  that it did not announce. Otherwise a member that has returned could be listed as leaving forever.

Source: serf.go (`handleNodeJoin`, `handleNodeLeave`, `handleNodeLeaveIntent`, `reconnect`, `reap`, `Leave`),
ping_delegate.go, lamport.go.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from . import formulas, serf_messages, wire
from .broadcasts import TransmitQueue
from .config import Config
from .coordinates import Coordinate, CoordinateCache
from .copy_on_write import CopyOnWriteDict
from .effects import (
    Address,
    Change,
    JoinFinished,
    LeaveFinished,
    Member,
    MemberChanged,
    PeerView,
    Status,
)
from .errors import MalformedMessage
from .memberlist import Memberlist
from .serf_messages import JoinIntent, LeaveIntent
from .table import Node
from .timers import Timer
from .wire import LEFT, SUSPECT, Dead, Versions

_Phase = Literal["member", "leaving", "lingering", "left"]

LAMPORT_STEP_MAX = 2**32
"""The most that one message can advance a Lamport clock. A clock beyond 64 bits could not be encoded."""


class LamportClock:
    """A Lamport clock, which orders messages by a counter instead of real time.

    When a message arrives, `advance_past` (`Witness` in Serf) moves the clock past the message's time. One
    call moves it by at most `LAMPORT_STEP_MAX`.
    """

    def __init__(self) -> None:
        # Start at 1, because 0 is the status time of a member without any intent.
        self.time = 1

    def advance_past(self, time: int) -> None:
        self.time = max(self.time, min(time + 1, self.time + LAMPORT_STEP_MAX))

    def increment(self) -> None:
        self.time += 1


@dataclass(slots=True, eq=False)
class _MemberRecord:
    """Serf's state for one member. It is kept for a while after memberlist has forgotten the member."""

    name: str
    address: Address
    tags: Mapping[str, str]
    versions: Versions
    incarnation: int
    status: Status
    status_time: int
    changed_ns: int
    tried_ns: int = 0
    """When this agent last tried to reconnect to the member; 0 if it has not since the member failed."""


@dataclass(frozen=True, slots=True)
class _BufferedIntent:
    """A join or leave intent that arrived before its member was known. Only the newest is kept per member."""

    intent: JoinIntent | LeaveIntent
    received_ns: int


@dataclass(slots=True)
class _PendingJoin:
    """The progress of one call of `Gossip.join`."""

    pending: int
    succeeded: bool = False


class SerfMembership(Memberlist):
    """Serf's member statuses, with graceful joins and leaves. Agents use the subclass `Gossip`."""

    def __init__(
        self,
        name: str,
        address: Address,
        tags: Mapping[str, str],
        config: Config,
        random: random.Random,
        now_ns: int,
    ) -> None:
        self.reject_members: Callable[[Mapping[str, Mapping[str, str]]], Mapping[str, str]] = (
            lambda changed_tags: {}
        )
        """A callback that vets new and changed members. It maps {name: tags} to {rejected name: reason}."""
        self.on_unknown_member_left: Callable[[str], None] = lambda name: None
        """A callback for the news that a member has left which this agent does not list."""
        super().__init__(name, address, serf_messages.encode_tags(tags), config, random, now_ns)
        self._clock = LamportClock()
        self._records: CopyOnWriteDict[_MemberRecord] = CopyOnWriteDict({})
        self._failed: dict[str, _MemberRecord] = {}
        self._left: dict[str, _MemberRecord] = {}
        self._buffered_intents: dict[str, _BufferedIntent] = {}
        self._intents_queue = TransmitQueue(config.queue_depth_max)
        self._joins_pending = 0
        self._coordinates = CoordinateCache(name, random)
        self._phase: _Phase = "member"
        self._leave_timer: Timer | None = None
        self._on_member_alive(self._me)
        self._timers.call_at(now_ns + config.reap_interval_ns, self._on_reap_timer)
        self._timers.call_at(now_ns + config.reconnect_interval_ns, self._on_reconnect_timer)

    # --- interface for the shell

    def _find_rejected_members(self, alive: Iterable[tuple[str, bytes]]) -> Mapping[str, str]:
        changed_tags = {}
        for name, meta in alive:
            known = self._table.get(name)
            if known is None or known.is_dead_or_left or known.meta != meta:
                try:
                    changed_tags[name] = serf_messages.decode_tags(meta)
                except MalformedMessage:
                    changed_tags[name] = {}
        return self.reject_members(changed_tags) if changed_tags else {}

    def list_members(self) -> list[Member]:
        """Return all known members, including this agent, sorted by name."""
        return [self._make_member(self._records[name]) for name in sorted(self._records)]

    def get_member(self, name: str) -> Member | None:
        """Return the member with this name, or None if it is unknown."""
        record = self._records.get(name)
        return None if record is None else self._make_member(record)

    @property
    def coordinate(self) -> Coordinate:
        """This agent's current network coordinate."""
        return self._coordinates.own_coordinate

    def get_member_coordinate(self, name: str) -> Coordinate | None:
        """Return the coordinate that a member reported in its last ack, or None if it has reported none."""
        return self._coordinates.get(name)

    def join(self, addresses: Sequence[Address], now_ns: int) -> None:
        """Join the pool by a push/pull with each address. One `JoinFinished` per address follows.

        User events from before the join are not delivered.
        """
        self._advance_clock(now_ns)
        joining = _PendingJoin(len(addresses))
        for address in addresses:
            if self._phase != "member":
                self._effects.append(JoinFinished(address, "this agent is leaving"))
                continue
            self._joins_pending += 1
            self._start_push_pull(address, join=True, done=partial(self._on_join_done, joining, address))

    def join_peer_only(self, address: Address, now_ns: int) -> None:
        """Like `join`, but ignore what the peer knows about other members."""
        self._advance_clock(now_ns)
        if self._phase != "member":
            self._effects.append(JoinFinished(address, "this agent is leaving"))
            return

        def merge_peer(message: wire.StreamMessage) -> str:
            if isinstance(message, wire.PushPull):
                own = (one for one in message.nodes if wire.unpack_address(one.address, one.port) == address)
                message = wire.PushPull(message.join, tuple(own), message.user_state)
            return self._on_push_pull_reply(address, message)

        self._joins_pending += 1
        request, done = self._encode_push_pull(True), partial(self._on_join_done, _PendingJoin(1), address)
        self._open_stream(address, request, self.config.stream_timeout_ns, merge_peer, done)

    def fetch_peer_view(self, address: Address, now_ns: int) -> None:
        """Read a peer's state by an empty push/pull, which changes neither side. One `PeerView` follows."""
        self._advance_clock(now_ns)

        def report_error(error: str) -> None:
            if error:
                self._effects.append(PeerView(address, error))

        request, reply = wire.encode(wire.PushPull(False, (), b"")), partial(self._on_peer_view, address)
        self._open_stream(address, request, self.config.stream_timeout_ns, reply, report_error)

    def leave(self, now_ns: int) -> None:
        """Leave the pool gracefully. Broadcast Serf's leave intent, then memberlist's dead update about this
        agent, and wait for both to propagate.

        `LeaveFinished` follows within 2 × `broadcast_timeout_ns` + `leave_propagate_delay_ns`, or at once if
        no other member is alive. Further calls do nothing. To rejoin, create a new `Gossip`.
        """
        self._advance_clock(now_ns)
        if self._phase != "member":
            return
        self._phase = "leaving"
        intent = LeaveIntent(self._clock.time, self.name)
        self._clock.increment()
        self._handle_leave_intent(intent)
        if self._table.live_count <= 1:
            self._broadcast_memberlist_leave()
            return
        self._leave_timer = self._timers.call_at(
            self._now + self.config.broadcast_timeout_ns, self._broadcast_memberlist_leave
        )
        self._queue_broadcast(self._intents_queue, intent, on_done=self._broadcast_memberlist_leave)

    def force_leave(self, name: str, prune: bool, now_ns: int) -> bool:
        """Broadcast a leave intent for the failed member `name`, so that all agents mark it as left. With
        `prune`, they remove it from their member lists.

        Return whether this agent knew the member. If the member is in fact alive, it refutes the intent.
        """
        self._advance_clock(now_ns)
        known = name in self._records
        intent = LeaveIntent(self._clock.time, name, prune)
        self._clock.increment()
        self._handle_leave_intent(intent)
        self._queue_broadcast(self._intents_queue, intent)
        return known

    def set_tags(self, tags: Mapping[str, str], now_ns: int) -> None:
        """Replace and broadcast this agent's tags, unless the agent has left.

        Raises `PayloadTooLarge` if the encoded tags exceed 512 bytes.
        """
        meta = serf_messages.encode_tags(tags)
        self._advance_clock(now_ns)
        if self._leaving:
            return
        self._set_and_broadcast_metadata(meta)
        self._on_member_metadata_changed(self._me)

    # --- membership events from memberlist

    def _on_member_alive(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is None:
            record = _MemberRecord(
                name=node.name,
                address=node.address,
                tags={},
                versions=node.versions,
                incarnation=node.incarnation,
                status="alive",
                status_time=0,
                changed_ns=self._now,
            )
            self._records[node.name] = record
            kept = self._buffered_intents.pop(node.name, None)
            if kept is not None:
                record.status_time = kept.intent.lamport_time
                if isinstance(kept.intent, LeaveIntent):
                    record.status = "leaving"
        else:
            record = self._records.get_mutable(node.name)
            record.status = "alive"
            record.changed_ns = self._now
            self._failed.pop(node.name, None)
            self._left.pop(node.name, None)
        self._update_record_from_node(node, record)
        self._emit_member_change("joined", record)

    def _on_member_metadata_changed(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            record = self._records.get_mutable(node.name)
            self._update_record_from_node(node, record)
            self._emit_member_change("updated", record)

    def _on_member_suspected(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            self._emit_member_change("suspected", record)

    def _on_suspicion_cleared(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            self._emit_member_change("cleared", record)

    def _on_member_dead_or_left(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is None or record.status in ("left", "failed"):
            return
        record = self._records.get_mutable(node.name)
        self._update_record_from_node(node, record)
        record.changed_ns = self._now
        if record.status == "leaving" or node.state is LEFT:
            record.status = "left"
            self._left[record.name] = record
            self._emit_member_change("left", record)
        else:
            record.status, record.tried_ns = "failed", 0
            self._failed[record.name] = record
            self._emit_member_change("failed", record)

    def _update_record_from_node(self, node: Node, record: _MemberRecord) -> None:
        record.address, record.versions, record.incarnation = node.address, node.versions, node.incarnation
        try:
            record.tags = serf_messages.decode_tags(node.meta)
        except MalformedMessage as error:
            self._warn(f"ignoring the malformed tags of {node.name}: {error}")
            record.tags = {}

    def _emit_member_change(self, change: Change, record: _MemberRecord) -> None:
        self._effects.append(MemberChanged(change, self._make_member(record)))

    def _make_member(self, record: _MemberRecord) -> Member:
        node = self._table.get(record.name)
        return Member(
            name=record.name,
            address=record.address,
            tags=record.tags,
            status=record.status,
            suspect=node is not None and node.state is SUSPECT,
            incarnation=record.incarnation if node is None else node.incarnation,
            versions=record.versions,
            changed_ns=record.changed_ns,
        )

    # --- intents

    def _handle_leave_intent(self, intent: LeaveIntent) -> bool:
        """Apply a leave intent, and return whether to rebroadcast it."""
        self._clock.advance_past(intent.lamport_time)
        record = self._records.get(intent.node)
        if record is None:
            is_new = self._buffer_intent_if_newer(intent)
            if is_new:
                self.on_unknown_member_left(intent.node)
            return is_new
        if record.name == self.name and self._phase == "member":
            # An intent with an equal time is another agent's, and may have arrived first elsewhere. Refute it
            # too.
            if intent.lamport_time >= record.status_time:
                self._announce_join()
            return False
        if intent.lamport_time <= record.status_time:
            return False
        record = self._records.get_mutable(intent.node)
        record.status_time = intent.lamport_time
        if record.status == "alive":
            record.status = "leaving"
        elif record.status == "failed":
            record.status = "left"
            del self._failed[record.name]
            self._left[record.name] = record
            self._emit_member_change("left", record)
        if intent.prune and record.name != self.name:
            self._prune_member(record)
        return True

    def _handle_join_intent(self, intent: JoinIntent) -> bool:
        """Apply a join intent, and return whether to rebroadcast it."""
        self._clock.advance_past(intent.lamport_time)
        record = self._records.get(intent.node)
        if record is None:
            return self._buffer_intent_if_newer(intent)
        if intent.lamport_time <= record.status_time:
            return False
        record = self._records.get_mutable(intent.node)
        record.status_time = intent.lamport_time
        if record.status == "leaving":
            record.status = "alive"
            self._emit_member_change(
                "updated", record
            )  # Observers that list only alive members need this event.
        return True

    def _buffer_intent_if_newer(self, intent: JoinIntent | LeaveIntent) -> bool:
        kept = self._buffered_intents.get(intent.node)
        if kept is not None and intent.lamport_time <= kept.intent.lamport_time:
            return False
        self._buffered_intents[intent.node] = _BufferedIntent(intent, self._now)
        return True

    def _announce_join(self) -> None:
        """Broadcast a join intent for this agent that is newer than all known intents."""
        intent = JoinIntent(self._clock.time, self.name)
        self._handle_join_intent(intent)
        self._queue_broadcast(self._intents_queue, intent)

    def _prune_member(self, record: _MemberRecord) -> None:
        """Remove a member from the member list. If the member is still leaving, wait until its leave has
        had time to spread."""
        if record.status == "leaving":
            delay_ns = self.config.broadcast_timeout_ns + self.config.leave_propagate_delay_ns
            self._timers.call_at(self._now + delay_ns, partial(self._erase_member_if_left, record))
        else:
            self._erase_member(record)

    def _erase_member_if_left(self, record: _MemberRecord) -> None:
        if self._left.get(record.name) is record:
            self._erase_member(record)

    def _erase_member(self, record: _MemberRecord) -> None:
        del self._records[record.name]
        self._failed.pop(record.name, None)
        self._left.pop(record.name, None)
        self._coordinates.forget_node(record.name)
        self._emit_member_change("reaped", record)

    # --- joining and leaving

    def _on_peer_view(self, address: Address, message: wire.StreamMessage) -> str:
        """Report the response to `fetch_peer_view`. Return an error message, or "" on success."""
        if not isinstance(message, wire.PushPull):
            return self._on_push_pull_reply(address, message)
        nodes = [node for node in message.nodes if node.state is not LEFT]
        try:
            tags = tuple(serf_messages.decode_tags(node.meta) for node in nodes)
            names = serf_messages.decode_state(message.user_state).status_times
            namesakes = (node.meta for node in message.nodes if node.name == self.name)
            ids = {serf_messages.decode_tags(meta).get("id") for meta in (self._me.meta, *namesakes)}
        except MalformedMessage as error:
            return str(error)
        own = (wire.unpack_address(node.address, node.port) for node in nodes if node.name == self.name)
        former = next((one for one in own if one != self._me.address), None)
        self._effects.append(PeerView(address, "", tags, self.name in names and len(ids) == 1, former))
        return ""

    def _on_join_done(self, joining: _PendingJoin, address: Address, error: str) -> None:
        self._joins_pending -= 1
        joining.pending -= 1
        joining.succeeded |= not error
        self._effects.append(JoinFinished(address, error))
        if joining.pending == 0 and joining.succeeded and self._phase == "member":
            self._announce_join()

    def _broadcast_memberlist_leave(self) -> None:
        """Broadcast a dead update about this agent, which is how memberlist announces a graceful leave.

        This is the second step of leaving. It runs once Serf's leave intent has been sent or has timed out.
        """
        if self._leaving:
            return
        self._leaving = True
        self._cancel_leave_timer()
        alone = self._table.live_count <= 1
        self._handle_dead_update(Dead(self._me.incarnation, self.name, self.name))
        if alone:
            self._finish_leave()
        else:
            timeout_ns = self._now + self.config.broadcast_timeout_ns
            self._leave_timer = self._timers.call_at(timeout_ns, self._on_leave_broadcast_done)

    def _on_leave_broadcast_done(self) -> None:
        """Schedule the end of this agent's leave, now that the leave has been broadcast.

        The agent keeps running for `leave_propagate_delay_ns`, to ack probes from members that have not seen
        the broadcast yet.
        """
        if self._phase == "leaving":
            self._phase = "lingering"
            self._cancel_leave_timer()
            self._timers.call_at(self._now + self.config.leave_propagate_delay_ns, self._finish_leave)

    def _finish_leave(self) -> None:
        self._phase = "left"
        self._effects.append(LeaveFinished())

    def _cancel_leave_timer(self) -> None:
        if self._leave_timer is not None:
            self._leave_timer.cancel()

    # --- tickers

    def _on_reap_timer(self) -> None:
        """Remove members that failed or left long ago, and expired buffered intents."""
        self._timers.call_at(self._now + self.config.reap_interval_ns, self._on_reap_timer)
        for gone, timeout_ns in (
            (self._failed, self.config.reconnect_timeout_ns),
            (self._left, self.config.tombstone_timeout_ns),
        ):
            for record in [each for each in gone.values() if self._now - each.changed_ns > timeout_ns]:
                self._erase_member(record)
        expired_ns = self._now - self.config.recent_intent_timeout_ns
        self._buffered_intents = {
            name: kept for name, kept in self._buffered_intents.items() if kept.received_ns >= expired_ns
        }

    def _on_reconnect_timer(self) -> None:
        """Possibly try to reconnect to one failed member, and schedule the next attempt.

        `formulas.compute_reconnect_probability` gives the probability of trying. The member is chosen at
        random among those that were tried longest ago. (Serf chooses among all failed members, so it may try
        a crashed member repeatedly while a live but isolated one waits.)
        """
        alive = len(self._records) - len(self._failed) - len(self._left)
        probability = formulas.compute_reconnect_probability(len(self._failed), alive)
        if self._phase != "member" or self._random.random() >= probability:
            self._schedule_next_reconnect("")
            return
        longest_ago_ns = min(record.tried_ns for record in self._failed.values())
        waiting = [record for record in self._failed.values() if record.tried_ns == longest_ago_ns]
        record = self._random.choice(waiting)
        record.tried_ns = self._now
        self._start_push_pull(record.address, join=True, done=self._schedule_next_reconnect)

    def _schedule_next_reconnect(self, error: str) -> None:
        """Schedule the next attempt to reconnect to a failed member.

        `error` is the outcome of the previous attempt. It is ignored, because a failed member is expected to
        be unreachable.
        """
        self._timers.call_at(self._now + self.config.reconnect_interval_ns, self._on_reconnect_timer)

    # --- pings

    def _encode_ack_payload(self) -> bytes:
        return self._coordinates.encode_ack_payload()

    def _on_direct_ack(self, name: str, round_trip_ns: int, payload: bytes) -> None:
        try:
            self._coordinates.record_ack(name, round_trip_ns, payload)
        except (MalformedMessage, ValueError) as error:
            self._warn(f"rejected the coordinate of {name}: {error}")

    # --- messages

    def _queue_broadcast(
        self,
        queue: TransmitQueue,
        message: serf_messages.Message,
        on_done: Callable[[], None] | None = None,
    ) -> None:
        queue.add(wire.encode(wire.UserMessage(serf_messages.encode(message))), on_done=on_done)
