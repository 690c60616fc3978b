"""Clients in any language: a program that exchanges JSON lines with the harness (`--client`).

docs/reference/client-protocol.md describes the protocol. The functions and their arguments are those of
`harness.systems.clients`.

`ping` comes from client 0. An `ok` may have an `error` that says that a key was missing, or that a comparison
failed. A value such as NaN is not JSON. If a system file calls only some of the program's own functions, the
others get a warning. The workloads `services` and `events` allow a change the time `recovery` to spread.
`gossip` and the workloads of several datacenters need an adapter.

Rules
-----
1. One process serves all of a run's clients. A process for each would restart after every timeout.
2. It runs inside the cluster's network, so that its library can follow the addresses that nodes advertise.
3. A program that exits, prints anything but a response or stops answering is broken. That ends the run
   without a verdict, and is never blamed on the system.
4. So is a program whose response is `ok` with an error in place of its result, or exceeds a limit.
5. A program that keeps returning errors after the faults may be restarted (`harness.run.client_restarts`).
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import math
import re
import select
import shlex
import subprocess
import tempfile
import time
import typing
import warnings
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import cache
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.systems import clients
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.lifecycle import ManagingObjects
from splitbrain.harness.systems.publishing import Publishing
from splitbrain.harness.worlds import ClientError, Cluster, SetupError
from splitbrain.harness.worlds.client_side import act_as_client
from splitbrain.harness.worlds.guarded import start_guarded
from splitbrain.harness.worlds.world import ProbeIsolation

GREETING_SECONDS = 20.0
SILENCE_SECONDS = 10.0
"""How long a program may leave a `ping` unanswered."""

_PING_SECONDS = 1.0
_LINE_BYTES_MAX = 64 << 20
_SHOWN_MAX = 80
_SDK_BANNER = b"Assertion output will be sent to: "
"""What Antithesis's Python SDK prints under `--assertions`, before an empty line."""
_TYPES = ("ok", "fail", "info")
_GREETING = '{"functions": ["read", "write"]}'
_EXIT_SECONDS = 2.0
_RESTARTED: Mapping[str, Any] = {"type": "info", "error": "the client program was restarted"}
_STATEFUL = re.compile(r"begin.*|acquire.*|claim_leadership|subscribe|poll_group|grant_lease|register")
"""The functions after which a client has a lock, a session or the like, which a restart may lose."""


@cache
def list_functions() -> Mapping[str, Callable[..., Any]]:
    """Return the methods of all client protocols that a program may offer, by name."""
    protocols = [one for one in vars(clients).values() if getattr(one, "_is_protocol", False)]
    return {
        name: method
        for protocol in (*protocols, ManagingObjects, Publishing)
        for name, method in vars(protocol).items()
        if inspect.iscoroutinefunction(method) and name != "close"
    }


def _parse_greeting(line: bytes) -> list[str]:
    """Return the functions that a program's first line lists. Raises ValueError, with the end of a
    sentence."""
    try:
        functions = json.loads(line)["functions"]
    except (ValueError, TypeError, KeyError, RecursionError):
        functions = None
    if not isinstance(functions, list) or not all(isinstance(name, str) for name in functions):
        raise ValueError(
            f"began with {_quote(line)} instead of a line like {_GREETING}; log to standard error"
        )
    return functions


def _check_functions(offered: Sequence[str], called: Sequence[str]) -> None:
    """Raise ValueError, with the end of a sentence, if a function is not offered or must be misnamed.

    A program whose functions a system file calls by name may have spare ones, which get only a warning.
    """
    unused = []
    for name in offered:
        if name not in list_functions() and name not in called:
            if not called:
                raise ValueError(
                    f"offers the function {name!r}, which no workload calls (docs/reference/workloads.md)"
                )
            unused.append(name)
    if lacking := [repr(name) for name in called if name not in offered]:
        noun, pronoun = ("functions", "them") if lacking[1:] else ("function", "it")
        raise ValueError(
            f"does not offer the {noun} {', '.join(lacking)}, which the system file calls; add {pronoun} to "
            "`functions`"
        )
    for name in unused:
        warnings.warn(f"the client program offers the function {name!r}, which nothing calls", stacklevel=1)


