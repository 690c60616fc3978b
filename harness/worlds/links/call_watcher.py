"""Follows the calls in the TCP packets that the switch forwards, and injects faults into them.

Rules
-----
1. The watcher is no relay: it accepts no connection, and confirms no delivery. Both ends therefore see cuts,
   refusals and dead peers as they would without it.
2. Only the connection that a fault has hit loses or gains a packet. Only `error` changes packets.
3. `lose-response` drops the packet with the response, and `reset` the one with the request. Both ends then
   get a reset, and another for each packet that they still send.
4. `kill-caller` is like `reset`, but the caller hears nothing until the fault ends. The harness kills it.
5. `delay` keeps the caller's packets from the request on, until the fault ends. If the caller has closed the
   connection by then, the callee learns that a little later, so that it has time to act on the request.
6. If the start of a connection was not seen, the end with the higher port is the caller, until the
   other end opens a stream of HTTP/2.
7. A request has reached the callee once its TCP has acknowledged it. Earlier bytes are not its response.
8. `lose-response` hits the first response to any matching request, so a long poll does not hold it up.
9. A turn or size of 0.3.0 still matches a packet of HTTP/2 or MySQL. If that has no call, `lose-response`
   waits for the connection's next response.
10. A frame that no fault can take is passed on first, and read in a batch or before the next step.
11. `error` edits a connection from its next request on (`links.error_responses`). It does so on the callee's
    side, so the record and the other faults see the connection as its caller does.
"""

from __future__ import annotations

import heapq
import math
import re
from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from itertools import count
from typing import Any

from splitbrain.harness.worlds.links.call_log import CallLog, encode_call
from splitbrain.harness.worlds.links.error_responses import EditedConnection, ErrorResponder
from splitbrain.harness.worlds.links.frames import (
    IP_OFFSET,
    build_reset,
    subtract_sequences,
)
from splitbrain.harness.worlds.links.held_packets import (
    ACK,
    FIN,
    QUEUE_PACKETS_MAX,
    RST,
    SEQUENCE_SPACE,
    SYN,
    TcpSegment,
)
from splitbrain.harness.worlds.links.protocols import Conversation, WatchedCall
from splitbrain.harness.worlds.links.splice import Splice
from splitbrain.harness.worlds.links.wire import http2
from splitbrain.harness.worlds.links.wire.ids import FollowedIds

_CONNECTIONS_MAX = 10_000
_BACKLOG_MAX = 16
"""How many frames are read in one go. Reading each at once would take the processor from its receiver."""
_PLACES_MAX = 600
"""How many places fit into one response to the harness."""
_EARLY_BYTES_MAX, _EARLY_SEGMENTS_MAX = 4 << 20, 512
_CLOSE_DELAY_SECONDS = 0.25
_FORMER_PATTERN = re.compile(r"turn|bytes| port|\d")
"""Tells a pattern for turns or sizes from one that matches them by chance, such as `*` or `*port*`."""


@dataclass(slots=True, eq=False)
class _Connection:
    caller: bytes
    """The caller's address and port."""
    conversation: Conversation
    is_caller_known: bool
    expected: dict[bytes, int] = field(default_factory=dict)
    """The next sequence number of each end."""
    early: dict[bytes, dict[int, bytes]] = field(default_factory=dict)
    """The payloads of each end that wait behind a gap, by sequence number."""
    is_broken: bool = False
    hides_close_until: float = 0.0
    closed_ends: set[bytes] = field(default_factory=set)
    undelivered: tuple[WatchedCall, int] | None = None
    """A delayed call, and the sequence number after its first packet."""
    callee_ack: int | None = None
    edited: EditedConnection | None = None


