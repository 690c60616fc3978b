"""Decides when each cell of the checklist runs, and when the search has its turn beside them.

Rules
-----
1. The kills of dependencies come first. The other cells follow by the time at which the store's hunts last
   tried them: among equals, a kill of each service, then the dependencies' rows, and then the rest.
   A cell goes ahead of those if it can settle a doubt of the search (`harness.judge.hunts`).
2. After those first kills, the search gets about every fourth trial. A recording that cannot wait goes first.
3. A cell that does not fit into the rest of the budget gives way to a shorter one.
4. A cell without a verdict gets a second attempt. That begins with fewer trials beside it, and lets only half
   as many start. It waits for the untried cells, unless it is a first kill or can settle such a doubt.
   Recordings do not count among those trials, because one may last until the end of the budget.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.harness import store
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.hunt.cells import CellBuilder, Row
from splitbrain.harness.hunt.columns import COLUMNS, CRASH, Column, compute_long_seconds
from splitbrain.harness.hunt.images import ImageShare
from splitbrain.harness.hunt.open_failures import OpenFailureShare
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.judge.cells import judge_cell
from splitbrain.harness.judge.hunts import find_deciding_cells
from splitbrain.harness.kept.needs import split_label
from splitbrain.harness.night.plan import PlanError, Trial
from splitbrain.harness.store import night
from splitbrain.harness.store.checklist import Cell, ChecklistRecord, Mode, PlannedCell
from splitbrain.harness.store.night import EntryRecord, HuntRecord, NightRecord

_CELLS_PER_SEARCH_TRIAL = 3
_RECORDING_TURNS = 6
"""Within how many of its trials the search draws a recording that can run."""
_EARLIER_NIGHTS_MAX = 30
_OWN_FAULT_OPTIONS = ("nemesis", "moment", "interval")
_SYSTEM_OPTIONS = ("--system=", "--world=", "--workload=", "--setting=", "--agent=", "--nodes=")
"""Hunts that agree on these options share the times of their cells."""


class _Task(NamedTuple):
    planned: PlannedCell
    row: Row
    column: Column
    is_first: bool
    """Whether every hunt begins with it."""


def create_checklist_record(space: TrialSpace, mode: Mode | None) -> ChecklistRecord | None:
    """Return the empty checklist of a new hunt, if it has one. Raises PlanError."""
    option = next((name for name in _OWN_FAULT_OPTIONS if name in space.given.given), None)
    if option and mode in ("first", "only"):
        raise PlanError(f"--checklist={mode}: the checklist has its own faults; leave out --{option}")
    return None if option or mode == "off" else ChecklistRecord(is_alone=mode == "only")


class Checklist:
    """The cells of one hunt, as a `scheduler.Agenda`. Its progress is in the record, so it can be resumed."""

    def __init__(
        self,
        space: TrialSpace,
        record: NightRecord,
        last_tried: Mapping[Cell, float],
        images: ImageShare,
    ) -> None:
        """Plan the cells into the record, if that has a checklist."""
        assert record.hunt is not None
        self._record, self._hunt, self._images = record, record.hunt, images
        self._began = round(time.time(), 3)
        self._tasks: list[_Task] = []
        self._neighbors: defaultdict[Cell, int] = defaultdict(int)
        """The most trials that ran beside the first attempt of each cell."""
        if (table := record.hunt.checklist) is not None:
            usable = OpenFailureShare(record).drop_failing_workloads(space)
            self._builder = CellBuilder(usable, compute_long_seconds(record.budget_seconds))
            self._plan(table, last_tried)
        self._deciding = find_deciding_cells(record)

    def _plan(self, table: ChecklistRecord, last_tried: Mapping[Cell, float]) -> None:
        builder, rows = self._builder, self._builder.rows
        called = [row for row in rows if row.callers or not row.nodes] or rows
        likely = [row for row in called if not row.is_front] or called
        possible = set[Column]()
        for row, column in product(rows, COLUMNS):
            if not builder.is_meaningful(row, column):
                continue
            planned = PlannedCell(row=row.name, column=column.name, kind=column.kind)
            planned.reason = builder.explain_exclusion(row, column)
            planned.last_tried = last_tried.get(planned.cell, 0.0)
            self._tasks.append(task := _Task(planned, row, column, column is CRASH and row in called))
            if not planned.reason and column not in possible and self._build_trial(task, 1):
                possible.add(column)
        table.cells = [task.planned for task in self._tasks]
        table.rows = {row.name: [*row.nodes] for row in rows}
        used = {task.column for task in self._tasks}
        table.columns = {column.name: column.legend for column in COLUMNS if column in used}

        def rank(task: _Task) -> tuple[float, ...]:
            return (
                not task.is_first,
                task.planned.last_tried,
                task.column is not CRASH,
                task.row not in likely,
                task.column.turn,
            )

        self._tasks.sort(key=rank)

    def learn(self, entry: EntryRecord) -> None:
        """Note a trial that has ended."""
        if not self._tasks or not entry.trial_runs:
            return
        if self._deciding or judge_cell(entry) == "no verdict":
            self._deciding = find_deciding_cells(self._record)
        for task in self._tasks:
            if task.planned.cell == entry.cell:
                task.planned.last_tried = self._began
        trial, known = entry.trial_runs[0].trial, self._builder.load
        load = trial.load if trial and entry.workload == self._builder.workload else None
        if load and (known is None or load.capacity > known.capacity):  # other trials only lower it
            self._builder.load = load

    def choose_cell(self, seconds: float, *, has_search: bool) -> Trial | None:
        """Return the cell that should start now. Its main phase may last `seconds`."""
        running, attempts = self._list_neighbors(), self._map_attempts()
        for entry in running:
            if entry.cell and not attempts[entry.cell][1:]:
                self._neighbors[entry.cell] = max(self._neighbors[entry.cell], len(running))
        for task in self._list_untried(seconds) if self.has_room(seconds) else ():
            if has_search and not task.is_first and self._is_search_due(self._list_running()):
                return None
            if trial := self._build_trial(task, 1):
                self._neighbors[task.planned.cell] = len(running)
                return trial
        for task in self._list_due_retries(seconds):
            is_calmer = len(running) < max(1, self._neighbors[task.planned.cell])
            may_start = is_calmer and self._has_room_beside([task.planned.cell])
            if may_start and (trial := self._build_trial(task, 2)):
                return trial
        return None

    def has_room(self, seconds: float) -> bool:
        """Return whether the second attempts let any other trial or a rerun start."""
        counts_all = bool(self._list_untried(seconds))
        return not self._list_due_retries(seconds) and self._has_room_beside([], counts_all=counts_all)

    def has_untried_work(self, seconds: float, *, has_search: bool) -> bool:
        """Return whether a cell or a recording waits for its first trial."""
        return bool(self._list_untried(seconds)) or (has_search and self._is_recording_waiting())

    def _is_recording_waiting(self) -> bool:
        """Return False once the search has passed it over, as for lack of time or of files."""
        latest = [entry for entry in self._record.entries if not entry.cell][-_RECORDING_TURNS:]
        others = sum(night.read_plan(entry).images is None for entry in latest)
        return others < _RECORDING_TURNS and self._images.has_untried_recording()

    def _is_search_due(self, running: Sequence[EntryRecord]) -> bool:
        entries = self._record.entries
        cells = sum(entry.cell is not None for entry in running)
        searches = len(running) - cells
        is_urgent = self._images.is_urgent() and self._is_recording_waiting()
        if is_urgent and cells > searches and entries[-1].cell:
            return True
        if cells >= _CELLS_PER_SEARCH_TRIAL * (searches + 1):
            return True
        latest_cells = sum(entry.cell is not None for entry in entries[-_CELLS_PER_SEARCH_TRIAL:])
        return not searches and latest_cells == _CELLS_PER_SEARCH_TRIAL

    def _has_room_beside(self, cells: Sequence[Cell], *, counts_all: bool = False) -> bool:
        """Return whether the second attempts of these cells, and the running ones, allow another trial.

        First attempts count only with `counts_all`, or the last long faults would keep the machine idle.
        """
        attempts, running = self._map_attempts(), self._list_neighbors()
        counted = [entry for entry in running if not entry.cell or attempts[entry.cell][1:]]
        retried = [entry.cell for entry in counted if entry.cell and not entry.trial_runs]
        count = len(running if counts_all else counted)
        return all(count <= self._neighbors[cell] // 2 for cell in (*cells, *retried))

    def _list_untried(self, seconds: float) -> list[_Task]:
        attempts = self._map_attempts()
        untried = (task for task in self._tasks if task.planned.cell not in attempts)
        return sorted((task for task in untried if self._can_start(task, seconds)), key=self._rank_urgency)

    def _rank_urgency(self, task: _Task) -> int:
        return 0 if task.is_first else 1 if task.planned.cell in self._deciding else 2

    def _list_due_retries(self, seconds: float) -> list[_Task]:
        """Return the cells without a verdict that are more urgent than all untried ones."""
        limit = min(map(self._rank_urgency, self._list_untried(seconds)), default=math.inf)
        return [task for task in self._iter_doubted(seconds) if self._rank_urgency(task) < limit]

    def _iter_doubted(self, seconds: float) -> Iterator[_Task]:
        attempts = self._map_attempts()
        for task in self._tasks:
            entries = attempts.get(task.planned.cell, [])
            has_ended_once = len(entries) == 1 and entries[0].state not in ("planned", "running")
            if has_ended_once and judge_cell(entries[0]) == "no verdict" and self._can_start(task, seconds):
                yield task

    def _can_start(self, task: _Task, seconds: float) -> bool:
        trials_max = self._hunt.trials_max
        if task.planned.reason or (trials_max is not None and len(self._record.entries) >= trials_max):
            return False
        return self._builder.estimate_seconds(task.column) <= seconds

    def _build_trial(self, task: _Task, attempt: int) -> Trial | None:
        """Return the cell's trial, or else record why it has none."""
        seed = Random(f"{self._hunt.seed}/{task.row.name}/{task.column.name}/{attempt}").getrandbits(31)
        try:
            trial = self._builder.build_trial(task.row, task.column, seed)
        except PlanError as error:
            task.planned.reason = str(error)
            return None
        needs = (label for kept in self._record.kept for labels in kept.needs for label in labels)
        if any(split_label(label)[0] == task.column.kind for label in needs):  # a kept failure names it too
            trial.entry.is_advisory = False
        return trial

    def _map_attempts(self) -> dict[Cell, list[EntryRecord]]:
        attempts: dict[Cell, list[EntryRecord]] = {}
        for entry in self._record.entries:
            is_unstarted = entry.state == "skipped" and entry.reason_code == night.OUT_OF_TIME
            if entry.cell and not is_unstarted:
                attempts.setdefault(entry.cell, []).append(entry)
        return attempts

    def _list_running(self) -> list[EntryRecord]:
        return [entry for entry in self._record.entries if entry.state == "running"]

    def _list_neighbors(self) -> list[EntryRecord]:
        return [entry for entry in self._list_running() if CRASH_IMAGES.name not in entry.plan_names]


class _StoredHunt(msgspec.Struct):
    hunt: HuntRecord | None = None


def read_last_tried(root: Path, hunt: HuntRecord) -> dict[Cell, float]:
    """Return when the store's hunts of the same system last tried each cell. Damaged records are skipped."""
    times: dict[Cell, float] = {}
    for folder in night.list_nights(root)[:_EARLIER_NIGHTS_MAX]:
        for directory in (folder, *night.list_hunts(folder)):
            with suppress(store.StoreError, OSError):
                other = store.read(directory / "night.json", _StoredHunt).hunt
                if other and other.checklist and _identify(other) == _identify(hunt):
                    for planned in other.checklist.cells:
                        times[planned.cell] = max(planned.last_tried, times.get(planned.cell, 0.0))
    return times


def _identify(hunt: HuntRecord) -> set[str]:
    return {word for word in hunt.options if word.startswith(_SYSTEM_OPTIONS)}
