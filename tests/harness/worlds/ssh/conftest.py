"""Hosts with a real sshd each, and clusters on them."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.worlds.ssh.cluster import Ssh, SshCluster
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.ssh.lab import Lab

Run = Callable[[Coroutine[Any, Any, None]], None]
Body = Callable[[SshCluster], Coroutine[Any, Any, None]]


def world(hosts: object) -> Ssh:
    """Whose `--hosts` are these."""
    made = Ssh()
    made.options["hosts"] = str(hosts)
    return made


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    made = Lab(tmp_path_factory.mktemp("lab"), ("web1", "web2", "web3"))
    yield made
    made.close()


@pytest.fixture(scope="session")
def run(lab: Lab) -> Iterator[Run]:
    """Runs a coroutine on a thread that is in the hosts' network."""
    loop = asyncio.new_event_loop()

    def live() -> None:
        lab.enter()
        loop.run_forever()

    thread = threading.Thread(target=live)
    thread.start()
    yield lambda main: asyncio.run_coroutine_threadsafe(main, loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.run_until_complete(loop.shutdown_default_executor())
    loop.close()


@pytest.fixture(scope="session")
def lent(lab: Lab, run: Run) -> Iterator[Lent]:
    made = Lent(world(lab.config))
    yield made
    run(made.end())


@pytest.fixture
def free(lent: Lent, run: Run) -> None:
    """The hosts are without a run: each has one at a time."""
    run(lent.end())


@pytest.fixture(autouse=True)
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where runs write their hosts down."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "splitbrain" / "hosts"


@pytest.fixture
def opened(lab: Lab, free: None, run: Run, tmp_path: Path) -> Callable[..., None]:
    """Has a coroutine do something with a cluster of its own."""

    def live(body: Body, made: Ssh | None = None, nodes: Sequence[str] = ("n1", "n2")) -> None:
        async def scenario() -> None:
            cluster = await (made or world(lab.config)).open(nodes, tmp_path)
            try:
                await body(cluster)
            finally:
                await cluster.close()

        run(scenario())

    return live


async def until(condition: Callable[[], bool], seconds: float = 20.0) -> None:
    deadline = asyncio.get_running_loop().time() + seconds
    while not condition():
        assert asyncio.get_running_loop().time() < deadline
        await asyncio.sleep(0.02)


async def idle(cluster: SshCluster) -> None:
    """Do nothing with it."""
