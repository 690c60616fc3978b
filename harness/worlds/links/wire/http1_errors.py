"""Answers requests of HTTP/1 with 503 or 429, as an overloaded server or its proxy does (RFC 9112).

Rules
-----
1. The callee gets no byte of a refused request. The error follows the whole request, and the responses to
   all earlier ones.
2. The connection stays open, unless the request asks otherwise or the callee closes after each response. Such
   a callee may serve one connection at a time, and an idle one in the caller's pool would block it.
"""

from __future__ import annotations

from collections import deque
from email.utils import formatdate
from http import HTTPStatus
from typing import NamedTuple

from splitbrain.harness.worlds.links.wire import http1
from splitbrain.harness.worlds.links.wire.editor import CopiedStream, Editor
from splitbrain.harness.worlds.links.wire.names import name_http_request
from splitbrain.harness.worlds.links.wire.pending import PendingCalls
from splitbrain.harness.worlds.links.wire.stream import Parser


class _Turn(NamedTuple):
    """A response that the caller awaits."""

    method: str
    forged: bytes = b""
    """The response, unless the callee sends it."""
    is_last: bool = False


class HttpEditor(Editor):
    ERRORS = ("503", "429")

    def _begin(self, calls: PendingCalls) -> None:
        self._turns = deque(_Turn(call.request.partition(" ")[0]) for call in calls.list_pending_calls())
        self._is_tunnel = False

    def _edit_requests(self, stream: CopiedStream) -> Parser[None]:
        while True:
            stream.set_mode("hold")
            yield from stream.peek(1)
            if self._is_tunnel:
                return
            if (text := (yield from stream.read_line())).isspace():
                continue
            if not (line := http1.REQUEST_LINE.match(text)):
                return
            method, headers = line[1].decode(), (yield from http1.read_headers(stream))
            error = self._choose(name_http_request(line[1], line[2]), self.ERRORS)
            stream.set_mode("drop" if error else "pass")
            if not error:
                self._turns.append(_Turn(method))
            elif headers.get(b"expect") == b"100-continue":
                self._respond(_Turn(method, b"HTTP/1.1 100 Continue\r\n\r\n"))
            yield from http1.skip_body(stream, headers, 0)
            if error:
                always_closes = "closes" in self._traits and "keeps alive" not in self._traits
                is_last = always_closes or not http1.is_persistent(text, headers)
                self._respond(_Turn(method, _build_response(error, method, is_last=is_last), is_last))
                while is_last:
                    yield from stream.take_some(len(stream.buffer) or 1)

    def _edit_responses(self, stream: CopiedStream) -> Parser[None]:
        try:
            while line := http1.STATUS_LINE.match((yield from stream.read_line())):
                status, method = int(line[1]), self._turns[0].method
                if status == 101 or method == "CONNECT":
                    return
                headers = yield from http1.read_headers(stream)
                yield from http1.skip_response_body(stream, headers, status, method)
                if status >= 200:
                    self._turns.popleft()
                    self._respond()
        finally:
            self._is_tunnel = True

    def _respond(self, *turns: _Turn) -> None:
        """Queue forged responses, and send those whose turn has come."""
        self._turns += turns
        while self._turns and self._turns[0].forged:
            turn = self._turns.popleft()
            self.responses.sink.write(turn.forged)
            if turn.is_last:
                self.responses.sink.close()


def _build_response(error: str, method: str, *, is_last: bool) -> bytes:
    phrase = HTTPStatus(int(error)).phrase
    lines = (
        f"HTTP/1.1 {error} {phrase}",
        f"Date: {formatdate(usegmt=True)}",
        "Content-Type: text/plain",
        f"Content-Length: {len(phrase)}",
        f"Connection: {'close' if is_last else 'keep-alive'}",
        "",
        "" if method == "HEAD" else phrase,
    )
    return "\r\n".join(lines).encode()
