"""HTTP/1.1 as a client sees it: pipelining, framing, flow control and idle connections."""

import asyncio
import re

import pytest

from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from splitbrain.impl.http.server import KEEP_ALIVE_SECONDS
from tests.impl.http.wire import connected

PUT = b"PUT /v1/kv/a HTTP/1.1\r\n%bcontent-length: 2\r\n\r\nhi"
GET = b"GET /v1/kv/a?raw HTTP/1.1\r\n\r\n"
CHUNKED = b"PUT /v1/kv/a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n"
BLOCKING = b"GET /v1/kv/a?index=9 HTTP/1.1\r\n\r\n"
STORED = [b"200 true", b"200 hi"]
INVALID = [b"400 the request is not valid HTTP"]


def list_responses(wire):
    found = re.findall(rb"HTTP/1.1 (\d+ ).*?\r\n\r\n(.*?)(?=HTTP/1.1|\Z)", wire.written, re.DOTALL)
    return [status + body for status, body in found]


@pytest.mark.parametrize("size", [1, 7, 1000])
@pytest.mark.parametrize(
    ("sent", "expected", "closes"),
    [
        (PUT % b"" + GET + GET, [*STORED, b"200 hi"], False),
        (CHUNKED + b"1\r\nh\r\n1\r\ni\r\n0\r\n\r\n" + GET, STORED, False),
        (PUT % b"connection: upgrade\r\nupgrade: h2c\r\n" + GET, STORED, False),
        (PUT % b"expect: 100-continue\r\n" + GET, [b"100 ", *STORED], False),
        (PUT % b"connection: close\r\n" + GET, [b"200 true"], True),
        (GET.replace(b"1.1", b"1.0") + GET, [b"404 "], True),
        (GET.replace(b"GET", b"HEAD") + GET, [b"405 ", b"404 "], False),
        (PUT.replace(b"/v1", b"") % b"" + GET, [b"404 404 page not found", b"404 "], False),
        (CHUNKED + b"x\r\n", INVALID, True),
        (b"CONNECT a:1 HTTP/1.1\r\n\r\n", INVALID, True),
    ],
    ids=["pipeline", "chunks", "upgrade", "expect", "close", "1.0", "head", "unread", "broken", "connect"],
)
def test_responses_do_not_depend_on_how_requests_are_split(api, sent, expected, closes, size):
    async def scenario():
        protocol, wire = await connected(api)
        for start in range(0, len(sent), size):
            protocol.data_received(sent[start : start + size])
            await asyncio.sleep(0.001)
        assert (list_responses(wire), wire.closed) == (expected, closes)

    SimulatedLoop().run(scenario())


def test_an_unescaped_hash_is_part_of_the_key(api):
    async def scenario():
        protocol, wire = await connected(api)
        protocol.data_received((PUT % b"").replace(b"/a", b"/a#b") + GET + GET.replace(b"/a", b"/a%23b"))
        await asyncio.sleep(1)
        assert list_responses(wire) == [b"200 true", b"404 ", b"200 hi"]

    SimulatedLoop().run(scenario())


def test_a_client_that_does_not_read_is_not_read_from(api):
    async def scenario():
        protocol, wire = await connected(api)
        calls = []
        wire.pause_reading = lambda: calls.append("pause")
        wire.resume_reading = lambda: calls.append("resume")
        protocol.pause_writing()
        protocol.data_received(GET * 3)
        await asyncio.sleep(1)
        assert (wire.written, calls, len(api.agent.requests)) == (b"", ["pause"], 1)
        protocol.resume_writing()
        await asyncio.sleep(1)
        assert (list_responses(wire), calls) == ([b"404 "] * 3, ["pause", "resume"])

    SimulatedLoop().run(scenario())


@pytest.mark.parametrize("blocks", [False, True])
def test_the_idle_timeout_counts_from_the_last_response(api, blocks):
    async def scenario():
        protocol, wire = await connected(api)
        api.agent.hangs = blocks
        await asyncio.sleep(50)
        protocol.data_received(BLOCKING if blocks else GET)
        await asyncio.sleep(KEEP_ALIVE_SECONDS - 1)
        assert not wire.closed
        await asyncio.sleep(2)
        assert wire.closed != blocks

    SimulatedLoop().run(scenario())


@pytest.mark.parametrize("invalid", [b"BAD\r\n", CHUNKED + b"x\r\n"], ids=["head", "body"])
def test_a_write_is_not_refused_for_an_invalid_request_behind_it(api, invalid):
    async def scenario():
        protocol, wire = await connected(api)
        protocol.data_received(PUT % b"" + invalid)
        await asyncio.sleep(1)
        assert (list_responses(wire), wire.closed) == ([b"200 true"], True)

    SimulatedLoop().run(scenario())


def test_a_stray_line_break_does_not_end_a_blocking_query(api):
    async def scenario():
        protocol, wire = await connected(api)
        api.agent.hangs = True
        protocol.data_received(BLOCKING)
        protocol.data_received(b"\r\n")
        await asyncio.sleep(60)
        assert not wire.closed

    SimulatedLoop().run(scenario())
