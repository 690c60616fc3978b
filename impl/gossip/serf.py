"""Serf's user events and queries, on top of its membership (`serf_membership`). `Gossip` is the interface for
the caller, which does the I/O.

Rules
-----
1. Each user event is delivered once, in no particular order.
2. Queries are rebroadcast, acked and answered: see `queries`.

`Gossip` also dispatches every received Serf message, and exchanges Serf's state in each push/pull.

Source: serf.go (`UserEvent`, `Query`), delegate.go (`LocalState`, `MergeRemoteState`).
"""

from __future__ import annotations

import copy
import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from . import formulas, queries, serf_messages, wire
from .broadcasts import TransmitQueue
from .config import Config
from .copy_on_write import CopyOnWriteDict
from .effects import Address, Query, QueryResult, UserEvent
from .errors import InvalidName, MalformedMessage, PayloadTooLarge
from .serf_membership import LamportClock, SerfMembership
from .serf_messages import EventMessage, EventsAtLamportTime, JoinIntent, LeaveIntent, SerfPushPullState
from .table import Node
from .timers import Timer
from .wire import ALIVE

__all__ = ["NAME_BYTES_MAX", "Gossip", "LamportClock", "join_pool_without_messages"]

NAME_BYTES_MAX = 128
_PROTOCOL_RELAY = 5


@dataclass(slots=True)
class _PendingQuery:
    """A query from this agent that is still collecting responses."""

    lamport_time: int
    asked: int
    timer: Timer
    payloads: dict[str, bytes]


