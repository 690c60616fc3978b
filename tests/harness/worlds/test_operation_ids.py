"""Which bytes count as an operation's ID, and to which call they belong."""

import gzip

import hpack
import pytest

from splitbrain.harness.worlds.links.protocols import Conversation
from splitbrain.harness.worlds.links.wire.ids import FollowedIds, IdScanner
from tests.harness.worlds.request_cases import PREFACE, encode_frame, encode_grpc_request

ID = 123_456_789
(FOLLOWED := FollowedIds()).add_block_of(ID)


@pytest.mark.parametrize(
    ("encoding", "data", "is_found"),
    [
        ("text", b"123456789", True),
        ("text", b'{"id": "order-123456789"}', True),
        ("text", b"q=%22123456789%22", True),
        ("text", b"1234567890 9123456789 17.123456789 123457789", False),
        ("text", ID.to_bytes(4) + ID.to_bytes(4, "little"), False),
        ("protobuf", b"\x0a\x0forder-123456789\x32\x01x", True),
        ("protobuf", b"\x0a\x10order-1234567892", False),
        ("protobuf", b"\x08\x95\x9a\xef\x3a", True),
        ("protobuf", b"\x08\x80\x95\x9a\xef\x3a", False),
        ("postgres", b"\0\0\0\x08" + ID.to_bytes(8), True),
        ("postgres", b"\0\0\0\x08" + (ID + (1 << 40)).to_bytes(8), False),
        ("mysql", b"\3\0" + ID.to_bytes(4, "little"), True),
    ],
)
def test_the_result_is_the_same_wherever_packets_end(encoding, data, is_found):
    for size in range(1, len(data) + 1):
        scanner = IdScanner(FOLLOWED, encoding)
        for start in range(0, len(data), size):
            scanner.feed(data[start : start + size])
        assert scanner.found == ({ID} if is_found else set()), size


def converse(start, requests, responses):
    """Feed all but `start` byte by byte, and return each call's name, outcome and IDs."""
    conversation = Conversation(1, is_new=True, followed=FOLLOWED)
    calls = [*conversation.feed(start, is_request=True)]
    for data in (requests, responses):
        for byte in data:
            calls += conversation.feed(bytes([byte]), is_request=data is requests)
    return [
        (one.request, one.outcome, [*one.request_ids], [*one.response_ids]) for one in dict.fromkeys(calls)
    ]


def test_pipelined_http_calls_keep_their_own_ids_through_chunks_and_gzip():
    packed = gzip.compress(b"job 123456001 " * 9)
    assert converse(
        b"POST /a HTTP/1.1\r\n",
        b"Transfer-Encoding: chunked\r\n\r\n4\r\n1234\r\n5\r\n56789\r\n0\r\n\r\nGET /b HTTP/1.1\r\n\r\n",
        b"HTTP/1.1 204 OK\r\n\r\nHTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\n\r\n" + packed,
    ) == [("POST /a", "ok", [ID], []), ("GET /b", "ok", [], [123456001])]


def test_http2_with_padding_continuations_and_responses_out_of_order():
    caller, callee = hpack.Encoder(), hpack.Encoder()
    block = caller.encode({":method": "GET", ":path": f"/orders/{ID}/state?secret"})
    requests = encode_frame(1, 0x29, 1, b"\2" + bytes(5) + block[:4] + b"\0\0") + encode_frame(
        9, 4, 1, block[4:]
    )
    requests += encode_frame(6, 0, 0, bytes(8)) + encode_grpc_request(caller, 3)
    responses = encode_frame(1, 4, 3, callee.encode({":status": "200"}))
    responses += encode_frame(0, 8, 3, b"\1\0\0\0\0\x091234\0")
    responses += encode_frame(1, 5, 1, callee.encode({":status": "404"})) + encode_frame(0, 0, 3, b"56001")
    assert converse(PREFACE, requests, responses) == [
        ("GET /orders/*/state", "error", [ID], []),
        ("gRPC /shop.Shop/Pay", "answered", [], [123456001]),
    ]


def test_a_published_message_is_recorded_only_with_an_id():
    responses = b">1\r\n+other\r\n>1\r\n+123456789\r\n$-1\r\n"
    assert converse(b"*1\r\n$3\r\nGET\r\n", b"", responses) == [
        ("GET", "ok", [], []),
        ("message", "pushed", [], [ID]),
    ]


def test_an_unknown_protocol_is_followed_too():
    assert converse(b"PUB ", b"123456789", b"+ MSG 123456001\n") == [
        ("turn 1 on port 1", "answered", [ID], []),
        ("message from port 1", "pushed", [], [123456001]),
    ]
