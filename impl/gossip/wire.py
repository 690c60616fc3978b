"""memberlist's message types and their wire format.

Rules
-----
1. A message is one type byte and a msgpack map keyed by Go's field names. Strings and byte strings are both
   written as msgpack's old `raw` type, because go-msgpack 0.5 refuses `bin`. Both types are accepted.
2. A packet is `crc(compress(compound(message...)))`. Each wrapper is optional, and none is repeated.
3. Decoding either returns values whose fields are all in range, or raises `MalformedMessage`. It raises no
   other exception, and the limits below bound its memory.
4. Missing fields get their zero values, as in Go. Unknown fields are ignored.

This implementation never compresses, because receivers must accept both forms.

Source: memberlist net.go (message types and structs, `handleCommand`), util.go (`makeCompoundMessage`).
"""

from __future__ import annotations

import ipaddress
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import IntEnum
from functools import lru_cache
from typing import Any, NamedTuple

import msgpack
import msgspec

from .effects import Address
from .errors import MalformedMessage
from .lzw import decompress

PACKET_BYTES_MAX = 65_536
"""The size limit of a datagram, before and after decompression."""
STREAM_BYTES_MAX = 20 * 1024 * 1024
"""The size limit of a stream, before and after decompression (memberlist: maxPushStateBytes)."""
COMPRESSED_BYTES_MAX = 2 * 1024 * 1024
"""The size limit of compressed data, enough for tens of thousands of members. Decompression blocks the event
loop, and would take half a minute at `STREAM_BYTES_MAX`."""
PUSH_PULL_NODES_MAX = 1024 * 1024
NODE_CACHE_SIZE = 16_384
"""The capacity of the caches of encoded and decoded node states. Successive push/pulls differ little."""
CACHED_NODE_BYTES_MAX = 2048
"""The size limit of a cached node state, which exceeds any that memberlist writes."""
META_BYTES_MAX = 512
COMPOUND_PARTS_MAX = 255
"""The count is one byte; memberlist once wrote longer compounds and lost the rest (memberlist 8d2a27a)."""
COMPOUND_OVERHEAD = 2
"""The size in bytes of a compound message's header, and also of each part's length field."""

_ARRAY_MAX = 1024

Versions = tuple[int, int, int, int, int, int]
"""Protocol min, max, current; delegate protocol min, max, current."""


class MessageKind(IntEnum):
    """The type of a memberlist message, which is its first byte on the wire."""

    PING = 0
    INDIRECT_PING = 1
    ACK = 2
    SUSPECT = 3
    ALIVE = 4
    DEAD = 5
    PUSH_PULL = 6
    COMPOUND = 7
    USER = 8
    COMPRESS = 9
    ENCRYPT = 10
    NACK = 11
    CRC = 12
    ERROR = 13


(
    _PING, _INDIRECT_PING, _ACK, _SUSPECT, _ALIVE, _DEAD, _PUSH_PULL, _COMPOUND, _USER, _COMPRESS, _ENCRYPT,
    _NACK, _CRC, _ERROR,
) = (bytes((kind,)) for kind in MessageKind)  # fmt: skip


class MemberState(IntEnum):
    """A member's state: alive, suspect, dead or left. The values are its encoding in a push/pull."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


ALIVE, SUSPECT, DEAD, LEFT = MemberState
"""Aliases for hot paths: Python 3.11 looks up a global ten times as fast as a member of an enum."""


class Ping(msgspec.Struct, frozen=True):
    sequence: int
    node: str
    """The name of the intended receiver. If it is empty, any node may ack."""
    source_address: bytes = b""
    source_port: int = 0
    source_node: str = ""


class IndirectPing(msgspec.Struct, frozen=True):
    """A request that the receiver ping a third member on the sender's behalf (SWIM's ping-req).

    `node`, `target` and `port` are that member's name, IP address and port. If the member responds, the
    receiver sends the requester an `Ack` numbered `sequence`.
    """

    sequence: int
    target: bytes
    port: int
    node: str
    nack: bool
    """Whether the helper should send a nack if the target does not ack (Lifeguard)."""
    source_address: bytes = b""
    source_port: int = 0
    source_node: str = ""


class Ack(msgspec.Struct, frozen=True):
    sequence: int
    payload: bytes = b""


class Nack(msgspec.Struct, frozen=True):
    sequence: int


class Suspect(msgspec.Struct, frozen=True):
    incarnation: int
    node: str
    accuser: str


class Alive(msgspec.Struct, frozen=True):
    incarnation: int
    node: str
    address: bytes
    port: int
    meta: bytes
    versions: Versions


class Dead(msgspec.Struct, frozen=True):
    """An update in which `accuser` declares `node` dead. If they are the same, the node has left."""

    incarnation: int
    node: str
    accuser: str


class UserMessage(msgspec.Struct, frozen=True):
    """A message whose payload memberlist passes on to the layer above it, which is Serf."""

    payload: bytes


class NodeState(NamedTuple):
    """One member's state in a push/pull. It is a tuple to save time and memory in large pools."""

    name: str
    address: bytes
    port: int
    meta: bytes
    incarnation: int
    state: MemberState
    versions: Versions


