"""Runs a hunt: a night whose entries its planner draws while it goes on.

After Ctrl-C, the running trials get 15 s to end. `--resume` repeats the trials that were cut off, and after
`kill -9` perhaps the last few that passed.

Rules
-----
1. A hunt's record grows long, so trials that have not failed are saved in batches.
2. Trials are cut off soon after the budget (`harness.workers.cutoff`). A night's runs are finished.
3. On this machine, the reruns and the control of a failed trial are a row of the planner's table, also after
   the hunt is resumed.
4. A failure from the first `_EARLY_SHARE` of the budget gets one rerun, even if that delays the cut-off.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt.planner import Planner
from splitbrain.harness.campaigns.night import scheduler
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.demands import Demand
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.workers.cutoff import compute_overtime_seconds
from splitbrain.harness.workers.load import sample_cpu_counters
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import WorkerPool
from splitbrain.harness.worlds.catalogue import get_world_traits

_TRIAL_FREE_DISK_BYTES = 1 << 30
"""The free space that a trial on real processes needs. Systems reserve space for their logs, and crash if
they cannot, which a hunt would report as a bug."""
_POLL_SECONDS = 0.25
"""How often a hunt asks whether its machines have room for another trial."""
_EARLY_SHARE = 0.6
_RERUN_SLACK = 1.5
"""How many times as long as its trial the rerun of an early failure may take."""


class HuntScheduler(scheduler.Scheduler):
    """The scheduler of a hunt. It gives each free slot to the planner."""

    def __init__(
        self,
        writer: NightRecordWriter,
        root: Path,
        machines: WorkerPool,
        planner: Planner,
        *,
        on_change: Callable[[int], None] = lambda number: None,
        on_wait: Callable[[float], None] = lambda spent_seconds: None,
        began: float | None = None,
    ) -> None:
        """`began` is when the command started, by `time.monotonic`."""
        super().__init__(writer, root, machines, on_change=on_change, on_wait=on_wait)
        self._planner = planner
        self._is_local = isinstance(machines, LocalPool)
        self._first_sample = sample_cpu_counters()
        self._poll_seconds, self._stop_seconds = _POLL_SECONDS, scheduler.STOP_SECONDS
        startup = self._began - (began or self._began)
        self._overtime_seconds = compute_overtime_seconds(self.compute_remaining_seconds(), startup)
        self._confirming: set[int] = set()
        """The trials whose reruns have begun."""
        self._is_waiting = False
        """Whether the planner has had no trial. Only a change of another one can give it one."""

    def has_ended_before(self, entry: EntryRecord) -> bool:
        """Return whether an entry is yielded for the second time, after its reruns."""
        return any(self.record.entries[number] is entry for number in self._confirming)

    def _choose_next_entry(self) -> int | None:
        # An entry is planned already if the hunt has been resumed, or if its hosts are taken.
        if self._list_entries_that_fit_budget() or self._is_waiting:
            return super()._choose_next_entry()
        entries, unconfirmed = self.record.entries, self._list_unconfirmed()
        trial = self._planner.choose_trial(
            self.compute_remaining_seconds(), [entries[n] for n in unconfirmed], self._measure_load()
        )
        self._is_waiting = trial is None
        if trial is None:
            return None
        if number := [number for number in unconfirmed if entries[number] is trial.entry]:
            return next(iter(self._select_on_free_hosts(number)), None)
        assert self.record.hunt is not None
        trial.entry.fallback = self.record.hunt.fallback
        self._demands[len(entries)] = Demand.from_entry(*trial)
        entries.append(trial.entry)
        return super()._choose_next_entry()

    def _measure_load(self) -> float:
        """Return the mean load of the trials' processors since the start, or 0 if it is unknown."""
        load = sample_cpu_counters().compute_load_since(self._first_sample)
        return load if load and self._is_local else 0.0

    def _list_unconfirmed(self) -> list[int]:
        """Return the failed trials that await their reruns. `splitbrain clean` may have deleted a history."""
        if not self._is_local:
            return []
        return [
            number
            for number in sorted(self._demands.keys() - self._confirming - self._workers.keys())
            if (entry := self.record.entries[number]).unfinished_causes
            and len(entry.trial_runs) == 1
            and (self._root / str(entry.trial_runs[0].folder) / "history.jsonl").exists()
        ]

    def _estimate_seconds(self, number: int) -> float:
        return self._planner.estimate_seconds(self.record.entries[number])

    def _build_job(self, number: int, workers: int) -> EntryJob:
        job, entry = super()._build_job(number, workers), self.record.entries[number]
        job = replace(
            job,
            overtime_seconds=self._overtime_seconds,
            trial=TrialContext.from_record(
                self.record, str(self._writer.folder.resolve()), workload=entry.workload
            ),
            has_fixed_jobs=getattr(self._machines, "jobs", None) is not None,
        )
        if not entry.unfinished_causes:
            return replace(job, defers_reruns=self._is_local)
        self._confirming.add(number)
        # A cross-check may have changed the faults of a trial that has run, so the worker reads its options.
        job = replace(job, options=None, is_resumed=number in self._earlier_runs)
        if job.is_resumed or entry.judged_seconds > _EARLY_SHARE * self.record.budget_seconds:
            return job
        needed = _RERUN_SLACK * (entry.trial_runs[0].seconds or 0.0)
        return replace(job, overtime_seconds=max(job.overtime_seconds, needed - job.seconds))

    def _save_record(self) -> None:
        if self.record.finished and self.record.hunt and (checklist := self.record.hunt.checklist):
            checklist.needed_seconds = round(self._planner.estimate_checklist_seconds())
        super()._save_record()

    def _get_required_disk_bytes(self, entry: EntryRecord) -> int:
        has_processes = get_world_traits(entry.world).has_processes
        return max(_TRIAL_FREE_DISK_BYTES * has_processes, super()._get_required_disk_bytes(entry))

    def _save_after_entry_change(self, entry: EntryRecord) -> None:
        self.record.spent_seconds = round(self._compute_spent_seconds(), 1)
        self._is_saved = self._is_waiting = False
        if entry.outcome in store.FAILED or entry.failures or time.monotonic() >= self._next_save:
            self._save_record()
