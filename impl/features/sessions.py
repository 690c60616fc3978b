"""/v1/session/: sessions, which hold locks on keys.

A session belongs to a node. It is invalidated when it is destroyed, when its node is removed, when one of its
checks becomes critical or is removed, or when its TTL expires. Its keys (`kv`) are then released or deleted.
They cannot be locked during the lock delay, because the old holder may not have noticed yet.

Rules (Consul: agent/consul/state/session.go, agent/consul/session_ttl.go)
--------------------------------------------------------------------------
1. A session lives for at least its TTL after the last renewal, and for about twice as long at most. Only the
   leader tracks renewals; a new leader restarts the TTL of every session.
2. A lock delay starts when the session ends, and restarts with a new leader. So it may be longer than
   configured, but never shorter. (Consul forgets it when the leader changes.)
3. A node that gossip does not know stays in the catalog while it has sessions. (Consul removes it.)

Source: also agent/session_endpoint.go.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any, Literal

import msgspec

from splitbrain.impl.features import catalog
from splitbrain.impl.features.feature import Feature, LeaderContext, apply_commands_in_batches
from splitbrain.impl.formats.durations import DURATION_NS_MAX, format_duration, parse_duration
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.requests import LeaderRequest, RequestFailed, ServerContext
from splitbrain.impl.state import Command, Query, Store, TableSchema, Unsigned

SECOND_NS = 1_000_000_000

TTL_FACTOR = 2
"""A session expires after this multiple of its TTL without a renewal."""
TTL_NS_MAX = 86400 * SECOND_NS
LOCK_DELAY_NS = 15 * SECOND_NS
"""The default lock delay."""
LOCK_DELAY_NS_MAX = 60 * SECOND_NS
ENDING = -1
"""A marker in place of a session's renewal time: the session is being destroyed and cannot be renewed."""
POLL_NS = SECOND_NS // 4
"""How often the leader looks for expired sessions and lock delays."""

Behavior = Literal["release", "delete"]


class Session(msgspec.Struct, frozen=True, array_like=True):
    id: str
    node: str
    name: str = ""
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()
    """The ids of the service checks that the session depends on."""
    lock_delay_ns: Unsigned = LOCK_DELAY_NS
    behavior: Behavior = "release"
    """What happens to the session's locked keys when it is invalidated."""
    ttl: str = ""
    """The TTL as the client wrote it; empty if the session needs no renewal."""
    ttl_ns: Unsigned = 0
    create_index: int = 0
    modify_index: int = 0


class LockDelay(msgspec.Struct, frozen=True, array_like=True):
    """A row that keeps a key from being locked for a while.

    It is created when the session that holds the key's lock is invalidated.
    """

    key: str
    delay_ns: Unsigned
    index: int
    """The index of the log entry that started the delay."""


SESSIONS = TableSchema("sessions", Session, attrgetter("id"))
OF_NODES = TableSchema("sessions-of-nodes", catalog.SecondaryIndexRow, attrgetter("key"), watched=False)
"""The index of session ids by node."""
DELAYED = TableSchema("lock-delays", LockDelay, attrgetter("key"), watched=False)

INVALIDATED_HOOKS: list[Callable[[Store, int, Session], list[str]]] = []
"""Hooks that get each invalidated session, within the same log entry. They return the keys that it held."""


def list_node_sessions(store: Store, node: str) -> list[Session]:
    ids = (row.name for row in store[OF_NODES].list_rows_with_prefix(f"{node.lower()}\0"))
    return [one for id_ in ids if (one := store[SESSIONS].get(id_)) is not None]


def invalidate_session(store: Store, index: int, session: Session) -> None:
    store[SESSIONS].remove(index, session.id)
    store[OF_NODES].remove(index, f"{session.node.lower()}\0{session.id}")
    for follow in INVALIDATED_HOOKS:
        for key in follow(store, index, session):
            if session.lock_delay_ns:
                delay_ns = min(session.lock_delay_ns, LOCK_DELAY_NS_MAX)
                store[DELAYED].put(index, LockDelay(key, delay_ns, index))


def _invalidate_sessions_of_check(store: Store, index: int, node: str, check: str) -> None:
    for session in list_node_sessions(store, node):
        if check in (*session.node_checks, *session.service_checks):
            invalidate_session(store, index, session)


def _invalidate_sessions_of_node(store: Store, index: int, node: str) -> None:
    for session in list_node_sessions(store, node):
        invalidate_session(store, index, session)


catalog.CHECK_FAILED_HOOKS.append(_invalidate_sessions_of_check)
catalog.NODE_REMOVED_HOOKS.append(_invalidate_sessions_of_node)
catalog.NODE_IN_USE_HOOKS.append(lambda store, node: bool(list_node_sessions(store, node)))