class PushPull(msgspec.Struct, frozen=True):
    """The sender's full membership state. `join` is set when the exchange joins two clusters."""

    join: bool
    nodes: tuple[NodeState, ...]
    user_state: bytes


class ErrorReply(msgspec.Struct, frozen=True):
    """An error response on a TCP stream. A peer sends it when it cannot parse a request, or refuses it."""

    text: str


PacketMessage = Ping | IndirectPing | Ack | Nack | Suspect | Alive | Dead | UserMessage
StreamMessage = PushPull | Ping | Ack | UserMessage | ErrorReply


# --- writing


def encode(message: PacketMessage | StreamMessage) -> bytes:
    """Encode one message, without the compound or checksum header that `encode_packet` adds.

    A `UserMessage` is encoded for a datagram.
    """
    match message:
        case Ping():
            fields = {"SeqNo": message.sequence, "Node": message.node} | _encode_ping_source_fields(message)
            return _PING + encode_msgpack(fields)
        case IndirectPing():
            fields = {
                "SeqNo": message.sequence,
                "Target": message.target,
                "Port": message.port,
                "Node": message.node,
                "Nack": message.nack,
            }
            return _INDIRECT_PING + encode_msgpack(fields | _encode_ping_source_fields(message))
        case Ack():
            return _ACK + encode_msgpack({"SeqNo": message.sequence, "Payload": message.payload or None})
        case Nack():
            return _NACK + encode_msgpack({"SeqNo": message.sequence})
        case Suspect() | Dead():
            fields = {"Incarnation": message.incarnation, "Node": message.node, "From": message.accuser}
            return (_SUSPECT if isinstance(message, Suspect) else _DEAD) + encode_msgpack(fields)
        case Alive():
            fields = {
                "Incarnation": message.incarnation,
                "Node": message.node,
                "Addr": message.address,
                "Port": message.port,
                "Meta": message.meta,
                "Vsn": bytes(message.versions),
            }
            return _ALIVE + encode_msgpack(fields)
        case UserMessage():
            return _USER + message.payload
        case PushPull():
            return _encode_push_pull(message)
        case ErrorReply():
            return _ERROR + encode_msgpack({"Error": message.text})


def encode_msgpack(value: object) -> bytes:
    """Encode `value` in the msgpack dialect that go-msgpack 0.5 reads."""
    packed: bytes = msgpack.packb(value, use_bin_type=False)
    return packed


def encode_packet(parts: Sequence[bytes], checksum: bool) -> bytes:
    """Combine the encoded messages `parts` into one datagram. There must be 1 to 255 parts of less than
    65,536 bytes each.

    With `checksum`, add a CRC, which only receivers of protocol version 5 or newer understand.
    """
    if not 0 < len(parts) <= COMPOUND_PARTS_MAX:
        raise ValueError(f"a packet has 1 to {COMPOUND_PARTS_MAX} parts, not {len(parts)}")
    if len(parts) == 1:
        body = parts[0]
    else:
        lengths = b"".join(len(part).to_bytes(2, "big") for part in parts)
        body = _COMPOUND + bytes((len(parts),)) + lengths + b"".join(parts)
    if checksum:
        return _CRC + zlib.crc32(body).to_bytes(4, "big") + body
    return body


