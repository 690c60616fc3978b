"""Builds a hunt's table, and draws the trial of the row that `harness.campaigns.hunt.policy` chooses from it.

The planner keeps no account of its own. It derives the rows, their costs and each activity's time from the
hunt's record, so a resumed hunt goes on where it was.
"""

from __future__ import annotations

import math
import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt.checklist import Checklist
from splitbrain.harness.campaigns.hunt.draw import HIGH_LOAD_SECONDS
from splitbrain.harness.campaigns.hunt.policy import Activity, Room, Row, Tier, choose
from splitbrain.harness.campaigns.hunt.search import ACTIVITIES, Search
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.demands import OVERHEAD_SECONDS, SWEEP_SECONDS, Demand
from splitbrain.harness.campaigns.night.plan import Trial, parse_entry_options
from splitbrain.harness.campaigns.night.reruns import was_crowded
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.worlds.catalogue import get_world_traits

_DRAWS_MAX = 40
"""How many trials are drawn for one slot. A draw may be too long, or repeat an open failure."""
_BUSY_LOAD = 0.6
"""Above this mean load, the bursts of a hunt's trials saturate the processors at times."""
_CONFIRMING_RUNS = 3
"""The trial, its first rerun and its control."""


class Planner:
    """The table of one hunt."""

    def __init__(
        self,
        space: TrialSpace,
        record: NightRecord,
        root: Path = Path(),
        *,
        checklist: Checklist | None = None,
        search: Search | None = None,
    ) -> None:
        assert record.hunt is not None
        self._given, self._record, self._hunt, self._root = space.given, record, record.hunt, root
        self._checklist, self._search = checklist, search
        self._is_simulated = get_world_traits(space.given.world).is_simulated
        self._demands: dict[tuple[int, tuple[str, ...]], Demand] = {}
        self._peak = 0

    def choose_trial(
        self, seconds: float = math.inf, unconfirmed: Sequence[EntryRecord] = (), load: float = 0.0
    ) -> Trial | None:
        """Return the trial to start now, with `seconds` of the budget left. Raises PlanError.

        It is new, or one of the failed trials `unconfirmed`, which then gets its reruns. `load` is how busy
        the trials' processors have been on average, from 0 to 1.
        """
        overhead = self._estimate_overhead_seconds()
        earliest_first = sorted(unconfirmed, key=lambda entry: entry.judged_seconds)
        rows = self._list_rows(overhead) + [self._build_rerun_row(entry) for entry in earliest_first]
        spent, room, passed = self._count_seconds(overhead), self._measure_room(seconds, load), set[str]()
        for _ in range(_DRAWS_MAX):
            fresh = [row for row in rows if row.name not in passed]
            if (row := choose(fresh, spent, room) or choose(rows, spent, room)) is None:
                break
            trial = row.draw()
            if trial and (row.tier is Tier.RERUNS or self.estimate_seconds(trial.entry) <= seconds):
                return trial
            passed.add(row.name)
        return None

    def estimate_seconds(self, entry: EntryRecord) -> float:
        """Return how long a trial is expected to hold its slot."""
        return self._find_demand(entry).estimate_seconds(self._estimate_overhead_seconds())

    def estimate_checklist_seconds(self) -> float:
        """Return the budget in which all cells would have run at this hunt's pace, or 0 if all have run."""
        overhead = self._estimate_overhead_seconds()
        rows = self._checklist.list_rows(overhead) if self._checklist else []
        left = [row.seconds for row in rows if row.activity != "doubts"]
        spent, seconds = self._count_seconds(overhead), self._record.spent_seconds
        # Beside a search, the cells get about half of the slots.
        slots = max(1.0, sum(spent.values()) / max(seconds, 1.0)) * (0.5 if self._search else 1)
        base = seconds + max([sum(left) / slots, *left])
        if not (left and self._checklist):
            return 0.0
        # A larger budget has longer outages, so raise it until it has room for those too.
        needed, before = base, 0.0
        while needed > before + 1:
            needed, before = base + self._checklist.estimate_growth_seconds(needed) / slots, needed
        return needed

    def _list_rows(self, overhead: float) -> list[Row]:
        if len(self._record.entries) >= (self._hunt.trials_max or math.inf):
            return []
        least = (self._given.time_limit or HIGH_LOAD_SECONDS) / (self._given.speed or 1)
        rows = self._checklist.list_rows(overhead) if self._checklist else []
        rows += self._search.list_rows(least + overhead) if self._search else []
        return [replace(row, seconds=SWEEP_SECONDS) for row in rows] if self._is_simulated else rows

    def _build_rerun_row(self, entry: EntryRecord) -> Row:
        """Return the row of a trial's reruns. Its worker decides how many of them fit (`night.reruns`)."""
        draw = partial(Trial, entry, parse_entry_options(entry, self._root))
        seconds = entry.trial_runs[0].seconds or 0.0
        return Row(f"reruns of {entry.seed}", "first", Tier.RERUNS, 0.0, draw, rerun_seconds=seconds)

    def _count_seconds(self, overhead: float) -> defaultdict[Activity, float]:
        """Return each activity's time, without the reruns. These have a share of their own."""
        spent, seen = defaultdict[Activity, float](float), set()
        for entry in self._record.entries:
            activity = ACTIVITIES.get(next(iter(entry.plan_names), ""), "search")
            if entry.cell and self._checklist:
                activity = "doubts" if entry.cell in seen else self._checklist.get_activity(entry.cell)
                seen.add(entry.cell)
            seconds = sum(run.seconds or 0.0 for run in entry.runs) - entry.rerun_seconds
            spent[activity] += seconds or self._find_demand(entry).estimate_seconds(overhead, is_least=False)
        return spent

    def _measure_room(self, seconds: float, load: float) -> Room:
        entries = self._record.entries
        running = [entry for entry in entries if entry.state == "running"]
        self._peak = max(self._peak, len(running))
        return Room(
            seconds,
            running=len(running),
            recordings=sum(self._find_demand(entry).check_seconds > 0 for entry in running),
            crowd=self._peak if any(self._needs_room(entry, load) for entry in running) else 0,
            is_late=2 * seconds < self._record.budget_seconds,
            is_confirming=any(entry.unfinished_causes for entry in running),
            has_rerun=any(run.faults is not None for entry in entries for run in entry.trial_runs),
        )

    def _needs_room(self, entry: EntryRecord, load: float) -> bool:
        """Return whether a running trial confirms a failure or repeats a cell, and the load endangers it."""
        if self._is_simulated:
            return False
        if entry.unfinished_causes:
            checked = entry.trial_runs + entry.list_checked_runs("control")
            is_undecided = len(checked) < _CONFIRMING_RUNS
            return (is_undecided and load >= _BUSY_LOAD) or any(map(was_crowded, checked[1:]))
        if entry.cell is None or entry.trial_runs:
            return False
        attempts = [other for other in self._record.entries if other.cell == entry.cell]
        return any(was_crowded(run) for attempt in attempts for run in attempt.runs)

    def _find_demand(self, entry: EntryRecord) -> Demand:
        if (key := (entry.seed, entry.key)) not in self._demands:
            demand = Demand.from_entry(entry, parse_entry_options(entry, self._root))
            # The time limit of a failover is only a bound.
            expected = self._checklist and self._checklist.estimate_seconds(entry.cell)
            self._demands[key] = replace(demand, main_seconds=expected or demand.main_seconds)
        return self._demands[key]

    def _estimate_overhead_seconds(self) -> float:
        """Return what the passing trials took beyond their plan, since some clusters start slowly."""
        overheads = [
            run.seconds - self._find_demand(entry).main_seconds
            for entry in self._record.entries
            for run in entry.trial_runs[:1]
            if run.seconds and run.outcome in store.KEPT and not (run.trial and run.trial.images)
        ]
        return max(OVERHEAD_SECONDS, statistics.median_low(overheads or [0.0]))
