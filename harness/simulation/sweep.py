"""Simulates many seeds on all cores, tallies the results, and saves each failure as a scenario.

No single seed stops a sweep. A bug in the simulator, a dead worker process and a scenario that cannot be
written are each reported with their seed. Ctrl-C ends the sweep and keeps the results so far.
"""

from __future__ import annotations

import itertools
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from types import FrameType

import msgspec

from splitbrain.harness.assembly import find_workload
from splitbrain.harness.scenarios.names import make_file_stem
from splitbrain.harness.scenarios.scenario import Scenario, write
from splitbrain.harness.simulation.budget import TimeBudget
from splitbrain.harness.simulation.coverage import CoverageTotals
from splitbrain.harness.simulation.pool import start_pool
from splitbrain.harness.simulation.seeds import RATES as RATES
from splitbrain.harness.simulation.seeds import SeedResult as SeedResult
from splitbrain.harness.simulation.seeds import SeedResultWithHistory as SeedResultWithHistory
from splitbrain.harness.simulation.seeds import SweepPlan as SweepPlan
from splitbrain.harness.simulation.seeds import count_faults as count_faults
from splitbrain.harness.simulation.seeds import make_worker_death_result
from splitbrain.harness.simulation.seeds import run_seed as run_seed
from splitbrain.harness.simulation.seeds import run_seed_with_history as run_seed_with_history
from splitbrain.harness.store import Outcome
from splitbrain.harness.workers import capacity

RUNS_PER_PROCESS = 100
"""The number of runs after which worker processes are replaced, in case a simulated program leaks."""
SETUP_ATTEMPTS = 5
"""A sweep ends if this many runs, and one of each workload, fail in setup before any run starts."""


@dataclass
class SweepTotals:
    """The running totals of a sweep."""

    began: float = field(default_factory=time.monotonic)
    seeds: int = 0
    operations: int = 0
    virtual_seconds: float = 0.0
    reached: Counter[str] = field(default_factory=Counter)
    failures: dict[str, list[SeedResult]] = field(default_factory=dict)
    """The failed seeds, by failure signature."""
    allowed: dict[str, list[SeedResult]] = field(default_factory=dict)
    """The seeds that showed an allowed anomaly, by signature."""
    unanswered: list[SeedResult] = field(default_factory=list)
    """Runs that are `unknown` and have no scenario, because no node was left to answer the final reads."""
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    kept: int = 0
    """The number of scenarios that were written."""
    lost: list[str] = field(default_factory=list)
    """The path and the error of each scenario that could not be written."""
    last_kept: Path | None = None
    runs: Counter[str] = field(default_factory=Counter)
    """The number of runs of each workload."""
    coverage: CoverageTotals = field(default_factory=CoverageTotals)
    gave_up: bool = False
    """Whether the sweep ended early, because every run failed in setup."""

    def add_seed_result(self, seed: SeedResult) -> None:
        self.coverage.add_run(seed.coverage)
        seed = msgspec.structs.replace(seed, coverage={})  # too large to keep for every failure
        self.seeds += 1
        self.runs[seed.workload] += 1
        self.operations += seed.operations
        self.virtual_seconds += seed.virtual_seconds
        self.reached.update(seed.reached)
        self.outcomes[seed.outcome] += 1
        if seed.shown is not None:
            kinds = self.allowed if seed.failure is None else self.failures
            kinds.setdefault(seed.shown, []).append(seed)
        elif seed.outcome == "unknown":
            self.unanswered.append(seed)

    @property
    def has_started_run(self) -> bool:
        """Whether any run has got past its setup."""
        return self.operations > 0 or self.outcomes["setup failed"] < self.seeds

    @property
    def elapsed_seconds(self) -> float:
        return time.monotonic() - self.began

    def format_progress_line(self) -> str:
        """Return a one-line progress report."""
        failed, allowed = (sum(map(len, kinds.values())) for kinds in (self.failures, self.allowed))
        unknown = self.outcomes["unknown"]
        failed += len(self.unanswered)
        return (
            f"{self.seeds:,} run{'s' * (self.seeds != 1)}, {self.seeds / self.elapsed_seconds:.1f} a second, "
            f"{self.virtual_seconds / self.elapsed_seconds:.0f} virtual seconds a second, "
            f"{failed - unknown} failed"
            + (f", {unknown} unknown" if unknown else "")
            + (f", {allowed} allowed" if allowed else "")
        )

    def format_summary_lines(self) -> Iterator[str]:
        """Yield the lines of the final summary."""
        yield self.format_progress_line()
        yield f"{self.operations:,} operations in {self.virtual_seconds:,.0f} s of virtual time"
        reached = ", ".join(f"{what} {count:,}" for what, count in sorted(self.reached.items()))
        yield f"reached: {reached or 'no faults'}"
        for shown, seeds in [*sorted(self.failures.items()), *sorted(self.allowed.items())]:
            first = seeds[0]
            yield f"{shown}: {len(seeds)} of {self.seeds}, first of {first.workload}, seed {first.seed}"
            is_traceback = shown.startswith("simulator:")
            for line in first.summary.splitlines() if is_traceback else [first.summary]:
                yield f"    {line}"
        if self.unanswered:
            first = self.unanswered[0]
            yield (
                f"unknown after faults beyond any promise: {len(self.unanswered)} of {self.seeds}, "
                f"first of {first.workload}, seed {first.seed}"
            )
        if self.lost:
            yield f"{len(self.lost)} scenarios could not be written, first {self.lost[0]}"


