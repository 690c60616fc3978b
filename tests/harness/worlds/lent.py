"""Lends one cluster to many checks: containers and hosts take longer to come up than most checks take."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds import NO_SKEW, Cluster, World


class Lent:
    """A world whose cluster stays. What a check left on it is removed; one that closes it by itself needs the
    world itself."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._cluster: Any = None
        self.name, self.capabilities, self.foreign = world.name, world.capabilities, world.foreign
        self.find_setup_problem, self.run = world.find_setup_problem, world.run

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> Cluster:
        if self._cluster is None:
            self._cluster = await self._world.open(tuple(nodes), directory, seed)
            self._close, self._cluster.close = self._cluster.close, self._tidy
        cluster: Cluster = self._cluster
        return cluster

    async def _tidy(self) -> None:
        await self._cluster.cut([])
        if "loss" in self._cluster.capabilities:
            await self._cluster.shape({})
        for node in self._cluster.nodes:
            if "clock offset" in self._cluster.capabilities:
                await self._cluster.set_clock(node, NO_SKEW)
            await self._cluster.kill(node)
            if "full disk" in self._cluster.capabilities:
                await self._cluster.set_disk_condition(node, "ordinary")
            await self._cluster.wipe(node)  # which first takes out a disk that is mounted there
            home = self._cluster.get_home_directory(node)
            await self._cluster.run(node, ["sh", "-c", f"rm -rf {home}/* && mkdir {home}/data"])
            self._cluster.get_log_path(node).unlink(missing_ok=True)
        self._cluster.exits.clear()
        self._cluster._subscribers.clear()

    async def end(self) -> None:
        """The next to open it gets another cluster."""
        if self._cluster is not None:
            self._cluster = None
            await self._close()
