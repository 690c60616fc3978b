"""Show that a NATS server stays unhealthy if it is killed as it deletes or creates a stream, or starts.

    python3 nats_delete_kill.py /path/to/nats-server [delete|create|start]

It needs nats-py, strace, and nats_update_kill.py beside it. The exit code is 1 if /healthz fails.
"""

# ruff: noqa: T201, ASYNC221

import asyncio
import http.client
import os
import socket
import subprocess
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


async def kill_during(step: str, program: str, directory: Path) -> None:
    strace, root = ["strace", "-f", "-o", os.devnull, "-e"], directory / "jetstream/$G/streams"
    if step == "start":
        command = [*strace, "inject=unlinkat:signal=KILL", program, "-c", str(directory / "conf")]
        subprocess.run(command, check=False, timeout=30)
        return
    target = root / {"delete": ".log", "create": "new/meta.sum"}[step]
    async with serve(directory, *strace, "inject=renameat:signal=KILL", f"-P{target}", program) as streams:
        with suppress(nats.errors.Error):
            await (streams.delete_stream("log") if step == "delete" else streams.add_stream(name="new"))
            print("the request succeeded, so the server was not killed during it")


async def run(directory: Path, program: str, step: str = "delete") -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    async with serve(directory, program, f"-m={port}") as streams:
        await streams.add_stream(name="log")
        healths = [is_healthy(port, "before")]

    await kill_during(step, program, directory)
    for restart in (1, 2):
        async with serve(directory, program, f"-m={port}") as streams:
            with suppress(nats.js.errors.NotFoundError):
                await streams.delete_stream("log" if step == "delete" else "new")
            healths.append(is_healthy(port, f"restart {restart}"))
    return int(not all(healths))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(run(Path(temporary), *sys.argv[1:])))