def _check_content(content: Any, depth: int = 0) -> None:
    """Raise ValueError, with the end of a sentence, if a history cannot hold a response's value."""
    if isinstance(content, list | dict):
        if depth + 1 >= limits.NESTING.default:  # the response itself is one level
            raise ValueError(_describe_excess(limits.NESTING))
        for one in (*content, *content.values()) if isinstance(content, dict) else content:
            if type(one) is not int:
                _check_content(one, depth + 1)
    elif isinstance(content, float) and not math.isfinite(content):
        raise ValueError(
            f"returned {json.dumps(content)}, which is not JSON; answer `info` if there is no result"
        )
    elif isinstance(content, str) and content != _replace_surrogates(content):
        raise ValueError("returned a `value` with half of a surrogate pair; send whole characters")


def _parse_integer(text: str) -> int:
    if len(text.lstrip("-")) > limits.NUMBER.default:
        raise OverflowError
    return int(text)


def _describe_excess(limit: limits.Limit) -> str:
    return f"printed a response in which {limit.subject} exceeds the limit of {limit.format()}"


def _replace_surrogates(text: str) -> str:
    return text.encode(errors="replace").decode()


async def _read_line(output: asyncio.StreamReader) -> bytes:
    """Return the program's next line that is neither blank nor an SDK's banner, or b"" at the end."""
    try:
        while (line := await output.readline()).startswith(_SDK_BANNER) or line.isspace():
            pass
    except ValueError:
        raise ValueError(f"printed a line that exceeds the limit of {_LINE_BYTES_MAX >> 20} MB") from None
    return line


def _quote(line: bytes) -> str:
    return repr(line.decode(errors="replace").strip()[:_SHOWN_MAX])


def _describe_program(command: Sequence[str]) -> str:
    return f"the client `{shlex.join(command)}`"


def _describe_silence(seconds: float) -> str:
    return (
        f"did not print a line like {_GREETING} within {seconds:g} s; print it first, and "
        f"flush each line; {limits.SETUP_REMEDY}"
    )


@cache
def find_program_problem(
    command: tuple[str, ...], called: tuple[str, ...] = (), isolate: ProbeIsolation = nullcontext
) -> str | None:
    """Start the program on this machine, and return why its greeting is wrong, or None.

    It gets no request. `called` has the functions that a system file calls by name. `isolate` yields the
    process's `preexec_fn`.
    """
    name, timeout = _describe_program(command), limits.get_setup_timeout(GREETING_SECONDS)
    try:
        with (
            tempfile.TemporaryFile() as errors,
            isolate() as enter_isolation,
            start_guarded(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                bufsize=0,
                preexec_fn=enter_isolation,
            ) as process,
        ):
            assert process.stdout is not None
            line, deadline = b"", time.monotonic() + timeout
            while b"\n" not in line and len(line) < 1 << 16:
                if not select.select([process.stdout], [], [], max(0.0, deadline - time.monotonic()))[0]:
                    return f"{name} {_describe_silence(timeout)}"
                if not (more := process.stdout.read(4096)):
                    break
                line += more
            if not line:
                errors.seek(0)
                lines = errors.read().decode(errors="replace").strip().splitlines()[-10:]
                return f"{name} ended without output" + "".join(f"\n  client| {one[:400]}" for one in lines)
            _check_functions(_parse_greeting(line.partition(b"\n")[0]), called)
    except OSError as error:
        return f"{name} cannot be started: {error.strerror}"
    except subprocess.SubprocessError:  # `isolate` has failed in the child
        return f"{name} cannot be started in a private copy of the working directory"
    except ValueError as error:
        return f"{name} {error}"
    return None


# --- In the harness's process


