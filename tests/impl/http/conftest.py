"""An agent that is nothing but a state machine, and a way to ask its API without a socket."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.impl.acl.authority import UNLIMITED, Authorizer
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import ROUTES, TABLES
from splitbrain.impl.features.kv import Get, ListKeys
from splitbrain.impl.gossip import LAN, Coordinate, Gossip, Member
from splitbrain.impl.http.application import Application
from splitbrain.impl.ports import Address
from splitbrain.impl.raft import Configuration, Server
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.requests import (
    DEFAULT,
    FailureCode,
    Options,
    Reply,
    Request,
    RequestFailed,
    ServerIdentity,
)
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.server.driver import DriverCallbacks
from splitbrain.impl.state import Command, Query, encode_command
from splitbrain.impl.telemetry.samples import MetricAggregates
from splitbrain.impl.tls.settings import TlsContexts
from tests.support import states

MEMBER = Member(
    name="n1",
    address=("10.0.0.1", 8301),
    tags={"role": "consul"},
    status="alive",
    suspect=False,
    incarnation=1,
    versions=(1, 5, 2, 2, 5, 4),
    changed_ns=0,
)


class FakeAgent:
    """Answers at once, from one state machine."""

    routes = ROUTES
    tables = TABLES

    def __init__(self) -> None:
        self.config = AgentConfig(
            node_name="n1",
            node_id="6f6c7a3e-0000-4000-8000-000000000001",
            kv_max_value_size=100,
            txn_max_req_len=20_000,
        )
        self.tls = TlsContexts(self.config.tls)
        self.tokens = AgentTokens(self.config.acl, self.disk)
        self.machine = states.empty()
        self.requests: list[Request[Any]] = []
        self.options = DEFAULT
        """Of the last request."""
        self.asked = asyncio.Event()
        self.failure: str | None = None
        self.hangs = False
        self.left = False
        self.ids = 0
        self.joined: list[str] = []
        self.forced: list[tuple[str, bool]] = []
        self._samples = MetricAggregates()
        self.pending_coordinates: dict[str, NodeCoordinate] = {}
        """What nodes have told the leader."""
        tags = {"role": "consul", "dc": "dc1", "id": "s1", "port": "8300"}
        self.gossip = Gossip("n1", ("10.0.0.1", 8301), tags, LAN, random.Random(1), 0)

    async def send_request(self, request: Request[Any], options: Options) -> Reply[Any]:
        self.requests.append(request)
        self.options = options
        self.asked.set()
        if self.failure is not None:
            raise RequestFailed(self.failure, FailureCode.UNKNOWN)
        if self.hangs:
            await asyncio.Event().wait()
        if isinstance(request, Command):
            return Reply(self.machine.apply(self.machine.last_applied + 1, encode_command(request)))
        if isinstance(request, Query):
            index, result = request.execute(self.machine.store)
            # Each kind has other headers, so that all are seen.
            known_leader, fresh = not isinstance(request, ListKeys), isinstance(request, Get | ListKeys)
            return Reply(result, max(1, index), known_leader, last_contact_ms=0 if fresh else 7)
        return Reply(await request.execute(self))

    async def _propose(self, command: bytes) -> Any:
        return self.machine.apply(self.machine.last_applied + 1, command)

    @property
    def core(self) -> Any:
        """Raft's, as far as inquiries look at it."""
        peers = (Server("s1", "10.0.0.1:8300"), Server("s2", "10.0.0.2:8300"))
        return SimpleNamespace(leader="s1", configuration=Configuration(peers), term_at=lambda index: 2)

    def generate_uuid(self) -> str:
        self.ids += 1
        return f"00000000-0000-4000-8000-{self.ids:012}"

    disk: Any = None
    pools: Any = ()
    wan: Any = None
    local: Any = None
    events: Any = None

    @property
    def driver(self) -> Any:

        async def barrier() -> None:
            pass

        return SimpleNamespace(
            machine=self.machine,
            propose=self._propose,
            session_renewals={},
            observers=DriverCallbacks(),
            pending_coordinates=self.pending_coordinates,
            has_lease=lambda: True,
            wait_for_read_barrier=barrier,
            get_time_since_leader_contact_ns=lambda: 0,
        )

    def get_server_names(self) -> dict[str, str]:
        return {"s1": "n1"}

    def now_ns(self) -> int:
        return 0

    def wall_ns(self) -> int:
        return 0

    async def resolve_token(self, token: str) -> Authorizer:
        return UNLIMITED

    def get_identity(self) -> ServerIdentity:
        return ServerIdentity(self.config.node_id, self.config.datacenter, "", (), 0)

    def find_server_address(self, server: str) -> Address | None:
        return ("10.0.0.1", 8300)

    def fire_event(self, name: str, payload: bytes) -> None:
        raise NotImplementedError

    def list_other_datacenters(self) -> list[str]:
        return []

    @property
    def coordinate(self) -> Coordinate:
        return self.gossip.coordinate

    def list_members(self) -> list[Member]:
        return [MEMBER]

    def get_local_member(self) -> Member:
        return MEMBER

    async def join(self, addresses: Sequence[str], *, wan: bool = False) -> int:
        self.joined += addresses
        return len(addresses)

    async def reload_config(self) -> Sequence[str]:
        return ()

    async def begin_leaving(self) -> None:
        self.left = True

    def force_leave(self, name: str, prune: bool, *, wan: bool = False) -> None:
        self.forced.append((name, prune))

    @property
    def timing_samples(self) -> MetricAggregates:
        return self._samples

    def collect_stats(self) -> dict[str, dict[str, str]]:
        return {"raft": {"term": "3"}}

    def collect_gauges(self) -> dict[str, float]:
        return {"consul.raft.term": 3.0}

    def collect_counters(self) -> dict[str, int]:
        return {"consul.rpc.request": 5}

    def format_wall_time(self) -> str:
        return "2026-01-01T00:00:00+00:00"


@dataclass
class Answer:
    """What the API said."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""


@dataclass
class Api:
    """The API of a fake agent: `api("PUT", "/v1/kv/a?flags=3", b"value")`."""

    agent: FakeAgent = field(default_factory=FakeAgent)

    def __call__(self, method: str, target: str, body: bytes = b"", **headers: str) -> Answer:
        return asyncio.run(self.ask(method, target, body, headers))

    async def ask(
        self,
        method: str,
        target: str,
        body: bytes = b"",
        headers: dict[str, str] | None = None,
        gone: asyncio.Event | None = None,
    ) -> Answer:
        """`gone` is set when the client closes the connection."""
        answer = Answer()
        unread = [body]

        async def receive() -> dict[str, Any]:
            if unread:
                return {"type": "http.request", "body": unread.pop(), "more_body": False}
            await (gone or asyncio.Event()).wait()
            return {"type": "http.disconnect"}

        async def send(message: Any) -> None:
            if message["type"] == "http.response.start":
                answer.status = message["status"]
                answer.headers = {name.decode(): value.decode() for name, value in message["headers"]}
            else:
                answer.body += message["body"]

        path, _, query = target.partition("?")
        scope = {
            "method": method,
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(name.encode(), value.encode()) for name, value in (headers or {}).items()],
        }
        await Application(self.agent)(scope, receive, send)
        return answer


@pytest.fixture
def api() -> Api:
    return Api()


@pytest.fixture(scope="session")
def new_api() -> Callable[[], Api]:
    """For properties, which need a new one for each example."""
    return Api
