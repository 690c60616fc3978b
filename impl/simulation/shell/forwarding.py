"""Invariants of how an agent forwards and retries requests.

Verifies
--------
- Writes Are Sent Once: a write that was sent or proposed, and was not refused, is never sent or proposed
  again. If it fails, its error says that the outcome is unknown.
- Unreachable Means Unsent: a call that ends with `ServerUnreachable` has sent nothing.
- Hop Limit: a server marks what it forwards to the leader or to another datacenter, and a marked request
  does not take such a hop again.
- Faithful Forwarding: a request keeps its token, index, consistency and datacenter. Its reply comes back
  unchanged and within `max_stale`, and the error of a refusal with one more prefix.
- Requests Find Their Server: only its own datacenter executes a request. A server answers a stale query
  itself, once it has heard a leader. An agent prefers another server after one has failed to respond.
- Requests Are Held: a request does not fail for lack of a leader or a response long before the hold timeout.
- Requests Proceed: a request does not wait while its server is known. One for another datacenter needs no
  local leader. No request is held past its deadline, and a retry blocks only for the rest of its wait.
- Every Server Is Tried: a request gives up on another datacenter only after a call to each server there that
  has been alive since the request began.
- Calls Are Cancelled: a caller that gives up a call without a response sends a cancellation.
- Calls Are Abandoned: no call keeps waiting for the leader of a past term, or for a failed server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from msgspec.msgpack import encode

from splitbrain.impl.features.events import FireEvent
from splitbrain.impl.features.keyring import KeyringOperation
from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.gossip import keys
from splitbrain.impl.ports import Address
from splitbrain.impl.requests import (
    DEFAULT,
    FailureCode,
    LeaderRequest,
    Options,
    Reply,
    Request,
    RequestFailed,
)
from splitbrain.impl.server.driver import Driver, LeadershipLost
from splitbrain.impl.server.queries import compute_max_blocking_ns
from splitbrain.impl.server.rpc import ConnectionLost, ServerUnreachable
from splitbrain.impl.server.servers import ServerList
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import SECOND_NS, Obligation, Subject, get_rpc_address
from splitbrain.impl.state import Command, Query

PROOFS_OF_NO_EFFECT = (
    "No cluster leader",
    "No known Consul servers",
    "No path to datacenter",
    "Remote DC has no server currently reachable",
)


def _is_write(request: Request[Any]) -> bool:
    if isinstance(request, KeyringOperation):
        return request.question != keys.LIST
    return isinstance(request, Command | LeaderRequest | FireEvent)


@dataclass(slots=True)
class _Handling:
    """One request that the agent is handling."""

    request: Request[Any]
    options: Options
    was_forwarded: bool
    began_ns: int
    routes: list[ServerInfo]
    """The live servers of the other datacenter when the request began."""
    datacenter: str
    """The datacenter that must execute it. ACL requests may belong to another one than `options` names."""
    may_have_effect: bool = False
    frames: int = 0
    """How many frames the current call has sent."""
    silent: set[Address] = field(default_factory=set)
    """The servers that have not responded. A response empties it."""
    awaited: tuple[Address, int] | None = None
    """The server of the current call, and the term in which it was taken for the leader, or 0."""
    refusal: str = ""
    calls: int = 0
    late_calls: int = 0
    """How many calls began after the deadline."""
    reply: Reply[Any] | None = None
    """The reply to the last call, unless the agent has since executed the request itself."""

    def __str__(self) -> str:
        return type(self.request).__name__


class ForwardingObserver:
    """The checks of the calls that one agent makes for each request."""

    def __init__(self, subject: Subject, replies: set[int]) -> None:
        """`replies` has a hash of each request, with its options and reply, that any server has answered."""
        self._subject = subject
        self._replies = replies
        self._handlings: dict[object, _Handling] = {}
        """The innermost request of each task."""
        router = subject.agent._router
        observe_async(router, "_call_server_and_record_failure", self._observe_choice)
        observe_async(router, "send_request", self._observe_request)
        observe_async(router, "handle_rpc", self._observe_request)
        observe_async(router, "handle_rpc", self._observe_reply)
        observe_async(router._clients, "call", self._observe_call)
        observe_before(router._ports.network, "connect", self._observe_connection)
        subject.obligations.append(self._list_obligations)

    def attach(self, driver: Driver) -> None:
        observe_async(driver, "propose", self._observe_proposal)
        observe_before(self._subject.agent._router._queries, "execute", self._check_execution)

    def _is_remote(self, handling: _Handling) -> bool:
        return handling.datacenter != self._subject.agent.config.datacenter

    def _is_overdue(self, handling: _Handling) -> bool:
        held_ns = self._subject.agent.config.rpc_hold_timeout_ns
        held_ns += compute_max_blocking_ns(handling.request, handling.options)
        return self._subject.now_ns() - handling.began_ns > held_ns

    def _must_be_answered_here(self, handling: _Handling) -> bool:
        options, driver = handling.options, self._subject.agent._driver
        if driver is None or options.max_stale_ns or self._is_remote(handling):
            return False
        is_stale = isinstance(handling.request, Query) and options.consistency == "stale"
        return is_stale and driver.counts.leader_changes > 0

    def _check_execution(self, *arguments: object) -> None:
        if (handling := self._handlings.get(asyncio.current_task())) is not None:
            handling.reply = None
            if self._is_remote(handling):
                text = f"executes a {handling} for {handling.datacenter}"
                self._subject.report("Requests Find Their Server", text)

    def _observe_choice(self, server: ServerInfo, servers: ServerList, *request: object) -> Observation:
        try:
            yield
        except Exception as error:
            is_silent = isinstance(error.__cause__, ServerUnreachable | ConnectionLost)
            if is_silent and len(order := [*servers]) > 1 and order[0].id == server.id:
                self._subject.report("Requests Find Their Server", f"still prefers the silent {server.name}")

    def _observe_reply(self, request: Request[Any], options: Options, forwarded: bool) -> Observation:
        self._replies.add(hash(encode((request, options, (yield)))))

    def _observe_connection(self, get_connection: Callable[[], object], address: Address) -> None:
        observe_before(get_connection(), "send", self._record_frame)

    def _record_frame(self, frame: bytes) -> None:
        if self._handlings and (handling := self._handlings.get(asyncio.current_task())):
            handling.frames += 1

    def _observe_request(
        self, request: Request[Any], options: Options = DEFAULT, forwarded: bool = False
    ) -> Observation:
        task = asyncio.current_task()
        outer = self._handlings.get(task)
        if outer is not None and outer.request is request:
            yield
            return
        config, guard, routed = self._subject.agent.config, self._subject.agent._guard, options
        if guard is not None and config.server:
            with suppress(RequestFailed):
                routed = guard.route_acl_request_to_primary(request, options)
        datacenter, routes = routed.datacenter or config.datacenter, self._list_routes(routed.datacenter)
        handling = self._handlings[task] = _Handling(
            request, options, forwarded, self._subject.now_ns(), routes, datacenter
        )
        try:
            reply = yield
            is_too_stale = not forwarded and 0 < options.max_stale_ns < reply.last_contact_ms * 1_000_000
            if is_too_stale:
                allowed_ms = options.max_stale_ns // 1_000_000
                age = f"{reply.last_contact_ms} ms old, although max_stale is {allowed_ms} ms"
                self._subject.report("Faithful Forwarding", f"returns a reply that is {age}, to a {handling}")
            elif handling.reply not in (None, reply):
                self._subject.report("Faithful Forwarding", f"changes the reply to a {handling}")
        except RequestFailed as error:
            self._check_failure(handling, error)
        finally:
            if outer is None:
                self._handlings.pop(task, None)
            else:
                self._handlings[task] = outer

    def _check_failure(self, handling: _Handling, error: RequestFailed) -> None:
        subject, config, text = self._subject, self._subject.agent.config, str(error)
        if handling.may_have_effect and (
            error.code is not FailureCode.UNKNOWN or text.endswith(PROOFS_OF_NO_EFFECT)
        ):
            subject.report("Writes Are Sent Once", f"refuses a {handling} that may have taken effect: {text}")
        if handling.refusal and text != f"rpc error making call: {handling.refusal}":
            subject.report("Faithful Forwarding", f"turns the error {handling.refusal!r} into {text!r}")
        is_unanswered = bool(handling.silent) and not handling.may_have_effect
        if is_unanswered or not (handling.calls or handling.options.crossed):
            self._check_servers_tried(handling)
        # A request is given up once another attempt would end too late, which is so from about half the time.
        if (
            (error.code is FailureCode.NO_LEADER or (is_unanswered and error.code is FailureCode.UNKNOWN))
            and not handling.was_forwarded
            and isinstance(handling.request, Command | Query)
            and handling.options.datacenter in ("", config.datacenter)
            and not config.acl.enabled  # a request may share the failure of an earlier one's token lookup
            and subject.now_ns() - handling.began_ns < config.rpc_hold_timeout_ns // 4
        ):
            subject.report("Requests Are Held", f"gives up a {handling} at once: {text}")

    def _check_servers_tried(self, handling: _Handling) -> None:
        for server in self._list_routes(handling.datacenter):
            # A server that was failed for a while has a newer `ServerInfo`.
            if server.address not in handling.silent and any(server is one for one in handling.routes):
                self._subject.report("Every Server Is Tried", f"fails a {handling} without {server.name}")

    def _list_routes(self, datacenter: str) -> list[ServerInfo]:
        wan = self._subject.agent.wan
        return list(wan.get_server_list(datacenter) or ()) if wan else []

    def _observe_proposal(self, command: bytes) -> Observation:
        handling = self._handlings.get(asyncio.current_task())
        self._check_execution()
        if handling is not None and handling.may_have_effect:
            self._subject.report("Writes Are Sent Once", f"proposes a {handling} that may have taken effect")
        try:
            yield
        except LeadershipLost:
            if handling is not None:
                handling.may_have_effect = True

    def _observe_call(
        self, address: Address, request: Request[Any], options: Options, forwarded: bool, *others: int
    ) -> Observation:
        handling, core = self._handlings.get(asyncio.current_task()), self._subject.agent.raft
        if handling is None or handling.request is not request:
            yield
            return
        self._check_call(handling, options, forwarded)
        self._check_attempt(handling, options)
        handling.frames, handling.awaited = 0, (address, core.term if core and forwarded else 0)
        handling.silent.add(address)
        try:
            handling.reply = reply = yield
            hosts = (one.agent.config.advertise_addr for one in self._subject.peers.values())
            if hash(encode((request, options, reply))) not in self._replies and address[0] in hosts:
                text = f"takes a reply that {address[0]} has not sent for this {handling}"
                self._subject.report("Faithful Forwarding", text)
            handling.silent.clear()
            handling.may_have_effect = _is_write(request)
        except ServerUnreachable:
            if handling.frames:
                self._subject.report("Unreachable Means Unsent", f"has sent a {handling} to {address[0]}")
        except ConnectionLost:
            if handling.frames == 1:
                self._subject.report("Calls Are Cancelled", f"gives up a {handling} without cancelling it")
            handling.may_have_effect = _is_write(request)
        except RequestFailed as error:
            handling.silent.clear()
            handling.may_have_effect = error.code is FailureCode.UNKNOWN and _is_write(request)
            handling.refusal = str(error) if error.code in (FailureCode.REFUSED, FailureCode.DENIED) else ""
        finally:
            handling.awaited = None

    def _check_call(self, handling: _Handling, sent: Options, forwarded: bool) -> None:
        report, config, given = self._subject.report, self._subject.agent.config, handling.options
        if handling.may_have_effect:
            report("Writes Are Sent Once", f"sends a {handling} again that may have taken effect")
        is_remote = sent.datacenter not in ("", config.datacenter)
        # A secondary datacenter redirects ACL requests to the primary, wherever they came from.
        if handling.was_forwarded or (is_remote and given.crossed and sent.datacenter == given.datacenter):
            report("Hop Limit", f"forwards a {handling} that was forwarded to it")
        if config.server and not (sent.crossed if is_remote else forwarded):
            report("Hop Limit", f"forwards a {handling} without marking it")
        if (sent.token, sent.min_index) != (given.token, given.min_index) or (
            sent.consistency != given.consistency and not given.max_stale_ns
        ):
            report("Faithful Forwarding", f"changes the token, index or consistency of a {handling}")
        if (sent.datacenter or config.datacenter) != handling.datacenter:
            report("Faithful Forwarding", f"changes the datacenter of a {handling}")

    def _check_attempt(self, handling: _Handling, sent: Options) -> None:
        subject, given = self._subject, handling.options
        handling.calls += 1
        handling.late_calls += self._is_overdue(handling)
        if self._must_be_answered_here(handling):
            subject.report("Requests Find Their Server", f"forwards a stale {handling}")
        if self._is_remote(handling) or given.max_stale_ns or subject.agent.config.acl.enabled:
            return  # one attempt may take several steps
        if handling.late_calls > 1:  # a pause may delay one
            subject.report("Requests Proceed", f"retries a {handling} after its deadline")
        rest_ns = max(1, given.wait_ns - (subject.now_ns() - handling.began_ns))
        if given.min_index and given.wait_ns and sent.wait_ns != rest_ns:
            subject.report("Requests Proceed", f"lets a {handling} wait {sent.wait_ns} ns, not {rest_ns}")

    def _find_reason_to_proceed(self, handling: _Handling) -> str:
        """Return why a request that is in no call should not be waiting, or "" if it may be."""
        agent, core = self._subject.agent, self._subject.agent.raft
        if core is None:
            return "it knows a server" if not agent.config.server and any(agent._servers) else ""
        if self._is_remote(handling):
            return "it knows a server there" if self._list_routes(handling.datacenter) else ""
        if self._must_be_answered_here(handling) and not handling.options.min_index:
            needs_others = agent.config.acl.enabled or core.configuration.voters == (core.id,)
            return "" if needs_others else "it may answer with stale data"
        is_stale = handling.options.consistency == "stale"
        if is_stale or core.leader == core.id or not isinstance(handling.request, Command | Query):
            return ""  # this server may be executing it
        if core.leader is None:
            return "its deadline has passed" if self._is_overdue(handling) else ""
        return "it knows the leader" if agent._find_server_address(core.leader) else ""

    def _list_obligations(self) -> Iterator[Obligation]:
        subject, core = self._subject, self._subject.agent.raft
        seconds = 1 + subject.agent.config.rpc_hold_timeout_ns / 16 / SECOND_NS
        for one in self._handlings.values():
            if not one.awaited and (reason := self._find_reason_to_proceed(one)):
                text = f"holds a {one}, although {reason}"
                yield Obligation("Requests Proceed", text, seconds, (one.began_ns, one.calls))
        for address, term in sorted({one.awaited for one in self._handlings.values() if one.awaited}):
            if term:
                if core is not None and term < core.term:
                    yield Obligation(
                        "Calls Are Abandoned", f"waits for the leader of the past term {term}", 1
                    )
                continue
            servers = (*subject.list_servers(), *subject.list_servers(wan=True))
            if {one.status for one in servers if get_rpc_address(one) == address} == {"failed"}:
                yield Obligation("Calls Are Abandoned", f"waits for the failed server {address[0]}", 1.5)
