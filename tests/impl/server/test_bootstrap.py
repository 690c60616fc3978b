"""A cluster begins with one first configuration, whoever starts when, and whatever is cut meanwhile."""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.ports import Ports
from splitbrain.impl.raft import Configuration
from splitbrain.impl.raft import Server as RaftServer
from splitbrain.impl.real_ports import SystemClock
from splitbrain.impl.server.bootstrap import FILE, AcceptedProposal, Ballot, Bootstrapper, PaxosState
from splitbrain.impl.server.rpc import ServerUnreachable

EXPECT = 3


class MemoryDisk:
    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    def list_file_names(self) -> list[str]:
        return sorted(self.files)

    def read(self, name: str) -> bytes:
        return self.files[name]

    async def replace(self, name: str, data: bytes) -> None:
        self.files[name] = data


class Core:
    """As much of Raft as a founder looks at."""

    def __init__(self) -> None:
        self.configuration = Configuration()
        self.last_index = 0


class Server:
    """One that may lose its power: its disk stays, and whatever Raft had on it."""

    def __init__(self, name: str) -> None:
        self.info = ServerInfo(name, name, (name, 8300), EXPECT)
        self.disk = MemoryDisk()
        self.core = Core()
        self.restart()

    def restart(self) -> None:
        self.bootstrapper = Bootstrapper(self.info.id, self, self.disk)  # type: ignore[arg-type]

    def bootstrap(self, configuration: Configuration) -> None:
        self.core.configuration = configuration
        self.core.last_index = 1


class PowerLost(Exception):
    """Whoever was proposing does so no more."""


class Lossy:
    """How one server asks the others: some questions are lost, and some answers; some lose their power."""

    def __init__(self, own: Server, servers: dict[str, Server], chance: random.Random, loss: float) -> None:
        self._own, self._life = own, own.bootstrapper
        self._servers, self._chance, self._loss = servers, chance, loss

    @property
    def bootstrapper(self) -> Bootstrapper:
        return self._life

    async def call_server(self, address: Any, inquiry: Any) -> Any:
        try:
            return await self._ask(self._servers[address[0]], inquiry)
        finally:
            if self._own.bootstrapper is not self._life:
                raise PowerLost

    async def _ask(self, target: Server, inquiry: Any) -> Any:
        for _ in range(self._chance.randrange(4)):
            await asyncio.sleep(0)
        if self._chance.random() < self._loss:
            raise ServerUnreachable("lost")
        answer = await inquiry.execute(target)
        if self._chance.random() < self._loss / 2:
            target.restart()
        if self._chance.random() < self._loss:
            raise ServerUnreachable("the answer is lost")
        return answer


class NoTime(SystemClock):
    async def sleep(self, duration_ns: int) -> None:
        for _ in range(duration_ns % 20):
            await asyncio.sleep(0)


async def begin(count: int, seed: int) -> tuple[set[Configuration], bool]:
    """Everybody proposes until there is a cluster: the first configurations, and whether all know of one."""
    chance = random.Random(seed)
    servers = {name: Server(name) for name in (f"s{number}" for number in range(count))}
    ports = Ports(NoTime(), None, None, chance)  # type: ignore[arg-type]

    async def propose(server: Server) -> bool:
        for attempt in range(200):
            # Each sees some of the others, as gossip goes.
            seen = chance.sample(sorted(servers), chance.randrange(EXPECT, count + 1))
            infos = [servers[name].info for name in sorted({*seen, server.info.id})]
            asking: Any = Lossy(server, servers, chance, loss=0.2 if attempt < 20 else 0.0)
            with contextlib.suppress(PowerLost):
                if await server.bootstrapper.try_to_form_cluster(infos, EXPECT, asking, ports):
                    return True
        return False

    known = await asyncio.gather(*(propose(server) for server in servers.values()))
    begun = {server.core.configuration for server in servers.values() if server.core.last_index}
    return begun, all(known)


@settings(max_examples=300)
@given(count=st.integers(EXPECT, 2 * EXPECT - 1), seed=st.integers(0, 2**32))
def test_there_is_never_a_second_first_configuration(count: int, seed: int) -> None:
    begun, known = asyncio.run(begin(count, seed))
    assert known
    assert len(begun) == 1
    assert len(next(iter(begun)).servers) == EXPECT


