"""HTTP/1 (RFC 9112). httptools cannot be told that a response answers HEAD, and so has no body."""

from __future__ import annotations

import re

from splitbrain.harness.worlds.links.wire.names import name_http_request
from splitbrain.harness.worlds.links.wire.pending import PendingCalls
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

REQUEST_LINE = re.compile(rb"([A-Z]{3,12}) (?:https?://[^/ ]*+)?([^ ?#]*+)\S*+ HTTP/1\.[01]\r?\n")
STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
_READ_HEADERS = frozenset(
    {b"connection", b"expect", b"content-length", b"transfer-encoding", b"content-encoding", b"content-type"}
)


def parse_requests(stream: Stream, calls: PendingCalls) -> Parser[None]:
    while True:
        stream.scanner.begin_message()
        if (text := (yield from stream.read_first_line())).isspace():  # some clients send one after a body
            continue
        if not (line := REQUEST_LINE.match(text)):
            return
        calls.begin(name_http_request(line[1], line[2]))
        yield from skip_body(stream, (yield from read_headers(stream)), 0)


def parse_responses(stream: Stream, calls: PendingCalls) -> Parser[None]:
    while line := STATUS_LINE.match((yield from stream.read_first_line())):
        status, method = int(line[1]), calls.get_awaited_request().partition(" ")[0]
        answered = calls.answer(is_error=status >= 400) if status >= 200 or status == 101 else []
        calls.leave_transaction()
        if status == 101 or method == "CONNECT":
            return
        headers = yield from read_headers(stream)
        if status == 200 and headers.get(b"content-type", b"").startswith(b"application/grpc"):
            for call in answered:
                call.outcome = "answered"  # gRPC-Web has its status in the body
        if answered and not answered[0].error:
            calls.traits.add("keeps alive" if is_persistent(line[0], headers) else "closes")
        yield from skip_response_body(stream, headers, status, method)
        stream.scanner.begin_message()


def is_persistent(first_line: bytes, headers: dict[bytes, bytes]) -> bool:
    """Return whether a message lets its connection stay open."""
    options = headers.get(b"connection", b"")
    return b"close" not in options and (b"HTTP/1.1" in first_line or b"keep-alive" in options)


def skip_response_body(stream: Stream, headers: dict[bytes, bytes], status: int, method: str) -> Parser[None]:
    if status >= 200 and status not in (204, 304) and method != "HEAD":
        yield from skip_body(stream, headers, 1 << 62)


def read_headers(stream: Stream) -> Parser[dict[bytes, bytes]]:
    headers = {}
    while line := (yield from stream.read_line()).strip():
        name, _, value = line.lower().partition(b":")
        if name in _READ_HEADERS:
            headers[name] = value.strip()
    return headers


def skip_body(stream: Stream, headers: dict[bytes, bytes], default_length: int) -> Parser[None]:
    stream.scanner.begin_part(is_compressed=headers.get(b"content-encoding") in (b"gzip", b"deflate"))
    if not headers.get(b"transfer-encoding", b"").endswith(b"chunked"):
        yield from stream.read(int(headers.get(b"content-length", default_length)), 0)
        return
    while size := int((yield from stream.read_line(is_framing=True)).partition(b";")[0], 16):
        yield from stream.read(size, 0)
        yield from stream.take(2)
    stream.scanner.begin_part()
    yield from read_headers(stream)  # the trailers
