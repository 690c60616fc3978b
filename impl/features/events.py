"""/v1/event/: word to all agents that something has happened.

Gossip carries it, so it needs no leader, and nobody knows who has heard it.

Rules (Consul: agent/user_event.go, agent/event_endpoint.go)
------------------------------------------------------------
1. An event reaches every agent that gossip reaches, once, and events in any order.
2. An agent keeps the last of those that are meant for it: by its node's name, and by its services and their
   tags.
3. A list's index is made of the id of its last event. It does not grow: who asks with it waits for any other.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any
from uuid import UUID

import msgspec

from splitbrain.impl import gossip
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.formats.regexp import pattern
from splitbrain.impl.http.backend import LocalState
from splitbrain.impl.http.exchange import Exchange, Route
from splitbrain.impl.http.parameters import parse_key, parse_options
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.records import Event
from splitbrain.impl.requests import Code, Inquiry, RequestFailed, Standing, wait_ns

PREFIX = "consul:event:"
"""Of their names in the gossip pool, where Consul has events of its own."""

KEPT = 256
PAYLOAD_BYTES_MAX = 64 * 1024
"""Gossip takes far less, and says so in its own words."""

log = logging.getLogger("agent.events")


VERSION = 1

_decode = msgspec.msgpack.Decoder(Event).decode


class Heard:
    """The events that an agent has heard, the last one at the end."""

    def __init__(self, node: str, local: LocalState) -> None:
        self._node = node
        self._local = local
        self._events: deque[tuple[int, Event]] = deque(maxlen=KEPT)
        """Each with its time on Lamport's clock."""
        self._changed = asyncio.Event()
        """Set, and replaced, with each."""

    def hear(self, told: gossip.UserEvent) -> None:
        """Of any kind, and from anybody."""
        if not told.name.startswith(PREFIX):
            return
        try:
            event = _decode(told.payload)
            UUID(event.id)  # lists have an index made of it
            if told.name != PREFIX + event.name:  # which is what its sender was allowed to fire
                raise ValueError(f"it calls itself {event.name!r}")
            if not self._is_meant(event):
                return
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            log.warning("ignoring the malformed event %r: %s", told.name, error)
            return
        # A Consul agent fires an event again if the server's response is lost.
        if all(event.id != known.id for _, known in self._events):
            self._events.append((told.lamport_time, event))
            self._changed.set()
            self._changed = asyncio.Event()

    def _is_meant(self, event: Event) -> bool:
        """Raises ValueError if a pattern is none."""
        if event.node and not pattern(event.node)(self._node):
            return False
        if not event.service:
            return True
        named = [one for one in self._local.services.values() if pattern(event.service)(one.name)]
        return bool(named) and (
            not event.tag or any(pattern(event.tag)(tag) for one in named for tag in one.tags)
        )

    def named(self, name: str) -> list[tuple[int, Event]]:
        """Those of that name; of any, if it is empty."""
        return [one for one in self._events if name in ("", one[1].name)]

    async def others(
        self, name: str, index: int, timeout_ns: int, visible: Callable[[str], bool] = lambda name: True
    ) -> None:
        """Return when the list of events with visible names has another index, or after so long."""
        try:
            async with asyncio.timeout(timeout_ns / 1e9):
                while list_index([one for one in self.named(name) if visible(one[1].name)]) == index:
                    await self._changed.wait()
        except TimeoutError:
            pass


def list_index(events: list[tuple[int, Event]]) -> int:
    """Both halves of the last one's id, one on the other."""
    if not events:
        return 1
    id_ = UUID(events[-1][1].id).int
    return (id_ >> 64) ^ (id_ & (2**64 - 1))


class Fire(Inquiry[bool], frozen=True, tag="Internal.EventFire"):
    """Any server does: gossip does the rest. Always true."""

    name: str
    event: bytes

    @property
    def has_effect(self) -> bool:
        return True

    async def answer(self, server: Standing) -> bool:
        try:
            server.fire(PREFIX + self.name, self.event)
        except gossip.TooLarge as error:
            raise RequestFailed(str(error)) from None
        return True


# --- HTTP


async def _fire(exchange: Exchange) -> Response:
    name = parse_key(exchange.path)
    if not name:
        raise HttpError(400, "Missing name")
    parameters = exchange.parameters
    patterns = {of: parameters.get(of, "") for of in ("node", "service", "tag")}
    if patterns["tag"] and not patterns["service"]:
        raise RequestFailed("Cannot provide tag filter without service filter")
    for of, expression in patterns.items():
        try:
            pattern(expression)
        except ValueError as error:
            raise RequestFailed(f"Invalid {of} filter: {error}") from None
    payload = await exchange.body(PAYLOAD_BYTES_MAX)
    event = Event(exchange.agent.new_id(), name, payload, **patterns, version=VERSION)
    try:
        await exchange.ask(Fire(name, msgspec.msgpack.encode(event)), at_once=True)
    except RequestFailed as error:  # Consul says no more of it, and 500 of a token that nobody knows
        if error.code is not Code.DENIED:
            raise
        if "Permission denied" in str(error):
            raise HttpError(403, "Permission denied") from error
        raise RequestFailed(str(error)) from error
    return exchange.json(_json(0, event))


async def _list(exchange: Exchange) -> Response:
    name = exchange.parameters.get("name", "")
    options = parse_options(exchange.query)
    heard = exchange.agent.events
    if options.min_index:
        visible = partial((await exchange.authority()).may, Access.READ, "event")
        await exchange.while_there(heard.others(name, options.min_index, wait_ns(options), visible))
    authority = await exchange.authority()
    named = heard.named(name)
    events = [one for one in named if authority.may(Access.READ, "event", one[1].name)]
    index = (b"x-consul-index", b"%d" % list_index(events))
    return exchange.json([_json(*one) for one in events], index, *exchange.hidden(len(named) - len(events)))


def _json(time: int, event: Event) -> dict[str, Any]:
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
    queries=(Fire,),
    routes={
        "/v1/event/fire/": Route(("PUT",), _fire),
        "/v1/event/list": Route(("GET",), _list),
    },
)
