"""Measure what it costs to watch a system's calls on its files while none is held.

    python -m benchmarks.syscalls [--system=etcd] [--seconds=5] [--rounds=8]

A round starts one three-node cluster for each filter, in the `netns` world. The clusters take turns under the
load of 20 writers, several times a second, so that changes in the machine's speed affect all alike. Set
TMPDIR to choose the disk.

The table has the mean loss of throughput, plus or minus two standard errors. The target is a loss of less
than 5%. If that lies within the range, the result is "unclear".

Programs that are not written in Go lose more than etcd does.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from splitbrain.harness import registry
from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.worlds.netns.cluster import Netns

NODES = ("n1", "n2", "n3")
CLIENTS = 20
LOSS_MAX = 0.05
TURN_SECONDS = 0.25

FILTERS = {
    "none": frozenset[str](),
    "syncs and renames": SYSCALL_CAPABILITIES - {"write trap"},
    "syncs, renames and writes": SYSCALL_CAPABILITIES,
}


async def start_cluster(stack: AsyncExitStack, name: str, needed: frozenset[str]) -> list[KV]:
    """Start a cluster that watches the calls of the capabilities `needed`, and return its clients."""
    system, options, world = registry.create_system(name), Options(NODES, servers=len(NODES)), Netns()
    world.needed = needed
    cluster = await world.open(NODES, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    stack.push_async_callback(cluster.close)
    for step in (system.install, system.start):
        for node in NODES:
            await step(cluster, options, node)
    await system.await_ready(cluster, options, 60.0)
    clients = []
    for number in range(CLIENTS):
        clients.append(await system.open_key_value_client(cluster, options, NODES[number % len(NODES)]))
        stack.push_async_callback(clients[-1].close)
    return clients


async def measure_turn(clients: Sequence[KV]) -> float:
    """Write with all `clients` for one turn, and return the writes per second."""
    began = time.perf_counter()

    async def count_writes(number: int) -> int:
        count = 0
        while time.perf_counter() < began + TURN_SECONDS:
            with suppress(Refused, Indeterminate):
                await clients[number].write(f"key-{number}", count)
                count += 1
        return count

    counts = await asyncio.gather(*map(count_writes, range(len(clients))))
    return sum(counts) / (time.perf_counter() - began)


async def measure_round(system: str, seconds: float) -> dict[str, float]:
    """Return the writes per second with each filter."""
    rates: dict[str, list[float]] = {name: [] for name in FILTERS}
    async with AsyncExitStack() as stack:
        clusters = [(name, await start_cluster(stack, system, needed)) for name, needed in FILTERS.items()]
        for _ in range(1 + math.ceil(seconds / TURN_SECONDS)):
            random.shuffle(clusters)
            for name, clients in clusters:
                rates[name].append(await measure_turn(clients))
    return {name: statistics.mean(turns[1:]) for name, turns in rates.items()}  # the first turn connects


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--system", default="etcd")
    parser.add_argument("--seconds", type=float, default=5.0, help="for each filter in each round")
    parser.add_argument("--rounds", type=int, default=8)
    options = parser.parse_args()
    if options.rounds < 5 or options.seconds <= 0:
        parser.error("--rounds must be at least 5, and --seconds positive")
    rounds = []
    for number in range(1, options.rounds + 1):
        rounds.append(asyncio.run(measure_round(options.system, options.seconds)))
        found = "; ".join(f"{name} {rate:,.0f}" for name, rate in rounds[-1].items())
        print(f"round {number} of {options.rounds}: {found}", file=sys.stderr)
    print("| watched calls | writes a second | loss | target |\n|---|--:|--:|---|")
    for name, needed in FILTERS.items():
        losses = [1 - rates[name] / rates["none"] for rates in rounds]
        loss, margin = statistics.mean(losses), 2 * statistics.stdev(losses) / math.sqrt(len(losses))
        verdict = "met" if loss + margin < LOSS_MAX else "missed" if loss - margin >= LOSS_MAX else "unclear"
        result = f"{loss:.1%} ± {margin:.1%} | {verdict}" if needed else "|"
        print(f"| {name} | {statistics.mean(rates[name] for rates in rounds):,.0f} | {result} |")


if __name__ == "__main__":
    main()
