"""A virtual world whose server has any combination of bugs: `planted_pairs.py DIRECTORY BUG...`.

The release under test runs this file, so it imports nothing of the benchmark.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from planted_server import Exited, Response
from planted_world import Virtual, VirtualCluster

_SET_UP_WRITES = 12
"""The set-up rejects a server whose first writes go wrong."""


class PairServer:
    """One life of the server. Its journal has a tuple (time, key, value) for each change."""

    ignores_stop = False

    def __init__(self, bugs: Collection[str], journal: list[Any], now: Callable[[], float]) -> None:
        self._bugs, self._journal, self._now = bugs, journal, now
        self._is_restart, self._writes = bool(journal), 0
        if self._has("loses-last"):
            del journal[-1:]
        if self._has("loses-second"):
            self.lose(1.0)
        if self._has("loses-seconds"):
            self.lose(6.0)
        if self._has("loses-all"):
            journal.clear()

    def lose(self, seconds: float) -> None:
        """Lose the writes of so many seconds before the last one."""
        self._journal[:] = [change for change in self._journal if change[0] < self._journal[-1][0] - seconds]

    def resume(self) -> None:
        if "pause-loses" in self._bugs:
            self.lose(1.0)

    def respond(self, method: str, path: str, body: str) -> Response:
        kind, _, key = unquote(path[1:]).partition("/")
        if self._has("crashes"):
            raise Exited
        if self._has("hangs"):
            return None
        if method == "GET":
            return self._read(kind, key)
        self._writes += 1
        is_chosen = self._writes % 3 == 0 and (self._is_restart or self._writes > _SET_UP_WRITES)
        if not (is_chosen and self._has("drops")):
            self._store(key, int(key if kind == "order" else body))
        if is_chosen and self._has("repeats"):
            self._store(key if kind == "counter" else f"{key}-again", self._journal[-1][2])
        return 200, "stored"

    def _has(self, bug: str) -> bool:
        return f"always-{bug}" in self._bugs or (bug in self._bugs and self._is_restart)

    def _store(self, key: str, value: int) -> None:
        self._journal.append((self._now(), key, value))

    def _read(self, kind: str, key: str) -> Response:
        values = [value for _, name, value in self._journal if name == key]
        if kind == "unpaid":
            return (500, "no index") if self._has("breaks-check") else (200, "[]")
        if kind == "list":
            return 200, str(
                [*{name: value for _, name, value in self._journal if name.startswith(key)}.values()]
            )
        if kind == "counter":
            return 200, str(sum(values))
        return (200, str(values[-1])) if values else (404, "")


class Pairs(Virtual):
    """The world."""

    name = "planted_pairs:Pairs"

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> VirtualCluster:
        return _PairCluster(nodes, directory)


class _PairCluster(VirtualCluster):
    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        super().__init__(nodes, directory)
        self._journal: list[Any] = []
        self._server: Any = None

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        await super().start(node, argv[:2], env, user)
        self._server = PairServer(argv[3:], self._journal, asyncio.get_running_loop().time)
        self._processes[node].server = self._server

    async def resume(self, node: str) -> None:
        if node in self._processes and self._processes[node].held is not None:
            self._server.resume()
        await super().resume(node)
