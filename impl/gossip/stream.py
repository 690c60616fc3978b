"""Incremental parsing of memberlist's TCP streams, which carry one message each way without a length prefix.

Rules
-----
1. `feed` returns None until the message is complete, and then the message. Trailing bytes are ignored.
2. `MalformedMessage` is raised as soon as the bytes cannot become a message.
3. Memory is bounded by `wire.STREAM_BYTES_MAX`. It is allocated as bytes arrive, not from sizes in headers.

Source: memberlist net.go `readStream`, `readRemoteState`, `readUserMsg`, `sendLocalState`.
"""

from __future__ import annotations

import msgpack

from . import wire
from .errors import MalformedMessage
from .wire import FieldReader, MessageKind


class StreamReader:
    """An incremental parser for the single message on a stream."""

    def __init__(self) -> None:
        self._kind: int | None = None
        self._unpacker = _make_unpacker()
        self._received = 0
        self._header: FieldReader | None = None
        self._body = bytearray()
        """The bytes of a push/pull that were fed to the unpacker."""
        self._parsed_bytes = 0
        """The offset in `_body` at which the last complete value ends."""
        self._nodes: list[wire.NodeState] = []
        self._tail: bytearray | None = None
        self._compressible = True

    def feed(self, data: bytes) -> wire.StreamMessage | None:
        """Add received bytes, and return the message once it is complete. Raises `MalformedMessage`."""
        self._received += len(data)
        if self._received > wire.STREAM_BYTES_MAX:
            raise MalformedMessage(f"stream of more than {wire.STREAM_BYTES_MAX} bytes")
        if self._kind is None:
            if not data:
                return None
            self._kind, data = data[0], data[1:]
        if self._tail is not None:
            self._tail += data
        else:
            self._unpacker.feed(data)
            if self._kind == MessageKind.PUSH_PULL:
                self._body += data
        return self._read_message()

    def _read_message(self) -> wire.StreamMessage | None:
        match self._kind:
            case MessageKind.COMPRESS if self._compressible:
                value = self._read_next_value()
                return None if value is _MISSING else self._decompress(value)
            case MessageKind.PUSH_PULL:
                return self._read_push_pull()
            case MessageKind.USER:
                payload = self._read_trailing_bytes("user message", "UserMsgLen")
                return None if payload is None else wire.UserMessage(payload)
            case MessageKind.PING | MessageKind.ACK | MessageKind.ERROR:
                value = self._read_next_value()
                return None if value is _MISSING else self._decode_ping_ack_or_error(value)
            case MessageKind.ENCRYPT:
                raise MalformedMessage("it is encrypted, and this agent has no key (encrypt)")
            case _:
                raise MalformedMessage(f"message type {self._kind} on a stream")

    def _decode_ping_ack_or_error(self, value: object) -> wire.Ping | wire.Ack | wire.ErrorReply:
        if self._kind == MessageKind.PING:
            return wire.decode_ping(value)
        return wire.decode_ack(value) if self._kind == MessageKind.ACK else wire.decode_error(value)

    def _decompress(self, value: object) -> wire.StreamMessage:
        inner = StreamReader()
        inner._compressible = False
        message = inner.feed(wire.decode_compressed(value, wire.STREAM_BYTES_MAX))
        if message is None:
            raise MalformedMessage("compressed stream ends within its message")
        return message

    def _read_push_pull(self) -> wire.PushPull | None:
        header = self._read_header("push/pull header")
        if header is None:
            return None
        count = header.read_integer("Nodes", wire.PUSH_PULL_NODES_MAX)
        while self._tail is None and len(self._nodes) < count:
            data = self._read_next_raw_value()
            if data is None:
                return None
            self._nodes.append(wire.decode_node_state(data))
        user_state = self._read_trailing_bytes("push/pull header", "UserStateLen")
        if user_state is None:
            return None
        return wire.PushPull(header.read_boolean("Join"), tuple(self._nodes), user_state)

    def _read_header(self, name: str) -> FieldReader | None:
        if self._header is None:
            value = self._read_next_value()
            if value is not _MISSING:
                self._header = FieldReader(name, value)
                self._parsed_bytes = self._unpacker.tell()
        return self._header

    def _read_trailing_bytes(self, name: str, field: str) -> bytes | None:
        """Return the payload that follows the message's msgpack header, or None if it is still incomplete.

        `field` is the header field that holds the payload's length. `name` names the message in errors.
        """
        header = self._read_header(name)
        if header is None:
            return None
        size = header.read_integer(field, wire.STREAM_BYTES_MAX)
        if self._tail is None:
            # What the unpacker was fed beyond the last value is the beginning of the tail.
            self._tail = bytearray(self._unpacker.read_bytes(self._received))
        return bytes(self._tail[:size]) if len(self._tail) >= size else None

    def _read_next_value(self) -> object:
        """Return the next msgpack value, or `_MISSING` if it is incomplete."""
        try:
            return self._unpacker.unpack()
        except msgpack.OutOfData:
            return _MISSING
        except wire.MSGPACK_ERRORS as error:
            raise MalformedMessage(f"not msgpack: {str(error) or type(error).__name__}") from None

    def _read_next_raw_value(self) -> bytes | None:
        """Return the bytes of a push/pull's next msgpack value, or None if it is incomplete."""
        try:
            self._unpacker.skip()
        except msgpack.OutOfData:
            return None
        except wire.MSGPACK_ERRORS as error:
            raise MalformedMessage(f"not msgpack: {str(error) or type(error).__name__}") from None
        start, self._parsed_bytes = self._parsed_bytes, self._unpacker.tell()
        return bytes(self._body[start : self._parsed_bytes])


_MISSING = object()


def _make_unpacker() -> msgpack.Unpacker:
    # The limits are on single values: a compress message holds one long string, every other value is small.
    size = wire.STREAM_BYTES_MAX
    return msgpack.Unpacker(
        raw=True, max_buffer_size=size, max_str_len=size, max_bin_len=size, max_array_len=1024
    )
