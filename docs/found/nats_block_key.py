"""Show that a NATS server cannot open an encrypted stream after a kill between a new block and its key.

    python3 nats_block_key.py /path/to/nats-server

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
        f'listen: "{address}"\nlog_file: "{directory}/log"\n'
        f'jetstream {{store_dir: "{directory}", key: example}}\n'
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
    blocks = directory / "jetstream/$G/streams/log/msgs"
    strace = ["strace", "-f", "-o", os.devnull, "-e", "inject=openat:signal=KILL"]
    async with serve(directory, *strace, f"-P{blocks}/2.key.tmp", f"-P{blocks}/2.key", program) as streams:
        await streams.add_stream(name="log")
        acknowledged = 0
        with suppress(nats.errors.Error):
            while acknowledged < 100:
                acknowledged = (await streams.publish("log", b"x" * 200_000)).seq
    print(f"{acknowledged} messages acknowledged; files:", *sorted(one.name for one in blocks.iterdir()))

    was_missing = False
    for restart in (1, 2):
        async with serve(directory, program) as streams:
            try:
                print(f"restart {restart}: {(await streams.stream_info('log')).state.messages} messages")
            except nats.js.errors.NotFoundError as error:
                print(f"restart {restart}: {error.description}")
                was_missing = True
        for line in (directory / "log").read_text().splitlines():
            if "corrupt" in line:
                print("   ", line.rpartition("] ")[2].strip())
    return int(was_missing)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(run(sys.argv[1], Path(temporary))))
