"""The I/O of one HTTP/1.1 request: it buffers the body for the handler, and writes the response."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from functools import lru_cache
from http import HTTPStatus
from typing import Any

import msgspec

from splitbrain.impl.http.response import TEXT, Header, Response

_STATUS_LINES = {one.value: f"HTTP/1.1 {one.value} {one.phrase}\r\n".encode() for one in HTTPStatus}
_CONTROL_CHARACTER = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_CLOSE = b"connection: close\r\n"


@lru_cache(128)
def encode_header(header: Header) -> bytes:
    """Return a header's line. Raises ValueError for a control character, which could split the response."""
    line = b": ".join(header)
    if _CONTROL_CHARACTER.search(line):
        raise ValueError(f"the header {header[0]!r} has a control character")
    return line + b"\r\n"


def encode_final_error(status: int, text: str) -> bytes:
    """Return an error response after which the server closes the connection."""
    head = _STATUS_LINES[status] + encode_header(TEXT) + _CLOSE
    return b"%bcontent-length: %d\r\n\r\n%b" % (head, len(text), text.encode())


class PendingRequest(msgspec.Struct, eq=False):
    """A request whose headers have arrived. Its body may still be arriving."""

    method: str
    path: bytes
    query: bytes
    headers: list[Header]
    keep_alive: bool
    """Whether the connection stays open after the response."""
    expects_continue: bool
    """Whether the client waits for `100 Continue` before it sends the body."""
    transport: asyncio.Transport
    on_body_taken: Callable[[], None]
    body: bytearray = msgspec.field(default_factory=bytearray)
    """The part of the body that has arrived, and that the handler has not taken."""
    _is_complete: bool = False
    _is_end_unread: bool = False
    _is_closed: bool = False
    _changed: asyncio.Event | None = None
    """Created on demand, because most handlers never wait for the client."""

    def add_to_body(self, data: bytes) -> None:
        self.body += data
        self._wake_handler()

    def end_body(self) -> None:
        self._is_complete = self._is_end_unread = True
        self._wake_handler()

    def close(self) -> None:
        """Make `receive` report that the client has disconnected."""
        self._is_closed = True
        self._wake_handler()

    def _wake_handler(self) -> None:
        if self._changed is not None:
            self._changed.set()
            self._changed = None

    async def receive(self) -> dict[str, Any]:
        """Wait for more of the body or for a disconnect, and return it as an ASGI message."""
        if self.expects_continue and not self.transport.is_closing():
            self.expects_continue = False
            self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        while not (self.body or self._is_end_unread or self._is_closed):
            self._changed = self._changed or asyncio.Event()
            await self._changed.wait()
        if self._is_closed:
            return {"type": "http.disconnect"}
        body, self.body, self._is_end_unread = self.body, bytearray(), False
        self.on_body_taken()
        return {"type": "http.request", "body": body, "more_body": not self._is_complete}

    def start_response(self, response: Response, common_headers: bytes) -> None:
        """Write the headers, together with the body unless it comes in pieces or as a stream."""
        self.expects_continue = False
        status, headers, body, pieces, stream = response
        parts = [_STATUS_LINES[status], common_headers, *map(encode_header, headers)]
        if not self.keep_alive:
            parts.append(_CLOSE)
        if stream is None:
            parts.append(b"content-length: %d\r\n\r\n" % (sum(map(len, pieces)) if pieces else len(body)))
        else:
            parts.append(b"transfer-encoding: chunked\r\n\r\n")
        if self.method != "HEAD":
            parts.append(body)
        if not self.transport.is_closing():
            self.transport.write(b"".join(parts))

    def continue_response(self, data: bytes) -> None:
        """Write one part of `encode_long_body`."""
        if self.method != "HEAD" and not self.transport.is_closing():
            self.transport.write(data)


async def encode_long_body(response: Response) -> AsyncIterator[bytes]:
    """Yield the pieces of a response, or the chunks of its stream."""
    for piece in response.pieces:
        yield piece
    if response.stream is not None:
        async for piece in response.stream:
            if piece:  # an empty chunk would end the body
                yield b"%x\r\n%b\r\n" % (len(piece), piece)
        yield b"0\r\n\r\n"
