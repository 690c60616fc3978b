"""Membership and failure detection without I/O: memberlist (SWIM and Lifeguard), and Serf on top of it.

The caller, called the shell, owns the sockets and the clock, and drives one `Gossip`:

    gossip = Gossip(name, address, tags, LAN, random, now_ns)
    gossip.join([("10.0.0.1", 8301)], now_ns)

    gossip.tick(now_ns)                                 the clock reached gossip.deadline_ns
    gossip.on_datagram(data, source, now_ns)            a UDP datagram arrived
    message = StreamReader().feed(data)                 feed TCP data until a message is complete, then:
    gossip.on_stream_request(message, source, now_ns)   a peer's request arrived; returns the response
    gossip.on_stream_reply(token, message, now_ns)      the response to OpenStream(token) arrived
    gossip.on_stream_failed(token, reason, now_ns)      OpenStream(token) got no response

    for effect in gossip.take_effects(): ...                    after any of these; updates gossip.deadline_ns

As in memberlist, a stream is a TCP connection that carries one request and one response. Times are integer
nanoseconds of one monotonic clock. This package reads no clock and opens no socket, and all its randomness
comes from the `random.Random` that the caller passes in.

Read `swim.py` (member states) first, then `memberlist.py` (probes, gossip, push/pull), then
`serf_membership.py` (joins and leaves), then `serf.py` (user events and queries).

Sources: SWIM (Das, Gupta, Motivala 2002), Lifeguard (Dadgar, Phillips, Currey 2017, arXiv:1707.00788),
hashicorp/memberlist and hashicorp/serf, whose wire protocol this package implements.
"""

from .config import LAN, WAN, Config
from .coordinates import Coordinate
from .effects import (
    Address,
    JoinFinished,
    LeaveFinished,
    LogWarning,
    Member,
    MemberChanged,
    OpenStream,
    PeerView,
    Query,
    QueryResult,
    SendDatagram,
    UserEvent,
)
from .errors import MalformedMessage, PayloadTooLarge
from .serf import NAME_BYTES_MAX, Gossip
from .stream import StreamReader

__all__ = [
    "LAN",
    "NAME_BYTES_MAX",
    "WAN",
    "Address",
    "Config",
    "Coordinate",
    "Gossip",
    "JoinFinished",
    "LeaveFinished",
    "LogWarning",
    "MalformedMessage",
    "Member",
    "MemberChanged",
    "OpenStream",
    "PayloadTooLarge",
    "PeerView",
    "Query",
    "QueryResult",
    "SendDatagram",
    "StreamReader",
    "UserEvent",
]
