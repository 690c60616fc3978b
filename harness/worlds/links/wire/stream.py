"""The bytes of one direction of a connection, as a parser reads them."""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeVar

from splitbrain.harness.worlds.links.wire.ids import IdScanner

_Result = TypeVar("_Result")
Parser = Generator[None, None, _Result]
"""A generator that yields whenever it needs more bytes, and raises ValueError at unexpected ones."""

_LINE_BYTES_MAX = 1 << 16
_STATEMENT_BYTES_MAX = 4096


class Stream:
    """The bytes that a parser has not consumed. All that it consumes, except framing, is searched for IDs."""

    def __init__(self, scanner: IdScanner) -> None:
        self.buffer = bytearray()
        self.scanner = scanner
        self.is_between_messages = True

    def read_first_line(self) -> Parser[bytes]:
        """Like `read_line`, at the start of a message."""
        self.is_between_messages = True
        while not self.buffer:
            yield
        self.is_between_messages = False
        return (yield from self.read_line())

    def read(self, size: int, kept: int = _STATEMENT_BYTES_MAX) -> Parser[bytes]:
        """Consume `size` bytes, and return the first `kept` of them."""
        if size < 0:
            raise ValueError("a negative length")
        head = yield from self.peek(min(size, kept))
        while size:
            piece = yield from self.take_some(size)
            self.scanner.feed(piece)
            size -= len(piece)
        return head

    def read_line(self, *, is_framing: bool = False) -> Parser[bytes]:
        while not (size := self.buffer.find(b"\n") + 1):
            if len(self.buffer) > _LINE_BYTES_MAX:
                raise ValueError("an endless line")
            yield
        line = yield from self.take(size)
        if not is_framing:
            self.scanner.feed(line)
        return line

    def peek(self, size: int) -> Parser[bytes]:
        while len(self.buffer) < size:
            yield
        return bytes(self.buffer[:size])

    def take(self, size: int) -> Parser[bytes]:
        """Consume and return `size` bytes, without searching them."""
        while len(self.buffer) < size:
            yield
        data = bytes(self.buffer[:size])
        del self.buffer[:size]
        return data

    def take_some(self, most: int) -> Parser[bytes]:
        """Consume and return between 1 and `most` bytes, without searching them."""
        while not self.buffer:
            yield
        return (yield from self.take(min(most, len(self.buffer))))
