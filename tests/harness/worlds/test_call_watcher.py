"""The watcher's decisions on single packets, in orders that real sockets produce only by chance."""

import struct

import hpack
import pytest

from splitbrain.harness.worlds.links import call_log, call_watcher
from splitbrain.harness.worlds.links.held_packets import ACK, FIN, RST, SEQUENCE_SPACE, SYN, TcpSegment
from tests.harness.worlds.request_cases import (
    GET,
    INCR,
    ONE,
    POST,
    PREFACE,
    encode_frame,
    encode_grpc_request,
)


class Watcher(call_watcher.CallWatcher):
    def arm(self, action, pattern="*"):
        self.handle_request(
            {"step": "arm", "action": action, "links": [["api", "db"]], "pattern": pattern}, 0
        )

    def disarm(self):
        return self.handle_request({"step": "disarm"}, 0)["calls"]

    def list_calls(self, field):
        calls = []
        while page := self.handle_request({"step": "record", "start": len(calls)}, 0)["calls"]:
            calls += page
        return [call[field] for call in calls]


class Connection:
    """A connection from api to db, whose sequence numbers wrap after two bytes."""

    def __init__(self, watcher, port=40000, callee_port=1, flags=SYN):
        self.watcher, self.ports, self.sent = watcher, {"api": port, "db": callee_port}, {"api": -2, "db": -2}
        self.send("api", flags=flags)

    def send(self, sender, data=b"", flags=ACK, unacknowledged=0):
        receiver = "db" if sender == "api" else "api"
        numbers = (one % SEQUENCE_SPACE for one in (self.sent[sender], self.sent[receiver] - unacknowledged))
        tcp = struct.pack(
            "!HHIIBBH4x", self.ports[sender], self.ports[receiver], *numbers, 5 << 4, flags, 500
        )
        ip = struct.pack("!B8xB2x4s4s", 0x45, 6, sender.encode(), receiver.encode())
        frame = bytes(24) + TcpSegment(ip, tcp, data).encode()
        self.sent[sender] += len(data)
        self.watcher.inspect(frame, sender, receiver, 1.0)
        return frame


@pytest.fixture
def watcher():
    return Watcher()


def test_a_retransmission_across_the_wrap_is_no_new_call(watcher):
    connection = Connection(watcher)
    for data in (INCR, INCR, INCR + GET, INCR, INCR + GET):
        connection.sent["api"] = -2
        connection.send("api", data)
    connection.send("db", ONE * 2)
    assert watcher.list_calls("request") == ["INCR", "GET"]
    assert watcher.list_calls("outcome") == ["ok", "ok"]


@pytest.mark.parametrize(("unacknowledged", "hits"), [(0, 1), (5, 0)])
def test_bytes_that_cross_a_request_are_not_its_response(watcher, unacknowledged, hits):
    watcher.arm("lose-response")
    connection = Connection(watcher)
    connection.send("api", b"write")
    connection.send("db", b"event", unacknowledged=unacknowledged)
    assert len(watcher.disarm()) == hits


def test_a_close_is_no_response_to_lose(watcher):
    watcher.arm("lose-response")
    for port, data in ((100, b""), (101, ONE)):
        connection = Connection(watcher, port)
        connection.send("api", INCR)
        connection.send("db", data, FIN | ACK)
        connection.send("api")
    assert watcher.list_calls("fault") == ["", "lose-response"]


def test_a_fault_moves_on_if_a_gap_hides_its_response(watcher):
    watcher.arm("lose-response", "INCR")
    connection = Connection(watcher)
    for request, gap in ((GET, 0), (INCR, 10), (INCR, 0)):
        connection.send("api", request)
        connection.sent["db"] += gap
        connection.send("db", ONE)
    assert watcher.list_calls("fault") == ["", "", "lose-response"]


@pytest.mark.parametrize(("flags", "delivered"), [(ACK, 1.0), (RST, None)])
def test_a_delayed_request_is_delivered_only_if_the_callee_acknowledges_it(watcher, flags, delivered):
    watcher.arm("delay")
    connection = Connection(watcher)
    connection.send("api", INCR)
    connection.send("db", unacknowledged=len(INCR))
    watcher.disarm()
    connection.send("db", flags=flags)
    assert watcher.list_calls("delivered") == [delivered]