class Gossip(SerfMembership):
    """One agent's Serf instance in a gossip pool.

    The constructor raises `InvalidName` for a bad node name, `PayloadTooLarge` if the tags are too large, and
    ValueError for an invalid IP address.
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
        super().__init__(name, address, tags, config, random, now_ns)
        self._event_clock, self._query_clock = LamportClock(), LamportClock()
        self._events_queue = TransmitQueue(config.queue_depth_max)
        self._events: list[EventsAtLamportTime | None] = [None] * config.event_buffer
        self._event_time_min = 0
        self._recent_queries = queries.RecentQueries(config.event_buffer)
        self._open_queries: dict[int, _PendingQuery] = {}

    # --- interface for the shell

    def send_user_event(self, name: str, payload: bytes, coalesce: bool, now_ns: int) -> None:
        """Send a user event to all members, including this agent. Raises `PayloadTooLarge`."""
        self._advance_clock(now_ns)
        event = EventMessage(self._event_clock.time, name, payload, coalesce)
        size, size_max = len(serf_messages.encode(event)), self.config.user_event_bytes_max
        if size > size_max:
            raise PayloadTooLarge(f"user event {name!r} takes {size} bytes, {size_max} are allowed")
        self._event_clock.increment()
        self._handle_user_event(event)
        self._queue_broadcast(self._events_queue, event)

    def send_query(self, name: str, payload: bytes, relay_factor: int, now_ns: int) -> int:
        """Send a query to all members, including this agent, and return its id.

        A `QueryResult` effect with that id follows. Raises `PayloadTooLarge`.
        """
        self._advance_clock(now_ns)
        id_ = self._random.getrandbits(31)
        query = Query(
            self._query_clock.time, id_, name, payload, self._me.address, self.name, relay_factor=relay_factor
        )
        timeout_ns = formulas.compute_query_timeout_ns(self.config.gossip_interval_ns, self._table.live_count)
        encoded = queries.encode(query, timeout_ns)
        if len(encoded) > queries.BYTES_MAX:
            raise PayloadTooLarge(
                f"query {name!r} takes {len(encoded)} bytes, {queries.BYTES_MAX} are allowed"
            )
        timer = self._timers.call_at(self._now + timeout_ns, partial(self._finish_query, id_))
        self._open_queries[id_] = _PendingQuery(query.lamport_time, self._table.live_count, timer, {})
        self._handle_query(encoded)
        return id_

    def respond_to_query(self, query: Query, payload: bytes, now_ns: int) -> None:
        """Send `payload` to the originator of `query` as this agent's response."""
        self._advance_clock(now_ns)
        self._send_query_response(query, queries.Response(query.lamport_time, query.id, self.name, payload))

    # --- messages

    def _handle_query(self, payload: bytes) -> None:
        """Rebroadcast a new query, and deliver it if this agent passes its filters.

        Raises MalformedMessage.
        """
        query = queries.decode(payload)
        self._query_clock.advance_past(query.lamport_time)
        if not self._recent_queries.add_if_new(query, self._query_clock.time):
            return
        if queries.should_rebroadcast(query):
            self._events_queue.add(wire.encode(wire.UserMessage(payload)))
        if queries.is_selected_by_filters(query, self.name, self._records[self.name].tags):
            if queries.is_ack_requested(query):
                self._send_query_response(
                    query, queries.Response(query.lamport_time, query.id, self.name, b"", True)
                )
            self._effects.append(query)

    def _send_query_response(self, query: Query, response: queries.Response) -> None:
        """Send `response` to the agent that started `query`.

        Also send it through `query.relay_factor` random members, if the pool is large enough. Source: Serf's
        `relayResponse`.
        """
        if query.asker == self._me.address:
            self._record_response(response)
            return
        message = queries.encode_response(response)
        self._send_alone(query.asker, query.asker_name, message)
        if 0 < query.relay_factor < len(self._records):
            relay = queries.encode_relayed_response(query.asker, query.asker_name, message)
            for node in self._table.pick_random_nodes(query.relay_factor, self._can_relay_query_responses):
                self._send_alone(node.address, node.name, relay)

    def _send_alone(self, to: Address, name: str, message: bytes) -> None:
        """Send a Serf message to a member without any queued broadcast, as memberlist's `SendToAddress` does.

        Otherwise responses would use up a query's few retransmissions on the member that has sent it.
        """
        self._send_compound_packet(to, [wire.encode(wire.UserMessage(message))], self._table.get(name))

    def _can_relay_query_responses(self, node: Node) -> bool:
        return node is not self._me and node.state is ALIVE and node.versions[1] >= _PROTOCOL_RELAY

    def _relay_query_response(self, payload: bytes) -> None:
        """Forward a relayed response to the query's originator. Raises MalformedMessage."""
        to, name, message = queries.decode_relayed_response(payload)
        self._send_alone(to, name, message)

    def _record_response(self, response: queries.Response) -> None:
        """Record a response to an open query. Acks, duplicates and late responses are ignored."""
        question = self._open_queries.get(response.id)
        if question is None or question.lamport_time != response.lamport_time or response.is_ack:
            return
        question.payloads.setdefault(response.node, response.payload)
        if len(question.payloads) >= question.asked:
            question.timer.cancel()
            self._finish_query(response.id)

    def _finish_query(self, id_: int) -> None:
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
                    self._relay_query_response(payload)
                    return
            message = serf_messages.decode(payload)
        except MalformedMessage as error:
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
        intents = self._intents_queue.take_broadcasts_for_packet(
            bytes_free, wire.COMPOUND_OVERHEAD, limit, count_max
        )
        bytes_free -= wire.compute_compound_size(intents)
        events = self._events_queue.take_broadcasts_for_packet(
            bytes_free, wire.COMPOUND_OVERHEAD, limit, count_max - len(intents)
        )
        return intents + events

    def _has_broadcasts(self) -> bool:
        return super()._has_broadcasts() or len(self._intents_queue) > 0 or len(self._events_queue) > 0

    def _handle_user_event(self, event: EventMessage) -> bool:
        """Deliver a user event unless it is a duplicate or too old, and return whether to rebroadcast it."""
        self._event_clock.advance_past(event.lamport_time)
        size = self.config.event_buffer
        if event.lamport_time < max(self._event_time_min, self._event_clock.time - size):
            return False
        slot = event.lamport_time % size
        seen = self._events[slot]
        if seen is None or seen.lamport_time != event.lamport_time:
            seen = EventsAtLamportTime(event.lamport_time, ())
        if (event.name, event.payload) in seen.events:
            return False
        self._events[slot] = EventsAtLamportTime(
            event.lamport_time, (*seen.events, (event.name, event.payload))
        )
        self._effects.append(UserEvent(event.lamport_time, event.name, event.payload, event.coalesce))
        return True

    # --- push/pull

    def _encode_user_state(self, join: bool) -> bytes:
        state = SerfPushPullState(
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
            clock.advance_past(time - 1)
        left = dict.fromkeys(remote.left)
        for name in left:
            # The peer may have missed a return. If the member is really gone, memberlist finds that out.
            record = self._records.get(name)
            if record is None:
                self.on_unknown_member_left(name)
            if name != self.name and (record is None or record.status == "alive"):
                continue
            # The leave intent must have been newer than the member's status time.
            time = min(remote.status_times.get(name, 0) + 1, serf_messages.LAMPORT_MAX)
            self._handle_leave_intent(LeaveIntent(time, name))
        get, now = self._records.get, self._clock.time
        for name, time in remote.status_times.items():
            record = get(name)
            known = record is not None and time <= record.status_time and time < now
            if known or name in left:
                continue
            if name == self.name and self._phase == "member" and not self._joins_pending:
                self._handle_leave_intent(LeaveIntent(time, name))  # one may have set that time: refute it
            else:
                self._handle_join_intent(JoinIntent(time, name))
        if join and self._joins_pending:
            self._event_time_min = max(self._event_time_min, remote.event_time)
        for events in remote.events:
            if events is not None:
                for event_name, payload in events.events:
                    self._handle_user_event(
                        EventMessage(events.lamport_time, event_name, payload, coalesce=False)
                    )


def join_pool_without_messages(cores: Sequence[Gossip]) -> None:
    """Put newly created agents into one pool without exchanging any messages.

    Afterwards each agent in `cores` knows all the others as live members. The agents share their member
    records copy-on-write, so memory stays far below agents × members.
    """
    nodes = {core.name: copy.copy(core._me) for core in cores}
    records = {core.name: copy.copy(core._records[core.name]) for core in cores}
    for core in cores:
        core._add_shared_member_records(nodes)
        core._records = CopyOnWriteDict(records)
