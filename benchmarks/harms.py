"""Count the findings on real processes, for 20 harms and for 20 awkward but correct twins.

    python -m benchmarks.harms [--jobs=N] [--keep=DIR] [CASE ...]
    python -m benchmarks.harms --cost

The targets: at least 18 harms get the finding of their kind, at most one twin gets any, and sampling takes
less than 1% of a core for each node. The exit code is 1 if one is missed. A case without a time limit has the
default limit and schedule.

With `--cost` on idle cores, sampling a node took 0.60% of a core with 10 threads, 0.76% with 240, and 0.99%
with 2,000.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time
import zlib
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import NamedTuple

from splitbrain.harness import assembly, store
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.records.finding_rules import FindingRules
from splitbrain.harness.run.sampling import Sampler
from splitbrain.harness.runner import Run, run_and_check, write_record
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.worlds.cluster import SamplingCluster
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.harmed_service import write_system_file


class Case(NamedTuple):
    finding: str
    """A part of the expected finding's title. It is empty for a twin."""
    nemesis: str = "kill:db"
    time_limit: int | None = None


ONCE = "kill:db[start=2 duration=1]"
CASES = {
    "slow-path": Case("latency"),
    "23-times-slower": Case("latency", "kill"),
    "slightly-slow": Case("latency", "pause:db"),
    "slow-third": Case("latency"),
    "slower-each-time": Case("latency", "partition"),
    "slow-after-restart": Case("latency", "kill:api"),
    "slow-and-erratic": Case("latency", ONCE, 8),
    "spins": Case("busy loop", "kill"),
    "polls-closed-socket": Case("busy loop", ONCE, 6),
    "child-spins": Case("busy loop", "pause:db[start=2 duration=2]", 7),
    "spins-after-restart": Case("busy loop", "kill:api"),
    "spins-during-fault": Case("busy loop"),
    "leaks-sockets": Case("descriptors leak"),
    "leaks-threads": Case("Threads leak", "partition"),
    "leaks-pools": Case("descriptors leak", "pause:db"),
    "leaks-one-thread": Case("Threads leak", "kill:db[start=2 duration=1 every=4 times=5]", 22),
    "leaks-processes": Case("Threads leak"),
    "ignores-stop": Case("SIGKILL", "terminate:api"),
    "stop-deadlocks": Case("SIGKILL", "terminate:api", 8),
    "stop-outlasts-grace": Case("SIGKILL", "terminate:api", 8),
    "plain": Case("", "partition,kill,pause"),
    "cold-cache": Case("", "kill"),
    "long-cold-cache": Case("", ONCE, 13),
    "draining-queue": Case(""),
    "always-slow": Case("", "pause:db"),
    "steady-slow-tail": Case(""),
    "growing-table": Case("", "partition", 30),
    "slow-during-fault": Case("", "pause:db"),
    "backlog": Case("", "kill"),
    "long-backlog": Case("", ONCE, 10),
    "busy-start": Case("", "kill:api"),
    "always-busy": Case("", ONCE, 6),
    "periodic-work": Case(""),
    "pool-fills-once": Case(""),
    "replaces-pool": Case("", "pause:db"),
    "lingering-threads": Case("", "partition"),
    "long-lingering-threads": Case(""),
    "opens-data-files": Case("", "kill:db", 30),
    "slow-stop": Case("", "terminate:api", 8),
    "stop-exits-with-1": Case("", "terminate:api", 8),
}

_CHANGING_NODE = """
import socket, sys, threading, time
kept = [socket.create_server(("", 8080))]
for _ in range(int(sys.argv[1]) - 1):
    threading.Thread(target=time.sleep, args=[1000]).start()
while True:
    kept.append(socket.socket())
    time.sleep(0.3)
"""
"""The costliest kind of node, whose descriptors differ in every sample."""
_COST_SECONDS = 15


def run_case(root: Path, seed: int, name: str) -> tuple[str, list[str]]:
    """Return the outcome of a case's run, and the titles of its findings."""
    case, directory = CASES[name], Path(mkdtemp(prefix=f"{name}-", dir=root))
    words = [
        f"--system={write_system_file(directory, name)}",
        f"--seed={zlib.crc32(name.encode(), seed) // 2}",
    ]
    words += [f"--time-limit={case.time_limit}"] if case.time_limit else []
    options = parse_run_options(["--world=netns", *words], "hunt")
    record = resolve.build_test_record(options, "invariant", case.nemesis)
    run = Run(record, assembly.build_test(record), resolve.build_world(options))
    (place := directory / "run").mkdir()
    results = run_and_check(write_record(run, place), place).results
    store.write_results(place, results)
    return results.outcome, [*collect_findings(results.verdicts)]


def count_findings(names: list[str], root: Path, jobs: int, seed: int) -> bool:
    harms: list[bool] = []
    twins: list[bool] = []
    with ProcessPoolExecutor(jobs) as pool:
        for name, (outcome, titles) in zip(
            names, pool.map(partial(run_case, root, seed), names), strict=True
        ):
            if expected := CASES[name].finding:
                harms.append(is_right := any(expected in title for title in titles))
            else:
                twins.append(is_right := not titles and outcome == "valid")
            print(
                f"{name:24} {'right' if is_right else 'WRONG'}  {outcome:8} {'; '.join(titles)}", flush=True
            )
    print(f"{sum(harms)} of {len(harms)} harms got their finding.")
    print(f"{twins.count(False)} of {len(twins)} twins got one, or did not pass.")
    print(f"The load was {os.getloadavg()[1]:.1f} on {os.cpu_count()} cores.")
    return harms.count(False) <= len(harms) // 10 and twins.count(False) <= len(twins) // 20


async def measure_cost(world: Netns, root: Path, threads: int) -> float:
    """Return the share of a core that sampling adds to the harness and to one node's init."""
    cluster = await world.open(["n1"], Path(mkdtemp(dir=root)), 0)

    async def read_seconds() -> float:
        init = await cluster.run("n1", ["cat", "/proc/1/schedstat"])
        return time.process_time() + int(init.stdout.split()[0]) / 1e9

    async def measure_share() -> float:
        before = await read_seconds()
        await asyncio.sleep(_COST_SECONDS)
        return (await read_seconds() - before) / _COST_SECONDS

    try:
        await cluster.start("n1", [sys.executable, "-c", _CHANGING_NODE, str(threads)], {})
        idle = await measure_share()
        assert isinstance(cluster, SamplingCluster)
        sampler = Sampler(cluster, time.monotonic_ns, FindingRules())
        share = await measure_share() - idle
        count = len(sampler.stop().nodes["n1"])
    finally:
        await cluster.close()
    print(f"{threads:5} threads: {share:.2%} of a core, for {count / _COST_SECONDS:.1f} samples a second")
    return share


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("cases", nargs="*", metavar="CASE")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--keep", type=Path, help="keep the runs in this directory")
    parser.add_argument("--cost", action="store_true", help="measure the cost of sampling instead")
    options = parser.parse_args()
    if unknown := [name for name in options.cases if name not in CASES]:
        parser.error(f"no case {unknown[0]}; there are {', '.join(CASES)}")
    with TemporaryDirectory() as temporary:
        root = Path(options.keep or temporary).resolve()
        root.mkdir(parents=True, exist_ok=True)
        if options.cost:
            world = Netns()
            is_met = max(world.run(measure_cost(world, root, threads)) for threads in (10, 240, 2000)) < 0.01
        else:
            is_met = count_findings(options.cases or [*CASES], root, options.jobs, options.seed)
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
