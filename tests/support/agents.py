"""Clusters of complete agents in this process, on real sockets and files.

A wrapper around the real network lets a test cut links. Raft's timeouts are shorter than the configuration
allows. Each cluster has its own loopback addresses.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features.kv import Get, Pair, Set
from splitbrain.impl.ports import Address, Listener, Ports
from splitbrain.impl.raft import Config as RaftConfig
from splitbrain.impl.raft import Raft, Role
from splitbrain.impl.real_ports import SystemDisk, SystemNetwork, make_system_ports
from splitbrain.impl.requests import FailureCode, Options, Reply, RequestFailed
from splitbrain.impl.server.agent import Agent
from tests.support.addresses import subnet
from tests.support.local_gossip import LOCAL

MILLISECOND_NS = 1_000_000
QUICK_GOSSIP = replace(
    LOCAL,
    probe_interval_ns=200 * MILLISECOND_NS,
    leave_propagate_delay_ns=100 * MILLISECOND_NS,
    # News can be spent on members that have just died. Only the next push-pull then delivers it.
    push_pull_interval_ns=3000 * MILLISECOND_NS,
    # As on a LAN. With 2, news goes to only two members.
    retransmit_multiplier=4,
)


class QuickRaft(Raft):
    """Elects in half a second."""

    def __init__(self, server: str, config: RaftConfig, *others: Any) -> None:
        quick = replace(
            config,
            heartbeat_timeout_ns=300 * MILLISECOND_NS,
            election_timeout_ns=300 * MILLISECOND_NS,
            leader_lease_timeout_ns=250 * MILLISECOND_NS,
            heartbeat_interval_ns=30 * MILLISECOND_NS,
        )
        super().__init__(server, quick, *others)


class Switch:
    """Which host's packets reach which other host. Streams are held while cut, datagrams are lost."""

    def __init__(self) -> None:
        self._cut: set[tuple[str, str]] = set()
        self._gates: list[_Gate] = []
        self._changed = asyncio.Condition()

    def carries(self, source: str, target: str) -> bool:
        return (source, target) not in self._cut

    async def cut(self, source: str, target: str) -> None:
        self._cut.add((source, target))

    async def isolate(self, host: str, others: list[str]) -> None:
        """Cut it off from all of them, both ways."""
        for other in others:
            await self.cut(host, other)
            await self.cut(other, host)

    async def heal(self) -> None:
        """Everything arrives again, what was held first."""
        self._cut.clear()
        for gate in list(self._gates):
            gate.release()
        async with self._changed:
            self._changed.notify_all()

    def reset(self, one: str, other: str) -> None:
        """Break every stream between two hosts, with what is held in it."""
        for gate in list(self._gates):
            if {gate.host, gate.peer} == {one, other}:
                gate.break_off()

    async def until_carried(self, one: str, other: str) -> None:
        async with self._changed:
            await self._changed.wait_for(lambda: self.carries(one, other) and self.carries(other, one))

    def add(self, gate: _Gate) -> None:
        self._gates.append(gate)

    def remove(self, gate: _Gate) -> None:
        if gate in self._gates:
            self._gates.remove(gate)


class _Gate(asyncio.Protocol):
    """Holds back what a host may not receive on one stream."""

    def __init__(self, switch: Switch, host: str, inner: asyncio.Protocol) -> None:
        self.host = host
        self.peer = ""
        self._switch = switch
        self._inner = inner
        self._held: list[bytes] = []
        self._end: tuple[Exception | None] | None = None
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        peer = transport.get_extra_info("peername")
        self.peer = peer[0] if peer else ""
        self._switch.add(self)
        self._inner.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._held or not self._switch.carries(self.peer, self.host):
            self._held.append(data)
        else:
            self._inner.data_received(data)

    def eof_received(self) -> bool | None:
        return None if self._held else self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._switch.carries(self.peer, self.host):
            self._end = (exc,)
            return
        self._switch.remove(self)
        self._inner.connection_lost(exc)

    def release(self) -> None:
        held, self._held = self._held, []
        for data in held:
            self._inner.data_received(data)
        if self._end is not None:
            self._switch.remove(self)
            self._inner.connection_lost(self._end[0])

    def break_off(self) -> None:
        assert self._transport is not None
        self._held.clear()
        self._switch.remove(self)
        if self._end is None:
            self._transport.abort()
        self._inner.connection_lost(ConnectionResetError("broken by the test"))


