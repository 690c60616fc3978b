"""Performs the runs of a pytest session in a pool of workers, as many at a time as the machine has room for.

Rules
-----
1. Only the built-in tests of built-in systems overlap. A user's test may prepare something before its run,
   and a user's adapter or system file may need a port or a file of the machine for itself.
2. The workers' lines are shown as they come, whichever test pytest has reached.
3. No worker outlives the session. If the session ends early, the runs are stopped as by Ctrl-C, and the
   store's index gets their results.
4. A worker that stalls makes its run `unknown`.
5. The main job's seeds have a worker on each core, beside the runs. They go on until those are about to end.
   The runs start after the first seeds, which find most mistakes, and sooner if they have the cores alone.
   On slow cores, they start after nearly all required seeds.
6. Under `-x`, the first failure cuts off all runs, whichever test pytest has reached. The remaining tests
   then only report: a run that had failed too fails its test, and one that was cut off skips it.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from itertools import takewhile
from pathlib import Path
from typing import Any, TextIO

import msgspec
import pytest
from rich.console import Console
from rich.live import Live
from rich.text import Text

from splitbrain.harness import registry, store
from splitbrain.harness.options import RunOptions, read_options, resolve
from splitbrain.harness.store import Results
from splitbrain.harness.store.run_directory import mark_as_latest
from splitbrain.harness.suite import main_job
from splitbrain.harness.suite.first_failure import STOPPED, has_failure, signal_failure
from splitbrain.harness.suite.job import RunJob
from splitbrain.harness.suite.seeds import ENOUGH, FAILED, SeedJob, TurnResult, iter_turns
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup, JobResult, SomeJob, Stall
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.guarded import open_guarded_directory

_POLL_SECONDS = 0.1
_TURNS_BEFORE_RUNS = 8
"""Half of the required turns. The others fill the time in which the runs wait for elections."""
_TURNS_BEFORE_RUNS_ON_SLOW_CORES = 16
"""Nearly all required turns. Slow cores have no time to fill, and clusters that starve only take longer."""
_SLOW_TURNS_SECONDS = 14.0
"""The cores count as slow if the first turns take longer."""
_MAIN_JOB_RUNS_PER_CORE = 3
"""One of its runs takes whatever processor time is left, so the measured load would admit no other."""


def can_overlap(config: pytest.Config, items: Sequence[pytest.Item]) -> bool:
    """Return whether workers may perform the session's runs."""
    options, suite = read_options(config.option), Path(__file__).resolve().parents[1] / "test_promises.py"
    traits = get_world_traits(options.world)
    is_built_in = options.system in registry.SYSTEMS and ":" not in options.world + (options.workload or "")
    is_attended = options.stop_on_violation or config.option.usepdb or config.option.trace
    return not (
        len(items) < 2
        or sys.platform != "linux"
        or not (is_built_in and all(item.path.resolve() == suite for item in items))
        or not (traits.has_processes or traits.is_simulated)  # a worker's start would take longer
        or traits.uses_other_machines
        or is_attended
        or hasattr(config, "workerinput")
        or config.option.setuponly
        or options.share
        or resolve.list_occupied_hosts(options)
    )


def create_pool(options: RunOptions, runs: int, preload: Callable[[Any], None] | None) -> LocalPool | None:
    """Return the pool for a session's runs, or None if the machine has room for only one at a time."""
    per_core = _MAIN_JOB_RUNS_PER_CORE if main_job.has_full_load(options) else 1
    jobs = capacity.count_parallel_runs(per_core)
    if jobs == 1:
        return None
    return LocalPool(jobs, most=runs if get_world_traits(options.world).is_local else 0, preload=preload)


