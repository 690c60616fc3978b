"""Measure the speed of the simulator in virtual seconds per second, and the time of each phase of a seed.

    python -m benchmarks.simulator [--seeds 0:5] [--workload register] [--nemesis partition] [--rate 20]
                                   [--time-limit 30]

Each seed is one run with five proconsul servers and ten clients. Every number is a median over the seeds, in
CPU time (which is least affected by other load) and in real time. The first run imports and compiles code,
and only counts as `start-up`. The phases are:

    simulation  setting up and performing the run
    checks      reading and checking the history
    report      rendering the report, which a sweep skips

`virtual s/s` is virtual time divided by the time of the simulation phase. The counts per virtual second show
how much work was simulated. Only compare times whose counts are equal.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from splitbrain.harness.assembly import build_test
from splitbrain.harness.checker_assembly import build_checkers
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.simulation.sweep import SweepPlan, parse_seeds
from splitbrain.harness.store import TestRecord, write_results, write_test_record
from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.worlds.sim import Sim
from splitbrain.impl.simulation.watch import ClusterInvariantChecker

PHASES = ("simulation", "checks", "report")

CLOCKS: dict[str, Callable[[], float]] = {"processor": time.process_time, "real": time.perf_counter}


@dataclass
class Run:
    """The measurements of one seed."""

    seconds: dict[tuple[str, str], float] = field(default_factory=dict)
    """The duration of each phase, by (clock, phase)."""
    virtual_seconds: float = 0.0
    counts: dict[str, int] = field(default_factory=dict)

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        before = {clock: now() for clock, now in CLOCKS.items()}
        yield
        for clock, now in CLOCKS.items():
            self.seconds[clock, name] = now() - before[clock]


def measure(record: TestRecord) -> Run:
    """Simulate, check and report one run, and time each phase."""
    measured = Run()
    with TemporaryDirectory(prefix="splitbrain-") as folder:
        directory = Path(folder)
        with measured.phase("simulation"):
            world, test = Sim(), build_test(record)
            problems = run_synchronously(test, world, directory, PhaseRecorder())
        with measured.phase("checks"):
            history = History.read(directory / "history.jsonl")
            results = check_history_and_decide_outcome(
                history, build_checkers(test), problems, test.nemesis.safety_only
            )
        with measured.phase("report"):
            write_test_record(directory, record)
            write_results(directory, results)
            report.write(directory)
    if results.outcome != "valid":
        sys.stderr.write(f"seed {record.seed}: {results.outcome}: {results.summary}\n")
    loop, cluster = world.loop, world.cluster
    assert loop is not None and cluster is not None
    datagrams, segments = cluster.count_packets_sent()
    measured.virtual_seconds = loop.now_ns / 1e9
    measured.counts = {
        "operations": results.operations,
        "callbacks": loop.callbacks,
        "datagrams": datagrams,
        "segments": segments,
        "log entries": sum(
            w.committed_entry_count
            for w in cluster.watches.values()
            if isinstance(w, ClusterInvariantChecker)
        ),
    }
    return measured


def main() -> None:
    dispatch.disable_interpreter()
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--seeds", default="0:5", type=parse_seeds, metavar="A:B")
    parser.add_argument("--workload", default="register")
    parser.add_argument("--nemesis", default="partition")
    parser.add_argument("--rate", type=float, default=20.0, metavar="HZ")
    parser.add_argument("--time-limit", type=float, default=30.0, metavar="SECONDS")
    options = parser.parse_args()
    plan = SweepPlan(
        workloads=(options.workload,),
        nemesis=options.nemesis,
        rate=options.rate,
        time_limit=options.time_limit,
        extra={"features": "", "config_style": "0"},  # a drawn feature such as TLS would change the work
    )
    records = [plan.build_test_record(options.workload, seed) for seed in options.seeds]
    first = measure(records[0])
    runs = [measure(record) for record in records]
    width = max(map(len, CLOCKS))
    for clock in CLOCKS:
        of = {phase: median(run.seconds[clock, phase] for run in runs) for phase in PHASES}
        whole = median(sum(run.seconds[clock, phase] for phase in ("simulation", "checks")) for run in runs)
        speed = median(run.virtual_seconds / run.seconds[clock, "simulation"] for run in runs)
        began = sum(first.seconds[clock, phase] - runs[0].seconds[clock, phase] for phase in PHASES)
        phases = ", ".join(f"{phase} {of[phase]:.3f} s" for phase in PHASES)
        print(
            f"{clock:{width}}  {speed:5.1f} virtual s/s, {whole:.3f} s per seed to the verdict "
            f"({phases}; start-up {began:.1f} s)"
        )
    counts = (
        f"{what} {median(r.counts[what] / r.virtual_seconds for r in runs):,.0f}" for what in first.counts
    )
    print(f"per virtual second: {', '.join(counts)}")


if __name__ == "__main__":
    main()
