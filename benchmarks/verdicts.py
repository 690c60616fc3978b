"""Checks that correct proconsul raises no alarm in the simulator, and that scenarios repeat their seeds.

    python -m benchmarks.verdicts --seeds=0:300

Each seed draws a workload, 1 to 7 servers, up to two client agents and one or two datacenters. Even seeds run
under `swarm`, odd ones under `all`. Each run's scenario is written, read back and replayed, and the clients'
events of both runs are compared, with their times. The exit code is 1 if a run fails, a replay differs, or 2%
of the runs or more are `unknown`.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from random import Random

import msgspec

from splitbrain import workloads
from splitbrain.harness.assembly import build_test
from splitbrain.harness.history import Op
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation.sweep import SweepPlan, parse_seeds
from splitbrain.harness.store import KEPT, TestRecord
from splitbrain.harness.workers import capacity

UNKNOWN_SHARE_MAX = 0.02
WAN_LATENCY_MS = 20.0


def draw_run(seed: int) -> TestRecord:
    """Return a run of a workload that proconsul promises in the drawn cluster."""
    random = Random(f"{seed}/verdicts")
    while True:
        workload = random.choice(sorted(workloads.get_workload_class_paths()))
        datacenters = 2 if random.random() < 0.25 else 1
        servers = random.randint(1, 7 if datacenters == 1 else 3)
        plan = SweepPlan(
            workloads=(workload,),
            nemesis="all" if seed % 2 else "swarm",
            nodes=(servers + random.choice((0, 0, 1, 2))) * datacenters,
            servers=servers,
            datacenters=datacenters,
            wan_latency=WAN_LATENCY_MS if datacenters > 1 else 0.0,
            rate=20.0,
        )
        record = plan.build_test_record(workload, seed)
        if build_test(record).promise is not None:
            return record


def client_events(played: scenario.RunResult) -> list[Op]:
    """Return the clients' events without indexes: a replay omits the stops of faults that never began."""
    return [msgspec.structs.replace(op, index=0) for op in played.history.ops if isinstance(op.process, int)]


def run_twice(record: TestRecord) -> tuple[scenario.SimulatedRun, scenario.SimulatedRun]:
    """Run the seed, and then its scenario as read from a file."""
    seeded = scenario.simulate_seed(record)
    saved = msgspec.json.decode(scenario.encode(seeded.scenario), type=scenario.Scenario)
    return seeded, scenario.simulate(saved)


def measure(seed: int) -> tuple[str, bool, str]:
    """Return the seed's outcome, whether its scenario repeats it, and a description."""
    record = draw_run(seed)
    seeded, replayed = run_twice(record)
    repeats = client_events(seeded) == client_events(replayed)
    options = (
        f"--seeds={seed} --workload={record.workload} --nemesis={record.nemesis} --rate={record.rate:g} "
        f"--nodes={len(record.nodes) // record.datacenters} --servers={record.servers} "
        f"--datacenters={record.datacenters}"
    ) + (f" --wan-latency={record.wan_latency:g}" if record.wan_latency else "")
    return seeded.results.outcome, repeats, f"{options}: {seeded.results.summary}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seeds", type=parse_seeds, default=range(300), metavar="A:B")
    parser.add_argument("--jobs", type=int, default=capacity.count_usable_cores())
    options = parser.parse_args()
    outcomes: Counter[str] = Counter()
    differing = 0
    with ProcessPoolExecutor(options.jobs, get_context("spawn")) as pool:
        for number, (outcome, repeats, description) in enumerate(pool.map(measure, options.seeds), 1):
            outcomes[outcome] += 1
            differing += not repeats
            if outcome not in KEPT or not repeats:
                print(f"{outcome}{'' if repeats else ', and the replay differs'}: {description}", flush=True)
            if number % 25 == 0 or number == len(options.seeds):
                print(f"{number} runs: {dict(outcomes)}; {differing} replays differ", flush=True)
    failed = outcomes.keys() - KEPT - {"unknown"}
    return int(bool(failed or differing or outcomes["unknown"] >= UNKNOWN_SHARE_MAX * len(options.seeds)))


if __name__ == "__main__":
    sys.exit(main())