class _LossyDatagrams(asyncio.DatagramProtocol):
    def __init__(self, switch: Switch, host: str, inner: asyncio.DatagramProtocol) -> None:
        self._switch, self._host, self._inner = switch, host, inner

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._inner.connection_made(cast(asyncio.DatagramTransport, transport))

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        if self._switch.carries(addr[0], self._host):
            self._inner.datagram_received(data, addr)


class CuttableNetwork:
    """`ports.Network` of one host, behind a switch."""

    def __init__(self, switch: Switch, host: str) -> None:
        self._switch = switch
        self._host = host
        self._system = SystemNetwork()

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        return await self._system.listen(lambda: _Gate(self._switch, self._host, factory()), address)

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        await self._switch.until_carried(self._host, address[0])
        transport, _ = await asyncio.get_running_loop().create_connection(
            lambda: _Gate(self._switch, self._host, factory()), *address, local_addr=(self._host, 0)
        )
        return transport

    async def open_datagram_endpoint(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> asyncio.DatagramTransport:
        return await self._system.open_datagram_endpoint(
            lambda: _LossyDatagrams(self._switch, self._host, factory()), address
        )


class Node:
    """One agent, which can be stopped and started again over its data."""

    def __init__(self, config: AgentConfig, switch: Switch, directory: Path, raft: type[Raft]) -> None:
        self.config = config
        self.name = config.node_name
        self.host = config.bind_addr
        self.directory = directory
        self._switch = switch
        self._raft = raft
        self._disk: SystemDisk | None = None
        self._agent: Agent | None = None

    @property
    def agent(self) -> Agent:
        assert self._agent is not None, f"{self.name} is not running"
        return self._agent

    @property
    def running(self) -> bool:
        return self._agent is not None

    async def start(self, wrap: Callable[[Ports], Ports] = lambda ports: ports) -> None:
        self._disk = SystemDisk(self.directory)
        ports = replace(make_system_ports(self._disk), network=CuttableNetwork(self._switch, self.host))
        self._agent = Agent(self.config, wrap(ports), raft=self._raft)
        await self._agent.start()

    async def stop(self, leave: bool = False) -> None:
        """Without leaving it vanishes in the middle of whatever it does, like a killed process."""
        if self._agent is not None:
            await self._agent.stop(leave)
            self._agent = None
        if self._disk is not None:
            self._disk.close()
            self._disk = None

    def move(self, host: str) -> None:
        """Start at another address next time."""
        self.host = host
        self.config = replace(self.config, bind_addr=host, advertise_addr=host)

    # What the node says, in short

    async def put(self, key: str, value: bytes) -> bool:
        return (await self.agent.send_request(Set(key, value))).result

    async def write(self, key: str, value: bytes) -> None:
        """`put`, again if leadership was lost meanwhile: on a busy machine a leader may miss its lease."""
        while True:
            try:
                assert await self.put(key, value)
                return
            except RequestFailed as error:
                if error.code is not FailureCode.UNKNOWN:
                    raise

    async def query(self, key: str, **options: Any) -> Reply[Pair | None]:
        return await self.agent.send_request(Get(key), Options(**options))

    async def get(self, key: str, **options: Any) -> bytes | None:
        pair = (await self.query(key, **options)).result
        return None if pair is None else pair.value

    @property
    def voters(self) -> set[str]:
        """Their ids."""
        core = self.agent.raft
        return set() if core is None else set(core.configuration.voters)

    @property
    def leads(self) -> bool:
        return (
            self.running
            and self.agent.collect_stats().get("raft", {}).get("state") == Role.LEADER.value.capitalize()
        )

    def raft(self, figure: str) -> str:
        return self.agent.collect_stats()["raft"][figure]

    def times_logged(self, value: bytes) -> int:
        """How many entries of its Raft log have that in them."""
        assert self.agent.raft is not None
        log = self.agent.raft._log
        return sum(value in entry.data for entry in log.slice(log.base_index + 1, log.last_index))

    def has_applied(self, other: Node) -> bool:
        """As much as the other one."""
        return self.raft("applied_index") == other.raft("applied_index")

    def statuses(self) -> dict[str, str]:
        return {member.name: member.status for member in self.agent.list_members()}


class Cluster:
    """Servers s1, s2, ... and client agents c1, c2, ..."""

    def __init__(
        self,
        servers: int,
        clients: int,
        directory: Path,
        raft: type[Raft],
        settings: dict[str, Any],
        switch: Switch | None = None,
    ) -> None:
        self.switch = switch or Switch()
        self._subnet = subnet()
        self._directory = directory
        self._raft = raft
        self._settings: dict[str, Any] = {
            "rpc_hold_timeout_ns": 3000 * MILLISECOND_NS,
            "bootstrap_expect": servers,
            "gossip_wan": QUICK_GOSSIP,
        } | settings
        self._expect = servers
        self.nodes: list[Node] = []
        for number in range(servers):
            self.add_node(f"s{number + 1}", server=True)
        for number in range(clients):
            self.add_node(f"c{number + 1}", server=False)

    def add_node(self, name: str, **settings: Any) -> Node:
        number = len(self.nodes) + 1
        host = f"{self._subnet}.{number}"
        join = settings.pop("join", (1, 2))
        config = AgentConfig(
            node_name=name,
            node_id=f"00000000-0000-0000-0000-{number:012}",
            bind_addr=host,
            advertise_addr=host,
            retry_join=tuple(f"{self._subnet}.{seed}" for seed in join if seed != number),
            retry_interval_ns=200 * MILLISECOND_NS,
            gossip_lan=QUICK_GOSSIP,
            **(self._settings | settings),
        )
        node = Node(config, self.switch, self._directory / name, self._raft)
        self.nodes.append(node)
        return node

    def __getitem__(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    @property
    def servers(self) -> list[Node]:
        return [node for node in self.nodes if node.config.server]

    @property
    def followers(self) -> list[Node]:
        return [node for node in self.servers if node.running and not node.leads]

    def hosts_but(self, node: Node) -> list[str]:
        return [other.host for other in self.nodes if other is not node]

    async def isolate(self, node: Node) -> None:
        await self.switch.isolate(node.host, self.hosts_but(node))

    async def start(self) -> None:
        await asyncio.gather(*(node.start() for node in self.nodes))

    async def stop(self) -> None:
        await asyncio.gather(*(node.stop() for node in self.nodes))

    async def leader(self) -> Node:
        """The one whose leadership is beyond doubt: it answers a consistent read."""
        found: list[Node] = []

        async def answers() -> bool:
            found[:] = [node for node in self.servers if node.leads]
            if len(found) != 1:
                return False
            try:
                async with asyncio.timeout(1):
                    await found[0].query("any", consistency="consistent")
            except (RequestFailed, TimeoutError):
                return False
            return found[0].leads

        await eventually(answers, "one leader")
        return found[0]


async def eventually(condition: Callable[[], Any], what: str, timeout: float = 15.0) -> None:
    """Wait until a condition (perhaps a coroutine function) holds; AssertionError if it never does."""
    try:
        async with asyncio.timeout(timeout):
            while True:
                result = condition()
                if asyncio.iscoroutine(result):
                    result = await result
                if result:
                    return
                await asyncio.sleep(0.01)
    except TimeoutError:
        raise AssertionError(f"not within {timeout} s: {what}") from None


ClusterFactory = Callable[..., contextlib.AbstractAsyncContextManager[Cluster]]
