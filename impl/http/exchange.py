"""One HTTP request and its response, as the handlers see them: common parameters and headers are dealt with
here.

async def get(exchange: Exchange) -> Response:
    reply = await exchange.ask(Get(parse_key(exchange.path)))
    return exchange.json(reply.result, *worth(reply))
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, MutableMapping, Sequence
from typing import Any, NamedTuple, TypeVar
from urllib.parse import parse_qs

import msgspec

from splitbrain.impl.acl.authority import Authority
from splitbrain.impl.http.backend import Agent
from splitbrain.impl.http.filter import wanted
from splitbrain.impl.http.parameters import Parameters, parse_options, parse_parameters
from splitbrain.impl.http.response import JSON, ClientGone, Header, HttpError, Response
from splitbrain.impl.requests import Inquiry, Options, Order, Reply
from splitbrain.impl.state import Command, Query

Result = TypeVar("Result")
Item = TypeVar("Item")
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]

ITEMS_AT_A_TIME = 500
"""Of a list, until others have their turn: about a millisecond."""

FILTERED_AT_A_TIME = 20
"""A filter may be long."""

LEADER_KNOWN: Header = (b"x-consul-knownleader", b"true")
LEADER_UNKNOWN: Header = (b"x-consul-knownleader", b"false")
JUST_HEARD: Header = (b"x-consul-lastcontact", b"0")
TOKEN_HEADERS = frozenset((b"x-consul-token", b"authorization"))
FILTERED: Header = (b"x-consul-results-filtered-by-acls", b"true")


class Exchange(NamedTuple):
    """A request, in the form in which it came."""

    agent: Agent
    method: str
    path: bytes
    """Percent-encoded, and without the prefix that the handler was found by."""
    query: bytes
    """What stands behind the question mark."""
    headers: list[Header]
    """Names in lower case."""
    receive: Receive
    client: str = ""
    """Its address, if it has one."""

    @property
    def parameters(self) -> Parameters:
        """Raises HttpError 400 if they are not UTF-8."""
        return parse_parameters(self.query)

    @property
    def datacenter(self) -> str:
        """Which one is asked. Raises HttpError 400."""
        return self.parameters.get("dc", "") or self.agent.config.datacenter

    @property
    def given_token(self) -> str:
        """Empty if the client has given none."""
        if b"token=" in self.query and (given := self.parameters.get("token")):
            return given
        return _token_in(self.headers)

    @property
    def token(self) -> str:
        """The client's; or the agent's own for those that have none."""
        return self.given_token or self.agent.tokens.default

    @property
    def options(self) -> Options:
        """How it is to be answered, and to whom. Raises HttpError 400."""
        options = parse_options(self.query)
        if not self.agent.tokens.default and b"token=" not in self.query:
            for name, _ in self.headers:
                if name in TOKEN_HEADERS:
                    break
            else:  # as with most requests: they are not to pay for it
                return options
        token = self.token
        return msgspec.structs.replace(options, token=token) if token else options

    async def authority(self) -> Authority:
        """What the client may do. Raises RequestFailed."""
        return await self.agent.authority(self.token)

    def hidden(self, count: int) -> tuple[Header, ...]:
        """Says that there is more than the client may see, if he has shown who he is."""
        return (FILTERED,) if count and self.token else ()

    def values(self, name: str) -> list[str]:
        """All that a parameter is given, if it may be given several times. Raises HttpError 400."""
        if name not in self.parameters:
            return []
        return parse_qs(self.query.decode(), keep_blank_values=True).get(name, [])

    # What the cluster says

    async def ask(
        self, request: Query[Result] | Inquiry[Result] | Order[Result], *, at_once: bool = False
    ) -> Reply[Result]:
        """As the parameters want it answered. Raises RequestFailed, ClientGone or HttpError.

        `at_once`: it is no query that could wait for its answer to change.
        """
        options = self.options
        if not options.min_index:
            return await self.agent.request(request, options)
        if at_once:
            return await self.agent.request(request, msgspec.structs.replace(options, min_index=0))
        limits = self.agent.config.http
        wait_ns = min(options.wait_ns or limits.default_wait_ns, limits.wait_ns_max)
        options = msgspec.structs.replace(options, wait_ns=wait_ns)
        return await self.while_there(self.agent.request(request, options))

    async def while_there(self, work: Awaitable[Result]) -> Result:
        """What may take long is given up when nobody waits for it any more. Raises ClientGone."""
        asking = asyncio.ensure_future(work)
        gone = asyncio.ensure_future(self._client_gone())
        try:
            await asyncio.wait((asking, gone), return_when=asyncio.FIRST_COMPLETED)
            if not asking.done():
                raise ClientGone
            return asking.result()
        finally:
            asking.cancel()
            gone.cancel()

    async def _client_gone(self) -> None:
        while (await self.receive())["type"] != "http.disconnect":
            pass

    async def apply(self, command: Command[Result], datacenter: str = "") -> Result:
        """Change the state, of the datacenter that the body names, if it names one. Raises RequestFailed."""
        options = self.options
        if datacenter:
            options = msgspec.structs.replace(options, datacenter=datacenter)
        return (await self.agent.request(command, options)).result

    # What the client says and is told

    def content_length(self) -> int | None:
        """As announced; None if the body comes in chunks until it ends."""
        for name, value in self.headers:
            if name == b"content-length":
                return int(value)
        return None

    async def body(self, size_max: int) -> bytes:
        """The whole body. Raises HttpError if it is larger, ClientGone if it never comes."""
        announced = self.content_length()
        if announced is not None and announced > size_max:
            raise _too_large(announced, size_max)
        body = bytearray()
        while True:
            message = await self.receive()
            if message["type"] == "http.disconnect":
                raise ClientGone
            body += message["body"]
            if len(body) > size_max:
                raise _too_large(len(body), size_max)
            if not message["more_body"]:
                return bytes(body)

    def json(self, value: object, *headers: Header) -> Response:
        """A response with the value as JSON; with `?pretty`, and always by an agent in -dev, for people to
        read."""
        body = _encode(value)
        if self.agent.config.dev or (b"pretty" in self.query and "pretty" in self.parameters):
            body = msgspec.json.format(body, indent=4) + b"\n"
        return Response(200, (JSON, *headers), body)

    def wants(self) -> Callable[[Mapping[str, Any]], bool]:
        """Whether the client's `?filter=` wants what it would be shown. Both raise HttpError 400."""
        if b"filter" not in self.query or "filter" not in self.parameters:
            return lambda shown: True
        return wanted(self.parameters["filter"])

    async def json_list(
        self, items: Sequence[Item], shown: Callable[[Item], object], *headers: Header
    ) -> Response:
        """`json` of them all, as they are shown; of a long list, others have their turn in between."""
        if len(items) <= ITEMS_AT_A_TIME or self.agent.config.dev or b"pretty" in self.query:
            return self.json([shown(item) for item in items], *headers)
        pieces = []
        for start in range(0, len(items), ITEMS_AT_A_TIME):
            encoded = _encode([shown(item) for item in items[start : start + ITEMS_AT_A_TIME]])
            pieces.append((b"," if start else b"[") + encoded[1:-1])
            await asyncio.sleep(0)
        return Response(200, (JSON, *headers), pieces=(*pieces, b"]"))

    async def json_chosen(
        self, items: Sequence[Item], shown: Callable[[Item], object], *headers: Header
    ) -> Response:
        """`json_list` of those that the client's filter wants; others have their turn in between."""
        if "filter" not in self.parameters:
            return await self.json_list(items, shown, *headers)
        wants, chosen = self.wants(), []
        for number, one in enumerate(map(shown, items), 1):
            if wants(msgspec.json.decode(_encode(one))):  # some of it may be JSON already
                chosen.append(one)
            if number % FILTERED_AT_A_TIME == 0:
                await asyncio.sleep(0)
        return await self.json_list(chosen, lambda one: one, *headers)


