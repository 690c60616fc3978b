"""The conformance suite's infrastructure: the check registry, the probe program and its client."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence, Set
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.harness.support.waiting import Polls, wait_until
from splitbrain.harness.worlds import Cluster, Link, World

NODES = ("n1", "n2", "n3")
ALL_LINKS: tuple[Link, ...] = tuple((a, b) for a in NODES for b in NODES if a != b)

SILENCE_SECONDS = 0.3
PATIENCE_SECONDS = 10.0
"""The timeout for anything that must happen. It allows for a busy machine."""

POWER_CUTS = 12
"""How many power cuts a check makes to see that each keeps the synced data."""
RANDOM_OUTCOME_ATTEMPTS = 100
"""How often a check repeats a fault, at most, while it waits for one of the fault's random outcomes.

A power cut keeps a single unsynced byte once in five times. The attempts miss that once in 10**9 runs.
"""
DATAGRAMS = 20

EXACT_MS = 0.5
"""The tolerance for a link with a latency of 10 ms."""
NOTHING_MS = 0.1
"""The tolerance for a link without added latency."""

PROBE_PORT = 7000
DAEMON_PORT = 7003

PROBE = r"""
import collections, errno, json, os, signal, socket, sys, threading, time

CLIENTS, DATAGRAMS, STREAMS, DAEMON = 7000, 7001, 7002, 7003
received = collections.Counter()
streams = {}

def clocks():
    while True:
        before, wall, after = time.monotonic(), time.time(), time.monotonic()
        if after - before < 0.001:  # or others had the processor in between
            return [before, wall]

def receive_datagrams():
    while True:
        received[datagrams.recv(100).decode()] += 1

def serve_each(server, serve):
    while True:
        stream, _ = server.accept()
        threading.Thread(target=serve, args=(stream,), daemon=True).start()

def echo(stream):
    while data := stream.recv(100):
        stream.sendall(data)

def daemon():
    # Everything a process can do to outlive the one that started it.
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
                signal.signal(number, signal.SIG_IGN)
            serve_each(socket.create_server(("", DAEMON)), answer)
        os._exit(0)
    os.wait()

def run_away():
    # Never the same process for longer than it takes to fork the next.
    if os.fork() == 0:
        while os.fork() == 0:
            with open("data/hops", "a") as file:
                file.write(".")
        os._exit(0)
    os.wait()

def dial(name, to):
    try:
        streams[name] = socket.create_connection((to, STREAMS), timeout=0.4)
    except OSError:
        return False
    return True

def exchange(name, text, timeout):
    stream = streams[name]
    stream.settimeout(timeout)
    try:
        stream.sendall(text.encode())
        heard = b""
        while not heard.endswith(text.encode()):
            heard += stream.recv(100)
    except OSError:
        return False
    return True

def time_exchanges(name, count, pause=0):
    # How long each takes, in milliseconds.
    times = []
    for _ in range(count):
        if pause:
            time.sleep(pause)
        began = time.perf_counter()
        if not exchange(name, "ping", 5.0):
            return None
        times.append(1000 * (time.perf_counter() - began))
    return times

def send(to, tag, count):
    for _ in range(count):
        datagrams.sendto(tag.encode(), (to, DATAGRAMS))

def append(text):
    # The error's name, if it fails; written and nothing more.
    try:
        with open("data/kept", "a") as file:
            file.write(text)
    except OSError as error:
        return errno.errorcode[error.errno]

def sync():
    try:
        for path in ("data/kept", "data"):
            descriptor = os.open(path, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)
    except OSError as error:
        return errno.errorcode[error.errno]

def write(text):
    # Unlike `append`, it does not try again after an error.
    try:
        with open("data/kept", "ab", buffering=0) as file:
            file.write(text.encode())
    except OSError as error:
        return errno.errorcode[error.errno]

def rename(old, new):
    try:
        os.rename(f"data/{old}", f"data/{new}")
    except OSError as error:
        return errno.errorcode[error.errno]

def allocate(megabytes):
    try:
        bytearray(megabytes << 20)
    except MemoryError:
        return False
    return True

def count_continuations(signum, frame):
    global continuations
    continuations += 1

def read():
    # None if there is no such file.
    if not os.path.exists("data/kept"):
        return None
    with open("data/kept", encoding="latin-1") as file:
        return file.read()

