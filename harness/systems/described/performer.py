"""Performs the actions of a system file.

Responses in gzip or deflate are decompressed. A header of `[http]` that uses a value which the login saves is
left out of that login.

Rules
-----
1. An action certainly had no effect only if it was not sent, or if the file or the client program says so.
   A timeout, a response that the file does not list and an exit status other than 0 leave that unknown.
2. A list whose later action is refused has an unknown outcome, because an earlier one has taken effect.
3. A value is hidden from the moment it is saved, before any message quotes the response that has it.
4. After a new login, an action is sent again only if the file says that its rejection had no effect. Even a
   401 may come from a second service, after the first has done its part.
5. A list that has written in one session does not go on in another, which would pay for an empty cart.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import words
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described import pages
from splitbrain.harness.systems.described.actions import (
    Action,
    Call,
    Command,
    Meaning,
    Request,
    Rule,
    is_query,
)
from splitbrain.harness.systems.described.doubts import Doubts
from splitbrain.harness.systems.described.logins import Logins, Session
from splitbrain.harness.systems.described.responses import MISSING, Reply, Response, UnexpectedResponse
from splitbrain.harness.systems.described.templates import (
    fill_argument,
    fill_body,
    fill_placeholders,
    fill_url,
    fill_words,
)
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.http import HttpClient, decompress_response
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.cluster import ClusterWithSparedServices
from splitbrain.harness.worlds.endpoints import get_endpoints, parse_endpoints

Values = Mapping[str, object]

_COMMAND_SECONDS = 86_400.0
"""Only a last resort, because each caller has its own timeout."""
_CANNOT_RUN = (126, 127)
"""The exit statuses of a shell that cannot execute a program, or cannot find it."""
_DENIED = (401, 403)
_SESSIONS_MAX = 3
"""How many sessions an action may try: its own, the latest of another node, and a new one."""
_SERVER_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)


@dataclass
class ActionContext:
    """The state that all performers of one run share."""

    list_values: Callable[[str], Values]
    """Returns the values of the placeholders of a node, or of a service that gets no faults."""
    client: Sequence[str] | None = None
    """The command of the client program."""
    saved: dict[str, object] = field(default_factory=dict)
    """The values that every action may use, such as those that `setup` has saved."""
    is_set_up: bool = False
    """Whether the top-level `setup` has ended."""
    doubts: Doubts = field(default_factory=Doubts)
    listings: pages.ListingSizes = field(default_factory=pages.ListingSizes)
    started: set[str] = field(default_factory=set)
    """The places of the commands whose program is known to exist."""
    answering_ports: set[int] = field(default_factory=set)
    """The ports on which a request has got a response."""
    tls: str = "on"
    """The client's certificate for the requests that use HTTPS, in the form of `--tls`."""
    logins: Logins | None = None
    tried: set[str] = field(default_factory=set)
    """The places of the actions that the run has begun."""