class OverlappingRuns:
    """The runs of one session. They start in order, while the session waits for one of them."""

    def __init__(
        self,
        pool: LocalPool,
        jobs: Sequence[RunJob],
        seeds: SeedJob | None = None,
        *,
        stops_at_first_failure: bool = False,
    ) -> None:
        self._pool, self._group = pool, JobGroup[Any](pool)
        self._ended: list[JobResult[RunJob]] = []
        self._cleanup = ExitStack()
        self._directory = Path(self._cleanup.enter_context(open_guarded_directory()))
        self._waiting = [
            msgspec.structs.replace(
                job, signals=self._directory, stops_at_first_failure=stops_at_first_failure
            )
            for job in jobs
        ]
        self._stops_at_first_failure = stops_at_first_failure
        self._has_failed_test = False
        self._outputs: list[TextIO] = []
        self._last_followed: Path | None = None
        self.is_interrupted = False
        self._run_count = len(jobs)
        self._seeds = seeds
        self._began = time.monotonic()
        self._are_cores_slow = False
        self._waiting_seeds = self._divide_seeds(seeds) if seeds else []
        self._ended_seeds: list[JobResult[SeedJob]] = []

    def _divide_seeds(self, seeds: SeedJob) -> list[SeedJob]:
        workers = range(capacity.count_parallel_runs())
        return [msgspec.structs.replace(seeds, signals=self._directory) for _ in workers]

    def _list_running(self, kind: type[SomeJob]) -> list[JobResult[SomeJob]]:
        return [one for one in self._group.running.values() if isinstance(one.job, kind)]

    @property
    def is_stopped(self) -> bool:
        """Whether a failure has ended the runs, because of `-x`."""
        return self._stops_at_first_failure and has_failure(self._directory)

    def note_failed_test(self) -> None:
        """End the runs if the session has `-x`. A worker signals only a certain failure, and no doubt."""
        if self._stops_at_first_failure:
            self._has_failed_test = True
            signal_failure(self._directory)

    def _note_followed(self, directory: Path | None) -> None:
        if not self._has_failed_test:
            self._last_followed = directory

    def has_started(self, name: str) -> bool:
        return any(one.job.record.name == name for one in (*self._list_running(RunJob), *self._ended))

    def has_runs(self) -> bool:
        """Return whether a run has started that the session has yet to follow."""
        return bool(self._list_running(RunJob) or self._ended)

    def follow(self, name: str, terminal: TextIO) -> tuple[Path, Results] | None:
        """Copy the workers' output to `terminal` until this run ends, and return its directory and results.

        Return None if it ended before the first operation, so that it can be repeated. If it ended later
        without results, raise StoreError, because a repetition could hide a violation. Raises
        KeyboardInterrupt if Ctrl-C ended it without results.
        """
        self._show_output_while(lambda: self._is_pending(name), terminal)
        ended = next((one for one in self._ended if one.job.record.name == name), None)
        self._ended = [one for one in self._ended if one is not ended]
        self._note_followed(ended.updates[-1] if ended and ended.updates else None)
        return self._read_results(ended)

    def follow_seeds(self, terminal: TextIO) -> list[TurnResult]:
        """Copy the workers' output to `terminal` until the seeds have ended, and return their results."""
        self._show_output_while(lambda: bool(self._waiting_seeds or self._list_running(SeedJob)), terminal)
        results: list[TurnResult] = [result for one in self._ended_seeds for result in one.updates]
        failed = {one.turn.depth: one.failed_run for one in results if one.failed_run}
        self._note_followed(next((failed[one] for one in main_job.SIMULATED_DEPTHS if one in failed), None))
        return results

    def explain_missing_turns(self, depth: str) -> str | None:
        """Return why a depth lacks some of its required turns, if it does.

        Fails the test if a worker died.
        """
        assert self._seeds is not None
        if not self.is_interrupted and (deaths := [one.death for one in self._ended_seeds if one.death]):
            pytest.fail(f"unknown: a worker of the seeds has ended early: {deaths[0]}", pytrace=False)
        taken = {result.turn for one in self._ended_seeds for result in one.updates}
        required = takewhile(lambda turn: turn.is_required, iter_turns([depth], self._seeds.first))
        if taken.issuperset(required):
            return None
        if self.is_interrupted:
            return "interrupted"
        return STOPPED if self.is_stopped else "stopped, because another seed had failed"

    def _show_output_while(self, is_pending: Callable[[], bool], terminal: TextIO) -> None:
        console = Console(file=terminal, highlight=False)
        with ExitStack() as stack:
            status = Live(console=console, auto_refresh=False, transient=True, redirect_stdout=False)
            if console.is_terminal:
                stack.enter_context(status)
            while is_pending():
                try:
                    self._start_runs()
                    self._collect(_POLL_SECONDS)
                    for output in self._outputs:
                        console.out(output.read(), end="")
                    if console.is_terminal:
                        status.update(self._render_status(), refresh=True)
                except KeyboardInterrupt:
                    self._interrupt()

    def _collect(self, seconds: float | None = None) -> None:
        for ended in self._group.wait(seconds):
            (self._ended if isinstance(ended.job, RunJob) else self._ended_seeds).append(ended)
        # Among many runs that end together, the last one's check takes as long as the seeds under way.
        are_runs_ending = not self._waiting and len(self._list_running(RunJob)) <= self._run_count // 4
        if self._seeds is not None and are_runs_ending:
            (self._directory / ENOUGH).touch()

    def close(self) -> None:
        """Stop the runs that have not ended, and wait until they have healed their faults."""
        with self._cleanup, suppress(KeyboardInterrupt):
            try:
                if not self.is_interrupted:
                    self._interrupt()
                while self._group.running:
                    self._collect()
            finally:
                self._group.close()
            if (self._ended or self.is_stopped) and self._last_followed:  # the session has ended at that run
                mark_as_latest(self._last_followed)
            self._index_unreported_runs()

    def _index_unreported_runs(self) -> None:
        from splitbrain.harness.reading import index

        for root in {one.updates[-1].parents[1] for one in self._ended if one.updates}:
            with suppress(OSError):  # the session may have ended because its output was closed
                index.update_or_print_error(root, sys.stderr)

    def _is_pending(self, name: str) -> bool:
        jobs = (*self._waiting, *(one.job for one in self._list_running(RunJob)))
        return any(job.record.name == name for job in jobs)

    def _start_runs(self) -> None:
        if self.is_stopped:
            self._waiting = []
            (self._directory / FAILED).touch()
        while self._waiting_seeds:
            self._start(self._waiting_seeds.pop())
        if self._do_seeds_go_first():
            return
        while self._waiting and len(self._list_running(RunJob)) < self._pool.get_concurrency_limit():
            with suppress(OSError):  # the session then performs the run itself
                self._start(self._waiting.pop(0))

    def _do_seeds_go_first(self) -> bool:
        running = self._list_running(SeedJob)
        turns = sum(len(one.updates) for one in (*running, *self._ended_seeds))
        if turns < _TURNS_BEFORE_RUNS:
            self._are_cores_slow = time.monotonic() - self._began > _SLOW_TURNS_SECONDS
        needed = _TURNS_BEFORE_RUNS_ON_SLOW_CORES if self._are_cores_slow else _TURNS_BEFORE_RUNS
        return bool(running) and turns < needed

    def _start(self, job: RunJob | SeedJob) -> None:
        output = self._directory / str(len(self._outputs))
        self._outputs.append(self._cleanup.enter_context(output.open("w+", errors="replace")))
        self._group.start(job, output)

    def _render_status(self) -> Text:
        activities = zip(self._group.running.values(), self._pool.list_activities(), strict=False)
        lines = [f"{one.job.record.name}: {at}" for one, at in activities if isinstance(one.job, RunJob)]
        if running := self._list_running(SeedJob):
            seeds = sum(result.seeds for one in (*running, *self._ended_seeds) for result in one.updates)
            lines.append(f"simulated: {seeds:,} seeds so far")
        return Text("\n".join(lines), no_wrap=True, overflow="ellipsis")

    def _interrupt(self) -> None:
        self.is_interrupted, self._waiting, self._waiting_seeds = True, [], []
        (self._directory / FAILED).touch()  # a simulation can take Ctrl-C for the end of one seed
        for worker in self._group.running:
            worker.interrupt()

    def _read_results(self, ended: JobResult[RunJob] | None) -> tuple[Path, Results] | None:
        directory: Path | None = ended.updates[-1] if ended and ended.updates else None
        if directory is not None:
            with suppress(FileNotFoundError, store.StoreError):  # the store may have been full
                return directory, store.read_results(directory)
        if self.is_interrupted:
            raise KeyboardInterrupt
        if ended is None or directory is None or not _has_events(directory / "history.jsonl"):
            if self.is_stopped:
                pytest.skip(STOPPED)
            return None
        if isinstance(ended.death, Stall):
            from splitbrain.harness.campaigns.night.stalls import read_or_store_results

            return directory, read_or_store_results(directory, str(ended.death))
        raise store.StoreError(
            f"{directory}: the run ended without a verdict. Check its history with `splitbrain check`"
        )


def _has_events(history: Path) -> bool:
    return history.exists() and history.stat().st_size > 0
