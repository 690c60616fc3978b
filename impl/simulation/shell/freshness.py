"""Invariants of what responses say about their own freshness, and of the HTTP handlers that send them.

Verifies
--------
- Freshness Is Truthful: a query's reply has the time since the server last heard a leader, says whether it
  knows the leader of its term, and has no index that it has yet to apply. A server that has never heard a
  leader answers no query. A non-voter, which cannot campaign, still forgets a silent leader.
- Headers Are Truthful: an HTTP request's query has the consistency and datacenter that the client asked for,
  and the response's headers have the index and freshness of its reply.
- Handlers Write Once: an HTTP request's handler does not repeat a write whose outcome it does not know.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

from splitbrain.impl.http.exchange import HttpExchange
from splitbrain.impl.raft import AppendEntries, InstallSnapshot, Message, Role
from splitbrain.impl.requests import DEFAULT, FailureCode, Options, Reply, RequestFailed
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async, wrap_async
from splitbrain.impl.simulation.shell.subject import Obligation, Subject
from splitbrain.impl.state import Command, Query

_REPLIES: ContextVar[list[tuple[Options, Reply[Any]]]] = ContextVar("replies")
"""The queries of the current HTTP request. A blocking one runs in another task, which inherits the list."""
_UNDECIDED: ContextVar[list[object]] = ContextVar("undecided")
"""The writes of the current HTTP request that have failed, but may have taken effect."""


class FreshnessObserver:
    """A record of one server's contact with leaders, and the checks of its replies against it."""

    def __init__(self, subject: Subject, driver: Driver) -> None:
        self._contact_ns: int | None = None
        """When the server last heard a leader, or gained or lost its own leadership."""
        self._subject = subject
        self._driver = driver
        self._followed_term = 0
        self._was_leader = False
        observe(driver.core, "receive", self._observe_message)
        driver.observers.leadership.append(self._record_role)
        observe_async(subject.agent._router._queries, "execute", self._observe_query)
        subject.obligations.append(self._list_obligations)

    def _observe_message(self, message: Message, now_ns: int) -> Observation:
        yield  # raises for a message that is not meant for this server
        if isinstance(message, AppendEntries | InstallSnapshot) and message.term == self._driver.core.term:
            self._contact_ns, self._followed_term = now_ns, message.term

    def _record_role(self) -> None:
        if self._was_leader != (self._driver.core.role is Role.LEADER):
            self._was_leader, self._contact_ns = not self._was_leader, self._subject.now_ns()

    def _list_obligations(self) -> Iterator[Obligation]:
        core = self._driver.core
        is_following = core.role is Role.FOLLOWER and core.leader is not None
        if is_following and not core._is_voter and not self._subject.disk_calls:
            seconds = 2 * self._subject.agent.config.raft_multiplier + 1.5
            text = "still names a leader that it does not hear"
            yield Obligation("Freshness Is Truthful", text, seconds, self._contact_ns)

    def _observe_query(self, query: object, options: Options) -> Observation:
        reply = yield
        core, applied, name = self._driver.core, self._driver.machine.last_applied, "Freshness Is Truthful"
        if core.role is Role.LEADER:
            truth = True, 0
        elif self._was_leader:
            return  # the driver has yet to see the step down, and overstates the age
        elif self._contact_ns is None:
            self._subject.report(name, "answers a query, but has never heard a leader")
            return
        else:
            is_following = core.role is Role.FOLLOWER and core.term == self._followed_term
            silent_ns = self._subject.now_ns() - self._contact_ns
            if not core._is_voter and silent_ns >= core._config.heartbeat_timeout_ns:
                is_following &= reply.known_leader  # it forgets a silent leader without changing its role
            truth = is_following, silent_ns // 1_000_000
        if (claim := (reply.known_leader, reply.last_contact_ms)) != truth:
            self._subject.report(name, f"reports (known leader, last contact in ms) {claim}, not {truth}")
        if not 1 <= reply.index <= max(1, applied):
            self._subject.report(name, f"reports the index {reply.index}, but is at entry {applied}")


def observe_http(subject: Subject) -> None:
    """Check the writes of each HTTP request, and its query if it makes one.

    Call this before the API starts.
    """

    def observe_request(request: object, options: Options = DEFAULT) -> Observation:
        undecided = _UNDECIDED.get([])
        if request in undecided:
            subject.report(
                "Handlers Write Once", f"repeats a {type(request).__name__} that may have taken effect"
            )
        try:
            reply = yield
        except RequestFailed as error:
            if isinstance(request, Command) and error.code is FailureCode.UNKNOWN:
                undecided.append(request)
            return
        if isinstance(request, Query):
            _REPLIES.get([]).append((options, reply))

    def observe_handler(exchange: HttpExchange) -> Observation:
        replies: list[tuple[Options, Reply[Any]]] = []
        _REPLIES.set(replies)
        _UNDECIDED.set([])
        response = yield
        if len(replies) == 1 and (flaw := _find_flaw(exchange.query, dict(response.headers), *replies[0])):
            subject.report("Headers Are Truthful", flaw)

    agent: Any = subject.agent
    observe_async(agent, "send_request", observe_request)
    agent.routes = {
        path: route._replace(handler=wrap_async(route.handler, observe_handler))
        for path, route in agent.routes.items()
    }


def _find_flaw(query: bytes, headers: dict[bytes, bytes], options: Options, reply: Reply[Any]) -> str:
    if b"x-consul-lastcontact" not in headers:
        return ""
    asked = dict(part.partition("=")[::2] for part in query.decode("latin-1").split("&"))
    mode = next((one for one in ("consistent", "stale") if one in asked), "default")
    if (options.consistency != mode and "max_stale" not in asked) or options.datacenter != asked.get(
        "dc", ""
    ):
        return f"makes a {options.consistency} query in {options.datacenter or 'its datacenter'} for {asked}"
    truth = {
        b"x-consul-index": b"%d" % reply.index,
        b"x-consul-knownleader": b"true" if reply.known_leader else b"false",
        b"x-consul-lastcontact": b"%d" % reply.last_contact_ms,
    }
    wrong = [name for name, value in truth.items() if headers.get(name, value) != value]
    return f"sends {wrong[0].decode()}: {headers[wrong[0]].decode()}, unlike its reply" if wrong else ""
