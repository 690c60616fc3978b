"""MySQL and MariaDB (protocol 4.1). A statement is answered by the end of its last result.

The parsers do not depend on the negotiated capabilities, because watching may begin after the handshake.
"""

from __future__ import annotations

import re
from collections import deque
from io import BytesIO

from splitbrain.harness.worlds.links.wire.pending import PendingCalls, UnreadableConnection
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

_GREETING = re.compile(rb"..\0\0\x0a\d[ -~]+\0", re.DOTALL)
_COMMAND = re.compile(
    rb"...\0(?:(?:\x03(?:\0\x01)?|\x16)[\s -~]{5}|\x03[\x01-\x08]\x01.\x01|\x17.{5}\x01\0\0\0)", re.DOTALL
)
"""A statement's text, a query with up to eight attributes, or the execution of a prepared statement."""

_QUERY, _FIELD_LIST, _CHANGE_USER, _PREPARE = 0x03, 0x04, 0x11, 0x16
_EXECUTE, _CLOSE, _FETCH, _BULK_EXECUTE = 0x17, 0x19, 0x1C, 0xFA
_WITHOUT_RESPONSE = (0x01, 0x18, _CLOSE)
_BINLOG_DUMPS = (0x12, 0x1E)
_NAMES = {
    0x02: "USE", 0x0E: "PING", 0x1A: "RESET", 0x1F: "RESET",
    _CHANGE_USER: "STARTUP", _PREPARE: "PREPARE", _FETCH: "FETCH",
}  # fmt: skip
_LAST_PREPARED = b"\xff" * 4
"""The handle with which MariaDB's clients execute a statement before they know its own."""

_OK, _LOCAL_FILE, _EOF, _ERROR = b"\0", b"\xfb", b"\xfe", b"\xff"
_PROGRESS = b"\xff\xff\xff"
_EOF_BYTES, _PACKET_BYTES_MAX = 5, 0xFFFFFF
_COMPRESS, _SSL, _ZSTD = 1 << 5, 1 << 11, 1 << 26
_IN_TRANSACTION, _MORE_RESULTS, _CURSOR_EXISTS = 0x01, 0x08, 0x40
_METADATA_FOLLOWS = slice(12, 13)
"""In the response to PREPARE, with CLIENT_OPTIONAL_RESULTSET_METADATA."""
_VALUE_BYTES = {1: 1, 2: 2, 3: 4, 4: 4, 5: 8, 6: 0, 8: 8, 9: 4, 13: 2}
"""The size of a binary number or NULL, by its type. Other values start with their length."""


def is_greeting(data: bytes) -> bool:
    return bool(_GREETING.match(data)) and _is_one_packet(data)


def is_command(data: bytes) -> bool:
    return bool(_COMMAND.match(data)) and _is_one_packet(data)


def _is_one_packet(data: bytes) -> bool:
    return int.from_bytes(data[:3], "little") + 4 == len(data)


class MySqlSession:
    """The two parsers of one connection. A response's form depends on the command that it answers."""

    def __init__(self) -> None:
        self._commands = deque[tuple[int, str]]()
        """Each unanswered command, with the name of the statement that was last prepared."""
        self._is_uploading = False

    def parse_requests(self, stream: Stream, calls: PendingCalls) -> Parser[None]:
        if (yield from stream.peek(4))[3] == 1:
            if int.from_bytes((yield from stream.peek(8))[4:], "little") & (_SSL | _COMPRESS | _ZSTD):
                raise UnreadableConnection("encrypted or compressed")
            yield from _read_packet(stream)
            self._begin(stream, calls, _CHANGE_USER, "STARTUP")
        while True:
            header = yield from stream.peek(4)
            if header[3] or self._is_uploading:  # a file, or more steps of a login
                if not (yield from _read_packet(stream)):
                    self._is_uploading = False
                calls.extend_request()
                stream.scanner.begin_message()
                continue
            command = (yield from stream.peek(5))[4]
            stream.scanner.encoding = "mysql" if command in (_EXECUTE, _BULK_EXECUTE) else "text"
            body = (yield from _read_packet(stream))[1:]
            if command in _BINLOG_DUMPS:
                raise UnreadableConnection("replication")
            if command == _PREPARE:
                calls.remember_statement(_LAST_PREPARED, calls.name_statement(body, is_mysql=True))
            elif command == _CLOSE:
                calls.statements.pop(body[:4], None)
            if command not in _WITHOUT_RESPONSE:
                self._begin(stream, calls, command, _name_command(command, body, calls))

    def _begin(self, stream: Stream, calls: PendingCalls, command: int, name: str) -> None:
        calls.begin(name)
        self._commands.append((command, calls.statements.get(_LAST_PREPARED, "EXECUTE")))
        stream.scanner.begin_message()

    def parse_responses(self, stream: Stream, calls: PendingCalls) -> Parser[None]:
        while True:
            stream.scanner.begin_message()
            sequence = (yield from stream.peek(4))[3]
            packet = yield from _read_packet(stream)
            # An EOF may follow a prepared statement's definitions, and an error may precede a close.
            if not calls.get_awaited_request() or (_is_eof(packet) and sequence != 1):
                continue
            (command, statement), status = self._commands.popleft(), _IN_TRANSACTION
            stream.scanner.encoding = "counted text" if command == _QUERY else "mysql"
            if command in (_QUERY, _EXECUTE, _BULK_EXECUTE):
                packet = yield from self._skip_results(stream, packet)
                status = status if packet.startswith(_ERROR) else _parse_status(packet)
            elif command in (_CHANGE_USER, _FETCH, _FIELD_LIST):
                while not packet.startswith((_OK if command == _CHANGE_USER else _EOF, _ERROR)):
                    packet = yield from _read_packet(stream)
            calls.answer(is_error=packet.startswith(_ERROR))
            if not status & _IN_TRANSACTION:
                calls.leave_transaction()
            if command == _PREPARE and packet.startswith(_OK):
                calls.remember_statement(packet[1:5], statement)
                definitions = int.from_bytes(packet[5:7], "little") + int.from_bytes(packet[7:9], "little")
                while definitions and packet[_METADATA_FOLLOWS] != b"\0":
                    definitions -= not _is_eof((yield from _read_packet(stream)))

    def _skip_results(self, stream: Stream, packet: bytes) -> Parser[bytes]:
        """Consume the results that start with `packet`, and return their last packet."""
        while True:
            if packet.startswith(_LOCAL_FILE):
                self._is_uploading = True
            else:
                if not packet.startswith((_OK, _ERROR)):
                    packet = yield from _skip_to_end(stream)
                    # A short EOF ends only the columns. Without those, the rows end with a longer packet.
                    if _is_eof(packet) and not _parse_status(packet) & _CURSOR_EXISTS:
                        packet = yield from _skip_to_end(stream)
                if packet.startswith(_ERROR) or not _parse_status(packet) & _MORE_RESULTS:
                    return packet
            packet = yield from _read_packet(stream)