OPERATIONS = {
    "pid": os.getpid,
    "environment": os.environ.get,
    "append": append,
    "sync": sync,
    "write": write,
    "rename": rename,
    "read": read,
    "allocate": allocate,
    "continuations": lambda: continuations,
    "clocks": clocks,
    "daemon": daemon,
    "run_away": run_away,
    "say": lambda text: print(text, flush=True),
    "exit": os._exit,
    "abort": os.abort,
    "send": send,
    "received": lambda: received,
    "dial": dial,
    "exchange": exchange,
    "time_exchanges": time_exchanges,
}

def answer(stream):
    for line in stream.makefile("r"):
        operation, *arguments = json.loads(line)
        stream.sendall(json.dumps(OPERATIONS[operation](*arguments)).encode() + b"\n")

def on_term(signum, frame):
    print("asked to stop", flush=True)
    if "stubborn" not in sys.argv:
        os._exit(0)

signal.signal(signal.SIGTERM, on_term)
continuations = 0
signal.signal(signal.SIGCONT, count_continuations)
datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
datagrams.bind(("", DATAGRAMS))
threading.Thread(target=receive_datagrams, daemon=True).start()
threading.Thread(target=serve_each, args=(socket.create_server(("", STREAMS)), echo), daemon=True).start()
clients = socket.create_server(("", CLIENTS))
print("probe serves", flush=True)
serve_each(clients, answer)
"""


PROBE_ARGUMENTS = ("-S", "-c", PROBE)
"""The arguments that make a node's Python run the probe."""


@dataclass(frozen=True)
class ConformanceCheck:
    """A conformance test, which verifies that a world's clusters keep one guarantee of `Cluster`.

    Calling it, as in `await check(world, directory)`, opens a cluster, runs the test, and closes the cluster.
    The nodes run a small Python program, the probe. If they cannot run the default command (`PROBE`), pass
    another one as the argument `probe`.
    """

    name: str
    needs: frozenset[str]
    """The capabilities that a world must have for this check to apply."""
    body: Callable[[ProbeClient], Awaitable[None]]

    @property
    def closes_cluster(self) -> bool:
        """Whether the check closes its cluster, so that later checks cannot reuse it."""
        return self.name.startswith("closing")

    def __str__(self) -> str:
        return self.name

    async def __call__(self, world: World, directory: Path, probe: Sequence[str] | None = None) -> None:
        cluster = await world.open(NODES, directory, 0)
        try:
            await self.body(ProbeClient(cluster, probe))
        finally:
            await cluster.close()


CHECKS: list[ConformanceCheck] = []
"""All registered checks."""


def list_applicable_checks(world: World, besides: Set[str] = frozenset()) -> list[ConformanceCheck]:
    """Return the conformance checks that apply to the world, according to its capabilities.

    `besides` lists capabilities to assume in addition to `world.capabilities`. For a
    `worlds.WorldWithHostSpecificCapabilities`, pass `world.detect_extra_capabilities()`. One of the checks
    verifies that the world refuses the faults that it does not support.
    """
    return [one for one in CHECKS if one.needs <= world.capabilities | besides]


def check(*needs: str) -> Callable[[Callable[[ProbeClient], Awaitable[None]]], None]:
    """Return a decorator that registers a check for worlds that have all the capabilities in `needs`.

    Users select and skip a check by its function's name.
    """

    def register_check(body: Callable[[ProbeClient], Awaitable[None]]) -> None:
        function_name = getattr(body, "__name__")  # noqa: B009 (Callable has no __name__)
        CHECKS.append(ConformanceCheck(function_name, frozenset(needs), body))

    return register_check


