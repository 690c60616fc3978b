"""The `memory` world, in which a node is a table entry and a process is a flag.

There are no processes, networks or disks: faults only change what `harness.systems.memory` sees. Use it to
try out the harness, in the harness's tests, and to measure the harness's throughput
(`benchmarks/run_loop.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.worlds import (
    BaseCluster,
    Cluster,
    CommandResult,
    Exit,
    InjectionError,
    Link,
    SetupError,
)

_Result = TypeVar("_Result")

CAPABILITIES = frozenset({"kill", "pause", "cut"})


class Memory:
    """The world whose nodes exist only as in-memory state."""

    name = "memory"

    def __init__(self) -> None:
        self.capabilities = CAPABILITIES
        self.foreign = False

    def find_setup_problem(self) -> str | None:
        return None

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return asyncio.run(main)

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> Cluster:
        return MemoryCluster(nodes, directory)


class MemoryCluster(BaseCluster):
    """A `Cluster` of in-memory nodes. `run`, `connect` and `create_client_in_network` need real nodes and
    raise SetupError."""

    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        self.nodes = nodes
        self.capabilities = CAPABILITIES
        self.exits: list[Exit] = []
        self.state: dict[str, Any] = {}
        """State that the system shares between its nodes."""
        self.changed = asyncio.Event()
        """An event that is set, and then replaced, whenever a fault starts or ends."""
        self._directory = directory
        self._in_majority: dict[str, bool] = {}
        """A cache for `is_in_majority`, which every request calls. Cleared on each change."""
        self._running: set[str] = set()
        self._paused: set[str] = set()
        self._subscribers: list[Callable[[Exit], None]] = []
        self._cut: frozenset[Link] = frozenset()

    # --- For the system --------------------------------------------------------------------------------

    def is_responsive(self, node: str) -> bool:
        """Return whether the node's process is running and not paused."""
        return node in self._running and node not in self._paused

    def can_reach(self, node: str, other: str) -> bool:
        """Return whether the links between two nodes are intact in both directions."""
        return (node, other) not in self._cut and (other, node) not in self._cut

    def is_in_majority(self, node: str) -> bool:
        """Return whether the node is responsive, and can reach enough responsive nodes to form a majority."""
        known = self._in_majority.get(node)
        if known is None:
            peers = sum(self.is_responsive(other) and self.can_reach(node, other) for other in self.nodes)
            known = self._in_majority[node] = self.is_responsive(node) and 2 * peers > len(self.nodes)
        return known

    def crash(self, node: str, status: str) -> None:
        """End the node's process with an unexpected exit."""
        self._record_exit(node, status, expected=False)

    # --- Cluster ---------------------------------------------------------------------------------------

    def address(self, node: str) -> str:
        return f"10.0.0.{self.nodes.index(node) + 1}"

    def get_home_directory(self, node: str) -> str:
        return str(self._directory / node)

    async def write(self, node: str, name: str, data: bytes) -> None:
        path = self._directory / node / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)

    async def read(self, node: str, name: str) -> bytes:
        return (self._directory / node / name).read_bytes()

    def get_log_path(self, node: str) -> Path:
        return self._directory / node / "log"

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        self._subscribers.append(callback)

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        if node in self._running:
            raise SetupError(f"{node} is running already")
        log = self.get_log_path(node)
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("a") as file:
            file.write(f"started: {' '.join(argv)}\n")
        self._running.add(node)
        self._notify_cluster_state_changed()

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        self._record_exit(node, "exit status 0", expected=True)

    async def kill(self, node: str) -> None:
        self._record_exit(node, "killed by SIGKILL", expected=True)

    async def pause(self, node: str) -> None:
        self._require_running(node)
        self._paused.add(node)
        self._notify_cluster_state_changed()

    async def resume(self, node: str) -> None:
        self._paused.discard(node)
        self._notify_cluster_state_changed()

    def is_process_running(self, node: str) -> bool:
        return node in self._running

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        raise SetupError("the memory world has no nodes to run commands on")

    async def cut(self, links: Iterable[Link]) -> None:
        self._cut = frozenset(links)
        self._notify_cluster_state_changed()

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        raise SetupError("the memory world has no network")

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        raise SetupError("the memory world has no network")

    async def close(self) -> None:
        for node in sorted(self._running):
            self._record_exit(node, "killed by SIGKILL", expected=True)

    def _require_running(self, node: str) -> None:
        if node not in self._running:
            raise InjectionError(f"{node} is not running")

    def _record_exit(self, node: str, status: str, *, expected: bool) -> None:
        if node in self._running:
            self._running.discard(node)
            self._paused.discard(node)
            record = Exit(node, status, expected)
            self.exits.append(record)
            for callback in self._subscribers:
                callback(record)
            self._notify_cluster_state_changed()

    def _notify_cluster_state_changed(self) -> None:
        self._in_majority.clear()
        self.changed.set()
        self.changed = asyncio.Event()
