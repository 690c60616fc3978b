"""The job that runs one entry of a night, and the pool for a hunt's jobs.

Rules
-----
1. A night repeats a failed run with its seed, to show whether the failure is flaky. The same goes for a
   run that passes after it failed in the last night, because one pass does not prove a fix.
2. A hunt's trial is one run in any world. A new cause is confirmed (`harness.campaigns.night.reruns`).
3. An open failure gets only its cross-check (`harness.campaigns.night.cross_check`).
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Self

import msgspec

from splitbrain.harness import assembly, limits, registry, store
from splitbrain.harness.campaigns.night import plan, reruns, transfer
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.campaigns.night.pytest_runs import run_test_entry
from splitbrain.harness.campaigns.night.runs import EntryRuns, RunRequest
from splitbrain.harness.campaigns.night.sweeps import (
    has_seeds_left,
    run_simulated_entry,
    take_turn,
)
from splitbrain.harness.campaigns.night.trial_runs import TrialRuns
from splitbrain.harness.execution import (
    MissingDependency,
)
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.options import REAL_WORLD, RunOptions, parse_run_options, resolve
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.store import night
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.workers import capacity, cutoff, pool
from splitbrain.harness.workers.dask_counts import SharedCounts
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.worlds.catalogue import get_world_traits

TRIALS_PER_CORE_MAX = 12

_MEMORY_BYTES_PER_CORE = 1300 << 20
"""No further trial starts beyond this. Running trials still grow, above all by their crash images."""
_TRIALS_PER_PROCESS = 20
"""A worker's later trials find their modules and kernels loaded. Replacing it at times bounds its memory."""
_SIMULATED_NICENESS = 10
"""On a busy machine, a simulated run gets a tenth of the processor time of a real run."""


class EntryJob(pool.Job[EntryRecord], kw_only=True):
    """A request to a worker: the plan entry to run, the store for its results, and the remaining time."""

    entry: EntryRecord
    store: str
    seconds: float
    """The time that is left of the budget. It limits sweeps, reruns and shrinking, but ends no run that has
    begun."""
    overtime_seconds: float = math.inf
    """The time from the end of the budget to the cut-off, which does end a run."""
    wait_seconds: float = msgspec.field(default_factory=lambda: limits.WAIT.value)
    """How much later the cut-off comes for a trial that waits for missing work or for a service."""
    created: float = msgspec.field(default_factory=time.monotonic)
    trial: TrialContext | None = None
    options: RunOptions | None = None
    """The entry's options. Without them, the worker decodes the entry."""
    workers: int = 1
    """How many entries may run at once."""
    turn_seeds: int = 1
    """How many seeds the job runs, if its entry is a row of the simulated order."""
    is_remote: bool = False
    has_fixed_jobs: bool = False
    image_turns: transfer.SharedTable | None = None
    shared_counts: SharedCounts | None = None
    kept: Sequence[KeptRecord] = ()
    """The kept failures of the entry's system."""
    defers_reruns: bool = False
    """Whether the reruns and the control of a new failure are left to a later job."""
    is_resumed: bool = False
    """Whether the job has the reruns of a trial that an earlier command has stored."""

    def run(self, send_update: Callable[[EntryRecord], None]) -> None:
        with cutoff.cut_off_after(self.cutoff_seconds):
            EntryRunner(self, send_update).run()

    @property
    def cutoff_seconds(self) -> float:
        waited = 0.0 if self.is_remote else time.monotonic() - self.created  # a first worker starts slowly
        return self.seconds + self.overtime_seconds - waited

    @property
    def niceness(self) -> int:
        return _SIMULATED_NICENESS if get_world_traits(self.entry.world).is_simulated else 0

    @property
    def is_light(self) -> bool:
        if self.entry.cell is None or get_world_traits(self.entry.world).is_simulated:
            return False
        rate = self.options.rate if self.options else None
        return rate is None or rate <= assembly.find_workload(self.entry.workload).rate

    def is_process_reusable(self) -> bool:
        """Return False if a user's module may have kept state, or a checker that timed out still runs."""
        entry = self.entry
        try:
            has_own_fault = any(fault.is_custom for fault in load_plan(entry.nemesis).faults)
        except NemesisError:  # the run has reported it
            return False
        has_user_code = has_own_fault or ":" in entry.system + entry.world + entry.workload
        return not has_user_code and threading.active_count() <= 2  # the second one listens to the pool

    def relocate(self, scratch: Path) -> Self:
        if self.image_turns:
            self.image_turns.merge_into(scratch / "store")
        return msgspec.structs.replace(self, store=str(scratch / "store"), is_remote=True)

    def pack_updates(
        self, updates: list[EntryRecord]
    ) -> tuple[EntryRecord, bytes, transfer.SharedTable | None]:
        entry = updates[-1] if updates else self.entry
        turns = self.image_turns and self.image_turns.read_changes(Path(self.store))
        return entry, transfer.pack_runs(self._list_new_runs(entry), Path(self.store)), turns

    def unpack_updates(
        self, packed: tuple[EntryRecord, bytes, transfer.SharedTable | None]
    ) -> list[EntryRecord]:
        entry, archive, turns = packed
        if turns:
            turns.merge_into(Path(self.store))
        try:
            transfer.unpack_runs(self._list_new_runs(entry), archive, Path(self.store))
        except OSError as error:
            raise store.make_unwritable_error(Path(self.store), error) from error
        return [entry]

    def _list_new_runs(self, entry: EntryRecord) -> list[RunRecord]:
        """Leave out the runs from before the night was resumed, which another machine does not have."""
        return entry.runs[len(self.entry.runs) :]