class ProbeClient:
    """A client that starts the suite's test program (the probe) on a cluster's nodes, and sends it
    requests."""

    def __init__(self, cluster: Cluster, probe: Sequence[str] | None = None) -> None:
        self.cluster = cluster
        self._probe = probe
        self._rounds = 0

    async def start(self, *nodes: str, arguments: Sequence[str] = ()) -> None:
        """Start the test program on the given nodes (by default, all), and wait until it serves requests."""
        for node in nodes or NODES:
            probe = self._probe or [*self.cluster.get_python_command(node), *PROBE_ARGUMENTS]
            await self.cluster.start(node, [*probe, *arguments], {"PROBE_OF": node})
        await asyncio.gather(*(self.ask(node, "pid") for node in nodes or NODES))

    async def ask(self, node: str, *request: Any, port: int = PROBE_PORT) -> Any:
        """Send one request to the test program on the node, and return its response.

        A refused connection is retried until the suite's timeout.
        """
        async with asyncio.timeout(PATIENCE_SECONDS):
            while True:
                try:
                    async with self.open_connection(node, port) as (reader, writer):
                        return await send_probe_request(reader, writer, *request)
                except ConnectionRefusedError:
                    await asyncio.sleep(0.01)

    async def try_connect_nodes(self, node: str, name: str, other: str) -> bool:
        """Make the test program on `node` open a TCP connection to the node `other`. Return whether that
        worked.

        Later requests refer to the connection by `name`. Failed attempts are retried until the suite's
        timeout.
        """
        address = self.cluster.address(other)
        return await wait_until(lambda: self.ask(node, "dial", name, address), PATIENCE_SECONDS, 0)

    @asynccontextmanager
    async def open_connection(
        self, node: str, port: int = PROBE_PORT
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Open a client connection to the node for the duration of the block."""
        reader = asyncio.StreamReader()
        transport, protocol = await self.cluster.connect(
            lambda: asyncio.StreamReaderProtocol(reader), node, port
        )
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        try:
            yield reader, writer
        finally:
            transport.abort()

    async def is_refusing_connections(self, node: str, port: int = PROBE_PORT) -> bool:
        """Return whether the node refuses a connection to the port."""
        try:
            async with self.open_connection(node, port):
                return False
        except ConnectionRefusedError:
            return True

    async def is_silent(self, node: str) -> bool:
        """Return whether a connection attempt to the node gets no response at all, not even a refusal."""
        try:
            async with asyncio.timeout(SILENCE_SECONDS):
                await self.is_refusing_connections(node)
        except TimeoutError:
            return True
        return False

    async def find_working_links(self, at_least: Collection[Link]) -> set[Link]:
        """Send datagrams over every link, and return the links on which they arrive.

        `at_least` lists the links that are expected to work. The method waits for their datagrams until the
        suite's timeout. It then waits a little longer, in case datagrams arrive on other links too.
        """
        self._rounds += 1
        tag = f"round {self._rounds} from "
        nodes = self.cluster.nodes
        for a in nodes:
            others = [self.cluster.address(b) for b in nodes if a != b]
            await asyncio.gather(*(self.ask(a, "send", address, tag + a, 5) for address in others))

        async def find_links_that_delivered_datagrams() -> set[Link]:
            counts = await asyncio.gather(*(self.ask(node, "received") for node in nodes))
            received = dict(zip(nodes, counts, strict=True))
            return {(a, b) for a in nodes for b in nodes if received[b].get(tag + a)}

        async for _ in Polls(PATIENCE_SECONDS, 0):
            if await find_links_that_delivered_datagrams() >= set(at_least):
                break
        await asyncio.sleep(SILENCE_SECONDS)
        return await find_links_that_delivered_datagrams()

    async def assert_only_links_work(self, links: Collection[Link]) -> None:
        """Assert that datagrams arrive on these links and on no other."""
        passing = await self.find_working_links(links)
        assert passing == set(links), f"{sorted(passing)} pass instead of {sorted(links)}"


async def send_probe_request(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *request: Any
) -> Any:
    """Send one request to the test program over an open connection, and return its decoded response."""
    writer.write(json.dumps(request).encode() + b"\n")
    line = await reader.readline()
    if not line:
        raise ConnectionResetError("the probe ended")
    return json.loads(line)


async def await_and_discard(attempt: Awaitable[Any]) -> None:
    await attempt


async def assert_raises(
    error_type: type[BaseException] | tuple[type[BaseException], ...], attempt: Awaitable[Any]
) -> None:
    try:
        await attempt
    except error_type:
        return
    raise AssertionError(f"no {error_type} was raised")


async def assert_closed(reader: asyncio.StreamReader) -> None:
    async with asyncio.timeout(PATIENCE_SECONDS):
        try:
            assert await reader.read() == b""
        except ConnectionResetError:
            pass
