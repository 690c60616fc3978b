"""Simulates many seeds on all cores, tallies the results, and saves each failure as a scenario.

No single seed stops a sweep. A bug in the simulator, a dead worker process and a scenario that cannot be
written are each reported with their seed. Ctrl-C ends the sweep and keeps the results so far.
"""

from __future__ import annotations

import itertools
import math
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from types import FrameType

import msgspec

from splitbrain.harness.assembly import find_workload
from splitbrain.harness.records.failure_kinds import ALLOWED_SUFFIX, format_title
from splitbrain.harness.scenarios.files import write_without_replacing
from splitbrain.harness.scenarios.names import make_file_stem
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.simulation.budget import TimeBudget
from splitbrain.harness.simulation.coverage import CoverageTotals
from splitbrain.harness.simulation.seeds import SeedResult, make_worker_death_result
from splitbrain.harness.simulation.seeds import SeedResultWithHistory as SeedResultWithHistory
from splitbrain.harness.simulation.seeds import SweepPlan as SweepPlan
from splitbrain.harness.simulation.seeds import run_seed as run_seed
from splitbrain.harness.simulation.seeds import run_seed_with_history as run_seed_with_history
from splitbrain.harness.store import Outcome
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.dask import DaskWorkerPool
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Job, JobGroup, WorkerPool

RUNS_PER_PROCESS = 100
"""The number of runs after which worker processes are replaced, in case a simulated program leaks."""
SETUP_ATTEMPTS = 5
"""A sweep ends if this many runs, and one of each workload, fail in setup before any run starts."""
_REMOTE_BATCH_SIZE = 16
"""The seeds of a Dask job: enough to amortize a process start, and few enough that a loss costs little."""


@dataclass
class SweepTotals:
    """The running totals of a sweep."""

    began: float = field(default_factory=time.monotonic)
    seeds: int = 0
    operations: int = 0
    virtual_seconds: float = 0.0
    reached: Counter[str] = field(default_factory=Counter)
    failures: dict[str, list[SeedResult]] = field(default_factory=dict)
    """The failed seeds, by `SeedResult.shown`."""
    allowed: dict[str, list[SeedResult]] = field(default_factory=dict)
    """The seeds that showed an allowed anomaly, likewise."""
    unanswered: list[SeedResult] = field(default_factory=list)
    """Runs that are `unknown` and have no scenario, because no node was left to answer the final reads."""
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    kept: int = 0
    """The number of scenarios that were written."""
    lost: list[str] = field(default_factory=list)
    """The path and the error of each scenario that could not be written."""
    last_kept: Path | None = None
    first_kept: dict[str | None, Path] = field(default_factory=dict)
    """The first scenario that was written for each failure key."""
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
        groups: dict[str, list[SeedResult]] = {}
        for seed in itertools.chain(*self.failures.values(), *self.allowed.values()):
            groups.setdefault(seed.key or str(seed.shown), []).append(seed)
        for group in sorted(groups.values(), key=lambda one: (one[0].failure is None, _name_failure(one[0]))):
            first, name = group[0], _name_failure(group[0])
            label = "" if first.shown in (name, first.outcome) else f" ({first.shown})"
            example = f"first of {first.workload}, seed {first.seed}{label}"
            yield f"{name}: {len(group)} of {self.seeds}, {example}"
            is_traceback = first.key is None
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


def format_failure(seed: SeedResult) -> str:
    """Return the line that reports a failed seed."""
    # `failure` ends with the name of the checker or invariant, and the summary may begin with it.
    summary = seed.summary.removeprefix((seed.failure or "").rpartition(": ")[2] + ": ")
    return f"{seed.workload}, seed {seed.seed}: {_name_failure(seed)}: {summary}"


