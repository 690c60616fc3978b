"""Simulated TCP connections: the transport that a process sees, and the kernel's behaviour behind it.

Rules
-----
1. Bytes arrive in order or not at all. A segment that cannot pass holds up all later ones, and is
   retransmitted with exponential backoff. A connection with no acknowledgement for `UNACKNOWLEDGED_NS_MAX`
   breaks, as the agents' real sockets do. The peer finds out when it next sends data or a keep-alive probe.
2. A segment that arrives but cannot be acknowledged is delivered, and the sender's connection still breaks.
3. Closing a connection sends the written data and then a FIN. The death of its process does the same, except
   for data that the kernel had not yet accepted. If received data is unread, or more arrives later, the peer
   gets a reset.
4. An idle connection whose peer may be gone sends a keep-alive probe, and breaks if that goes unanswered.
   Both ends of a connection over a cut link do so.
5. A host without power sends nothing more, though segments in flight still arrive. Afterwards, it answers
   segments for its former connections with a reset.

The model has one segment per write, not packets. There is no congestion control or flow control: a peer that
does not read still receives everything.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections import deque
from collections.abc import Iterable
from contextvars import copy_context
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

from splitbrain.harness.worlds import ORDINARY
from splitbrain.harness.worlds.attempts import ATTEMPT, get_unfinished_attempt
from splitbrain.harness.worlds.sim.hosts import OneWayLink
from splitbrain.harness.worlds.sim.loop import Callback
from splitbrain.harness.worlds.sim.process import Process, make_harness_context

if TYPE_CHECKING:
    from splitbrain.harness.worlds.sim.network import Network

MILLISECOND = 1_000_000
SECOND = 1_000_000_000

RETRANSMIT_NS_MIN = 200 * MILLISECOND
"""The first retransmission timeout (TCP_RTO_MIN). It doubles with each retry."""
UNACKNOWLEDGED_NS_MAX = 5 * SECOND
"""TCP_USER_TIMEOUT, as proconsul sets it."""
IDLE_NS_MAX = 15 * SECOND
"""TCP_KEEPIDLE and TCP_KEEPINTVL, as proconsul sets them: the idle time before a keep-alive probe, and the
time after which an unanswered probe breaks the connection."""

SEND_BUFFER_BYTES = 256 * 1024
"""The size of the kernel's send buffer. Only the excess counts as the transport's write buffer."""
HIGH_WATER_BYTES = 64 * 1024
"""asyncio's default high-water mark for the write buffer."""

DATA, FIN = range(2)
"""Kinds of segments."""


def make_connection_error(error_code: int) -> OSError:
    """Return the OSError for the errno `error_code`, such as a ConnectionResetError for ECONNRESET."""
    return OSError(error_code, os.strerror(error_code))


