"""Bootstraps a cluster with exactly one initial configuration, despite any start order or partition.

`bootstrap_expect` servers agree on the configuration by single-decree Paxos (Lamport, "Paxos Made Simple",
2001). A proposer needs that many promises, and then that many acceptances. An acceptor writes both to disk
before it responds. As long as fewer than twice `bootstrap_expect` servers ever start, any two quorums share a
member, and that member reports any configuration that may have been decided. So there is never a second
initial configuration (`tests/impl/server/test_bootstrap.py`). A server with a wiped disk counts as a new one.

If more servers start, two clusters can form. Each has an id and refuses the other's servers (`membership`).

Consul (server_serf.go, maybeBootstrap) instead has each server write down the servers that it sees, and
assumes that all see the same.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar, cast

import msgspec

from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.formats.versions import to_versioned_dict
from splitbrain.impl.ports import Address, Disk, Ports
from splitbrain.impl.raft import Configuration, Server
from splitbrain.impl.requests import RequestFailed, ServerContext, ServerRequest
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.raft_files import read_raft_file
from splitbrain.impl.server.rpc import ConnectionLost, ServerUnreachable

FILE = "founding"
"""The file in the data directory that stores the `PaxosState`."""
FORMAT_VERSION = 1

TURN_NS = 200_000_000
"""The delay between servers' proposals. They propose in order of id, because concurrent proposers would
preempt each other."""

RPC_TIMEOUT_SECONDS = 2.0

ROUND_STEP_MAX = 2**32
"""How far one message can raise the round. A message with the largest number would block all later rounds."""

Result = TypeVar("Result")

log = logging.getLogger("agent.server")


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A Paxos ballot number: a round and its proposer. A higher ballot supersedes a lower one."""

    round: int = 0
    server: str = ""


class AcceptedProposal(msgspec.Struct, frozen=True):
    ballot: Ballot
    configuration: Configuration


class PaxosState(msgspec.Struct, frozen=True):
    """The Paxos state that a server persists."""

    promised: Ballot = Ballot()
    """The highest ballot promised. Lower ballots are rejected."""
    accepted: AcceptedProposal | None = None
    founded: Configuration | None = None
    """The decided configuration, once it is known."""


class WrongServerError(RequestFailed):
    """A request was meant for another server: the caller has an outdated address."""

    def __init__(self, server: str) -> None:
        super().__init__(f"this is not server {server}")


class PromiseResponse(msgspec.Struct, frozen=True):
    """The response to `PaxosPrepare`: the acceptor's Paxos state."""

    ledger: PaxosState
    member: bool
    """Whether the server already belongs to a cluster."""


class PaxosPrepare(ServerRequest[PromiseResponse], frozen=True, tag="Founding.Promise"):
    """Paxos phase 1: a request that the receiver promise to reject all ballots lower than `ballot`.

    The response shows whether the receiver made that promise.
    """

    server: str
    """The id of the intended recipient, so that one server cannot be counted as two."""
    ballot: Ballot

    async def execute(self, server: ServerContext) -> PromiseResponse:
        return (
            await _get_bootstrapper(server)
            .require_matching_server_id(self.server)
            .handle_prepare_request(self.ballot)
        )


class PaxosAccept(ServerRequest[bool], frozen=True, tag="Founding.Accept"):
    """Paxos phase 2: a request to accept an initial configuration, unless a higher ballot was promised."""

    server: str
    ballot: Ballot
    configuration: Configuration

    async def execute(self, server: ServerContext) -> bool:
        return (
            await _get_bootstrapper(server)
            .require_matching_server_id(self.server)
            .handle_accept_request(AcceptedProposal(self.ballot, self.configuration))
        )


class AnnounceDecision(ServerRequest[bool], frozen=True, tag="Founding.Begin"):
    """A request that tells a server which initial Raft configuration Paxos has decided on."""

    configuration: Configuration

    async def execute(self, server: ServerContext) -> bool:
        await _get_bootstrapper(server).apply_decided_configuration(self.configuration)
        return True


class BootstrapContext(ServerContext, Protocol):
    """The interface to the local server that cluster bootstrap needs.

    It extends `ServerContext` with the server's `Bootstrapper` and a method to call other servers.
    """

    @property
    def bootstrapper(self) -> Bootstrapper: ...

    async def call_server(self, address: Address, request: ServerRequest[Result]) -> Result: ...


def _get_bootstrapper(server: ServerContext) -> Bootstrapper:
    # `ServerContext` leaves the bootstrapper out, because no feature may use it.
    return cast(BootstrapContext, server).bootstrapper


