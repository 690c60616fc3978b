"""Show that a NATS server loses a stream if it is killed during an update of the stream's configuration.

    python3 nats_update_kill.py /path/to/nats-server

It needs nats-py and strace, and runs one server on 127.0.0.1. The exit code is 1 if the stream is missing
after a restart.
"""

# ruff: noqa: T201, ASYNC220

import asyncio
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import nats
from nats.js import JetStreamContext


async def ignore_error(_: Exception) -> None:
    """Keep the library from logging each refused connection."""


@asynccontextmanager
async def serve(directory: Path, *command: str) -> AsyncIterator[JetStreamContext]:
    """Start a server, connect to it, and kill it at the end."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    (directory / "conf").write_text(
        f'listen: "{address}"\nlog_file: "{directory}/log"\njetstream {{store_dir: "{directory}"}}\n'
    )
    (directory / "log").write_text("")
    with subprocess.Popen([*command, "-c", directory / "conf"], start_new_session=True) as server:
        try:
            client = await nats.connect(f"nats://{address}", error_cb=ignore_error, reconnect_time_wait=0.2)
            yield client.jetstream()
            with suppress(OSError):
                await client.close()
        finally:
            os.killpg(server.pid, signal.SIGKILL)


async def run(program: str, directory: Path) -> int:
    async with serve(directory, program) as streams:
        await streams.add_stream(name="log")
        for _ in range(10):
            acknowledged = (await streams.publish("log", b"message")).seq
    print(f"{acknowledged} messages acknowledged")

    checksum = directory / "jetstream/$G/streams/log/meta.sum.tmp"
    strace = ["strace", "-f", "-o", os.devnull, "-e", "inject=openat:signal=KILL", f"-P{checksum}"]
    async with serve(directory, *strace, program) as streams:
        with suppress(nats.errors.Error):
            await streams.update_stream(name="log", description="new")
            print("the update succeeded, so the server was not killed during it")

    was_missing = False
    for restart in (1, 2):
        async with serve(directory, program) as streams:
            try:
                print(f"restart {restart}: {(await streams.stream_info('log')).state.messages} messages")
            except nats.js.errors.NotFoundError as error:
                print(f"restart {restart}: {error.description}")
                was_missing = True
        if "checksums do not match" in (directory / "log").read_text():
            print("    the log says: checksums do not match")
    async with serve(directory, program) as streams:
        created = await streams.add_stream(name="log", description="new")
        print(f"created again: {created.state.messages} messages")
    return int(was_missing)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(run(sys.argv[1], Path(temporary))))
