"""A virtual world whose nodes behave as `planted_system` says: `planted_defaults.py NAME=JSON...`.

The release under test runs this file, so it imports nothing of the benchmark.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from planted_server import ACTED, HttpConnection, Response
from planted_system import System, Traits
from planted_world import Virtual, VirtualCluster

_REFUSAL = 503, "unavailable"


class _Connection(HttpConnection):
    def __init__(self, node: str, system: System) -> None:
        self._node, self._system = node, system

    def handle(self, method: str, path: str, body: str) -> None:
        kind, _, key = unquote(path[1:]).partition("/")
        self.send(self._read(kind, key) if method == "GET" else self._write(kind, key, body))

    def _read(self, kind: str, key: str) -> Response:
        if kind == "leader":
            return 200, self._system.name_leader(self._node)
        if (values := self._system.read(self._node)) is None:
            return _REFUSAL
        if kind == "list":
            return 200, str([value for name, value in values.items() if name.startswith(key)])
        value = values.get(key, 0 if kind == "counter" else None)
        return (404, "") if value is None else (200, str(value))

    def _write(self, kind: str, key: str, body: str) -> Response:
        value = int(key if kind == "order" else body)
        is_accepted = self._system.write(self._node, key, value, is_increment=kind == "counter")
        return (200, "stored") if is_accepted else _REFUSAL


class Defaults(Virtual):
    """The world."""

    name = "planted_defaults:Defaults"
    capabilities = Virtual.capabilities | {"cut"}

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> VirtualCluster:
        return _Cluster(nodes, directory)


class _Cluster(VirtualCluster):
    capabilities = Defaults.capabilities
    _system: System

    def __init__(self, nodes: tuple[str, ...], directory: Path) -> None:
        super().__init__(nodes, directory)
        self._started: set[str] = set()
        self._cuts: set[tuple[str, str]] = set()

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        await super().start(node, argv[:2], env, user)
        if not self._started:
            self._system = self._create_system(argv[2:])
        self._started.add(node)
        self._update_faults()

    def accept(self, node: str) -> asyncio.Protocol:
        return _Connection(node, self._system)

    async def kill(self, node: str) -> None:
        await self._crash_node(node, is_power_cut=False)

    async def power_off(self, node: str) -> None:
        await self._crash_node(node, is_power_cut=True)

    kill_silently = kill

    def explain_kept_connections(self, node: str) -> str | None:
        """Report, as the real worlds do, that a power cut has at least dropped the node's connections."""
        return None

    async def has_written_to_disk(self, node: str) -> bool:
        return self._system.has_written_to_disk(node)

    async def pause(self, node: str) -> None:
        await super().pause(node)
        self._update_faults()

    async def resume(self, node: str) -> None:
        await super().resume(node)
        self._update_faults()

    async def cut(self, links: Any) -> None:
        self._cuts = set(links)
        self._update_faults()

    async def _crash_node(self, node: str, *, is_power_cut: bool) -> None:
        await super().kill(node)
        self._update_faults()
        if node in self._started:
            self._system.crash(node, is_power_cut=is_power_cut)

    def _create_system(self, arguments: Sequence[str]) -> System:
        @cache
        def log_bug() -> None:
            self.get_log_path(self.nodes[0]).write_text(f"{ACTED}\n")

        given = dict(argument.split("=") for argument in arguments)
        traits = Traits(**{name: json.loads(text) for name, text in given.items()})
        return System(traits, sorted(self.nodes), self._loop.time, log_bug)

    def _update_faults(self) -> None:
        if self._started:
            frozen = {node for node, process in self._processes.items() if process.held is not None}
            self._system.set_faults(self._started - self._processes.keys(), frozen, self._cuts)
