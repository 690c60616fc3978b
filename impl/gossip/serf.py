"""Serf, on top of memberlist: graceful leaves, user events and queries. `Gossip` is the interface for the
caller, which does the I/O.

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
5. Each user event is delivered once, in no particular order.
6. Acks carry network coordinates, and their round-trip times update this agent's: see `coordinates`.
7. Queries are rebroadcast, acked and answered: see `queries`.

Difference from Serf 0.9: a member that announces its own death has left, even if its leave intent was lost.

Source: serf.go (`handleNodeJoin`, `handleNodeLeave`, `handleNodeLeaveIntent`, `reconnect`, `reap`, `Leave`),
delegate.go (`LocalState`, `MergeRemoteState`), ping_delegate.go, lamport.go.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from . import formulas, queries, serf_messages, wire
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
    Query,
    QueryResult,
    Status,
    UserEvent,
)
from .errors import InvalidName, Malformed, TooLarge
from .memberlist import Memberlist
from .serf_messages import EventBucket, EventMessage, JoinIntent, LeaveIntent, UserState
from .table import Node
from .timers import Timer
from .wire import ALIVE, LEFT, SUSPECT, Dead, Versions

NAME_BYTES_MAX = 128
_QUEUE_DEPTH_MAX = 4096
_PROTOCOL_RELAY = 5

_Phase = Literal["member", "leaving", "lingering", "left"]

LAMPORT_STEP_MAX = 2**32
"""The most that one message can advance a Lamport clock. A clock beyond 64 bits could not be encoded."""


class LamportClock:
    """A Lamport clock whose time is greater than the times that it has witnessed."""

    def __init__(self) -> None:
        # Start at 1, because 0 is the status time of a member without any intent.
        self.time = 1

    def witness(self, time: int) -> None:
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


@dataclass(slots=True)
class _OpenQuery:
    """A query from this agent that is still collecting responses."""

    lamport_time: int
    asked: int
    timer: Timer
    payloads: dict[str, bytes]


class Gossip(Memberlist):
    """One agent's Serf instance in a gossip pool.

    The constructor raises `InvalidName`, `TooLarge` for the tags, or ValueError for an invalid IP address.
    """

    def __init__(
        self,
        name: str,
        address: Address,
        tags: Mapping[str, str],
        config: Config,
        random: random.Random,
        now_ns: int,
    ) -> None:
        if not name or len(name.encode()) > NAME_BYTES_MAX or not name.isprintable():
            raise InvalidName(f"node name {name!r} must be 1 to {NAME_BYTES_MAX} printable bytes")
        self.reject_members: Callable[[Mapping[str, Mapping[str, str]]], Mapping[str, str]] = (
            lambda changed_tags: {}
        )
        """A callback that vets new and changed members. It maps {name: tags} to {rejected name: reason}."""
        super().__init__(name, address, serf_messages.encode_tags(tags), config, random, now_ns)
        self._clock, self._event_clock, self._query_clock = LamportClock(), LamportClock(), LamportClock()
        self._records: CopyOnWriteDict[_MemberRecord] = CopyOnWriteDict({})
        self._failed: dict[str, _MemberRecord] = {}
        self._left: dict[str, _MemberRecord] = {}
        self._buffered_intents: dict[str, _BufferedIntent] = {}
        self._intents_queue = TransmitQueue(_QUEUE_DEPTH_MAX)
        self._events_queue = TransmitQueue(_QUEUE_DEPTH_MAX)
        self._events: list[EventBucket | None] = [None] * config.event_buffer
        self._event_time_min = 0
        self._recent_queries = queries.RecentQueries(config.event_buffer)
        self._open_queries: dict[int, _OpenQuery] = {}
        self._joins_pending = 0
        self._coordinates = CoordinateCache(name, random)
        self._phase: _Phase = "member"
        self._leave_timer: Timer | None = None
        self._on_alive(self._me)
        self._timers.call_at(now_ns + config.reap_interval_ns, self._on_reap_timer)
        self._timers.call_at(now_ns + config.reconnect_interval_ns, self._on_reconnect_timer)

    # --- interface for the shell

    def _find_rejected_members(self, alive: Iterable[tuple[str, bytes]]) -> Mapping[str, str]:
        changed_tags = {}
        for name, meta in alive:
            known = self._table.get(name)
            if known is None or known.is_gone or known.meta != meta:
                try:
                    changed_tags[name] = serf_messages.decode_tags(meta)
                except Malformed:
                    changed_tags[name] = {}
        return self.reject_members(changed_tags) if changed_tags else {}

    def members(self) -> list[Member]:
        """Return all known members, including this agent, sorted by name."""
        return [self._make_member(self._records[name]) for name in sorted(self._records)]

    def member(self, name: str) -> Member | None:
        """Return the member with this name, or None if it is unknown."""
        record = self._records.get(name)
        return None if record is None else self._make_member(record)

    @property
    def coordinate(self) -> Coordinate:
        """This agent's current network coordinate."""
        return self._coordinates.own

    def coordinate_of(self, name: str) -> Coordinate | None:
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

    def leave(self, now_ns: int) -> None:
        """Leave gracefully: broadcast a leave intent, then this agent's death, and wait for both to
        propagate.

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
        if self._table.live <= 1:
            self._announce_own_death()
            return
        self._leave_timer = self._timers.call_at(
            self._now + self.config.broadcast_timeout_ns, self._announce_own_death
        )
        self._queue_broadcast(self._intents_queue, intent, on_done=self._announce_own_death)

    def force_leave(self, name: str, prune: bool, now_ns: int) -> bool:
        """Mark a failed member as left on all agents, or remove it with `prune`. Return whether it is known.

        A member that is alive refutes the intent.
        """
        self._advance_clock(now_ns)
        known = name in self._records
        intent = LeaveIntent(self._clock.time, name, prune)
        self._clock.increment()
        self._handle_leave_intent(intent)
        self._queue_broadcast(self._intents_queue, intent)
        return known

    def set_tags(self, tags: Mapping[str, str], now_ns: int) -> None:
        """Replace and broadcast this agent's tags, unless it has left. Raises `TooLarge` above 512 bytes."""
        meta = serf_messages.encode_tags(tags)
        self._advance_clock(now_ns)
        if self._leaving:
            return
        self._change_meta(meta)
        self._on_update(self._me)

    def fire(self, name: str, payload: bytes, coalesce: bool, now_ns: int) -> None:
        """Send a user event to all members, including this agent. Raises `TooLarge`."""
        self._advance_clock(now_ns)
        event = EventMessage(self._event_clock.time, name, payload, coalesce)
        size, size_max = len(serf_messages.encode(event)), self.config.user_event_bytes_max
        if size > size_max:
            raise TooLarge(f"user event {name!r} takes {size} bytes, {size_max} are allowed")
        self._event_clock.increment()
        self._handle_user_event(event)
        self._queue_broadcast(self._events_queue, event)

    def ask(self, name: str, payload: bytes, relay_factor: int, now_ns: int) -> int:
        """Send a query to all members, including this agent, and return its id.

        A `QueryResult` effect with that id follows. Raises `TooLarge`.
        """
        self._advance_clock(now_ns)
        id_ = self._random.getrandbits(31)
        query = Query(
            self._query_clock.time, id_, name, payload, self._me.address, self.name, relay_factor=relay_factor
        )
        timeout_ns = formulas.query_timeout_ns(self.config.gossip_interval_ns, self._table.live)
        encoded = queries.encode(query, timeout_ns)
        if len(encoded) > queries.BYTES_MAX:
            raise TooLarge(f"query {name!r} takes {len(encoded)} bytes, {queries.BYTES_MAX} are allowed")
        timer = self._timers.call_at(self._now + timeout_ns, partial(self._close_query, id_))
        self._open_queries[id_] = _OpenQuery(query.lamport_time, self._table.live, timer, {})
        self._handle_query(encoded)
        return id_

    def answer(self, query: Query, payload: bytes, now_ns: int) -> None:
        """Send `payload` to the originator of `query` as this agent's response."""
        self._advance_clock(now_ns)
        self._send_query_response(query, queries.Response(query.lamport_time, query.id, self.name, payload))

    # --- membership events from memberlist

    def _on_alive(self, node: Node) -> None:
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
        self._copy_node_to_record(node, record)
        self._emit_change("joined", record)

    def _on_update(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            record = self._records.get_mutable(node.name)
            self._copy_node_to_record(node, record)
            self._emit_change("updated", record)

    def _on_suspect(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            self._emit_change("suspected", record)

    def _on_suspicion_cleared(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is not None:
            self._emit_change("cleared", record)

    def _on_dead_or_left(self, node: Node) -> None:
        record = self._records.get(node.name)
        if record is None or record.status in ("left", "failed"):
            return
        record = self._records.get_mutable(node.name)
        self._copy_node_to_record(node, record)
        record.changed_ns = self._now
        if record.status == "leaving" or node.state is LEFT:
            record.status = "left"
            self._left[record.name] = record
            self._emit_change("left", record)
        else:
            record.status, record.tried_ns = "failed", 0
            self._failed[record.name] = record
            self._emit_change("failed", record)

    def _copy_node_to_record(self, node: Node, record: _MemberRecord) -> None:
        record.address, record.versions, record.incarnation = node.address, node.versions, node.incarnation
        try:
            record.tags = serf_messages.decode_tags(node.meta)
        except Malformed as error:
            self._warn(f"ignoring the malformed tags of {node.name}: {error}")
            record.tags = {}

    def _emit_change(self, change: Change, record: _MemberRecord) -> None:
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
        self._clock.witness(intent.lamport_time)
        record = self._records.get(intent.node)
        if record is None:
            return self._buffer_intent(intent)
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
            self._emit_change("left", record)
        if intent.prune and record.name != self.name:
            self._prune_member(record)
        return True

    def _handle_join_intent(self, intent: JoinIntent) -> bool:
        """Apply a join intent, and return whether to rebroadcast it."""
        self._clock.witness(intent.lamport_time)
        record = self._records.get(intent.node)
        if record is None:
            return self._buffer_intent(intent)
        if intent.lamport_time <= record.status_time:
            return False
        record = self._records.get_mutable(intent.node)
        record.status_time = intent.lamport_time
        if record.status == "leaving":
            record.status = "alive"
            self._emit_change("updated", record)  # Observers that list only alive members need this event.
        return True

    def _buffer_intent(self, intent: JoinIntent | LeaveIntent) -> bool:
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
        """Remove a member. If it is leaving, first give it time to finish."""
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
        self._coordinates.forget(record.name)
        self._emit_change("reaped", record)

    # --- joining and leaving

    def _on_join_done(self, joining: _PendingJoin, address: Address, error: str) -> None:
        self._joins_pending -= 1
        joining.pending -= 1
        joining.succeeded |= not error
        self._effects.append(JoinFinished(address, error))
        if joining.pending == 0 and joining.succeeded and self._phase == "member":
            self._announce_join()

    def _announce_own_death(self) -> None:
        """Broadcast this agent's death, after its leave intent was sent or timed out."""
        if self._leaving:
            return
        self._leaving = True
        self._cancel_leave_timer()
        alone = self._table.live <= 1
        self._handle_dead(Dead(self._me.incarnation, self.name, self.name))
        if alone:
            self._finish_leave()
        else:
            timeout_ns = self._now + self.config.broadcast_timeout_ns
            self._leave_timer = self._timers.call_at(timeout_ns, self._on_leave_broadcast_done)

    def _on_leave_broadcast_done(self) -> None:
        """Keep running for `leave_propagate_delay_ns` after this agent's leave was broadcast, to ack probes
        from members that have not seen it yet."""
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
        """Try to reconnect to a failed member, with the probability of `formulas.reconnect_probability`.

        Choose among the least recently tried members. (Serf chooses among all, so it may try a crashed member
        repeatedly while a live but isolated one waits.)
        """
        alive = len(self._records) - len(self._failed) - len(self._left)
        probability = formulas.reconnect_probability(len(self._failed), alive)
        if self._phase != "member" or self._random.random() >= probability:
            self._schedule_reconnect("")
            return
        longest_ago_ns = min(record.tried_ns for record in self._failed.values())
        waiting = [record for record in self._failed.values() if record.tried_ns == longest_ago_ns]
        record = self._random.choice(waiting)
        record.tried_ns = self._now
        self._start_push_pull(record.address, join=True, done=self._schedule_reconnect)

    def _schedule_reconnect(self, error: str) -> None:
        """Schedule the next reconnect tick. `error` is ignored, because a failed member is expected to be
        unreachable."""
        self._timers.call_at(self._now + self.config.reconnect_interval_ns, self._on_reconnect_timer)

    # --- pings

    def _encode_ack_payload(self) -> bytes:
        return self._coordinates.encode_ack_payload()

    def _on_ack(self, name: str, round_trip_ns: int, payload: bytes) -> None:
        try:
            self._coordinates.record_ack(name, round_trip_ns, payload)
        except (Malformed, ValueError) as error:
            self._warn(f"rejected the coordinate of {name}: {error}")

    # --- messages

    def _queue_broadcast(
        self,
        queue: TransmitQueue,
        message: serf_messages.Message,
        on_done: Callable[[], None] | None = None,
    ) -> None:
        queue.add(wire.encode(wire.User(serf_messages.encode(message))), on_done=on_done)

    def _handle_query(self, payload: bytes) -> None:
        """Rebroadcast a new query, and deliver it if this agent passes its filters. Raises Malformed."""
        query = queries.decode(payload)
        self._query_clock.witness(query.lamport_time)
        if not self._recent_queries.add_if_new(query, self._query_clock.time):
            return
        if queries.should_rebroadcast(query):
            self._events_queue.add(wire.encode(wire.User(payload)))
        if queries.passes_filters(query, self.name, self._records[self.name].tags):
            if queries.wants_ack(query):
                self._send_query_response(
                    query, queries.Response(query.lamport_time, query.id, self.name, b"", True)
                )
            self._effects.append(query)

    def _send_query_response(self, query: Query, response: queries.Response) -> None:
        """Send a response to the originator, also through relays if the pool has enough members.

        Source: Serf's `relayResponse`.
        """
        if query.asker == self._me.address:
            self._record_response(response)
            return
        message = queries.encode_response(response)
        self._send(query.asker, wire.encode(wire.User(message)), self._table.get(query.asker_name))
        if 0 < query.relay_factor < len(self._records):
            relay = wire.encode(wire.User(queries.encode_relay(query.asker, query.asker_name, message)))
            for node in self._table.pick_random_nodes(query.relay_factor, self._can_relay):
                self._send(node.address, relay, node)

    def _can_relay(self, node: Node) -> bool:
        return node is not self._me and node.state is ALIVE and node.versions[1] >= _PROTOCOL_RELAY

    def _relay_response(self, payload: bytes) -> None:
        """Forward a relayed response to the query's originator. Raises Malformed."""
        to, name, message = queries.decode_relay(payload)
        self._send(to, wire.encode(wire.User(message)), self._table.get(name))

    def _record_response(self, response: queries.Response) -> None:
        """Record a response to an open query. Acks, duplicates and late responses are ignored."""
        question = self._open_queries.get(response.id)
        if question is None or question.lamport_time != response.lamport_time or response.is_ack:
            return
        question.payloads.setdefault(response.node, response.payload)
        if len(question.payloads) >= question.asked:
            question.timer.cancel()
            self._close_query(response.id)

    def _close_query(self, id_: int) -> None:
        question = self._open_queries.pop(id_)
        self._effects.append(QueryResult(id_, question.payloads, question.asked))

    def _on_user_message(self, payload: bytes) -> None:
        try:
            match payload[:1]:
                case queries.KIND:
                    self._handle_query(payload)
                    return
                case queries.RESPONSE:
                    self._record_response(queries.decode_response(payload))
                    return
                case queries.RELAY:
                    self._relay_response(payload)
                    return
            message = serf_messages.decode(payload)
        except Malformed as error:
            self._warn(f"dropped a Serf message: {error}")
            return
        match message:
            case LeaveIntent():
                is_new, queue = self._handle_leave_intent(message), self._intents_queue
            case JoinIntent():
                is_new, queue = self._handle_join_intent(message), self._intents_queue
            case EventMessage():
                is_new, queue = self._handle_user_event(message), self._events_queue
            case None:
                return
        if is_new:
            self._queue_broadcast(queue, message)

    def _take_user_broadcasts(self, bytes_free: int, count_max: int) -> list[bytes]:
        limit = self._compute_retransmit_limit()
        intents = self._intents_queue.take_for_packet(bytes_free, wire.COMPOUND_OVERHEAD, limit, count_max)
        bytes_free -= wire.compound_size(intents)
        events = self._events_queue.take_for_packet(
            bytes_free, wire.COMPOUND_OVERHEAD, limit, count_max - len(intents)
        )
        return intents + events

    def _has_broadcasts(self) -> bool:
        return super()._has_broadcasts() or len(self._intents_queue) > 0 or len(self._events_queue) > 0

    def _handle_user_event(self, event: EventMessage) -> bool:
        """Deliver a user event unless it is a duplicate or too old, and return whether to rebroadcast it."""
        self._event_clock.witness(event.lamport_time)
        size = self.config.event_buffer
        if event.lamport_time < max(self._event_time_min, self._event_clock.time - size):
            return False
        slot = event.lamport_time % size
        seen = self._events[slot]
        if seen is None or seen.lamport_time != event.lamport_time:
            seen = EventBucket(event.lamport_time, ())
        if (event.name, event.payload) in seen.events:
            return False
        self._events[slot] = EventBucket(event.lamport_time, (*seen.events, (event.name, event.payload)))
        self._effects.append(UserEvent(event.lamport_time, event.name, event.payload, event.coalesce))
        return True

    # --- push/pull

    def _encode_user_state(self, join: bool) -> bytes:
        state = UserState(
            lamport_time=self._clock.time,
            status_times={record.name: record.status_time for record in self._records.values()},
            left=tuple(self._left),
            event_time=self._event_clock.time,
            events=tuple(self._events),
            query_time=self._query_clock.time,
        )
        return serf_messages.encode_state(state)

    def _merge_user_state(self, state: bytes, join: bool) -> None:
        if not state:
            return
        remote = serf_messages.decode_state(state)
        for clock, time in (
            (self._clock, remote.lamport_time),
            (self._event_clock, remote.event_time),
            (self._query_clock, remote.query_time),
        ):
            # Subtract 1, because no message has used the peer's current time yet.
            clock.witness(time - 1)
        left = dict.fromkeys(remote.left)
        for name in left:
            # The leave intent must have been newer than the member's status time.
            time = min(remote.status_times.get(name, 0) + 1, serf_messages.LAMPORT_MAX)
            self._handle_leave_intent(LeaveIntent(time, name))
        get, now = self._records.get, self._clock.time
        for name, time in remote.status_times.items():
            record = get(name)
            known = record is not None and time <= record.status_time and time < now
            if not known and name not in left:
                self._handle_join_intent(JoinIntent(time, name))
        if join and self._joins_pending:
            self._event_time_min = max(self._event_time_min, remote.event_time)
        for events in remote.events:
            if events is not None:
                for event_name, payload in events.events:
                    self._handle_user_event(
                        EventMessage(events.lamport_time, event_name, payload, coalesce=False)
                    )


def join_instantly(cores: Sequence[Gossip]) -> None:
    """Make new agents in one process members of one converged pool, without exchanging messages.

    The agents share their member records copy-on-write, so memory stays far below agents × members.
    """
    nodes = {core.name: copy.copy(core._me) for core in cores}
    records = {core.name: copy.copy(core._records[core.name]) for core in cores}
    for core in cores:
        core._add_shared_nodes(nodes)
        core._records = CopyOnWriteDict(records)
