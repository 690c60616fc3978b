"""The cells of a hunt's checklist, as rows for `harness.campaigns.hunt.policy`, which has their order.

A cell without a verdict gets a second attempt. The progress is in the hunt's record, so it can be resumed.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt import cells
from splitbrain.harness.campaigns.hunt.columns import (
    COLUMNS,
    CRASH,
    FAILOVER_COLUMNS,
    TWO_STEPS,
    Column,
    compute_long_seconds,
)
from splitbrain.harness.campaigns.hunt.failovers import WORKLOADS
from splitbrain.harness.campaigns.hunt.open_failures import OpenFailureShare
from splitbrain.harness.campaigns.hunt.policy import Activity, Row, Tier
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.plan import PlanError, Trial
from splitbrain.harness.reading.judge.cells import judge_cell
from splitbrain.harness.reading.judge.hunts import find_deciding_cells
from splitbrain.harness.run.capacity import UTILIZATION
from splitbrain.harness.store import night, night_files
from splitbrain.harness.store.checklist import Cell, ChecklistRecord, Mode, PlannedCell
from splitbrain.harness.store.night import EntryRecord, HuntRecord, NightRecord

_OWN_FAULT_OPTIONS = ("nemesis", "moment", "interval")
_SYSTEM_OPTIONS = ("--system=", "--world=", "--workload=", "--setting=", "--agent=", "--nodes=")
"""Hunts that agree on these options share the times of their cells."""


class _Task(NamedTuple):
    planned: PlannedCell
    row: cells.Row
    column: Column
    tier: Tier


def create_checklist_record(space: TrialSpace, mode: Mode | None) -> ChecklistRecord | None:
    """Return the empty checklist of a new hunt, if it has one. Raises PlanError."""
    own = sorted(space.given.given.intersection(_OWN_FAULT_OPTIONS), reverse=True)
    if own and mode in ("first", "only"):
        raise PlanError(f"--checklist={mode}: the table has its own faults; leave out --{own[0]}")
    return None if own or mode == "off" else ChecklistRecord(is_alone=mode == "only")


class Checklist:
    """The cells of one hunt."""

    def __init__(self, space: TrialSpace, record: NightRecord, last_tried: Mapping[Cell, float]) -> None:
        """Plan the cells into the record, if that has a checklist."""
        assert record.hunt is not None
        self._space, self._record, self._hunt = space, record, record.hunt
        self._began = round(time.time(), 3)
        self._tasks: dict[Cell | None, _Task] = {}
        if (table := record.hunt.checklist) is not None:
            usable = OpenFailureShare(record).drop_failing_workloads(space)
            self._builder = cells.CellBuilder(usable, compute_long_seconds(record.budget_seconds))
            self._plan(table, last_tried)
            for entry in record.entries:
                self._learn_load(entry)

    def _plan(self, table: ChecklistRecord, last_tried: Mapping[Cell, float]) -> None:
        builder, rows = self._builder, self._builder.rows
        # If the file shows no calls, any service may be called.
        called = [row for row in rows if row.callers] or [row for row in rows if row.nodes]
        groups = [row.turns for row in rows]
        replicas = {node for turns in groups for node in turns}
        tasks, possible = list[_Task](), set[Column]()
        for row in rows:
            for column in builder.list_columns(row):
                planned = PlannedCell(row=row.name, column=column.name, kind=column.kind)
                planned.reason = builder.explain_exclusion(row, column)
                planned.last_tried = last_tried.get(planned.cell, 0.0)
                tier = _choose_tier(
                    row, column, is_called=row in called, is_lone=replicas.isdisjoint(row.nodes)
                )
                if builder.has_highest_load(row, column):
                    tier = Tier.OUTAGE
                elif builder.are_equal and replicas and not row.turns:
                    tier = Tier.LAST
                tasks.append(task := _Task(planned, row, column, tier))
                # One trial of each column shows early whether the world can have its fault.
                if not planned.reason and column not in possible and self._build_trial(task, 1):
                    possible.add(column)
        table.cells = [task.planned for task in tasks]
        table.rows = {row.name: [*row.nodes] for row in rows}
        table.columns = {column.name: column.legend for column in (*COLUMNS, *FAILOVER_COLUMNS, TWO_STEPS)}

        def rank(task: _Task) -> tuple[int, ...]:
            row, column = task.row, task.column
            if row.turns:
                return groups.index(row.turns), row.workload >= WORKLOADS, FAILOVER_COLUMNS.index(column)
            return (column.turn,)

        self._tasks = {task.planned.cell: task for task in sorted(tasks, key=rank)}

    def learn(self, entry: EntryRecord) -> None:
        """Note a trial that has ended."""
        if entry.trial_runs and entry.cell in self._tasks:
            self._tasks[entry.cell].planned.last_tried = self._began
        if self._tasks:
            self._learn_load(entry)

    def _learn_load(self, entry: EntryRecord) -> None:
        for run in entry.trial_runs[:1]:
            if run.trial and (load := run.trial.load):  # other trials can only have lowered a measurement
                known = self._builder.loads.get(entry.workload, load)
                self._builder.loads[entry.workload] = max(load, known, key=lambda one: one.capacity)

    def _is_awaiting_capacity(self, task: _Task) -> bool:
        """Return whether the cell needs the capacity that the first trials of its workload are measuring."""
        if not (self._space.is_described and self._builder.has_highest_load(task.row, task.column)):
            return False
        workload = self._builder.workloads[task.row.workload]
        states = {entry.state for entry in self._record.entries if entry.workload == workload}
        return states == {"running"}

    def get_activity(self, cell: Cell | None) -> Activity:
        """Return the activity of a cell's first attempt. An earlier release may have had other cells."""
        return "first" if cell in self._tasks and self._tasks[cell].tier < Tier.RERUNS else "cells"

    def estimate_seconds(self, cell: Cell | None) -> float | None:
        """Return the real time of a cell's main phase, or None if the checklist has no such cell."""
        task = self._tasks.get(cell)
        return task and self._builder.estimate_seconds(task.row, task.column)

    def estimate_growth_seconds(self, budget_seconds: float) -> float:
        """Return by how much the long cells together would be longer in a hunt with a larger budget."""
        growth = compute_long_seconds(budget_seconds) - compute_long_seconds(self._record.budget_seconds)
        tasks = self._tasks.values()
        count = sum(not (task.column.seconds or task.row.turns or task.planned.reason) for task in tasks)
        return count * max(0.0, growth) / (1 - UTILIZATION)  # with the time to catch up

    def list_rows(self, overhead_seconds: float) -> list[Row]:
        """Return a row for each cell that has an attempt left. Its trial takes `overhead_seconds` more."""
        entries, attempts = self._record.entries, defaultdict[Cell | None, list[str]](list)
        for entry in entries:
            if entry.reason_code != night.OUT_OF_TIME:
                attempts[entry.cell].append("running" if entry.state == "running" else judge_cell(entry))
        get_deciding = cache(partial(find_deciding_cells, self._record))  # slow on a long record
        failed = {entry.workload for entry in entries if judge_cell(entry) == "failed"}
        has_other_promise = not failed.issuperset(self._space.workloads)
        rows = []
        for cell, task in self._tasks.items():
            is_doubted = attempts[cell] == ["no verdict"]
            if task.planned.reason or (attempts[cell] and not is_doubted) or self._is_awaiting_capacity(task):
                continue
            row = Row(
                f"{task.column.name} on {task.row.name}",
                "doubts" if is_doubted or cell in get_deciding() else self.get_activity(cell),
                task.tier,
                self._builder.estimate_seconds(task.row, task.column) + overhead_seconds,
                partial(self._build_trial, task, 1 + is_doubted),
                last_tried=task.planned.last_tried,
                is_repeat=has_other_promise and self._builder.workloads[task.row.workload] in failed,
            )
            rows.append(row)
        return rows

    def _build_trial(self, task: _Task, attempt: int) -> Trial | None:
        """Return the cell's trial, or else record why it has none."""
        seed = Random(f"{self._hunt.seed}/{task.row.name}/{task.column.name}/{attempt}").getrandbits(31)
        try:
            return self._builder.build_trial(task.row, task.column, seed)
        except PlanError as error:
            task.planned.reason = str(error)
            return None


