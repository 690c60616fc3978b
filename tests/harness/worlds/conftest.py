"""Helpers of the worlds' tests: a harness in a process of its own, and what of it is left on the machine."""

from __future__ import annotations

import os
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from tests.support.privileges import require_fuse

MARK = "SPLITBRAIN_TEST_MARK"
"""An environment variable that a harness hands down to everything it starts."""

HARNESS = """
import asyncio, contextlib, sys
from pathlib import Path
from splitbrain.harness.worlds.conformance import DAEMON_PORT, ProbeClient
from splitbrain.harness.faults.file_calls import SyscallFault
from splitbrain.harness.worlds.netns.cluster import Netns

NODES = tuple(f"n{i}" for i in range(1, 6))

async def main():
    print("opening", flush=True)
    world = Netns()
    world.needed = frozenset(sys.argv[2:])
    cluster = await world.open(NODES, Path(sys.argv[1]))
    probes, stack = ProbeClient(cluster), contextlib.AsyncExitStack()
    try:
        await probes.start(*NODES)
        for node in NODES:
            await probes.ask(node, "daemon")
            await probes.ask(node, "pid", port=DAEMON_PORT)
        if "write trap" in world.needed:
            for node in NODES:
                await cluster.arm_syscall_fault(node, SyscallFault("write", "kept", 1, "hold", 600.0))
                _, writer = await stack.enter_async_context(probes.open_connection(node, DAEMON_PORT))
                writer.write(b'["append", "held"]\\n')
                while not await cluster.count_file_calls(node):
                    await asyncio.sleep(0.01)
        print("ready", flush=True)
        for i in range(10**9):
            await cluster.cut([("n1", "n2")] if i % 2 else [])
            await asyncio.sleep(0.001)
    finally:
        await cluster.cut([])
        for node in NODES:
            await probes.ask(node, "pid")
        print("all nodes lived until the end", flush=True)
        await cluster.close()

asyncio.run(main())
"""


class MarkedHarness:
    """A harness with five nodes, each with a daemon that ignores every signal it can."""

    def __init__(self, directory: Path, *needed: str) -> None:
        """`needed`: capabilities that the nodes have only then."""
        self.mark = uuid.uuid4().hex
        self._held: dict[str, int] = {}
        self.process = subprocess.Popen(
            [sys.executable, "-c", HARNESS, str(directory), *needed],
            env={**os.environ, MARK: self.mark, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            stdout=subprocess.PIPE,
            start_new_session=True,
            text=True,
        )

    def await_line(self, line: str) -> None:
        assert self.process.stdout is not None
        assert self.process.stdout.readline() == f"{line}\n"

    def processes(self) -> list[int]:
        """Every process on this machine that descends from the harness, and is not a zombie."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if f"{MARK}={self.mark}".encode() in (process / "environ").read_bytes().split(b"\0"):
                    found.append(int(process.name))
            except OSError:
                pass  # ended meanwhile, or another user's
        return found

    def namespaces(self) -> set[str]:
        """The namespaces that these processes are in and this one is not.

        They are held open from now on: the kernel would give the number of a namespace that is gone to the
        next one, and another test's processes would seem to be left in it.
        """
        own = _namespaces(Path("/proc/self"))
        for pid in self.processes():
            for link in _links(Path(f"/proc/{pid}")):
                try:
                    held = os.open(link, os.O_RDONLY)
                except OSError:
                    continue  # ended meanwhile
                name = os.readlink(f"/proc/self/fd/{held}")
                if name in own or name in self._held:
                    os.close(held)
                else:
                    self._held[name] = held
        return set(self._held)

    def await_nothing_left(self, namespaces: set[str], seconds: float) -> None:
        """Wait until no process of it, and nobody in these namespaces, is left; fail after `seconds`."""
        deadline = time.monotonic() + seconds
        while True:
            everywhere = map(_namespaces, Path("/proc").glob("[0-9]*"))
            left = self.processes(), namespaces & set().union(*everywhere)
            if not any(left):
                return
            assert time.monotonic() < deadline, f"left after {seconds} s: processes, namespaces {left}"
            time.sleep(0.01)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        assert self.process.stdout is not None
        self.process.stdout.close()
        for held in self._held.values():
            os.close(held)


def _links(process: Path) -> list[Path]:
    try:
        return list((process / "ns").iterdir())
    except OSError:
        return []  # ended meanwhile, or another user's


def _namespaces(process: Path) -> set[str]:
    try:
        return {os.readlink(link) for link in _links(process)}
    except OSError:
        return set()  # ended meanwhile, or another user's


@pytest.fixture
def marked_harness(tmp_path: Path) -> Iterator[Callable[[], MarkedHarness]]:
    started: list[MarkedHarness] = []

    def start(*needed: str) -> MarkedHarness:
        if DISK_CAPABILITIES.intersection(needed):
            require_fuse()
        started.append(MarkedHarness(tmp_path, *needed))
        return started[-1]

    yield start
    for harness in started:
        harness.close()
