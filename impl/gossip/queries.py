"""Serf queries: requests that are broadcast to all agents, which respond directly to the originator.

An agent rebroadcasts each query once, and acks it on request. The caller of the gossip core provides the
response. If the query has a relay factor, other members also relay the response, in case the direct one is
lost.

Source: serf.go (`Query`, `handleQuery`, `handleQueryResponse`), query.go (`shouldProcessQuery`,
`relayResponse`), messages.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import msgpack

from splitbrain.impl.formats.regexp import make_matcher

from . import wire
from .effects import Address, Query
from .errors import MalformedMessage
from .wire import FieldReader

KIND, RESPONSE, RELAY = b"\x04", b"\x05", b"\x09"
"""The type bytes of a query, a response and a relayed response."""
BYTES_MAX = 1024
"""The size limit of a query and of a response (Serf: QuerySizeLimit, QueryResponseSizeLimit)."""
_ACK, _NO_BROADCAST = 1, 2
_ONLY_NODES, _ONLY_TAG = 0, 1
_LAMPORT_MAX = 0xFFFF_FFFF_FFFF_FFFF


@dataclass(frozen=True, slots=True)
class Response:
    """One agent's response to a query. With `is_ack`, it only acknowledges that the query arrived."""

    lamport_time: int
    id: int
    node: str
    payload: bytes
    is_ack: bool = False


def should_rebroadcast(query: Query) -> bool:
    """Return whether receivers should gossip the query onward. They do unless its no-broadcast flag is
    set."""
    return not query.flags & _NO_BROADCAST


def is_ack_requested(query: Query) -> bool:
    return bool(query.flags & _ACK)


def is_selected_by_filters(query: Query, name: str, tags: Mapping[str, str]) -> bool:
    """Return whether the agent with this name and these tags passes the query's filters.

    Raises MalformedMessage.
    """
    return all(_is_selected_by_filter(one, name, tags) for one in query.filters)


def encode(query: Query, timeout_ns: int) -> bytes:
    """Encode a query as the payload of a user message."""
    fields = {
        "LTime": query.lamport_time,
        "ID": query.id,
        "Addr": wire.pack_ip_address(query.asker[0]),
        "Port": query.asker[1],
        "SourceNode": query.asker_name,
        "Filters": list(query.filters),
        "Flags": query.flags,
        "RelayFactor": query.relay_factor,
        "Timeout": timeout_ns,
        "Name": query.name,
        "Payload": query.payload,
    }
    return KIND + wire.encode_msgpack(fields)


def decode(payload: bytes) -> Query:
    """Decode a query from the payload of a user message. Raises MalformedMessage."""
    fields = FieldReader("query", wire.decode_msgpack(payload[1:]))
    filters = fields.read_raw("Filters") or []
    if not isinstance(filters, list) or not all(isinstance(one, bytes) and one for one in filters):
        raise fields.make_error("Filters", "is not an array of filters")
    return Query(
        fields.read_integer("LTime", _LAMPORT_MAX),
        fields.read_integer("ID", 0xFFFF_FFFF),
        fields.read_text("Name"),
        fields.read_bytes("Payload", wire.PACKET_BYTES_MAX),
        wire.unpack_address(fields.read_address("Addr"), fields.read_integer("Port", 0xFFFF)),
        fields.read_text("SourceNode"),
        tuple(filters),
        fields.read_integer("Flags", 0xFFFF_FFFF),
        fields.read_integer("RelayFactor", 0xFF),
    )


def encode_response(response: Response) -> bytes:
    """Encode a response as the payload of a user message."""
    fields = {
        "LTime": response.lamport_time,
        "ID": response.id,
        "From": response.node,
        "Flags": _ACK if response.is_ack else 0,
        "Payload": response.payload or None,
    }
    return RESPONSE + wire.encode_msgpack(fields)


def decode_response(payload: bytes) -> Response:
    """Decode a response from the payload of a user message. Raises MalformedMessage."""
    fields = FieldReader("answer to a query", wire.decode_msgpack(payload[1:]))
    return Response(
        fields.read_integer("LTime", _LAMPORT_MAX),
        fields.read_integer("ID", 0xFFFF_FFFF),
        fields.read_name("From"),
        fields.read_bytes("Payload", wire.PACKET_BYTES_MAX),
        bool(fields.read_integer("Flags", 0xFFFF_FFFF) & _ACK),
    )


def encode_relayed_response(to: Address, name: str, message: bytes) -> bytes:
    """Encode a request to relay `message` to the member `name` at the address `to`."""
    address = {"IP": wire.pack_ip_address(to[0]), "Port": to[1], "Zone": ""}
    return RELAY + wire.encode_msgpack({"DestAddr": address, "DestName": name}) + message


def decode_relayed_response(payload: bytes) -> tuple[Address, str, bytes]:
    """Return the destination address, destination name and message of a relay request.

    Raises MalformedMessage.
    """
    unpacker = msgpack.Unpacker(raw=True, max_buffer_size=wire.PACKET_BYTES_MAX)
    try:
        unpacker.feed(payload[1:])
        header = FieldReader("relay", unpacker.unpack())
    except wire.MSGPACK_ERRORS as error:
        raise MalformedMessage(f"relay: not msgpack: {str(error) or type(error).__name__}") from None
    to = FieldReader("relay", header.read_raw("DestAddr"))
    address = wire.unpack_address(to.read_address("IP"), to.read_integer("Port", 0xFFFF))
    return address, header.read_text("DestName"), payload[1 + unpacker.tell() :]


def _is_selected_by_filter(encoded: bytes, name: str, tags: Mapping[str, str]) -> bool:
    """Return whether the agent passes one encoded node or tag filter."""
    body = wire.decode_msgpack(encoded[1:])
    if encoded[0] == _ONLY_NODES and isinstance(body, list):
        return name.encode() in body
    if encoded[0] == _ONLY_TAG and isinstance(body, dict):
        fields = FieldReader("filter", body)
        try:
            return make_matcher(fields.read_text("Expr"))(tags.get(fields.read_text("Tag"), ""))
        except ValueError as error:
            raise MalformedMessage(f"the filter of a query: {error}") from None
    raise MalformedMessage(f"invalid query filter of type {encoded[0]}")


class RecentQueries:
    """A ring buffer of recent queries, which detects duplicates."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._seen: dict[int, tuple[int, frozenset[int]]] = {}
        """Maps a Lamport time modulo the buffer size to that time and the ids of its queries."""

    def add_if_new(self, query: Query, latest: int) -> bool:
        """Record the query, and return True unless it is a duplicate or too old for the buffer. `latest`
        is the current Lamport time of this agent's query clock."""
        if query.lamport_time < latest - self._size:
            return False
        place = query.lamport_time % self._size
        time, ids = self._seen.get(place, (0, frozenset()))
        if time != query.lamport_time:
            ids = frozenset()
        self._seen[place] = query.lamport_time, ids | {query.id}
        return query.id not in ids
