"""Counts what the runs of a night or a hunt have shown of each kept failure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from splitbrain.harness.records.standings import KeptRecord, Standing
from splitbrain.harness.store.night import NightRecord, RunRecord


@dataclass
class KeptTally:
    """The runs that bear on one kept failure."""

    kept: KeptRecord
    failed: list[RunRecord] = field(default_factory=list)
    """The runs that showed it."""
    passes: int = 0
    """How many runs had its workload and faults, and passed."""
    unchecked: list[Standing] = field(default_factory=list)
    """One standing of each run whose cross-check did not take place, or had no verdict."""
    mismatches: int = 0
    """How many runs had one of its keys, but in a way that no open entry accepts."""


def tally_kept_failures(records: Sequence[NightRecord]) -> list[KeptTally]:
    """Return a tally for each kept failure that these nights and hunts have read."""
    tallies = {(kept.system, kept.name): KeptTally(kept) for record in records for kept in record.kept}
    entries = [entry for record in records for entry in record.entries]
    for (system, name), tally in tallies.items():
        for run in (run for entry in entries if entry.system == system for run in entry.runs):
            tally.passes += name in run.withstood
            tally.mismatches += any(seen.mismatch and seen.key in tally.kept.keys for seen in run.standings)
            if standings := [standing for standing in run.standings if standing.name == name]:
                tally.failed.append(run)
                tally.unchecked += [standing for standing in standings if standing.is_unchecked][:1]
    return [*tallies.values()]


def sum_open_seconds(record: NightRecord) -> float:
    """Return the workers' time in runs that showed only open failures, without cross-checks."""
    runs = (run for entry in record.entries for run in entry.runs if run.role != "cross-check")
    # The search of a run's crash images goes past open failures, so its time is not theirs.
    return sum(run.seconds or 0.0 for run in runs if run.is_open and not (run.trial and run.trial.images))


def sum_run_seconds(record: NightRecord) -> float:
    """Return the workers' time in all runs."""
    return sum(run.seconds or 0.0 for entry in record.entries for run in entry.runs)
