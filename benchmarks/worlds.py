"""Measure how long each world takes to start, partition, heal, kill, restart and stop five nodes.

    python benchmarks/worlds.py [--rounds=20] [--hosts=...] [WORLD...]

"up" runs from `open` until a small program on each node responds to its client. "again" is the same for one
node after a kill. "cut" separates n1 n2 | n3 n4 n5, and runs from the call of `Cluster.cut` to its return.
One-time setup, such as building an image or copying the agent, is not timed.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from splitbrain.harness import registry
from splitbrain.harness.worlds import ConfigurableWorld, World
from splitbrain.harness.worlds.conformance import ProbeClient

NODES = ("n1", "n2", "n3", "n4", "n5")
HALVES = [(a, b) for a in NODES for b in NODES if (a in NODES[:2]) != (b in NODES[:2])]


class Clock:
    """A stopwatch that records lap times by name."""

    def __init__(self) -> None:
        self.milliseconds: defaultdict[str, list[float]] = defaultdict(list)
        self._began = 0.0

    def start(self) -> None:
        self._began = time.perf_counter()

    def lap(self, name: str) -> None:
        now = time.perf_counter()
        self.milliseconds[name].append((now - self._began) * 1e3)
        self._began = time.perf_counter()


async def measure(world: World, rounds: int) -> Clock:
    clock = Clock()
    with tempfile.TemporaryDirectory() as directory:
        cluster = await world.open(NODES, Path(directory), 0)
        await ProbeClient(cluster).start(*NODES)
        await cluster.close()
        clock.start()
        cluster = await world.open(NODES, Path(directory), 0)
        try:
            probes = ProbeClient(cluster)
            await probes.start(*NODES)
            clock.lap("up")
            for _ in range(rounds):
                clock.start()
                await cluster.cut(HALVES)
                clock.lap("cut")
                await cluster.cut([])
                clock.lap("heal")
                await cluster.kill("n1")
                clock.lap("kill")
                await probes.start("n1")
                clock.lap("again")
        finally:
            clock.start()
            await cluster.close()
        clock.lap("down")
    return clock


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--hosts", help="those of the ssh world, as `pytest harness/` takes them")
    parser.add_argument("worlds", nargs="*", default=["netns", "docker"], metavar="WORLD")
    options = parser.parse_args()
    for name in options.worlds:
        world = registry.create_world(name)
        if isinstance(world, ConfigurableWorld) and "hosts" in world.options:
            world.options["hosts"] = options.hosts
        if missing := world.find_setup_problem():
            print(f"{name}: {missing}")
            continue
        clock = world.run(measure(world, options.rounds))
        medians = {what: statistics.median(times) for what, times in clock.milliseconds.items()}
        print(f"{name:8}", "  ".join(f"{what} {median:.1f} ms" for what, median in medians.items()))


if __name__ == "__main__":
    main()
