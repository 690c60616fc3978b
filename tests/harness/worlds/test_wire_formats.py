"""The parts of HTTP/2, gRPC and MySQL's protocol that the real clients of other tests do not use."""

import tracemalloc

import hpack
import pytest

from splitbrain.harness.worlds.links.protocols import Conversation
from tests.harness.worlds.request_cases import PREFACE, encode_frame, encode_mysql

DATA, HEADERS, CONTINUATION = 0, 1, 9
PAY = {":method": "POST", ":scheme": "http", ":path": "/a.B/Pay", "content-type": "application/grpc"}
OK, OK_WITH_MORE, EOF, END = b"\0\0\0\2\0\0\0", b"\0\0\0\x0a\0\0\0", b"\xfe\0\0\2\0", b"\xfe\0\0\2\0\0\0"


def send(conversation, data):
    return [call.request for call in conversation.feed(data, is_request=True)]


def respond(conversation, data):
    return [call.outcome for call in conversation.feed(data, is_request=False)]


@pytest.mark.parametrize(("unused_flags", "reserved_bit"), [(0, 0), (0x28, 0), (0, 1 << 31)])
def test_padded_and_continued_headers_get_a_response_of_only_trailers(unused_flags, reserved_bit):
    conversation, encoder = Conversation(1, is_new=True), hpack.Encoder()
    encoder.header_table_size = 100
    block = encoder.encode(PAY)
    frames = (
        encode_frame(0xF0, 0, 0, b"an extension")
        + encode_frame(HEADERS, 0x28, 1 | reserved_bit, b"\2" + bytes(5) + block[:7] + bytes(2))
        + encode_frame(CONTINUATION, 4 | unused_flags, 1, block[7:])
        + encode_frame(DATA, 9, 1, b"\x0a" + bytes(15))
    )
    send(conversation, PREFACE)
    assert [name for byte in frames for name in send(conversation, bytes([byte]))] == ["gRPC /a.B/Pay"]
    trailers = hpack.Encoder().encode({":status": "200", "grpc-status": "5"})
    assert respond(conversation, encode_frame(HEADERS, 5, 1, trailers)) == ["error"]


def test_the_first_message_of_a_stream_is_a_call_if_the_callee_sent_first():
    conversation, message = Conversation(1, is_new=True), encode_frame(DATA, 0, 1, bytes(5))
    send(conversation, PREFACE + encode_frame(HEADERS, 4, 1, hpack.Encoder().encode(PAY)))
    respond(conversation, message)
    assert send(conversation, message) == ["gRPC /a.B/Pay"]
    assert respond(conversation, message) == ["answered"]


def test_an_indexed_header_does_not_keep_its_whole_block():
    conversation = Conversation(1, is_new=True)
    send(conversation, PREFACE)
    block = hpack.Encoder().encode([("a", "b"), ("c", "d" * 16_000, True)], huffman=False)
    tracemalloc.start()
    for _ in range(200):
        send(conversation, encode_frame(HEADERS, 4, 1, block))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 1 << 20


@pytest.fixture
def mysql():
    """A connection after the full exchange of caching_sha2_password."""
    conversation = Conversation(1, is_new=True)
    respond(conversation, encode_mysql(0, b"\x0a8.4.0\0"))
    assert send(conversation, encode_mysql(1, b"\0\2" + bytes(30))) == ["STARTUP"]
    steps = [(b"\xfecaching_sha2_password\0", b"\3secret"), (b"\1\4", b"\2"), (b"\1key", b"\3secret")]
    for step, (challenge, answer) in enumerate(steps, 1):
        assert not respond(conversation, encode_mysql(2 * step, challenge))
        assert not send(conversation, encode_mysql(2 * step + 1, answer))
    assert respond(conversation, encode_mysql(8, OK)) == ["ok"]
    return conversation


TRACE = b"\1\1\0\1\xfe\0\x0btraceparent\x0bfrom secret"


@pytest.mark.parametrize(
    ("attributes", "name"),
    [
        (TRACE, "DELETE t"),
        (b"\3\1\2\1\x08\x80\1a\3\0\1b\x0a\0\1csecret!!\4date", "DELETE t"),
        (b"\xfc\0\1\1" + bytes(32) + b"\1" + b"\1\0\6secret" * 256 + b"s" * 256, "DELETE t"),
        (b"\1\1\0\1\xfe\0\1a\xfc\x70\x17" + b"secret" * 1000, "QUERY"),
    ],
    ids=["string", "integer, null and date", "many", "long"],
)
def test_query_attributes_are_no_part_of_a_name(mysql, attributes, name):
    assert send(mysql, encode_mysql(0, b"\3" + attributes + b"delete from t")) == [name]


def test_a_query_with_attributes_is_recognised_without_the_handshake():
    assert send(Conversation(1, is_new=False), encode_mysql(0, b"\3" + TRACE + b"commit")) == ["COMMIT"]


@pytest.mark.parametrize(
    ("flag", "definitions", "result"),
    [
        (b"", [b"\3def", EOF] * 2, [b"\1", b"\3def", EOF, b"\0\0\1", EOF]),
        (b"", [b"\3def"] * 2, [b"\1\0", b"\0\0\1", END]),
        (b"\0", [], [b"\1\0", b"\0\0\1", END]),
        (b"\1", [b"\3def"] * 2, [OK_WITH_MORE, b"\1\1", b"\3def", b"\xfe" + OK_WITH_MORE[1:], OK]),
    ],
    ids=["EOF packets", "cached metadata", "no metadata", "several results"],
)
def test_a_prepared_statement_is_answered_by_its_last_packet(mysql, flag, definitions, result):
    send(mysql, encode_mysql(0, b"\x16select ? from t"))
    assert respond(mysql, encode_mysql(1, b"\0\7\0\0\0\1\0\1\0\0\0\0" + flag, *definitions)) == ["ok"]
    for _ in range(2):
        assert send(mysql, encode_mysql(0, b"\x17\7\0\0\0\0\1\0\0\0")) == ["SELECT t"]
        assert not respond(mysql, encode_mysql(1, *result[:-1]))
        assert respond(mysql, encode_mysql(len(result), result[-1])) == ["ok"]


def test_a_statement_and_a_row_may_exceed_one_packet(mysql):
    assert send(mysql, encode_mysql(0, b"\3select".ljust(0xFFFFFF), b"\3secret")) == ["SELECT"]
    assert not respond(mysql, encode_mysql(1, b"\1", b"\3def", b"\xfe".ljust(0xFFFFFF), END))
    assert respond(mysql, encode_mysql(5, END)) == ["ok"]


@pytest.mark.parametrize("capability", [1 << 5, 1 << 26], ids=["zlib", "zstd"])
def test_compressed_mysql_has_turns(capability):
    conversation = Conversation(1, is_new=True)
    respond(conversation, encode_mysql(0, b"\x0a8.4.0\0"))
    assert send(conversation, encode_mysql(1, capability.to_bytes(32, "little"))) == ["turn 1 on port 1"]
    assert respond(conversation, encode_mysql(2, OK)) == ["answered"]
