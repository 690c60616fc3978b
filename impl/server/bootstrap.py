"""How a cluster begins: with one first configuration, whoever starts when, and whatever is cut meanwhile.

`bootstrap_expect` servers agree on it by single-decree Paxos (Lamport, "Paxos Made Simple", 2001). One
proposes; so many others have to promise that they take part in nothing earlier, and then to accept; both are
on disk before they are said. Any two groups of so many servers have a member in common, as long as fewer than
twice as many ever start, and it is that member who passes on what may have been decided: there is never a
second first configuration (`tests/impl/server/test_bootstrap.py`). An emptied disk makes another server.

Where more start, two clusters can arise. Each has an id, and takes no server of the other (`membership`).

(Consul, server_serf.go, maybeBootstrap: each server writes down what it sees, and hopes that all see the
same.)
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar, cast

import msgspec

from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.formats.versions import add_version
from splitbrain.impl.ports import Address, Disk, Ports
from splitbrain.impl.raft import Configuration, Server
from splitbrain.impl.requests import Inquiry, RequestFailed, Standing
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.rpc import ConnectionLost, Unreachable

FILE = "founding"
"""In the data directory."""
FORMAT_VERSION = 1

TURN_NS = 200_000_000
"""Servers propose one after the other, in the order of their ids: two at a time would only be in each other's
way."""

ANSWER_SECONDS = 2.0

ROUND_STEP_MAX = 2**32
"""One message with the last number there is would else end all rounds."""

Result = TypeVar("Result")

log = logging.getLogger("agent.server")


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True):
    """An attempt, and who makes it. Later ones overrule earlier ones."""

    round: int = 0
    server: str = ""


class Accepted(msgspec.Struct, frozen=True):
    ballot: Ballot
    configuration: Configuration


class Ledger(msgspec.Struct, frozen=True):
    """What a server has on disk of it."""

    promised: Ballot = Ballot()
    """It takes part in nothing earlier."""
    accepted: Accepted | None = None
    founded: Configuration | None = None
    """What was decided."""


class Mistaken(RequestFailed):
    """This is another server: whoever asks has an address from before."""

    def __init__(self, server: str) -> None:
        super().__init__(f"this is not server {server}")


class Word(msgspec.Struct, frozen=True):
    """What a server says of itself."""

    ledger: Ledger
    member: bool
    """Of a cluster that has begun."""


class Promise(Inquiry[Word], frozen=True, tag="Founding.Promise"):
    """Take part in nothing earlier than this. It is promised if the ledger says so."""

    server: str
    """Who is asked: one that is taken for two would count as two."""
    ballot: Ballot

    async def answer(self, server: Standing) -> Word:
        return await _founder_of(server).known_as(self.server).promise(self.ballot)


class Accept(Inquiry[bool], frozen=True, tag="Founding.Accept"):
    """Accept this as the first configuration, unless something later was promised."""

    server: str
    ballot: Ballot
    configuration: Configuration

    async def answer(self, server: Standing) -> bool:
        return (
            await _founder_of(server).known_as(self.server).accept(Accepted(self.ballot, self.configuration))
        )


class Begin(Inquiry[bool], frozen=True, tag="Founding.Begin"):
    """It is decided."""

    configuration: Configuration

    async def answer(self, server: Standing) -> bool:
        await _founder_of(server).begin(self.configuration)
        return True


class Asking(Standing, Protocol):
    """A server that takes part in the bootstrap."""

    @property
    def founder(self) -> Founder: ...

    async def ask(self, address: Address, inquiry: Inquiry[Result]) -> Result: ...


def _founder_of(server: Standing) -> Founder:
    return cast(Asking, server).founder  # `Standing` leaves it out, because no feature may use it


class Founder:
    """One server's part in it, as long as it is of no cluster."""

    def __init__(self, server: str, driver: Driver, disk: Disk) -> None:
        """Raises msgspec.DecodeError if the file is damaged."""
        self._server = server
        self._driver = driver
        self._disk = disk
        self._writing = asyncio.Lock()
        self._round = 0
        """The latest that anybody has told of."""
        self._ledger = Ledger()
        if FILE in disk.names():
            self._ledger = msgspec.msgpack.decode(disk.read(FILE), type=Ledger)

    @property
    def has_cluster(self) -> bool:
        core = self._driver.core
        return bool(core.configuration.servers) or core.last_index > 0

    @property
    def has_to_be_added(self) -> bool:
        """Whether there is a cluster that began without this server."""
        return self._ledger.founded is not None and self._ledger.founded.get(self._server) is None

    def known_as(self, server: str) -> Founder:
        """Itself, if that is its id. Raises RequestFailed."""
        if server != self._server:
            raise Mistaken(server)
        return self

    async def go_on(self) -> None:
        """Begin, if that was decided before the power went."""
        if self._ledger.founded is not None:
            await self.begin(self._ledger.founded)

    async def promise(self, ballot: Ballot) -> Word:
        async with self._writing:
            if ballot > self._ledger.promised and self._is_near(ballot):
                await self._write(msgspec.structs.replace(self._ledger, promised=ballot))
            return Word(self._ledger, self.has_cluster)

    async def accept(self, accepted: Accepted) -> bool:
        async with self._writing:
            if accepted.ballot < self._ledger.promised or not self._is_near(accepted.ballot):
                return False
            await self._write(Ledger(accepted.ballot, accepted, self._ledger.founded))
            return True

    def _is_near(self, ballot: Ballot) -> bool:
        return ballot.round <= self._ledger.promised.round + ROUND_STEP_MAX

    async def begin(self, configuration: Configuration) -> None:
        """Take part in the cluster, if this server is one of its first members and has not begun yet.

        Raises RequestFailed if the configuration makes no sense.
        """
        if not configuration.voters:  # it would be kept, and end the server at every start
            raise RequestFailed("no first configuration: nobody votes")
        async with self._writing:
            if self._ledger.founded is None:
                await self._write(msgspec.structs.replace(self._ledger, founded=configuration))
        if configuration.get(self._server) is not None and not self.has_cluster:
            log.info("the cluster begins with %s", ", ".join(one.address for one in configuration.servers))
            self._driver.bootstrap(configuration)

    async def _write(self, ledger: Ledger) -> None:
        await self._disk.replace(FILE, msgspec.msgpack.encode(add_version(ledger, FORMAT_VERSION)))
        self._ledger = ledger

    # --- Proposing

    async def propose(self, servers: Sequence[ServerInfo], expect: int, asking: Asking, ports: Ports) -> bool:
        """Try to have a first configuration decided, or to learn the one that was. These servers take part.

        Returns whether there is a cluster now, with this server or without it.
        """
        if self._ledger.founded is not None:
            await self.begin(self._ledger.founded)
            return True
        last = self._ledger.promised.round
        ballot = Ballot(min(max(self._round, last) + 1, last + ROUND_STEP_MAX), self._server)
        words = await self._ask_all(servers, lambda server: Promise(server, ballot), asking)
        ledgers = {server: word.ledger for server, word in words.items()}
        decided = next((one.founded for one in ledgers.values() if one.founded is not None), None)
        if decided is None and any(word.member for word in words.values()):
            return True
        if decided is None:
            promised = [server for server, ledger in ledgers.items() if ledger.promised == ballot]
            if len(promised) < expect:  # somebody else is at it, or there are too few
                self._round = max((one.promised.round for one in ledgers.values()), default=0)
                await ports.clock.sleep(ports.random.randrange(TURN_NS))
                return False
            accepted = [one.accepted for one in ledgers.values() if one.accepted is not None]
            if accepted:
                decided = max(accepted, key=lambda one: one.ballot).configuration
            else:
                first = [one for one in servers if one.id in promised][:expect]
                decided = Configuration(tuple(Server(one.id, one.text) for one in first))
            proposed = decided
            votes = await self._ask_all(servers, lambda server: Accept(server, ballot, proposed), asking)
            if sum(votes.values()) < expect:
                return False
        begin = Begin(decided)
        await self._ask_all(servers, lambda _: begin, asking)
        return True

    async def _ask_all(
        self, servers: Sequence[ServerInfo], inquire: Callable[[str], Inquiry[Result]], asking: Asking
    ) -> dict[str, Result]:
        """The answers, by the servers' ids; some may be missing."""

        async def ask(server: ServerInfo) -> tuple[str, Result] | None:
            inquiry = inquire(server.id)
            if server.id == self._server:
                return server.id, await inquiry.answer(asking)
            try:
                async with asyncio.timeout(ANSWER_SECONDS):
                    return server.id, await asking.ask(server.address, inquiry)
            except (Unreachable, ConnectionLost, RequestFailed, TimeoutError) as error:
                log.debug("asking %s: %s", server.name, error)
                return None

        answers = await asyncio.gather(*(ask(server) for server in servers))
        return dict(answer for answer in answers if answer is not None)


REQUESTS = (Promise, Accept, Begin)