@dataclass(slots=True)
class _Fault:
    action: str
    links: Sequence[list[str]]
    pattern: str
    call: WatchedCall | None = None
    connection: _Connection | None = None
    held: list[bytes] = field(default_factory=list)
    awaited: set[WatchedCall] = field(default_factory=set)
    """The matching calls, while `lose-response` waits for a response."""
    formerly_named: set[_Connection] = field(default_factory=set)
    """The connections whose next response matches by a former name."""

    def choose_request(self, connection: _Connection, begun: Sequence[WatchedCall]) -> None:
        """Look for the fault's call in the caller's last packet."""
        conversation = connection.conversation
        matching = [call for call in begun if fnmatchcase(call.request, self.pattern)]
        renamed = conversation.former_statement_names
        matching = matching or [call for call in begun if renamed.get(call.request) == self.pattern]
        former = conversation.former_name
        if former and _FORMER_PATTERN.search(self.pattern) and fnmatchcase(former, self.pattern):
            matching = [*begun, *conversation.continued]
            if not matching and self.action == "lose-response":
                self.formerly_named.add(connection)
            elif not matching:
                matching = [WatchedCall(former)]
        if self.action == "lose-response":
            self.awaited.update(matching)
        elif matching:
            self.call, self.connection = matching[0], connection

    def choose_response(self, connection: _Connection, ended: Sequence[WatchedCall]) -> None:
        matching = (one for one in ended if one in self.awaited or connection in self.formerly_named)
        if call := next((one for one in matching if one.has_response), None):
            self.call, self.connection = call, connection


