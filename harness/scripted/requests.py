"""Sends a scripted test's own requests, and records each with the operation that a model sees in it."""

from __future__ import annotations

import asyncio
import hashlib
import inspect
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from types import MethodType
from typing import Any

import msgspec

from splitbrain.checkers.script import RequestOperation
from splitbrain.harness import registry
from splitbrain.harness.errors import Disconnected, ErrorCode, Indeterminate, Refused, get_code_and_status
from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.history import VersionedValue
from splitbrain.harness.scripted.nemesis import ClusterAction, PendingOperation
from splitbrain.harness.scripted.session import Session
from splitbrain.harness.scripted.timeouts import time_out_in_minority
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.client_side import act_as_client

_SHOWN_MAX = 1000
_VALUE_BYTES_MAX = 1 << 16
_FUNCTIONS = {"delete": "write", "read_counter_value": "read"}
"""The clients' methods that the models know by another name."""
_WITHOUT_RESULT = ("write", "cas", "add", "enqueue")
"""The functions whose completion repeats their argument, as in Jepsen."""


@dataclass
class Connection:
    """A client of the test, with the process that it is in the history."""

    process: int
    client: Any = None
    first_process: int | None = None

    def continue_as(self, process: int) -> None:
        """Take a new process, because the last request of the old one may still take effect."""
        if self.first_process is None:
            self.first_process = self.process
        self.process = process

    async def close(self) -> None:
        client, self.client = self.client, None
        if client is not None:
            with suppress(OSError):
                await asyncio.wait_for(client.close(), 1.0)


class BlockingClient:
    """A blocking wrapper of the system's client.

    It connects on first use, and again after a lost connection. A call that overlaps another one gets a
    connection of its own.
    """

    def __init__(self, session: Session, node: str) -> None:
        self._session = session
        self._node = node
        self._idle: list[Connection] = []

    def __repr__(self) -> str:
        return f"client({self._node!r})"

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name.startswith("_"):
            raise AttributeError(name)

        def call(_: object, *arguments: Any) -> Any:
            __tracebackhide__ = True
            return self._call(name, arguments)

        call.__name__ = name
        return MethodType(call, self)  # pytest prints a bound method by its name

    def _call(self, name: str, arguments: Sequence[Any]) -> Any:
        __tracebackhide__ = True
        session = self._session
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = Connection(next(session.processes))
            session.cleanups.append(connection.close)

        async def perform(environment: Environment) -> Any:
            if connection.client is None:
                options = environment.roster.select_present(session.test.options, self._node)
                test = session.test.with_options(options)
                connection.client = await test.open_system_client(environment.cluster, self._node)
            if not hasattr(connection.client, name):
                methods = inspect.getmembers(connection.client, inspect.iscoroutinefunction)
                known = ", ".join(one for one, _ in methods if not one.startswith("_"))
                raise AttributeError(f"the system's client has no method {name!r}, only {known}")
            try:
                return await getattr(connection.client, name)(*arguments)
            except (Indeterminate, Disconnected, asyncio.CancelledError):
                await connection.close()
                raise

        text = f"{name}({', '.join(map(repr, arguments))})"
        operation = None if name == "close" else build_operation(connection, name, arguments)
        session.checks.client_processes.add(connection.process)
        try:
            result = send_request(session, Request(self._node, text, operation), perform)
        except Exception as error:
            if operation is not None and isinstance(error, Refused | Indeterminate):
                session.failed_calls[operation.f, operation.key] = partial(
                    _send_again, session, name, arguments
                )
            if connection.client is None or not isinstance(error, Refused):
                connection.continue_as(next(session.processes))
            self._idle.append(connection)
            raise
        self._idle.append(connection)
        return result


def _send_again(session: Session, name: str, arguments: Sequence[Any], node: str) -> None:
    with suppress(Refused, Indeterminate):
        getattr(BlockingClient(session, node), name)(*arguments)


def get_function_name(method: str) -> str:
    """Return the function that a history has for a client's method."""
    return _FUNCTIONS.get(method, method)


def build_operation(connection: Connection, method: str, arguments: Sequence[Any]) -> RequestOperation:
    """Return the operation of a client's `method(key, *values)`."""
    values, f = list(arguments), get_function_name(method)
    key = copy_as_json(str(values.pop(0))) if values else None
    if method == "apply_to_collection" and values:
        f = str(values.pop(0))
    values = [*map(copy_as_json, values)]
    value = values[0] if len(values) == 1 else values or None
    return RequestOperation(connection.process, f, key, value, connection.first_process)


def copy_as_json(value: Any) -> Any:
    """Return `value` as a history holds it. A large one is replaced by its hash, which compares alike."""
    try:
        encoded = msgspec.json.encode(value, enc_hook=repr)
        if len(encoded) <= _VALUE_BYTES_MAX:
            return msgspec.json.decode(encoded)
    except (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError):
        encoded = ascii(value).encode()
    return f"<{len(encoded)} bytes, SHA-256 {hashlib.sha256(encoded).hexdigest()[:16]}>"


@dataclass(frozen=True)
class Request:
    """One request of the test. It gives the values of its events in the history."""

    node: str
    text: str
    operation: RequestOperation | None

    def describe(self) -> dict[str, Any]:
        operation = msgspec.to_builtins(self.operation)
        return {"node": self.node, "call": self.text[:_SHOWN_MAX], "operation": operation}

    def describe_failure(self, failure: Exception) -> dict[str, Any]:
        kind = "fail" if isinstance(failure, Refused) else "info"
        code, _ = get_code_and_status(failure)
        return {**self.describe(), "type": kind, "result": str(failure), **({"code": code} if code else {})}

    def describe_result(self, result: Any) -> dict[str, Any]:
        shown = f"{result.status} {result.text()}" if isinstance(result, HttpResponse) else repr(result)
        event, operation = {**self.describe(), "type": "ok", "result": shown[:_SHOWN_MAX]}, self.operation
        if operation is None:
            return event
        if operation.f == "cas" and not result:
            return {**event, "type": "fail", "code": ErrorCode.MISMATCH}
        if operation.f in _WITHOUT_RESULT and (result is None or operation.f != "add"):  # a set's has one
            return event
        if isinstance(result, HttpResponse):
            value = result.status
        else:
            value = copy_as_json(result.value if isinstance(result, VersionedValue) else result)
        return {**event, "operation": msgspec.to_builtins(msgspec.structs.replace(operation, value=value))}


def send_request(session: Session, request: Request, work: ClusterAction) -> Any:
    """Perform a request of the test, and record it in the history. Its exception is raised in the test."""
    __tracebackhide__ = True
    timeout = session.test.operation_timeout
    result: Any = None
    failure: Exception | None = None

    async def perform(environment: Environment) -> Any:
        nonlocal result, failure
        is_fixed = session.has_given_timeout or session.record.system not in registry.SYSTEMS
        shorter = nullcontext() if is_fixed else time_out_in_minority(environment, request.node)
        try:
            async with asyncio.timeout(timeout), shorter:
                with act_as_client():
                    result = await work(environment)
        except TimeoutError:
            failure = Indeterminate(f"no answer within {timeout:g} s")
        except Exception as error:
            failure = error
        return request.describe_result(result) if failure is None else request.describe_failure(failure)

    session.perform(PendingOperation(SCRIPT_CALL, request.describe(), perform))
    if failure is not None:
        raise failure.with_traceback(None)
    return result