def _name_command(command: int, body: bytes, calls: PendingCalls) -> str:
    if command in (_EXECUTE, _BULK_EXECUTE):
        return calls.statements.get(body[:4], "EXECUTE")
    if command != _QUERY:
        return _NAMES.get(command, "COMMAND")
    return calls.name_statement(sql, is_mysql=True) if (sql := _skip_attributes(body)) else "QUERY"


def _skip_attributes(body: bytes) -> bytes:
    """Return what follows a query's attributes, in which MySQL 8's clients send a trace's context."""
    fields = BytesIO(body)
    count = min(_read_integer(fields), len(body))
    if fields.read(1) != b"\1":  # the number of sets of attributes, which no statement has here
        return body
    if count:
        nulls = int.from_bytes(fields.read((count + 7) // 8), "little")
        fields.read(1)  # says that the types follow, which they always do
        types = []
        for _ in range(count):
            types.append(int.from_bytes(fields.read(2)[:1]))
            fields.read(min(_read_integer(fields), len(body)))  # the name
        for place, kind in enumerate(types):
            if not nulls >> place & 1:
                size = _VALUE_BYTES[kind] if kind in _VALUE_BYTES else _read_integer(fields)
                fields.read(min(size, len(body)))
    return fields.read()


def _read_integer(fields: BytesIO) -> int:
    """Consume a length-encoded integer."""
    first = fields.read(1)
    size = {b"\xfc": 2, b"\xfd": 3, b"\xfe": 8}.get(first)
    return int.from_bytes(fields.read(size) if size else first, "little")


def _read_packet(stream: Stream) -> Parser[bytes]:
    """Consume a packet with its continuations, and return its start. Skip MariaDB's progress reports."""
    while True:
        stream.scanner.begin_part()
        size = int.from_bytes((yield from stream.take(4))[:3], "little")
        head = yield from stream.read(size)
        while size == _PACKET_BYTES_MAX:
            size = int.from_bytes((yield from stream.take(4))[:3], "little")
            yield from stream.read(size, 0)
        if not head.startswith(_PROGRESS):
            return head


def _skip_to_end(stream: Stream) -> Parser[bytes]:
    while True:
        is_huge = (yield from stream.peek(3)) == _PACKET_BYTES_MAX.to_bytes(3)  # such a row starts like EOF
        if (packet := (yield from _read_packet(stream))).startswith((_EOF, _ERROR)) and not is_huge:
            return packet


def _is_eof(packet: bytes) -> bool:
    return len(packet) == _EOF_BYTES and packet.startswith(_EOF)


def _parse_status(packet: bytes) -> int:
    """Return the server's status flags in an OK or EOF packet."""
    if _is_eof(packet):
        return int.from_bytes(packet[3:], "little")
    fields = BytesIO(packet[1:])
    for _ in ("affected rows", "last insert ID"):
        _read_integer(fields)
    return int.from_bytes(fields.read(2), "little")
