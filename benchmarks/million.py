"""Measure the times and the memory of a cluster with a million keys and 10,000 services.

    python -m benchmarks.million [--keys=1000000] [--services=10000] [--servers=3]
                                 [--commands=proconsul,consul]

Keys have values of 100 bytes, share a prefix in groups of a thousand, and are written 128 at a time. The
services are spread over 100 nodes. A background client writes sequentially, and its slowest write shows the
cluster's longest stall. All servers share this machine's cores. A real Consul is also measured if it is on
PATH.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import json
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

# The benchmarks import each other as top-level modules.
sys.path.insert(0, str(Path(__file__).parent))

from _cluster import HTTP_PORT, PROCONSUL, LocalCluster, await_true, request

AT_A_TIME = 128
FOLDER = 1000
NODES = 100
WRITERS = 4
PATIENCE_SECONDS = 600.0


class Server:
    """An HTTP client for one server, with one connection per thread."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._local = threading.local()

    def __call__(self, method: str, path: str, body: bytes | str = b"") -> bytes:
        """Send a request, and return the response's body.

        Raises OSError or HTTPException if there is no response, and RuntimeError if its status is not 200.
        """
        connection = getattr(self._local, "connection", None)
        if connection is None:
            connection = http.client.HTTPConnection(self.address, HTTP_PORT, timeout=PATIENCE_SECONDS)
            self._local.connection = connection
        try:
            connection.request(method, path, body)
            answer = connection.getresponse()
            content = bytes(answer.read())
        except (OSError, http.client.HTTPException):
            self._local.connection = None
            raise
        if answer.status != 200:
            raise RuntimeError(f"{method} {path[:80]}: {answer.status} {content[:200]!r}")
        return content

    def until_done(self, path: str, body: bytes | str) -> None:
        """Send an idempotent PUT, and retry it until the server returns status 200."""
        while True:
            try:
                self("PUT", path, body)
                return
            except RuntimeError as error:
                print(f"    {error}", flush=True)
                time.sleep(1)

    @property
    def term(self) -> int:
        return int(json.loads(self("GET", "/v1/agent/self"))["Stats"]["raft"]["term"])


def key(number: int) -> str:
    return f"app/{number // FOLDER:04}/{number % FOLDER:03}"


def write_keys(server: Server, keys: int) -> None:
    values = [base64.b64encode(os.urandom(100)).decode() for _ in range(AT_A_TIME)]

    def write(first: int) -> None:
        numbers = range(first, min(keys, first + AT_A_TIME))
        names = [key(number) for number in numbers]
        pairs = [
            {"Verb": "set", "Key": name, "Value": value} for name, value in zip(names, values, strict=False)
        ]
        server.until_done("/v1/txn", json.dumps([{"KV": pair} for pair in pairs]))

    spread(write, range(0, keys, AT_A_TIME))


def register_services(server: Server, services: int) -> None:
    def register(number: int) -> None:
        node, name = f"node{number % NODES}", f"service{number // NODES}"
        content = {
            "Node": node,
            "Address": "10.0.0.1",
            "Service": {"ID": name, "Service": name, "Tags": ["a", "b"], "Port": 80},
            "Check": {"CheckID": f"of-{name}", "ServiceID": name, "Status": "passing"},
        }
        server.until_done("/v1/catalog/register", json.dumps(content))

    spread(register, range(services))


def spread(work: Callable[[int], None], numbers: range) -> None:
    with ThreadPoolExecutor(WRITERS) as pool:
        for _ in pool.map(work, numbers):
            pass


@contextmanager
def measured(what: str, server: Server) -> Iterator[None]:
    """Print the duration of the block, and the slowest background write during it."""
    over = threading.Event()
    longest, failed = 0.0, 0

    def write() -> None:
        nonlocal longest, failed
        while not over.is_set():
            begun = time.perf_counter()
            try:
                server("PUT", "/v1/kv/other", str(begun))
            except (OSError, http.client.HTTPException, RuntimeError):
                failed += 1
            longest = max(longest, time.perf_counter() - begun)
            time.sleep(0.01)

    term = server.term
    writer = threading.Thread(target=write)
    writer.start()
    begun = time.perf_counter()
    try:
        yield
    finally:
        seconds = time.perf_counter() - begun
        over.set()
        writer.join()
    notes = f"{failed} writes failed" if failed else ""
    if server.term != term:
        notes = f"{notes}, another election".removeprefix(", ")
    print(f"{what:<28} {seconds:>8.2f} s   longest write {longest:6.2f} s   {notes}", flush=True)


def memory(cluster: LocalCluster, address: str) -> int:
    """Return the server's proportional set size (PSS) in bytes."""
    rollup = Path(f"/proc/{cluster.pid(address)}/smaps_rollup").read_text()
    return next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:")) * 1024


def measure(command: str, keys: int, services: int, servers: int) -> None:
    with LocalCluster(servers, command) as cluster:
        leader = cluster.leader(cluster.addresses[0])
        server = Server(leader)
        with measured(f"write {keys:,} keys", server):
            write_keys(server, keys)
        with measured(f"register {services:,} services", server):
            register_services(server, services)
        print(f"{'memory of the leader':<28} {memory(cluster, leader) / 1e6:>8,.0f} MB")
        for what, path in (
            ("one key", "/v1/kv/app/0000/000"),
            ("a folder", "/v1/kv/app/0000/?recurse"),
            ("names of all keys", "/v1/kv/?keys"),
            ("all keys", "/v1/kv/?recurse"),
            ("names of all services", "/v1/catalog/services"),
            ("one service", "/v1/health/service/service0?passing"),
        ):
            with measured(what, server):
                server("GET", path)
        with measured("snapshot save", server):
            archive = server("GET", "/v1/snapshot")
        print(f"{'its size':<28} {len(archive) / 1e6:>8,.0f} MB")
        with measured("snapshot restore", server):
            server.until_done("/v1/snapshot", archive)
        # The leader may have changed.
        follower = next(one for one in cluster.addresses if one != cluster.leader(one))
        server = Server(next(one for one in cluster.addresses if one != follower))
        with measured("restart of a follower", server):
            cluster.kill(follower)
            cluster.start(follower)
            await_answer(follower, keys, "?stale")
        begun = time.perf_counter()
        for address in cluster.addresses:
            cluster.kill(address)
        for address in cluster.addresses:
            cluster.start(address)
        for address in cluster.addresses:
            await_answer(address, keys, "?consistent")
        print(f"{'restart of all':<28} {time.perf_counter() - begun:>8.2f} s")


def await_answer(address: str, keys: int, how: str) -> None:
    """Wait until the server serves the last key. The first key is visible before the log is fully
    replayed."""
    await_true(
        lambda: request(address, "GET", f"/v1/kv/{key(keys - 1)}{how}")[0] == 200,
        f"{address} to serve",
        PATIENCE_SECONDS,
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--services", type=int, default=10_000)
    parser.add_argument("--servers", type=int, default=3, help="at least 2: one of them is restarted alone")
    parser.add_argument("--commands", default="proconsul,consul", help="by comma")
    options = parser.parse_args()
    for command in options.commands.split(","):
        if command != "proconsul" and shutil.which(command) is None:
            print(f"{command} is not on PATH")
            continue
        print(f"{command}, {options.servers} servers", flush=True)
        measure(
            PROCONSUL if command == "proconsul" else command, options.keys, options.services, options.servers
        )


if __name__ == "__main__":
    main()
