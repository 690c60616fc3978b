"""Measure service discovery at scale on real processes: registrations, lists and blocking queries.

    python benchmarks/services.py [--nodes=100] [--services=10000] [--connections=16] [--seconds=5]
                                  [--command=consul]

Each service has 100 instances, with at most one per node. All servers and clients share this machine's cores.
A "wake" is a blocking query that returns because its service has changed. `--command` measures another
program that accepts Consul's configuration and requests.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import time
from collections.abc import Callable
from functools import partial

import uvloop
from _cluster import HTTP_PORT, PROCONSUL, LocalCluster
from kv import Load, drive, report


def request(method: str, path: str, content: object = None) -> bytes:
    body = b"" if content is None else json.dumps(content).encode()
    head = f"{method} {path} HTTP/1.1\r\nhost: x\r\ncontent-length: {len(body)}\r\n\r\n"
    return head.encode() + body


def registration(nodes: int, services: int, first: int, number: int, port: int = 80) -> bytes:
    """Return the request that registers instance `first + number`, with a health check, on one of the
    nodes."""
    number = (first + number) % services
    node, name = f"node{number % nodes}", f"service{number // nodes}"
    service = {"ID": name, "Service": name, "Tags": ["a", "b"], "Port": port}
    check = {"CheckID": f"of-{name}", "ServiceID": name, "Status": "passing"}
    content = {"Node": node, "Address": f"10.0.0.{number % nodes}", "Service": service, "Check": check}
    return request("PUT", "/v1/catalog/register", content)


class Wakes:
    """A counter of the blocking queries that have returned, with one client watching each service."""

    def __init__(self) -> None:
        self.count = 0

    async def watch(self, address: str, name: str) -> None:
        reader, writer = await asyncio.open_connection(address, HTTP_PORT)
        index = 0
        while True:
            writer.write(request("GET", f"/v1/health/service/{name}?index={index}&wait=60s"))
            head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
            fields = dict(line.split(": ", 1) for line in head.split("\r\n")[1:] if line)
            await reader.readexactly(int(fields.get("content-length", 0)))
            if "transfer-encoding" in fields:  # a real Consul sends long lists in chunks
                while size := int(await reader.readline(), 16):
                    await reader.readexactly(size + 2)
                await reader.readline()
            self.count += index > 0
            index = int(fields["x-consul-index"])


async def woken(address: str, nodes: int, services: int, connections: int, seconds: float) -> tuple[int, int]:
    """Change services while clients watch them. Return the numbers of wakes and of changes."""
    wakes = Wakes()
    names = [f"service{number}" for number in range(services // nodes)]
    watchers = [asyncio.create_task(wakes.watch(address, name)) for name in names]
    await asyncio.sleep(1)
    changes = Load(lambda number: registration(nodes, services, 0, number * 37, 1000 + number))
    await drive(changes, [address], connections, seconds)
    for watcher in watchers:
        watcher.cancel()
    return wakes.count, len(changes.latencies)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--services", type=int, default=10_000)
    parser.add_argument("--connections", type=int, default=16)
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--command", default=PROCONSUL)
    options = parser.parse_args()
    nodes, services = options.nodes, options.services
    print(f"{services:,} instances on {nodes} nodes, 3 servers, {os.cpu_count()} cores")
    print(f"{'':<15} {'ops/s':>7} {'p50 ms':>7} {'p95 ms':>7} {'p99 ms':>7} {'max ms':>7} {'cpu us/op':>9}")
    with (
        LocalCluster(3, options.command) as cluster,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        leader = cluster.leader(cluster.addresses[0])

        follower = next(address for address in cluster.addresses if address != leader)

        def measure(name: str, render: Callable[[int], bytes], seconds: float, server: str = leader) -> Load:
            load = Load(render)
            cpu, began = cluster.cpu_seconds(), time.perf_counter()
            runner.run(drive(load, [server], options.connections, seconds))
            report(name, load, time.perf_counter() - began, cluster.cpu_seconds() - cpu)
            return load

        done = 0
        while done < services:
            fill = partial(registration, nodes, services, done)
            done += measure("register", fill, options.seconds).begun
        of_one = [request("GET", f"/v1/health/service/service{n}?passing") for n in range(services // nodes)]
        measure("one service", lambda number: of_one[number % len(of_one)], options.seconds)
        measure("by a follower", lambda number: of_one[number % len(of_one)], options.seconds, follower)
        everything = request("GET", "/v1/catalog/services")
        measure("all names", lambda number: everything, options.seconds)
        wakes, changes = runner.run(woken(leader, nodes, services, options.connections, options.seconds))
    print(f"{wakes / options.seconds:,.0f} wakes a second by {changes / options.seconds:,.0f} changes")


if __name__ == "__main__":
    main()