class Performer:
    """Performs one action at a time, on any node, and keeps its connections open until `close`.

    Its methods raise Refused if the actions certainly had no effect, and else Indeterminate. They raise
    SetupError if a service or a program does not exist, or the client program is broken.
    """

    def __init__(self, cluster: Cluster, context: ActionContext) -> None:
        self.cluster = cluster
        self.context = context
        self._connections: dict[tuple[str, int, str | None], HttpClient] = {}
        self._sessions: dict[str, Session] = {}
        """Those of the current list of actions, by node. A form's token may be valid in only one session."""
        self._has_written_in_session = False
        self._programs: dict[str, client_program.ProgramClient] = {}

    async def close(self) -> None:
        for connection in self._connections.values():
            await connection.close()
        for program in self._programs.values():
            await program.close()

    async def perform(
        self, actions: Sequence[Action], node: str, values: Values | None = None, timeout: float | None = None
    ) -> Any:
        """Perform actions that must all be `ok`, and return the value of the last, or None if it has none.

        `values` are those of the role's own placeholders.
        """
        reply = await self.require(actions, node, values, timeout)
        if reply.action.value is None and not reply.response.text():
            return None  # also if a command has only logged something
        return None if (value := reply.extract_value()) is MISSING else value

    async def require(
        self, actions: Sequence[Action], node: str, values: Values | None = None, timeout: float | None = None
    ) -> Reply:
        """Perform actions that must all be `ok`, and return the last reply, whatever its value."""
        try:
            async with asyncio.timeout(timeout) as limit:
                reply = await self.run_in_turn(
                    actions, dict(values or {}), lambda action, known: self.send(action, node, known)
                )
        except TimeoutError:
            if not limit.expired():
                raise
            why = f"{actions[0].place}: it did not end within {timeout:g} s"
            raise Indeterminate(why, code=ErrorCode.TIMEOUT) from None
        if reply.meaning != "ok":
            raise reply.refuse()
        return reply

    async def run_in_turn(
        self,
        actions: Sequence[Action],
        values: dict[str, object],
        send: Callable[[Action, dict[str, object]], Awaitable[Reply]],
    ) -> Reply:
        """Send the actions up to the first that is not `ok`, and return its reply, or else the last one.

        That reply is no refusal. `values` gains what the actions save.
        """
        self._sessions.clear()
        for number, action in enumerate(actions):
            self._has_written_in_session = any(
                self._uses_login(earlier) and not is_query(earlier) for earlier in actions[:number]
            )
            try:
                reply = await send(action, values)
                if reply.meaning in ("fail", "redirect"):
                    raise reply.refuse()
            except Refused as error:
                if not number:
                    raise
                why = f"refused after its first request: {error}"
                code = error.code if error.code == ErrorCode.LOGIN_REJECTED else None
                raise Indeterminate(why, code=code, status=error.status) from error
            if reply.meaning != "ok":
                break
        return reply

    async def send(
        self, action: Action, node: str, values: dict[str, object], via: str | None = None
    ) -> Reply:
        """Perform one action, and return its reply if the file lists it. `values` gains what it saves.

        It goes to its `service`, or else to `node`. `via` is a proxy that passes requests on to `node`.
        """
        host, logins = self.find_host(action, node), self.context.logins
        if logins is None or not self._uses_login(action):
            return self._accept(await self._send_once(action, host, values, via), values)
        login_node = logins.choose_node(host, node)
        if login_node not in self._sessions:
            self._sessions[login_node] = await logins.await_session(login_node)
        for _ in range(_SESSIONS_MAX):
            session = self._sessions[login_node]
            reply = await self._send_once(action, host, {**session, **values}, via)
            if not _is_login_rejected(reply, logins.names - values.keys()):
                return self._accept(reply, values)
            logins.report_rejection(login_node, session)
            del self._sessions[login_node]
            if reply.rule is None or self._has_written_in_session:
                break
            self._sessions[login_node] = await logins.await_session(login_node)
            if self._sessions[login_node] is session:
                break
        self.context.doubts.record(reply)
        raise _describe_ended_login(reply, logins.get_failure(login_node))

    def _uses_login(self, action: Action) -> bool:
        """Return whether the action depends on a login that can be renewed. Others must not wait for one."""
        if (logins := self.context.logins) is None or not self.context.is_set_up:
            return False
        has_rule = any(rule.meaning == "logged_out" for rule in action.rules)
        return has_rule or not logins.names.isdisjoint(action.placeholders)

    async def _send_once(self, action: Action, host: str, values: Values, via: str | None) -> Reply:
        known = self.list_values(action, host, values)
        implied: Meaning | None = None
        self.context.doubts.begin(action)
        self.context.tried.add(action.place)
        try:
            if isinstance(action, Request):
                host = host if action.service else via or host
                response = await self._request(action, host, known)
            elif isinstance(action, Command):
                response = await self._run(action, host, known)
            else:
                assert isinstance(action, Call)
                response, implied = await self._call(action, host, known)
        except KeyError as error:
            raise SetupError(f"{action.place}: {{{error.args[0]}}} has no value yet") from None
        rule = _find_rule(action, response) or (implied and Rule(response.status, "", implied))
        return Reply(action, host, response, rule, dict(known))

    async def run_command(self, command: Command, node: str) -> Response:
        """Run a command, and return its response without reading it."""
        host = self.find_host(command, node)
        return await self._run(command, host, self.list_values(command, host, {}))

    def list_values(self, action: Action, host: str, values: Values) -> Values:
        """Return the values of an action's placeholders. `values` are the role's own."""
        known = {**self.context.saved, "node": host, **values}
        if action.port is not None:
            known["port"] = action.port
        needed = action.placeholders | action.reading_placeholders
        return known if needed <= known.keys() else {**self.context.list_values(host), **known}

    def find_host(self, action: Action, node: str) -> str:
        """Return the node, or else the replica of the action's `service` that should get the action."""
        if action.service is None:
            return node
        if not (replicas := list_hosts(self.cluster, action.service)):
            known = ", ".join(list_hosts(self.cluster))
            raise SetupError(f"{action.place}: no running service {action.service!r}; there are {known}")
        replicas.sort(key=lambda one: one != node)
        return next(filter(self.cluster.is_process_running, replicas), replicas[0])

    def _accept(self, reply: Reply, values: dict[str, object]) -> Reply:
        """Save the values of a response, record it, and return it if the file lists it."""
        action = reply.action
        try:
            for name in action.save if reply.meaning == "ok" else ():
                values[name] = reply.values[name] = value = reply.extract_saved_value(name)
                action.credentials.add(value, is_secret=action.save[name].is_secret)
                if action.is_shared:
                    self.context.saved[name] = value
        finally:
            self.context.doubts.record(reply)
        if reply.rule is None:
            error = _describe_unlisted(reply)
            if self.context.is_set_up and _is_login_rejected(
                reply, self.context.saved.keys() - values.keys()
            ):
                raise _describe_rejected_login(error)
            raise error
        return reply

    def create_http_client(self, request: Request, host: str, server_name: str | None) -> HttpClient:
        """Return a new client for the request's port. The caller closes it."""
        assert request.port is not None
        if not request.has_tls or get_endpoints(self.cluster).has_tls:  # the world then adds TLS itself
            return HttpClient(self.cluster, host, request.port)
        try:
            tls = parse_endpoints(None, self.context.tls).get_tls_context()
        except ValueError as error:
            why = f"`tls` must name a certificate and its unencrypted key in PEM: {error.__cause__}"
            raise SetupError(f"{request.place}: {why} ({self.context.tls})") from error
        return HttpClient(self.cluster, host, request.port, tls=tls, server_name=server_name)

    async def _request(self, request: Request, host: str, values: Values) -> Response:
        headers = {
            name: fill_placeholders(text, values)
            for name, text in request.headers.items()
            if request.awaited.get(name, frozenset()) <= values.keys()
        }
        for name in (name for name, text in headers.items() if not text.isprintable()):
            raise UnexpectedResponse(f"{request.place}: a value in the header {name} has a control character")
        if request.body and "content-type" not in map(str.lower, headers):
            headers["Content-Type"] = "application/json"
        content_type = _get_header(headers, "content-type")
        path, body = fill_url(request.path, values), fill_body(request.body, values, content_type).encode()
        if not re.fullmatch(r"/[!-~]*", path):  # a `|raw` value, such as a saved link
            try:
                path = pages.resolve_link("/", path)
            except ValueError:
                raise UnexpectedResponse(f"{request.place}: its path is no link") from None
        return await self._exchange(request, host, path, body, headers)

    async def _exchange(
        self, request: Request, host: str, path: str, body: bytes, headers: Mapping[str, str]
    ) -> Response:
        assert request.port is not None
        named = _SERVER_NAME.match(_get_header(headers, "host") or host)
        server_name = named[0] if named and request.has_tls else None
        if (key := (host, request.port, server_name)) not in self._connections:
            self._connections[key] = self.create_http_client(request, host, server_name)
        try:
            response = await self._connections[key].request(request.method, path, body, headers)
        except Indeterminate as error:
            if request.has_tls or request.port in self.context.answering_ports:
                raise
            raise Indeterminate(f"{error}; if port {request.port} speaks HTTPS, set tls = true") from error
        self.context.answering_ports.add(request.port)
        try:
            response = decompress_response(response)
        except ValueError as error:
            raise UnexpectedResponse(f"{request.place}: {error}") from error
        return Response(
            response.status, response.body, response.headers, path=path, closed_after=response.closed_after
        )

    async def _run(self, command: Command, host: str, values: Values) -> Response:
        argv = fill_words(command.words, values)
        if variables := [fill_placeholders(f"{name}={text}", values) for name, text in command.env.items()]:
            argv = ["env", *variables, *argv]
        if any("\0" in word for word in argv):
            raise UnexpectedResponse(f"{command.place}: a value in the command has a zero byte")
        try:
            done = await self.cluster.run(host, argv, _COMMAND_SECONDS, *filter(None, [command.user]))
        except (SetupError, InjectionError) as error:
            why = f"{command.place}: {command.credentials.hide(str(error))}"
            # A fault may keep a node from starting programs.
            raise (Indeterminate if command.place in self.context.started else SetupError)(why) from None
        self.context.started.add(command.place)
        return Response(done.returncode, done.stdout, errors=done.stderr)

    async def _call(self, call: Call, host: str, values: Values) -> tuple[Response, Meaning | None]:
        """Return the response, and the meaning that the program gives it."""
        if not self.context.client:
            raise SetupError(f"{call.place}: a `call` needs a `client` program")
        if host not in self._programs:
            self._programs[host] = await client_program.open_client(self.context.client, self.cluster, host)
        unsaved = call.awaited - values.keys()
        fields = {
            name: fill_argument(text, values) for name, text in call.arguments.items() if name not in unsaved
        }
        result = await self._programs[host].call(call.function, fields)
        status, error, value = result.get("status"), result.get("error"), result.get("value")
        response = Response(
            status if type(status) is int else 0,
            msgspec.json.encode(value) if result["type"] == "ok" else b"",
            errors=str(error or "").encode(),
        )
        if result["type"] == "ok":
            is_error = (
                not value and words.has_error(error) and not words.is_reason_for_empty_result(str(error))
            )
            return response, None if is_error else "ok"
        if result["type"] == "info":
            return response, None
        is_conflict = result.get("code") == ErrorCode.CONFLICT and call.can_decline
        return response, "conflict" if is_conflict else "fail"


