"""Repeats a failing trial on the affected and the fixed version (rule 3 of the benchmark)."""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from pathlib import Path

from benchmarks.known_bugs.hunts import Hunt
from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure, Repeats
from benchmarks.known_bugs.rows import Row
from splitbrain.harness import store

FACTOR = 5
"""The fixed version gets this many times the runs that the affected one needs to fail."""
_AFFECTED_RUNS_MIN = 4
_AFFECTED_RUNS_MAX = 12


def confirm(row: Row, failure: Failure, root: Path) -> bool:
    """Return whether the fixed version lacks the symptom, and record the repetitions in `failure`.

    If the trial never fails again, the hunt's own run counts as one failure after all the repetitions. The
    runs are stored below `root`. Raises HuntError.
    """

    def repeat(release: Release, count: int, is_enough: Callable[[Repeats], bool]) -> Repeats:
        repeats = Repeats()
        with closing(run_trials(release, failure.options, count, root)) as runs:
            for run, results in runs:
                _count_run(row, run, results, repeats)
                print(f"row {row.number} on {release}: the symptom in {repeats} runs", flush=True)
                if is_enough(repeats):
                    break
        return repeats

    affected = failure.affected = repeat(
        row.affected, _AFFECTED_RUNS_MAX, lambda one: one.failures > 0 and one.runs >= _AFFECTED_RUNS_MIN
    )
    needed = math.ceil(
        FACTOR * (affected.runs / affected.failures if affected.failures else affected.runs + 1)
    )
    # Up to half of the runs may end without a verdict.
    fixed = failure.fixed = repeat(row.fixed, 2 * needed, lambda one: one.failures > 0 or one.runs >= needed)
    return fixed.runs >= needed and not fixed.failures


def run_trials(
    release: Release, options: Sequence[str], count: int, root: Path
) -> Generator[tuple[Path, store.Results], None, None]:
    """Run one trial `count` times on `release`, and yield each run's directory and results."""
    return Hunt(release, root / "repeats" / release.name, "1h").repeat(options, count)


def _count_run(row: Row, run: Path, results: store.Results, repeats: Repeats) -> None:
    """Add a run to `repeats` if it came to a verdict."""
    summary = results.summary.partition("\n")[0]
    if results.outcome not in store.KEPT | store.FAILED:
        print(f"  no verdict: {summary}", flush=True)
        return
    evidence = row.find_symptom(results) if row.is_logged_in(run) else None
    repeats.runs += 1
    repeats.failures += evidence is not None
    if evidence is None and results.outcome in store.FAILED:
        print(f"  another failure: {summary}", flush=True)
