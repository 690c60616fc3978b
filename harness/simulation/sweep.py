"""Many seeds, over all cores: what was reached, how fast, and every failure kept as a scenario.

A sweep goes on whatever becomes of one seed: a bug of the simulator's own, the death of the process that ran
it, a scenario that cannot be written are each told with the seed that it was. Ctrl-C ends it, with what is
known by then.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from threading import Event
from types import FrameType
from typing import NamedTuple

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.assembly import record_of
from splitbrain.harness.assembly import workload as workload_of
from splitbrain.harness.faults.timeline import hits, is_start
from splitbrain.harness.options import SIMULATED_WORLD, Options, options_for, resolve
from splitbrain.harness.simulation.names import file_stem
from splitbrain.harness.simulation.scenario import Scenario, Simulated, simulate_seed, write
from splitbrain.harness.store import KEPT, Outcome, TestRecord
from splitbrain.harness.store.spec import BaseSpec, Spec, node_names
from splitbrain.harness.workers import capacity

RATES = (10.0, 20.0, 20.0, 60.0, 200.0)
"""Operations per second: where much is to happen in a run, and where operations are to meet each other."""


RUNS_OF_A_PROCESS = 100
"""Then others take their places: each run leaves some megabytes behind."""


class Plan(BaseSpec, frozen=True, kw_only=True):
    """What all seeds of a sweep have in common."""

    workloads: tuple[str, ...]
    nemesis: str = "swarm"
    nodes: int = 5
    """In all datacenters together."""
    rate: float | None = None
    """None: another for each seed, of `RATES`."""
    time_limit: float | None = None
    """None: the workload's."""
    interval: float | None = None

    @classmethod
    def from_options(cls, options: Options, workloads: Iterable[str]) -> Plan:
        """Return the plan that validated options describe."""
        given = resolve.fields(options)
        swept = {option.field for option in options_for("sweep")} - {"workload"}
        fields = {name: value for name, value in given.items() if name in swept}
        return cls(**fields | {"workloads": tuple(workloads), "nodes": len(given["nodes"])})

    def record(self, workload: str, seed: int) -> TestRecord:
        """Return the record of one run. The seed draws the rate and the settings that are left open."""
        random = Random(f"{seed}/knobs")
        knobs = registry.system(self.system).knobs(random)
        fields = msgspec.structs.asdict(self) | {
            "seed": seed,
            "world": SIMULATED_WORLD,
            "workload": workload,
            "nodes": node_names(self.nodes, self.datacenters),
            "rate": self.rate or random.choice(RATES),
            "time_limit": self.time_limit or workload_of(workload).time_limit,
            "extra": {**knobs, **self.extra},
        }
        del fields["workloads"]
        drawn = [name for name in knobs if name not in self.extra]
        return msgspec.structs.replace(record_of(Spec(**fields)), drawn=drawn)


class Seed(msgspec.Struct, frozen=True):
    """What came of one seed and workload."""

    workload: str
    seed: int
    outcome: Outcome
    shown: str | None
    """`Simulated.shown`, or what became of the simulator."""
    summary: str
    scenario: Scenario | None
    """If it shows anything."""
    operations: int
    reached: dict[str, int]
    """Faults that hit anything and departures that happened, by kind."""
    virtual_seconds: float
    seconds: float

    @property
    def failure(self) -> str | None:
        """What it shows, unless that is allowed."""
        return None if self.outcome in KEPT else self.shown


@dataclass
class Tally:
    """A sweep as it stands."""

    began: float = field(default_factory=time.monotonic)
    seeds: int = 0
    operations: int = 0
    virtual_seconds: float = 0.0
    reached: Counter[str] = field(default_factory=Counter)
    failures: dict[str, list[Seed]] = field(default_factory=dict)
    """By kind."""
    allowed: dict[str, list[Seed]] = field(default_factory=dict)
    """What is no failure, and was shown, by kind."""
    unanswered: list[Seed] = field(default_factory=list)
    """Runs that are `unknown` and have no scenario, because no node was left to answer the final reads."""
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    kept: int = 0
    """Scenarios that were written,"""
    lost: list[str] = field(default_factory=list)
    """and those that were not: the file, and why."""

    def add(self, seed: Seed) -> None:
        self.seeds += 1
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
    def seconds(self) -> float:
        return time.monotonic() - self.began

    def line(self) -> str:
        """How it goes, in a line."""
        failed, allowed = (sum(map(len, kinds.values())) for kinds in (self.failures, self.allowed))
        unknown = self.outcomes["unknown"]
        failed += len(self.unanswered)
        return (
            f"{self.seeds:,} run{'s' * (self.seeds != 1)}, {self.seeds / self.seconds:.1f} a second, "
            f"{self.virtual_seconds / self.seconds:.0f} virtual seconds a second, {failed - unknown} failed"
            + (f", {unknown} unknown" if unknown else "")
            + (f", {allowed} allowed" if allowed else "")
        )

    def lines(self) -> Iterator[str]:
        """Everything, for the end."""
        yield self.line()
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


def run_seed(plan: Plan, workload: str, seed: int) -> Seed:
    """Simulate one seed in this process. An exception in the simulator counts as a failure."""
    return play_seed(plan, workload, seed).result


class Swept(NamedTuple):
    """A seed's result, with the whole run behind it."""

    result: Seed
    played: Simulated | None
    """None if the simulator raised an exception."""


def play_seed(plan: Plan, workload: str, seed: int) -> Swept:
    """Like `run_seed`, but keep the history and the verdicts."""
    began = time.monotonic()
    try:
        played = simulate_seed(plan.record(workload, seed))
    except Exception as error:
        summary = "".join(traceback.format_exception(error)[-3:])
        failure = f"simulator: {type(error).__name__}"
        return Swept(_without_result(workload, seed, failure, summary, time.monotonic() - began), None)
    result = Seed(
        workload,
        seed,
        played.results.outcome,
        played.shown,
        played.results.summary,
        played.scenario if played.shown else None,
        played.results.operations,
        reached(played),
        played.seconds,
        time.monotonic() - began,
    )
    return Swept(result, played)