def sweep(
    plan: SweepPlan,
    seeds: Iterable[int] | None = None,
    *,
    jobs: int | None = None,
    on: str | None = None,
    failures: Path | None = None,
    on_seed: Callable[[SeedResult, SweepTotals], None] = lambda seed, tally: None,
    tally: SweepTotals | None = None,
    budget: float | None = None,
    fail_fast: bool = False,
) -> SweepTotals:
    """Simulate every seed with every workload of the plan, and return the totals.

    The scenario of each failure or allowed anomaly is written at once into the directory `failures`. If `on`
    is the address of a Dask scheduler, its workers run the seeds instead of `jobs` local processes. `on_seed`
    is called after each result. With `fail_fast`, the first failure ends the sweep. It also ends if its
    first runs all fail in setup.

    No run starts after `budget` seconds. The workloads share that time in proportion to their `sweep_weight`
    attributes (default: 1). A budget makes `seeds` optional: each run then gets a new seed.

    Raises `harness.workers.dask.DaskClusterUnavailable` or KeyboardInterrupt. To keep the partial results in
    that case, pass your own `SweepTotals` as `tally`.
    """
    tally = SweepTotals() if tally is None else tally
    shares, deadline = None, None
    if budget is not None:
        shares = TimeBudget(budget, get_sweep_weights(plan))
        work, deadline = shares.schedule_runs(_assign_seeds(plan.workloads, seeds)), shares.deadline
    elif seeds is not None:
        work = ((workload, seed) for seed in seeds for workload in plan.workloads)
    else:
        raise ValueError("a sweep needs seeds or a budget")
    results = _run_seeds(plan, work, jobs or capacity.count_usable_cores(), on, deadline)
    with _set_event_on_ctrl_c() as pressed, closing(results):
        for done in results:
            if shares is not None:
                shares.record_run(done.workload, done.seconds)
            tally.add_seed_result(done)
            if done.scenario is not None and failures is not None:
                _save_scenario(
                    done.scenario, failures / f"{make_file_stem(done.workload)}-{done.seed}.json", tally
                )
            on_seed(done, tally)
            if pressed.is_set():
                raise KeyboardInterrupt
            has_tried_enough = tally.seeds >= SETUP_ATTEMPTS and tally.runs.keys() >= set(plan.workloads)
            tally.gave_up = has_tried_enough and not tally.has_started_run
            if tally.gave_up or (fail_fast and done.failure is not None):
                break
    return tally


def get_sweep_weights(plan: SweepPlan) -> dict[str, float]:
    """Return each workload's relative share of a time budget. Raises ValueError if one is not positive."""
    weights = {name: getattr(find_workload(name), "sweep_weight", 1.0) for name in plan.workloads}
    for name, weight in weights.items():
        if not (isinstance(weight, int | float) and weight > 0):
            raise ValueError(f"the sweep_weight of {name} must be a number above 0, not {weight!r}")
    return weights


def _assign_seeds(workloads: Sequence[str], seeds: Iterable[int] | None) -> dict[str, Iterator[int]]:
    if seeds is None:
        # The workloads share one counter, because runs with the same seed have the same settings and faults.
        return dict.fromkeys(workloads, itertools.count(random.SystemRandom().randrange(10**9)))
    return dict(zip(workloads, itertools.tee(seeds, len(workloads)), strict=True))


