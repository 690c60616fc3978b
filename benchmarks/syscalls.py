"""Measure what it costs to watch a system's calls on its files while none is held.

    python -m benchmarks.syscalls [--system=etcd] [--seconds=5] [--rounds=5]

The table has the median writes per second of a three-node cluster with 20 clients, in the `netns` world. The
filters take turns in each round. Set TMPDIR to choose the disk. The target is a loss of less than 5%.
A loss is the median of the rounds' losses. If the rounds disagree about the target, the result is "unclear".
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import registry
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.worlds.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.worlds.netns.cluster import Netns

NODES = ("n1", "n2", "n3")
CLIENTS = 20
LOSS_MAX = 0.05

FILTERS = {
    "none": frozenset[str](),
    "syncs and renames": SYSCALL_CAPABILITIES - {"write trap"},
    "syncs, renames and writes": SYSCALL_CAPABILITIES,
}


async def measure_write_rate(name: str, needed: frozenset[str], seconds: float) -> float:
    """Return the system's writes per second while the calls of the capabilities `needed` are watched."""
    system, options, world = registry.create_system(name), Options(NODES, servers=len(NODES)), Netns()
    world.needed = needed

    async def count_writes(client: int) -> int:
        kv, count = await system.open_key_value_client(cluster, options, NODES[client % len(NODES)]), 0
        while time.perf_counter() < end:
            with suppress(Refused, Indeterminate):
                await kv.write(f"key-{client}", count)
                count += 1
        await kv.close()
        return count

    with tempfile.TemporaryDirectory() as directory:
        cluster = await world.open(NODES, Path(directory))
        try:
            for step in (system.install, system.start):
                for node in NODES:
                    await step(cluster, options, node)
            await system.await_ready(cluster, options, 60.0)
            end = time.perf_counter() + seconds
            return sum(await asyncio.gather(*map(count_writes, range(CLIENTS)))) / seconds
        finally:
            await cluster.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--system", default="etcd")
    parser.add_argument("--seconds", type=float, default=5.0, help="for each measurement")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    rates: dict[str, list[float]] = {name: [] for name in FILTERS}
    for number in range(1, options.rounds + 1):
        # The order alternates, so that a machine that slows down does not always favour the same filter.
        for name, needed in list(FILTERS.items())[:: 1 if number % 2 else -1]:
            rates[name].append(asyncio.run(measure_write_rate(options.system, needed, options.seconds)))
            print(f"round {number} of {options.rounds}, {name}: {rates[name][-1]:,.0f}", file=sys.stderr)
    print("| watched calls | writes a second | range | loss | target |\n|---|--:|--:|--:|---|")
    for name, found in rates.items():
        median = statistics.median(found)
        losses = [1 - rate / base for rate, base in zip(found, rates["none"], strict=True)]
        loss = f"{statistics.median(losses):.1%} ({min(losses):.0%} to {max(losses):.0%})"
        verdict = "met" if max(losses) < LOSS_MAX else "missed" if min(losses) >= LOSS_MAX else "unclear"
        target = verdict if FILTERS[name] else ""
        print(f"| {name} | {median:,.0f} | {min(found):,.0f} to {max(found):,.0f} | {loss} | {target} |")


if __name__ == "__main__":
    main()
