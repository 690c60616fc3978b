"""Our core among agents of HashiCorp's Serf 0.9.4: every promise of the wire, checked by who invented it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import re
import shutil
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.gossip import Gossip, LeaveFinished, MemberChanged, UserEvent, keys
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.server.keyring import GossipKeyring
from splitbrain.impl.server.pool import Pool
from tests.support.local_gossip import LOCAL

SERF = shutil.which("serf")

pytestmark = pytest.mark.skipif(
    SERF is None, reason="Debian's `serf` is not installed: interoperability with it is NOT tested"
)

# Any address of 127/8 is ours; the process id keeps apart runs at the same time.
SUBNET = f"127.{os.getpid() // 250 % 250 + 2}.{os.getpid() % 250 + 2}"


class SerfAgent:
    """A real agent, with its log."""

    def __init__(self, name: str, number: int) -> None:
        self.name = name
        self.host = f"{SUBNET}.{number}"
        self.rpc = f"{self.host}:7373"
        self.log: list[str] = []
        self.logged = asyncio.Condition()

    async def start(self, *arguments: str) -> None:
        assert SERF is not None
        command = [
            *(SERF, "agent", "-node", self.name, "-bind", f"{self.host}:7946", "-rpc-addr", self.rpc),
            *("-profile", "local", "-tag", f"of={self.name}", "-log-level", "debug", *arguments),
        ]
        self.process = await asyncio.create_subprocess_exec(
            *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        self.reading = asyncio.create_task(self.read())
        await self.until_logged("Serf agent starting")

    async def read(self) -> None:
        assert self.process.stdout is not None
        while line := await self.process.stdout.readline():
            async with self.logged:
                self.log.append(line.decode().strip())
                self.logged.notify_all()

    async def until_logged(self, *words: str, seconds: float = 20.0) -> None:
        """Wait for a line of the log that has all these words."""
        try:
            async with asyncio.timeout(seconds), self.logged:
                await self.logged.wait_for(
                    lambda: any(all(word in line for word in words) for line in self.log)
                )
        except TimeoutError:
            tail = "\n".join(self.log[-20:])
            raise AssertionError(f"{self.name} did not log {words} within {seconds} s:\n{tail}") from None

    async def run(self, *arguments: str) -> str:
        """One command of the serf client, at this agent."""
        succeeded, output = await self.tried(*arguments)
        assert succeeded, output
        return output

    async def tried(self, *arguments: str) -> tuple[bool, str]:
        """The same, which may fail."""
        assert SERF is not None
        command, *rest = arguments
        process = await asyncio.create_subprocess_exec(
            SERF, command, "-rpc-addr", self.rpc, *rest, stdout=asyncio.subprocess.PIPE
        )
        output, _ = await asyncio.wait_for(process.communicate(), 20)
        return process.returncode == 0, output.decode()

    async def member(self, name: str) -> dict[str, Any]:
        """What this agent knows of a member."""
        members = json.loads(await self.run("members", "-format", "json"))["members"]
        found: dict[str, Any] = next(member for member in members if member["name"] == name)
        return found

    async def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()
        await self.reading


@contextlib.asynccontextmanager
async def two_serfs_and_us(socket_agent: Any) -> AsyncIterator[tuple[SerfAgent, SerfAgent, Any]]:
    """Two real agents, joined, and ours, not joined yet."""
    first, second = SerfAgent("first", 1), SerfAgent("second", 2)
    ours = None
    try:
        await first.start()
        await second.start("-join", first.host)
        await first.until_logged("EventMemberJoin", "second")
        ours = socket_agent("ours", (f"{SUBNET}.3", 7946), {"role": "test", "weight": "7"})
        await ours.open()
        yield first, second, ours
    finally:
        if ours is not None:
            await ours.close()
        for agent in (first, second):
            if hasattr(agent, "process"):
                await agent.kill()


async def join(first: SerfAgent, second: SerfAgent, ours: Any) -> None:
    ours.call(ours.core.join, [(first.host, 7946)])
    await ours.until(statuses(ours, first="alive", second="alive", ours="alive"))
    for agent in (first, second):
        await agent.until_logged("EventMemberJoin", "ours")


def statuses(agent: Any, **expected: str) -> Callable[[], bool]:
    def hold() -> bool:
        return {member.name: member.status for member in agent.core.list_members()} == expected

    return hold


def test_real_agents_see_us_alive_with_our_tags_and_we_see_them_with_theirs(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            for agent in (first, second):
                seen = await agent.member("ours")
                assert seen["status"] == "alive"
                assert seen["tags"] == {"role": "test", "weight": "7"}
                assert seen["protocol"] == {"max": 5, "min": 2, "version": 5}
                ours_seen = ours.core.get_member(agent.name)
                assert ours_seen.tags == {"of": agent.name}
                assert ours_seen.versions == (1, 5, 2, 2, 5, 5)

    asyncio.run(scenario())


@pytest.mark.alone  # who is slow is doubted
def test_a_killed_real_agent_is_failed_for_us_and_left_after_a_real_force_leave(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            await second.kill()
            await ours.until(statuses(ours, first="alive", second="failed", ours="alive"), seconds=40)
            await first.until_logged("EventMemberFailed", "second", seconds=40)
            await first.run("force-leave", "second")
            await ours.until(statuses(ours, first="alive", second="left", ours="alive"))
            # The survivors did not doubt each other.
            assert not [line for line in first.log if "Suspect ours" in line]
            assert not [
                effect
                for effect in ours.effects
                if isinstance(effect, MemberChanged)
                and effect.change == "suspected"
                and effect.member.name == "first"
            ]

    asyncio.run(scenario())


def test_new_tags_reach_real_agents(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            ours.call(ours.core.set_tags, {"role": "changed"})
            for agent in (first, second):
                await agent.until_logged("EventMemberUpdate", "ours")
                assert (await agent.member("ours"))["tags"] == {"role": "changed"}

    asyncio.run(scenario())


def test_when_we_leave_real_agents_show_us_left_and_when_one_leaves_so_do_we(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            await second.run("leave")
            await ours.until(statuses(ours, first="alive", second="left", ours="alive"))
            ours.call(ours.core.leave)
            await ours.until(lambda: LeaveFinished() in ours.effects)
            await first.until_logged("EventMemberLeave", "ours")
            assert (await first.member("ours"))["status"] == "left"

    asyncio.run(scenario())


def test_user_events_pass_both_ways(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            await first.run("event", "deploy", "v2")

            def received() -> list[tuple[str, bytes]]:
                events = [effect for effect in ours.effects if isinstance(effect, UserEvent)]
                return [(event.name, event.payload) for event in events]

            await ours.until(lambda: received() == [("deploy", b"v2")])
            ours.call(ours.core.send_user_event, "answer", b"done", True)
            for agent in (first, second):
                await agent.until_logged("messageUserEventType: answer")
            assert received() == [("deploy", b"v2"), ("answer", b"done")]

    asyncio.run(scenario())


def test_a_real_agent_knows_how_far_we_are_and_we_know_how_far_it_is(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)
            said = False, ""
            async with asyncio.timeout(20):
                while not said[0] or any(
                    ours.core.get_member_coordinate(one.name) is None for one in (first, second)
                ):
                    await asyncio.sleep(0.1)
                    said = await first.tried("rtt", "ours", "first")
            found = re.fullmatch(r"Estimated ours <-> first rtt: ([0-9.]+) ms\n", said[1])
            assert found is not None and 0 < float(found[1]) < 100, said
            assert not [line for line in first.log if "coordinate" in line]

    asyncio.run(scenario())


def test_we_answer_a_query_if_we_are_asked(socket_agent: Any) -> None:
    async def scenario() -> None:
        async with two_serfs_and_us(socket_agent) as (first, second, ours):
            await join(first, second, ours)

            async def assert_acked(expected: set[str], *which: str) -> None:
                # A query is gossiped a few times to random members, so one query may miss a member.
                acked: set[str] = set()
                for _ in range(5):
                    said = await first.run("query", "-format=json", "-timeout=500ms", *which, "up")
                    acked.update(json.loads(said)["Acks"] or ())
                    if acked >= expected:
                        break
                assert acked == expected

            await assert_acked({"first", "second", "ours"})
            await assert_acked({"ours"}, "-tag=role=te.t")
            await assert_acked({"second"}, "-node=second")

    asyncio.run(scenario())


OLD, NEW = (b64encode(bytes((number,)) * 16).decode() for number in (1, 2))


@contextlib.asynccontextmanager
async def encrypted_pool(tmp_path: Path) -> AsyncIterator[tuple[SerfAgent, Pool]]:
    """A real agent and ours, with one key, joined."""
    serf = SerfAgent("serf", 1)
    disk = SystemDisk(tmp_path / "ours")
    ports = make_system_ports(disk)
    config = AgentConfig(node_name="ours", node_id="", encrypt=OLD)
    address = (f"{SUBNET}.3", 7946)
    core = Gossip("ours", address, {}, LOCAL, random.Random(1), ports.clock.monotonic_ns())
    ours = Pool(core, ports, address, _ignore, _ignore, "lan", GossipKeyring(config, ports, "lan"))
    try:
        await serf.start("-encrypt", OLD)
        await ours.open()
        assert await ours.join([(serf.host, 7946)]) == [""]
        await serf.until_logged("EventMemberJoin", "ours")
        yield serf, ours
    finally:
        ours.close()
        disk.close()
        if hasattr(serf, "process"):
            await serf.kill()


def _ignore(*_: object) -> None:
    """Nobody listens."""


def test_real_agents_exchange_our_keys_and_we_theirs(tmp_path: Path) -> None:
    """Over packets and streams that only who has a key understands."""

    async def scenario() -> None:
        async with encrypted_pool(tmp_path) as (serf, ours):
            await serf.run("keys", "-install", NEW)
            await serf.run("keys", "-use", NEW)
            assert [b64encode(key).decode() for key in ours.keys.keyring.keys] == [NEW, OLD]
            answers = await ours.send_query_and_collect_responses(
                keys.REMOVE, keys.encode_keyring_request(bytes((1,)) * 16), 0
            )
            assert answers.asked == 2
            reports = {
                name: keys.decode_keyring_response(payload) for name, payload in answers.payloads.items()
            }
            assert reports == {"ours": keys.KeyringResponse(True), "serf": keys.KeyringResponse(True)}
            listed = await serf.run("keys", "-list")
            assert re.search(f"{NEW} +\\[2/2]", listed) and OLD not in listed
            assert await ours.join([(serf.host, 7946)]) == [""], "a stream under the new key"
            assert not [line for line in serf.log if "ERR" in line]

    asyncio.run(scenario())


def test_a_real_agent_without_our_key_stays_outside(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with encrypted_pool(tmp_path) as (_, ours):
            stranger = SerfAgent("stranger", 4)
            try:
                await stranger.start("-encrypt", NEW)
                joined, _ = await stranger.tried("join", f"{SUBNET}.3")
                assert not joined
                assert {member.name for member in ours.gossip.list_members()} == {"serf", "ours"}
            finally:
                await stranger.kill()

    asyncio.run(scenario())