def test_a_close_is_released_later_than_the_delayed_request(watcher):
    watcher.arm("delay")
    connection = Connection(watcher)
    request, close = connection.send("api", INCR), connection.send("api", flags=RST)
    watcher.disarm()
    assert [*watcher.release_due_frames(0)] == [request]
    assert [*watcher.release_due_frames(watcher.find_next_release_time())] == [close]


def test_closed_connections_do_not_displace_an_idle_one(watcher, monkeypatch):
    monkeypatch.setattr(call_watcher, "_CONNECTIONS_MAX", 3)
    idle = Connection(watcher)
    idle.send("api", INCR)
    for port in range(100, 110):
        short = Connection(watcher, port)
        for sender, flags in (("api", FIN | ACK), ("db", FIN | ACK), ("api", ACK)):
            short.send(sender, flags=flags)
    idle.send("db", ONE)
    assert watcher.list_calls("outcome") == ["ok"]
    assert len(watcher._connections) == 3


def test_a_full_record_still_keeps_each_call_that_was_hit(monkeypatch):
    monkeypatch.setattr(call_log, "_KEPT_CALLS_MAX", 0)
    monkeypatch.setattr(call_log, "_LATEST_CALLS", 2)
    (watcher := Watcher()).arm("reset")
    for port in range(100, 110):
        Connection(watcher, port).send("api", INCR)
    assert sorted(watcher.list_calls("fault")) == ["", "", "reset"]


def test_headers_behind_a_gap_are_decoded_once_it_is_filled(watcher):
    connection, encoder = Connection(watcher), hpack.Encoder()
    connection.send("api", PREFACE)
    start, (first, second) = connection.sent["api"], (encode_grpc_request(encoder, one) for one in (1, 3))
    for connection.sent["api"], data in ((start + len(first), second), (start, first)):
        connection.send("api", data)
    assert watcher.list_calls("request") == ["gRPC /shop.Shop/Pay"] * 2


def test_the_end_that_opens_a_stream_is_the_caller_whatever_its_port(watcher):
    connection, encoder = Connection(watcher, callee_port=50051, flags=ACK), hpack.Encoder()
    encode_grpc_request(encoder, 1)
    connection.send("api", encode_grpc_request(encoder, 3))
    connection.send("db", encode_frame(0, 0, 3, bytes(5)))
    found = [watcher.list_calls(name) for name in ("caller", "request", "outcome")]
    assert found == [["api"], ["HTTP/2 stream on port 50051"], ["answered"]]


@pytest.mark.parametrize(("former", "hit"), [("turn 2", 1), ("27 bytes", 4), ("17 bytes", 5)])
def test_a_released_name_hits_the_same_packet(watcher, former, hit):
    watcher.arm("reset", f"{former} on port 1")
    connection, encoder = Connection(watcher), hpack.Encoder()
    connection.send("api", PREFACE)
    for stream in range(1, 13, 2):
        connection.send("api", encode_grpc_request(encoder, stream))
        connection.send("db", encode_frame(0, 1, stream, bytes(5)))
        connection.send("api", encode_frame(6, 0, 0, bytes(8)) * (stream == 9))
    assert watcher.list_calls("fault") == [""] * hit + ["reset"]


@pytest.mark.parametrize("action", ["reset", "delay", "kill-caller"])
@pytest.mark.parametrize(("pattern", "hits"), [("5 bytes on port 1", 1), ("*", 0), ("*port*", 0)])
def test_only_a_released_name_hits_a_last_packet_without_a_call(watcher, action, pattern, hits):
    connection = Connection(watcher, flags=ACK)
    connection.send("api", b"\7\0\0\0\3commit")
    watcher.arm(action, pattern)
    connection.send("api", b"\1\0\0\0\1")  # COM_QUIT
    assert watcher.list_calls("fault") == ["", *[action] * hits]


def test_a_released_name_of_a_control_frame_loses_the_response_that_is_due(watcher):
    watcher.arm("lose-response", "17 bytes on port 1")
    connection = Connection(watcher, flags=ACK)
    connection.send("api", encode_grpc_request(hpack.Encoder(), 1))
    connection.send("api", encode_frame(6, 0, 0, bytes(8)))
    connection.send("db", encode_frame(6, 1, 0, bytes(8)))
    assert watcher.list_calls("fault") == [""]
    connection.send("db", encode_frame(0, 0, 1, bytes(5)))
    assert watcher.list_calls("fault") == ["lose-response"]


