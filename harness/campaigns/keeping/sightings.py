"""What a hunt's other runs have shown of a problem.

A CI job publishes neither those runs nor the hunt's record. So the report of the problem's main run carries
this summary, and `splitbrain keep` writes the same entry from an artifact as from the store.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.execution.pool import Labels, Observation
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.reading.index.failures import FailureGroup
from splitbrain.harness.reading.index.problems import list_problems
from splitbrain.harness.reading.kept.extent import Loss
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.records import formats
from splitbrain.harness.store import Outcome, StoreError, paths
from splitbrain.harness.store.night import NightRecord, RunRecord

_PUBLISHED_RUNS_MAX = 20
"""Each costs the reading of a history, after the hunt's budget has ended."""


class FailedRun(msgspec.Struct, frozen=True):
    outcome: Outcome
    labels: dict[str, Labels]
    losses: dict[str, Loss]

    def to_observation(self) -> Observation:
        return Observation(self.outcome, "", self.labels, losses=self.losses)


class Sightings(msgspec.Struct, frozen=True):
    """One problem of a hunt."""

    keys: list[str]
    causes: list[str]
    """Those of `keys` that are no consequences."""
    keys_of_hunt: list[str]
    runs: list[FailedRun]


class _Record(msgspec.Struct, frozen=True, kw_only=True):
    format: int = formats.SIGHTINGS
    problems: list[Sightings]


def collect_sightings(
    hunt: NightRecord, problem: FailureGroup, root: Path, runs_max: int | None = None
) -> Sightings:
    """Read the problem's runs, apart from deleted and damaged ones."""
    runs = []
    for run in _list_failed_runs(problem)[:runs_max]:
        with suppress(StoreError, BrokenHistory, OSError):
            directory = root / str(run.folder)
            seen = Observation.of_run(directory, store.read_results(directory))
            runs.append(FailedRun(seen.outcome, {**seen.labels}, {**seen.losses}))
    causes = [group.name for group in (problem, *problem.variants)]
    keys_of_hunt = [key for other in list_problems(hunt) for key in other.keys]
    return Sightings([*problem.keys], causes, keys_of_hunt, runs)


def _list_failed_runs(problem: FailureGroup) -> list[RunRecord]:
    """Return one run for each combination of faults, the smallest first, and then the other runs."""
    failed = [run for run in problem.list_runs() if run.folder and run.outcome in store.FAILED]
    by_faults = {frozenset(run.trial.faults): run for run in reversed(failed) if run.trial}
    first = [by_faults[faults] for faults in sorted(by_faults, key=len)]
    return [*{run.folder: run for run in (*first, *failed)}.values()]


def publish_sightings(hunt: NightRecord, problem: FailureGroup, root: Path) -> None:
    """Put the sightings into the problem's main run and its report. Raises OSError and StoreError."""
    directory = problem.find_best_run(root)
    others = [found for found in _read_problems(directory) if problem.name not in found.causes]
    own = collect_sightings(hunt, problem, root, _PUBLISHED_RUNS_MAX)
    data = msgspec.json.encode(_Record(problems=[*others, own]))
    paths.write_atomically(directory / embedded_run.SIGHTINGS, data)
    embedded_run.refresh_archive(directory)


def read_sightings(directory: Path, key: str) -> Sightings | None:
    """Return what a run holds about the problem with this cause. Raises OSError and StoreError."""
    return next((found for found in _read_problems(directory) if key in found.causes), None)


def _read_problems(directory: Path) -> list[Sightings]:
    file = paths.require_safe_path(directory / embedded_run.SIGHTINGS)
    if not file.exists():
        return []
    return store.read(file, _Record).problems