class Create(Command[str], frozen=True, tag="create-session"):
    """A command that creates a session. Returns an error message, or ""."""

    session: Session

    def apply(self, store: Store, index: int) -> str:
        session = self.session
        if store[catalog.NODES].get(session.node.lower()) is None:
            # The `model` workload matches Consul's "Missing node".
            return "Missing node registration"
        for id_ in (*session.node_checks, *session.service_checks):
            check = catalog.get_check(store, session.node, id_)
            if check is None:
                # The `model` workload matches Consul's "Missing check".
                return f"Missing check '{id_}' registration"
            if check.status == catalog.CRITICAL:
                # The `model` workload matches Consul's "is in ... state".
                return f"Check '{id_}' is in {check.status} state"
        store[SESSIONS].put(index, msgspec.structs.replace(session, create_index=index, modify_index=index))
        store[OF_NODES].put(
            index, catalog.SecondaryIndexRow(f"{session.node.lower()}\0{session.id}", session.id)
        )
        return ""


class Destroy(Command[bool], frozen=True, tag="destroy-session"):
    """A command that invalidates a session, if it exists. Always returns True."""

    id: str

    def apply(self, store: Store, index: int) -> bool:
        session = store[SESSIONS].get(self.id)
        if session is not None:
            invalidate_session(store, index, session)
        return True


class EndLockDelays(Command[bool], frozen=True, tag="allow-locks"):
    """A command that ends the given lock delays. Always returns True."""

    delays: tuple[LockDelay, ...]

    def apply(self, store: Store, index: int) -> bool:
        for delay in self.delays:
            if store[DELAYED].get(delay.key) == delay:  # otherwise a later delay has replaced it
                store[DELAYED].remove(index, delay.key)
        return True


class Renew(LeaderRequest[Session | None], frozen=True, tag="Session.Renew"):
    """A request to restart a session's TTL. Returns the session, or None if it has ended."""

    id: str

    async def execute(self, server: ServerContext) -> Session | None:
        driver = server.driver
        if not driver.has_lease():  # this leader may be deposed, or may not have caught up yet
            await driver.wait_for_read_barrier()
        session = driver.machine.store[SESSIONS].get(self.id)
        if session is None or driver.session_renewals.get(self.id) == ENDING:
            return None
        driver.session_renewals[self.id] = server.now_ns()
        for callback in driver.observers.renewal:
            callback(self.id)
        return session


class Get(Query[Session | None], frozen=True, tag="Session.Get"):
    id: str

    def execute(self, store: Store) -> tuple[int, Session | None]:
        return store[SESSIONS].index, store[SESSIONS].get(self.id)


class List(Query[list[Session]], frozen=True, tag="Session.List"):
    """A query for all sessions, or for those of one node."""

    node: str = ""

    def execute(self, store: Store) -> tuple[int, list[Session]]:
        wanted = self.node.lower()
        found = [one for one in store[SESSIONS].list_rows_with_prefix("") if wanted in ("", one.node.lower())]
        return store[SESSIONS].index, found


# --- Leader duties


async def expire_sessions(leader: LeaderContext) -> None:
    """Keep destroying the sessions whose TTL has expired."""
    signs = leader.session_renewals
    signs.clear()
    try:
        while True:
            now_ns = leader.clock.monotonic_ns()
            sessions = [one for one in leader.store[SESSIONS] if one.ttl_ns]
            if len(signs) > len(sessions):
                for gone in sorted(signs.keys() - {one.id for one in sessions}):
                    del signs[gone]
            over = [
                one for one in sessions if now_ns - signs.setdefault(one.id, now_ns) > TTL_FACTOR * one.ttl_ns
            ]
            signs |= dict.fromkeys((one.id for one in over), ENDING)
            await apply_commands_in_batches(leader, [Destroy(one.id) for one in over])
            await leader.clock.sleep(POLL_NS)
    finally:
        signs.clear()


async def expire_lock_delays(leader: LeaderContext) -> None:
    """Keep removing the lock delays that have elapsed."""
    began_ns: dict[LockDelay, int] = {}
    while True:
        now_ns = leader.clock.monotonic_ns()
        began_ns = {delay: began_ns.get(delay, now_ns) for delay in leader.store[DELAYED]}
        over = tuple(delay for delay, at_ns in began_ns.items() if now_ns - at_ns >= delay.delay_ns)
        if over:
            await leader.apply(EndLockDelays(over))
        await leader.clock.sleep(POLL_NS)


# --- HTTP


