"""Proxies for clients that run inside a cluster's network.

A client library that opens its own sockets, and follows the addresses that the system advertises, works only
where those addresses are reachable. It therefore runs in a process inside the network (`node.client_host`).
The harness holds a proxy, whose methods forward each call to that process.
"""

from __future__ import annotations

import asyncio
import itertools
import pickle
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.errors import Disconnected, Indeterminate, Refused, describe_exception
from splitbrain.harness.worlds import ClientError, SetupError
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.node.client_host import CALL_BYTES, LENGTH_BYTES
from splitbrain.harness.worlds.skew import ClusterTimeScale

MODULE = "splitbrain.harness.worlds.node.client_host"
"""The module that is run inside the network, with a socket's descriptor as its argument."""

_FROZEN_SECONDS = 5.0

_OUTCOMES: dict[str, Callable[..., Exception]] = {
    "refused": Refused,
    "disconnected": Disconnected,
    "failed": ClientError,
}


class ClientHostConnection:
    """The harness's connection to a process that runs clients inside the cluster's network.

    Use it only on the event loop that created it.
    """

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, log: Path, path: Sequence[str]
    ) -> None:
        self._writer = writer
        self._log = log
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._numbers = itertools.count()
        self._lost: str | None = None
        self._is_suspect = False
        """Whether the process has sent nothing since a call timed out."""
        self._reading = asyncio.create_task(self._read_responses(reader))
        self._send(path)

    @classmethod
    async def from_socket(
        cls, sock: socket.socket, log: Path, path: Sequence[str] | None = None
    ) -> ClientHostConnection:
        """Create a ClientHostConnection from a socket that is connected to the clients' process.

        The ClientHostConnection takes ownership of `sock`. `log` is the log file of that process. `path`
        becomes its `sys.path`, and defaults to the harness's own.
        """
        return cls(*await asyncio.open_connection(sock=sock), log, sys.path if path is None else path)

    async def set_speed(self, speed: ClusterTimeScale) -> None:
        """Make the clients' clocks and timeouts run at the cluster's speed. Raises SetupError."""
        try:
            await self._send_and_await_response("speed", speed)
        except ClientError as error:
            raise SetupError(f"--speed={speed.factor}: the clients cannot run faster: {error}") from error

    async def create_client(self, factory: Callable[..., Any], arguments: Sequence[Any]) -> Any:
        """Create the client `factory(*arguments)` in the clients' process, and return a proxy for it."""
        name = getattr(factory, "__qualname__", repr(factory))
        try:
            order = pickle.dumps((factory, tuple(arguments)))
        except Exception as error:
            raise SetupError(
                f"{name} cannot be made inside the cluster: {error}. It has to be a class or function of a "
                "module that can be imported, and its arguments plain data"
            ) from error
        number = next(self._numbers)
        methods = await self._send_and_await_response("make", number, order)
        members = {method: _make_proxy_method(method) for method in methods}
        return type(name, (_ClientProxy,), {**members, "close": _ClientProxy.close})(self, number)

    @property
    def has_ended(self) -> bool:
        """Whether the clients' process has exited, so that further clients need a new process."""
        return self._writer.is_closing()

    async def is_frozen(self) -> bool:
        """Return whether the process no longer responds, even to a request that involves no client."""
        if self._is_suspect and not self.has_ended:
            with suppress(TimeoutError, ClientError, Indeterminate):
                async with asyncio.timeout(convert_real_to_loop_seconds(_FROZEN_SECONDS)):
                    await self.close_client(next(self._numbers))
        return self._is_suspect and not self.has_ended

    def close(self) -> None:
        """Close the socket, which makes the process exit. Idempotent."""
        self._reading.cancel()
        self._writer.transport.abort()
        self._fail_pending_calls(ClientError("the cluster is closed"))

    def disconnect(self, why: str) -> None:
        """Fail all calls because the clients' network is gone.

        Pending calls raise Indeterminate, since they may have taken effect. Later calls raise Disconnected.
        """
        self._lost = why
        self._reading.cancel()
        self._writer.transport.abort()
        self._fail_pending_calls(Indeterminate(why))

    async def call(self, client: int, method: str, arguments: Any, keywords: Any) -> Any:
        return await self._send_and_await_response("call", client, method, arguments, keywords)

    async def close_client(self, client: int) -> None:
        if self._lost is None:
            await self._send_and_await_response("close", client)

    async def _send_and_await_response(self, kind: str, *order: Any) -> Any:
        if self._lost is not None:
            raise Disconnected(self._lost)
        call = next(self._numbers)
        response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._calls[call] = response
        try:
            self._send((kind, call, *order))
            return await response
        except asyncio.CancelledError:
            self._is_suspect = True
            if not self._writer.is_closing():
                self._send(("cancel", call))
            raise
        finally:
            self._calls.pop(call, None)

    def _send(self, message: Any) -> None:
        data = pickle.dumps(message)
        if self._writer.is_closing():
            raise ClientError(f"the client process has exited (log: {self._log})")
        self._writer.write(len(data).to_bytes(LENGTH_BYTES) + data)

    async def _read_responses(self, reader: asyncio.StreamReader) -> None:
        try:
            while True:
                length = int.from_bytes(await reader.readexactly(LENGTH_BYTES))
                message = await reader.readexactly(length)
                self._is_suspect = False
                response = self._calls.get(int.from_bytes(message[:CALL_BYTES]))
                if response is None or response.done():
                    continue  # the call was cancelled
                labels: list[Any] = []
                try:
                    outcome, value, *labels = pickle.loads(message[CALL_BYTES:])
                except Exception as error:
                    outcome, value = (
                        "failed",
                        f"the harness cannot unpickle the result: {describe_exception(error)}",
                    )
                keywords = dict(zip(("code", "status"), labels, strict=False))
                if outcome == "ok":
                    response.set_result(value)
                elif outcome == "indeterminate":
                    response.set_exception(Indeterminate(value[0], received=value[1], **keywords))
                else:
                    response.set_exception(_OUTCOMES[outcome](value, **keywords))
        except (asyncio.IncompleteReadError, ConnectionResetError):
            self._fail_pending_calls(ClientError(f"the client process has exited (log: {self._log})"))
            self._writer.transport.abort()

    def _fail_pending_calls(self, why: Exception) -> None:
        for response in self._calls.values():
            if not response.done():
                response.set_exception(why)


class _ClientProxy:
    """The base class of proxies, which forward method calls to a client in another process.

    For each client, a subclass with that client's methods is generated, so that `isinstance` checks against
    protocols work.
    """

    def __init__(self, host: ClientHostConnection, client: int) -> None:
        self._host = host
        self._client = client

    async def close(self) -> None:
        await self._host.close_client(self._client)


def _make_proxy_method(name: str) -> Callable[..., Any]:
    async def call(self: _ClientProxy, *arguments: Any, **keywords: Any) -> Any:
        return await self._host.call(self._client, name, arguments, keywords)

    call.__name__ = name
    return call
