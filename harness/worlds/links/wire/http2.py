"""HTTP/2 (RFC 9113) and gRPC. Each stream is a call, and control frames are none.

Rules
-----
1. The response is the stream's first data or its end. A gRPC server may send headers before its handler acts.
2. A reset is no response. Nor are gRPC's CANCELLED and DEADLINE_EXCEEDED, since the handler may still run.
3. A gRPC call is "answered" until its trailers give the status.
4. In a streaming RPC, each further message of the caller is a call, which the callee's next message answers.
5. Headers refer to earlier ones (RFC 7541). Those from before watching began stay unknown.
"""

from __future__ import annotations

import re
import struct
from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

import hpack
from hpack.table import HeaderTable

from splitbrain.harness.worlds.links.wire.ids import IdScanner
from splitbrain.harness.worlds.links.wire.names import RPC_PATH, name_http_request
from splitbrain.harness.worlds.links.wire.pending import (
    BATCH_CALLS_MAX,
    REMEMBERED_MAX,
    PendingCalls,
    WatchedCall,
)
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_PREFACE_START = _PREFACE[:12]
_FRAME = struct.Struct("!BHBBI")
_DATA, _HEADERS, _PRIORITY, _RST_STREAM, _SETTINGS, _PUSH_PROMISE, _PING, _GOAWAY = range(8)
_WINDOW_UPDATE, _CONTINUATION = 8, 9
_FIXED_SIZES = {_PRIORITY: 5, _RST_STREAM: 4, _PING: 8, _WINDOW_UPDATE: 4}
_END_STREAM, _END_HEADERS, _PADDED, _HAS_PRIORITY = 0x01, 0x04, 0x08, 0x20
_RESERVED_BIT = 1 << 31
_HEADER_BYTES_MAX = 1 << 20
_TABLE_BYTES = 1 << 16
"""The assumed size of the table until the sender states it. Too large a table only keeps unused entries."""
_CACHED_BLOCKS_MAX, _CACHED_BLOCK_BYTES_MAX = 16, 1024
_GRPC_PREFIX_BYTES = 5
_GRPC_GAVE_UP = (b"1", b"4")


class _Frame(NamedTuple):
    size: int
    kind: int
    flags: int
    stream_id: int

    @classmethod
    def parse(cls, data: bytes | bytearray, offset: int = 0) -> _Frame:
        high, low, kind, flags, stream_id = _FRAME.unpack_from(data, offset)
        return cls(high << 16 | low, kind, flags, stream_id & ~_RESERVED_BIT)

    def is_plausible(self) -> bool:
        if self.kind > _CONTINUATION or self.size != _FIXED_SIZES.get(self.kind, self.size):
            return False
        if self.flags & ~(_END_STREAM | _END_HEADERS | _PADDED | _HAS_PRIORITY):
            return False
        if self.kind in (_SETTINGS, _PING, _GOAWAY):
            return not self.stream_id
        return self.stream_id % 2 == 1 or self.kind == _WINDOW_UPDATE

    def extract_header_block(self, payload: bytes) -> bytes:
        if self.kind == _CONTINUATION:
            return payload
        if self.flags & _PADDED:
            payload = payload[1 : len(payload) - int.from_bytes(payload[:1])]
        return payload[4 if self.kind == _PUSH_PROMISE else 5 if self.flags & _HAS_PRIORITY else 0 :]


def _split_frames(data: bytes | bytearray) -> list[tuple[_Frame, int]]:
    """Return each frame with its payload's offset, or nothing unless the data consist of whole frames."""
    frames, offset = [], 0
    while offset + _FRAME.size <= len(data) and (frame := _Frame.parse(data, offset)).is_plausible():
        frames.append((frame, offset + _FRAME.size))
        offset += _FRAME.size + frame.size
    return frames if offset == len(data) else []


def has_preface(data: bytes) -> bool:
    return data.startswith(_PREFACE_START)


def has_whole_frames(data: bytes) -> bool:
    return any(frame.size for frame, _ in _split_frames(data))


def has_request(data: bytes) -> bool:
    """Return whether the data are whole frames that open a stream, which only the caller does."""
    for frame, offset in _split_frames(data):
        if frame.kind == _HEADERS:
            try:
                block = frame.extract_header_block(data[offset : offset + frame.size])
                return b":scheme" in dict(_HeaderDecoder().decode(block))
            except ValueError:
                break
    return False


class _PartialTable(HeaderTable):
    """A table whose oldest entries may be missing. Indexes count from the newest, so the others are right."""

    additions = 0

    def add(self, name: bytes, value: bytes) -> None:
        self.additions += 1
        super().add(bytes(name), bytes(value))  # hpack 4.1 passes views, which would keep the whole block

    def get_by_index(self, index: int) -> tuple[bytes, bytes]:
        is_missing = index > self.STATIC_TABLE_LENGTH + len(self.dynamic_entries)
        return (b"", b"") if is_missing else super().get_by_index(index)