def test_where_twice_as_many_start_there_may_be_two() -> None:
    """That is why each cluster has an id. And that the test above could see it. (It is one seed in some
    hundreds, and which one it is changes with the agent: the last that was known comes first.)"""
    assert any(len(asyncio.run(begin(2 * EXPECT, seed))[0]) > 1 for seed in (266, *range(2000)))


@pytest.mark.anyio
async def test_five_servers_of_which_three_are_expected_are_one_cluster(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(5, bootstrap_expect=3) as c:
        leader = await c.leader()
        await leader.put("key", b"value")
        await eventually(lambda: leader.raft("num_peers") == "4", "the others are added")
        assert len({node.agent.raft.log.slice(1, 1) for node in c.servers}) == 1


@pytest.mark.anyio
async def test_who_expects_nothing_waits_to_be_added(cluster: Any, eventually: Any) -> None:
    """And is asked for no promise: with it there were more than the others' majority is made for."""
    async with cluster(0, bootstrap_expect=3) as c:
        early = c.add_node("s0", server=True, bootstrap_expect=0)
        founders = [c.add_node(f"s{number}", server=True, join=(1,)) for number in (1, 2, 3)]
        for node in (early, *founders):
            await node.start()
        leader = await c.leader()
        assert leader is not early
        await eventually(lambda: early.config.node_id in leader.voters, "it is added", timeout=30)


@pytest.mark.anyio
async def test_two_of_three_founders_can_begin_what_was_decided(cluster: Any) -> None:
    """The power went when it was written that the cluster begins, and no log was. One does not come back."""
    async with cluster(0, bootstrap_expect=3) as c:
        founders = [c.add_node(f"s{number}", server=True) for number in (1, 2, 3)]
        decided = Configuration(tuple(RaftServer(one.config.node_id, f"{one.host}:8300") for one in founders))
        for node in founders[:2]:
            node.directory.mkdir(parents=True)
            (node.directory / FILE).write_bytes(msgspec.msgpack.encode(PaxosState(founded=decided)))
            await node.start()
        assert len((await c.leader()).voters) == 3


@pytest.mark.anyio
async def test_a_promise_outlives_a_power_cut() -> None:
    server = Server("s1")
    earlier, later = Ballot(1, "s2"), Ballot(2, "s3")
    assert (await server.bootstrapper.handle_prepare_request(later)).ledger.promised == later
    server.restart()
    assert not await server.bootstrapper.handle_accept_request(AcceptedProposal(earlier, Configuration()))
    assert (await server.bootstrapper.handle_prepare_request(earlier)).ledger.promised == later


@pytest.mark.anyio
async def test_of_two_that_were_accepted_the_later_one_may_have_been_decided() -> None:
    servers = {name: Server(name) for name in ("s1", "s2", "s3")}
    earlier, later = (Configuration((RaftServer(name, name),)) for name in ("s8", "s9"))
    await servers["s1"].bootstrapper.handle_accept_request(AcceptedProposal(Ballot(1, "s4"), earlier))
    await servers["s2"].bootstrapper.handle_accept_request(AcceptedProposal(Ballot(2, "s5"), later))
    ports = Ports(NoTime(), None, None, random.Random(1))  # type: ignore[arg-type]
    asking: Any = Lossy(servers["s3"], servers, random.Random(1), loss=0)
    seen = [one.info for one in servers.values()]
    assert not await servers["s3"].bootstrapper.try_to_form_cluster(seen, EXPECT, asking, ports), (
        "it learns of the ballots"
    )
    assert await servers["s3"].bootstrapper.try_to_form_cluster(seen, EXPECT, asking, ports)
    ledgers = [msgspec.msgpack.decode(one.disk.files[FILE], type=PaxosState) for one in servers.values()]
    assert [ledger.founded for ledger in ledgers] == [later] * 3


@pytest.mark.anyio
async def test_one_server_is_not_counted_as_two() -> None:
    """s2 has moved, and s3 is at its old address: s1 asks s3 twice."""
    servers = {name: Server(name) for name in ("s1", "s2", "s3")}

    class Asking:
        bootstrapper = servers["s1"].bootstrapper

        async def call_server(self, address: Any, inquiry: Any) -> Any:
            return await inquiry.execute(servers["s3"])

    seen = [one.info for one in servers.values()]
    ports = Ports(NoTime(), None, None, random.Random(1))  # type: ignore[arg-type]
    assert not await servers["s1"].bootstrapper.try_to_form_cluster(seen, EXPECT, Asking(), ports)  # type: ignore[arg-type]
