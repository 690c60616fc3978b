"""The names and the boundaries of requests in a connection's bytes."""

import tracemalloc
from fnmatch import fnmatchcase

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.worlds.links.protocols import Conversation
from tests.harness.worlds.request_cases import PREFACE, encode_frame, encode_grpc_request, encode_mysql


def encode_postgres(*messages):
    return b"".join(one[:1] + (len(one) + 3).to_bytes(4) + one[1:] for one in messages)


DIALOGUES = {
    "http": (
        b"HEAD / HTTP/1.1\r\nAuthorization: secret\r\n\r\n"
        b"POST /api/v2/orders/secret?a=secret HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"
        b"12\r\nGET / HTTP/1.1\r\n\r\n\r\n0\r\n\r\n"
        b"PUT http://me:secret@host/k1 HTTP/1.1\r\ncontent-length: 2\r\n\r\nhi",
        b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n"
        b"HTTP/1.1 500 No\r\nContent-Length: 2\r\n\r\nnoHTTP/1.1 204 OK\r\n\r\n",
        ["HEAD /", "POST /api/v2/orders/*", "PUT /*"],
    ),
    "redis": (
        b"*2\r\n$5\r\nhello\r\n$1\r\n3\r\n*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n*2\r\n$3\r\nGET\r\n$1\r\n\n\r\n",
        b"%1\r\n+a\r\n*2\r\n$2\r\n\r\n\r\n*-1\r\n>1\r\n+push\r\n-ERR\r\n|1\r\n+a\r\n+b\r\n$-1\r\n",
        ["HELLO", "AUTH", "GET"],
    ),
    "postgres": (
        b"\0\0\0\x11\0\3\0\0user\0me\0\0"
        + encode_postgres(b"psecret\0", b"Ps\0insert into orders values ($1)\0\0\0", b"S")
        + encode_postgres(b"B\0s\0secret", b"E\0\0\0\0\0", b"S"),
        encode_postgres(b"R\0\0\0\0", b"ZI", b"E\0", b"ZI", b"2", b"CINSERT\0", b"ZI"),
        ["STARTUP", "PREPARE", "INSERT orders"],
    ),
}


@pytest.mark.parametrize("size", [1, 7, 1000])
@pytest.mark.parametrize("protocol", DIALOGUES)
def test_pipelined_calls_are_found_in_pieces_of_any_size(protocol, size):
    requests, responses, names = DIALOGUES[protocol]
    conversation = Conversation(1, is_new=True)
    calls = conversation.feed(requests[:20], is_request=True)
    for data in (requests[20:], responses):
        for start in range(0, len(data), size):
            calls = calls + conversation.feed(data[start : start + size], is_request=data is not responses)
    assert [one.request for one in calls] == names * 2
    assert [one.outcome for one in calls] == ["ok", "error", "ok"] * 2


@pytest.mark.parametrize(
    ("sql", "name"),
    [
        (b"/* from secret */ select 'it''s from secret' FROM \"public\".\"Users\"", "SELECT users"),
        (rb"select E'\' from secret'", "SELECT"),
        (b"do $a$ from secret $a$", "DO"),
        (b"update t set a='" + b" from secret" * 1000 + b"'", "UPDATE t"),
        (b"-- secret", "PING"),
        (b"""select 1 as "it's", ' from secret' from t""", "SELECT t"),
        (b"select -- a\r'\n from secret'", "SELECT"),
        (b'listen "mail from secret"', "LISTEN"),
    ],
    ids=range(8),
)
def test_a_statements_name_has_none_of_its_data(sql, name):
    [call] = Conversation(1, is_new=False).feed(encode_postgres(b"Q" + sql + b"\0"), is_request=True)
    assert call.request == name


@pytest.mark.parametrize(
    ("sql", "name", "former"),
    [
        (b"select extract(epoch from now())", "SELECT", "SELECT now"),
        (b"select substring(lower(a) from b), a is distinct from b from t", "SELECT t", "SELECT b"),
        (b"select substring(a, 1) from t", "SELECT t", "SELECT t"),
        (b'UPDATE ONLY "public"."t" SET a = 1', "UPDATE t", "UPDATE only"),
        (b"with n as (select 1 from s) insert into t select * from n", "INSERT t", "WITH s"),
        (b"with n as (delete from t returning *) select * from n", "DELETE t", "WITH t"),
        (b"with n as (select 1 from t for update skip locked) select * from n", "SELECT t", "WITH t"),
        (b"begin; set local a = 'b;'; insert into t values (1); commit", "INSERT t", "BEGIN t"),
        (b"begin; set transaction read only;", "BEGIN", "BEGIN"),
    ],
    ids=range(9),
)
def test_a_statement_is_named_after_its_real_verb_and_table(sql, name, former):
    conversation = Conversation(1, is_new=False)
    [call] = conversation.feed(encode_postgres(b"Q" + sql + b"\0"), is_request=True)
    assert (call.request, conversation.former_statement_names) == (name, {name: former})