class EntryRunner:
    """A worker's execution of one entry of a night's plan. It reports each change through `send_update`."""

    def __init__(self, job: EntryJob, send_update: Callable[[EntryRecord], None]) -> None:
        self.entry, self._job = job.entry, job
        create_runs = (
            EntryRuns
            if job.trial is None
            else partial(TrialRuns, context=job.trial, wait_seconds=job.wait_seconds)
        )
        self._runs: EntryRuns = create_runs(
            entry=job.entry,
            root=Path(job.store),
            options=job.options or plan.parse_entry_options(job.entry, Path(job.store)),
            seconds=job.seconds,
            send_update=send_update,
            gate=Gate(job.kept),
            has_fixed_jobs=job.has_fixed_jobs or job.is_remote,
            shared_counts=job.shared_counts,
        )

    def run(self) -> None:
        """Run the plan entry, rerun it if necessary, and report its final state to the scheduler."""
        entry, runs = self.entry, self._runs
        try:
            if isinstance(runs, TrialRuns):
                self._run_trial(runs)
            elif entry.test is not None:
                run_test_entry(runs)
            elif entry.stride:
                take_turn(runs, self._job.turn_seeds)
            elif runs.is_simulated:
                run_simulated_entry(runs)
            else:
                self._run_planned_entry(runs)
        except MissingDependency as missing:
            entry.state, entry.reason = "skipped", " ".join(str(missing).splitlines())
            entry.reason_code = classify_missing_dependency(runs.options)
        except (store.StoreError, UnwritableHistory) as error:
            runs.mark_interrupted(str(error))
        except KeyboardInterrupt:
            runs.mark_interrupted("stopped by Ctrl-C", night.STOPPED)
        if entry.state == "running":
            entry.state = "planned" if entry.stride and has_seeds_left(entry) else "done"
        entry.reason = hide_recent_secrets(entry.reason)
        runs.send_update(entry)

    def _run_planned_entry(self, runs: EntryRuns) -> None:
        first = runs.cross_check(runs.perform(RunRequest()))
        may_be_fixed = self.entry.priority == night.FAILED_BEFORE and not first.is_open
        if first.outcome is not None and (self.entry.failures or may_be_fixed) and runs.seconds_left > 0:
            reruns.repeat_seed(runs, first)

    def _run_trial(self, runs: TrialRuns) -> None:
        confirmation = reruns.Confirmation(
            runs, partial(self._read_rerun_budget, runs), is_resumed=self._job.is_resumed
        )
        if self.entry.unfinished_causes:
            runs.adopt_options(self.entry.trial_runs[0])
            confirmation.confirm(self.entry.unfinished_causes)
            return
        first = runs.cross_check(runs.perform_first())
        if self.entry.failed_image:  # it has had its control and its reruns
            return
        if (new := runs.list_new_causes(first)) and not runs.is_stopped:
            confirmation.confirm(new, defers_reruns=self._job.defers_reruns)

    def _read_rerun_budget(self, runs: TrialRuns) -> reruns.RerunBudget:
        known = runs.context.read_latest(before=self.entry.trial_runs[0].folder)
        share = reruns.BUDGET_SHARE * known.budget_seconds * self._job.workers - known.rerun_seconds
        if self._job.is_remote:  # another machine does not see what the other workers spend meanwhile
            share /= self._job.workers
        return reruns.RerunBudget(share, runs.seconds_left, known.budget_seconds, self._job.overtime_seconds)


def classify_missing_dependency(options: RunOptions) -> str:
    """Return the `EntryRecord.reason_code` of a run that lacks a program or its world.

    It is "" if a built-in system is installed, and only refuses the run's options.
    """
    if options.system not in registry.SYSTEMS or options.agent or options.client:
        return night.CANNOT_START
    if resolve.build_world(options).find_setup_problem():
        return night.NO_WORLD
    defaults = parse_run_options([f"--system={options.system}", f"--world={REAL_WORLD}"])
    is_refused = plan.find_system_problem(options) and not plan.find_system_problem(defaults)
    return "" if is_refused else night.NOT_INSTALLED


def create_trial_pool(
    workloads: Sequence[str], jobs: int | None = None, *, has_only_recordings: bool = False
) -> LocalPool:
    """Return the local pool for a hunt. Unless `jobs` is given, it admits trials as the load allows.

    A trial mostly waits for timeouts, so one for each core would leave the machine idle. A recording is
    light at first too, but the checks of its crash images fill a core and its memory.
    """
    most = jobs or (1 if has_only_recordings else TRIALS_PER_CORE_MAX) * capacity.count_usable_cores()
    return LocalPool(
        jobs,
        most=most,
        jobs_per_process=_TRIALS_PER_PROCESS,
        preload=partial(_preload_modules, [*workloads]),
        memory_bytes=_MEMORY_BYTES_PER_CORE * capacity.count_usable_cores(),
    )


def _preload_modules(workloads: Sequence[str], job: EntryJob) -> None:
    """Import the built-in system, world and workloads, and initialize Numba, so that forked workers start
    quickly.

    Users' modules are not imported, because they may start threads, which makes forking unsafe.
    """
    from numba.core.registry import cpu_target

    from splitbrain.harness.reading.report import pages
    from splitbrain.harness.support.kernels import cache as cache  # only loads it
    from splitbrain.harness.support.kernels import dispatch, location

    system, world = job.entry.system, job.entry.world
    dispatch.prefer_cached_kernels()  # they load quickly, because Numba is loaded
    for name in workloads:
        if ":" not in name:
            assembly.find_workload(name)
    pages.compile_report_templates()
    location.get_cache_directory()
    cpu_target.target_context.refresh()  # the first load of a kernel spends most of its time here
    if ":" not in system:
        registry.create_system(system)
    if get_world_traits(world).is_local:
        registry.create_world(world).find_setup_problem()  # the result of the probe is cached
