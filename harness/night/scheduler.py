"""Runs a night's entries in parallel, each in its own process.

Rules
-----
1. `WorkerPool` decides how many entries run at once. A simulated entry has a low priority, because it does
   not depend on real time. Two entries never share a host.
2. The next entry is the first of the plan that fits in the remaining time, with two exceptions. After a
   failure on real processes, the matching simulated entry goes next, because it can be shrunk. And a
   simulated entry, which needs a processor all the time, is paired with a real one, which hardly does.
   Neither exception overtakes the test of a claim (`harness.index.claims`).
3. A worker's update is saved before the worker continues, so its death costs only its own entry. A hunt's
   record grows long, so trials that have not failed are saved in batches.
4. However the night ends, its workers end first, and the record has their states. If the night is killed, its
   workers die too, and `harness.store.night.read` reports them as interrupted.
5. No entry starts without enough free disk space for its files.
6. A hunt's entries are drawn one at a time, whenever no planned entry fits in the remaining time.
7. If the pool gives up a worker that has stalled, its run is `unknown`, and the night goes on.
8. A hunt's trials are cut off soon after its budget (`harness.workers.cutoff`). A night's runs are finished.
9. While cells or recordings are untried, a failed trial runs only its control. Its reruns get a worker later,
   also after the hunt is resumed.
"""

from __future__ import annotations

import io
import itertools
import math
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing import connection
from pathlib import Path
from typing import Protocol, TextIO

from splitbrain.harness import index, store
from splitbrain.harness.faults.kinds.images import DEFAULT_SECONDS
from splitbrain.harness.index.claims import is_claim_test
from splitbrain.harness.night import plan, stalls
from splitbrain.harness.night.creation import read_kept_failures
from splitbrain.harness.night.transfer import SharedTable
from splitbrain.harness.night.work import EntryJob, TrialContext
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.store import StoreError
from splitbrain.harness.store.night import (
    FAILED_FOR_REAL,
    OUT_OF_TIME,
    STOPPED,
    EntryRecord,
    NightRecordWriter,
    RunRecord,
    read_plan,
)
from splitbrain.harness.workers.cutoff import compute_overtime_seconds
from splitbrain.harness.workers.interrupts import defer_ctrl_c
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Stall, Worker, WorkerPool
from splitbrain.harness.worlds.catalogue import get_world_traits

_OVERHEAD_SECONDS = 20.0
"""The estimated time of a run besides its main phase: set-up, recovery and checking."""
_RECENT_TRIALS = 20
_CHECK_SECONDS_MIN = 15.0
"""The least time for which a hunt's own crash images are worth checking. They end with the budget."""
_SWEEP_SECONDS = 10.0
"""The least time for which a sweep is worth starting."""
_FREE_DISK_BYTES = 64 << 20
"""The free space that one entry needs on the store's disk."""
_TRIAL_FREE_DISK_BYTES = 1 << 30
"""The free space that a trial on real processes needs. Systems reserve space for their logs, and crash if
they cannot, which a hunt would report as a bug."""
STOP_SECONDS = 15.0
"""How long the trials of a stopped hunt get to recover and be checked. Then a second interrupt ends them."""
_DRAWS_MAX = 20
"""How many trials are drawn at most to find one that fits in the remaining time."""
_POLL_SECONDS = 0.25
"""How often a hunt asks whether its machines have room for another trial."""
_SAVE_SPACING = 100
"""The time between two saves of a hunt's record, in units of the processor time that the last one took."""


class Agenda(Protocol):
    """The trials of a hunt beside those that it draws. `seconds` is the longest main phase that fits."""

    def choose_cell(self, seconds: float, *, has_search: bool) -> plan.Trial | None: ...

    def has_room(self, seconds: float) -> bool: ...

    def has_untried_work(self, seconds: float, *, has_search: bool) -> bool: ...


def is_resumable(entry: EntryRecord) -> bool:
    """Return whether a resumed night may run the entry, or reruns that have not begun."""
    has_deferred_reruns = bool(entry.unfinished_causes) and len(entry.trial_runs) <= 1
    return entry.state not in ("done", "skipped") or has_deferred_reruns


