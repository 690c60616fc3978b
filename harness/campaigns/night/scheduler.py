"""Runs a night's entries in parallel, each in its own process.

Rules
-----
1. `WorkerPool` decides how many entries run at once. A simulated entry has a low priority, because it does
   not depend on real time. Two entries never share a host, and pytest's tests run one at a time.
2. The next entry is the first of the plan that fits in the remaining time, with two exceptions. After a
   failure on real processes, the matching simulated entry goes next, because it can be shrunk. And a
   simulated entry, which needs a processor all the time, is paired with a real one, which hardly does.
   Neither exception overtakes a pytest test, or the test of a claim (`harness.reading.index.claims`).
3. A worker's update is saved before the worker continues, so its death costs only its own entry.
4. However the night ends, its workers end first, and the record has their states. If the night is killed, its
   workers die too, and `harness.store.night_files.read` reports them as interrupted.
5. No entry starts without enough free disk space for its files.
6. If the pool gives up a worker that has stalled, its run is `unknown`, and the night goes on.
7. The rows of the simulated order take turns until the budget ends. They have a pool of their own beside the
   other entries, which mostly wait. With `--jobs` or on Dask, all entries share one pool and its limit.
   Each row's first seed then follows the claims, and later turns alternate with the other entries.

`harness.campaigns.hunt.scheduler` adds what a hunt needs.
"""

from __future__ import annotations

import io
import math
import shutil
import sys
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from multiprocessing import connection
from pathlib import Path
from typing import TextIO

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import plan, stalls
from splitbrain.harness.campaigns.night.creation import read_kept_failures
from splitbrain.harness.campaigns.night.demands import Demand
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index.claims import is_claim_test
from splitbrain.harness.simulation.sweep import RUNS_PER_PROCESS
from splitbrain.harness.store import StoreError
from splitbrain.harness.store.night import FAILED_FOR_REAL, OUT_OF_TIME, STOPPED, EntryRecord
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.workers.interrupts import defer_ctrl_c
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Stall, Worker, WorkerPool
from splitbrain.harness.worlds.catalogue import get_world_traits

_FREE_DISK_BYTES = 64 << 20
"""The free space that one entry needs on the store's disk."""
STOP_SECONDS = 15.0
"""How long the trials of a stopped hunt get to recover and be checked. Then a second interrupt ends them."""
_SHARED_TURN_SEEDS = 8
"""The seeds of a row's later turns in the other entries' pool, where each job starts a process."""
_SAVE_SPACING = 100
"""The time between two saves of a hunt's record, in units of the processor time that the last one took."""


def is_resumable(entry: EntryRecord) -> bool:
    """Return whether a resumed night may run the entry, or reruns that have not begun."""
    has_deferred_reruns = bool(entry.unfinished_causes) and len(entry.trial_runs) <= 1
    return entry.state not in ("done", "skipped") or has_deferred_reruns


