"""Clients inside a cluster, whatever their library does: over a socket pair, without a cluster."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain import Indeterminate
from splitbrain.harness.worlds import ClientError
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.client_proxy import MODULE, ClientHostConnection
from tests.harness.worlds import odd_clients as odd

ROOT = Path(__file__).parents[3]


def on_host(directory: Path, body: Callable[[ClientHostConnection], Awaitable[None]]) -> None:
    async def main() -> None:
        host = await ClientHostConnection.from_socket(ours, directory / "log")
        try:
            async with asyncio.timeout(30):
                await body(host)
        finally:
            host.close()

    ours, theirs = socket.socketpair()
    with theirs, (directory / "log").open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", MODULE, str(theirs.fileno())],
            pass_fds=[theirs.fileno()],
            stdout=log,
            stderr=log,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
        )
    try:
        asyncio.run(main())
    finally:
        process.wait(10)


async def give_up(call: Awaitable[Any]) -> None:
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.1):
            await call


async def becomes(call: Callable[[], Awaitable[int]], value: int) -> None:
    async with asyncio.timeout(10):
        while await call() != value:  # noqa: ASYNC110 (it is another process that changes it)
            await asyncio.sleep(0.01)


def test_calls_that_are_given_up_leave_no_thread(tmp_path: Path) -> None:
    """As every time-out during a fault does."""

    async def body(host: ClientHostConnection) -> None:
        watcher = await host.create_client(odd.Blocking, ())
        before = await watcher.threads()
        for _ in range(10):
            client = await host.create_client(odd.Blocking, ())
            await give_up(client.sleep(0.3))
            await client.close()
        await becomes(watcher.threads, before)

    on_host(tmp_path, body)


def test_clients_that_need_the_processor_are_made_few_at_a_time(tmp_path: Path) -> None:
    """All at once, each would take as long as all, and be given up."""

    async def body(host: ClientHostConnection) -> None:
        clients = await asyncio.gather(*(host.create_client(odd.Computed, ()) for _ in range(30)))
        assert await clients[0].most() < 15

    on_host(tmp_path, body)


def test_clients_that_wait_for_an_answer_hold_up_no_other(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        waiting = [asyncio.create_task(host.create_client(odd.NeverConnected, ())) for _ in range(10)]
        await asyncio.sleep(0)  # they come first
        assert await (await host.create_client(odd.Blocking, ())).threads() > len(waiting)
        for task in waiting:
            task.cancel()

    on_host(tmp_path, body)


def test_a_client_whose_making_was_given_up_is_closed(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        watcher = await host.create_client(odd.Blocking, ())
        before = await watcher.threads()
        for _ in range(5):
            await give_up(host.create_client(odd.SlowToConnect, ()))
        await becomes(watcher.threads, before)
        assert await watcher.open_connections() == 0

    on_host(tmp_path, body)


def test_a_client_with_coroutines_is_closed_though_a_plain_function_made_it(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        watcher = await host.create_client(odd.Blocking, ())
        client = await host.create_client(odd.connect, ())
        assert await watcher.open_connections() == 1
        await client.close()
        assert await watcher.open_connections() == 0

    on_host(tmp_path, body)


def test_a_client_is_closed_on_the_thread_that_made_it_once_that_is_free(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        watcher, client = (
            await host.create_client(odd.Blocking, ()),
            await host.create_client(odd.BoundToItsThread, ()),
        )
        await give_up(client.sleep(0.5))
        await client.close()
        await becomes(watcher.open_connections, 0)

    on_host(tmp_path, body)


def test_what_a_client_received_before_its_doubt_reaches_the_harness(tmp_path):
    async def body(host):
        with pytest.raises(Indeterminate, match="no acknowledgement") as doubt:
            await (await host.create_client(odd.Blocking, ())).doubts()
        assert doubt.value.received == [7]

    on_host(tmp_path, body)


def test_closing_a_connection_that_is_broken_is_no_bug(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        await (await host.create_client(odd.Broken, ())).close()

    on_host(tmp_path, body)


def test_an_answer_that_cannot_be_unpickled_is_that_calls_error_and_nobody_elses(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        client, other = await host.create_client(odd.Blocking, ()), await host.create_client(odd.Blocking, ())
        with pytest.raises(ClientError, match="cannot unpickle the result: TypeError"):
            await client.error_as_value()
        assert await other.threads()

    on_host(tmp_path, body)


def test_a_library_that_exits_is_told(tmp_path: Path) -> None:
    async def body(host: ClientHostConnection) -> None:
        client = await host.create_client(odd.Blocking, ())
        with pytest.raises(ClientError, match=r"SystemExit: fatal \(.*odd_clients.py:\d+\)"):
            await client.exits()
        assert await client.threads()

    on_host(tmp_path, body)


def test_after_the_process_of_clients_has_ended_the_next_client_gets_another(tmp_path: Path) -> None:
    async def main() -> None:
        cluster = await Netns().open(("n1",), tmp_path)
        try:
            client = await cluster.create_client_in_network(odd.Blocking)
            with pytest.raises(ClientError, match="the client process has exited"):
                await client.ends_its_process()
            assert await (await cluster.create_client_in_network(odd.Blocking)).threads()
        finally:
            await cluster.close()

    asyncio.run(main())


def test_the_process_of_clients_needs_no_library() -> None:
    """On a host that has nothing but Python, each would have to be brought."""
    load = "import sys, splitbrain.harness.worlds.node.client_host"
    loaded = f"{load}; print(*{{name.partition('.')[0] for name in sys.modules}})"
    done = subprocess.run(
        [sys.executable, "-S", "-c", loaded], cwd=ROOT, capture_output=True, text=True, check=True
    )
    ours = set(done.stdout.split()) - sys.stdlib_module_names
    assert {name for name in ours if not name.startswith("_")} == {"splitbrain"}


def test_a_blocked_process_is_frozen_but_one_with_a_blocked_thread_is_not(tmp_path, monkeypatch):
    async def body(host):
        slow, blocking = [await host.create_client(one, ()) for one in (odd.Blocking, odd.WronglyAsync)]
        await give_up(slow.sleep(60))
        assert not await host.is_frozen()
        call = asyncio.create_task(blocking.block_event_loop(pipe))
        with await asyncio.to_thread(pipe.open, "wb"):
            await give_up(call)
            monkeypatch.setattr("splitbrain.harness.worlds.real.client_proxy._FROZEN_SECONDS", 0.1)
            assert await host.is_frozen()

    os.mkfifo(pipe := tmp_path / "pipe")
    on_host(tmp_path, body)
