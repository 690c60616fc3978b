"""Measure the time from isolating the leader until the majority completes an operation begun afterwards.

    python benchmarks/failover.py [--cuts=10] [--servers=5] [--clients=2]

The servers are real processes in the `netns` world, and the leader is isolated as by `partition:leader`. On
every node, `--clients` clients alternate between consistent reads and writes, with 10 ms between operations.
A partition lasts until both a read and a write have succeeded. Every node must serve again before the next
one.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import statistics
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis import grudges

OPERATION_SECONDS = 5.0
PAUSE_SECONDS = 0.01
READY_SECONDS = 60.0
CUT_SECONDS_MAX = 30.0


@dataclass(frozen=True, slots=True)
class Success:
    """A successful operation, with its node and its times."""

    node: str
    kind: str
    begun: float
    completed: float


class Load:
    """Clients that read and write on every node, and record their successful operations."""

    def __init__(self, cluster: Cluster, options: Options, clients: int) -> None:
        self.successes: list[Success] = []
        self._cluster = cluster
        self._options = options
        self._system = Proconsul()
        self._more = asyncio.Event()
        self._tasks = [
            asyncio.create_task(self._run(node, f"{node}-{number}"))
            for node in cluster.nodes
            for number in range(clients)
        ]

    async def _run(self, node: str, key: str) -> None:
        kv = await self._system.open_key_value_client(self._cluster, self._options, node)
        try:
            for number in itertools.count():
                begun = time.perf_counter()
                kind = ("read", "write")[number % 2]
                try:
                    async with asyncio.timeout(OPERATION_SECONDS):
                        await (kv.write(key, number) if kind == "write" else kv.read(key))
                except (Refused, Indeterminate, TimeoutError):
                    pass
                else:
                    self.successes.append(Success(node, kind, begun, time.perf_counter()))
                    self._more.set()
                await asyncio.sleep(PAUSE_SECONDS)
        finally:
            await kv.close()

    async def first(self, kind: str, cut: float, lost: str) -> float:
        """Return the seconds from the cut until an operation of this kind, begun afterwards, succeeds.

        Operations on the isolated node, `lost`, do not count.
        """
        async with asyncio.timeout(CUT_SECONDS_MAX):
            while True:
                for success in self.successes:
                    if success.kind == kind and success.begun > cut and success.node != lost:
                        return success.completed - cut
                self._more.clear()
                await self._more.wait()

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for result in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result


async def cut_leader_off(cluster: Cluster, options: Options, load: Load) -> dict[str, float]:
    """Isolate the leader, and then heal. Return the seconds until the first successful read and write."""
    leader = await Proconsul().fetch_leader_node(cluster, options)
    if leader is None:
        raise SystemExit("no leader, though every node serves")
    load.successes.clear()
    await cluster.cut(grudges.complete_grudge(grudges.split_one(cluster.nodes, leader)))
    cut = time.perf_counter()
    served = {kind: await load.first(kind, cut, leader) for kind in ("read", "write")}
    await cluster.cut(())
    await Proconsul().await_ready(cluster, options, READY_SECONDS)
    return served


async def main(cuts: int, servers: int, clients: int) -> None:
    nodes = tuple(f"n{number}" for number in range(1, servers + 1))
    options = Options(nodes, servers)
    with tempfile.TemporaryDirectory(prefix="splitbrain-benchmark-") as directory:
        cluster = await Netns().open(nodes, Path(directory))
        try:
            await asyncio.gather(*(Proconsul().start(cluster, options, node) for node in nodes))
            await Proconsul().await_ready(cluster, options, READY_SECONDS)
            load = Load(cluster, options, clients)
            results = []
            for number in range(1, cuts + 1):
                served = await cut_leader_off(cluster, options, load)
                results.append(served)
                print(f"cut {number}: read after {served['read']:.2f} s, write after {served['write']:.2f} s")
            await load.stop()
        finally:
            await cluster.close()
    print(f"{cuts} cuts of {servers} servers' leader, to the first operation that was begun after the cut:")
    for name, seconds in (
        ("any", [min(served.values()) for served in results]),
        ("read", [served["read"] for served in results]),
        ("write", [served["write"] for served in results]),
    ):
        print(f"  {name:<6} median {statistics.median(seconds):.2f} s, worst {max(seconds):.2f} s")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--cuts", type=int, default=10)
    parser.add_argument("--servers", type=int, default=5)
    parser.add_argument("--clients", type=int, default=2, help="at each node")
    arguments = parser.parse_args()
    asyncio.run(main(arguments.cuts, arguments.servers, arguments.clients))
