"""Show how time and memory grow when the work grows tenfold.

    python benchmarks/scale.py [--operations 10000000] [--runs 1000]

It checks a register history with a tenth of `--operations` and with all of them, each in a new process. The
memory is that process's peak, and includes the generated history. It then simulates `--runs` short runs in
one process, and reports after a tenth of them and after all. Times are processor times.
"""

from __future__ import annotations

import argparse
import multiprocessing
import resource
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

from _histories import Kind, generate, history

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.simulation.seeds import SweepPlan, run_seed


def read_peak_megabytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10


def check_history(operations: int) -> tuple[float, int]:
    """Check a history of 1,000 keys and 100 clients. Return the check's seconds, and the peak memory."""
    Linearizable().check(history(generate(Kind(300))))  # load the compiled code
    recorded = history(generate(Kind(operations, 100, 1000, crash_rate=0.01)))
    began = time.process_time()
    verdict = Linearizable().check(recorded)
    assert verdict.valid == "valid", verdict.summary
    return time.process_time() - began, read_peak_megabytes()


def sweep(runs: int) -> Iterator[tuple[int, float, int]]:
    """Simulate `runs` seeds. Yield the runs, seconds and peak memory after a tenth, and at the end."""
    plan = SweepPlan(workloads=("register",), nemesis="kill", nodes=3, servers=3, rate=20.0, time_limit=2.0)
    run_seed(plan, "register", 0)
    began = time.process_time()
    for done in range(1, runs + 1):
        result = run_seed(plan, "register", done)
        assert result.operations, result.summary
        if done % 50 == 0:
            print(f"{done} of {runs} runs", file=sys.stderr)
        if done in (runs // 10, runs):
            yield done, time.process_time() - began, read_peak_megabytes()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--operations", type=int, default=10_000_000)
    parser.add_argument("--runs", type=int, default=1000)
    options = parser.parse_args()
    print("| work | time | peak memory |\n|---|--:|--:|")
    for operations in (options.operations // 10, options.operations):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            seconds, megabytes = pool.submit(check_history, operations).result()
        print(f"| a history of {operations:,} operations | {seconds:.2f} s | {megabytes:,} MB |", flush=True)
    for runs, seconds, megabytes in sweep(options.runs):
        print(f"| {runs:,} simulated runs in one process | {seconds:.0f} s | {megabytes:,} MB |", flush=True)


if __name__ == "__main__":
    main()
