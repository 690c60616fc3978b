"""The ports on which names are answered."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
import random
from types import SimpleNamespace
from typing import Any

import dns.message
import pytest

from splitbrain.impl.config import DNS_PORT, DnsConfig
from splitbrain.impl.dns.server import start_dns_server
from splitbrain.impl.real_ports import SystemNetwork
from tests.impl.http.conftest import FakeAgent

HOST = f"127.98.{os.getpid() // 250 % 250}.{1 + os.getpid() % 250}"
"""An address of its own has every port free."""


def agent(port: int | None = None) -> FakeAgent:
    fake = FakeAgent()
    fake.config = dataclasses.replace(fake.config, dns=DnsConfig(addresses=(HOST,), port=port))
    return fake


PORTS: Any = SimpleNamespace(network=SystemNetwork(), random=random.Random(1))


def test_a_second_agent_on_a_machine_does_without_and_says_so(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        with contextlib.closing(await start_dns_server(agent(), PORTS)):
            (await start_dns_server(agent(), PORTS)).close()
            assert f"no DNS: cannot listen on {HOST}:{DNS_PORT}" in caplog.text
            with pytest.raises(OSError, match=str(DNS_PORT)):
                await start_dns_server(agent(DNS_PORT), PORTS)
            (await start_dns_server(agent(-1), PORTS)).close()

    asyncio.run(scenario())


def test_a_stream_takes_one_question_after_the_other_and_no_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.impl.dns.server.IDLE_SECONDS", 0.5)

    async def scenario() -> None:
        with contextlib.closing(await start_dns_server(agent(), PORTS)):
            reader, writer = await asyncio.open_connection(HOST, DNS_PORT)
            queries = [dns.message.make_query(f"node{number}.node.consul", "A") for number in range(20)]
            wires = [query.to_wire() for query in queries]
            writer.write(b"".join(len(wire).to_bytes(2) + wire for wire in wires))
            for query in queries:
                answer = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
                assert query.is_response(dns.message.from_wire(answer))
            assert await reader.read() == b""
            writer.close()

    asyncio.run(asyncio.wait_for(scenario(), 30))
