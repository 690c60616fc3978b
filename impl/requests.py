"""What agents ask of each other, and what clients ask through the HTTP API.

A request is a query or a command on the state (`impl.state.requests`), or an inquiry: what one server knows
of itself. It goes to any agent; `routing` finds the one that answers. Names follow Consul's RPC methods.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from functools import cache
from typing import Any, Generic, Literal, Protocol, TypeVar, get_args, get_origin

import msgspec

from splitbrain.impl.gossip import Answers, Gossip
from splitbrain.impl.ports import Address, Disk
from splitbrain.impl.raft import ConfigurationChange, Raft
from splitbrain.impl.records import Place
from splitbrain.impl.state import Command, Query, StateMachine

Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)

Consistency = Literal["default", "consistent", "stale"]

SECOND_NS = 1_000_000_000
DEFAULT_WAIT_NS = 300 * SECOND_NS
WAIT_MAX_NS = 600 * SECOND_NS


class Options(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where and how a request is to be answered (Consul: structs.QueryOptions)."""

    datacenter: str = ""
    """Empty: the one of the agent that is asked."""
    consistency: Consistency = "default"
    min_index: int = 0
    """Answer a query once the result's index is past this; 0 at once."""
    wait_ns: int = 0
    """How long to wait for that, before jitter; 0 is Consul's default of 300 s."""
    max_stale_ns: int = 0
    """With `stale`: ask again without it if the answering server has not heard the leader for longer."""
    crossed: bool = False
    """It comes from another datacenter, and is answered in this one or refused: it must not go round."""
    token: str = ""
    """Who asks: it has to reach whoever decides, and is not written down anywhere."""

    def __repr__(self) -> str:
        return f"Options({self.datacenter!r}, {self.consistency!r}, {self.min_index})"


DEFAULT = Options()


def wait_ns(options: Options) -> int:
    """How long a blocking query waits, before jitter."""
    return min(max(options.wait_ns, 0) or DEFAULT_WAIT_NS, WAIT_MAX_NS)


class Identity(msgspec.Struct, frozen=True):
    """Who a server is."""

    id: str
    datacenter: str
    cluster: str
    """The id of its cluster; "" if it is of none, or does not know yet."""
    peers: tuple[str, ...]
    """Whom it knows as members, itself included; nobody, if it is of none."""
    era: int
    """How many recoveries its cluster has behind it."""


class SessionObservers(Protocol):
    """Callbacks that receive the id of a session."""

    renewal: list[Callable[[str], None]]


class Replica(Protocol):
    """A server's Raft member and its state, as requests use them. `impl.server.driver` has the details."""

    machine: StateMachine
    signs: dict[str, int]
    places: dict[str, Place]

    @property
    def observers(self) -> SessionObservers: ...

    async def propose(self, command: bytes) -> Any: ...

    async def read_barrier(self) -> None: ...

    def has_lease(self) -> bool: ...

    def leader_contact_age_ns(self) -> int | None: ...

    async def commit_configuration(self, change: ConfigurationChange) -> None: ...

    def transfer_leadership(self, target: str | None = None) -> None: ...

    async def transfer_ended(self) -> None: ...


class GossipPool(Protocol):
    """A gossip pool, as requests use it. `impl.server.pool` has the details."""

    name: str

    async def ask(self, name: str, payload: bytes, relay_factor: int) -> Answers: ...


