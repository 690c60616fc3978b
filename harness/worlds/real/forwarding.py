"""Forwards TCP connections from this machine to a cluster's nodes, through `Cluster.connect`.

A connection arrives in one of two ways:

- From this process, through `interception`. The node is dialled first, so the client sees its refusal.
- From another process of the same user, at a port on loopback. The kernel has accepted the connection before
  the node is dialled, so a refusal becomes a reset. A connection that its client has already closed has no
  known user, and is dropped.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import errno
import os
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.endpoints import get_endpoints
from splitbrain.harness.worlds.links.reset import find_peer_user
from splitbrain.harness.worlds.real import interception
from splitbrain.harness.worlds.real.interception import LOOPBACK, Route

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]

_DIAL_SECONDS = 1.0
"""How long `connect` waits for a node, even on a non-blocking socket. Then it succeeds, and data waits."""
_CHUNK_BYTES = 1 << 16


class Forwarder:
    """The `interception.Router` of one cluster. Create it on the cluster's event loop, with which it ends."""

    def __init__(self, cluster: Cluster, hosts: Mapping[str, str]) -> None:
        """Begin to forward. `hosts` has the node for each name that should resolve. Raises OSError."""
        self._cluster, self._hosts = cluster, hosts
        self._loop = asyncio.get_running_loop()
        self._targets: dict[int, tuple[str, int]] = {}
        """The node and its port, by the port on loopback."""
        self._tasks: set[asyncio.Task[None]] = set()
        self.cleanups = ExitStack()
        """What to undo when the event loop ends."""
        self.cleanups.enter_context(interception.intercept(self))
        self.cleanups.enter_context(interception.exempt_thread())
        self._start(asyncio.Event().wait()).add_done_callback(lambda _: self.cleanups.close())

    def listen(self, node: str, port: int) -> int:
        """Return the port on loopback that leads to a port of the node. Call this on the event loop."""
        for local, target in self._targets.items():
            if target == (node, port):
                return local
        listener = self.cleanups.enter_context(socket.create_server((LOOPBACK, 0)))
        listener.setblocking(False)
        self._loop.add_reader(listener, self._accept, listener, node, port)
        self.cleanups.callback(self._loop.remove_reader, listener)
        number: int = listener.getsockname()[1]
        self._targets[number] = node, port
        return number

    def find_address(self, name: str) -> str | None:
        with suppress(KeyError, SetupError):  # a container may have no address
            address = self._cluster.address(self._hosts[name])
            if not address.startswith("127."):  # an SSH host's loopback is not the test's
                return address
        return None

    def find_route(self, address: str, port: int) -> Route | None:
        if address == LOOPBACK and port in self._targets:
            return partial(self._divert, *self._targets[port])
        for name, node in self._hosts.items():
            if self.find_address(name) == address:
                return partial(self._divert, node, port)
        return None

    def _divert(self, node: str, port: int, connect_client: Callable[[], socket.socket]) -> None:
        """Implement a `Route`. This runs on the client's thread."""
        try:
            dial = asyncio.run_coroutine_threadsafe(self._dial(node, port), self._loop)
            client = None
            try:
                if concurrent.futures.wait([dial], _DIAL_SECONDS).done:
                    dial.result()
                client = connect_client()
            finally:
                self._loop.call_soon_threadsafe(self._start_relay, client, dial)
        except (RuntimeError, concurrent.futures.CancelledError) as error:  # the event loop has just ended
            raise OSError(errno.ENETDOWN, "the cluster is closed") from error

    def _start_relay(self, client: socket.socket | None, dial: concurrent.futures.Future[_Streams]) -> None:
        self._start(_relay(client, asyncio.wrap_future(dial)))

    def _accept(self, listener: socket.socket, node: str, port: int) -> None:
        with suppress(OSError), listener.accept()[0] as client:
            if find_peer_user(client) == os.geteuid():
                self._start(_relay(client.dup(), self._dial(node, port)))
            else:
                _reset_on_close(client)

    async def _dial(self, node: str, port: int) -> _Streams:
        """Connect to a node. Raises OSError."""
        reader = asyncio.StreamReader()
        # With `--tls`, a cluster would add its own TLS to the client's.
        options = {"is_raw": True} if get_endpoints(self._cluster).has_tls else {}
        try:
            transport, protocol = await self._cluster.connect(
                partial(asyncio.StreamReaderProtocol, reader), node, port, **options
            )
        except (InjectionError, SetupError) as error:  # the cluster is closing, or has lost the node's host
            raise OSError(errno.ENETDOWN, str(error)) from error
        return reader, asyncio.StreamWriter(transport, protocol, reader, self._loop)

    def _start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[None]:
        self._tasks.add(task := self._loop.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task


async def _relay(client: socket.socket | None, dial: Awaitable[_Streams]) -> None:
    """Copy both ways until both sides have closed. After an error, or without a client, reset them."""
    with suppress(OSError), ExitStack() as resets:
        if client is not None:
            client_reader, client_writer = await asyncio.open_connection(sock=client)
            resets.callback(_reset, client_writer)
        node_reader, node_writer = await dial
        resets.callback(_reset, node_writer)
        if client is not None:
            await asyncio.gather(_copy(client_reader, node_writer), _copy(node_reader, client_writer))
            resets.pop_all()
            client_writer.close()
            node_writer.close()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(_CHUNK_BYTES):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


def _reset(writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):  # the socket is already closed
        _reset_on_close(writer.get_extra_info("socket"))
    writer.transport.abort()


def _reset_on_close(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
