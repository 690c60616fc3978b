"""A world that runs `planted_server` in virtual time, and a fault that does nothing.

The `sim` world takes no system file, and most exemptions and doubts belong to those. So this is a world of
our own, as docs/how-to/extend.md describes: the harness does all that it does for real processes, but no wait
takes time.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from planted_server import Behaviour, HttpConnection, Server

from splitbrain import Nemesis
from splitbrain.harness.worlds import BaseCluster, Exit, WorldTraits

LATENCY_SECONDS = 0.004
RESTART_SECONDS = 0.2


class Nothing(Nemesis):
    """A user's fault that has no effect."""

    targets = ("one",)

    async def start(self, cluster: Any, nodes: Sequence[str]) -> None:
        pass

    async def stop(self, cluster: Any, nodes: Sequence[str]) -> None:
        pass


class _SkippingSelector(selectors.DefaultSelector):
    """A selector that advances a clock in place of waiting."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        if timeout is None:
            return super().select()
        # Even a busy loop takes time, or a wait for a rounding error would never end.
        self.now += max(timeout, 1e-6)
        return super().select(0)


class _SkippingLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._skipping = _SkippingSelector()
        super().__init__(self._skipping)

    def time(self) -> float:
        return self._skipping.now


class Virtual:
    """The world."""

    name = "planted_world:Virtual"
    capabilities = frozenset({"kill", "pause", "power"})
    traits = WorldTraits(is_local=True)
    foreign = False

    def find_setup_problem(self) -> str | None:
        return None

    def run(self, main: Coroutine[Any, Any, Any]) -> Any:
        with asyncio.Runner(loop_factory=_SkippingLoop) as runner:
            return runner.run(main)

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> VirtualCluster:
        return VirtualCluster(nodes, directory)


@dataclass
class _Process:
    server: Server | None
    listens_at: float
    held: list[Callable[[], None]] | None = None
    """The deliveries that wait for the end of a pause. None if the process runs."""
    ends: set[_End] = field(default_factory=set)


class _End(asyncio.Transport):
    """One end of a connection. `process` is None at the client's end."""

    peer: _End

    def __init__(self, protocol: asyncio.Protocol, process: _Process | None = None) -> None:
        super().__init__()
        self._protocol, self._process, self._is_closed = protocol, process, False

    def write(self, data: Any) -> None:
        if not self._is_closed:
            asyncio.get_running_loop().call_later(LATENCY_SECONDS, self.peer.receive, bytes(data))

    def receive(self, data: bytes) -> None:
        if self._process and self._process.held is not None:
            self._process.held.append(lambda: self.receive(data))
        elif not self._is_closed:
            self._protocol.data_received(data)

    def is_closing(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed, loop = True, asyncio.get_running_loop()
            loop.call_soon(self._protocol.connection_lost, None)
            loop.call_later(2 * LATENCY_SECONDS, self.peer.close)

    abort = close


class VirtualCluster(BaseCluster):
    """A cluster whose processes are objects. The server syncs each write, so a power cut is a kill."""

    capabilities = Virtual.capabilities

    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        self.nodes = nodes
        self.exits: list[Exit] = []
        self._directory = directory
        self._loop = asyncio.get_running_loop()
        self._processes: dict[str, _Process] = {}
        self._subscribers: list[Callable[[Exit], None]] = []
        self._supervised: dict[str, tuple[Any, Callable[[], Awaitable[None]]]] = {}
        self._restarts: dict[str, asyncio.Task[None]] = {}
        for node in nodes:
            (directory / node / "data").mkdir(parents=True)
            self.get_log_path(node).touch()

    def address(self, node: str) -> str:
        return f"10.0.0.{self.nodes.index(node) + 1}"

    def get_home_directory(self, node: str) -> str:
        return str(self._directory / node)

    def get_log_path(self, node: str) -> Path:
        return self._directory / node / "log"

    async def write(self, node: str, name: str, data: bytes) -> None:
        (self._directory / node / name).write_bytes(data)

    async def read(self, node: str, name: str) -> bytes:
        return (self._directory / node / name).read_bytes()

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        self._subscribers.append(callback)

    def is_process_running(self, node: str) -> bool:
        return node in self._processes

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        def log(line: str) -> None:
            with self.get_log_path(node).open("a") as file:
                file.write(f"{line}\n")

        if len(argv) == 2:
            self._processes[node] = _Process(None, self._loop.time())
            return
        directory, database, text = argv[2:]
        server = Server(
            Behaviour.parse(text),
            Path(directory),
            self._loop.time,
            log,
            is_database_up=lambda: database in map(self.address, self._processes),
            sync=lambda descriptor: None,
        )
        self._processes[node] = _Process(server, self._loop.time() + server.start_seconds)

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        await asyncio.sleep(LATENCY_SECONDS)
        process = self._processes.get(node)
        if process is None or self._loop.time() < process.listens_at:
            raise ConnectionRefusedError(f"nothing listens on {node}")
        client, served = factory(), self.accept(node)
        near, far = _End(client), _End(served, process)
        near.peer, far.peer = far, near
        process.ends.add(far)
        served.connection_made(far)
        client.connection_made(near)
        return near, client

    def accept(self, node: str) -> asyncio.Protocol:
        """Return the server's end of a new connection."""
        server = self._processes[node].server
        return HttpConnection(server, lambda: self._crash(node)) if server else asyncio.Protocol()

    async def kill(self, node: str) -> None:
        if restart := self._restarts.pop(node, None):
            restart.cancel()
        self._end(Exit(node, "killed by SIGKILL", expected=True, returncode=-9))

    power_off = kill

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        process = self._processes.get(node)
        if process and process.server and process.server.ignores_stop:
            await asyncio.sleep(timeout)
        else:
            self._end(Exit(node, "exit status 0", expected=True, returncode=0))
        await self.kill(node)

    async def pause(self, node: str) -> None:
        if process := self._processes.get(node):
            process.held = process.held or []

    async def resume(self, node: str) -> None:
        if (process := self._processes.get(node)) and process.held is not None:
            held, process.held = process.held, None
            for deliver in held:
                deliver()

    async def cut(self, links: Any) -> None:
        """Do nothing: the nodes exchange no messages."""

    async def close(self) -> None:
        for node in self.nodes:
            await self.kill(node)

    def supervise(self, node: str, supervision: Any, start: Callable[[], Awaitable[None]]) -> None:
        self._supervised[node] = supervision, start

    def get_supervision(self, node: str) -> Any:
        return self._supervised[node][0] if node in self._supervised else None

    def will_restart(self, node: str) -> bool:
        return node in self._restarts

    def _crash(self, node: str) -> None:
        supervision = self.get_supervision(node)
        if supervision and supervision.policy.covers(1, 0):
            self._restarts[node] = self._loop.create_task(self._restart(node))
        self._end(Exit(node, "exit status 1", expected=False, returncode=1))

    async def _restart(self, node: str) -> None:
        await asyncio.sleep(RESTART_SECONDS)
        await self._supervised[node][1]()
        del self._restarts[node]

    def _end(self, record: Exit) -> None:
        if process := self._processes.pop(record.node, None):
            for end in process.ends:
                end.close()
            self.exits.append(record)
            for callback in self._subscribers:
                callback(record)
