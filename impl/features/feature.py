"""What a feature may consist of."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, TypeVar

from splitbrain.impl.gossip import Member
from splitbrain.impl.http.exchange import Route
from splitbrain.impl.ports import Clock
from splitbrain.impl.records import Place
from splitbrain.impl.requests import Inquiry, Order
from splitbrain.impl.state import Command, Query, Schema, Store

Result = TypeVar("Result")

AT_A_TIME = 64
"""Of what a duty changes or looks at: others should not wait for all of it."""


class Leader(Protocol):
    """What a duty may do. It ends with the leadership, in the middle of whatever it does."""

    clock: Clock

    @property
    def store(self) -> Store: ...

    @property
    def last_applied(self) -> int: ...

    @property
    def signs(self) -> dict[str, int]:
        """When somebody gave the last sign of life, by their names: what no log has (`Driver.signs`)."""
        ...

    @property
    def places(self) -> dict[str, Place]:
        """Where nodes have said that they are, which the log is to have (`Driver.places`)."""
        ...

    def members(self) -> Sequence[Member]:
        """Those of the gossip pool."""
        ...

    async def members_change(self, timeout_ns: int) -> None:
        """Return when gossip tells of a change, or after so long."""
        ...

    async def apply(self, command: Command[Result]) -> Result:
        """Change the state. Where it raises, the duty begins anew if this server leads on."""
        ...


async def apply_all(leader: Leader, commands: Sequence[Command[Result]]) -> list[Result]:
    """`apply` them, a few side by side; returns their results, in the same order."""
    results: list[Result] = []
    for start in range(0, len(commands), AT_A_TIME):
        some = commands[start : start + AT_A_TIME]
        results += await asyncio.gather(*map(leader.apply, some))
    return results


Duty = Callable[[Leader], Awaitable[None]]


class Feature(NamedTuple):
    """Any of these, and each may be left out."""

    tables: tuple[Schema[Any], ...] = ()
    queries: tuple[type[Query[Any] | Inquiry[Any] | Order[Any]], ...] = ()
    commands: tuple[type[Command[Any]], ...] = ()
    routes: Mapping[str, Route] = {}
    """By their paths. One that ends in "/" takes all that is below it."""
    duties: tuple[Duty, ...] = ()
    """What the leader does, for as long as it leads."""
