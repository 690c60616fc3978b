"""Show that a NATS server stays unhealthy if it is killed during the deletion of a stream.

    python3 nats_delete_kill.py /path/to/nats-server

It needs nats-py, strace, and nats_update_kill.py beside it. The exit code is 1 if /healthz fails.
"""

# ruff: noqa: T201

import asyncio
import http.client
import os
import socket
import sys
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import nats
from nats_update_kill import serve


def is_healthy(port: int, when: str) -> bool:
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET", "/healthz")
        response = connection.getresponse()
        print(f"{when}: {response.status} {response.read().decode()}")
        return response.status == 200


async def run(program: str, directory: Path) -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    async with serve(directory, program, f"-m={port}") as streams:
        await streams.add_stream(name="log")
        healths = [is_healthy(port, "before")]

    hidden = directory / "jetstream/$G/streams/.log"
    strace = ["strace", "-f", "-o", os.devnull, "-e", "inject=renameat:signal=KILL", f"-P{hidden}"]
    async with serve(directory, *strace, program) as streams:
        with suppress(nats.errors.Error):
            await streams.delete_stream("log")
            print("the deletion succeeded, so the server was not killed during it")

    for restart in (1, 2):
        async with serve(directory, program, f"-m={port}") as streams:
            with suppress(nats.js.errors.NotFoundError):
                await streams.delete_stream("log")
            healths.append(is_healthy(port, f"restart {restart}"))
    return int(not all(healths))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(run(sys.argv[1], Path(temporary))))
