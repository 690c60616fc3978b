"""Builds the tables of outcomes by workload and nemesis, one for each system and world."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from splitbrain.harness.faults.defaults import NIGHTLY
from splitbrain.harness.reading.index.digests import RunSummary, format_distinguishing_options
from splitbrain.harness.reading.index.nights import NightRuns
from splitbrain.harness.reading.judge.outcomes import WEIGHT
from splitbrain.harness.store import FAILED, Outcome
from splitbrain.harness.store.night import EntryRecord, NightRecord

LOOKED_BACK = 10
"""How many nights' runs are counted, including the present one."""


@dataclass(frozen=True, slots=True)
class OutcomeCell:
    """One cell of the outcome table: the recent results of one workload under one nemesis."""

    runs: Sequence[RunSummary]
    """The present night's runs, the most severe outcome first."""
    entry: EntryRecord | None
    """The planned entry, if it has produced no run with a verdict."""
    earlier: RunSummary | None
    """The last run before this night."""
    lately: Sequence[Outcome]
    """The outcomes in the recent nights, including this one, the oldest first."""

    @property
    def outcome(self) -> Outcome | None:
        return self.runs[0].counted_outcome if self.runs else None

    @property
    def recent_failure_count(self) -> int:
        """How many of the recent outcomes are failures."""
        return sum(one in FAILED for one in self.lately)


@dataclass(frozen=True, slots=True)
class WorkloadRow:
    workload: str
    options: str
    cells: Sequence[OutcomeCell | None]
    """A cell for each nemesis of the grid; None where nothing has run lately."""
    promise: str = ""
    """What the system promises of the workload. `harness.reading.index.run_tables` fills it in."""


@dataclass(frozen=True, slots=True)
class OutcomeGrid:
    system: str
    world: str
    nemeses: Sequence[str]
    rows: Sequence[WorkloadRow]
    """The rows, those with the most severe outcomes first."""


_Series = tuple[str, str, str, str, str]


def build_grids(nights: Sequence[NightRuns], planned: NightRecord | None) -> list[OutcomeGrid]:
    """Return one workload-by-nemesis table of outcomes for each system and world that the recent nights
    tested.

    Tables with failures in the last night come first.
    """
    if not nights:
        return []
    tonight: defaultdict[_Series, list[RunSummary]] = defaultdict(list)
    earlier: defaultdict[_Series, list[RunSummary]] = defaultdict(list)
    for night in nights[-LOOKED_BACK:]:
        for run in night.runs:
            (tonight if night is nights[-1] else earlier)[run.comparison_key].append(run)
    waiting = _index_entries_by_configuration(planned, nights[-1].runs) if planned is not None else {}
    places = dict.fromkeys([*tonight, *waiting, *earlier])
    cells = {
        place: _build_cell(tonight.get(place, []), waiting.get(place), earlier.get(place, []))
        for place in places
    }
    found = [
        _build_grid(
            system, world, {place: cell for place, cell in cells.items() if place[:2] == (system, world)}
        )
        for system, world in dict.fromkeys(place[:2] for place in places)
    ]
    return sorted(found, key=lambda grid: _severity_sort_key(cell for row in grid.rows for cell in row.cells))


def _build_cell(
    runs: Sequence[RunSummary], entry: EntryRecord | None, before: Sequence[RunSummary]
) -> OutcomeCell:
    return OutcomeCell(
        runs=sorted(runs, key=lambda run: (WEIGHT.index(run.counted_outcome), WEIGHT.index(run.outcome))),
        entry=None if runs else entry,
        earlier=before[-1] if before else None,
        lately=[run.outcome for run in [*before, *runs]],
    )


def _severity_sort_key(cells: Iterable[OutcomeCell | None]) -> tuple[int, ...]:
    """Return a sort key for a row or table of `cells`. Those with the most severe outcomes sort first."""
    return tuple(sorted(WEIGHT.index(cell.outcome) for cell in cells if cell and cell.outcome)) or (99,)


def _index_entries_by_configuration(
    planned: NightRecord, runs: Sequence[RunSummary]
) -> dict[_Series, EntryRecord]:
    """Return the night's planned entries, keyed by (system, world, workload, nemesis, options).

    The options are those of the entry's runs, or of the runs of another entry with the same options. An entry
    may leave some to be filled in, such as the number of nodes that `--containers` implies.
    """
    options_by_run = {run.run: run.options for run in runs}
    resolved = {
        (entry.system, entry.world, *entry.options): options_by_run[run.folder]
        for entry in planned.entries
        for run in entry.runs
        if run.folder in options_by_run
    }
    return {
        (
            entry.system,
            entry.world,
            entry.workload,
            entry.nemesis,
            resolved.get(
                (entry.system, entry.world, *entry.options),
                format_distinguishing_options(entry.redacted_options),
            ),
        ): entry
        for entry in planned.entries
        if entry.test is None  # only its runs know their systems
    }


def _build_grid(system: str, world: str, cells: Mapping[_Series, OutcomeCell]) -> OutcomeGrid:
    known = {nemesis: place for place, nemesis in enumerate(NIGHTLY)}
    nemeses = sorted({place[3] for place in cells}, key=lambda one: (known.get(one, len(known)), one))
    rows = [
        WorkloadRow(
            workload,
            options,
            [cells.get((system, world, workload, nemesis, options)) for nemesis in nemeses],
        )
        for workload, options in sorted({(place[2], place[4]) for place in cells})
    ]
    return OutcomeGrid(system, world, nemeses, sorted(rows, key=lambda row: _severity_sort_key(row.cells)))