def _encode_ping_source_fields(message: Ping | IndirectPing) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    if message.source_address:
        fields["SourceAddr"] = message.source_address
    if message.source_port:
        fields["SourcePort"] = message.source_port
    if message.source_node:
        fields["SourceNode"] = message.source_node
    return fields


def _encode_push_pull(message: PushPull) -> bytes:
    pieces = [
        _PUSH_PULL,
        encode_msgpack(
            {"Nodes": len(message.nodes), "UserStateLen": len(message.user_state), "Join": message.join}
        ),
    ]
    pieces += map(encode_node_state, message.nodes)
    pieces.append(message.user_state)
    return b"".join(pieces)


@lru_cache(NODE_CACHE_SIZE)
def encode_node_state(node: NodeState) -> bytes:
    """Encode one member's state for a push/pull."""
    return encode_msgpack(
        {
            "Name": node.name,
            "Addr": node.address,
            "Port": node.port,
            "Meta": node.meta,
            "Incarnation": node.incarnation,
            "State": int(node.state),
            "Vsn": bytes(node.versions),
        }
    )


# --- reading


def decode_packet(data: bytes) -> list[PacketMessage]:
    """Return the messages of a datagram, in order. Raises `MalformedMessage`."""
    if len(data) > PACKET_BYTES_MAX:
        raise MalformedMessage(f"packet of {len(data)} bytes")
    if data[:1] == _CRC:
        if len(data) < 5:
            raise MalformedMessage("packet ends within its checksum")
        expected, data = int.from_bytes(data[1:5], "big"), data[5:]
        if zlib.crc32(data) != expected:
            raise MalformedMessage(
                f"packet checksum is {zlib.crc32(data):08x}, its header says {expected:08x}"
            )
    if data[:1] == _COMPRESS:
        data = decode_compressed(decode_msgpack(data[1:]), PACKET_BYTES_MAX)
    if data[:1] == _COMPOUND:
        return [_decode_message(part) for part in _split_compound(data)]
    return [_decode_message(data)]


def decode_msgpack(data: bytes, array_max: int = _ARRAY_MAX) -> object:
    """Decode exactly one msgpack value, with strings as bytes. Raises `MalformedMessage`."""
    try:
        return msgpack.unpackb(data, raw=True, max_array_len=array_max)
    except MSGPACK_ERRORS as error:
        raise MalformedMessage(f"not msgpack: {str(error) or type(error).__name__}") from None


MSGPACK_ERRORS = (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException)
"""The exceptions that msgpack raises for invalid input, according to its documentation and source."""


def decode_compressed(value: object, size_max: int) -> bytes:
    """Return the decompressed content of a compressed message, given its decoded msgpack map `value`.

    Raises `MalformedMessage` if the message is invalid or its content exceeds `size_max` bytes.
    """
    fields = FieldReader("compress", value)
    algorithm = fields.read_integer("Algo", 0xFF)
    if algorithm != 0:
        raise MalformedMessage(f"compress: algorithm {algorithm} is not known, only LZW (0)")
    return decompress(fields.read_bytes("Buf", min(size_max, COMPRESSED_BYTES_MAX)), size_max)


def _split_compound(data: bytes) -> list[bytes]:
    if len(data) < 2:
        raise MalformedMessage("compound ends before its count")
    count = data[1]
    start = 2 + 2 * count
    if len(data) < start:
        raise MalformedMessage(f"compound of {count} parts ends within its lengths")
    parts: list[bytes] = []
    for offset in range(2, start, 2):
        end = start + int.from_bytes(data[offset : offset + 2], "big")
        if end > len(data):
            raise MalformedMessage(f"compound ends within part {len(parts) + 1} of {count}")
        parts.append(data[start:end])
        start = end
    return parts


def _decode_message(data: bytes) -> PacketMessage:
    if not data:
        raise MalformedMessage("empty message")
    if data[:1] == _USER:
        return UserMessage(data[1:])
    decoder = _PACKET_DECODERS.get(data[0])
    if decoder is None:
        raise MalformedMessage(f"message type {data[0]} in a packet")
    return decoder(decode_msgpack(data[1:]))


