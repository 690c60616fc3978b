"""Recognises the protocol of a connection, and finds its requests and responses.

The protocol is recognised from the start of a request, so watching may begin in the middle of a connection.
Other bytes count as turns: the caller sends, and then the callee does. After the first turns, each of the
caller's messages is named by its size. That tells a rare request from a frequent poll, even under TLS.

The parsers only find boundaries and IDs, and skip bodies without storing them. Besides the standard library,
Docker's hub has only `real.bundle.HUB_PACKAGES`.

To add a protocol, write a parser for each direction in `wire/`, and add a row to `_PROTOCOLS`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from splitbrain.harness.worlds.links.wire import http1, http2, mysql, postgres, resp
from splitbrain.harness.worlds.links.wire.ids import FollowedIds
from splitbrain.harness.worlds.links.wire.pending import (
    REMEMBERED_MAX,
    PendingCalls,
    UnreadableConnection,
    WatchedCall,
)
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

__all__ = ["Conversation", "WatchedCall"]

_TURNS_NAMED = 4
"""The first turns are a handshake, and the same on each connection."""
_EXACT_SIZE_BYTES, _LONG_MESSAGE_BYTES = 128, 1024
"""Messages below the first size are named exactly. From the second on, they may span several packets."""

_Parse = Callable[[Stream, PendingCalls], Parser[None]]
_PROTOCOLS: list[tuple[re.Pattern[bytes], Sequence[_Parse]]] = [
    (http1.REQUEST_LINE, (http1.parse_requests, http1.parse_responses)),
    (resp.START, (resp.parse_requests, resp.parse_responses)),
    (postgres.START, (postgres.parse_requests, postgres.parse_responses)),
]
"""The first bytes, and the parsers of requests and of responses. HTTP/2 and MySQL have no such pattern."""
_NAMES: dict[_Parse, str] = {http1.parse_requests: "HTTP/1", resp.parse_requests: "Redis"}


class Conversation(PendingCalls):
    """The requests and responses on one connection."""

    def __init__(self, port: int, *, is_new: bool, followed: FollowedIds | None = None) -> None:
        super().__init__(port, followed or FollowedIds())
        self.protocols = _PROTOCOLS
        """The protocols that may still be recognised."""
        self.protocol = ""
        """The name of the protocol that is being read, if `links.refusals` has errors for it."""
        self.former_name = ""
        """The turn or size by which 0.3.0 named the last packet, if that was HTTP/2's or MySQL's."""
        self._is_new = is_new
        self._is_http2 = self._is_mysql = self._is_greeted = False
        self._turns = 0 if is_new else _TURNS_NAMED
        self._previous_size = 0
        """The size of the last packet, or 0 if that was the callee's."""
        self._parsers: list[tuple[Stream, Parser[None]]] = []

    def feed(self, data: bytes, *, is_request: bool, unacknowledged: int = 0) -> list[WatchedCall]:
        """Return the calls that the next bytes begin or end, and the callee's pushed messages.

        The callee cannot be answering the caller's last `unacknowledged` bytes.
        """
        self._found, self.continued, self.former_name = [], [], ""
        self._received_bytes = self._sent_bytes - unacknowledged
        if not (is_request or self._sent_bytes):
            self._is_greeted = mysql.is_greeting(data)
        elif not self._parsers and (self._is_http2 or (is_request and not self._previous_size)):
            self._start_parsers(self._recognise_protocol(data))
        if self._parsers:
            self._parse(data, is_request=is_request)
        if self._is_http2 or (self._is_mysql and self._parsers):
            self.former_name = self._name_packet(data) if is_request else ""
        elif not (self._parsers or is_request):
            self._read_unknown_response(data)
        elif not (self._parsers or self._found):
            self._read_unknown_request(data)
        self._previous_size = len(data) if is_request else 0
        self._sent_bytes += self._previous_size
        return self._found

    def find_protocol_at_boundary(self, data: bytes) -> str:
        """Return `protocol` if the caller's next bytes, `data`, begin a request, and else "".

        In HTTP/1, the callee must be between two responses too.
        """
        if self._parsers:
            return self.protocol if all(stream.is_between_messages for stream, _ in self._parsers) else ""
        if self._previous_size or self._is_http2 or self._is_greeted or (self._is_new and self._turns):
            return ""
        return next((_NAMES.get(both[0], "") for start, both in self.protocols if start.match(data)), "")

    def forget(self) -> None:
        """Give up on the pending calls, and recognise the protocol again at the next turn."""
        super().forget()
        self._start_parsers(())
        self._previous_size = 0

    def _recognise_protocol(self, data: bytes) -> Sequence[_Parse]:
        if not self.protocols or (self._is_new and self._turns >= _TURNS_NAMED):
            return ()  # a match would be chance
        is_from_start = http2.has_preface(data)
        if is_from_start or self._is_http2 or (not self._is_new and http2.has_whole_frames(data)):
            self._is_http2, streams = True, http2.Http2Session(self, is_from_start=is_from_start)
            return (
                lambda stream, _: streams.parse(stream, is_request=True),
                lambda stream, _: streams.parse(stream, is_request=False),
            )
        if (self._is_greeted and not self._sent_bytes) or (not self._is_new and mysql.is_command(data)):
            self._is_mysql, session = True, mysql.MySqlSession()
            return session.parse_requests, session.parse_responses
        return next((both for start, both in self.protocols if start.match(data)), ())

    def _start_parsers(self, both: Sequence[_Parse]) -> None:
        self._parsers = []
        self.protocol = _NAMES.get(both[0], "") if both else ""
        for scanner in (scanners := (self.request_scanner, self.response_scanner)):
            scanner.begin_message()
            scanner.encoding = "text"
        for parse, scanner in zip(both, scanners, strict=False):
            stream, self._is_new = Stream(scanner), False
            self._parsers.append((stream, parse(stream, self)))

    def _parse(self, data: bytes, *, is_request: bool) -> None:
        stream, parser = self._parsers[not is_request]
        stream.buffer += data
        try:
            next(parser)
        except (ValueError, IndexError, StopIteration) as error:
            if isinstance(error, UnreadableConnection):
                self.protocols = []
            self.forget()

    def _read_unknown_request(self, data: bytes) -> None:
        if not self._previous_size:
            self.request_scanner.begin_part()
        if name := self._name_packet(data):
            if len(self._pending) == REMEMBERED_MAX:
                self._pending.popleft()
            self.request_scanner.found = set()
            self.begin_transaction()
            self.begin(name)
        self.request_scanner.feed(data)

    def _read_unknown_response(self, data: bytes) -> None:
        if self._previous_size:
            self.response_scanner.begin_part()
        self.response_scanner.found = ids = set[int]()
        self.response_scanner.feed(data)
        calls: list[WatchedCall] = []
        while self.get_awaited_request():
            calls += self._pending.popleft().calls
        if len(calls) == 1:
            self.end_calls(calls, "answered", ids)
        else:  # no call is known to have asked for these IDs
            self.end_calls(calls, "answered", set())
            self.note_push(f"message from port {self.port}", ids)

    def _name_packet(self, data: bytes) -> str:
        """Count the caller's turn. Return the name of the message, or "" if the packet continues one."""
        self._turns += not self._previous_size
        if self._turns > _TURNS_NAMED:
            is_start = self._previous_size < _LONG_MESSAGE_BYTES
            return f"{_format_size(len(data))} bytes on port {self.port}" if is_start else ""
        if postgres.GREETING.fullmatch(data):
            return "STARTUP"
        return "" if self._previous_size else f"turn {self._turns} on port {self.port}"


def _format_size(size: int) -> str:
    """Return a small size exactly, and a larger one as a range, since it varies with the message's data."""
    if size < _EXACT_SIZE_BYTES:
        return str(size)
    if size >= _LONG_MESSAGE_BYTES:
        return f"{_LONG_MESSAGE_BYTES} or more"
    width = 1 << (size.bit_length() - 3)  # four ranges for each doubling
    least = size - size % width
    return f"{least}-{least + width - 1}"
