"""Measure the overhead of fault-injecting disks while no fault is active.

    python -m benchmarks.disks [--seconds=3] [--rounds=3]

Compares this machine's own disk with a fault-injecting one, in the `netns` world. The table has the best
result of all rounds for file operations on a node, and for the writes per second of three-node clusters with
20 clients.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
import time
from pathlib import Path

from splitbrain.harness import registry
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES

NODES = ("n1", "n2", "n3")
SYSTEMS = ("etcd", "proconsul")
CLIENTS = 20

FILES = """
import json, os, sys, time

def rate(do, seconds=float(sys.argv[1])):
    count, began = 0, time.perf_counter()
    while time.perf_counter() - began < seconds:
        do()
        count += 1
    return count / (time.perf_counter() - began)

file = os.open("data/log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
small, large = bytes(100), bytes(1 << 17)

def synced():
    os.write(file, small)
    os.fdatasync(file)

print(json.dumps({
    "appends of 100 bytes, each synced, a second": rate(synced),
    "appends of 100 bytes a second": rate(lambda: os.write(file, small)),
    "MB written a second": rate(lambda: os.write(file, large)) * len(large) / 1e6,
    "reads of 100 bytes a second": rate(lambda: os.pread(file, 100, 0)),
}))
"""


async def open_cluster(directory: str, disks: bool) -> NetnsCluster:
    world = Netns()
    world.needed = DISK_CAPABILITIES if disks else frozenset()
    return await world.open(NODES, Path(directory))


async def files(disks: bool, seconds: float) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = await open_cluster(directory, disks)
        try:
            await cluster.start("n1", ["sleep", "1000"], {})  # starting a process mounts the disk
            program = [sys.executable, "-S", "-c", FILES, str(seconds / 4)]
            found: dict[str, float] = json.loads((await cluster.run("n1", program, 60.0)).check().stdout)
            return found
        finally:
            await cluster.close()


async def writes(name: str, disks: bool, seconds: float) -> float:
    """Return the system's writes per second, for all clients together."""
    system, options = registry.create_system(name), Options(NODES, servers=len(NODES))
    count = 0

    async def write(client: int) -> None:
        nonlocal count
        kv = await system.open_key_value_client(cluster, options, NODES[client % len(NODES)])
        while time.perf_counter() < end:
            try:
                await kv.write(f"key-{client}", count)
                count += 1
            except (Refused, Indeterminate):
                pass
        await kv.close()

    with tempfile.TemporaryDirectory() as directory:
        cluster = await open_cluster(directory, disks)
        try:
            for step in (system.install, system.start):
                for node in NODES:
                    await step(cluster, options, node)
            await system.await_ready(cluster, options, 60.0)
            end = time.perf_counter() + seconds
            await asyncio.gather(*map(write, range(CLIENTS)))
            return count / seconds
        finally:
            await cluster.close()


async def measure(disks: bool, seconds: float) -> dict[str, float]:
    found = await files(disks, seconds)
    for name in SYSTEMS:
        found[f"{name}: writes a second"] = await writes(name, disks, seconds)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3.0, help="for each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    best: tuple[dict[str, float], dict[str, float]] = ({}, {})
    for _ in range(options.rounds):
        for disks, found in enumerate(best):
            for name, rate in asyncio.run(measure(bool(disks), options.seconds)).items():
                found[name] = max(found.get(name, 0.0), rate)
    print("| | this machine's disk | one that can be harmed |\n|---|---|---|")
    for name, rate in best[0].items():
        print(f"| {name} | {rate:,.0f} | {best[1][name]:,.0f} |")


if __name__ == "__main__":
    main()
