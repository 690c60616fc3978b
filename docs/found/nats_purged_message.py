"""Show that a NATS server brings back an overwritten message after a purge and a kill.

    python3 nats_purged_message.py /path/to/nats-server

It needs nats-py, and runs one server on 127.0.0.1. The exit code is 1 if the restart changes the stream.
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


async def list_messages(streams: JetStreamContext) -> list[bytes | None]:
    messages = []
    for number in (1, 2, 3):
        with suppress(nats.js.errors.NotFoundError):
            messages.append((await streams.get_msg("keys", number)).data)
    return messages


async def run(program: str, directory: Path) -> int:
    async with serve(directory, program) as streams:
        await streams.add_stream(name="keys", subjects=["a", "b"], max_msgs_per_subject=1)
        for subject, message in (("a", b"a=old"), ("a", b"a=new"), ("b", b"b=kept")):
            await streams.publish(subject, message)
        await streams.purge_stream("keys", keep=1)
        print("after the purge:", before := await list_messages(streams))
        await asyncio.sleep(1)
    async with serve(directory, program) as streams:
        print("after the kill: ", after := await list_messages(streams))
    return int(after != before)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(run(sys.argv[1], Path(temporary))))
