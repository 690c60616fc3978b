"""The HTTP response type, and the exceptions that end a handler early."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

Header = tuple[bytes, bytes]

TEXT: Header = (b"content-type", b"text/plain; charset=utf-8")
JSON: Header = (b"content-type", b"application/json")


class Response(NamedTuple):
    """An HTTP response. The application adds the Content-Length header."""

    status: int
    headers: tuple[Header, ...] = ()
    body: bytes = b""
    pieces: Sequence[bytes] = ()
    """A long body in pieces, instead of `body`. Joining them would take as long as encoding them."""
    stream: AsyncIterator[bytes] | None = None
    """A streamed body, instead of `body`. Each piece is sent at once, until it ends or the client
    disconnects."""


class HttpError(Exception):
    """An error that becomes a response with this status, and with the message as its body."""

    def __init__(self, status: int, text: str, *headers: Header) -> None:
        super().__init__(text)
        self.status = status
        self.headers = headers


class ClientDisconnected(Exception):
    """The client has closed the connection, so no response can be sent."""
