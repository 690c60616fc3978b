"""Fixtures for the tests of the server."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.raft import Raft
from tests.support.agents import (
    Cluster,
    ClusterFactory,
    QuickRaft,
    eventually,
)


@pytest.fixture
def anyio_backend() -> tuple[str, dict[str, Any]]:
    return "asyncio", {"use_uvloop": True}


@pytest.fixture
def cluster(tmp_path: Path) -> ClusterFactory:
    """`async with cluster(servers, clients, **settings) as c:` settings are AgentConfig's."""

    @contextlib.asynccontextmanager
    async def run(
        servers: int, clients: int = 0, *, raft: type[Raft] = QuickRaft, **settings: Any
    ) -> AsyncIterator[Cluster]:
        running = Cluster(servers, clients, tmp_path, raft, settings)
        try:
            await running.start()
            yield running
        finally:
            await running.stop()

    return run


@pytest.fixture(name="eventually")
def eventually_fixture() -> Callable[..., Any]:
    return eventually
