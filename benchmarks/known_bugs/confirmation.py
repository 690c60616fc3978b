"""Repeats a failing trial on the affected and the fixed version (rule 3 of the benchmark)."""

from __future__ import annotations

import math
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.known_bugs.hunts import SPLITBRAIN
from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure, Repeats
from benchmarks.known_bugs.rows import Row
from splitbrain.harness import store

FACTOR = 5
"""The fixed version gets this many times the runs that the affected one needs to fail."""
_BATCH = 4
"""The number of runs at a time. They mostly wait."""
_AFFECTED_RUNS_MAX = 12


def confirm(row: Row, failure: Failure) -> bool:
    """Return whether the fixed version lacks the symptom, and record the repetitions in `failure`.

    If the trial never fails again, the hunt's own run counts as one failure after all the repetitions.
    """
    affected = failure.affected = Repeats()
    for _ in range(_AFFECTED_RUNS_MAX // _BATCH):
        if not affected.failures:
            _repeat(row, row.affected, failure.options, _BATCH, affected)
    needed = math.ceil(
        FACTOR * (affected.runs / affected.failures if affected.failures else affected.runs + 1)
    )
    fixed = failure.fixed = Repeats()
    attempts = 0
    while fixed.runs < needed and not fixed.failures and attempts < 2 * needed:
        count = min(_BATCH, needed - fixed.runs)
        _repeat(row, row.fixed, failure.options, count, fixed)
        attempts += count
    return fixed.runs >= needed and not fixed.failures


def _repeat(row: Row, release: Release, options: Sequence[str], count: int, repeats: Repeats) -> None:
    """Run a trial `count` times, and add the runs that came to a verdict to `repeats`."""
    with ThreadPoolExecutor(count) as pool:
        for results in pool.map(run_test, [[*SPLITBRAIN, "test", *release.options, *options]] * count):
            if results is not None and results.outcome in store.KEPT | store.FAILED:
                evidence = row.find_symptom(results)
                repeats.runs += 1
                repeats.failures += evidence is not None
                if evidence is None and results.outcome in store.FAILED:
                    print(f"  another failure: {results.summary.splitlines()[0]}", flush=True)
            elif results is not None:
                print(f"  no verdict: {results.summary.splitlines()[0]}", flush=True)
    print(f"row {row.number} on {release}: the symptom in {repeats} runs", flush=True)


def run_test(command: Sequence[str]) -> store.Results | None:
    """Run `splitbrain test` in a temporary store. Print its error and return None if it leaves no results."""
    with TemporaryDirectory(prefix="known-bugs-") as root:
        ended = subprocess.run([*command, f"--store={root}"], capture_output=True, text=True, check=False)
        latest = Path(root, "latest").resolve()
        if (latest / "verdicts.json").exists():
            return store.read_results(latest)
    print(f"  no run: {(ended.stderr or ended.stdout).strip()[-300:]}", flush=True)
    return None
