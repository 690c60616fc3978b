"""Show that a NATS server corrupts a compressed stream when it restarts after a kill.

    python3 nats_compressed_block.py /path/to/nats-server [ROUNDS [COMPRESSION]]

It needs nats-py, and runs three servers on 127.0.0.1. COMPRESSION is s2, or none for comparison. The exit
code is 1 if a server cannot open the stream.
"""

# ruff: noqa: T201

import asyncio
import json
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import nats
from nats.aio.client import Client

T = TypeVar("T")


class Cluster:
    """Three servers on 127.0.0.1, which are named 0, 1 and 2."""

    def __init__(self, program: str, directory: Path) -> None:
        self.program, self.directory = program, directory
        self.servers: dict[int, subprocess.Popen[bytes]] = {}
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(6)]
        addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
        for one in sockets:
            one.close()
        self.urls = [f"nats://{address}" for address in addresses[:3]]
        routes = json.dumps([f"nats://{address}" for address in addresses[3:]])
        for name in range(3):
            (directory / f"{name}.conf").write_text(
                f'server_name: "{name}"\nlisten: "{addresses[name]}"\nlog_file: "{directory}/{name}.log"\n'
                f'jetstream {{store_dir: "{directory}/{name}", sync_interval: always}}\n'
                f'cluster {{name: test, listen: "{addresses[3 + name]}", routes: {routes}}}\n'
            )

    def start(self) -> None:
        for name in range(3):
            self.servers[name] = subprocess.Popen([self.program, "-c", self.directory / f"{name}.conf"])

    def stop(self, how: signal.Signals) -> None:
        for server in self.servers.values():
            server.send_signal(how)
        for server in self.servers.values():
            server.wait()


async def ignore_error(_: Exception) -> None:
    """Keep the library from logging each refused connection."""


async def connect(url: str) -> Client:
    return await nats.connect(url, error_cb=ignore_error, reconnect_time_wait=0.2)


async def retry(request: Callable[[], Awaitable[T]]) -> T:
    """Repeat the request until it succeeds. Raises TimeoutError after 30 s."""
    async with asyncio.timeout(30):
        while True:
            with suppress(nats.errors.Error):
                return await request()
            await asyncio.sleep(0.2)


async def publish(cluster: Cluster, compression: str) -> None:
    """Create the stream if it is missing, and publish 100 messages."""
    client = await connect(cluster.urls[0])
    try:
        streams = client.jetstream(timeout=1)
        await retry(lambda: streams.add_stream(name="log", num_replicas=3, compression=compression))
        for _ in range(100):
            await retry(lambda: streams.publish("log", b"x" * 100))
    finally:
        await client.close()


def report_corruption(directory: Path) -> bool:
    """Print each server's first complaint about the stream, and return whether there was any."""
    found = False
    for name in range(3):
        lines = (directory / f"{name}.log").read_text().splitlines()
        if errors := [line for line in lines if "error reading compression reader" in line]:
            block = (directory / f"{name}/jetstream/$G/streams/log/msgs/1.blk").read_bytes()
            print(f"server {name}: {errors[0].rpartition('] ')[2].strip()}")
            print(f"    1.blk starts with {block[:3]!r}, and has {block.count(b'x' * 100)} raw payloads")
            found = True
    return found


async def run(cluster: Cluster, rounds: int, compression: str) -> int:
    cluster.start()
    await publish(cluster, compression)
    cluster.stop(signal.SIGINT)  # a clean stop leaves a Raft snapshot
    cluster.start()
    for number in range(1, rounds + 1):
        print(f"round {number}", flush=True)
        try:
            await publish(cluster, compression)
        except TimeoutError:
            print("the stream did not answer for 30 s")
        cluster.stop(signal.SIGKILL)
        cluster.start()
        await asyncio.sleep(1)
        if report_corruption(cluster.directory):
            return 1
    return 0


def main(program: str, rounds: str = "30", compression: str = "s2") -> int:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory))
        try:
            return asyncio.run(run(cluster, int(rounds), compression))
        finally:
            cluster.stop(signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