def test_an_open_poll_does_not_hold_up_a_lost_response(watcher):
    watcher.arm("lose-response")
    for port, response in ((100, b""), (101, ONE)):
        (connection := Connection(watcher, port)).send("api", GET)
        connection.send("db", response)
    assert watcher.list_calls("fault") == ["", "lose-response"]


def test_a_long_poll_with_an_id_outlasts_later_calls(watcher, monkeypatch):
    monkeypatch.setattr(call_log, "_LATEST_CALLS", 2)
    watcher.handle_request({"step": "follow", "id": 123456789}, 0)
    poll, busy = Connection(watcher, 100), Connection(watcher, 101)
    for sender, data in (("api", GET), ("db", b":123456789\r\n")):
        poll.send(sender, data)
        busy.send("api", INCR * 10)
    assert watcher.list_calls("response_ids") == [[123456789], [], []]


def refuse(watcher):
    order = {"links": [["api", "db"]], "pattern": "POST *", "errors": [], "round_seconds": 9}
    watcher.handle_request({"step": "refuse", **order}, 0)


def list_sent_segments(watcher, now=1.0):
    return [TcpSegment.parse(frame[24:]) for frame in watcher.release_due_frames(now)]


@pytest.mark.parametrize("flags", [SYN, ACK], ids=["new", "older than the watcher"])
def test_an_error_is_repeated_until_the_caller_has_it(watcher, flags):
    connection = Connection(watcher, flags=flags)
    list_sent_segments(watcher)
    refuse(watcher)
    connection.send("api", POST)
    assert [one.payload for one in list_sent_segments(watcher)] == [b"\0"]
    assert list_sent_segments(watcher, 60) == []
    connection.send("db", unacknowledged=len(POST))
    [error] = [one for one in list_sent_segments(watcher) if one.payload]
    assert error.payload.startswith(b"HTTP/1.1 503")
    assert error.acknowledgement == connection.sent["api"]
    assert list_sent_segments(watcher, 2) == [error]
    connection.send("api", unacknowledged=-len(error.payload))
    list_sent_segments(watcher)
    assert list_sent_segments(watcher, 60) == []
    assert watcher.list_calls("error") == ["503"]


def test_bytes_that_were_lost_before_an_edit_are_not_acknowledged(watcher):
    connection = Connection(watcher)
    connection.send("db")
    lost = connection.send("api", GET)
    list_sent_segments(watcher)
    refuse(watcher)
    connection.send("api", INCR[:10])
    assert {one.acknowledgement for one in list_sent_segments(watcher)} == {SEQUENCE_SPACE - 2}
    watcher.inspect(lost, "api", "db", 1.0)
    assert [(one.sequence, one.payload) for one in list_sent_segments(watcher)] == [(SEQUENCE_SPACE - 2, GET)]


def test_an_edited_connection_passes_a_long_response_at_once_in_its_own_segments(watcher):
    connection = Connection(watcher)
    list_sent_segments(watcher)
    refuse(watcher)
    connection.send("api", GET)
    list_sent_segments(watcher)
    pieces = [b"$300000\r\n", *(bytes([number]) * 60_000 for number in range(5))]
    for piece in pieces:
        connection.send("db", piece)
    assert [one.payload for one in list_sent_segments(watcher) if one.payload] == pieces
    assert sum(len(one.payload) for one in list_sent_segments(watcher, 2)) == 32 << 10


@pytest.mark.parametrize(("data", "load"), [(POST, 0.8), (b"unknown", 0)])
def test_the_switch_reports_its_load_since_the_errors_if_it_edits_a_connection(watcher, data, load):
    connection = Connection(watcher)
    refuse(watcher)
    connection.send("api", data)
    watcher.note_work(5)
    watcher.handle_request({"step": "accept"}, 10)
    watcher.note_work(8)
    assert watcher.handle_request({"step": "load"}, 20) == load


def test_a_body_that_looks_like_a_request_is_not_refused(watcher):
    connection = Connection(watcher)
    connection.send("api", b"PUT / HTTP/1.1\r\nContent-Length: 999\r\n\r\n")
    list_sent_segments(watcher)
    refuse(watcher)
    frame = connection.send("api", POST)
    assert [*watcher.release_due_frames(1.0)] == [frame]
