"""HTTP/1 (RFC 9112). httptools cannot be told that a response answers HEAD, and so has no body."""

from __future__ import annotations

import re

from splitbrain.harness.worlds.links.wire.names import name_http_request
from splitbrain.harness.worlds.links.wire.pending import PendingCalls
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

REQUEST_LINE = re.compile(rb"([A-Z]{3,12}) (?:https?://[^/ ]*+)?([^ ?#]*+)\S*+ HTTP/1\.[01]\r?\n")
_READ_HEADERS = frozenset({b"content-length", b"transfer-encoding", b"content-encoding", b"content-type"})


def parse_requests(stream: Stream, calls: PendingCalls) -> Parser[None]:
    while True:
        stream.scanner.begin_message()
        if (text := (yield from stream.read_line())).isspace():  # some clients send one after a body
            continue
        if not (line := REQUEST_LINE.match(text)):
            return
        calls.begin(name_http_request(line[1], line[2]))
        yield from _skip_body(stream, (yield from _read_headers(stream)), 0)


def parse_responses(stream: Stream, calls: PendingCalls) -> Parser[None]:
    while line := re.match(rb"HTTP/1\.[01] (\d{3})", (yield from stream.read_line())):
        status, method = int(line[1]), calls.get_awaited_request().partition(" ")[0]
        answered = calls.answer(is_error=status >= 400) if status >= 200 or status == 101 else []
        calls.leave_transaction()
        if status == 101 or method == "CONNECT":
            return
        headers = yield from _read_headers(stream)
        if status == 200 and headers.get(b"content-type", b"").startswith(b"application/grpc"):
            for call in answered:
                call.outcome = "answered"  # gRPC-Web has its status in the body
        if status >= 200 and status not in (204, 304) and method != "HEAD":
            yield from _skip_body(stream, headers, 1 << 62)
        stream.scanner.begin_message()


def _read_headers(stream: Stream) -> Parser[dict[bytes, bytes]]:
    headers = {}
    while line := (yield from stream.read_line()).strip():
        name, _, value = line.lower().partition(b":")
        if name in _READ_HEADERS:
            headers[name] = value.strip()
    return headers


def _skip_body(stream: Stream, headers: dict[bytes, bytes], default_length: int) -> Parser[None]:
    stream.scanner.begin_part(is_compressed=headers.get(b"content-encoding") in (b"gzip", b"deflate"))
    if not headers.get(b"transfer-encoding", b"").endswith(b"chunked"):
        yield from stream.read(int(headers.get(b"content-length", default_length)), 0)
        return
    while size := int((yield from stream.read_line(is_framing=True)).partition(b";")[0], 16):
        yield from stream.read(size, 0)
        yield from stream.take(2)
    stream.scanner.begin_part()
    yield from _read_headers(stream)  # the trailers