async def log_in(
    cluster: Cluster,
    context: ActionContext,
    via: str | None,
    actions: Sequence[Action],
    nodes: Sequence[str],
    saved: dict[str, object],
) -> None:
    """Perform a login as the set-up did, but with `saved` in place of the values that other clients see."""
    async with use_client(Performer(cluster, replace(context, saved=saved, is_set_up=False))) as performer:
        for action in actions:
            for node in nodes:
                reply = await performer.send(action, node, {}, via)
                if reply.meaning != "redirect":
                    break
            if reply.meaning != "ok":
                raise reply.refuse()
            if isinstance(action, Request):  # a program's log may have any words
                context.doubts.check_success(reply)


def _get_header(headers: Mapping[str, str], name: str) -> str:
    return next((text for given, text in headers.items() if given.lower() == name), "")


def _is_login_rejected(reply: Reply, names: Collection[str]) -> bool:
    """Return whether the file says so, or access is denied to an action that has sent one of these values."""
    # A rule such as fail = "403 sold out" names another reason.
    has_no_reason = reply.rule is None or (reply.meaning == "fail" and not reply.rule.text)
    is_denied = has_no_reason and reply.response.status in _DENIED
    return reply.meaning == "logged_out" or (is_denied and not reply.action.placeholders.isdisjoint(names))