def decode_ping(value: object) -> Ping:
    fields = FieldReader("ping", value)
    return Ping(
        sequence=fields.read_integer("SeqNo", 0xFFFF_FFFF),
        node=fields.read_text("Node"),
        source_address=fields.read_address("SourceAddr", optional=True),
        source_port=fields.read_integer("SourcePort", 0xFFFF),
        source_node=fields.read_text("SourceNode"),
    )


def _decode_indirect_ping(value: object) -> IndirectPing:
    fields = FieldReader("indirect ping", value)
    return IndirectPing(
        sequence=fields.read_integer("SeqNo", 0xFFFF_FFFF),
        target=fields.read_address("Target"),
        port=fields.read_integer("Port", 0xFFFF),
        node=fields.read_text("Node"),
        nack=fields.read_boolean("Nack"),
        source_address=fields.read_address("SourceAddr", optional=True),
        source_port=fields.read_integer("SourcePort", 0xFFFF),
        source_node=fields.read_text("SourceNode"),
    )


def decode_ack(value: object) -> Ack:
    fields = FieldReader("ack", value)
    return Ack(fields.read_integer("SeqNo", 0xFFFF_FFFF), fields.read_bytes("Payload", PACKET_BYTES_MAX))


def _decode_nack(value: object) -> Nack:
    return Nack(FieldReader("nack", value).read_integer("SeqNo", 0xFFFF_FFFF))


def _decode_suspect(value: object) -> Suspect:
    fields = FieldReader("suspect", value)
    return Suspect(
        fields.read_integer("Incarnation", 0xFFFF_FFFF), fields.read_name("Node"), fields.read_text("From")
    )


def _decode_dead(value: object) -> Dead:
    fields = FieldReader("dead", value)
    return Dead(
        fields.read_integer("Incarnation", 0xFFFF_FFFF), fields.read_name("Node"), fields.read_text("From")
    )


def _decode_alive(value: object) -> Alive:
    fields = FieldReader("alive", value)
    return Alive(
        incarnation=fields.read_integer("Incarnation", 0xFFFF_FFFF),
        node=fields.read_name("Node"),
        address=fields.read_address("Addr"),
        port=fields.read_integer("Port", 0xFFFF),
        meta=fields.read_bytes("Meta", META_BYTES_MAX),
        versions=fields.read_versions(),
    )


def decode_node_state(data: bytes) -> NodeState:
    """Decode one member's state from a push/pull. Raises `MalformedMessage`."""
    # Unknown fields can make a state as large as a whole stream, so large states are not cached.
    return (_decode_node_state_cached if len(data) <= CACHED_NODE_BYTES_MAX else _decode_node_state_uncached)(
        data
    )


def _decode_node_state_uncached(data: bytes) -> NodeState:
    fields = FieldReader("push/pull node", decode_msgpack(data))
    return NodeState(
        name=fields.read_name("Name"),
        address=fields.read_address("Addr"),
        port=fields.read_integer("Port", 0xFFFF),
        meta=fields.read_bytes("Meta", META_BYTES_MAX),
        incarnation=fields.read_integer("Incarnation", 0xFFFF_FFFF),
        state=MemberState(fields.read_integer("State", max(MemberState))),
        versions=fields.read_versions(),
    )


_decode_node_state_cached = lru_cache(NODE_CACHE_SIZE)(_decode_node_state_uncached)


def decode_error(value: object) -> ErrorReply:
    return ErrorReply(FieldReader("error", value).read_text("Error"))


_PACKET_DECODERS: Mapping[int, Callable[[object], PacketMessage]] = {
    MessageKind.PING: decode_ping,
    MessageKind.INDIRECT_PING: _decode_indirect_ping,
    MessageKind.ACK: decode_ack,
    MessageKind.NACK: _decode_nack,
    MessageKind.SUSPECT: _decode_suspect,
    MessageKind.ALIVE: _decode_alive,
    MessageKind.DEAD: _decode_dead,
}


