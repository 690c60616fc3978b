"""Measure the accuracy of network faults, and their cost for links that they do not affect.

    python benchmarks/links.py [--packets=50000] [--world=netns] [--only=lost]

Each row shapes the link from n1 to n2, sends `--packets` numbered datagrams of 100 bytes at 10,000 per
second, and reports what arrived. The rate limit is tested by sending at twice that rate. The last lines show
the round-trip time between n1 and n3 with and without a fault on another link. A busy machine drops some
packets by itself; the first row, for an unshaped link, shows how many.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import sys
import tempfile
from pathlib import Path
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.worlds import Cluster, Shape, TrafficShapingWorld
from splitbrain.harness.worlds.conformance import ProbeClient

NODES = ("n1", "n2", "n3")
PER_SECOND = 10_000
BYTES = 100

SEND = """
import socket, struct, sys, time
to, count, per_second, size = sys.argv[1], *map(int, sys.argv[2:])
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sock.connect((to, 9000))
began = time.monotonic()
for number in range(count):
    while time.monotonic() < began + number / per_second:
        time.sleep(0.0002)
    sock.send(struct.pack("=Id", number, time.monotonic()).ljust(size))
"""

RECEIVE = """
import json, os, socket, struct, time

def wrong_checksums():
    names, counts = (line.split() for line in open("/proc/net/snmp") if line.startswith("Udp:"))
    return int(dict(zip(names, counts))["InCsumErrors"])

sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
sock.bind(("", 9000))
sock.settimeout(20)
open("receives", "w").close()
before, seen, times, overtaken, last, at = wrong_checksums(), set(), [], 0, -1, []
try:
    while True:
        number, sent = struct.unpack_from("=Id", sock.recv(2000))
        at.append(time.monotonic())
        sock.settimeout(0.5)
        if number not in seen:
            times.append(1000 * (at[-1] - sent))
            overtaken += number < last
            last = max(last, number)
        seen.add(number)
except TimeoutError:
    pass
times.sort()
os.unlink("receives")
print(json.dumps({
    "arrived": len(seen), "again": len(at) - len(seen), "overtaken": overtaken,
    "damaged": wrong_checksums() - before, "seconds": at[-1] - at[0],
    "ms": [times[len(times) * share // 100] for share in (1, 50, 99)],
}))
"""

SHAPES = {
    "ordinary": Shape(),
    "20% lost": Shape(lost=0.2),
    "1% lost": Shape(lost=0.01),
    "20% twice": Shape(twice=0.2),
    "20% late by up to 50 ms": Shape(late=0.2, delay_ms_max=50.0),
    "20% corrupted": Shape(corrupted=0.2),
    "10 ms slower": Shape(latency_ms=10.0),
    "20 ms of jitter": Shape(jitter_ms=20.0),
}
RATE_KBIT = 2000.0


async def send(cluster: Cluster, shape: Shape, count: int, per_second: int, size: int) -> dict[str, Any]:
    """Shape the link, send `count` datagrams from n1, and return n2's statistics about them."""
    await cluster.shape({("n1", "n2"): shape})
    seconds = 60 + count / per_second * 3
    receiving = asyncio.create_task(cluster.run("n2", [sys.executable, "-S", "-c", RECEIVE], seconds))
    while not receiving.done():
        try:
            await cluster.read("n2", "receives")
            break
        except FileNotFoundError:
            await asyncio.sleep(0.01)
    words = [cluster.address("n2"), str(count), str(per_second), str(size)]
    (await cluster.run("n1", [sys.executable, "-S", "-c", SEND, *words], seconds)).check()
    told: dict[str, Any] = json.loads((await receiving).check().stdout)
    return told


async def answer_us(probes: ProbeClient) -> float:
    """Return the round-trip time from n1 to n3 in microseconds: the lowest median of several rounds."""
    rounds = [await probes.ask("n1", "time_exchanges", "s", 500) for _ in range(7)]
    return 1000.0 * min(float(statistics.median(times)) for times in rounds)


async def measure(cluster: Cluster, count: int, only: str) -> None:
    print(f"{'link from n1 to n2':26}  arrived    again  overtaken  damaged   ms later: 1%   50%    99%")
    for name, shape in SHAPES.items():
        if only not in name:
            continue
        told = await send(cluster, shape, count, PER_SECOND, BYTES)
        shares = (100 * told[one] / count for one in ("arrived", "again", "overtaken", "damaged"))
        row = "  ".join(f"{share:7.2f}%" for share in shares)
        print(f"{name:26} {row}   {'  '.join(f'{ms:6.2f}' for ms in told['ms'])}", flush=True)
    if only in "rate":
        size = 1000 - 42  # 1000 bytes with the headers
        wanted = Shape(rate_kbit=RATE_KBIT)
        told = await send(cluster, wanted, 2000, round(2 * RATE_KBIT * 1000 / 8 / 1000), size)
        passed = told["arrived"] * 8 / told["seconds"]
        print(f"{RATE_KBIT:g} kbit/s: {passed:.0f} kbit/s of {2 * RATE_KBIT:g} pass\n")
    probes = ProbeClient(cluster)
    await probes.start()
    assert await probes.try_connect_nodes("n1", "s", "n3")
    for name, links in (
        ("no link is shaped", {}),
        ("n1 to n2 loses 20%", {("n1", "n2"): Shape(lost=0.2), ("n2", "n1"): Shape(lost=0.2)}),
        ("and again none", {}),
    ):
        await cluster.shape(links)
        print(f"an answer between n1 and n3 takes {await answer_us(probes):5.1f} us: {name}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--packets", type=int, default=50_000)
    parser.add_argument("--world", default="netns")
    parser.add_argument("--only", default="", help="those rows whose names have this in them; or rate")
    options = parser.parse_args()
    world = registry.create_world(options.world)
    if not isinstance(world, TrafficShapingWorld):
        parser.error(f"the links of {world.name} are no kernel's")
    print(f"{world.name}: links are shaped by {world.get_traffic_shaper_name()}")

    async def run() -> None:
        with tempfile.TemporaryDirectory() as directory:
            cluster = await world.open(NODES, Path(directory), 0)
            try:
                await measure(cluster, options.packets, options.only)
            finally:
                await cluster.close()

    world.run(run())


if __name__ == "__main__":
    main()