def _describe_ended_login(reply: Reply, failure: str) -> Refused | Indeterminate:
    why = f"{reply.action.place}: the login was rejected with {reply.describe()}"
    if failure:
        why += f"; a new login failed: {failure}"
    elif reply.rule is None:
        why += f"; if such a request has no effect, add logged_out = {reply.response.status} to send it again"
    kind = UnexpectedResponse if reply.rule is None else Refused
    return kind(why, code=ErrorCode.LOGIN_REJECTED, status=reply.response.status)


def _find_rule(action: Action, response: Response) -> Rule | None:
    for rule in action.rules:
        if rule.status == response.status and response.has_text(rule.text):
            return rule
    return None


def _describe_unlisted(reply: Reply) -> Indeterminate:
    """Return the error for a response that the file does not list.

    It is an UnexpectedResponse unless a system that is starting, or has no quorum, may well respond so.
    """
    action, status = reply.action, reply.response.status
    if isinstance(action, Request):
        why = f"{action.place} got the unexpected response {reply.describe()}{_suggest_rule(action, status)}"
        if status in (302, 303) and any(action.awaited.values()) and not action.is_shared:
            why += "; if a login has ended, list the response under `logged_out` in [http]"
        return (UnexpectedResponse if status < 500 else Indeterminate)(why, status=status)
    kind = (
        UnexpectedResponse if isinstance(action, Command) and status in (0, *_CANNOT_RUN) else Indeterminate
    )
    return kind(f"{action.place}: {reply.describe()}", status=status)


def _describe_rejected_login(error: Indeterminate) -> Indeterminate:
    remedy = "if a login may expire, or end with a restart, add login = true to its actions in `setup`"
    return type(error)(f"{error}; {remedy}", code=ErrorCode.LOGIN_REJECTED, status=error.status)


def _suggest_rule(request: Request, status: int) -> str:
    """Return advice on an unlisted redirection. Only 307 and 308 ask for a write to be sent again."""
    if status in (307, 308):
        return f"; add redirect = {status} to [http]"
    if status not in (301, 302, 303):
        return ""
    if request.method in ("GET", "HEAD"):
        return f"; if the request had no effect, add redirect = {status} to it"
    otherwise = f", or redirect = {status} if it certainly had none" * (status != 303)
    return f"; add ok = {status} to the request if it took effect{otherwise}"


def list_hosts(cluster: Cluster, service: str | None = None) -> list[str]:
    """Return the nodes and spared services: all, or the one called `service`, or else its replicas."""
    spared = cluster.list_spared_services() if isinstance(cluster, ClusterWithSparedServices) else ()
    if service in (hosts := [*cluster.nodes, *spared]):
        return [str(service)]
    return [host for host in hosts if service in (None, re.sub(r"-\d+$", "", host))]


def find_named_node(cluster: Cluster, text: str) -> str | None:
    """Return the node whose name or address is a whole word of `text`, as in "http://n2:8080", or None."""
    names = set(re.findall(r"[\w.-]+", text))
    return next((node for node in cluster.nodes if {node, cluster.address(node)} & names), None)
