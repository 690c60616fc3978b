"""Divides a night's tests for its page and summary: tables of those that ran, and lists of the others."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.reading.index import words
from splitbrain.harness.reading.index.claim_results import list_claim_entries
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.grid import OutcomeCell, OutcomeGrid
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.reading.report.formatting import add_availability
from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.support.terminal import pluralize


def build_tables(view: NightView) -> Iterator[OutcomeGrid]:
    """Yield the grids with their promises, and only the rows and columns in which a run has begun.

    The claims' runs are left out, because they have their own table.
    """
    of_claims = {run.folder for entry in list_claim_entries(view.planned) for run in entry.runs}

    def is_shown(cell: OutcomeCell | None) -> bool:
        if cell is not None and cell.entry is not None:
            return cell.entry.state not in ("planned", "skipped") and not cell.entry.outcomes
        return cell is not None and any(run.run not in of_claims for run in cell.runs)

    for grid in view.grids:
        rows = [row for row in grid.rows if any(map(is_shown, row.cells))]
        columns = [at for at in range(len(grid.nemeses)) if any(is_shown(row.cells[at]) for row in rows)]
        shown = [
            replace(
                row,
                cells=[row.cells[at] if is_shown(row.cells[at]) else None for at in columns],
                promise=_read_promise(view.store.root, *(cell.runs for cell in row.cells if cell)),
            )
            for row in rows
        ]
        if shown:
            yield replace(grid, nemeses=[grid.nemeses[at] for at in columns], rows=shown)


def list_hunt_promises(view: NightView) -> list[str]:
    """Return the promise of each workload that has a passed run."""
    names = dict.fromkeys(run.workload for run in view.runs if run.outcome in store.KEPT)
    groups = ([run for run in view.runs if run.workload == name] for name in names)
    return [*dict.fromkeys(filter(None, (_read_promise(view.store.root, runs) for runs in groups)))]


def _read_promise(root: Path, *groups: Iterable[RunSummary]) -> str:
    """Return the promise of the runs without its source, or "" if they have none or were deleted."""
    for run in (run for runs in groups for run in runs):
        with suppress(OSError, store.StoreError):
            test = store.read_test_record(root / run.run)
            promise = test.said.promise if test.said else None
            text = str(replace(promise, source="")) if promise else test.promise
            text = add_availability(text, test)
            return "" if test.workload == IDLE else load_secrets(root / run.run).hide_values(text)
    return ""


def list_tests_not_run(view: NightView) -> dict[str, list[str]]:
    """Return the planned or recent tests that the night has not run, under a heading for each reason."""
    groups: defaultdict[str, defaultdict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for entry in view.planned.entries if view.planned is not None and view.hunt is None else ():
        if entry.test is not None:
            if entry.state in ("planned", "skipped", "interrupted"):
                file, _, name = entry.workload.partition("::")
                groups[entry.reason or "not started yet"][file].append(name or "all its tests")
        elif entry.state in ("planned", "skipped"):
            test = _name_test(entry.system, entry.world, entry.workload, " ".join(entry.redacted_options))
            groups[entry.reason or "not started yet"][test].append(words.describe_nemesis(entry.nemesis))
    for cell in (cell for grid in view.grids for row in grid.rows for cell in row.cells):
        if cell and not cell.runs and not cell.entry and (run := cell.earlier):
            result = f"{words.describe_outcome(run)} on {words.format_day(run.night)}"
            test = _name_test(run.system, run.world, run.workload, run.options)
            groups["only run earlier"][test].append(f"{words.describe_nemesis(run.nemesis)} ({result})")
    return {
        f"{pluralize(sum(map(len, tests.values())), 'test')}: {reason}": [
            f"{test}: {'; '.join(faults)}" for test, faults in sorted(tests.items())
        ]
        for reason, tests in groups.items()
    }


def _name_test(system: str, world: str, workload: str, options: str) -> str:
    return f"{workload} {options}".rstrip() + f", on {words.format_system_and_world(system, world)}"