def _name_failure(seed: SeedResult) -> str:
    """Return the outcome and the symptom, as a hunt prints them. A crash of the simulator has no symptom."""
    if seed.key is None:
        return str(seed.shown)
    return f"{seed.outcome}: {format_title(seed.key.removesuffix(ALLOWED_SUFFIX))}"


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
    runs: Iterable[tuple[SweepPlan, int]] | None = None,
) -> SweepTotals:
    """Simulate every seed with every workload of the plan, and return the totals.

    The scenario of each failure or allowed anomaly is written at once into the directory `failures`. If `on`
    is the address of a Dask scheduler, its workers run the seeds instead of `jobs` local processes. `on_seed`
    is called after each result. With `fail_fast`, the first failure ends the sweep. It also ends if its
    first runs all fail in setup.

    No run starts after `budget` seconds. The workloads share that time in proportion to their `sweep_weight`
    attributes (default: 1). A budget makes `seeds` optional: each run then gets a new seed.

    `runs` replaces that choice by a fixed sequence, in which each seed has its own plan of one workload.

    Raises `harness.workers.dask.DaskClusterUnavailable` or KeyboardInterrupt. To keep the partial results in
    that case, pass your own `SweepTotals` as `tally`.
    """
    tally = SweepTotals() if tally is None else tally
    shares, jobs = None, jobs or capacity.count_usable_cores()
    if runs is not None:
        deadline = math.inf if budget is None else time.monotonic() + budget
        in_time = itertools.takewhile(lambda _: time.monotonic() < deadline, runs)
        batches = (SeedBatch(own, [(own.workloads[0], seed)]) for own, seed in in_time)
        results = _run_batches(batches, jobs, on, None)
    elif budget is not None:
        shares = TimeBudget(budget, get_sweep_weights(plan))
        work = shares.schedule_runs(_assign_seeds(plan.workloads, seeds))
        results = _run_seeds(plan, work, jobs, on, shares.deadline)
    elif seeds is not None:
        work = ((workload, seed) for seed in seeds for workload in plan.workloads)
        results = _run_seeds(plan, work, jobs, on, None)
    else:
        raise ValueError("a sweep needs seeds or a budget")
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
    weights = {name: find_workload(name).sweep_weight for name in plan.workloads}
    for name, weight in weights.items():
        if not weight > 0:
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
    """Write the scenario to `path`, or to a numbered name if that has another one, and count it.

    A write error, such as a full disk, is recorded in `tally` and does not end the sweep.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path = write_without_replacing(scenario, path)
    except OSError as error:
        tally.lost.append(f"{path}: {error.strerror}")
    else:
        tally.kept += 1
        tally.last_kept = path
        if not (scenario.key or "").endswith(ALLOWED_SUFFIX):
            tally.first_kept.setdefault(scenario.key, path)


class SeedBatch(Job[SeedResult]):
    """A job that simulates some seeds, and sends the result of each."""

    plan: SweepPlan
    work: list[tuple[str, int]]
    """The (workload, seed) pairs to run."""
    seconds: float | None = None
    """The time after which the remaining pairs are dropped."""

    def run(self, send_update: Callable[[SeedResult], None]) -> None:
        began = time.monotonic()
        for workload, seed in self.work:
            send_update(run_seed(self.plan, workload, seed))
            if self.seconds is not None and time.monotonic() - began >= self.seconds:
                break


def _run_seeds(
    plan: SweepPlan, work: Iterator[tuple[str, int]], jobs: int, on: str | None, deadline: float | None
) -> Generator[SeedResult]:
    size = 1 if on is None else _REMOTE_BATCH_SIZE
    batches = (SeedBatch(plan, batch) for batch in iter(lambda: [*itertools.islice(work, size)], []))
    return _run_batches(batches, jobs, on, deadline)


def _run_batches(
    batches: Iterator[SeedBatch], jobs: int, on: str | None, deadline: float | None
) -> Generator[SeedResult]:
    if on is not None:
        return _run_in_pool(DaskWorkerPool(on), batches, deadline)
    if jobs == 1:
        return (run_seed(batch.plan, *pair) for batch in batches for pair in batch.work)
    pool = LocalPool(jobs, jobs_per_process=RUNS_PER_PROCESS, imports_main=True)
    return _run_in_pool(pool, batches, deadline, retries_alone=True)


def _run_in_pool(
    pool: WorkerPool,
    batches: Iterator[SeedBatch],
    deadline: float | None = None,
    *,
    retries_alone: bool = False,
) -> Generator[SeedResult]:
    """Yield the result of each (workload, seed) pair as it arrives, and close the pool.

    A seed whose process dies has failed. With `retries_alone`, it first gets a new process with no other
    beside it, because the machine may have run out of memory.
    """
    group: JobGroup[SeedBatch] = JobGroup(pool)
    suspects: list[SeedBatch] = []

    def start(plan: SweepPlan, work: list[tuple[str, int]]) -> None:
        group.start(SeedBatch(plan, work, None if deadline is None else deadline - time.monotonic()))

    with closing(group):
        while True:
            room = 0 if suspects else pool.get_concurrency_limit()
            while len(group.running) < room and (batch := next(batches, None)) is not None:
                start(batch.plan, batch.work)
            if not group.running:
                if not suspects:
                    return
                yield from _run_in_pool(LocalPool(1, imports_main=True), iter(suspects))
                suspects.clear()
            for ended in group.wait():
                yield from ended.updates
                if ended.death is None or not (left := ended.job.work[len(ended.updates) :]):
                    continue
                if retries_alone:
                    suspects.append(SeedBatch(ended.job.plan, left))
                    continue
                yield make_worker_death_result(*left[0], ended.death, time.monotonic() - ended.began)
                if left[1:] and (deadline is None or time.monotonic() < deadline):
                    start(ended.job.plan, left[1:])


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