class Bootstrapper:
    """One server's Paxos proposer and acceptor, used until the server belongs to a cluster."""

    def __init__(self, server: str, driver: Driver, disk: Disk) -> None:
        """Load the Paxos state from disk. Raises CorruptData if the file is damaged."""
        self._server = server
        self._driver = driver
        self._disk = disk
        self._write_lock = asyncio.Lock()
        self._round = 0
        """The highest round that an acceptor has reported."""
        self._ledger = PaxosState()
        if FILE in disk.list_file_names():
            self._ledger = read_raft_file(disk, FILE, PaxosState)

    @property
    def has_cluster(self) -> bool:
        core = self._driver.core
        return bool(core.configuration.servers) or core.last_index > 0

    @property
    def is_waiting_to_be_added(self) -> bool:
        """Whether the cluster was bootstrapped without this server."""
        return self._ledger.founded is not None and self._ledger.founded.get(self._server) is None

    def require_matching_server_id(self, server: str) -> Bootstrapper:
        """Return `self` if `server` is this server's id. Raises RequestFailed otherwise."""
        if server != self._server:
            raise WrongServerError(server)
        return self

    async def finish_interrupted_bootstrap(self) -> None:
        """Apply the initial Raft configuration, if one was decided and saved before this server restarted."""
        if self._ledger.founded is not None:
            await self.apply_decided_configuration(self._ledger.founded)

    async def handle_prepare_request(self, ballot: Ballot) -> PromiseResponse:
        async with self._write_lock:
            if ballot > self._ledger.promised and self._is_ballot_round_plausible(ballot):
                await self._save_paxos_state(msgspec.structs.replace(self._ledger, promised=ballot))
            return PromiseResponse(self._ledger, self.has_cluster)

    async def handle_accept_request(self, accepted: AcceptedProposal) -> bool:
        async with self._write_lock:
            if accepted.ballot < self._ledger.promised or not self._is_ballot_round_plausible(
                accepted.ballot
            ):
                return False
            await self._save_paxos_state(PaxosState(accepted.ballot, accepted, self._ledger.founded))
            return True

    def _is_ballot_round_plausible(self, ballot: Ballot) -> bool:
        return ballot.round <= self._ledger.promised.round + ROUND_STEP_MAX

    async def apply_decided_configuration(self, configuration: Configuration) -> None:
        """Record the decided configuration, and bootstrap Raft if this server is in it and has no cluster
        yet.

        Raises RequestFailed if the configuration has no voter.
        """
        if not configuration.voters:  # it would be persisted, and crash the server at every start
            raise RequestFailed("the initial configuration has no voter")
        async with self._write_lock:
            if self._ledger.founded is None:
                await self._save_paxos_state(msgspec.structs.replace(self._ledger, founded=configuration))
        if configuration.get(self._server) is not None and not self.has_cluster:
            log.info(
                "bootstrapping the cluster with %s", ", ".join(one.address for one in configuration.servers)
            )
            self._driver.bootstrap(configuration)

    async def _save_paxos_state(self, state: PaxosState) -> None:
        await self._disk.replace(FILE, msgspec.msgpack.encode(to_versioned_dict(state, FORMAT_VERSION)))
        self._ledger = state

    # --- Proposing

    async def try_to_form_cluster(
        self, servers: Sequence[ServerInfo], expect: int, peer: BootstrapContext, ports: Ports
    ) -> bool:
        """Run one Paxos round among `servers` to decide the initial Raft configuration, or to learn an
        earlier decision.

        A new configuration needs promises from `expect` servers. The requests are sent through `peer`.
        Returns whether a cluster exists afterwards, with or without this server.
        """
        if self._ledger.founded is not None:
            await self.apply_decided_configuration(self._ledger.founded)
            return True
        last = self._ledger.promised.round
        ballot = Ballot(min(max(self._round, last) + 1, last + ROUND_STEP_MAX), self._server)
        responses = await self._call_all_servers(servers, lambda server: PaxosPrepare(server, ballot), peer)
        ledgers = {server: response.ledger for server, response in responses.items()}
        decided = next((one.founded for one in ledgers.values() if one.founded is not None), None)
        if decided is None and any(response.member for response in responses.values()):
            return True
        if decided is None:
            promised = [server for server, ledger in ledgers.items() if ledger.promised == ballot]
            if len(promised) < expect:  # another server is proposing, or too few responded
                self._round = max((one.promised.round for one in ledgers.values()), default=0)
                await ports.clock.sleep(ports.random.randrange(TURN_NS))
                return False
            accepted = [one.accepted for one in ledgers.values() if one.accepted is not None]
            if accepted:
                decided = max(accepted, key=lambda one: one.ballot).configuration
            else:
                first = [one for one in servers if one.id in promised][:expect]
                decided = Configuration(tuple(Server(one.id, one.address_text) for one in first))
            proposed = decided
            votes = await self._call_all_servers(
                servers, lambda server: PaxosAccept(server, ballot, proposed), peer
            )
            if sum(votes.values()) < expect:
                return False
        begin = AnnounceDecision(decided)
        await self._call_all_servers(servers, lambda _: begin, peer)
        return True

    async def _call_all_servers(
        self,
        servers: Sequence[ServerInfo],
        make_request: Callable[[str], ServerRequest[Result]],
        peer: BootstrapContext,
    ) -> dict[str, Result]:
        """Send a request to each server, and return the responses by server id. Failed calls are left out."""

        async def call_one_server(server: ServerInfo) -> tuple[str, Result] | None:
            inquiry = make_request(server.id)
            if server.id == self._server:
                return server.id, await inquiry.execute(peer)
            try:
                async with asyncio.timeout(RPC_TIMEOUT_SECONDS):
                    return server.id, await peer.call_server(server.address, inquiry)
            except (ServerUnreachable, ConnectionLost, RequestFailed, TimeoutError) as error:
                log.debug("asking %s: %s", server.name, error)
                return None

        answers = await asyncio.gather(*(call_one_server(server) for server in servers))
        return dict(answer for answer in answers if answer is not None)


REQUESTS = (PaxosPrepare, PaxosAccept, AnnounceDecision)
