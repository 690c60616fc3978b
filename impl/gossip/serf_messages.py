"""Serf's messages, which travel as memberlist's user messages and as the user state of a push/pull.

Rules
-----
1. A message is one type byte and a msgpack map, as in memberlist. Decoding raises only `MalformedMessage`.
2. Tags are a member's metadata: the byte FF and a msgpack map. Other metadata is the `role` of an old agent.
3. `queries` handles queries, responses and relays. `decode` returns None for these and their payload types.

Source: serf/messages.go, serf/delegate.go, serf.go (`encodeTags`, `decodeTags`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from . import wire
from .errors import MalformedMessage, PayloadTooLarge
from .wire import FieldReader

_TAGS = 0xFF
LAMPORT_MAX = 0xFFFF_FFFF_FFFF_FFFF
_NODES_MAX = 65_536
_RELAY = 9


class _MessageType(IntEnum):
    LEAVE = 0
    JOIN = 1
    PUSH_PULL = 2
    USER_EVENT = 3


@dataclass(frozen=True, slots=True)
class LeaveIntent:
    """An announcement that `node` is leaving, or that an operator has forced it to leave."""

    lamport_time: int
    node: str
    prune: bool = False
    """Whether to remove the member at once instead of keeping it as left."""


@dataclass(frozen=True, slots=True)
class JoinIntent:
    """An announcement that `node` has joined. It overrides leave intents with earlier Lamport times."""

    lamport_time: int
    node: str


@dataclass(frozen=True, slots=True)
class EventMessage:
    """The wire message that broadcasts a user event."""

    lamport_time: int
    name: str
    payload: bytes
    coalesce: bool


@dataclass(frozen=True, slots=True)
class EventsAtLamportTime:
    """The user events that share one Lamport time, as (name, payload) pairs."""

    lamport_time: int
    events: tuple[tuple[str, bytes], ...]


@dataclass(frozen=True, slots=True)
class SerfPushPullState:
    """The state that Serf adds to a push/pull."""

    lamport_time: int
    status_times: Mapping[str, int]
    """For each member, the Lamport time of its latest intent."""
    left: tuple[str, ...]
    event_time: int
    events: tuple[EventsAtLamportTime | None, ...]
    """The ring buffer of recent events, with None for empty slots."""
    query_time: int


Message = LeaveIntent | JoinIntent | EventMessage


def encode(message: Message) -> bytes:
    """Encode a Serf message as the payload of a user message."""
    match message:
        case LeaveIntent():
            fields = {"LTime": message.lamport_time, "Node": message.node, "Prune": message.prune}
            return bytes((_MessageType.LEAVE,)) + wire.encode_msgpack(fields)
        case JoinIntent():
            return bytes((_MessageType.JOIN,)) + wire.encode_msgpack(
                {"LTime": message.lamport_time, "Node": message.node}
            )
        case EventMessage():
            fields = {
                "LTime": message.lamport_time,
                "Name": message.name,
                "Payload": message.payload,
                "CC": message.coalesce,
            }
            return bytes((_MessageType.USER_EVENT,)) + wire.encode_msgpack(fields)


def decode(data: bytes) -> Message | None:
    """Decode a Serf join intent, leave intent or user event. Raises `MalformedMessage`.

    Return None for the message types that belong to queries, which the module `queries` decodes.
    """
    if not data:
        raise MalformedMessage("empty Serf message")
    match data[0]:
        case _MessageType.LEAVE:
            fields = FieldReader("leave intent", wire.decode_msgpack(data[1:]))
            return LeaveIntent(
                _read_lamport_time(fields, "LTime"), fields.read_name("Node"), fields.read_boolean("Prune")
            )
        case _MessageType.JOIN:
            fields = FieldReader("join intent", wire.decode_msgpack(data[1:]))
            return JoinIntent(_read_lamport_time(fields, "LTime"), fields.read_name("Node"))
        case _MessageType.USER_EVENT:
            fields = FieldReader("user event", wire.decode_msgpack(data[1:]))
            return EventMessage(
                _read_lamport_time(fields, "LTime"),
                fields.read_text("Name"),
                fields.read_bytes("Payload", wire.PACKET_BYTES_MAX),
                fields.read_boolean("CC"),
            )
        case kind if _MessageType.USER_EVENT < kind <= _RELAY:
            return None
        case kind:
            raise MalformedMessage(f"Serf message type {kind}")


def encode_state(state: SerfPushPullState) -> bytes:
    fields = {
        "LTime": state.lamport_time,
        "StatusLTimes": dict(state.status_times),
        "LeftMembers": list(state.left),
        "EventLTime": state.event_time,
        "Events": [
            events
            and {
                "LTime": events.lamport_time,
                "Events": [{"Name": name, "Payload": payload} for name, payload in events.events],
            }
            for events in state.events
        ],
        "QueryLTime": state.query_time,
    }
    return bytes((_MessageType.PUSH_PULL,)) + wire.encode_msgpack(fields)


def decode_state(data: bytes) -> SerfPushPullState:
    """Decode the user state of a push/pull. Raises `MalformedMessage`."""
    if data[:1] != bytes((_MessageType.PUSH_PULL,)):
        raise MalformedMessage("user state is not Serf's push/pull")
    fields = FieldReader("Serf push/pull", wire.decode_msgpack(data[1:], _NODES_MAX))
    times = fields.read_raw("StatusLTimes") or {}
    if not isinstance(times, dict) or not all(
        type(time) is int and 0 <= time <= LAMPORT_MAX for time in times.values()
    ):
        raise fields.make_error("StatusLTimes", "is not a map of Lamport times")
    return SerfPushPullState(
        lamport_time=_read_lamport_time(fields, "LTime"),
        status_times=dict(
            zip(_decode_utf8_names(fields, "StatusLTimes", times), times.values(), strict=True)
        ),
        left=tuple(_decode_utf8_names(fields, "LeftMembers", _read_list(fields, "LeftMembers"))),
        event_time=_read_lamport_time(fields, "EventLTime"),
        events=_decode_event_buffer(_read_list(fields, "Events")),
        query_time=_read_lamport_time(fields, "QueryLTime"),
    )


def encode_tags(tags: Mapping[str, str]) -> bytes:
    """Encode tags as member metadata. Raises `PayloadTooLarge` above 512 bytes."""
    meta = bytes((_TAGS,)) + wire.encode_msgpack(dict(tags))
    if len(meta) > wire.META_BYTES_MAX:
        raise PayloadTooLarge(f"tags take {len(meta)} bytes, {wire.META_BYTES_MAX} are allowed")
    return meta


def decode_tags(meta: bytes) -> dict[str, str]:
    """Decode member metadata as tags. Raises `MalformedMessage`."""
    if meta[:1] != bytes((_TAGS,)):
        return {"role": meta.decode(errors="replace")}
    value = wire.decode_msgpack(meta[1:])
    if not isinstance(value, dict):
        raise MalformedMessage("tags are not a map")
    try:
        return {key.decode(): text.decode() for key, text in value.items()}
    except (AttributeError, UnicodeDecodeError):
        raise MalformedMessage("tags are not all UTF-8 strings") from None


def _decode_event_buffer(values: list[object]) -> tuple[EventsAtLamportTime | None, ...]:
    if values.count(None) == len(values):  # Fast path: usually all 512 slots are empty.
        return (None,) * len(values)
    return tuple(None if value is None else _decode_event_bucket(value) for value in values)


def _decode_event_bucket(value: object) -> EventsAtLamportTime:
    fields = FieldReader("events", value)
    events = []
    for item in _read_list(fields, "Events"):
        event = FieldReader("event", item)
        events.append((event.read_text("Name"), event.read_bytes("Payload", wire.PACKET_BYTES_MAX)))
    return EventsAtLamportTime(_read_lamport_time(fields, "LTime"), tuple(events))


def _read_lamport_time(fields: FieldReader, field: str) -> int:
    return fields.read_integer(field, LAMPORT_MAX)


def _read_list(fields: FieldReader, field: str) -> list[object]:
    value = fields.read_raw(field)
    if value is None:
        return []
    if not isinstance(value, list):
        raise fields.make_error(field, "is not an array")
    return value


def _decode_utf8_names(fields: FieldReader, field: str, values: Iterable[Any]) -> list[str]:
    try:
        return [value.decode() for value in values]
    except (AttributeError, UnicodeDecodeError):
        raise fields.make_error(field, "holds a name that is not UTF-8") from None
