"""Forwards TCP connections from this machine to a cluster's nodes, through `Cluster.connect`.

A connection arrives in one of two ways:

- From this process, through `interception`. The node is dialled first, so the client sees its refusal.
- From another process of the same user, at a port on loopback. The kernel has accepted the connection before
  the node is dialled, so a refusal becomes a reset. A connection that its client has already closed has no
  known user, and is dropped.

Another process (`relay`) then copies the data. A world's tunnel, as to a pod, still passes through this one.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import errno
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.client_side import act_as_client
from splitbrain.harness.worlds.endpoints import get_endpoints
from splitbrain.harness.worlds.links.reset import find_peer_user
from splitbrain.harness.worlds.real import interception, relay
from splitbrain.harness.worlds.real.interception import LOOPBACK, Route

_DIAL_SECONDS = 1.0
"""How long `connect` waits for a node, even on a non-blocking socket. Then it succeeds, and data waits."""


class _NodeConnection(asyncio.Protocol):
    """A connection to a node, whose socket goes to the relay.

    The world keeps the transport, and aborts it if the node vanishes. The tether passes that on.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._tether: socket.socket | None = None
        self.early = b""
        """What the node has sent before the reading could be paused."""
        self.sockets: list[socket.socket] = []
        """The node's socket and the tether's other end, until the relay has them."""

    def data_received(self, data: bytes) -> None:
        self.early += data

    def eof_received(self) -> bool:
        return True  # the relay reads it again

    def connection_lost(self, error: Exception | None) -> None:
        if self._tether is not None:
            self._loop.remove_reader(self._tether)
            self._tether.close()

    def detach(self, transport: asyncio.Transport) -> None:
        """Stop reading, and fill `sockets`. Raises OSError."""
        if transport.is_closing():
            raise ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
        transport.pause_reading()
        try:
            self.sockets.append(socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno())))
            self._tether, theirs = socket.socketpair()
        except OSError:
            self.close_sockets()
            transport.abort()
            raise
        self.sockets.append(theirs)
        self._loop.add_reader(self._tether, transport.abort)

    def close_sockets(self) -> None:
        while self.sockets:
            self.sockets.pop().close()


_Dial = concurrent.futures.Future[_NodeConnection] | asyncio.Task[_NodeConnection]


class Forwarder:
    """The `interception.Router` of one cluster. Create it on the cluster's event loop, with which it ends."""

    def __init__(self, cluster: Cluster, hosts: Mapping[str, str]) -> None:
        """Begin to forward. `hosts` has the node for each name that should resolve. Raises OSError."""
        self._cluster, self._hosts = cluster, hosts
        self._loop = asyncio.get_running_loop()
        self._targets: dict[int, tuple[str, int]] = {}
        """The node and its port, by the port on loopback."""
        self._tasks: set[asyncio.Task[Any]] = set()
        self.cleanups = ExitStack()
        """What to undo when the event loop ends."""
        with ExitStack() as started:
            self._relay = started.enter_context(_start_relay())
            started.enter_context(interception.intercept(self))
            started.enter_context(interception.exempt_thread())
            self.cleanups.push(started.pop_all())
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
                # If the node has answered, this happens at once: the caller may keep the GIL from here on.
                dial.add_done_callback(partial(self._hand_over, client))
        except (RuntimeError, concurrent.futures.CancelledError) as error:  # the event loop has just ended
            raise OSError(errno.ENETDOWN, "the cluster is closed") from error

    def _hand_over(self, client: socket.socket | None, dial: _Dial) -> None:
        """Give both sockets to the relay. If one is missing, reset the other. Any thread may call this."""
        node = None if dial.cancelled() or dial.exception() else dial.result()
        sockets = [*filter(None, [client]), *(node.sockets if node else ())]
        is_relayed = False
        if client is not None and node is not None:
            with suppress(OSError):  # the cluster has just closed
                socket.send_fds(self._relay, [b"." + node.early], [one.fileno() for one in sockets])
                is_relayed = True
        for sock in sockets:
            if not is_relayed:
                relay.reset_on_close(sock)
            sock.close()

    def _accept(self, listener: socket.socket, node: str, port: int) -> None:
        with suppress(OSError), listener.accept()[0] as client:
            if find_peer_user(client) == os.geteuid():
                dial = self._start(self._dial(node, port))
                dial.add_done_callback(partial(self._hand_over, client.dup()))
            else:
                relay.reset_on_close(client)

    async def _dial(self, node: str, port: int) -> _NodeConnection:
        """Connect to a node. Raises OSError."""
        connection = _NodeConnection()
        # With `--tls`, a cluster would add its own TLS to the client's.
        options = {"is_raw": True} if get_endpoints(self._cluster).has_tls else {}
        try:
            with act_as_client():
                transport, _ = await self._cluster.connect(lambda: connection, node, port, **options)
        except (InjectionError, SetupError) as error:  # the cluster is closing, or has lost the node's host
            raise OSError(errno.ENETDOWN, str(error)) from error
        connection.detach(transport)
        return connection

    def _start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.add(task := self._loop.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task


@contextmanager
def _start_relay() -> Iterator[socket.socket]:
    """Run the relay during the block, and yield the socket for its messages. Raises OSError."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours:
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-I", "-S", relay.__file__],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                start_new_session=True,  # Ctrl-C must leave the test's clean-up its connections
            )
        ours.setblocking(True)  # whatever the test's default timeout is
        try:
            yield ours
        finally:
            ours.shutdown(socket.SHUT_RDWR)  # closing is not enough if the test has forked
            process.wait()
