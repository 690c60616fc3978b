"""A stream of etcd's Watch API, over the JSON gateway.

The stream is one HTTP request whose chunked body stays open, so that more requests can follow while responses
arrive. The socket is read only on demand: a slow caller is a slow watcher for the member too.
"""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
from httptools import HttpParserError, HttpResponseParser

from splitbrain.harness.systems.clients import Refused

# Without `Connection: close`, Go's server reads the whole request before it responds.
_HEAD = b"POST /v3/watch HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
_READ_BYTES = 1 << 20


class WatchStream:
    """A streaming HTTP connection that carries one etcd watch.

    Every failure raises `Refused`, because a watch changes nothing in the store.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._parser = HttpResponseParser(self)
        self._body = bytearray()
        """The received bytes that were not returned yet. Each line is one response."""
        self._is_complete = False
        writer.write(_HEAD)

    def send(self, request: dict[str, Any]) -> None:
        if self._writer.is_closing():
            raise Refused("the watch's connection is closed")
        body = msgspec.json.encode(request)
        self._writer.write(b"%x\r\n%s\r\n" % (len(body), body))

    def has_response(self) -> bool:
        """Return whether `receive` would return without waiting."""
        return b"\n" in self._body

    async def receive(self) -> dict[str, Any]:
        """Wait for the next WatchResponse, and return it. If the call is cancelled, no response is lost."""
        while not self.has_response():
            await self._read_chunk()
        end = self._body.index(b"\n") + 1
        line = bytes(self._body[:end])
        del self._body[:end]
        try:
            return msgspec.json.decode(line, type=_WatchResultLine).result
        except msgspec.DecodeError as error:
            raise Refused(f"the watch has ended: {line.decode(errors='replace').strip()}") from error

    def close(self) -> None:
        self._writer.transport.abort()  # a paused member would hold up an orderly close

    async def _read_chunk(self) -> None:
        try:
            data = b"" if self._is_complete else await self._reader.read(_READ_BYTES)
            self._parser.feed_data(data)
        except (OSError, HttpParserError) as error:
            raise Refused(f"the watch has ended: {error}") from error
        if not data:
            raise Refused(
                f"the watch has ended: {self._body.decode(errors='replace') or 'connection closed'}"
            )

    # --- Callbacks of the parser

    def on_body(self, data: bytes) -> None:
        self._body += data

    def on_message_complete(self) -> None:
        self._is_complete = True


class _WatchResultLine(msgspec.Struct):
    """One JSON line of the watch stream that holds a result, as opposed to an error."""

    result: dict[str, Any]
