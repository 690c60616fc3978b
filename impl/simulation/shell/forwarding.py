"""Invariants of how an agent forwards and retries requests.

Verifies
--------
- Writes Are Sent Once: a write that was sent or proposed, and was not refused, is never sent or proposed
  again. If it fails, its error says that the outcome is unknown.
- Unreachable Means Unsent: a call that ends with `ServerUnreachable` has sent nothing.
- Hop Limit: a server marks what it forwards to the leader or to another datacenter, and a marked request
  does not take such a hop again.
- Faithful Forwarding: a request keeps its token, index and consistency, and the error of a refusal comes back
  with one more prefix.
- Requests Are Held: a request does not fail for lack of a leader long before the hold timeout.
- Every Server Is Tried: a request gives up on another datacenter only after a call to each server there that
  has been alive since the request began.
- Calls Are Cancelled: a caller that gives up a call without a response sends a cancellation.
- Calls Are Abandoned: no call keeps waiting for the leader of a past term, or for a failed server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from splitbrain.impl.features.events import FireEvent
from splitbrain.impl.features.keyring import KeyringOperation
from splitbrain.impl.features.server_tags import ServerInfo
from splitbrain.impl.gossip import keys
from splitbrain.impl.ports import Address
from splitbrain.impl.requests import DEFAULT, FailureCode, LeaderRequest, Options, Request, RequestFailed
from splitbrain.impl.server.driver import Driver, LeadershipLost
from splitbrain.impl.server.rpc import ConnectionLost, ServerUnreachable
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import Obligation, Subject, get_rpc_address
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
    may_have_effect: bool = False
    frames: int = 0
    """How many frames the current call has sent."""
    silent: set[Address] = field(default_factory=set)
    """The servers that have not responded. A response empties it."""
    awaited: tuple[Address, int] | None = None
    """The server of the current call, and the term in which it was taken for the leader, or 0."""
    refusal: str = ""

    def __str__(self) -> str:
        return type(self.request).__name__


class ForwardingObserver:
    """The checks of the calls that one agent makes for each request."""

    def __init__(self, subject: Subject) -> None:
        self._subject = subject
        self._handlings: dict[object, _Handling] = {}
        """The innermost request of each task."""
        router = subject.agent._router
        observe_async(router, "send_request", self._observe_request)
        observe_async(router, "handle_rpc", self._observe_request)
        observe_async(router._clients, "call", self._observe_call)
        observe_before(router._ports.network, "connect", self._observe_connection)
        subject.obligations.append(self._list_obligations)

    def attach(self, driver: Driver) -> None:
        observe_async(driver, "propose", self._observe_proposal)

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
        handling = self._handlings[task] = _Handling(
            request, options, forwarded, self._subject.now_ns(), self._list_routes(options)
        )
        try:
            yield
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
        if handling.silent and not handling.may_have_effect:
            self._check_servers_tried(handling)
        # A request is given up once another attempt would end too late, which is so from about half the time.
        if (
            error.code is FailureCode.NO_LEADER
            and not handling.was_forwarded
            and isinstance(handling.request, Command | Query)
            and handling.options.datacenter in ("", config.datacenter)
            and not config.acl.enabled  # a request may share the failure of an earlier one's token lookup
            and subject.now_ns() - handling.began_ns < config.rpc_hold_timeout_ns // 4
        ):
            subject.report("Requests Are Held", f"does not wait for a leader for a {handling}")

    def _check_servers_tried(self, handling: _Handling) -> None:
        for server in self._list_routes(handling.options):
            # A server that was failed for a while has a newer `ServerInfo`.
            if server.address not in handling.silent and any(server is one for one in handling.routes):
                self._subject.report("Every Server Is Tried", f"fails a {handling} without {server.name}")

    def _list_routes(self, options: Options) -> list[ServerInfo]:
        wan = self._subject.agent.wan
        return list(wan.get_server_list(options.datacenter) or ()) if wan else []

    def _observe_proposal(self, command: bytes) -> Observation:
        handling = self._handlings.get(asyncio.current_task())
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
        handling.frames, handling.awaited = 0, (address, core.term if core and forwarded else 0)
        handling.silent.add(address)
        try:
            yield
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

    def _list_obligations(self) -> Iterator[Obligation]:
        subject, core = self._subject, self._subject.agent.raft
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
