"""Our encrypted pool and HashiCorp's Consul's: one pool, one keyring. Skipped where there is no `consul`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import shutil
from base64 import b64encode
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.gossip import LOCAL, Gossip
from splitbrain.impl.real_ports import SystemDisk, system_ports
from splitbrain.impl.server.keyring import PoolKeys
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.server.servers import lan_tags
from tests.support.agents import eventually

CONSUL = shutil.which("consul")

pytestmark = pytest.mark.skipif(
    CONSUL is None, reason="no `consul` on PATH: interoperability with it is NOT tested"
)

OLD, NEW = (b64encode(bytes((number,)) * 32).decode() for number in (1, 2))


class ConsulAgent:
    """A real server, alone."""

    def __init__(self, host: str, log: Path) -> None:
        self.host = host
        self._log = log

    async def start(self) -> None:
        assert CONSUL is not None
        flags = ["-dev", "-node=real", f"-bind={self.host}", f"-client={self.host}", f"-encrypt={OLD}"]
        flags += ["-disable-host-node-id", "-grpc-port=-1", "-grpc-tls-port=-1", "-dns-port=-1"]
        with self._log.open("wb") as log:
            self.process = await asyncio.create_subprocess_exec(CONSUL, "agent", *flags, stdout=log)

        async def answers() -> bool:
            return (await self.run("info"))[0] == 0

        await eventually(answers, "it answers", timeout=60)

    async def run(self, *arguments: str) -> tuple[int, str]:
        """One command of its own, at this agent."""
        assert CONSUL is not None
        process = await asyncio.create_subprocess_exec(
            CONSUL,
            *arguments,
            env=os.environ | {"CONSUL_HTTP_ADDR": f"{self.host}:8500"},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await process.communicate()
        return process.returncode or 0, output.decode()

    async def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()


@contextlib.asynccontextmanager
async def one_pool(tmp_path: Path) -> AsyncIterator[tuple[ConsulAgent, Pool]]:
    source = random.SystemRandom()
    subnet = f"127.{source.randrange(16, 255)}.{source.randrange(256)}"
    consul = ConsulAgent(f"{subnet}.1", tmp_path / "log")
    disk = SystemDisk(tmp_path / "ours")
    ports = system_ports(disk)
    config = AgentConfig(node_name="ours", node_id="6f6c7a3e-0000-4000-8000-000000000001", encrypt=OLD)
    address = (f"{subnet}.2", 8301)
    core = Gossip("ours", address, lan_tags(config), LOCAL, source, ports.clock.monotonic_ns())
    ours = Pool(core, ports, address, _ignore, _ignore, "lan", PoolKeys(config, ports, "lan"))
    try:
        await consul.start()
        await ours.open()
        yield consul, ours
    finally:
        ours.close()
        disk.close()
        await consul.kill()


def _ignore(*_: object) -> None:
    """Nobody listens."""


def test_a_real_consul_takes_us_in_and_exchanges_our_keys(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with one_pool(tmp_path) as (consul, ours):
            assert await ours.join([(consul.host, 8301)]) == [""]
            assert "ours" in (await consul.run("members"))[1]
            for step in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}"):
                code, said = await consul.run("keyring", step)
                assert code == 0, said
            code, listed = await consul.run("keyring", "-list")
            assert f"dc1 (LAN):\n  {NEW} [2/2]" in listed, listed
            assert json.loads((tmp_path / "ours/serf/local.keyring").read_text()) == [NEW]
            assert await ours.join([(consul.host, 8301)]) == [""], "a stream under the new key"

    asyncio.run(scenario())
