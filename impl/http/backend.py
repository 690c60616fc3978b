"""The interface that HTTP handlers need from the agent. `impl.server` implements and documents it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Protocol, TypeVar

from splitbrain.impl.acl.authority import Authorizer
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.gossip import Coordinate, Member
from splitbrain.impl.records import Check, CheckSpec, Event, Service
from splitbrain.impl.requests import Options, Reply, Request
from splitbrain.impl.state import TableSchema
from splitbrain.impl.telemetry.samples import MetricAggregates
from splitbrain.impl.tls.settings import TlsContexts

Result = TypeVar("Result")


class AgentTokenStore(Protocol):
    """The agent's own ACL tokens."""

    default: str

    @property
    def agent_token(self) -> str: ...

    async def set_token(self, name: str, token: str) -> None: ...


class LocalState(Protocol):
    """The services and checks of the agent's node."""

    services: dict[str, Service]
    checks: dict[str, Check]
    next_change: asyncio.Event

    async def register_service(
        self, service: Service, probes: Iterable[CheckSpec], token: str = "", *, alone: bool = False
    ) -> None: ...

    async def deregister_service(self, id_: str) -> bool: ...

    async def add_check(self, probe: CheckSpec, token: str = "") -> bool: ...

    async def remove_check(self, id_: str) -> bool: ...

    def update_ttl_check(self, id_: str, status: str, output: str) -> bool: ...

    async def wait_for_sync(self) -> None: ...


class UserEventBuffer(Protocol):
    """The user events that the agent has received."""

    def list_by_name(self, name: str) -> list[tuple[int, Event]]: ...

    async def wait_for_change(self, name: str, index: int, timeout_ns: int) -> None: ...


class WanPool(Protocol):
    """The gossip pool of the servers of all datacenters."""

    def list_members(self) -> list[Member]: ...


class Agent(Protocol):
    """The part of an agent that the HTTP API uses."""

    config: AgentConfig

    @property
    def tokens(self) -> AgentTokenStore: ...

    @property
    def tables(self) -> Sequence[TableSchema[Any]]:
        """The schemas of all tables in the replicated state."""
        ...

    async def resolve_token(self, token: str) -> Authorizer:
        """Return the permissions of an ACL token. Raises RequestFailed."""
        ...

    @property
    def tls(self) -> TlsContexts: ...

    @property
    def local(self) -> LocalState: ...

    @property
    def events(self) -> UserEventBuffer: ...

    async def send_request(self, request: Request[Result], options: Options) -> Reply[Result]:
        """Handle a request locally or forward it to a server, and return the reply. Raises RequestFailed."""
        ...

    def list_members(self) -> list[Member]: ...

    def get_local_member(self) -> Member: ...

    @property
    def wan(self) -> WanPool | None: ...

    @property
    def coordinate(self) -> Coordinate:
        """This agent's current network coordinate."""
        ...

    async def join(self, addresses: Sequence[str], *, wan: bool = False) -> int:
        """Join the agents at these addresses, and return how many were reached. Raises RequestFailed if
        none."""
        ...

    @property
    def reload_config(self) -> Callable[[], Awaitable[Sequence[str]]]:
        """A function that reloads the configuration files, and returns the keys that need a restart.

        It can raise RequestFailed.
        """
        ...

    async def begin_leaving(self) -> None:
        """Start a graceful leave, after which the agent stops. Return once the leave has been broadcast."""
        ...

    def force_leave(self, name: str, prune: bool, *, wan: bool = False) -> None: ...

    def now_ns(self) -> int:
        """Return the monotonic time, for measuring durations."""
        ...

    @property
    def timing_samples(self) -> MetricAggregates: ...

    def collect_stats(self) -> dict[str, dict[str, str]]: ...

    def collect_gauges(self) -> dict[str, float]: ...

    def collect_counters(self) -> dict[str, int]: ...

    def generate_uuid(self) -> str:
        """Return a new random UUID."""
        ...

    def format_wall_time(self) -> str:
        """Return the wall-clock time in ISO 8601."""
        ...