class CallWatcher:
    """A filter for the switch's TCP frames. Times are seconds on any one clock."""

    def __init__(self) -> None:
        self._outbox: list[tuple[float, int, bytes]] = []
        """A heap of the frames that the switch must send, ordered by due time."""
        self._numbers = count()
        self._connections = OrderedDict[frozenset[bytes], _Connection]()
        self._fault: _Fault | None = None
        self._places = OrderedDict[tuple[str, str, str], float]()
        """When each caller last sent each request to each callee."""
        self._log = CallLog()
        self._backlog = deque[tuple[bytes, TcpSegment, list[str], float]]()
        self._followed = FollowedIds()
        self._responder = ErrorResponder(self._log)

    def handle_request(self, request: Mapping[str, Any], now: float) -> Any:
        """Perform a step of `real.call_watching`, and return its result."""
        self._read_backlog()
        fault = self._fault
        match request["step"]:
            case "places":
                return [[*place, now - seen] for place, seen in self._places.items()]
            case "record":
                return {"now": now, "calls": self._log.read_page(request["start"]), "count": self._log.count}
            case "load":
                return self._responder.busy_seconds / max(now - self._responder.stopped_at, 1.0)
            case "follow":
                self._followed.add_block_of(request["id"])
            case "arm":
                self._disarm(now)
                self._fault = _Fault(request["action"], request["links"], request["pattern"])
            case "refuse":
                self._disarm(now)
                live = (one for one in self._connections.values() if not one.closed_ends)
                return self._responder.start(request, [(one.caller, one.conversation) for one in live], now)
            case "accept":
                return self._responder.stop(now)
            case "paused":
                self._responder.paused = request["nodes"]
            case "disarm":
                self._disarm(now)
        return {
            "now": now,
            "calls": [encode_call(fault.call)] if fault and fault.call and fault.call.fault else [],
        }

    def note_work(self, seconds: float) -> None:
        """Count time that the switch has spent on packets. Edited connections cost it more than others."""
        if self._responder.stopped_at < math.inf:
            self._responder.busy_seconds += seconds

    def inspect(self, frame: bytes, sender: str, receiver: str, now: float) -> None:
        """Put the frame into the outbox, unless a fault takes it."""
        segment = TcpSegment.parse(frame[IP_OFFSET:])
        if segment is None or len(segment.tcp_header) < 20:
            self._send(frame, now)
        elif self._may_intercept(segment, now):
            self._read_backlog()
            if edited := self._find_edited(segment, is_request=False):
                self._responder.receive(edited, segment, now, is_request=False)
            elif not self._intercept(frame, segment, [sender, receiver], now):
                self._send(frame, now)
        else:
            self._send(frame, now)
            self._backlog.append((frame, segment, [sender, receiver], now))
            if len(self._backlog) >= _BACKLOG_MAX:
                self._read_backlog()

    def _read_backlog(self) -> None:
        """Follow the calls in the frames that were passed on unread."""
        while self._backlog:
            self._intercept(*self._backlog.popleft())

    def _may_intercept(self, segment: TcpSegment, now: float) -> bool:
        known = self._connections.get(frozenset(_list_ends(segment)))
        is_affected = known and (known.is_broken or known.edited or now < known.hides_close_until)
        return bool(self._fault or self._responder.refusals or is_affected)

    def _find_edited(self, segment: TcpSegment, *, is_request: bool) -> EditedConnection | None:
        """Return the segment's connection, if that is edited and the segment goes in the given direction."""
        ends = _list_ends(segment)
        known = self._connections.get(frozenset(ends))
        return known.edited if known and (known.caller == ends[0]) == is_request else None

    def release_due_frames(self, now: float) -> Iterator[bytes]:
        while self.find_next_release_time() <= now:
            for frame, link in self._responder.take_due_frames(now):
                segment = TcpSegment.parse(frame[IP_OFFSET:])
                if not (link and segment and self._intercept(frame, segment, link, now)):
                    yield frame
            if self._outbox and self._outbox[0][0] <= now:
                frame = heapq.heappop(self._outbox)[2]
                segment = TcpSegment.parse(frame[IP_OFFSET:]) if self._responder.has_edited else None
                if segment and (edited := self._find_edited(segment, is_request=True)):
                    self._responder.receive(edited, segment, now, is_request=True)
                else:
                    yield frame

    def find_next_release_time(self) -> float:
        return min(self._outbox[0][0] if self._outbox else math.inf, self._responder.due)

    def _send(self, frame: bytes, due: float) -> None:
        heapq.heappush(self._outbox, (due, next(self._numbers), frame))

    def _intercept(self, frame: bytes, segment: TcpSegment, link: list[str], now: float) -> bool:
        source, connection = self._find_connection(segment)
        if connection is None:
            return False
        flags, is_request, fault = segment.tcp_header[13], source == connection.caller, self._fault
        if connection.is_broken:
            is_muted = fault and fault.connection is connection and fault.action == "kill-caller"
            if not (flags & RST or is_muted):
                self._send(build_reset(frame, segment, is_reply=True), now)
            return True
        _skip_missed_bytes(connection, source, segment)
        if is_request and self._responder.is_refusing(link):
            self._try_to_edit(connection, frame, segment, link)
        data = _take_new_bytes(connection, source, segment)
        if is_request:
            calls = connection.conversation.feed(data, is_request=True) if data else []
        else:
            calls = _follow_callee(connection, segment, data, now)
        self._record(calls, link if is_request else link[::-1], now)
        if data and is_request:
            self._responder.note_requests(link, connection.conversation, connection.edited, calls, data)
        elif data:
            self._responder.note_responses(link[0], connection.conversation, calls, now)
        if data and fault and not fault.call:
            if not is_request:
                fault.choose_response(connection, calls)
            elif link in fault.links:
                fault.choose_request(connection, [call for call in calls if call.ended is None])
        if fault and fault.call and not fault.call.number:  # a packet without a call, which is no place
            self._add_to_log(fault.call, link, now)
        if fault and fault.call and fault.connection is connection:
            if fault.action != "delay":
                connection.is_broken = True
                # The diagram of another operation must not show a message of this packet as delivered.
                for call in {fault.call, *(one for one in calls if one.has_ids and one.outcome != "closed")}:
                    self._mark_as_hit(call, fault.action)
                self._send(build_reset(frame, segment, is_reply=False), now)
                if fault.action != "kill-caller":
                    self._send(build_reset(frame, segment, is_reply=True), now)
            elif is_request and (segment.length or flags & RST):
                if not fault.held:
                    self._mark_as_hit(fault.call, fault.action)
                    connection.undelivered = fault.call, connection.expected[source]
                if len(fault.held) < QUEUE_PACKETS_MAX:
                    fault.held.append(frame)
                return True
        if is_request and flags & (FIN | RST) and now < connection.hides_close_until:
            self._send(frame, connection.hides_close_until)
            return True
        if connection.is_broken or flags & (RST if is_request else RST | FIN):
            for call in connection.conversation.list_pending_calls():
                call.ended, call.outcome = now, "closed"
            connection.conversation.forget()
        return connection.is_broken

    def _try_to_edit(
        self, connection: _Connection, frame: bytes, segment: TcpSegment, link: list[str]
    ) -> None:
        """Take the connection over if the caller's segment is its next one, and begins a request."""
        if connection.edited or not segment.payload or any(connection.early.values()):
            return
        caller, callee = _list_ends(segment)
        gap = subtract_sequences(segment.sequence, connection.expected.get(caller, segment.sequence))
        protocol = connection.conversation.find_protocol_at_boundary(segment.payload)
        if protocol and not gap and callee not in connection.closed_ends:
            sequence = connection.expected.get(callee, segment.acknowledgement)
            ack = segment.sequence if connection.callee_ack is None else connection.callee_ack
            splice = Splice(frame, segment, sequence, ack)
            connection.edited = self._responder.edit(splice, link, connection.conversation, protocol)

    def _find_connection(self, segment: TcpSegment) -> tuple[bytes, _Connection | None]:
        """Return the sender's end, and its connection unless that is unknown and idle."""
        header, ends = segment.tcp_header, _list_ends(segment)
        is_new = header[13] & (SYN | ACK) == SYN
        key = frozenset(ends)
        if is_new or (segment.payload and key not in self._connections):
            caller, callee = ends if is_new else sorted(ends, reverse=True)
            dropped = self._connections.pop(key, None)
            if len(self._connections) >= _CONNECTIONS_MAX:
                _, dropped = self._connections.popitem(last=False)
            if dropped and dropped.edited:
                self._responder.forget(dropped.edited)
            self._connections[key] = _Connection(caller, self._start_conversation(callee, is_new), is_new)
        if connection := self._connections.get(key):
            if not connection.is_caller_known and http2.has_request(segment.payload):
                connection.is_caller_known = True
                if connection.caller != ends[0]:  # gRPC's usual port, 50051, is above many clients' ports
                    connection.caller = ends[0]
                    connection.conversation = self._start_conversation(ends[1], is_new=False)
            if header[13] & (FIN | RST):
                connection.closed_ends.update(ends if header[13] & RST else ends[:1])
            # Closed connections are evicted first, so that they do not displace a pool's idle ones.
            is_needed = connection.is_broken or connection.undelivered or connection.hides_close_until
            self._connections.move_to_end(key, last=bool(is_needed) or len(connection.closed_ends) < 2)
        return ends[0], connection

    def _start_conversation(self, callee: bytes, is_new: bool) -> Conversation:
        return Conversation(int.from_bytes(callee[:2]), is_new=is_new, followed=self._followed)

    def _record(self, calls: Sequence[WatchedCall], link: list[str], now: float) -> None:
        """Record the calls that a packet begins or ends. `link` has the caller first."""
        for call in calls:
            if not call.number:
                self._add_to_log(call, link, now)
            if call.outcome != "unanswered":
                call.ended = now
                self._log.note_end(call)
                continue
            self._places[place := (call.caller, call.callee, call.request)] = now
            self._places.move_to_end(place)
            if len(self._places) > _PLACES_MAX:
                self._places.popitem(last=False)

    def _add_to_log(self, call: WatchedCall, link: list[str], now: float) -> None:
        (call.caller, call.callee), call.sent = link, now
        self._log.add(call)

    def _mark_as_hit(self, call: WatchedCall, action: str) -> None:
        call.fault = action
        self._log.note_hit(call)

    def _disarm(self, now: float) -> None:
        fault, self._fault = self._fault, None
        if fault and fault.connection and fault.held:
            fault.connection.hides_close_until = now + _CLOSE_DELAY_SECONDS
            for number, frame in enumerate(fault.held):
                segment = TcpSegment.parse(frame[IP_OFFSET:])
                is_close = number > 0 and segment is not None and segment.tcp_header[13] & (FIN | RST) > 0
                self._send(frame, now + _CLOSE_DELAY_SECONDS * is_close)