def exchange(conversation, request, *responses):
    """Return the names of the calls that the request begins, and of those that each response answers."""
    return [
        [call.request for call in conversation.feed(data, is_request=not number)]
        for number, data in enumerate([request, *responses])
    ]


def encode_redis(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def test_other_protocols_have_turns():
    conversation, names = Conversation(443, is_new=True), []
    for is_request in (False, True, True, False) * 5:
        names += [one.request for one in conversation.feed(b"\x17\3\3", is_request=is_request) if is_request]
    assert names[3:] == ["turn 4 on port 443", *["3 bytes on port 443"] * 2]


def test_messages_behind_an_unanswered_poll_are_named_by_their_sizes():
    conversation = Conversation(1, is_new=False)
    for size in (90, 41, 128, 1023, 1448, 7):
        conversation.feed(bytes(size), is_request=True)
    names = [call.request for call in conversation.feed(b"\0", is_request=False)]
    assert names == [f"{size} bytes on port 1" for size in (90, 41, "128-159", "896-1023", "1024 or more")]


def test_messages_that_are_never_answered_do_not_pile_up():
    conversation = Conversation(1, is_new=False)
    assert all(conversation.feed(b"\1", is_request=True) for _ in range(3000))
    assert len(conversation.list_pending_calls()) == 2048


def test_a_late_resemblance_to_a_known_protocol_is_ignored():
    conversation = Conversation(1, is_new=True)
    for _ in range(4):
        exchange(conversation, b"\1", b"\1")
    assert exchange(conversation, b"Q\0\0\0\x0bsecret\0") == [["12 bytes on port 1"]]


def test_an_empty_line_after_a_body_is_skipped():
    request = b"POST / HTTP/1.1\r\nContent-Length: 1\r\n\r\nx\r\n"
    assert exchange(Conversation(1, is_new=True), request, b"HTTP/1.1 200 OK\r\n") == [["POST /"]] * 2


def test_a_body_may_wait_for_100_continue_and_an_upgrade_ends_http():
    conversation = Conversation(1, is_new=True)
    head = b"PUT / HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
    assert exchange(conversation, head, b"HTTP/1.1 100 Continue\r\n\r\n") == [["PUT /"], []]
    assert exchange(conversation, b"x", b"HTTP/1.1 101 Switching\r\n\r\n") == [[], ["PUT /"]]
    assert exchange(conversation, b"\x81\0", b"\x81\0") == [["turn 1 on port 1"]] * 2


def test_a_queued_command_is_answered_when_redis_executes_it():
    conversation = Conversation(1, is_new=True)
    exchange(conversation, encode_redis(b"MULTI"), b"+OK\r\n")
    assert exchange(conversation, encode_redis(b"INCR", b"k"), b"+QUEUED\r\n") == [["INCR"], []]
    assert exchange(conversation, encode_redis(b"EXEC"), b"*1\r\n:1\r\n")[1] == ["INCR", "EXEC"]


@pytest.mark.parametrize("mark", [b"*", b">"])
def test_a_published_message_is_no_response(mark):
    replies = [mark + encode_redis(kind, b"a", b"1")[1:] for kind in (b"message", b"subscribe")]
    found = exchange(Conversation(1, is_new=False), encode_redis(b"SUBSCRIBE", b"a"), *replies)
    assert found == [["SUBSCRIBE"], [], ["SUBSCRIBE"]]


@pytest.mark.parametrize("command", [b"client reply skip", b"PSYNC ? -1", b"MONITOR"])
def test_commands_are_not_paired_with_replies_once_redis_stops_doing_so(command):
    conversation = Conversation(1, is_new=True)
    exchange(conversation, encode_redis(*command.split()), b"+OK\r\n")
    assert exchange(conversation, encode_redis(b"PING")) == [["turn 1 on port 1"]]


def test_a_commit_begins_before_its_sync():
    conversation = Conversation(1, is_new=False)
    request = encode_postgres(b"P\0commit\0\0\0", b"B" + bytes(8), b"E" + bytes(5), b"H")
    assert exchange(conversation, request, encode_postgres(b"CCOMMIT\0")) == [["COMMIT"], []]
    assert exchange(conversation, encode_postgres(b"S"), encode_postgres(b"ZI")) == [[], ["COMMIT"]]


@given(st.sampled_from([*DIALOGUES.values()]), st.integers(0, 200), st.lists(st.binary(min_size=1)))
def test_no_bytes_break_a_parser(dialogue, length, noise):
    conversation = Conversation(1, is_new=True)
    for number, data in enumerate([dialogue[0][:length], dialogue[1][:length], *noise]):
        conversation.feed(data, is_request=number % 2 == 0)


@pytest.mark.parametrize("start", [b"HTTP/1.1 200 OK\r\n\r\n" * 2, b"$999999999\r\n", b"D\x40\0\0\0"])
@pytest.mark.parametrize("protocol", DIALOGUES)
def test_a_long_response_is_not_stored(protocol, start):
    conversation = Conversation(1, is_new=True)
    conversation.feed(DIALOGUES[protocol][0], is_request=True)
    tracemalloc.start()
    for data in (start, *[b"x" * 60_000] * 200):
        conversation.feed(data, is_request=False)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 2 << 20


@pytest.mark.parametrize(
    ("path", "name", "released"),
    [
        ("/orders/1/pay", "/orders/*/pay", "/orders/*"),
        ("/orders/1/cancel", "/orders/*/cancel", "/orders/*"),
        ("/v1.0/orders", "/v1.0/orders", "/*"),
        ("/api/v1/orders/", "/api/v1/orders", "/api/v1/orders"),
        ("/shop.v1.Shop/Pay", "/shop.v1.Shop/Pay", "/*"),
        ("/_matrix/client/v3/rooms/!a:b/send/m.room.message/1", "/_matrix/client/v3/rooms/*/send/*", "/*"),
        ("/_matrix/client/v3/createRoom", "/_matrix/client/v3/createRoom", "/*"),
        ("/v1/kv/secret/secret", "/v1/kv/*", "/v1/kv/*"),
        ("/S3cret/secret", "/*", "/*"),
    ],
)
def test_a_path_keeps_its_route_and_matches_its_released_name(path, name, released):
    [[found]] = exchange(Conversation(1, is_new=True), f"PUT {path} HTTP/1.1\r\n".encode())
    assert found == f"PUT {name}"
    assert fnmatchcase(found, f"PUT {released}")


@pytest.mark.parametrize(
    ("sql", "name"),
    [
        (b"insert ignore into `shop`.`Orders` values (1)".ljust(80), "INSERT orders"),  # starts with "Q"
        (b'select "from", "secret" # from secret', "SELECT"),
        (rb'select "\" from secret"', "SELECT"),
        (b"select 1--'\n from secret'", "SELECT"),
        (b"\0\1update ignore t set a=1", "UPDATE t"),
    ],
)
def test_a_mysql_statement_is_answered_after_its_rows_also_without_eof_packets(sql, name):
    rows, end = encode_mysql(1, b"\1", b"\3def", b"\0"), encode_mysql(4, b"\xfe\0\0\2\0\0\0")
    assert exchange(Conversation(1, is_new=False), encode_mysql(0, b"\3" + sql), rows, end) == [
        [name],
        [],
        [name],
    ]


def test_mysql_with_tls_has_turns():
    conversation = Conversation(1, is_new=True)
    conversation.feed(encode_mysql(0, b"\x0a8.0.1\0"), is_request=False)
    assert (
        exchange(conversation, encode_mysql(1, b"\0\x0a" + bytes(30)), b"\x16\3")
        == [["turn 1 on port 1"]] * 2
    )


FRAMES = st.builds(encode_frame, st.integers(0, 10), st.integers(0, 63), st.integers(0, 3), st.binary())


@given(st.lists(st.tuples(FRAMES, st.booleans())))
def test_no_frames_turn_http2_into_sizes(frames):
    conversation = Conversation(1, is_new=True)
    conversation.feed(PREFACE + encode_grpc_request(hpack.Encoder(), 1), is_request=True)
    for data, is_request in frames:
        assert not any(
            fnmatchcase(one.request, "[t0-9]*") for one in conversation.feed(data, is_request=is_request)
        )


def test_the_same_header_bytes_name_another_path_once_the_table_has_changed():
    conversation, encoder = Conversation(1, is_new=True), hpack.Encoder()
    conversation.feed(PREFACE, is_request=True)
    for number, path in enumerate(["/a"] * 3 + ["/b"] * 3):
        frame = encode_frame(1, 5, 2 * number + 1, encoder.encode({":method": "GET", ":path": path}))
        assert exchange(conversation, frame) == [[f"GET {path}"]]
