"""What an HTTP check sends, and where."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.ports import Ports
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.records import CheckSpec
from splitbrain.impl.server.probes import run_health_check

pytestmark = pytest.mark.anyio


@dataclass
class Site:
    ports: Ports
    address: str
    heads: list[str]

    async def check(self, path: str, user: str = "", **settings: Any) -> str:
        return (
            await run_health_check(
                CheckSpec("a", "a", http=f"http://{user}{self.address}{path}", **settings), self.ports
            )
        )[0]


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    heads: list[str] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
        moved = {"/old": "/new", "/loop": "/loop", "/away": f"http://localhost:{port}/new"}
        target = moved.get(heads[-1].split()[1])
        status = f"302 Found\r\nlocation: {target}" if target else "200 OK"
        writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    disk = SystemDisk(tmp_path)
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        yield Site(make_system_ports(disk), f"127.0.0.1:{port}", heads)
    disk.close()


async def test_a_check_follows_redirects_unless_told_not_to(site: Site) -> None:
    assert await site.check("/old", method="POST") == "passing"
    assert [head.split()[:2] for head in site.heads] == [["POST", "/old"], ["GET", "/new"]]
    assert await site.check("/old", disable_redirects=True) == "critical"
    assert await site.check("/loop") == "critical"


async def test_credentials_go_to_their_own_host_only(site: Site) -> None:
    assert await site.check("/away", "me:p%40ss@", header={"X-Key": ("k",)}) == "passing"
    first, second = site.heads
    assert f"Host: {site.address}\r\n" in first
    assert "Authorization: Basic bWU6cEBzcw==" in first and "X-Key" in first
    assert "Authorization" not in second and "X-Key" not in second


async def test_the_log_omits_the_password_of_a_url(
    site: Site, cluster: Any, eventually: Any, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with cluster(0, 1) as c:
        probe = CheckSpec("a", "a", http=f"http://me:hunter2@{site.address}/", interval_ns=10**7)
        await c["c1"].agent.local.add_check(probe)
        await eventually(lambda: "check a is passing" in caplog.text, "the check is logged")
    assert "hunter2" not in caplog.text