def _list_ends(segment: TcpSegment) -> list[bytes]:
    """Return the port and address of the sender, and those of the receiver."""
    addresses, header = segment.addresses, segment.tcp_header
    half = len(addresses) // 2
    return [header[:2] + addresses[:half], header[2:4] + addresses[half:]]


def _follow_callee(
    connection: _Connection, segment: TcpSegment, data: bytes, now: float
) -> list[WatchedCall]:
    """Note the calls that the callee's segment acknowledges. Return those that its new bytes end."""
    if segment.tcp_header[13] & ACK:
        connection.callee_ack = segment.acknowledgement
    if connection.undelivered and segment.tcp_header[13] & (ACK | RST) == ACK:
        call, end = connection.undelivered
        if not _count_unacknowledged_bytes(segment, end):
            call.delivered, connection.undelivered = now, None
    sent = connection.expected.get(connection.caller)
    behind = 0 if sent is None else _count_unacknowledged_bytes(segment, sent)
    return connection.conversation.feed(data, is_request=False, unacknowledged=behind) if data else []


def _count_unacknowledged_bytes(segment: TcpSegment, end: int) -> int:
    """Return how far the segment's acknowledgement is behind the sequence number `end`."""
    return max(0, subtract_sequences(end, segment.acknowledgement))