def _get_image_seconds(run: RunRecord) -> float:
    return run.trial.images.seconds if run.trial and run.trial.images else 0.0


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
        drawn: Iterator[plan.Trial] | None = None,
        agenda: Agenda | None = None,
        on_change: Callable[[int], None] = lambda number: None,
        on_wait: Callable[[float], None] = lambda spent_seconds: None,
        began: float | None = None,
    ) -> None:
        """Prepare to run the night whose record `writer` holds, in the store at `root`.

        For a hunt, `drawn` supplies the random trials. `on_change` is called with an entry's index whenever
        that entry changes, and `on_wait` with the spent seconds before each wait for the workers. `began` is
        when the command started, by `time.monotonic`.
        """
        self._drawn, self._agenda = drawn, agenda
        self.shortest_draw_seconds = math.inf
        """The estimated running time of the shortest trial that was drawn, whether or not it fitted."""
        self._deferring: set[int] = set()
        """The trials whose worker leaves the reruns for later, until those begin."""
        self._confirming: set[int] = set()
        self._on_change, self._on_wait = on_change, on_wait
        self.record = writer.record
        if writer.is_resumed and self.record.hunt is None:
            self.record.kept = read_kept_failures(entry.system for entry in self.record.entries)
        self._writer = writer
        self._root = root
        self._machines = machines
        self._demands = {
            number: _EntryRequirements.from_entry(entry, plan.parse_entry_options(entry, root))
            for number, entry in enumerate(self.record.entries)
            if is_resumable(entry)
        }
        self._earlier_runs = {number: len(self.record.entries[number].runs) for number in self._demands}
        """How many runs each entry had before the night was resumed."""
        self._workers: dict[int, Worker[EntryRecord]] = {}
        """The running workers, by the number of their entry."""
        self._spent_before = self.record.spent_seconds
        self._began = time.monotonic()
        self._overtime_seconds = math.inf
        if self.record.hunt is not None:
            startup = 0.0 if began is None else self._began - began
            self._overtime_seconds = compute_overtime_seconds(self.compute_remaining_seconds(), startup)
        self._next_save = self._began
        self._is_saved = True

    def run_entries(self) -> Generator[EntryRecord, None, None]:
        """Run the night, and yield each entry as soon as it has ended.

        Raises StoreError if the disk is full, and KeyboardInterrupt. All workers have ended by then, and the
        night can be resumed.
        """
        # The night's hunts may have spent some of the budget since this object was made.
        self._spent_before, self._began = self.record.spent_seconds, time.monotonic()
        for number, entry in enumerate(self.record.entries):
            if is_resumable(entry) and entry.trial_runs and isinstance(self._machines, LocalPool):
                history = self._root / str(entry.trial_runs[0].folder) / "history.jsonl"
                if history.exists() and not entry.trial_runs[1:]:  # `splitbrain clean` may have deleted it
                    self._deferring.add(number)
            if entry.state in ("running", "interrupted"):  # the night is being resumed
                # A trial's first verdict is final, even if the hunt was killed before its reruns.
                entry.state, entry.reason, entry.tried = "done" if entry.trial_runs else "planned", "", 0
                entry.reason_code = ""
        terminal: TextIO = sys.stdout
        try:
            while self._start_entries():
                self._on_wait(self._compute_spent_seconds())
                yield from self._process_updates()
            for entry in self.record.entries:
                if entry.state == "planned":
                    entry.state, entry.reason, entry.reason_code = "skipped", self.OUT_OF_TIME, OUT_OF_TIME
                    yield entry
            self.record.finished = store.format_current_time()
            self._save_record()
        except StoreError:
            terminal = io.StringIO()  # the index would fail for the same reason, and say so again
            raise
        finally:
            self._stop_workers()
            self._writer.close()
            index.update_or_print_error(self._root, terminal)  # the index also shows entries that did not run

    def compute_remaining_seconds(self) -> float:
        """Return the seconds that are left of the budget."""
        return self.record.budget_seconds - self._compute_spent_seconds()

    def list_running_entries(self) -> list[EntryRecord]:
        """Return the running entries."""
        return [self.record.entries[number] for number in self._workers]

    def has_ended_before(self, entry: EntryRecord) -> bool:
        """Return whether an entry is yielded for the second time, after its deferred reruns."""
        return any(self.record.entries[number] is entry for number in self._confirming)

    def _compute_spent_seconds(self) -> float:
        return self._spent_before + time.monotonic() - self._began

    def _save_record(self) -> None:
        self.record.spent_seconds = round(self._compute_spent_seconds(), 1)
        began = time.process_time()
        self._writer.save()
        self._next_save = time.monotonic() + _SAVE_SPACING * (time.process_time() - began)
        self._is_saved = True

    def _save_after_entry_change(self, entry: EntryRecord) -> None:
        """Save night.json after `entry` has changed.

        During a hunt, the file is saved at once only if the entry has failed, and otherwise periodically.
        """
        self.record.spent_seconds = round(self._compute_spent_seconds(), 1)
        self._is_saved = False
        if (
            self.record.hunt is None
            or entry.outcome in store.FAILED
            or entry.failures
            or time.monotonic() >= self._next_save
        ):
            self._save_record()

    # --- Starting entries

    def _start_entries(self) -> bool:
        """Start plan entries while there are free workers and enough disk space.

        Return whether any entry is now running.
        """
        while (
            len(self._workers) < (workers := self._machines.get_concurrency_limit())
            and (number := self._choose_next_entry()) is not None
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
            if number in self._deferring:
                self._deferring.remove(number)
                self._confirming.add(number)
            defers_reruns = number not in self._confirming and self._has_untried_work()
            if defers_reruns and isinstance(self._machines, LocalPool):
                self._deferring.add(number)
            self._save_after_entry_change(entry)
            output = self._writer.folder / "output" / f"{number}.txt"
            turns = None if isinstance(self._machines, LocalPool) else self._demands[number].image_turns
            job = EntryJob(
                entry=entry,
                store=str(self._root),
                seconds=self.compute_remaining_seconds(),
                overtime_seconds=self._overtime_seconds,
                trial=self._build_trial_context(entry.workload),
                # A cross-check may have changed the faults of a trial that has run.
                options=None if number in self._confirming else self._demands[number].options,
                defers_reruns=defers_reruns,
                is_resumed=number in self._confirming and number in self._earlier_runs,
                workers=workers,
                # A night's other entries would take a saturated machine for a system's failure.
                has_fixed_jobs=self.record.hunt is None or getattr(self._machines, "jobs", None) is not None,
                image_turns=turns and turns.read_changes(self._root),
                shared_counts=getattr(self._machines, "shared_counts", None),
                kept=[kept for kept in self.record.kept if kept.system == entry.system],
            )
            try:
                output.parent.mkdir(exist_ok=True)
                with defer_ctrl_c():
                    self._workers[number] = self._machines.start_worker(job, output)
            except OSError as error:
                entry.state = state_before
                raise store.make_unwritable_error(output, error) from error
            except BaseException:
                if number not in self._workers:
                    entry.state = state_before
                raise
        return bool(self._workers)

    def _get_required_disk_bytes(self, entry: EntryRecord) -> int:
        is_real_trial = self.record.hunt is not None and get_world_traits(entry.world).has_processes
        return _TRIAL_FREE_DISK_BYTES if is_real_trial else _FREE_DISK_BYTES

    def _build_trial_context(self, workload: str) -> TrialContext | None:
        if self.record.hunt is None:
            return None
        return TrialContext.from_record(self.record, str(self._writer.folder.resolve()), workload=workload)

    def _list_entries_that_fit_budget(self) -> list[int]:
        """Return the indices of the entries that have not started and can finish within the remaining time
        budget.
        """
        return [
            number
            for number, demand in self._demands.items()
            if self.record.entries[number].state == "planned"
            and demand.seconds <= self.compute_remaining_seconds()
        ]

    def _find_further_work(self) -> list[int]:
        """Return the index of a hunt's next cell, of a trial whose reruns are due, or of a drawn trial."""
        if self._agenda is None:
            return self._draw_and_append_trial()
        seconds, has_search = self._compute_room_seconds(), self._drawn is not None
        if cell := self._agenda.choose_cell(seconds, has_search=has_search):
            demand = _EntryRequirements.from_entry(
                cell.entry, cell.options, self._estimate_overhead_seconds()
            )
            return [self._append_trial(cell.entry, demand)]
        if not self._agenda.has_room(seconds):
            return []
        found = self._list_due_reruns() or self._draw_and_append_trial()
        return self._find_further_work() if has_search and not found else found

    def _compute_room_seconds(self) -> float:
        return self.compute_remaining_seconds() - self._estimate_overhead_seconds()

    def _has_untried_work(self) -> bool:
        return self._agenda is not None and self._agenda.has_untried_work(
            self._compute_room_seconds(), has_search=self._drawn is not None
        )

    def _list_due_reruns(self) -> list[int]:
        ended = sorted(self._deferring.difference(self._workers))
        due = [number for number in ended if self.record.entries[number].unfinished_causes]
        return due if due and self.compute_remaining_seconds() > 0 and not self._has_untried_work() else []

    def _append_trial(self, entry: EntryRecord, demand: _EntryRequirements) -> int:
        self._demands[number := len(self.record.entries)] = demand
        entry.fallback = self.record.hunt.fallback if self.record.hunt else ""
        self.record.entries.append(entry)
        return number

    def _draw_and_append_trial(self) -> list[int]:
        """Draw random trials until one fits in the remaining time, and append that trial to the hunt's
        entries.

        Return a list with the new entry's index. If no trial fits, return an empty list, and stop drawing
        trials for the rest of the hunt.
        """
        for entry, options in itertools.islice(self._drawn or (), _DRAWS_MAX):
            demand = _EntryRequirements.from_entry(entry, options, self._estimate_overhead_seconds())
            self.shortest_draw_seconds = min(self.shortest_draw_seconds, demand.seconds)
            if demand.seconds <= self.compute_remaining_seconds():
                return [self._append_trial(entry, demand)]
        self._drawn = None
        return []

    def _estimate_overhead_seconds(self) -> float:
        """Return what the latest passing trials took beyond their plan, since some clusters start slowly."""
        overheads = [
            run.seconds - demand.main_seconds - _get_image_seconds(run)
            for number, demand in itertools.islice(reversed(self._demands.items()), _RECENT_TRIALS)
            for run in self.record.entries[number].trial_runs[:1]
            if run.seconds and run.outcome in store.KEPT
        ]
        return max(_OVERHEAD_SECONDS, statistics.median_low(overheads or [0.0]))

    def _choose_next_entry(self) -> int | None:
        """Return the index of the plan entry to start next, or None if no entry can start now."""
        taken = {place for number in self._workers for place in self._demands[number].places}
        in_time = self._list_entries_that_fit_budget() or self._find_further_work()
        possible = [number for number in in_time if taken.isdisjoint(self._demands[number].places)]
        simulated = {get_world_traits(entry.world).is_simulated for entry in self.list_running_entries()}

        def compute_priority(entry_index: int) -> tuple[bool, bool]:
            entry = self.record.entries[entry_index]
            return entry.priority != FAILED_FOR_REAL, get_world_traits(entry.world).is_simulated in simulated

        of_claims = [number for number in possible if is_claim_test(self.record.entries[number])]
        return min(of_claims or possible, key=compute_priority, default=None)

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
            same = (entry.system, entry.workload) == (finished.system, finished.workload)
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
            else:
                yield self.record.entries[number]
        if not self._is_saved and time.monotonic() >= self._next_save:
            self._save_record()

    def _receive_updates(
        self, *, is_stopping: bool = False
    ) -> Iterator[tuple[int, Worker[EntryRecord] | None]]:
        """Wait for messages from the workers, and update their entries in memory.

        Yield (entry index, worker) for each message, or (entry index, None) if the worker has exited.
        """
        workers = {worker.stdout: (number, worker) for number, worker in self._workers.items()}
        for stream in connection.wait(workers, None if self.record.hunt is None else _POLL_SECONDS):
            number, worker = workers[stream]
            entry = worker.receive_update()
            if entry is not None:
                if entry.trial_runs:
                    entry.judged_seconds = self.record.entries[number].judged_seconds or round(
                        self._compute_spent_seconds(), 1
                    )
                self.record.entries[number] = entry
                for run in entry.runs:
                    self.record.rename_crashes(run)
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
        give_up = math.inf if self.record.hunt is None else time.monotonic() + STOP_SECONDS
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


@dataclass(frozen=True)
class _EntryRequirements:
    """The options of a plan entry, its estimated running time, and the hosts that it occupies meanwhile."""

    options: RunOptions
    seconds: float
    places: frozenset[str]
    """The hosts that serve as the entry's nodes, if the plan names any."""
    image_turns: SharedTable | None = None
    main_seconds: float = 0.0
    """The part of `seconds` that is the main phase."""

    @classmethod
    def from_entry(
        cls, entry: EntryRecord, options: RunOptions, overhead: float = _OVERHEAD_SECONDS
    ) -> _EntryRequirements:
        places = frozenset(resolve.list_occupied_hosts(options))
        if get_world_traits(entry.world).is_simulated:
            return cls(options, _SWEEP_SECONDS, places)
        run = resolve.build_spec(options, entry.workload, entry.nemesis)
        images = read_plan(entry).images
        checks = (images.duration or DEFAULT_SECONDS) + _OVERHEAD_SECONDS if images else 0.0
        turns = SharedTable(run.system, len(run.nodes)) if images else None
        main = run.time_limit / run.speed
        is_elastic = images is not None and images.is_optional and bool(entry.plan_names)
        spare = checks - _CHECK_SECONDS_MIN if is_elastic else 0.0
        return cls(options, main + checks - spare + overhead, places, turns, main)