class _HeaderDecoder:
    def __init__(self) -> None:
        self._decoder = decoder = hpack.Decoder(_HEADER_BYTES_MAX)
        self._table = decoder.header_table = _PartialTable()
        decoder.header_table_size, decoder.max_allowed_table_size = _TABLE_BYTES, _HEADER_BYTES_MAX
        self._cache: dict[bytes, list[tuple[bytes, bytes]]] = {}
        """Blocks since the table last changed. Most repeat, and decoding them would dominate the latency."""

    def decode(self, block: bytes) -> list[tuple[bytes, bytes]]:
        if (headers := self._cache.get(block)) is not None:
            return headers
        before = self._table.additions, self._table.maxsize
        try:
            headers = [(name, value) for name, value in self._decoder.decode(block, raw=True)]
        except hpack.HPACKError as error:
            raise ValueError("damaged headers") from error
        if before != (self._table.additions, self._table.maxsize) or len(self._cache) == _CACHED_BLOCKS_MAX:
            self._cache.clear()
        elif len(block) <= _CACHED_BLOCK_BYTES_MAX:
            self._cache[block] = headers
        return headers


@dataclass(slots=True)
class _Body:
    """One direction of a stream."""

    scanner: IdScanner
    messages: int = 0
    prefix: bytes = b""
    left: int = 0
    """The bytes that the current gRPC message still lacks."""


@dataclass(slots=True)
class _Exchange:
    """One stream."""

    name: str
    is_grpc: bool | None
    """None until the first data, if the headers are unknown."""
    request: _Body
    response: _Body
    waiting: deque[WatchedCall] = field(default_factory=deque)
    answered: list[WatchedCall] = field(default_factory=list)
    """The calls that the latest response answered."""
    is_pushing: bool = False
    outcome: str = "answered"


