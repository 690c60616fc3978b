"""A whole proconsul server in memory and in virtual time. No input can make it reach a socket or a file."""

from __future__ import annotations

import asyncio
import logging
import random
import weakref
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any, TypeVar

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.dns import server as dns
from splitbrain.impl.http import server as http
from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.server.agent import Agent

ATTACKER = ("127.0.0.2", 8301)
NODE_ID = "00000000-0000-4000-8000-000000000001"

Result = TypeVar("Result")


class Loop(asyncio.BaseEventLoop):
    """An event loop that the caller steps, because libFuzzer owns the main loop."""

    _ready: Any
    _run_once: Callable[[], None]

    def __init__(self) -> None:
        super().__init__()
        self._now = 1.0
        self._selector = SimpleNamespace(select=lambda timeout: ())

    def _process_events(self, events: object) -> None:
        """Do nothing, because the sandbox has no I/O."""

    def _write_to_self(self) -> None:
        """Do nothing, because no other thread needs to wake the loop."""

    async def getaddrinfo(self, host: Any, *arguments: Any, **options: Any) -> Any:
        host.encode("idna")  # raises as the socket module does
        raise OSError("no such host")

    def time(self) -> float:
        return self._now

    def advance(self, seconds: float = 0.0) -> None:
        """Let time pass, and run callbacks until none is ready."""
        if seconds:
            self._now += seconds
            self._run_once()
        while self._ready:
            self._run_once()

    def complete(self, work: Coroutine[Any, Any, Result]) -> Result:
        task = self.create_task(work)
        while not task.done():
            self.advance(0.01)
        return task.result()


class Clock:
    def __init__(self, loop: Loop) -> None:
        self._loop = loop

    def monotonic_ns(self) -> int:
        return int(self._loop.time() * 1e9)

    def wall_ns(self) -> int:
        return 1_800_000_000 * 10**9 + self.monotonic_ns()

    def call_at(self, when_ns: int, callback: Callable[[], None]) -> asyncio.TimerHandle:
        return self._loop.call_at(when_ns / 1e9 + 1e-6, callback)  # never early through rounding

    async def sleep(self, duration_ns: int) -> None:
        await asyncio.sleep(duration_ns / 1e9 + 1e-6)


class Disk:
    def __init__(self) -> None:
        self._files: dict[str, bytearray] = {}

    def list_file_names(self) -> list[str]:
        return sorted(name for name in self._files if "/" not in name)

    def read(self, name: str) -> bytes:
        if name not in self._files:
            raise FileNotFoundError(name)
        return bytes(self._files[name])

    def append(self, name: str, data: bytes) -> None:
        self._files.setdefault(name, bytearray()).extend(data)

    def truncate(self, name: str, size: int) -> None:
        del self._files[name][size:]

    def remove(self, name: str) -> None:
        self._files.pop(name, None)

    async def sync(self, name: str) -> None:
        """Do nothing, because this disk never loses data."""

    async def replace(self, name: str, data: bytes) -> None:
        self._files[name] = bytearray(data)


class Socket(asyncio.Transport, asyncio.DatagramTransport):
    """The agent's end of a connection, a datagram socket or a listener."""

    def __init__(self, address: Address, peer: Address = ATTACKER) -> None:
        super().__init__({"peername": peer, "sockname": address})
        self.address = address
        self.written = b""
        self._closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data

    def sendto(self, data: Any, addr: Any = None) -> None:
        """Discard the datagram."""

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        self._closed = True

    def pause_reading(self) -> None:
        """Ignore flow control, as a hostile peer would."""

    abort = close
    resume_reading = pause_reading


class Network:
    def __init__(self) -> None:
        self.tcp: dict[int, Callable[[], asyncio.Protocol]] = {}
        self.udp: dict[int, asyncio.DatagramProtocol] = {}

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Socket:
        self.tcp[address[1]] = factory
        return Socket(address)

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Socket:
        raise ConnectionRefusedError("refused")

    async def open_datagram_endpoint(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> Socket:
        socket = Socket(address)
        self.udp[address[1]] = factory()
        self.udp[address[1]].connection_made(socket)
        return socket


class Sandbox(logging.Handler):
    """One running server. Its methods raise any exception that the agent logs as a bug or dies of."""

    def __init__(self, disk: Disk | None = None, **settings: Any) -> None:
        super().__init__(logging.ERROR)
        self.disk = disk or Disk()
        self.loop = Loop()
        self.connections = weakref.WeakSet[Socket]()
        """The connections that the agent still refers to."""
        self._network = Network()
        self._errors: list[BaseException] = []
        asyncio._set_running_loop(self.loop)
        logging.root.addHandler(self)
        config = AgentConfig(node_name="n1", node_id=NODE_ID, server=True, bootstrap_expect=1, **settings)
        ports = Ports(Clock(self.loop), self.disk, self._network, random.Random(1))
        self.agent = Agent(config, ports)
        self.loop.complete(http.start_http_server(self.agent, ports))
        self.loop.complete(dns.start_dns_server(self.agent, ports))
        self.loop.complete(self.agent.start())
        self.running = self.loop.create_task(self.agent.run())
        self.wait(3)

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self._errors.append(record.exc_info[1])

    def advance(self, seconds: float = 0.0) -> None:
        self.loop.advance(seconds)
        if self._errors:
            raise self._errors.pop(0)
        if self.running.done():
            self.running.result()

    def wait(self, seconds: int) -> None:
        """Advance in steps, so that the agent does not conclude that it was paused."""
        for _ in range(5 * seconds):
            self.advance(0.2)

    def datagram(self, port: int, data: bytes) -> None:
        self._network.udp[port].datagram_received(data, ATTACKER)
        self.advance()

    def connect(self, port: int, peer: Address = ATTACKER) -> tuple[asyncio.Protocol, Socket]:
        protocol, socket = self._network.tcp[port](), Socket(("127.0.0.1", port), peer)
        self.connections.add(socket)
        protocol.connection_made(socket)
        return protocol, socket

    def stream(self, port: int, data: bytes) -> bytes:
        """Connect, send the data in two pieces, and disconnect. Returns the immediate response."""
        protocol, socket = self.connect(port)
        cut = data[-1] if data else 0
        for piece in data[:cut], data[cut:]:
            if piece and not socket.is_closing():
                protocol.data_received(piece)
        self.advance()
        socket.close()
        protocol.connection_lost(None)
        self.advance()
        return socket.written

    def stop(self) -> None:
        if self.loop.is_closed():
            return
        self.loop.complete(self.agent.stop(leave=False))
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.loop.advance()
        logging.root.removeHandler(self)
        asyncio._set_running_loop(None)
        self.loop.close()
