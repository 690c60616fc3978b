"""The requests and replies of RPC between agents, which the HTTP API also uses.

A request is a query or a command on the state (`impl.state.requests`), an inquiry about one server, or an
order for the leader. Any agent accepts a request, and `routing` forwards it to the server that answers. Names
follow Consul's RPC methods.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from functools import cache
from typing import Any, Generic, Literal, Protocol, TypeVar, get_args, get_origin

import msgspec

from splitbrain.impl.gossip import Gossip, QueryResult
from splitbrain.impl.ports import Address, Disk
from splitbrain.impl.raft import ConfigurationChange, Raft
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.state import Command, Query, StateMachine

Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)

Consistency = Literal["default", "consistent", "stale"]

SECOND_NS = 1_000_000_000
DEFAULT_WAIT_NS = 300 * SECOND_NS
WAIT_MAX_NS = 600 * SECOND_NS


class Options(msgspec.Struct, frozen=True, omit_defaults=True):
    """The routing, consistency and blocking options of a request (Consul: structs.QueryOptions)."""

    datacenter: str = ""
    """The target datacenter; empty means that of the receiving agent."""
    consistency: Consistency = "default"
    min_index: int = 0
    """Block a query until the result's index exceeds this one; 0 does not block."""
    wait_ns: int = 0
    """The longest time to block, before jitter; 0 means Consul's default of 300 s."""
    max_stale_ns: int = 0
    """Repeat a `stale` query without that mode if the server's last leader contact is older than this."""
    crossed: bool = False
    """Whether another datacenter forwarded the request. To prevent loops, it is not forwarded to a third."""
    token: str = ""
    """The caller's ACL token. It is forwarded with the request, but never stored or logged."""

    def __repr__(self) -> str:
        return f"Options({self.datacenter!r}, {self.consistency!r}, {self.min_index})"


DEFAULT = Options()


def get_blocking_wait_ns(options: Options) -> int:
    """Return how long a blocking query waits for a change, before random jitter is added.

    This is `options.wait_ns`, or `DEFAULT_WAIT_NS` if that is not positive, and at most `WAIT_MAX_NS`.
    """
    return min(max(options.wait_ns, 0) or DEFAULT_WAIT_NS, WAIT_MAX_NS)


class ServerIdentity(msgspec.Struct, frozen=True):
    """A server's id and the cluster that it belongs to."""

    id: str
    datacenter: str
    cluster: str
    """The cluster's id; "" if the server has no cluster or does not know the id yet."""
    peers: tuple[str, ...]
    """The cluster's members as the server knows them, including itself; empty without a cluster."""
    era: int
    """The number of manual recoveries that the cluster has been through."""


class SessionRenewalCallbacks(Protocol):
    """The callbacks that a server calls with a session's id when the session is renewed."""

    renewal: list[Callable[[str], None]]


class RaftReplica(Protocol):
    """The interface through which requests use a server's Raft log and state machine.

    `impl.server.driver.Driver` implements it.
    """

    machine: StateMachine
    session_renewals: dict[str, int]
    pending_coordinates: dict[str, NodeCoordinate]

    @property
    def observers(self) -> SessionRenewalCallbacks: ...

    async def propose(self, command: bytes) -> Any: ...

    async def wait_for_read_barrier(self) -> None: ...

    def has_lease(self) -> bool: ...

    def get_time_since_leader_contact_ns(self) -> int | None: ...

    async def commit_configuration(self, change: ConfigurationChange) -> None: ...

    def transfer_leadership(self, target: str | None = None) -> None: ...

    async def wait_for_leadership_transfer(self) -> None: ...


class GossipPool(Protocol):
    """The interface through which requests use a gossip pool. `impl.server.pool.Pool` implements it."""

    name: str

    async def send_query_and_collect_responses(
        self, name: str, payload: bytes, relay_factor: int
    ) -> QueryResult: ...