class Standing(Protocol):
    """What a server knows of itself."""

    @property
    def core(self) -> Raft: ...

    @property
    def driver(self) -> Replica: ...

    def identity(self) -> Identity: ...

    def names(self) -> Mapping[str, str]:
        """Those of the servers that gossip shows, by their ids."""
        ...

    def now_ns(self) -> int: ...

    def wall_ns(self) -> int:
        """For people, since the Unix epoch."""
        ...

    @property
    def disk(self) -> Disk: ...

    def address_of(self, server: str) -> Address | None: ...

    def fire(self, name: str, payload: bytes) -> None:
        """Send a user event to all members of the gossip pool. Raises TooLarge."""
        ...

    @property
    def pools(self) -> Sequence[GossipPool]:
        """The gossip pools that it is in: of this datacenter, and of all, if it knows others."""
        ...

    @property
    def gossip(self) -> Gossip:
        """The pool in which it knows the servers: of all datacenters, or of this one if it knows no other."""
        ...

    def datacenters(self) -> Sequence[str]:
        """The others, the nearest first."""
        ...

    async def request(self, request: Request[Result], options: Options) -> Reply[Result]:
        """Ask whoever has the answer, in another datacenter too. Raises RequestFailed."""
        ...


class Inquiry(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """Answered by the first server that is asked, whoever leads."""

    @property
    def has_effect(self) -> bool:
        """Whether answering it changes anything. Such an inquiry is never sent twice."""
        return False

    async def answer(self, server: Standing) -> Result_co:
        raise NotImplementedError


class Order(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """Answered by the leader itself: it knows, or does, what no log has. It is never asked again."""

    async def answer(self, server: Standing) -> Result_co:
        """Raises RequestFailed."""
        raise NotImplementedError


Request = Query[Result] | Command[Result] | Inquiry[Result] | Order[Result]

CHANGES = (Command, Order)
"""The requests that only the leader carries out."""


def has_effect(request: Request[Any]) -> bool:
    """Whether the request may have changed something although its response is lost."""
    return request.has_effect if isinstance(request, Inquiry) else isinstance(request, CHANGES)


class Reply(msgspec.Struct, Generic[Result_co], frozen=True):
    """The result of a request; and of a query, how much it is worth."""

    result: Result_co
    index: int = 0
    """Of the result: never 0, if it is a query's."""
    known_leader: bool = True
    last_contact_ms: int = 0
    """How long ago the answering server heard the leader; 0 on the leader."""
    filtered: bool = False
    """Whether there is more that whoever asks may not see."""


class Code(StrEnum):
    """What a failure means to who asked. It decides what is tried again."""

    NO_LEADER = "no leader"
    """Nothing has happened, and may yet."""
    BUSY = "busy"
    """The same."""
    RETRY_ELSEWHERE = "retry elsewhere"
    """A rate limit refused the request. Another agent may take it."""
    RETRY_LATER = "retry later"
    """The leader's rate limit refused a write."""
    REFUSED = "refused"
    """Nothing has happened, nor will it."""
    DENIED = "denied"
    """Likewise, for whoever asks may not."""
    UNKNOWN = "unknown"
    """It may have happened."""


class RequestFailed(Exception):
    """The request was answered with an error: its text, as HTTP's 500 shows it."""

    def __init__(self, text: str, code: Code = Code.REFUSED) -> None:
        super().__init__(text)
        self.code = code

    @property
    def is_rate_limited(self) -> bool:
        return self.code in (Code.RETRY_ELSEWHERE, Code.RETRY_LATER)

    @property
    def may_be_tried_again(self) -> bool:
        """Whatever was asked for."""
        return self.code in (Code.NO_LEADER, Code.BUSY)


@cache
def _result_type(kind: type[Request[Any]]) -> Any:
    """What stands in brackets behind the class that `kind` extends."""
    return get_args(kind.__orig_bases__[0])[0]  # type: ignore[union-attr]


@cache
def _result_decoder(kind: type[Request[Any]]) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(_result_type(kind))


def decode_result(request: Request[Any], data: bytes | memoryview) -> Any:
    """The request's result, as it came over the wire. Raises msgspec.MsgspecError."""
    return _result_decoder(type(request)).decode(data)


@cache
def has_lasting_result(kind: type[Request[Any]]) -> bool:
    """Whether nobody can change its result, so that it may be given to many."""
    return get_origin(_result_type(kind)) is tuple