class ConnectionEnd(asyncio.Transport):
    """One end of a simulated TCP connection: an asyncio transport, and the kernel's state for it."""

    peer: ConnectionEnd

    def __init__(
        self, network: Network, wire: OneWayLink, address: tuple[str, int], process: Process | None
    ) -> None:
        super().__init__()
        self.host = host = wire.source
        self.wire = wire
        """The wire to the peer's host."""
        self.address = address
        self.process = process
        self.context = copy_context() if process is None else process.context.copy()
        """The context in which the protocol's callbacks run."""
        self._network = network
        self._loop = network.loop
        self._protocol: asyncio.Protocol | None = None
        self._closing = False
        """Whether the process can no longer write."""
        self._closed = False
        """Whether the process can no longer read, because it closed the connection or lost it."""
        self._gone = False
        """Whether the kernel has forgotten the connection, and answers its segments with a reset."""
        self._heard_ns = network.loop.now_ns
        """The time of the last segment or acknowledgement from the peer."""
        # Sending
        self._flight: deque[tuple[int, bytes]] = deque()
        """Segments that have not arrived, in order."""
        self._flight_bytes = 0
        self._sent = 0
        """The number of segments sent."""
        self._arrived = 0
        """The number of segments that have reached the peer."""
        self._lost = 0
        """The number of the first lost segment. It awaits retransmission as long as this exceeds
        `_arrived`."""
        self._ended = False
        """Whether a FIN has been sent."""
        self._end_arrived = False
        """Whether the FIN has reached the peer."""
        self._last_arrival_ns = 0
        self._stuck = False
        """Whether the first segment in flight could not pass, and awaits retransmission."""
        self._stuck_since_ns = 0
        self._retransmit_ns = 0
        self._unacknowledged_since_ns: int | None = None
        """The arrival time of the oldest segment whose acknowledgement was blocked, or None."""
        self._keep_alive_pending = False
        self._writing_paused = False
        self._high, self._low = HIGH_WATER_BYTES, HIGH_WATER_BYTES // 4
        # Receiving
        self._unread: deque[tuple[int, bytes]] = deque()
        self._reading_paused = False
        host.ends[self] = None

    # --- What the process sees

    def attach_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Attach the protocol, call its `connection_made`, and deliver any data that has already arrived."""
        self._extra = {"sockname": self.address, "peername": self.peer.address, "socket": None}
        self.set_protocol(protocol)
        protocol.connection_made(self)
        if self._unread:
            self._loop.call_soon(self._deliver_to_protocol, context=self.context)

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        if isinstance(protocol, asyncio.BufferedProtocol):
            raise self._loop.report_unsimulated_call("a stream with a BufferedProtocol", "Protocol")
        self._protocol = cast(asyncio.Protocol, protocol)

    def is_closing(self) -> bool:
        return self._closing

    def is_closed(self) -> bool:
        """Return whether the connection was closed or broken, so that the process can no longer use it."""
        return self._closed

    def write(self, data: Any) -> None:
        process = self.process
        if self._ended and not self._closing:
            raise RuntimeError("Cannot call write() after write_eof()")  # asyncio's message
        if data and not self._closing and not self._ended and (process is None or process.alive):
            if process is None and self.peer.process is not None:
                # Attribute the server's handling of this request to the client's operation (`ledger`).
                self.peer.context.run(ATTEMPT.set, get_unfinished_attempt())
            self._send_segment(DATA, bytes(data))

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """Send a FIN. The peer can still write."""
        if not self._closing and self._is_process_alive():
            self._send_fin()

    def close(self) -> None:
        if not self._closing and self._is_process_alive():
            self._closing = True
            self._notify_connection_lost(None)
            self._send_fin_or_reset()

    def abort(self) -> None:
        """Close the connection, discarding the data that the kernel has not yet accepted."""
        if not self._closed and self._is_process_alive():
            self._closing = True
            self._notify_connection_lost(None)
            self._discard_write_buffer()
            self._send_fin_or_reset()

    def get_write_buffer_size(self) -> int:
        return max(0, self._flight_bytes - SEND_BUFFER_BYTES)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = HIGH_WATER_BYTES if low is None else 4 * low
        self._high, self._low = high, high // 4 if low is None else low
        self._update_flow_control()

    def is_reading(self) -> bool:
        return not self._reading_paused and not self._closing

    def pause_reading(self) -> None:
        self._reading_paused = True

    def resume_reading(self) -> None:
        self._reading_paused = False
        if self._unread:
            self._loop.call_soon(self._deliver_to_protocol, context=self.context)

    def _is_process_alive(self) -> bool:
        return self.process is None or self.process.alive

    # --- Sending

    def _send_segment(self, kind: int, data: bytes) -> None:
        if self._gone:
            return
        self._flight.append((kind, data))
        self._flight_bytes += len(data)
        self._sent = number = self._sent + 1
        if not self._stuck:
            wire, loop = self.wire, self._loop
            wire.segments += 1
            arrival_ns = loop.now_ns + wire.latency_ns
            if wire.shape is not ORDINARY or self._network.departures.listed is not None:
                arrival_ns += self._draw_delay_ns(wire)
            # Segments never overtake each other.
            self._last_arrival_ns = arrival_ns = max(arrival_ns, self._last_arrival_ns)
            loop.schedule(Callback(arrival_ns, self._handle_segment_arrival, (number,), _KERNEL, None))
        if self._flight_bytes > SEND_BUFFER_BYTES:
            self._update_flow_control()

    def _draw_delay_ns(self, wire: OneWayLink) -> int:
        departure = self._network.departures.decide_fault(wire.segment_place, wire.segments, wire.shape)
        if departure is None or departure.kind == "twice":  # the kernel drops duplicates
            return 0
        if departure.kind == "late":
            return departure.delay_ns
        if self._lost <= self._arrived:
            self._lost = self._sent
        return RETRANSMIT_NS_MIN

    def _handle_segment_arrival(self, sequence_number: int) -> None:
        """Deliver the segments in flight, up to the sequence number `sequence_number`, to the other end.

        If the link is cut or the other host is off, start the retransmission timer instead.
        """
        while self._arrived < sequence_number and self._flight and not self._stuck:
            if self.wire.can_deliver():
                self._deliver_next_segment_to_peer()
            else:
                self._stuck = True
                self._stuck_since_ns = self._loop.now_ns
                self._retransmit_ns = RETRANSMIT_NS_MIN
                self._loop.call_at_ns(
                    self._loop.now_ns + RETRANSMIT_NS_MIN, self._retransmit, context=_KERNEL
                )

    def _deliver_next_segment_to_peer(self) -> None:
        """Hand the first segment in flight to the peer, and process its acknowledgement."""
        kind, data = self._flight.popleft()
        self._flight_bytes -= len(data)
        self._arrived += 1
        if self._writing_paused:
            self._update_flow_control()
        loop, peer = self._loop, self.peer
        if not self.wire.back.cut:
            if peer._gone:
                self._fail_connection(make_connection_error(errno.ECONNRESET))
                return
            self._heard_ns = loop.now_ns
        elif self._unacknowledged_since_ns is None:
            self._unacknowledged_since_ns = loop.now_ns
            loop.call_at_ns(loop.now_ns + UNACKNOWLEDGED_NS_MAX, self._check_ack_timeout, context=_KERNEL)
        if peer._gone:
            return
        peer._heard_ns = loop.now_ns
        peer._receive_segment(kind, data)
        if kind == FIN:
            self._end_arrived = True
            if peer._end_arrived:  # closed in both directions
                self._remove_from_host()
                peer._remove_from_host()

    def _retransmit(self) -> None:
        if not self._stuck or self._gone:
            return
        loop = self._loop
        if self.wire.can_deliver_both_ways():
            self._stuck = False
            while self._flight:
                self._deliver_next_segment_to_peer()
        elif loop.now_ns - self._stuck_since_ns >= UNACKNOWLEDGED_NS_MAX:
            self._fail_connection(make_connection_error(errno.ETIMEDOUT))
        else:
            # Only the first segment is retransmitted. It may arrive even though its acknowledgement cannot.
            if self._flight and self._unacknowledged_since_ns is None and self.wire.can_deliver():
                self._deliver_next_segment_to_peer()
            self._retransmit_ns *= 2
            again_ns = min(loop.now_ns + self._retransmit_ns, self._stuck_since_ns + UNACKNOWLEDGED_NS_MAX)
            loop.call_at_ns(again_ns, self._retransmit, context=_KERNEL)

    def _check_ack_timeout(self) -> None:
        """Break the connection with ETIMEDOUT if sent data has gone unacknowledged for too long.

        That happens while the link from the peer to this end is cut. The timeout counts from the latest cut.
        """
        since_ns, self._unacknowledged_since_ns = self._unacknowledged_since_ns, None
        back = self.wire.back
        if self._gone or since_ns is None:
            return
        if not back.cut:
            if self.peer._gone:
                self._fail_connection(make_connection_error(errno.ECONNRESET))
        elif back.cut_since_ns <= since_ns:
            self._fail_connection(make_connection_error(errno.ETIMEDOUT))
        else:  # healed and cut again, so the timeout restarts from the new cut
            self._unacknowledged_since_ns = back.cut_since_ns
            again_ns = back.cut_since_ns + UNACKNOWLEDGED_NS_MAX
            self._loop.call_at_ns(again_ns, self._check_ack_timeout, context=_KERNEL)

    def _update_flow_control(self) -> None:
        """Pause or resume the protocol's writing when the write buffer crosses its limits."""
        size = self.get_write_buffer_size()
        if self._closing or self._protocol is None:
            return
        if not self._writing_paused and size > self._high:
            self._writing_paused = True
            self._loop.call_soon(self._protocol.pause_writing, context=self.context)
        elif self._writing_paused and size <= self._low:
            self._writing_paused = False
            self._loop.call_soon(self._protocol.resume_writing, context=self.context)

    # --- Keep-alive

    def start_keep_alive(self) -> None:
        """Start the keep-alive timer, unless it is running. Call this when the peer may have become
        unreachable."""
        if not self._keep_alive_pending and not self._gone:
            self._keep_alive_pending = True
            self._loop.call_at_ns(self._loop.now_ns + IDLE_NS_MAX, self._send_keep_alive, context=_KERNEL)

    def _send_keep_alive(self) -> None:
        """Send a TCP keep-alive probe if the connection has been idle for long enough.

        Otherwise schedule this check again, for when it will have been.
        """
        loop = self._loop
        if self._gone:
            return
        if loop.now_ns < self._heard_ns + IDLE_NS_MAX:
            loop.call_at_ns(self._heard_ns + IDLE_NS_MAX, self._send_keep_alive, context=_KERNEL)
        elif not self.wire.can_deliver_both_ways():
            loop.call_at_ns(
                loop.now_ns + IDLE_NS_MAX, self._handle_keep_alive_timeout, self._heard_ns, context=_KERNEL
            )
        elif self.peer._gone:
            self._fail_connection(make_connection_error(errno.ECONNRESET))
        else:
            self._keep_alive_pending = False

    def _handle_keep_alive_timeout(self, heard_ns: int) -> None:
        """Break the connection if the peer has not responded since a keep-alive probe was sent.

        `heard_ns` is the time of the last contact with the peer before the probe. If there has been contact
        since, the keep-alive timer is restarted.
        """
        if not self._gone:
            self._keep_alive_pending = False
            if self._heard_ns == heard_ns:
                self._fail_connection(make_connection_error(errno.ETIMEDOUT))
            else:
                self.start_keep_alive()

    # --- Receiving

    def _receive_segment(self, kind: int, data: bytes) -> None:
        """Buffer a segment from the peer, or reset the connection if data arrives after it was closed."""
        if self._closed:
            if kind == DATA:
                self._send_reset()
            return
        self._unread.append((kind, data))
        if not self._reading_paused:
            self._loop.call_soon(self._deliver_to_protocol, context=self.context)

    def _deliver_to_protocol(self) -> None:
        """Pass the buffered segments to the protocol."""
        unread = self._unread
        while unread and not self._reading_paused and self._protocol is not None and not self._closed:
            kind, data = unread.popleft()
            try:
                if kind == DATA:
                    self._protocol.data_received(data)
                elif not self._protocol.eof_received():
                    self.close()
            except Exception as failure:
                self._loop.call_exception_handler(
                    {"message": "a protocol failed", "exception": failure, "transport": self}
                )
                self.abort()

    # --- Closing

    def _send_fin(self) -> None:
        if not self._ended:
            self._ended = True
            self._send_segment(FIN, b"")

    def _send_fin_or_reset(self) -> None:
        """Close the socket as a kernel does: send a reset if there is unread data, and otherwise a FIN."""
        if any(kind == DATA for kind, _ in self._unread):
            self._send_reset()
        else:
            self._send_fin()

    def close_after_process_death(self) -> None:
        """Close the connection after its process has died, discarding data that the kernel has not
        accepted."""
        self._discard_write_buffer()
        if self._closed:
            self._send_fin()  # unless a FIN is already in flight
        else:
            self._closing = self._closed = True
            self._send_fin_or_reset()

    def _discard_write_buffer(self) -> None:
        """Discard the written data that does not fit in the kernel's send buffer."""
        while excess := self.get_write_buffer_size():
            kind, data = self._flight.pop()
            if len(data) > excess:
                self._flight.append((kind, data[:-excess]))
                self._flight_bytes -= excess
                return
            self._flight_bytes -= len(data)
            self._sent -= 1
            self._ended = self._ended and kind != FIN

    def close_after_power_cut(self) -> None:
        """Drop the connection because its host lost power.

        Segments that are already in flight can still arrive, but lost ones are not retransmitted.
        """
        self._closing = self._closed = True
        self._discard_write_buffer()
        flight = self._flight
        self._remove_from_host()
        if not self._stuck:
            before_lost = self._lost - self._arrived - 1 if self._lost > self._arrived else None
            self._flight = deque(islice(flight, before_lost))
        self.peer.start_keep_alive()

    def _send_reset(self) -> None:
        """Remove this end of the connection from its host, and send a TCP reset to the peer."""
        if not self._gone:
            self._remove_from_host()
            arrival_ns = max(self._last_arrival_ns, self._loop.now_ns + self.wire.latency_ns)
            self._loop.call_at_ns(arrival_ns, self._deliver_reset, context=_KERNEL)

    def _deliver_reset(self) -> None:
        if self.wire.can_deliver():
            self.peer._fail_connection(make_connection_error(errno.ECONNRESET))
        else:
            self.peer.start_keep_alive()

    def reset(self) -> None:
        """Break the connection at both ends with ECONNRESET, as the reset fault does."""
        for end in (self, self.peer):
            end._fail_connection(make_connection_error(errno.ECONNRESET))

    def _fail_connection(self, why: OSError) -> None:
        """Break this end of the connection, and pass the error `why` to the protocol's `connection_lost`."""
        if not self._gone:
            self._remove_from_host()
            self.peer.start_keep_alive()
            self._closing = True
            self._notify_connection_lost(why)

    def _remove_from_host(self) -> None:
        self._gone = True
        self._flight = deque()
        self._flight_bytes = 0
        self.host.ends.pop(self, None)

    def _notify_connection_lost(self, why: OSError | None) -> None:
        if not self._closed:
            self._closed = True
            if self._protocol is not None:
                self._loop.call_soon(self._protocol.connection_lost, why, context=self.context)


_KERNEL = make_harness_context()
"""The context of TCP events. It belongs to no process, so pauses do not delay them."""
