"""`Feature`, which lists the parts of one API, and the interface for leader duties."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, TypeVar

from splitbrain.impl.gossip import Member
from splitbrain.impl.http.exchange import Route
from splitbrain.impl.ports import Clock
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.requests import LeaderRequest, ServerRequest
from splitbrain.impl.state import Command, Query, Store, TableSchema

Result = TypeVar("Result")

BATCH_SIZE = 64
"""How many items a duty processes before it yields to the event loop."""


class LeaderContext(Protocol):
    """The interface that a leader duty uses. A duty is a background task that runs only on the leader, and is
    cancelled at any `await` when leadership ends."""

    clock: Clock

    @property
    def store(self) -> Store: ...

    @property
    def last_applied(self) -> int: ...

    @property
    def session_renewals(self) -> dict[str, int]:
        """The time of the last renewal of each session with a TTL, by session id.

        These times are kept only in the leader's memory, and are not replicated.
        """
        ...

    @property
    def pending_coordinates(self) -> dict[str, NodeCoordinate]:
        """The network coordinates that the leader has received but not yet replicated, by node name."""
        ...

    def list_members(self) -> Sequence[Member]:
        """Return the members of the LAN pool."""
        ...

    async def wait_for_member_change(self, timeout_ns: int) -> None:
        """Wait until the LAN pool's members change, for at most `timeout_ns`."""
        ...

    async def apply(self, command: Command[Result]) -> Result:
        """Replicate a command through Raft, and return its result.

        The calling leader task need not catch errors from this method. A task that fails is restarted, as
        long as this server is the leader.
        """
        ...


async def apply_commands_in_batches(
    leader: LeaderContext, commands: Sequence[Command[Result]]
) -> list[Result]:
    """Apply commands in concurrent batches, and return their results in the same order."""
    results: list[Result] = []
    for start in range(0, len(commands), BATCH_SIZE):
        some = commands[start : start + BATCH_SIZE]
        results += await asyncio.gather(*map(leader.apply, some))
    return results


Duty = Callable[[LeaderContext], Awaitable[None]]


class Feature(NamedTuple):
    """The parts that implement one API, such as KV: its tables, requests, HTTP routes and background tasks
    for the leader. Every part is optional."""

    tables: tuple[TableSchema[Any], ...] = ()
    queries: tuple[type[Query[Any] | ServerRequest[Any] | LeaderRequest[Any]], ...] = ()
    commands: tuple[type[Command[Any]], ...] = ()
    routes: Mapping[str, Route] = {}
    """The HTTP routes by path. A path that ends in "/" matches everything below it."""
    duties: tuple[Duty, ...] = ()
    """The background tasks that run on the leader for as long as it leads."""
