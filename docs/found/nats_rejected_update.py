"""Show that NATS rejects an update of a key and also commits it, while a former leader's fsync hangs.

    python3 nats_rejected_update.py /path/to/nats-server

It needs nats-py, strace and permission to trace its servers, of which it runs three on 127.0.0.1. The exit
code is 1 if a rejected update took effect.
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


async def update_key(client: Client) -> bool:
    """Update the key at its current revision, print all replies, and return whether the first is an error."""
    revision = (await retry(lambda: client.jetstream(timeout=1).publish("$KV.keys.key", b"old"))).seq
    print(f"the new leader stored 'old' as revision {revision}")
    replies = await client.subscribe(client.new_inbox())
    headers = {"Nats-Expected-Last-Subject-Sequence": str(revision)}
    await client.publish("$KV.keys.key", b"new", replies.subject, headers)
    bodies = []
    with suppress(TimeoutError):
        while True:
            bodies.append(json.loads((await replies.next_msg(timeout=1)).data))
            print("reply to the update:", bodies[-1].get("error", bodies[-1]))
    return bool(bodies) and "error" in bodies[0]


async def run(cluster: Cluster) -> int:
    cluster.start()
    client = await connect(cluster.urls[0])
    streams = client.jetstream(timeout=1)
    await retry(lambda: streams.create_key_value(bucket="keys", replicas=3))
    await retry(lambda: streams.publish("$KV.keys.key", b"first"))
    leader = int((await streams.stream_info("KV_keys")).cluster.leader)
    await client.close()

    client = await connect(cluster.urls[leader - 1])
    stall = ["-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=60s"]
    tracer = await asyncio.create_subprocess_exec(
        "strace", "-f", "-qq", "-o", "/dev/null", *stall, "-p", str(cluster.servers[leader].pid)
    )
    try:
        await asyncio.sleep(1)
        if tracer.returncode is not None:
            sys.exit("strace could not attach to the leader")
        await client.publish("$KV.keys.key", b"stuck")  # it stays in flight on the stalled leader
        await asyncio.sleep(1)
        for _ in range(20):  # the two replies race, and a client library reads only the first
            if is_rejected := await update_key(client):
                break
    finally:
        with suppress(ProcessLookupError):
            tracer.kill()
        await tracer.wait()
    await asyncio.sleep(3)
    stored = await retry(lambda: client.jetstream(timeout=1).get_last_msg("KV_keys", "$KV.keys.key"))
    print(f"after the stall, the key is {stored.data.decode()!r} at revision {stored.seq}")
    await client.close()
    return int(is_rejected and stored.data == b"new")


def main(program: str) -> int:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory))
        try:
            return asyncio.run(run(cluster))
        finally:
            cluster.stop(signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
