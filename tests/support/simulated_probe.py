"""The conformance suite's probe for the sim world. It handles the same requests as `conformance.PROBE`.

    python -m tests.support.simulated_probe [stubborn]

It is also an example of a program that uses both ports and asyncio's own streams.
"""

from __future__ import annotations

import asyncio
import errno
import json
import os
import signal
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from splitbrain.harness.worlds.sim.programs import ProcessInterfaces

ARGV = (sys.executable, "-m", "tests.support.simulated_probe")
"""The command line that starts the probe."""

CLIENTS, DATAGRAMS, STREAMS = 7000, 7001, 7002

FILE = "kept"


def program(arguments: Sequence[str]) -> ConformanceProgram:
    return ConformanceProgram("stubborn" in arguments, dict(os.environ))


class ConformanceProgram(asyncio.DatagramProtocol):
    """The test program that the conformance suite runs on each simulated node."""

    def __init__(self, stubborn: bool, environment: dict[str, str]) -> None:
        self._stubborn = stubborn
        self._environment = environment
        self._ports: ProcessInterfaces
        self._datagrams: Any = None
        self._received: Counter[str] = Counter()
        self._streams: dict[str, tuple[asyncio.StreamReader, asyncio.StreamWriter]] = {}
        self._operations: dict[str, Callable[..., Any]] = {
            "pid": os.getpid,
            "environment": environment.get,
            "append": self._append_to_file,
            "sync": self._sync_file,
            "read": self._read_file,
            "clocks": lambda: [self._ports.clock.monotonic_ns() / 1e9, self._ports.clock.wall_ns() / 1e9],
            "say": lambda text: print(text, flush=True),
            "exit": lambda code: os._exit(code),
            "abort": lambda: os.abort(),
            "send": self._send_datagrams,
            "received": lambda: self._received,
            "dial": self._open_connection,
            "exchange": self._send_and_await_echo,
            "time_exchanges": self._measure_round_trips,
        }

    async def __call__(self, ports: ProcessInterfaces) -> int:
        self._ports = ports
        asked = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)
        await ports.network.open_datagram_endpoint(lambda: self, ("0.0.0.0", DATAGRAMS))
        await asyncio.start_server(self._serve_echo, "", STREAMS)
        await asyncio.start_server(self._serve_client, "", CLIENTS)
        print("probe serves", flush=True)
        await asked.wait()
        print("asked to stop", flush=True)
        if self._stubborn:
            await asyncio.Event().wait()
        return 0

    # --- Requests from the harness

    async def _serve_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            operation, *arguments = json.loads(line)
            answer = self._operations[operation](*arguments)
            if isinstance(answer, Awaitable):
                answer = await answer
            writer.write(json.dumps(answer).encode() + b"\n")
        writer.close()

    def _append_to_file(self, text: str) -> str | None:
        try:
            self._ports.disk.append(FILE, text.encode())
        except OSError as error:
            return errno.errorcode[error.errno or 0]
        return None

    async def _sync_file(self) -> str | None:
        try:
            await self._ports.disk.sync(FILE)
        except OSError as error:
            return errno.errorcode[error.errno or 0]
        return None

    def _read_file(self) -> str | None:
        if FILE not in self._ports.disk.list_file_names():
            return None
        return self._ports.disk.read(FILE).decode("latin-1")

    def _send_datagrams(self, to: str, tag: str, count: int) -> None:
        for _ in range(count):
            self._datagrams.sendto(tag.encode(), (to, DATAGRAMS))

    async def _open_connection(self, name: str, to: str) -> bool:
        try:
            async with asyncio.timeout(0.4):
                self._streams[name] = await asyncio.open_connection(to, STREAMS)
        except OSError:  # TimeoutError is one
            return False
        return True

    async def _send_and_await_echo(self, name: str, text: str, timeout: float) -> bool:
        reader, writer = self._streams[name]
        try:
            async with asyncio.timeout(timeout):
                writer.write(text.encode())
                await reader.readuntil(text.encode())
        except (OSError, asyncio.IncompleteReadError):
            return False
        return True

    async def _measure_round_trips(self, name: str, count: int, pause=0.0) -> list[float] | None:
        times = []
        for _ in range(count):
            await asyncio.sleep(pause)
            began = self._ports.clock.monotonic_ns()
            if not await self._send_and_await_echo(name, "ping", 5.0):
                return None
            times.append((self._ports.clock.monotonic_ns() - began) / 1e6)
        return times

    # --- Traffic from other probes

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._datagrams = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        self._received[data.decode()] += 1

    async def _serve_echo(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(100):
            writer.write(data)
        writer.close()