def _choose_tier(row: cells.Row, column: Column, *, is_called: bool, is_lone: bool) -> Tier:
    if row.turns and column.links == "all" and row.workload < WORKLOADS:
        return Tier.FAILOVER
    if column is TWO_STEPS or (row.turns and not row.is_front):  # the replicas of a front seldom talk
        return Tier.ELECTION
    if is_called and is_lone and column is CRASH:
        return Tier.DEPENDENCY
    if not is_called or row.is_front:
        return Tier.CALLER
    return Tier.OUTAGE if is_lone and column.seconds is None else Tier.CALLED


class _StoredHunt(msgspec.Struct):
    hunt: HuntRecord | None = None


def read_last_tried(root: Path, hunt: HuntRecord) -> dict[Cell, float]:
    """Return when the store's hunts of the same system last tried each cell. Damaged records are skipped."""
    times: dict[Cell, float] = {}
    for folder in night_files.list_nights(root)[: night_files.EARLIER_NIGHTS_MAX]:
        for directory in (folder, *night_files.list_hunts(folder)):
            with suppress(store.StoreError, OSError):
                other = night_files.read_fields(directory, _StoredHunt).hunt
                if other and other.checklist and _identify(other) == _identify(hunt):
                    for planned in other.checklist.cells:
                        times[planned.cell] = max(planned.last_tried, times.get(planned.cell, 0.0))
    return times


def _identify(hunt: HuntRecord) -> set[str]:
    return {word for word in hunt.redacted_options if word.startswith(_SYSTEM_OPTIONS)}
