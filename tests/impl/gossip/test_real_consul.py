"""Our encrypted gossip pool joins a real Consul's, and rotates its keys with it.

One test replays the packets that Consul sent. Another needs `consul` on the PATH, and also shows that
Consul understands our packets.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
from base64 import b64encode
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.gossip import Address, Gossip, JoinFinished, OpenStream, Query, keys
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.server.keyring import GossipKeyring
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.server.servers import build_lan_tags
from tests.support import recordings
from tests.support.agents import eventually
from tests.support.local_gossip import LOCAL
from tests.support.recordings import CONSUL, needs_consul
from tests.support.wiretap import Tap

OLD, NEW = (b64encode(bytes((number,)) * 32).decode() for number in (1, 2))
CONFIG = AgentConfig(node_name="ours", node_id="6f6c7a3e-0000-4000-8000-000000000001", encrypt=OLD)

Heard = list[tuple[Address, bytes]]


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
async def one_pool(tmp_path: Path, heard: Heard) -> AsyncIterator[tuple[ConsulAgent, Pool]]:
    source = random.SystemRandom()
    subnet = f"127.{source.randrange(16, 255)}.{source.randrange(256)}"
    consul = ConsulAgent(f"{subnet}.1", tmp_path / "log")
    disk = SystemDisk(tmp_path / "ours")
    ports = make_system_ports(disk)
    ports = replace(ports, network=Tap(ports, heard))
    address = (f"{subnet}.2", 8301)
    core = Gossip("ours", address, build_lan_tags(CONFIG), LOCAL, source, ports.clock.monotonic_ns())
    ours = Pool(core, ports, address, _ignore, _ignore, "lan", GossipKeyring(CONFIG, ports, "lan"))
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


async def join_and_rotate_keys(tmp_path: Path) -> Heard:
    """Return everything that our pool received, by the address of the socket or of the stream's peer."""
    heard: Heard = []
    async with one_pool(tmp_path, heard) as (consul, ours):
        assert await ours.join([(consul.host, 8301)]) == [""]
        assert "ours" in (await consul.run("members"))[1]
        for step in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}"):
            code, said = await consul.run("keyring", step)
            assert code == 0, said
        code, listed = await consul.run("keyring", "-list")
        assert f"dc1 (LAN):\n  {NEW} [2/2]" in listed, listed
        assert json.loads((tmp_path / "ours/serf/local.keyring").read_text()) == [NEW]
        assert await ours.join([(consul.host, 8301)]) == [""], "a stream under the new key"
    return heard


@needs_consul
def test_a_real_consul_takes_us_in_and_exchanges_our_keys(tmp_path: Path) -> None:
    asyncio.run(join_and_rotate_keys(tmp_path))


async def replay(tmp_path: Path, heard: Heard) -> None:
    """Feed the packets to a core without sockets. The first packet answers a join, and so names Consul."""
    consul = heard[0][0]
    ours = next(address for address, _ in heard if address != consul)
    core = Gossip("ours", ours, build_lan_tags(CONFIG), LOCAL, random.Random(1), 0)
    with contextlib.closing(SystemDisk(tmp_path)) as disk:
        pool_keys = GossipKeyring(CONFIG, make_system_ports(disk), "lan")
        await pool_keys.load_or_create_keyring()
        joins, queries = [], []
        for address, data in heard:
            if address == consul:
                core.join([consul], 0)
                [stream] = (effect for effect in core.take_effects() if isinstance(effect, OpenStream))
                core.on_stream_reply(stream.token, pool_keys.make_stream_reader().feed(data), 0)
            else:
                core.on_datagram(pool_keys.decrypt(data), consul, 0)
            for effect in core.take_effects():
                if isinstance(effect, JoinFinished):
                    joins.append(effect.error)
                elif isinstance(effect, Query):
                    report = await pool_keys.handle_keyring_query(effect.name, effect.payload)
                    queries.append((effect.name, report.succeeded))
    assert joins == ["", ""]
    assert core.get_member("real").tags["role"] == "consul"
    assert queries == [(name, True) for name in (keys.INSTALL, keys.USE, keys.REMOVE, keys.LIST)]
    assert json.loads((tmp_path / "serf/local.keyring").read_text()) == [NEW]


def test_recorded_packets_join_us_and_rotate_our_keys(tmp_path: Path) -> None:
    heard = [(tuple(address), bytes.fromhex(data)) for address, data in recordings.load("gossip")]
    asyncio.run(replay(tmp_path, heard))


@recordings.records
def test_record_consul(tmp_path: Path) -> None:
    heard = asyncio.run(join_and_rotate_keys(tmp_path))
    asyncio.run(replay(tmp_path / "replay", heard))
    recordings.save("gossip", [(address, data.hex()) for address, data in heard])