def died(workload: str, seed: int, summary: str, seconds: float) -> Seed:
    """What is known of a seed whose process died of it."""
    return _without_result(workload, seed, "simulator: its process died", summary, seconds)


def _without_result(workload: str, seed: int, failure: str, summary: str, seconds: float) -> Seed:
    return Seed(workload, seed, "unknown", failure, summary, None, 0, {}, 0.0, seconds)


def reached(played: Simulated) -> dict[str, int]:
    """Faults that hit anything and departures that happened, by kind."""
    faults = [fault for fault in played.scenario.faults if is_start(fault.f)]
    counts = Counter(fault.kind for fault in faults if hits(fault.value))
    counts.update(departed.kind for departed in played.scenario.departures)
    counts.update({"core": bool(played.scenario.left_out)})
    counts.update({"trap sprung": played.traps_sprung})
    return {what: count for what, count in counts.items() if count}


def sweep(
    plan: Plan,
    seeds: Iterable[int],
    *,
    jobs: int | None = None,
    on: str | None = None,
    failures: Path | None = None,
    on_seed: Callable[[Seed, Tally], None] = lambda seed, tally: None,
    tally: Tally | None = None,
) -> Tally:
    """Run every seed with every workload; the scenario of each failure, and of what is allowed, is written
    into `failures` at once.

    `on`: the scheduler of a Dask cluster, whose workers do it instead of `jobs` processes here.

    Raises `harness.workers.dask.NoCluster`, and KeyboardInterrupt; what there was until then is in `tally`,
    if one is given.
    """
    tally = Tally() if tally is None else tally
    work = ((workload, seed) for seed in seeds for workload in plan.workloads)
    with _ctrl_c() as pressed:
        for done in _results(plan, work, jobs or capacity.cores(), on):
            tally.add(done)
            if done.scenario is not None and failures is not None:
                _keep(done.scenario, failures / f"{file_stem(done.workload)}-{done.seed}.json", tally)
            on_seed(done, tally)
            if pressed.is_set():
                raise KeyboardInterrupt
    return tally


@contextmanager
def _ctrl_c() -> Iterator[Event]:
    """Whether it was pressed. (What comes in a finalizer raises KeyboardInterrupt, of which Python makes
    nothing but a line on stderr.)"""
    pressed = Event()
    if (
        threading.current_thread() is not threading.main_thread()
        or signal.getsignal(signal.SIGINT) is not signal.default_int_handler
    ):
        yield pressed
        return

    def hear(number: int, frame: FrameType | None) -> None:
        pressed.set()
        signal.default_int_handler(number, frame)

    signal.signal(signal.SIGINT, hear)
    try:
        yield pressed
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _keep(scenario: Scenario, path: Path, tally: Tally) -> None:
    """Write the scenario, or nothing. (The disk may be full: the seed is known all the same.)"""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write(scenario, path)
    except OSError as error:
        tally.lost.append(f"{path}: {error.strerror}")
    else:
        tally.kept += 1


def _results(plan: Plan, work: Iterator[tuple[str, int]], jobs: int, on: str | None) -> Iterator[Seed]:
    if on is None:
        return _run_all(plan, work, jobs)
    from splitbrain.harness.simulation import dask

    return dask.run_all(on, plan, work)


def _run_all(plan: Plan, work: Iterator[tuple[str, int]], jobs: int) -> Iterator[Seed]:
    if jobs == 1:
        for workload, seed in work:
            yield run_seed(plan, workload, seed)
        return
    pool = _pool(jobs)
    pending: dict[Future[Seed], tuple[str, int]] = {}
    given = 0
    try:
        while True:
            suspects: list[tuple[str, int]] = []
            # Not all at once: a sweep may be of millions of seeds.
            while (
                not suspects
                and len(pending) < 2 * jobs
                and given < jobs * RUNS_OF_A_PROCESS
                and (item := next(work, None)) is not None
            ):
                given += 1
                try:
                    pending[pool.submit(run_seed, plan, *item)] = item
                except BrokenProcessPool:
                    suspects.append(item)
            if not pending and not suspects:
                if given < jobs * RUNS_OF_A_PROCESS:
                    return
                pool.shutdown()
                pool, given = _pool(jobs), 0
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
                # A process died, and all that was under way with it: who it was shows where each is alone.
                suspects += pending.values()
                pending.clear()
                pool.shutdown()
                for item in suspects:
                    yield _run_alone(plan, *item)
                pool, given = _pool(jobs), 0
    finally:
        for future in pending:
            future.cancel()
        pool.shutdown()


def _run_alone(plan: Plan, workload: str, seed: int) -> Seed:
    """In a process that may die of it."""
    began = time.monotonic()
    with _pool(1) as pool:
        try:
            return pool.submit(run_seed, plan, workload, seed).result()
        except BrokenProcessPool:
            summary = "it was killed, or it crashed, as did its repetition"
            return died(workload, seed, summary, time.monotonic() - began)


def _pool(jobs: int) -> ProcessPoolExecutor:
    return ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), _begin_work)


def _begin_work() -> None:
    """In a process of the pool, before anything else."""
    # Ctrl-C is for the process that has the workers. (A run that is under way hears of it, and ends.)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    """A worker whose parent was killed would wait for more seeds: its siblings keep the queue open."""
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)


def parse_seeds(text: str) -> Sequence[int]:
    """ "7", or "A:B" for A up to, and without, B. Raises ValueError."""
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