async def _open_session(command: Sequence[str], cluster: Cluster) -> Any:
    # The clients' process may be in a container, which does not inherit the limits.
    greeting_seconds = limits.get_setup_timeout(GREETING_SECONDS)
    with act_as_client():  # the harness's own calls share the program's process with the load
        return await cluster.create_client_in_network(_Session, tuple(command), greeting_seconds)


async def open_client(command: Sequence[str], cluster: Cluster, node: str) -> Any:
    """Return a client of the node that has a method for each of the program's functions. Raises
    SetupError."""
    session = await _open_session(command, cluster)
    try:
        greeting = await session.await_greeting()
    except BaseException:
        await session.close()
        raise
    if "broken" in greeting:
        raise SetupError(greeting["broken"])
    return ProgramClient(_describe_program(command), session, greeting["functions"], cluster, node)


async def find_breakage(command: Sequence[str], cluster: Cluster) -> str | None:
    """Ping the program once more, and return why it is broken, or None. A run may end before a hang shows."""
    try:
        session = await _open_session(command, cluster)
        why: str | None = await session.ping()
    except (SetupError, ClientError) as error:
        return str(error)
    return why


async def restart_program(command: Sequence[str], cluster: Cluster, *, may_lose_state: bool) -> bool:
    """Replace the program's process, and return whether a new one has greeted. Open requests become `info`.

    Without `may_lose_state`, a program whose clients may hold locks or sessions is left running.
    """
    try:
        session = await _open_session(command, cluster)
        return bool(await session.restart(may_lose_state))
    except (SetupError, ClientError, Refused, Indeterminate):  # `find_breakage` reports it
        return False


