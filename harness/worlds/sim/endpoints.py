"""Implements asyncio's networking methods on top of the simulated network.

A program that uses `asyncio.start_server`, `asyncio.open_connection` or the underlying loop methods therefore
runs unmodified. A host is a dotted address, a node name, or localhost. Features that are not simulated (TLS,
raw sockets, threads, pipes, subprocesses) raise an error that names them; they are never ignored.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from splitbrain.harness.worlds.sim.process import NotSimulated, get_current_process

if TYPE_CHECKING:
    from splitbrain.harness.worlds.sim.network import Listener, ProcessNetwork

_IGNORED_OPTIONS = frozenset(
    {"backlog", "family", "flags", "keep_alive", "proto", "reuse_address", "reuse_port", "start_serving"}
)
"""The options that are accepted because they make no difference in a simulation."""


class NetworkingEventLoopBase(asyncio.BaseEventLoop):
    """The part of the simulated event loop that creates connections, servers and datagram endpoints."""

    def report_unsimulated_call(self, call: str, use: str) -> NotSimulated:
        """Return a NotSimulated error for `call`, an API that is unavailable in a simulation.

        The message recommends the alternative `use`.
        """
        raise NotImplementedError

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        network = self._get_network("create_connection", options)
        transport = await network.connect(protocol_factory, (network.resolve(host), port or 0))
        return transport, transport.get_protocol()

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> Server:
        network = self._get_network("create_server", options)
        return Server(
            self, await network.listen(protocol_factory, (_resolve_bind_address(network, host), port or 0))
        )

    async def create_datagram_endpoint(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.DatagramProtocol],
        local_addr: tuple[str, int] | None = None,
        remote_addr: tuple[str, int] | None = None,
        **options: Any,
    ) -> tuple[asyncio.DatagramTransport, asyncio.DatagramProtocol]:
        network = self._get_network("create_datagram_endpoint", options)
        host, port = local_addr or (None, 0)
        remote = None if remote_addr is None else (network.resolve(remote_addr[0]), remote_addr[1])
        protocol = protocol_factory()
        transport = await network.open_datagram_endpoint(
            lambda: protocol, (_resolve_bind_address(network, host), port), remote
        )
        return transport, protocol

    async def getaddrinfo(
        self,
        host: str | bytes | None,
        port: str | bytes | int | None,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002 (asyncio's name)
        proto: int = 0,
        flags: int = 0,
    ) -> Any:
        network = self._get_network("getaddrinfo", {})
        name = host.decode() if isinstance(host, bytes) else host
        kind = socket.SocketKind(type) if type else socket.SOCK_STREAM
        return [(socket.AF_INET, kind, proto, "", (network.resolve(name), int(port or 0)))]

    def _get_network(self, call: str, options: dict[str, Any]) -> ProcessNetwork:
        """Return the network interface of the calling simulated process.

        Raises NotSimulated if the caller is the harness, or if one of the `options` is not supported.
        """
        process = get_current_process()
        if process is None or process.network is None:
            raise self.report_unsimulated_call(call, "Cluster.connect, from outside of the processes")
        for name, value in options.items():
            if value and name not in _IGNORED_OPTIONS:
                raise self.report_unsimulated_call(f"{call}({name}=...)", "plain streams and datagrams")
        return process.network


def _resolve_bind_address(network: ProcessNetwork, host: str | None) -> str:
    """Resolve the address to bind to. An empty host means all interfaces."""
    return "0.0.0.0" if host in (None, "", "::") else network.resolve(host)


_REFUSED = {
    "create_connection and create_server": (
        "connect_accepted_socket", "create_unix_connection", "create_unix_server", "sendfile", "start_tls",
        "sock_accept", "sock_connect", "sock_recv", "sock_recv_into", "sock_recvfrom", "sock_recvfrom_into",
        "sock_sendall", "sock_sendfile", "sock_sendto", "add_reader", "add_writer", "connect_read_pipe",
        "connect_write_pipe",
    ),
    "addresses": ("getnameinfo",),
    "nothing: it has no children": ("subprocess_exec", "subprocess_shell"),
    "tasks: there are no threads": ("run_in_executor",),
    "asyncio's own tasks": ("set_task_factory",),
}  # fmt: skip
"""The loop methods that are not simulated, keyed by the alternative that the error suggests."""


def _make_unsupported_method_stub(name: str, use: str) -> Callable[..., NoReturn]:
    def raise_not_simulated(self: NetworkingEventLoopBase, *args: Any, **kwargs: Any) -> NoReturn:
        raise self.report_unsimulated_call(f"loop.{name}", use)

    return raise_not_simulated


for _use, _names in _REFUSED.items():
    for _name in _names:
        setattr(NetworkingEventLoopBase, _name, _make_unsupported_method_stub(_name, _use))


class Server(asyncio.AbstractServer):
    """The asyncio server that `create_server` returns, which wraps a simulated listener."""

    def __init__(self, loop: asyncio.AbstractEventLoop, listener: Listener) -> None:
        self._loop = loop
        self._listener: Listener | None = listener
        self.sockets = (BoundSocket(listener.address),)

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop

    def is_serving(self) -> bool:
        return self._listener is not None

    def close(self) -> None:
        """Stop accepting connections. Established connections stay open."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    async def start_serving(self) -> None:
        """Do nothing, because the server has been accepting connections since it was created."""

    async def serve_forever(self) -> None:
        if self._listener is None:
            raise RuntimeError("the server is closed")
        try:
            await self._loop.create_future()
        finally:
            self.close()

    async def wait_closed(self) -> None:
        """Return at once, because `close` is immediate."""


class BoundSocket:
    """A stand-in for a listening socket in `Server.sockets`. It supports only `getsockname`."""

    family = socket.AF_INET

    def __init__(self, address: tuple[str, int]) -> None:
        self._address = address

    def getsockname(self) -> tuple[str, int]:
        return self._address


def make_unknown_host_error(name: str) -> OSError:
    """Return the error for resolving an unknown host name."""
    return socket.gaierror(socket.EAI_NONAME, f"{name}: Name or service not known")


def make_no_route_error(address: str) -> OSError:
    """Return the error for sending to an address that no host has."""
    return OSError(errno.EHOSTUNREACH, f"{address}: No route to host")
