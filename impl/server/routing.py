"""Who answers a request, and what is tried again.

A server answers stale queries itself, passes everything else on to the leader, and holds it for a while if
there is none. A client agent asks one server, and another if that fails; so does a server that is asked for
another datacenter.

Rules (Consul: agent/consul/rpc.go, canRetry)
---------------------------------------------
1. Within the hold timeout (and the time that a blocking query waits): "no leader" is always tried again, for
   nothing has happened; so is what could not be sent, or was one call too many; a lost connection only for
   requests without an effect. It is tried again as soon as there is another leader or server to ask, and now
   and then.
2. A request with an effect (`has_effect`) is never sent again after its response was lost. It fails with
   `Code.UNKNOWN`: a 500 whose text does not end in NO_LEADER, NO_SERVERS, NO_PATH or NOBODY_THERE. Those four
   texts prove that the request had no effect. (Consul resends events, renewals and keyring changes.)
3. A request that a server has passed on is answered or refused, not passed on again.
4. An error that has crossed an RPC is prefixed "rpc error making call: ", once per crossing.
5. A command that fits into no frame is refused: it would never be replicated, nor anything behind it.
6. Nobody waits for who is gone: a server takes back what it asked of a leader once that leads no more, as far
   as it knows, or leads another term; an agent, what it asked of a server that gossip calls failed. (Consul
   waits until the connection breaks.)
7. Another datacenter answers as if it were asked there, its hold timeout included. Each of its servers is
   asked once: if none answers, it is lost, and that is no reason to wait. (Consul's forwardDC asks one.)
8. Within the hold timeout, a client agent takes a rate-limited request to another server, and a follower
   repeats a write that the leader's limit has refused.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

import msgspec

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import kv, txn
from splitbrain.impl.features.cluster import cluster
from splitbrain.impl.features.distances import nearest
from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.ports import Address, Disk, Ports
from splitbrain.impl.raft import NotLeader, ProposalRefused, Raft
from splitbrain.impl.requests import (
    DEFAULT,
    Code,
    Identity,
    Inquiry,
    Options,
    Reply,
    Request,
    RequestFailed,
    has_effect,
)
from splitbrain.impl.server.bootstrap import Founder
from splitbrain.impl.server.driver import Driver, LeadershipLost
from splitbrain.impl.server.guard import Guard
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.server.queries import Queries, after_waiting, wait_ns_max
from splitbrain.impl.server.rpc import Clients, ConnectionLost, Unreachable
from splitbrain.impl.server.servers import ServerList
from splitbrain.impl.server.wan import Wan
from splitbrain.impl.state import Command, Query, encode_command
from splitbrain.impl.telemetry.samples import Samples

NO_LEADER = "No cluster leader"
NO_SERVERS = "No known Consul servers"
NO_PATH = "No path to datacenter"
NOBODY_THERE = "Remote DC has no server currently reachable"

RETRY_FRACTION = 16
"""Of the hold timeout: the longest pause between two tries (Consul: structs.JitterFraction)."""

BALANCE_NS = 120_000_000_000
"""After this, and up to half as much more, other servers are asked (Consul: clientRPCMinReuseDuration)."""

APPLY_TIMERS = {
    **dict.fromkeys(kv.FEATURE.commands, "kvs.apply"),
    **dict.fromkeys(txn.FEATURE.commands, "txn.apply"),
}

log = logging.getLogger("agent.rpc")

Result = TypeVar("Result")


class _TryAgain(Exception):
    """Nothing has happened that matters; the failure is for when there is no time left to try again."""

    def __init__(self, text: str, code: Code = Code.NO_LEADER) -> None:
        super().__init__(text)
        self.failure = RequestFailed(text, code)


class _Silent(_TryAgain):
    """Who was asked has not answered: perhaps another one does, at once."""


class Router:
    """Routes the requests of one agent."""

    def __init__(
        self,
        config: AgentConfig,
        ports: Ports,
        servers: ServerList,
        address_of: Callable[[str], Address | None],
    ) -> None:
        self._config = config
        self._ports = ports
        self._servers = servers
        self.elsewhere: Wan | None = None
        self.address_of = address_of
        self._clients = Clients(ports)
        self._driver: Driver | None = None
        self._founder: Founder | None = None
        self._pool: Pool | None = None
        self._queries: Queries | None = None
        self.guard: Guard | None = None
        """Where access control is on."""
        self.incompatible: dict[str, str] = {}
        """Why a server of another release cannot be asked, by its id. Raft may still follow it."""
        self._followed: tuple[str, int, Address] | None = None
        """The leader that was asked last: its id, its term, and where."""
        self._alive: set[Address] = set()
        """The servers that gossip calls so."""
        self._changed = asyncio.Event()
        """Set, and replaced, when there may be another to ask."""
        self.requests = 0
        self.samples = Samples()

    def serve(self, driver: Driver, founder: Founder, pool: Pool) -> None:
        """This agent is a server with this state, in this gossip pool."""
        self._pool = pool
        self._driver = driver
        self._founder = founder
        self._queries = Queries(driver, self._ports)
        driver.observers.leadership.append(self._leadership_changed)
        self._wake()

    def members_changed(self, alive: set[Address], failed: set[Address]) -> None:
        """Gossip tells of changes; these are the servers."""
        for address in sorted(failed - alive):
            self._clients.give_up(address, 0, f"{address[0]}:{address[1]} has failed and not answered")
        if alive != self._alive:
            self._alive = alive
            self._wake()

    def close(self) -> None:
        self._clients.close()

    async def request(self, request: Request[Result], options: Options = DEFAULT) -> Reply[Result]:
        """Get an answer. Raises RequestFailed with Consul's text."""
        self.requests += 1
        if self.guard is not None and self._config.server:
            options = self.guard.routed(request, options)
        reply = await self._hold(request, options)
        max_stale_ns = options.max_stale_ns
        if max_stale_ns and reply.last_contact_ms * 1_000_000 > max_stale_ns:
            fresh = msgspec.structs.replace(options, consistency="default", max_stale_ns=0)
            return await self._hold(request, fresh)
        return reply

    async def answer(self, request: Request[Result], options: Options, forwarded: bool) -> Reply[Result]:
        """Answer another agent's call. Raises RequestFailed."""
        if options.crossed and self._is_elsewhere(options):
            raise RequestFailed(NO_PATH)
        if not forwarded:
            return await self.request(request, options)
        try:
            return await self._serve(request, options, forwarded=True)
        except _TryAgain as error:
            raise error.failure from None

    async def ask(self, address: Address, inquiry: Inquiry[Result]) -> Result:
        """What a server knows of itself. Raises Unreachable, ConnectionLost or RequestFailed."""
        reply: Reply[Result] = await self._clients.call(
            address, inquiry, DEFAULT, True, self._config.rpc_client_timeout_ns
        )
        return reply.result

    async def _hold(self, request: Request[Result], options: Options) -> Reply[Result]:
        """Try until it is answered or the hold timeout is over."""
        clock = self._ports.clock
        hold_ns = self._config.rpc_hold_timeout_ns
        began_ns = clock.monotonic_ns()
        deadline_ns = began_ns + hold_ns + wait_ns_max(request, options)
        left = options
        while True:
            changed, tried_ns = self._changed, clock.monotonic_ns()
            try:
                if self._driver is None:
                    if self._config.server:
                        raise _TryAgain(NO_LEADER)  # it is about to start
                    return await self._ask_one_of(self._servers, request, left)
                if self._is_elsewhere(options):
                    return await self._ask_elsewhere(request, left)
                return await self._serve(request, left, forwarded=False)
            except _TryAgain as error:
                pause_ns = self._ports.random.randrange(hold_ns // RETRY_FRACTION + 1)
                # A server that was asked has held it as long itself; a blocking query may have waited longer.
                held = error.failure.code is Code.NO_LEADER
                waited_ns = min(clock.monotonic_ns() - tried_ns, hold_ns) if held else 0
                if clock.monotonic_ns() + pause_ns + waited_ns >= deadline_ns:
                    raise error.failure from error
            try:
                async with asyncio.timeout(pause_ns / 1e9):
                    await changed.wait()  # which may have been while this was tried
            except TimeoutError:
                pass
            left = after_waiting(options, clock.monotonic_ns() - began_ns)

    def _wake(self) -> None:
        """Whoever waits to try again does so now."""
        self._changed.set()
        self._changed = asyncio.Event()

    # --- On a server

    @property
    def core(self) -> Raft:
        """Of a server."""
        assert self._driver is not None
        return self._driver.core

    @property
    def founder(self) -> Founder:
        assert self._founder is not None
        return self._founder

    @property
    def driver(self) -> Driver:
        assert self._driver is not None
        return self._driver

    def names(self) -> Mapping[str, str]:
        return self._servers.names

    def now_ns(self) -> int:
        return self._ports.clock.monotonic_ns()

    def wall_ns(self) -> int:
        return self._ports.clock.wall_ns()

    @property
    def disk(self) -> Disk:
        return self._ports.disk

    def fire(self, name: str, payload: bytes) -> None:
        assert self._pool is not None
        self._pool.fire(name, payload)

    @property
    def pools(self) -> Sequence[Pool]:
        assert self._pool is not None
        return (self._pool,) if self.elsewhere is None else (self._pool, self.elsewhere.pool)

    @property
    def gossip(self) -> Gossip:
        return self.pools[-1].gossip

    def datacenters(self) -> Sequence[str]:
        return nearest(self.gossip, self._config.datacenter)

    def identity(self) -> Identity:
        """Who this server is."""
        assert self._driver is not None
        name = cluster(self._driver.machine.store).id
        peers = tuple(server.id for server in self.core.configuration.servers)
        return Identity(self._config.node_id, self._config.datacenter, name, peers, self.core.era)

    async def _serve(self, request: Request[Result], options: Options, forwarded: bool) -> Reply[Result]:
        assert self._driver is not None
        assert self._queries is not None
        core, guard, store = self._driver.core, self.guard, self._driver.machine.store
        try:
            if isinstance(request, Query):
                # Without ever having heard a leader, nobody knows how old this server's state is.
                stale = options.consistency == "stale"
                if core.leader == core.id or (stale and self._driver.leader_contact_age_ns() is not None):
                    if guard is None:
                        return await self._queries.answer(request, options)
                    seen = await guard.seen(request, options, store)
                    reply = await self._queries.answer(seen, options)
                    if options.min_index:  # it may have waited for longer than anybody's word is believed
                        later = await guard.seen(request, options, store)
                        if later.authority is not seen.authority:
                            seen = later
                            at_once = msgspec.structs.replace(options, min_index=0)
                            reply = await self._queries.answer(seen, at_once)
                    # It would tell those without a token what they are not told.
                    return msgspec.structs.replace(reply, filtered=seen.filtered and bool(options.token))
            elif isinstance(request, Command):
                if core.leader == core.id:
                    if guard is None:
                        return Reply(await self._propose(request))
                    return await guard.propose(request, options, store, self._propose)
            elif isinstance(request, Inquiry) or core.leader == core.id:
                if guard is not None:
                    await guard.permit(request, options, store)
                return Reply(await request.answer(self))
        except (NotLeader, ProposalRefused):
            raise _TryAgain(NO_LEADER) from None
        except LeadershipLost as error:
            raise RequestFailed(str(error), Code.UNKNOWN) from error
        if forwarded:
            raise _TryAgain(NO_LEADER)
        return await self._ask_the_leader(request, options, core.leader, core.term)

    async def _propose(self, command: Command[Result]) -> Result:
        assert self._driver is not None
        if objection := command.objection():
            raise RequestFailed(objection)
        began_ns = self.now_ns()
        result: Result = await self._driver.propose(encode_command(command))
        if timer := APPLY_TIMERS.get(type(command)):
            self.samples[timer, ()].add((self.now_ns() - began_ns) / 1e6)
        return result

    async def _ask_the_leader(
        self, request: Request[Result], options: Options, leader: str | None, term: int
    ) -> Reply[Result]:
        address = None if leader is None else self.address_of(leader)
        if leader is None or address is None:
            raise _TryAgain(NO_LEADER)
        if leader in self.incompatible:
            raise RequestFailed(f"the leader cannot be asked: {self.incompatible[leader]}")
        if self._followed != (leader, term, address):
            self._take_back()
            self._followed = (leader, term, address)
        return await self._call(address, request, options, forwarded=True, term=term)

    def _leadership_changed(self) -> None:
        assert self._driver is not None
        core = self._driver.core
        if self._followed is not None and self._followed[:2] != (core.leader, core.term):
            self._take_back()
        self._wake()

    def _take_back(self) -> None:
        """What was asked of the leader that is none any more, or is found elsewhere."""
        if self._followed is not None:
            _, term, address = self._followed
            self._followed = None
            why = f"{address[0]}:{address[1]} leads no more and has not answered"
            self._clients.give_up(address, term, why)

    # --- For another datacenter

    def _is_elsewhere(self, options: Options) -> bool:
        return options.datacenter not in ("", self._config.datacenter)

    async def _ask_elsewhere(self, request: Request[Result], options: Options) -> Reply[Result]:
        servers = None if self.elsewhere is None else self.elsewhere.servers(options.datacenter)
        if servers is None:
            raise RequestFailed(NO_PATH)
        why = NOBODY_THERE
        crossing = msgspec.structs.replace(options, crossed=True)
        for server in list(servers):  # others change their order meanwhile
            if server not in servers:
                continue
            try:
                return await self._ask_this(server, servers, request, crossing)
            except _Silent as error:
                why = str(error)
            except _TryAgain as error:
                if error.failure.code is Code.BUSY:
                    raise
                raise error.failure from None  # for a leader it was held there
        raise RequestFailed(why)  # a client agent is not to try again, either

    # --- On a client agent, and there

    async def keep_balanced(self) -> None:
        """For as long as this agent runs: do not ask the same server for ever."""
        while True:
            await self._ports.clock.sleep(BALANCE_NS + self._ports.random.randrange(BALANCE_NS // 2))
            self._servers.shuffle()
            if self.elsewhere is not None:
                self.elsewhere.shuffle()

    async def _ask_one_of(
        self, servers: ServerList, request: Request[Result], options: Options
    ) -> Reply[Result]:
        server = servers.front()
        if server is None:
            raise RequestFailed(NO_SERVERS)
        return await self._ask_this(server, servers, request, options)

    async def _ask_this(
        self, server: ServerInfo, servers: ServerList, request: Request[Result], options: Options
    ) -> Reply[Result]:
        try:
            return await self._call(server.address, request, options, forwarded=False)
        except (_TryAgain, RequestFailed):
            servers.failed(server)
            raise

    async def _call(
        self, address: Address, request: Request[Result], options: Options, forwarded: bool, term: int = 0
    ) -> Reply[Result]:
        """One try at another server, as leader of a term if one is given."""
        timeout_ns = self._config.rpc_client_timeout_ns + wait_ns_max(request, options)
        try:
            return await self._clients.call(address, request, options, forwarded, timeout_ns, term)
        except Unreachable as error:
            raise _Silent(f"rpc error getting client: failed to get conn: {error}") from error
        except ConnectionLost as error:
            text = f"rpc error making call: {error}"
            if has_effect(request):
                raise RequestFailed(text, Code.UNKNOWN) from error
            raise _Silent(text) from error
        except RequestFailed as error:
            text = f"rpc error making call: {error}"
            limited = Code.RETRY_LATER if forwarded else Code.RETRY_ELSEWHERE
            if error.may_be_tried_again or error.code is limited:
                raise _TryAgain(text, error.code) from error
            raise RequestFailed(text, error.code) from error
