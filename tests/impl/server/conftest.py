"""Fixtures for the tests of the server."""

from __future__ import annotations

import contextlib
import gc
import os
from collections.abc import AsyncIterator, Callable, Iterator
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


@pytest.fixture(autouse=True)
def _prevent_stalls(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Remove the two stalls that outlast the lease of a `QuickRaft` leader on a busy machine.

    A full garbage collection of pytest's heap stops all agents in this process, and a flush waits for the
    writes of other tests. These agents never lose power, so they need no flush.
    """
    for flush in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, flush, lambda descriptor: None)
    gc.freeze()
    yield
    gc.unfreeze()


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