class ProgramClient:
    """A client of one node, whose operations the program performs."""

    def __init__(
        self, name: str, session: Any, functions: Sequence[str], cluster: Cluster, node: str
    ) -> None:
        self._name = name
        self._session = session
        self._cluster = cluster
        self._node = node
        self.functions = tuple(functions)
        for function in list_functions().keys() & functions:
            setattr(self, function, self._make_method(function))

    async def close(self) -> None:
        await self._session.close()

    async def call(self, function: str, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Call any function, and return the program's response as it is. Raises SetupError."""
        target = {"node": self._node, "address": self._cluster.address(self._node)}
        response: Mapping[str, Any] = await self._session.send(target, {"f": function, **fields})
        if "broken" in response:
            raise SetupError(response["broken"])
        return response

    def _make_method(self, function: str) -> Callable[..., Awaitable[Any]]:
        async def perform(*arguments: Any, **keywords: Any) -> Any:
            signature, _ = _inspect_function(function)
            _, *named = signature.bind(None, *arguments, **keywords).arguments.items()
            named = [("sender" if name == "node" else name, value) for name, value in named]
            return self._convert_response(function, await self.call(function, dict(named)))

        return perform

    def _convert_response(self, function: str, response: Mapping[str, Any]) -> Any:
        import msgspec  # the clients' process imports this module too, and may lack the package

        from splitbrain.harness.history import words

        codes = {name: response.get(name) for name in ("code", "status")}
        if response["type"] == "fail":
            raise Refused(str(response.get("error") or "refused"), **codes)
        if response["type"] == "info":
            raise Indeterminate(
                str(response.get("error") or "indeterminate"), received=response.get("value"), **codes
            )
        kind, error = _inspect_function(function)[1], response.get("error")
        has_result = kind is not type(None) and bool(response.get("value"))
        may_be_empty = (kind is not type(None) and function != "change_object") or function == "delete"
        if words.has_error(error) and not (
            has_result or (may_be_empty and words.is_reason_for_empty_result(str(error)))
        ):
            raise SetupError(
                f"{self._name} answered {function} with the type ok and the error "
                f"{str(error)[:_SHOWN_MAX]!r}; answer `info` after an error, or `fail` if the request "
                "certainly had no effect"
            )
        if kind is type(None):
            return None
        match function, value := response.get("value"):
            case "scan", _:
                kind = dict[str, Any] | list[Any]
            case "publish", [*records]:
                value = _add_missing_offsets(records)
            case "read_stream", [[*records], is_last]:
                value = _add_missing_offsets(records), is_last
        try:
            return msgspec.convert(value, kind)
        except msgspec.ValidationError as wrong:
            raise SetupError(f"{self._name} returned a wrong `value` for {function}: {wrong}") from wrong


def _add_missing_offsets(records: Sequence[Any]) -> list[Any]:
    return [record if isinstance(record, list) else [None, record] for record in records]


@cache
def _inspect_function(name: str) -> tuple[inspect.Signature, Any]:
    """Return the signature of a client method, and the type of its result."""
    from splitbrain.harness.history import VersionedValue

    method = list_functions()[name]
    return inspect.signature(method), typing.get_type_hints(
        method, localns={"VersionedValue": VersionedValue}
    )["return"]


# --- In the clients' process, inside the cluster's network


class _Program:
    """The running program. After `broken` is set, every request gets that message."""

    def __init__(self, command: Sequence[str]) -> None:
        loop = asyncio.get_running_loop()
        self.greeting: asyncio.Future[Mapping[str, Any]] = loop.create_future()
        self.client_numbers = itertools.count(1)
        self.restarts = 0
        self.has_state = False
        """Whether a client has called one of the `_STATEFUL` functions."""
        self._command = command
        self.greeting_seconds = GREETING_SECONDS
        self._last_id = 0
        self._last_target: Mapping[str, Any] | None = None
        self._pending: dict[int, asyncio.Future[Mapping[str, Any]]] = {}
        self._broken: Mapping[str, Any] | None = None
        self._process: asyncio.subprocess.Process | None = None
        self._tasks = [loop.create_task(self._serve()), loop.create_task(self._ping_until_broken())]

    def notify(self, target: Mapping[str, Any], fields: Mapping[str, Any]) -> int:
        """Write a request, and return its id."""
        self._last_id, self._last_target = self._last_id + 1, target
        is_ready = self._broken is None and self.greeting.done()
        if is_ready and self._process is not None and self._process.stdin is not None:
            self._process.stdin.write(json.dumps({"id": self._last_id, **target, **fields}).encode() + b"\n")
        return self._last_id

    async def send(self, target: Mapping[str, Any], fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Write a request, and return its response."""
        if not self.greeting.done():
            await asyncio.shield(self.greeting)
        if self._broken is not None:
            return self._broken
        number = self.notify(target, fields)
        self._pending[number] = asyncio.get_running_loop().create_future()
        try:
            return await self._pending[number]
        finally:
            del self._pending[number]

    async def restart(self) -> bool:
        """Replace the process, unless it is broken or still starting. Return whether a new one greeted."""
        if self._broken is not None or not self.greeting.done():
            return False
        self.restarts += 1
        self.greeting = asyncio.get_running_loop().create_future()
        for waiting in self._pending.values():
            if not waiting.done():
                waiting.set_result(_RESTARTED)
        self._tasks[0].cancel()
        self._tasks[0] = asyncio.create_task(self._serve_after(self._tasks[0]))
        return "broken" not in await asyncio.shield(self.greeting)

    async def _serve_after(self, earlier: asyncio.Task[None]) -> None:
        await asyncio.wait([earlier], timeout=_EXIT_SECONDS)  # a child may keep its output open
        self._process = None
        await self._serve()

    async def _serve(self) -> None:
        try:
            self._process = process = await asyncio.create_subprocess_exec(
                *self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, limit=_LINE_BYTES_MAX
            )
            assert process.stdout is not None
            if line := await asyncio.wait_for(_read_line(process.stdout), self.greeting_seconds):
                self.greeting.set_result({"functions": _parse_greeting(line)})
            while line := await _read_line(process.stdout):
                self._deliver(line)
            self._give_up(f"has exited with status {await process.wait()}; see nodes/clients.log")
        except TimeoutError:
            self._give_up(_describe_silence(self.greeting_seconds))
        except OSError as error:
            self._give_up(f"cannot be started in the cluster's network: {error.strerror}")
        except ValueError as error:
            self._give_up(str(error))
        finally:
            await self._end_process()

    async def _end_process(self) -> None:
        if (process := self._process) is not None and process.stdin is not None:
            process.stdin.close()
            with suppress(ProcessLookupError):
                process.kill()
            await process.communicate()

    def _deliver(self, line: bytes) -> None:
        try:
            response = json.loads(line, parse_int=_parse_integer)
            number = response["id"]
            is_valid = (
                isinstance(number, int | float) and 0 < number <= self._last_id and response["type"] in _TYPES
            )
        except RecursionError:
            raise ValueError(_describe_excess(limits.NESTING)) from None
        except OverflowError:
            raise ValueError(_describe_excess(limits.NUMBER)) from None
        except (ValueError, TypeError, KeyError):
            is_valid = False
        if not is_valid:
            raise ValueError(
                f"printed {_quote(line)} instead of a response with a request's `id` and the `type` "
                "ok, fail or "
                "info; log to standard error"
            )
        if response["type"] != "fail":
            _check_content(response.get("value"))
        for name in ("code", "status"):
            one = response.pop(name, None)
            if isinstance(one, int | str):
                response[name] = _replace_surrogates(one) if isinstance(one, str) else one
        if response.get("error"):
            response["error"] = _replace_surrogates(str(response["error"]))
        if (waiting := self._pending.get(number)) is not None and not waiting.done():
            waiting.set_result(
                {
                    key: response[key]
                    for key in ("type", "value", "error", "code", "status")
                    if key in response
                }
            )

    async def ping(self) -> str | None:
        """Return why the program is broken, or None if it answers in time."""
        if self._last_target is not None and self.greeting.done():
            try:
                await asyncio.wait_for(
                    self.send({**self._last_target, "client": 0}, {"f": "ping"}), SILENCE_SECONDS
                )
            except TimeoutError:
                self._give_up(
                    f"has not answered a ping for {SILENCE_SECONDS:g} s; handle requests concurrently, "
                    "answer unknown functions with `info`, and flush each line"
                )
        return None if self._broken is None else str(self._broken["broken"])

    async def _ping_until_broken(self) -> None:
        while self._broken is None:
            await asyncio.sleep(_PING_SECONDS)
            await self.ping()

    def _give_up(self, why: str) -> None:
        self._broken = self._broken or {"broken": f"{_describe_program(self._command)} {why}"}
        for waiting in (self.greeting, *self._pending.values()):
            if not waiting.done():
                waiting.set_result(self._broken)


@cache
def _start_program(command: tuple[str, ...]) -> _Program:
    return _Program(command)


class _Session:
    """One client's share of the program."""

    def __init__(self, command: tuple[str, ...], greeting_seconds: float) -> None:
        self._program = _start_program(command)
        self._program.greeting_seconds = greeting_seconds
        self._number = next(self._program.client_numbers)
        self._target: Mapping[str, Any] | None = None
        self._restarts_with_state: int | None = None
        """`_Program.restarts` when this client last called a stateful function."""

    async def await_greeting(self) -> Mapping[str, Any]:
        return await asyncio.shield(self._program.greeting)

    async def send(self, target: Mapping[str, Any], fields: Mapping[str, Any]) -> Mapping[str, Any]:
        if self._restarts_with_state not in (None, self._program.restarts):
            self._restarts_with_state = None
            return _RESTARTED  # the thread continues as a new process, which holds nothing
        if _STATEFUL.fullmatch(fields["f"]):
            self._restarts_with_state, self._program.has_state = self._program.restarts, True
        self._target = {"client": self._number, **target}
        return await self._program.send(self._target, fields)

    async def ping(self) -> str | None:
        return await self._program.ping()

    async def restart(self, may_lose_state: bool) -> bool:
        return (may_lose_state or not self._program.has_state) and await self._program.restart()

    async def close(self) -> None:
        if self._target is not None:
            self._program.notify(self._target, {"f": "close"})
