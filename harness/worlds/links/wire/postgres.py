"""PostgreSQL (protocol 3). One ReadyForQuery answers a Query, or each Execute up to a Sync."""

from __future__ import annotations

import re

from splitbrain.harness.worlds.links.wire.pending import PendingCalls
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

START = re.compile(rb"\0\0..\0\x03\0.(?:.*\0)?user\0|[QPB]\0\0..[\0\s -~]{4}", re.DOTALL)
GREETING = re.compile(rb"\0\0\0\x08\x04\xd2\x16[\x2f\x30]")
"""SSLRequest or GSSENCRequest. What follows may be encrypted."""
_IDENTIFIER_BYTES_MAX = 63
"""PostgreSQL ignores the rest of a prepared statement's name."""


def parse_requests(stream: Stream, calls: PendingCalls) -> Parser[None]:
    stream.scanner.encoding = "postgres"
    if stream.buffer.startswith(b"\0"):
        yield from stream.read(int.from_bytes(stream.buffer[:4]), 0)
        calls.begin("STARTUP")
        stream.scanner.begin_message()
    bound = "EXECUTE"
    executed = ""  # the last call that still awaits its Sync
    is_extended = False
    while True:
        kind, body = yield from _read_message(stream)
        first, second, *_ = (body + b"\0").split(b"\0", 2)
        if kind == b"P":
            calls.remember_statement(first[:_IDENTIFIER_BYTES_MAX], calls.name_statement(second))
        elif kind == b"B":
            bound = calls.statements.get(second[:_IDENTIFIER_BYTES_MAX], "EXECUTE")
        elif kind == b"E" and bound != executed:  # a COMMIT takes effect here, before the Sync
            calls.begin(bound, shares_response=bool(executed))
            executed, is_extended = bound, True
        elif kind in b"Ed":
            calls.extend_request()
        elif kind in b"cf" and is_extended:  # the server ignores a Sync during COPY, so another follows
            executed = bound
        elif kind == b"S":
            if not executed:
                calls.begin("PREPARE")
            executed = ""
        elif kind in b"QF":
            calls.begin(
                calls.name_statement(first) if kind == b"Q" else "CALL", shares_response=bool(executed)
            )
            executed, is_extended = "", False
        if kind in b"EdSQF":
            stream.scanner.begin_message()


def parse_responses(stream: Stream, calls: PendingCalls) -> Parser[None]:
    stream.scanner.encoding = "postgres"
    is_error, endings = False, set[bytes]()
    while True:
        if (yield from stream.peek(1)) == b"A":
            yield from _read_notification(stream, calls)
            continue
        kind, body = yield from _read_message(stream)
        is_error |= kind == b"E"
        if kind == b"C" and body in (b"COMMIT\0", b"ROLLBACK\0"):
            endings.add(body)
        elif kind == b"Z":
            for call in calls.answer(is_error=is_error):
                # The COMMIT of a failed transaction gets no error, only another tag.
                if call.request in ("COMMIT", "END") and endings == {b"ROLLBACK\0"}:
                    call.outcome = "error"
            if body == b"I":
                calls.leave_transaction()
            is_error, endings = False, set()
            stream.scanner.begin_message()


def _read_notification(stream: Stream, calls: PendingCalls) -> Parser[None]:
    """Consume a NotificationResponse, which is no part of the response that it may interrupt."""
    interrupted = stream.scanner.found
    stream.scanner.begin_message()
    yield from _read_message(stream)
    calls.note_push("notification", stream.scanner.found)
    stream.scanner.found = interrupted


def _read_message(stream: Stream) -> Parser[tuple[bytes, bytes]]:
    header = yield from stream.take(5)
    if not header[:1].isalnum():
        raise ValueError("an unknown type of message")
    stream.scanner.begin_part()
    return header[:1], (yield from stream.read(int.from_bytes(header[1:]) - 4))