def _take_new_bytes(connection: _Connection, source: bytes, segment: TcpSegment) -> bytes:
    """Return the bytes that the receiver can read because of this segment.

    A cut leaves a gap, which a retransmission fills. HTTP/2's headers cannot be decoded without those bytes.
    """
    if not segment.payload:
        return b""
    start, data = connection.expected.get(source, segment.sequence), b""
    early = connection.early.setdefault(source, {})
    if not early and start % SEQUENCE_SPACE == segment.sequence:
        connection.expected[source] = start + len(segment.payload)
        return segment.payload
    early[segment.sequence] = max(segment.payload, early.get(segment.sequence, b""), key=len)
    for sequence in sorted(early, key=lambda one: subtract_sequences(one, start)):
        if (seen := subtract_sequences(start + len(data), sequence)) < 0:
            break
        data += early.pop(sequence)[seen:]
    connection.expected[source] = start + len(data)
    if len(early) > _EARLY_SEGMENTS_MAX or sum(map(len, early.values())) > _EARLY_BYTES_MAX:
        _give_up_on_gap(connection, source)
    return data


def _skip_missed_bytes(connection: _Connection, source: bytes, segment: TcpSegment) -> None:
    """Give up on a gap whose bytes the segment acknowledges, because they will not be sent again."""
    for end, early in connection.early.items():
        if early and end != source and segment.tcp_header[13] & ACK:
            acknowledged = segment.acknowledgement
            if subtract_sequences(acknowledged, connection.expected[end]) > 0:
                _give_up_on_gap(connection, end)


def _give_up_on_gap(connection: _Connection, source: bytes) -> None:
    start, early = connection.expected[source], connection.early[source]
    connection.expected[source] += max(subtract_sequences(one + len(early[one]), start) for one in early)
    early.clear()
    connection.conversation.forget()