class Http2Session:
    """The two parsers of one connection."""

    def __init__(self, calls: PendingCalls, *, is_from_start: bool) -> None:
        self._calls, self._is_from_start = calls, is_from_start
        self._exchanges: dict[int, _Exchange] = {}
        self._first_seen_id = 0 if is_from_start else 1 << 31
        """Streams below this ID were opened before watching began."""

    def parse(self, stream: Stream, *, is_request: bool) -> Parser[None]:
        if not self._is_from_start:
            while not _split_frames(stream.buffer):
                stream.buffer.clear()
                yield
        elif is_request:
            yield from stream.take(len(_PREFACE))
        decoder = _HeaderDecoder()
        while True:
            frame = _Frame.parse((yield from stream.take(_FRAME.size)))
            if frame.kind in (_HEADERS, _PUSH_PROMISE):
                headers = decoder.decode((yield from _read_header_block(stream, frame)))
                if is_request:
                    self._open(frame.stream_id, headers)
                elif frame.kind == _HEADERS and frame.stream_id in self._exchanges:
                    _read_response_headers(self._exchanges[frame.stream_id], headers)
            elif frame.kind == _DATA:
                yield from self._read_data(stream, frame, is_request=is_request)
            elif frame.size <= _HEADER_BYTES_MAX:
                yield from stream.take(frame.size)
            else:
                raise ValueError("an endless control frame")
            if frame.kind == _RST_STREAM:
                self._close(frame.stream_id, is_reset=True)
            elif frame.kind in (_DATA, _HEADERS) and frame.flags & _END_STREAM and not is_request:
                self._close(frame.stream_id, is_reset=False)

    def _add_exchange(self, stream_id: int, name: str = "", is_grpc: bool | None = None) -> _Exchange:
        if len(self._exchanges) == REMEMBERED_MAX:
            for call in self._exchanges.pop(next(iter(self._exchanges))).waiting:
                self._calls.abandon(call)
        request, response = (_Body(IdScanner(self._calls.followed)) for _ in range(2))
        name = name or f"HTTP/2 stream on port {self._calls.port}"
        exchange = self._exchanges[stream_id] = _Exchange(name, is_grpc, request, response)
        return exchange

    def _open(self, stream_id: int, headers: list[tuple[bytes, bytes]]) -> None:
        named = dict(headers)
        if stream_id in self._exchanges or not named.keys() & {b":method", b":scheme"}:
            return  # trailers
        self._first_seen_id = min(self._first_seen_id, stream_id)
        method, path, name = named.get(b":method", b""), named.get(b":path", b""), ""
        is_grpc: bool | None = named.get(b"content-type", b"").startswith(b"application/grpc")
        if b"" in named and b"content-type" not in named:
            is_grpc = True if RPC_PATH.fullmatch(path) else None
        if path and re.fullmatch(rb"[A-Z]{3,12}", method):
            name = name_http_request(method, path, is_grpc=bool(is_grpc))
        exchange = self._add_exchange(stream_id, name, is_grpc)
        _scan_headers(exchange.request.scanner, headers)
        self._begin_call(exchange)

    def _begin_call(self, exchange: _Exchange) -> None:
        if len(exchange.waiting) == BATCH_CALLS_MAX:
            self._calls.abandon(exchange.waiting.popleft())
        exchange.waiting.append(self._calls.begin_multiplexed(exchange.name, exchange.request.scanner.found))

    def _read_data(self, stream: Stream, frame: _Frame, *, is_request: bool) -> Parser[None]:
        left, padding = frame.size, 0
        if frame.flags & _PADDED:
            [padding] = yield from stream.take(1)
            left -= 1 + padding
        if frame.stream_id < self._first_seen_id and frame.stream_id not in self._exchanges:
            self._add_exchange(frame.stream_id).request.messages = 1
        while left > 0:
            piece = yield from stream.take_some(left)
            left -= len(piece)
            if exchange := self._exchanges.get(frame.stream_id):
                self._feed_body(exchange, exchange.request if is_request else exchange.response, piece)
                if is_request and exchange.waiting:
                    self._calls.continued.append(exchange.waiting[-1])
        yield from stream.take(padding)

    def _feed_body(self, exchange: _Exchange, body: _Body, data: bytes) -> None:
        if exchange.is_grpc is None:
            exchange.is_grpc = data.startswith((b"\0\0", b"\1\0"))
        if not exchange.is_grpc:
            if not body.messages:
                self._begin_message(exchange, body)
            body.scanner.feed(data)
            return
        while data:
            size = body.left or _GRPC_PREFIX_BYTES - len(body.prefix)
            piece, data = data[:size], data[size:]
            if body.left:
                body.left -= len(piece)
                body.scanner.feed(piece)
                if not body.left and body is exchange.response and exchange.is_pushing:
                    self._calls.note_push(exchange.name, body.scanner.found)
            elif len(prefix := body.prefix + piece) < _GRPC_PREFIX_BYTES:
                body.prefix = prefix
            else:
                self._begin_message(exchange, body)
                body.prefix, body.left, body.scanner.encoding = b"", int.from_bytes(prefix[1:]), "protobuf"
                body.scanner.begin_part(is_compressed=prefix[0] == 1)

    def _begin_message(self, exchange: _Exchange, body: _Body) -> None:
        # The first message belongs to the call that opened the stream, unless that is already answered.
        is_further = body.messages or (exchange.is_grpc and exchange.response.messages)
        if is_further:
            body.scanner.begin_message()
        if body is exchange.response:
            arrived = [call for call in exchange.waiting if self._calls.has_arrived(call)]
            exchange.waiting = deque(call for call in exchange.waiting if call not in arrived)
            exchange.answered, exchange.is_pushing = arrived or exchange.answered, not arrived
            self._calls.end_calls(arrived, exchange.outcome, body.scanner.found)
        elif is_further:
            self._begin_call(exchange)
        body.messages += 1

    def _close(self, stream_id: int, *, is_reset: bool) -> None:
        if (exchange := self._exchanges.pop(stream_id, None)) is None:
            return
        outcome, response = "closed" if is_reset else exchange.outcome, exchange.response
        if exchange.waiting:
            ids = set() if response.messages else response.scanner.found
            self._calls.end_calls(exchange.waiting, outcome, ids)
        elif outcome != "closed":
            for call in exchange.answered:
                call.outcome = outcome


def _read_header_block(stream: Stream, frame: _Frame) -> Parser[bytes]:
    block = b""
    while len(block) + frame.size <= _HEADER_BYTES_MAX:
        block += frame.extract_header_block((yield from stream.take(frame.size)))
        if frame.flags & _END_HEADERS:
            return block
        if (frame := _Frame.parse((yield from stream.take(_FRAME.size)))).kind != _CONTINUATION:
            break
    raise ValueError("headers without an end")


def _read_response_headers(exchange: _Exchange, headers: list[tuple[bytes, bytes]]) -> None:
    _scan_headers(exchange.response.scanner, headers)
    named = dict(headers)
    if (status := named.get(b"grpc-status")) is not None:
        exchange.outcome = "ok" if status == b"0" else "closed" if status in _GRPC_GAVE_UP else "error"
    elif (status := named.get(b":status", b"")) >= b"400":
        exchange.outcome = "error"
    elif status >= b"200" and exchange.is_grpc is False:
        exchange.outcome = "ok"


def _scan_headers(scanner: IdScanner, headers: list[tuple[bytes, bytes]]) -> None:
    scanner.encoding = "text"
    scanner.begin_part()
    scanner.feed(b"\n".join(value for _, value in headers))
    scanner.begin_part(is_compressed=dict(headers).get(b"content-encoding") in (b"gzip", b"deflate"))