class Scheduler:
    """The scheduler that runs a night's plan entries in worker processes.

    It saves their results through a `NightRecordWriter`, which it closes when the night ends.
    """

    OUT_OF_TIME = "the night's time budget ran out"

    def __init__(
        self,
        writer: NightRecordWriter,
        root: Path,
        machines: WorkerPool,
        *,
        on_change: Callable[[int], None] = lambda number: None,
        on_wait: Callable[[float], None] = lambda spent_seconds: None,
    ) -> None:
        """Prepare to run the night whose record `writer` holds, in the store at `root`.

        `on_change` is called with an entry's index whenever that entry changes, and `on_wait` with the spent
        seconds before each wait for the workers.
        """
        self._on_change, self._on_wait = on_change, on_wait
        self.record = writer.record
        if writer.is_resumed and self.record.hunt is None:
            runs = (entry for entry in self.record.entries if entry.test is None)
            self.record.kept = read_kept_failures(entry.system for entry in runs)
        self._writer = writer
        self._root = root
        self._machines = self._row_pool = machines
        if isinstance(machines, LocalPool) and machines.jobs is None:
            self._row_pool = LocalPool(jobs_per_process=RUNS_PER_PROCESS)
        self._demands = {
            number: Demand.from_entry(entry, plan.parse_entry_options(entry, root))
            for number, entry in enumerate(self.record.entries)
            if is_resumable(entry)
        }
        self._earlier_runs = {number: len(self.record.entries[number].runs) for number in self._demands}
        """How many runs each entry had before the night was resumed."""
        self._workers: dict[int, Worker[EntryRecord]] = {}
        """The running workers, by the number of their entry."""
        self._has_started_row_last = False
        self._spent_before = self.record.spent_seconds
        self._began = time.monotonic()
        self._poll_seconds: float | None = None
        self._stop_seconds = math.inf
        self._next_save = self._began
        self._is_saved = True

    def run_entries(self) -> Generator[EntryRecord, None, None]:
        """Run the night, and yield each entry as soon as it has ended.

        Raises StoreError if the disk is full, and KeyboardInterrupt. All workers have ended by then, and the
        night can be resumed.
        """
        # The night's hunts may have spent some of the budget since this object was made.
        self._spent_before, self._began = self.record.spent_seconds, time.monotonic()
        for entry in self.record.entries:
            if entry.state in ("running", "interrupted"):  # the night is being resumed
                # A trial's first verdict is final, even if the hunt was killed before its reruns.
                entry.state, entry.reason = "done" if entry.trial_runs else "planned", ""
                entry.reason_code, entry.tried = "", entry.tried if entry.stride else 0
        terminal: TextIO = sys.stdout
        try:
            while self._start_entries():
                self._on_wait(self._compute_spent_seconds())
                yield from self._process_updates()
            for entry in self.record.entries:
                if entry.state == "planned" and entry.stride and entry.outcomes:
                    entry.state = "done"
                    yield entry
                elif entry.state == "planned":
                    entry.state, entry.reason, entry.reason_code = "skipped", self.OUT_OF_TIME, OUT_OF_TIME
                    yield entry
            self.record.finished = store.format_current_time()
            self._save_record()
        except StoreError:
            terminal = io.StringIO()  # the index would fail for the same reason, and say so again
            raise
        finally:
            self._stop_workers()
            if self._row_pool is not self._machines:
                self._row_pool.close()
            self._writer.close()
            index.update_or_print_error(self._root, terminal)  # the index also shows entries that did not run

    def compute_remaining_seconds(self) -> float:
        """Return the seconds that are left of the budget."""
        return self.record.budget_seconds - self._compute_spent_seconds()

    def list_running_entries(self) -> list[EntryRecord]:
        """Return the running entries."""
        return [self.record.entries[number] for number in self._workers]

    def _compute_spent_seconds(self) -> float:
        return self._spent_before + time.monotonic() - self._began

    def _save_record(self) -> None:
        self.record.spent_seconds = round(self._compute_spent_seconds(), 1)
        began = time.process_time()
        self._writer.save()
        self._next_save = time.monotonic() + _SAVE_SPACING * (time.process_time() - began)
        self._is_saved = True

    def _save_after_entry_change(self, entry: EntryRecord) -> None:
        self._save_record()

    # --- Starting entries

    def _start_entries(self) -> bool:
        """Start plan entries while there are free workers and enough disk space.

        Return whether any entry is now running.
        """
        self._fill_pool(self._machines, self._choose_next_entry)
        if self._row_pool is not self._machines:
            self._fill_pool(self._row_pool, partial(self._choose_entry_for, self._row_pool))
        return bool(self._workers)

    def _get_pool(self, number: int) -> WorkerPool:
        return self._row_pool if self.record.entries[number].stride else self._machines

    def _fill_pool(self, pool: WorkerPool, choose_entry: Callable[[], int | None]) -> None:
        while (
            sum(self._get_pool(one) is pool for one in self._workers)
            < (workers := pool.get_concurrency_limit())
            and (number := choose_entry()) is not None
        ):
            free = shutil.disk_usage(self._root).free
            entry = self.record.entries[number]
            if free < self._get_required_disk_bytes(entry) * (len(self._workers) + 1):
                if self._workers:
                    break
                needed = self._get_required_disk_bytes(entry) >> 20
                raise StoreError(
                    f"{self._root}: only {free >> 20} MB are free ({needed} MB needed), too few for "
                    "another run"
                )
            state_before, entry.state = entry.state, "running"
            self._has_started_row_last = bool(entry.stride)
            self._save_after_entry_change(entry)
            output, job = self._writer.folder / "output" / f"{number}.txt", self._build_job(number, workers)
            try:
                output.parent.mkdir(0o700, exist_ok=True)
                with defer_ctrl_c():
                    self._workers[number] = pool.start_worker(job, output)
            except OSError as error:
                entry.state = state_before
                raise store.make_unwritable_error(output, error) from error
            except BaseException:
                if number not in self._workers:
                    entry.state = state_before
                raise

    def _build_job(self, number: int, workers: int) -> EntryJob:
        entry, demand = self.record.entries[number], self._demands[number]
        turns = None if isinstance(self._machines, LocalPool) else demand.image_turns
        return EntryJob(
            entry=entry,
            store=str(self._root),
            seconds=self.compute_remaining_seconds(),
            options=demand.options,
            workers=workers,
            turn_seeds=_SHARED_TURN_SEEDS if self._row_pool is self._machines and entry.tried else 1,
            has_fixed_jobs=True,  # the other entries would take a saturated machine for a system's failure
            image_turns=turns and turns.read_changes(self._root),
            shared_counts=getattr(self._machines, "shared_counts", None),
            kept=[kept for kept in self.record.kept if kept.system == entry.system],
        )

    def _get_required_disk_bytes(self, entry: EntryRecord) -> int:
        return _FREE_DISK_BYTES

    def _estimate_seconds(self, number: int) -> float:
        return self._demands[number].estimate_seconds()

    def _list_entries_that_fit_budget(self) -> list[int]:
        """Return the indices of the entries that have not started and can finish within the remaining time
        budget.
        """
        return [
            number
            for number in self._demands
            if self.record.entries[number].state == "planned"
            and self._estimate_seconds(number) <= self.compute_remaining_seconds()
        ]

    def _select_on_free_hosts(self, numbers: list[int]) -> list[int]:
        taken = {place for number in self._workers for place in self._demands[number].places}
        return [number for number in numbers if taken.isdisjoint(self._demands[number].places)]

    def _choose_next_entry(self) -> int | None:
        """Return the index of the plan entry to start next, or None if no entry can start now."""
        return self._choose_entry_for(self._machines)

    def _choose_entry_for(self, pool: WorkerPool) -> int | None:
        fitting = self._select_on_free_hosts(self._list_entries_that_fit_budget())
        possible = [one for one in fitting if self._get_pool(one) is pool and one not in self._workers]
        simulated = {get_world_traits(entry.world).is_simulated for entry in self.list_running_entries()}

        def compute_priority(entry_index: int) -> tuple[bool, bool, bool, bool, float]:
            entry = self.record.entries[entry_index]
            is_like_running = get_world_traits(entry.world).is_simulated in simulated
            is_like_last = bool(entry.stride) == self._has_started_row_last
            if entry.stride:
                return True, entry.tried > 0, is_like_running, is_like_last, entry.tried * entry.stride
            is_urgent = entry.priority == FAILED_FOR_REAL
            is_first = is_claim_test(entry) or entry.test is not None
            return not is_first, not is_urgent, is_like_running, is_like_last, 0.0

        return min(possible, key=compute_priority, default=None)

    def _prioritize_matching_simulations(self, finished: EntryRecord) -> None:
        """If the entry `finished` failed on real processes, give priority to the matching simulated
        entries.

        An entry matches if it has the same system and workload. A failure in the simulator is more useful,
        because it can be shrunk.
        """
        has_failed = finished.outcome in store.FAILED and not (finished.runs and finished.runs[0].is_open)
        if get_world_traits(finished.world).is_simulated or not has_failed:
            return
        for entry in self.record.entries:
            same = (entry.system, entry.workload) == (finished.system, finished.workload) and not entry.stride
            if same and get_world_traits(entry.world).is_simulated and entry.state == "planned":
                entry.because, entry.priority = "failed on real processes", FAILED_FOR_REAL

    # --- Receiving updates

    def _process_updates(self) -> Iterator[EntryRecord]:
        """Wait for updates from the workers, save them, and yield the entries that have ended."""
        for number, worker in self._receive_updates():
            if worker is None:
                self._prioritize_matching_simulations(self.record.entries[number])
            self._save_after_entry_change(self.record.entries[number])
            if worker is not None:
                worker.confirm_update_saved()
                self._on_change(number)
            elif not ((entry := self.record.entries[number]).stride and entry.state == "planned"):
                yield entry
        if not self._is_saved and time.monotonic() >= self._next_save:
            self._save_record()

    def _receive_updates(
        self, *, is_stopping: bool = False
    ) -> Iterator[tuple[int, Worker[EntryRecord] | None]]:
        """Wait for messages from the workers, and update their entries in memory.

        Yield (entry index, worker) for each message, or (entry index, None) if the worker has exited.
        """
        workers = {worker.stdout: (number, worker) for number, worker in self._workers.items()}
        for stream in connection.wait(workers, self._poll_seconds):
            number, worker = workers[stream]
            entry = worker.receive_update()
            if entry is not None:
                if entry.trial_runs:
                    entry.judged_seconds = self.record.entries[number].judged_seconds or round(
                        self._compute_spent_seconds(), 1
                    )
                self.record.entries[number] = entry
                yield number, worker
                continue
            del self._workers[number]
            entry, death = self.record.entries[number], worker.wait_for_exit()
            if entry.state == "running" and isinstance(death, Stall) and not is_stopping:
                self._record_stall(number, str(death))
            elif entry.state == "running":
                entry.state, entry.reason = "interrupted", str(death or "its process ended too early")
                entry.reason_code = STOPPED if is_stopping else entry.reason_code
            yield number, None

    def _record_stall(self, number: int, reason: str) -> None:
        entry, is_trial = self.record.entries[number], self.record.hunt is not None
        entry.state = "interrupted"  # which it stays if the store is full
        stalls.record_stall(
            entry, reason, self._root, earlier_runs=self._earlier_runs.get(number, 0), is_trial=is_trial
        )
        if entry.trial_runs and not entry.judged_seconds:
            entry.judged_seconds = round(self._compute_spent_seconds(), 1)
        self._on_change(number)

    def _stop_workers(self) -> None:
        """End all workers gracefully, and record their last updates. A second Ctrl-C ends the wait."""
        for worker in self._workers.values():
            worker.interrupt()
        give_up = time.monotonic() + self._stop_seconds
        while self._workers:
            if time.monotonic() > give_up:
                give_up = math.inf
                for worker in self._workers.values():
                    worker.interrupt()
            for _, sender in self._receive_updates(is_stopping=True):
                self._try_to_save_record()
                if sender is not None:
                    sender.confirm_update_saved()
        self._try_to_save_record()

    def _try_to_save_record(self) -> None:
        with suppress(StoreError):  # if the disk is full, the last saved record is still true
            self._save_record()
