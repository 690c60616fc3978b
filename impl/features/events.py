"""/v1/event/: user events, which are broadcast to all agents.

Gossip carries them, so they need no leader, and their delivery is not acknowledged.

Rules (Consul: agent/user_event.go, agent/event_endpoint.go)
------------------------------------------------------------
1. An event reaches every agent that gossip reaches, once. Events arrive in any order.
2. An agent keeps the most recent events whose filters match its node name, services and tags.
3. A list's index is derived from the id of its last event. It is not monotonic: a blocking query waits for
   any different index.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from typing import Any
from uuid import UUID

import msgspec

from splitbrain.impl import gossip
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.formats.regexp import make_matcher
from splitbrain.impl.http.backend import LocalState
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.parameters import decode_url_path, parse_options
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.records import Event
from splitbrain.impl.requests import (
    FailureCode,
    RequestFailed,
    ServerContext,
    ServerRequest,
    get_blocking_wait_ns,
)

PREFIX = "consul:event:"
"""The prefix of user events' names in the gossip pool, which Consul also uses for internal events."""

EVENTS_MAX = 256
PAYLOAD_BYTES_MAX = 64 * 1024
"""The limit for the HTTP body. Gossip's own limit is much lower, and has its own error message."""

log = logging.getLogger("agent.events")


VERSION = 1

_decode = msgspec.msgpack.Decoder(Event).decode


class EventBuffer:
    """The ring buffer of the user events that an agent has received, oldest first."""

    def __init__(self, node: str, local: LocalState) -> None:
        self._node = node
        self._local = local
        self._events: deque[tuple[int, Event]] = deque(maxlen=EVENTS_MAX)
        """The events, each with its Lamport time."""
        self._changed = asyncio.Event()
        """An asyncio event that is set and replaced whenever a user event is stored."""

    def add_gossip_event(self, received: gossip.UserEvent) -> None:
        """Store a gossip event if it is a valid, new user event whose filters match this agent."""
        if not received.name.startswith(PREFIX):
            return
        try:
            event = _decode(received.payload)
            UUID(event.id)  # `compute_event_list_index` needs a UUID
            if received.name != PREFIX + event.name:  # ACLs authorized only the outer name
                raise ValueError(f"its payload has the name {event.name!r}")
            if not self._matches_filters(event):
                return
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            log.warning("ignoring the malformed event %r: %s", received.name, error)
            return
        # A Consul agent fires an event again if the server's response is lost.
        if all(event.id != known.id for _, known in self._events):
            self._events.append((received.lamport_time, event))
            self._changed.set()
            self._changed = asyncio.Event()

    def _matches_filters(self, event: Event) -> bool:
        """Return whether an event's filters match this agent. Raises ValueError for an invalid pattern."""
        if event.node and not make_matcher(event.node)(self._node):
            return False
        if not event.service:
            return True
        named = [one for one in self._local.services.values() if make_matcher(event.service)(one.name)]
        return bool(named) and (
            not event.tag or any(make_matcher(event.tag)(tag) for one in named for tag in one.tags)
        )

    def list_by_name(self, name: str) -> list[tuple[int, Event]]:
        """Return (Lamport time, event) for each event with this name, or for all events if `name` is
        empty."""
        return [one for one in self._events if name in ("", one[1].name)]

    async def wait_for_change(self, name: str, index: int, timeout_ns: int) -> None:
        """Wait until the list of events with this name changes, for at most `timeout_ns`.

        `index` identifies the list that the caller last saw; see `compute_event_list_index`. An empty `name`
        stands for any name.
        """
        try:
            async with asyncio.timeout(timeout_ns / 1e9):
                while compute_event_list_index(self.list_by_name(name)) == index:
                    await self._changed.wait()
        except TimeoutError:
            pass


def compute_event_list_index(events: list[tuple[int, Event]]) -> int:
    """Return the index that a blocking query reports for a list of events.

    It is a hash, not a counter: the XOR of the two halves of the last event's id, or 1 for an empty list.
    """
    if not events:
        return 1
    id_ = UUID(events[-1][1].id).int
    return (id_ >> 64) ^ (id_ & (2**64 - 1))


class FireEvent(ServerRequest[bool], frozen=True, tag="Internal.EventFire"):
    """A request to broadcast a user event, which any server can handle. Always returns True."""

    name: str
    event: bytes

    @property
    def has_side_effects(self) -> bool:
        return True

    async def execute(self, server: ServerContext) -> bool:
        try:
            server.fire_event(PREFIX + self.name, self.event)
        except gossip.PayloadTooLarge as error:
            raise RequestFailed(str(error)) from None
        return True


# --- HTTP


async def _fire_event(exchange: HttpExchange) -> Response:
    name = decode_url_path(exchange.path)
    if not name:
        raise HttpError(400, "Missing name")
    parameters = exchange.parameters
    patterns = {of: parameters.get(of, "") for of in ("node", "service", "tag")}
    if patterns["tag"] and not patterns["service"]:
        raise RequestFailed("?tag needs ?service")
    for of, expression in patterns.items():
        try:
            make_matcher(expression)
        except ValueError as error:
            raise RequestFailed(f"Invalid {of} filter: {error}") from None
    payload = await exchange.read_body(PAYLOAD_BYTES_MAX)
    event = Event(exchange.agent.generate_uuid(), name, payload, **patterns, version=VERSION)
    try:
        await exchange.send_request(FireEvent(name, msgspec.msgpack.encode(event)), non_blocking=True)
    # Like Consul, omit the details of a denial, and return 500 for an unknown token.
    except RequestFailed as error:
        if error.code is not FailureCode.DENIED:
            raise
        if "Permission denied" in str(error):
            # Clients match this text of Consul's.
            raise HttpError(403, "Permission denied") from error
        raise RequestFailed(str(error)) from error
    return exchange.respond_with_json(_event_to_json(0, event))


async def _list_events(exchange: HttpExchange) -> Response:
    name = exchange.parameters.get("name", "")
    options = parse_options(exchange.query)
    buffer = exchange.agent.events
    deadline_ns = exchange.agent.now_ns() + get_blocking_wait_ns(options)
    while True:
        # The token is resolved at each event. Its rights may change, or be unknown while no server responds.
        authority = await exchange.resolve_token()
        named = buffer.list_by_name(name)
        events = [one for one in named if authority.is_allowed(Access.READ, "event", one[1].name)]
        left_ns = deadline_ns - exchange.agent.now_ns()
        if compute_event_list_index(events) != options.min_index or left_ns <= 0:
            break
        await exchange.await_while_connected(
            buffer.wait_for_change(name, compute_event_list_index(named), left_ns)
        )
    index = (b"x-consul-index", b"%d" % compute_event_list_index(events))
    return exchange.respond_with_json(
        [_event_to_json(*one) for one in events],
        index,
        *exchange.make_acl_filtered_header(len(named) - len(events)),
    )


def _event_to_json(time: int, event: Event) -> dict[str, Any]:
    return {
        "ID": event.id,
        "Name": event.name,
        "Payload": event.payload or None,
        "NodeFilter": event.node,
        "ServiceFilter": event.service,
        "TagFilter": event.tag,
        "Version": event.version,
        "LTime": time,
    }


FEATURE = Feature(
    queries=(FireEvent,),
    routes={
        "/v1/event/fire/": Route(("PUT",), _fire_event),
        "/v1/event/list": Route(("GET",), _list_events),
    },
)
