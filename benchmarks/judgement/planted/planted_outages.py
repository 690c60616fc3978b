"""A virtual world whose nodes serve when `planted_service` lets them: `planted_outages.py NAME=JSON...`.

The release under test runs this file, so it imports nothing of the benchmark.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from planted_server import ACTED, HttpConnection, Response
from planted_service import Design, Service
from planted_world import Virtual, VirtualCluster

_ERRORS = {"refusal": (503, "unavailable"), "error": (500, "broken"), "timeout": None}
_WORK_SECONDS = 0.02
"""The service handles one request at a time, so that a measurement of its capacity finds a limit."""


class _Backend:
    """The only copy of the data."""

    def __init__(self, service: Service, error: Response) -> None:
        self.service, self._error = service, error
        self._now = asyncio.get_running_loop().time
        self._values: dict[str, int] = {}
        self._listed_at: dict[str, float] = {}
        self._idle_at = 0.0

    def respond(self, node: str, method: str, path: str, body: str) -> tuple[Response, float]:
        """Return the response and its delay."""
        kind, _, key = unquote(path[1:]).partition("/")
        if kind == "leader":
            return (200, self.service.leader), 0.0
        if not self.service.is_serving(node, is_write=method != "GET"):
            return self._error, 0.0
        self._idle_at = max(self._idle_at, self._now()) + _WORK_SECONDS
        delay = self._idle_at - self._now() + self.service.compute_latency_seconds()
        return self._read(kind, key) if method == "GET" else self._write(kind, key, body), delay

    def _read(self, kind: str, key: str) -> Response:
        if kind == "list":
            now = self._now()
            names = [name for name, at in self._listed_at.items() if at <= now and name.startswith(key)]
            return 200, str([self._values[name] for name in names])
        value = self._values.get(key, 0 if kind == "counter" else None)
        return (404, "") if value is None else (200, str(value))

    def _write(self, kind: str, key: str, body: str) -> Response:
        base = self._values.get(key, 0) if kind == "counter" else 0
        self._values[key] = base + int(key if kind == "order" else body)
        self._listed_at[key] = self.service.compute_job_end() if kind == "order" else -math.inf
        return 200, "stored"


class _Connection(HttpConnection):
    def __init__(self, node: str, backend: _Backend) -> None:
        self._node, self._backend = node, backend

    def handle(self, method: str, path: str, body: str) -> None:
        response, delay = self._backend.respond(self._node, method, path, body)
        asyncio.get_running_loop().call_later(delay, self.send, response)


class Outages(Virtual):
    """The world."""

    name = "planted_outages:Outages"
    capabilities = Virtual.capabilities | {"cut"}

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> VirtualCluster:
        return _OutageCluster(nodes, directory)


class _OutageCluster(VirtualCluster):
    capabilities = Outages.capabilities

    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        super().__init__(nodes, directory)
        self._backend: _Backend | None = None
        self._started: set[str] = set()
        self._isolated: set[str] = set()

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        await super().start(node, argv[:2], env, user)
        self._backend = self._backend or self._create_backend(argv[2:])
        self._started.add(node)
        self._update_away()

    def accept(self, node: str) -> asyncio.Protocol:
        assert self._backend is not None
        return _Connection(node, self._backend)

    async def kill(self, node: str) -> None:
        await super().kill(node)
        self._update_away()

    power_off = kill

    async def pause(self, node: str) -> None:
        await super().pause(node)
        self._update_away()

    async def resume(self, node: str) -> None:
        await super().resume(node)
        self._update_away()

    async def cut(self, links: Any) -> None:
        sources = [source for source, _ in set(links)]
        self._isolated = {node for node in sources if 2 * sources.count(node) >= len(self.nodes)} - {"api"}
        self._update_away()

    def _create_backend(self, arguments: Sequence[str]) -> _Backend:
        @cache
        def log_bug() -> None:
            self.get_log_path(self.nodes[0]).write_text(f"{ACTED}\n")

        given = dict(argument.split("=") for argument in arguments)
        design = Design(**{name: json.loads(text) for name, text in given.items()})
        return _Backend(Service(design, sorted(self.nodes), self._loop.time, log_bug), _ERRORS[design.error])

    def _update_away(self) -> None:
        running = {node for node, process in self._processes.items() if process.held is None}
        if self._backend is not None:
            self._backend.service.set_away((self._started - running) | self._isolated)
