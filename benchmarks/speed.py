"""Measure how much `--speed` shortens a failover, in real time.

    python benchmarks/speed.py [--speed=10] [--trials=3] [SYSTEM...]

Each trial starts a cluster in the `netns` world, with the timeouts that the system ships with. It pauses the
leader, and measures the real time until the adapter names another one. The table has the median of the trials
at normal speed and at the higher one. The exit code is 1 if their ratio exceeds the target of 0.2.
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

from splitbrain.harness import assembly
from splitbrain.harness.errors import Indeterminate, Refused
from splitbrain.harness.execution import find_missing_run_dependency
from splitbrain.harness.options import parse_options, resolve
from splitbrain.harness.options.numbers import parse_count, parse_speed
from splitbrain.harness.run.speed import accelerate_cluster
from splitbrain.harness.run.startup import start_system
from splitbrain.harness.systems import has_settled
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, fast_loop
from splitbrain.harness.worlds.netns.cluster import Netns

RATIO_MAX = 0.2
OPTIONS = {
    "redis-cluster": ["--nodes=6", "--setting=cluster-node-timeout=15000"],
    "zookeeper": ["--nodes=3", "--setting=tickTime=2000", "--setting=syncLimit=5"],
    "etcd": ["--nodes=3"],
    "nats": ["--nodes=3"],
}
"""The options of each system. The settings undo the adapter's shorter timeouts."""
_POLL_SECONDS = 0.2
_TIMEOUT_SECONDS = 120.0


def build_test(system: str, speed: int) -> Test:
    options = parse_options([f"--system={system}", "--world=netns", f"--speed={speed}", *OPTIONS[system]])
    return assembly.build_test(resolve.build_test_record(options, "register", "none"))


async def await_leader(test: Test, cluster: Cluster, former: str | None = None) -> str:
    while True:
        with suppress(Refused, Indeterminate, OSError):
            async with asyncio.timeout(5):
                leader = await test.system.fetch_leader_node(cluster, test.options)
                if leader not in (None, former):
                    return str(leader)
        await asyncio.sleep(_POLL_SECONDS)


async def measure_failover(test: Test, directory: Path) -> float:
    """Return the real seconds from the pause of the leader until another node leads."""
    cluster = await Netns().open(test.nodes, directory, 0)
    try:
        await accelerate_cluster(cluster, test.options.speed)
        await start_system(test, cluster)
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            while not await has_settled(test.system, cluster, test.options):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
        with fast_loop.speed_up_running_loop(test.options.speed):
            async with asyncio.timeout(fast_loop.convert_real_to_loop_seconds(_TIMEOUT_SECONDS)):
                await asyncio.sleep(3)  # so that every node has exchanged heartbeats with the leader
                leader = await await_leader(test, cluster)
                began = time.monotonic()
                await cluster.pause(leader)
                await await_leader(test, cluster, former=leader)
                return time.monotonic() - began
    finally:
        await cluster.close()


def measure_median(system: str, speed: int, trials: int) -> float:
    seconds = []
    for _ in range(trials):
        with tempfile.TemporaryDirectory() as directory:
            seconds.append(Netns().run(measure_failover(build_test(system, speed), Path(directory))))
        print(f"{system} at speed {speed}: {seconds[-1]:.2f} s", file=sys.stderr)
    return statistics.median(seconds)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--speed", type=parse_speed, default=10)
    parser.add_argument("--trials", type=parse_count, default=3)
    parser.add_argument("systems", nargs="*", default=["redis-cluster", "zookeeper"], metavar="SYSTEM")
    arguments = parser.parse_args()
    for system in arguments.systems:
        if system not in OPTIONS:
            parser.error(f"no system {system!r}; there are {', '.join(OPTIONS)}")
        if (missing := find_missing_run_dependency(build_test(system, 1), Netns())) is not None:
            parser.error(missing)
    print(f"{'system':14}{'normal':>10}{f'speed {arguments.speed}':>10}{'ratio':>7}")
    ratios = []
    for system in arguments.systems:
        normal, faster = (measure_median(system, speed, arguments.trials) for speed in (1, arguments.speed))
        ratios.append(faster / normal)
        print(f"{system:14}{normal:8.2f} s{faster:8.2f} s{ratios[-1]:7.2f}", flush=True)
    return int(max(ratios) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