def _token_in(headers: Sequence[Header]) -> str:
    bearer = ""
    for name, value in headers:
        if name == b"x-consul-token" and value:
            return value.decode("latin-1")
        if name == b"authorization":
            scheme, _, credentials = value.decode("latin-1").partition(" ")
            bearer = (credentials.split() or [""])[0] if scheme.lower() == "bearer" else ""
    return bearer


def worth(reply: Reply[Any]) -> tuple[Header, ...]:
    """The headers that say what a query's result is worth."""
    index = (b"x-consul-index", b"%d" % reply.index)
    return (index, *freshness(reply), FILTERED) if reply.filtered else (index, *freshness(reply))


def freshness(reply: Reply[Any]) -> tuple[Header, Header]:
    """Those of `worth` that have to do with the server and not with the result."""
    contact_ms = reply.last_contact_ms
    return (
        LEADER_KNOWN if reply.known_leader else LEADER_UNKNOWN,
        (b"x-consul-lastcontact", b"%d" % contact_ms) if contact_ms > 0 else JUST_HEARD,
    )


class Route(NamedTuple):
    """Where requests go."""

    methods: tuple[str, ...]
    handler: Callable[[Exchange], Awaitable[Response]]


_encode = msgspec.json.Encoder().encode


def _too_large(size: int, size_max: int) -> HttpError:
    return HttpError(
        413,
        f"Request body({size} bytes) too large, max size: {size_max} bytes. "
        "See https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size.",
    )