class ServiceCheckBody(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = ""
    namespace: str = ""


class SessionBody(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = ""
    name: str = ""
    node: str = ""
    lock_delay: str | int | float = "15s"
    behavior: str = "release"
    ttl: str = ""
    node_checks: tuple[str, ...] | None = None
    service_checks: tuple[ServiceCheckBody, ...] = ()
    checks: tuple[str, ...] | None = None
    namespace: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_session(self, id_: str, node: str, ttl_ns_min: int) -> Session:
        """Convert the body to a `Session`, with `node` as the default node. Raises HttpError or
        RequestFailed."""
        if self.behavior not in ("", "release", "delete"):
            # The `model` workload matches Consul's "Invalid Behavior".
            raise RequestFailed(f"Invalid Behavior setting '{self.behavior}'")
        behavior: Behavior = "delete" if self.behavior == "delete" else "release"
        ttl_ns = self._parse_ttl_ns(ttl_ns_min)
        of_the_node = (catalog.MEMBER_CHECK,) if self.node_checks is None else self.node_checks
        if self.checks is not None:  # the legacy name of NodeChecks
            of_the_node = tuple(dict.fromkeys((*of_the_node, *self.checks))) if self.checks else ()
        return Session(
            id_,
            self.node or node,
            self.name,
            of_the_node,
            tuple(check.id for check in self.service_checks),
            self._parse_lock_delay_ns(),
            behavior,
            self.ttl if ttl_ns else "",
            ttl_ns,
        )

    def _parse_ttl_ns(self, ttl_ns_min: int) -> int:
        try:
            ttl_ns = parse_duration(self.ttl) if self.ttl else 0
        except ValueError as error:
            raise RequestFailed(f"Session TTL '{self.ttl}' invalid: {error}") from None
        if ttl_ns and not ttl_ns_min <= ttl_ns <= TTL_NS_MAX:
            between = f"{format_duration(ttl_ns_min)}={format_duration(TTL_NS_MAX)}"
            # Patroni matches Consul's "Invalid Session TTL".
            raise RequestFailed(f"Invalid Session TTL '{ttl_ns}': the allowed range is [{between}]")
        return ttl_ns

    def _parse_lock_delay_ns(self) -> int:
        """Parse `LockDelay`. As in Consul, a number below 1000 means seconds instead of nanoseconds."""
        given = self.lock_delay
        try:
            delay_ns = parse_duration(given) if isinstance(given, str) else int(given)
        except (ValueError, OverflowError) as error:
            raise HttpError(400, f"Request decode failed: {error}") from None
        if not 0 <= delay_ns <= DURATION_NS_MAX:
            raise HttpError(400, "Request decode failed: LockDelay is out of range")
        return delay_ns * SECOND_NS if delay_ns < 1000 else delay_ns


def session_to_json(one: Session) -> dict[str, Any]:
    return {
        "ID": one.id,
        "Name": one.name,
        "Node": one.node,
        "LockDelay": one.lock_delay_ns,
        "Behavior": one.behavior,
        "TTL": one.ttl,
        "NodeChecks": one.node_checks,
        "ServiceChecks": [{"ID": id_, "Namespace": ""} for id_ in one.service_checks] or None,
        "CreateIndex": one.create_index,
        "ModifyIndex": one.modify_index,
    }


async def _create_session(exchange: HttpExchange) -> Response:
    config = exchange.agent.config
    given = await body.read_json_body(exchange, SessionBody, optional=True)
    session = given.to_session(exchange.agent.generate_uuid(), config.node_name, config.session_ttl_ns_min)
    failure = await exchange.apply_command(Create(session))
    if failure:
        raise RequestFailed(f"apply failed: {failure}")
    return exchange.respond_with_json({"ID": session.id})


async def _destroy_session(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json(await exchange.apply_command(Destroy(_parse_session_id(exchange))))


async def _renew_session(exchange: HttpExchange) -> Response:
    id_ = _parse_session_id(exchange)
    session = (await exchange.send_request(Renew(id_), non_blocking=True)).result
    if session is None:
        raise HttpError(404, f"there is no session '{id_}'")
    return exchange.respond_with_json([session_to_json(session)])


async def _get_session(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(Get(_parse_session_id(exchange)))
    return exchange.respond_with_json(
        [] if reply.result is None else [session_to_json(reply.result)], *make_query_headers(reply)
    )


async def _list_sessions(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(List())
    return await exchange.respond_with_list(reply.result, session_to_json, *make_query_headers(reply))


async def _list_sessions_for_node(exchange: HttpExchange) -> Response:
    reply = await exchange.send_request(List(catalog.parse_name_from_path(exchange, "node")))
    return await exchange.respond_with_list(reply.result, session_to_json, *make_query_headers(reply))


def _parse_session_id(exchange: HttpExchange) -> str:
    """Return the session id in the request's path. Raises HttpError 400 if it is missing."""
    id_ = decode_url_path(exchange.path)
    if not id_:
        raise HttpError(400, "Missing session")
    return id_


FEATURE = Feature(
    tables=(SESSIONS, OF_NODES, DELAYED),
    queries=(Get, List, Renew),
    commands=(Create, Destroy, EndLockDelays),
    routes={
        "/v1/session/create": Route(("PUT",), _create_session),
        "/v1/session/destroy/": Route(("PUT",), _destroy_session),
        "/v1/session/renew/": Route(("PUT",), _renew_session),
        "/v1/session/info/": Route(("GET",), _get_session),
        "/v1/session/list": Route(("GET",), _list_sessions),
        "/v1/session/node/": Route(("GET",), _list_sessions_for_node),
    },
    duties=(expire_sessions, expire_lock_delays),
)
