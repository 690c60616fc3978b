"""What the HTTP handlers need of the agent behind them. `impl.server` implements and documents it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Protocol, TypeVar

from splitbrain.impl.acl.authority import Authority
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.gossip import Coordinate, Member
from splitbrain.impl.records import Check, Event, Probe, Service
from splitbrain.impl.requests import Options, Reply, Request
from splitbrain.impl.state import Schema
from splitbrain.impl.telemetry.samples import Samples
from splitbrain.impl.tls.settings import Contexts

Result = TypeVar("Result")


class Tokens(Protocol):
    """The agent's own ACL tokens."""

    default: str

    @property
    def agent(self) -> str: ...

    async def tell(self, name: str, token: str) -> None: ...


class LocalState(Protocol):
    """The services and checks of the agent's node."""

    services: dict[str, Service]
    checks: dict[str, Check]
    next_change: asyncio.Event

    async def register(
        self, service: Service, probes: Iterable[Probe], token: str = "", *, alone: bool = False
    ) -> None: ...

    async def deregister(self, id_: str) -> bool: ...

    async def add_check(self, probe: Probe, token: str = "") -> None: ...

    async def remove_check(self, id_: str) -> bool: ...

    def hear(self, id_: str, status: str, output: str) -> bool: ...

    async def settled(self) -> None: ...


class Events(Protocol):
    """The user events that the agent has received."""

    def named(self, name: str) -> list[tuple[int, Event]]: ...

    async def others(
        self, name: str, index: int, timeout_ns: int, visible: Callable[[str], bool]
    ) -> None: ...


class WanPool(Protocol):
    """The gossip pool of the servers of all datacenters."""

    def members(self) -> list[Member]: ...


class Agent(Protocol):
    """What the API needs of an agent."""

    config: AgentConfig

    @property
    def tokens(self) -> Tokens: ...

    @property
    def tables(self) -> Sequence[Schema[Any]]:
        """The tables of all features."""
        ...

    async def authority(self, token: str) -> Authority:
        """What whoever has the token may do. Raises RequestFailed."""
        ...

    @property
    def tls(self) -> Contexts: ...

    @property
    def local(self) -> LocalState: ...

    @property
    def events(self) -> Events: ...

    async def request(self, request: Request[Result], options: Options) -> Reply[Result]:
        """Raises RequestFailed."""
        ...

    def members(self) -> list[Member]: ...

    def local_member(self) -> Member: ...

    @property
    def wan(self) -> WanPool | None: ...

    @property
    def coordinate(self) -> Coordinate:
        """Where this agent is, as far as it knows."""
        ...

    async def join(self, addresses: Sequence[str], *, wan: bool = False) -> int:
        """Raises RequestFailed if none was reached."""
        ...

    @property
    def reload(self) -> Callable[[], Awaitable[Sequence[str]]]:
        """Read the configuration files again. Returns what waits for a restart. Raises RequestFailed."""
        ...

    async def begin_leaving(self) -> None:
        """Leave and stop. Returns when the others can know."""
        ...

    def force_leave(self, name: str, prune: bool, *, wan: bool = False) -> None: ...

    def now_ns(self) -> int:
        """For measuring how long something takes."""
        ...

    @property
    def samples(self) -> Samples: ...

    def stats(self) -> dict[str, dict[str, str]]: ...

    def gauges(self) -> dict[str, float]: ...

    def counters(self) -> dict[str, int]: ...

    def new_id(self) -> str:
        """A UUID that nobody has."""
        ...

    def wall_time(self) -> str:
        """Now, in ISO 8601."""
        ...