@contextmanager
def _set_event_on_ctrl_c() -> Iterator[Event]:
    """Yield an `Event` that is set when the user presses Ctrl-C within the `with` block.

    KeyboardInterrupt alone is unreliable, because Python discards it if it is raised in a finalizer.
    """
    pressed = Event()
    if (
        threading.current_thread() is not threading.main_thread()
        or signal.getsignal(signal.SIGINT) is not signal.default_int_handler
    ):
        yield pressed
        return

    def on_sigint(signal_number: int, frame: FrameType | None) -> None:
        pressed.set()
        signal.default_int_handler(signal_number, frame)

    signal.signal(signal.SIGINT, on_sigint)
    try:
        yield pressed
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _save_scenario(scenario: Scenario, path: Path, tally: SweepTotals) -> None:
    """Write the scenario to `path`, and count it in `tally`.

    A write error, such as a full disk, is recorded in `tally` and does not end the sweep.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write(scenario, path)
    except OSError as error:
        tally.lost.append(f"{path}: {error.strerror}")
    else:
        tally.kept += 1
        tally.last_kept = path


def _run_seeds(
    plan: SweepPlan, work: Iterator[tuple[str, int]], jobs: int, on: str | None, deadline: float | None
) -> Generator[SeedResult]:
    if on is None:
        # A queued seed could start after the deadline.
        return _run_locally(plan, work, jobs, pending_max=2 * jobs if deadline is None else jobs)
    from splitbrain.harness.simulation import dask

    return dask.run_seeds_on_cluster(on, plan, work, deadline)


def _run_locally(
    plan: SweepPlan, work: Iterator[tuple[str, int]], jobs: int, pending_max: int
) -> Generator[SeedResult]:
    if jobs == 1:
        for workload, seed in work:
            yield run_seed(plan, workload, seed)
        return
    pool = start_pool(jobs)
    pending: dict[Future[SeedResult], tuple[str, int]] = {}
    given = 0
    try:
        while True:
            suspects: list[tuple[str, int]] = []
            # Submit only a few at a time: a sweep may have millions of seeds.
            while (
                not suspects
                and len(pending) < pending_max
                and given < jobs * RUNS_PER_PROCESS
                and (item := next(work, None)) is not None
            ):
                given += 1
                try:
                    pending[pool.submit(run_seed, plan, *item)] = item
                except BrokenProcessPool:
                    suspects.append(item)
            if not pending and not suspects:
                if given < jobs * RUNS_PER_PROCESS:
                    return
                pool.shutdown()
                pool, given = start_pool(jobs), 0
                continue
            for future in wait(pending, return_when=FIRST_COMPLETED).done:
                item = pending.pop(future)
                try:
                    result = future.result()
                except BrokenProcessPool:
                    suspects.append(item)
                else:
                    yield result
            if suspects:
                # A dead process fails every pending seed. Run each one alone to find the cause.
                suspects += pending.values()
                pending.clear()
                pool.shutdown()
                for item in suspects:
                    yield _run_in_own_process(plan, *item)
                pool, given = start_pool(jobs), 0
    finally:
        for future in pending:
            future.cancel()
        pool.shutdown()


def _run_in_own_process(plan: SweepPlan, workload: str, seed: int) -> SeedResult:
    """Run one seed in its own process. If the process dies, return that as the seed's failure."""
    began = time.monotonic()
    with start_pool(1) as pool:
        try:
            return pool.submit(run_seed, plan, workload, seed).result()
        except BrokenProcessPool:
            summary = "the process crashed or was killed, and again when the seed ran alone"
            return make_worker_death_result(workload, seed, summary, time.monotonic() - began)


def parse_seeds(text: str) -> Sequence[int]:
    """Parse one seed ("7") or a range that excludes its end ("A:B"). Raises ValueError."""
    first, colon, last = text.partition(":")
    try:
        if not colon:
            return range(int(first), int(first) + 1)
        seeds = range(int(first or 0), int(last))
    except ValueError:
        raise ValueError(f"seeds are a number, or two as A:B, not {text!r}") from None
    if not seeds:
        raise ValueError(f"no seeds from {first} up to {last}")
    return seeds
