"""The HTTP server runs on whatever transports the network port has: here, on one that is a list of bytes."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from splitbrain.impl.http import server as http_server
from splitbrain.impl.http.server import HEAD_BYTES_MAX, start_http_server
from splitbrain.impl.ports import Ports
from splitbrain.impl.real_ports import SystemClock
from tests.impl.http.wire import Listening, Wire, connected


def test_it_answers_on_a_transport_without_a_socket(api: Any) -> None:
    async def scenario() -> None:
        network: Any = Listening()
        server = await start_http_server(api.agent, Ports(SystemClock(), None, network, random.Random()))  # type: ignore[arg-type]
        protocol, wire = network.factory(), Wire()
        wire.protocol = protocol
        protocol.connection_made(wire)
        for request, expected in (
            (b"PUT /v1/kv/a HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\nhi", b"true"),
            (b"GET /v1/kv/a?raw HTTP/1.1\r\nhost: x\r\n\r\n", b"hi"),
        ):
            wire.written = b""
            wire.answered.clear()
            protocol.data_received(request)
            async with asyncio.timeout(5):
                while not wire.written.endswith(b"\r\n\r\n" + expected):
                    await wire.answered.wait()
                    wire.answered.clear()
            assert wire.written.startswith(b"HTTP/1.1 200 OK\r\n")
            assert b"date:" not in wire.written.lower()
        await server.close()
        assert wire.closed and not network.open
        protocol.connection_lost(None)

    asyncio.run(scenario())


def test_closing_ends_a_request_that_would_never_end(api: Any) -> None:
    async def scenario() -> None:
        network: Any = Listening()
        server = await start_http_server(api.agent, Ports(SystemClock(), None, network, random.Random()))  # type: ignore[arg-type]
        protocol, wire = network.factory(), Wire()
        wire.protocol = protocol
        protocol.connection_made(wire)
        api.agent.hangs = True
        protocol.data_received(b"GET /v1/kv/a?index=9 HTTP/1.1\r\nhost: x\r\n\r\n")
        async with asyncio.timeout(5):
            await api.agent.asked.wait()
            await server.close()
        assert wire.closed
        await asyncio.sleep(0)
        assert [task for task in asyncio.all_tasks() if task is not asyncio.current_task()] == []

    asyncio.run(scenario())


@pytest.mark.parametrize("in_body", [False, True], ids=["head", "trailer"])
@pytest.mark.parametrize("line", [b"x: " + b"y" * 8000 + b"\r\n", b"y" * 8000], ids=["many", "endless"])
def test_a_head_without_end_is_not_taken_in(api: Any, line: bytes, in_body: bool) -> None:
    async def scenario() -> None:
        protocol, wire = await connected(api)
        protocol.data_received(b"PUT /v1/kv/a HTTP/1.1\r\n")
        if in_body:
            protocol.data_received(b"transfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n")
        sent = 0
        while not wire.closed and sent < 2 * HEAD_BYTES_MAX:
            protocol.data_received(line)
            sent += len(line)
        assert wire.closed
        assert wire.written[:13] == (b"" if in_body else b"HTTP/1.1 431 ")
        protocol.connection_lost(None)
        await asyncio.sleep(0)
        assert api.agent.requests == []

    asyncio.run(scenario())


def test_a_pause_between_two_chunks_is_no_slow_head(api: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "HEAD_SECONDS", 0.0)

    async def scenario() -> None:
        protocol, wire = await connected(api)
        protocol.data_received(b"PUT /v1/kv/a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n")
        protocol.data_received(b"1\r\n7")
        protocol.data_received(b"\r\n")  # the end of a chunk by itself, as Go writes it
        await asyncio.sleep(0.01)
        assert not wire.closed
        protocol.connection_lost(None)

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "said", [[], [b"GET /v1/"], [b"GET /v1/status/leader HTTP/1.1\r\n\r\n", b"GET /v1/"]]
)
def test_a_head_that_does_not_end_costs_a_connection_for_some_seconds(
    api: Any, said: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_server, "HEAD_SECONDS", 0.05)
    monkeypatch.setattr(http_server, "KEEP_ALIVE_SECONDS", 0.05)

    async def scenario() -> None:
        protocol, wire = await connected(api)
        for part in said:
            wire.answered.clear()
            protocol.data_received(part)
            if part.endswith(b"\r\n\r\n"):
                await wire.answered.wait()
        async with asyncio.timeout(5):
            await wire.gone.wait()
        assert (b"HTTP/1.1 408 " in wire.written) == bool(said)
        protocol.connection_lost(None)

    asyncio.run(scenario())


def test_one_client_has_so_many_connections_and_no_more(api: Any) -> None:
    """Or nobody else would have any."""

    async def scenario() -> None:
        network: Any = Listening()
        most = api.agent.config.http_max_conns_per_client
        await start_http_server(api.agent, Ports(SystemClock(), None, network, random.Random()))  # type: ignore[arg-type]

        def connect() -> tuple[asyncio.Protocol, Wire]:
            protocol, wire = network.factory(), Wire()
            wire.protocol = protocol
            protocol.connection_made(wire)
            return protocol, wire

        guests = [connect() for _ in range(most)]
        assert not any(wire.closed for _, wire in guests)
        refused, wire = connect()
        assert wire.closed and wire.written.startswith(b"HTTP/1.1 429 ")
        refused.connection_lost(None)
        guests.pop()[0].connection_lost(None)
        guests.append(connect())
        assert not guests[-1][1].closed
        for protocol, _ in guests:
            protocol.connection_lost(None)

    asyncio.run(scenario())


def test_requests_without_end_on_one_connection_are_no_head_without_end(api: Any) -> None:
    async def scenario() -> None:
        protocol, wire = await connected(api)
        request = b"GET /v1/status/leader HTTP/1.1\r\nx: " + b"y" * 60_000 + b"\r\n\r\n"
        for _ in range(2 * HEAD_BYTES_MAX // len(request)):
            wire.answered.clear()
            for start in range(0, len(request), 10_000):
                protocol.data_received(request[start : start + 10_000])
            await wire.answered.wait()
        assert not wire.closed
        protocol.connection_lost(None)

    asyncio.run(scenario())