class ServerContext(Protocol):
    """The interface through which a `ServerRequest` or `LeaderRequest` uses the server that handles it."""

    @property
    def core(self) -> Raft: ...

    @property
    def driver(self) -> RaftReplica: ...

    def get_identity(self) -> ServerIdentity: ...

    def get_server_names(self) -> Mapping[str, str]:
        """Return the node names of the servers known from gossip, by server id."""
        ...

    def now_ns(self) -> int: ...

    def wall_ns(self) -> int:
        """Return the time since the Unix epoch, for display only."""
        ...

    @property
    def disk(self) -> Disk: ...

    def find_server_address(self, server: str) -> Address | None: ...

    def fire_event(self, name: str, payload: bytes) -> None:
        """Send a user event to all members of the gossip pool. Raises PayloadTooLarge."""
        ...

    @property
    def pools(self) -> Sequence[GossipPool]:
        """The server's gossip pools: the LAN pool, and the WAN pool if it is federated."""
        ...

    @property
    def gossip(self) -> Gossip:
        """The gossip state in which to look up other servers. It belongs to the WAN pool if this server has
        one, and to the LAN pool otherwise."""
        ...

    def list_other_datacenters(self) -> Sequence[str]:
        """Return the other datacenters, nearest first."""
        ...

    async def send_request(self, request: Request[Result], options: Options) -> Reply[Result]:
        """Route a request to the server that answers it, in any datacenter. Raises RequestFailed."""
        ...


class ServerRequest(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """A request that any server can execute. It is not forwarded to the leader."""

    @property
    def has_side_effects(self) -> bool:
        """Whether handling the request changes anything. If so, it is never sent twice."""
        return False

    async def execute(self, server: ServerContext) -> Result_co:
        raise NotImplementedError


class LeaderRequest(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """A request that only the leader executes. Unlike a command, it is not itself a log entry. It is never
    resent."""

    async def execute(self, server: ServerContext) -> Result_co:
        """Carry out the request on the leader, and return its result. Raises RequestFailed."""
        raise NotImplementedError


Request = Query[Result] | Command[Result] | ServerRequest[Result] | LeaderRequest[Result]

CHANGES = (Command, LeaderRequest)
"""The requests that only the leader carries out."""


def has_side_effects(request: Request[Any]) -> bool:
    """Return whether executing `request` can change any state.

    If so, the request may have taken effect even though its response was lost.
    """
    return request.has_side_effects if isinstance(request, ServerRequest) else isinstance(request, CHANGES)


class Reply(msgspec.Struct, Generic[Result_co], frozen=True):
    """The response to a request: its result and, for a query, the result's index and how stale it may be."""

    result: Result_co
    index: int = 0
    """The result's index, which is never 0 for a query."""
    known_leader: bool = True
    last_contact_ms: int = 0
    """How long ago the answering server heard the leader; 0 on the leader."""
    filtered: bool = False
    """Whether ACLs removed anything from the result."""


class FailureCode(StrEnum):
    """The kind of a request's failure, which decides whether it may be retried."""

    NO_LEADER = "no leader"
    """There is no leader. The request had no effect and may be retried."""
    BUSY = "busy"
    """The server is temporarily unable to serve. The request had no effect and may be retried."""
    RETRY_ELSEWHERE = "retry elsewhere"
    """A rate limit refused the request. Another agent may take it."""
    RETRY_LATER = "retry later"
    """The leader's rate limit refused a write."""
    REFUSED = "refused"
    """The request had no effect, and a retry would fail too."""
    DENIED = "denied"
    """The token lacks a permission. The request had no effect."""
    UNKNOWN = "unknown"
    """The outcome is indeterminate: the request may have taken effect."""


class RequestFailed(Exception):
    """A request's error response. The HTTP API shows its message in the body of a 500 response."""

    def __init__(self, text: str, code: FailureCode = FailureCode.REFUSED) -> None:
        super().__init__(text)
        self.code = code

    @property
    def is_rate_limited(self) -> bool:
        return self.code in (FailureCode.RETRY_ELSEWHERE, FailureCode.RETRY_LATER)

    @property
    def is_retryable(self) -> bool:
        """Whether any kind of request, including a write, may safely be retried after this failure."""
        return self.code in (FailureCode.NO_LEADER, FailureCode.BUSY)


@cache
def _get_result_type(kind: type[Request[Any]]) -> Any:
    """Return the result type of a request class: the type argument of its base class."""
    return get_args(kind.__orig_bases__[0])[0]  # type: ignore[union-attr]


@cache
def _get_result_decoder(kind: type[Request[Any]]) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(_get_result_type(kind))


def decode_result(request: Request[Any], data: bytes | memoryview) -> Any:
    """Decode the result of `request` from an RPC response. Raises msgspec.MsgspecError."""
    return _get_result_decoder(type(request)).decode(data)


@cache
def has_immutable_result(kind: type[Request[Any]]) -> bool:
    """Return whether this kind of request has an immutable result, which callers can share."""
    return get_origin(_get_result_type(kind)) is tuple
