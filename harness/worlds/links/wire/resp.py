"""Redis (RESP2 and RESP3)."""

from __future__ import annotations

import re

from splitbrain.harness.worlds.links.wire.pending import (
    REMEMBERED_MAX,
    PendingCalls,
    UnreadableConnection,
    WatchedCall,
    add_ids,
)
from splitbrain.harness.worlds.links.wire.resp_scripts import SCRIPT_BYTES_MAX, learn_script
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

START = re.compile(rb"\*\d+\r\n\$\d+\r\n")
TRANSACTION_ENDS = ("EXEC", "DISCARD", "RESET")


def parse_requests(stream: Stream, calls: PendingCalls) -> Parser[None]:
    while (line := (yield from stream.read_first_line())).startswith(b"*"):
        command = yield from _read_string(stream)
        if not re.fullmatch(rb"[A-Za-z_.]{1,32}", command):
            return
        name, arguments = command.decode().upper(), int(line[1:]) - 1
        if name == "MULTI":
            calls.begin_transaction()
        if name in TRANSACTION_ENDS:
            calls.queued_commands.clear()
        elif name == "MULTI" or 0 < len(calls.queued_commands) < REMEMBERED_MAX:
            calls.queued_commands[name] = None
        calls.begin(name)
        if name == "CLIENT" and arguments:
            command, arguments = (yield from _read_string(stream)), arguments - 1
        if command.upper() in (b"PSYNC", b"SYNC", b"MONITOR", b"REPLY"):
            raise UnreadableConnection("commands and replies no longer pair up")
        if name == "SCRIPT" and arguments == 2:
            command, arguments = (yield from _read_string(stream)), 1
        if arguments and (name, command.upper()) in (("EVAL", b"EVAL"), ("SCRIPT", b"LOAD")):
            learn_script((yield from _read_string(stream, SCRIPT_BYTES_MAX)))
            arguments -= 1
        for _ in range(arguments):
            yield from _skip_value(stream, (yield from stream.read_line()))
        stream.scanner.begin_message()


def parse_responses(stream: Stream, calls: PendingCalls) -> Parser[None]:
    is_in_transaction = False
    while True:
        stream.scanner.begin_message()
        line = yield from stream.read_line()
        awaited = calls.get_awaited_request()
        is_push = line[0] in b">|" or not awaited  # attributes answer nothing either
        if line[0] in b"*>" and (awaited.endswith("SUBSCRIBE") or awaited == "PING"):
            # Only its first element tells a subscriber's reply from a published message.
            is_push = (yield from _read_string(stream)).upper() not in (awaited.encode(), b"PONG")
            line = b"*%d" % (int(line[1:]) - 1)
        if is_push:
            yield from _skip_value(stream, line)
            calls.note_push("message", stream.scanner.found)
        elif is_in_transaction and line == b"+QUEUED\r\n":
            calls.defer()
        elif awaited == "EXEC" and re.match(rb"\*\d", line):
            is_in_transaction = False
            yield from _read_results(stream, calls, int(line[1:]))
        else:
            is_in_transaction |= awaited == "MULTI"
            if awaited in ("CLUSTER", "SENTINEL") and line[0] not in b"-!":
                calls.traits.add("cluster" if awaited == "CLUSTER" else "sentinel")
            if awaited in TRANSACTION_ENDS:
                is_in_transaction = False
                calls.answer_deferred(is_error=True)
            _note_error(calls.answer(is_error=awaited == "EXEC"), line)
            yield from _skip_value(stream, line)
        calls.leave_transaction()


def _read_results(stream: Stream, calls: PendingCalls, count: int) -> Parser[None]:
    """Consume the reply to EXEC. Each queued command has its own result, and EXEC fails with any of them."""
    queued, execs = calls.answer_deferred(is_error=False), calls.answer()
    for place in range(count):
        stream.scanner.begin_message()
        own = queued[place : place + 1] if len(queued) == count else []
        line = yield from stream.read_line()
        yield from _skip_value(stream, line)
        for call in (*own, *execs):
            add_ids(call.response_ids, stream.scanner.found)
        _note_error([*own, *execs], line)


def _note_error(calls: list[WatchedCall], line: bytes) -> None:
    for call in calls if line[0] in b"-!" else ():
        call.outcome, call.error_code = "error", line[1:].partition(b" ")[0].decode("latin-1")


def _read_string(stream: Stream, kept: int = 4096) -> Parser[bytes]:
    size = int((yield from stream.read_line())[1:])
    return (yield from stream.read(size + 2, min(size, kept)))


def _skip_value(stream: Stream, line: bytes) -> Parser[None]:
    """Consume the rest of the value whose first line is `line`."""
    left = 0
    while True:
        if line[0] in b"$=!" and (size := int(line[1:])) >= 0:
            yield from stream.read(size + 2, 0)
        elif line[0] in b"*~>%|":
            left += max(0, int(line[1:])) * (2 if line[0] in b"%|" else 1)
        if not left:
            return
        line = yield from stream.read_line()
        left -= line[0] not in b"|"