class FieldReader:
    """A reader that validates the fields of one message, given as a decoded msgpack map.

    For an invalid field, its methods raise `MalformedMessage` with the names of the message and the field.
    """

    def __init__(self, message: str, value: object) -> None:
        if not isinstance(value, dict):
            raise MalformedMessage(f"{message}: {_get_type_name(value)} instead of a map")
        self._message = message
        self._values = value

    def read_raw(self, field: str) -> object:
        """Return the field's value without validation, or None if it is missing."""
        return self._values.get(field.encode())

    def read_integer(self, field: str, largest: int) -> int:
        """Return an integer field between 0 and `largest`, or 0 if it is missing."""
        value = self.read_raw(field)
        if value is None:
            return 0
        if not isinstance(value, int) or isinstance(value, bool):
            raise self.make_error(field, f"is {_get_type_name(value)}, not an integer")
        if not 0 <= value <= largest:
            raise self.make_error(field, f"is {value}, not within 0 to {largest}")
        return value

    def read_boolean(self, field: str) -> bool:
        """Return a boolean field, or False if it is missing."""
        value = self.read_raw(field)
        if value is not None and not isinstance(value, bool):
            raise self.make_error(field, f"is {_get_type_name(value)}, not a boolean")
        return bool(value)

    def read_bytes(self, field: str, size_max: int) -> bytes:
        """Return a bytes field of at most `size_max` bytes, or b"" if it is missing."""
        value = self.read_raw(field)
        if value is None:
            return b""
        if not isinstance(value, bytes):
            raise self.make_error(field, f"is {_get_type_name(value)}, not a string")
        if len(value) > size_max:
            raise self.make_error(field, f"is {len(value)} bytes long, over {size_max}")
        return value

    def read_text(self, field: str) -> str:
        """Return a UTF-8 field, or "" if it is missing."""
        try:
            return self.read_bytes(field, PACKET_BYTES_MAX).decode()
        except UnicodeDecodeError:
            raise self.make_error(field, "is not UTF-8") from None

    def read_name(self, field: str) -> str:
        name = self.read_text(field)
        if not name:
            raise self.make_error(field, "is empty")
        return name

    def read_address(self, field: str, optional: bool = False) -> bytes:
        """Return an IP address field unchanged, in Go's 4-byte or 16-byte form."""
        value = self.read_bytes(field, 16)
        if not value and optional:
            return value
        if len(value) in (4, 16):
            return value
        raise self.make_error(field, f"is not an IP address: {value.hex()}")

    def read_versions(self) -> Versions:
        """Return the six protocol versions in the `Vsn` field, or six zeros if the field is missing.

        The first three are the member's lowest, highest and current version of memberlist's protocol. The
        last three are the same for Serf's protocol. go-msgpack encodes them as a string, and newer codecs as
        an array.
        """
        value = self.read_raw("Vsn")
        if value is None or value == b"":
            return (0, 0, 0, 0, 0, 0)
        numbers = list(value) if isinstance(value, bytes | list) else []
        if len(numbers) != 6 or not all(isinstance(n, int) and 0 <= n <= 0xFF for n in numbers):
            raise self.make_error("Vsn", "is not six small integers")
        first, second, third, fourth, fifth, sixth = numbers
        return (first, second, third, fourth, fifth, sixth)

    def make_error(self, field: str, what: str) -> MalformedMessage:
        return MalformedMessage(f"{self._message}: {field} {what}")


def _get_type_name(value: object) -> str:
    return type(value).__name__


# --- addresses

_MAPPED = bytes(10) + b"\xff\xff"


def pack_ip_address(host: str) -> bytes:
    """Pack an IP address into 4 or 16 bytes. Raises ValueError if `host` is not an IP address."""
    return ipaddress.ip_address(host).packed


def unpack_address(raw: bytes, port: int) -> Address:
    """Return the (host, port) pair for a packed IP address of 4 or 16 bytes."""
    if len(raw) == 16 and not raw.startswith(_MAPPED):
        return str(ipaddress.IPv6Address(raw)), port
    return ".".join(map(str, raw[-4:])), port


def compute_compound_size(parts: Iterable[bytes]) -> int:
    """Return how many bytes the parts take in a compound message."""
    return sum(COMPOUND_OVERHEAD + len(part) for part in parts)
