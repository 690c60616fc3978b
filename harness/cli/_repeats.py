"""Lets `shrink` and `replay` continue a failure's record of reruns (`harness.store.repeats`).

Their own results do not depend on that record, so an error in it is only a warning.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking.repeat_records import (
    RepeatedFailure,
    identify_fault_set,
    is_in_store,
)
from splitbrain.harness.campaigns.shrinking.script_runs import ScriptRun
from splitbrain.harness.campaigns.shrinking.steps import get_script
from splitbrain.harness.cli._output import print_error, print_lines
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.story import read_terminal_lines
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import paths, repeats
from splitbrain.harness.store.repeats import Repeats
from splitbrain.harness.store.signatures import shows_symptom
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys, translate_name
from splitbrain.harness.worlds.catalogue import get_world_traits

_STORY_LINES = 7


@contextmanager
def _warn_on_error() -> Iterator[None]:
    try:
        yield
    except (store.StoreError, OSError) as error:
        print_error(f"warning: going on without {repeats.FILE}: {error}")


def read_failure(source: Path) -> RepeatedFailure | None:
    """Return the recorded failure of a run, given the run's directory or a file in it."""
    with _warn_on_error():
        return RepeatedFailure.read(source if source.is_dir() else source.parent)
    return None


def open_failure(source: Path, symptom: str) -> RepeatedFailure | None:
    """Return the failure to which a search from `source` adds. A stored run without a record gets one."""
    if (failure := read_failure(source)) is not None:
        return failure if _is_about(failure, symptom) else None
    if not source.is_dir() or not is_in_store(source):
        return None
    faults = list_effective_faults(History.read(paths.require_safe_path(source / "history.jsonl")))
    return RepeatedFailure(Repeats(symptom=symptom, fault_count=len(faults)), source.resolve())


def _is_about(failure: RepeatedFailure, symptom: str) -> bool:
    """Return whether a script's symptom, which an earlier release may have named, is this failure."""
    try:
        return failure.record.symptom in list_matching_keys(store.read_results(failure.original), symptom)
    except (FileNotFoundError, store.StoreError):
        return failure.record.symptom == translate_name(symptom)


def record_search(
    failure: RepeatedFailure, runs: Sequence[tuple[Scenario, Path | None]], is_finished: bool
) -> None:
    """Add the reruns of a search that had a verdict, as in `RepeatedFailure.add_runs`."""
    if runs:
        failure.record = replace(failure.record, is_out_of_time=not is_finished)
        with _warn_on_error():
            failure.add_runs(runs)


def record_replay(file: Path, script: Scenario, runs: Sequence[ScriptRun]) -> None:
    """Add a replay's runs to the record that has its script, or else give its failed run a record.

    A replay with another program, version or setting checks a fix, and leaves the original's counts alone.
    """
    judged = [run for run in runs if run.results.outcome in store.KEPT | store.FAILED]
    counted = [(script, run.directory if run.has_symptom else None) for run in judged]
    failure, faults, symptom = read_failure(file), identify_fault_set(script), get_script(script).symptom
    last = runs[-1].directory
    with _warn_on_error():
        if (
            failure is not None
            and _is_about(failure, symptom)
            and any(one.key == faults.key for one in failure.record.sets)
            and _read_version(failure.original) == _read_version(last)
        ):
            failure.add_runs(counted)
            counts = next(one for one in failure.record.sets if one.key == faults.key)
            record = replace(failure.record, sets=(counts,), smallest=0)
        else:
            record = Repeats(symptom=symptom, fault_count=faults.size)
            for run in judged:
                record = record.add_run(faults, has_failed=run.has_symptom)
        if runs[-1].has_symptom and repeats.read(last) is None:
            RepeatedFailure(record, last, last).write()


def _read_version(directory: Path) -> str | None:
    record = store.read_test_record(directory)
    return record.versions.get(record.system)


def find_smallest_scenario(file: Path) -> Path:
    """Return the scenario of a simulated run's smallest failed rerun, or else `file`, the run's own."""
    failure = read_failure(file)
    if failure and failure.record.is_simulated and failure.smallest not in (None, file.parent.resolve()):
        assert failure.smallest is not None
        if (smaller := failure.smallest / file.name).exists():
            print_error(f"Continuing from {smaller}")
            return smaller
    return file


def record_shrunk_scenario(file: Path, small: Scenario) -> None:
    """Store a run of the scenario that `file` was shrunk to, if it has fewer faults than any rerun."""
    if not get_world_traits(small.world).is_simulated or (failure := read_failure(file)) is None:
        return
    best = failure.record.smallest_set
    # The fault that dropped a packet may be gone while the drop is still listed, so the count would mislead.
    if small.departures or (best is not None and best.size <= identify_fault_set(small).size):
        return
    with _warn_on_error(), tempfile.TemporaryDirectory() as scratch:
        directory, results, _ = replay(small, small.world, Path(scratch))
        if shows_symptom(results, failure.record.symptom):
            failure.add_runs([(small, directory)])
            print_result(failure)


def print_result(failure: RepeatedFailure) -> None:
    """Print the story of the smallest failed run, the counts of all reruns so far, and the run's files."""
    if failure.smallest is not None:
        for line in read_terminal_lines(failure.smallest, _STORY_LINES, failure.record.symptom):
            print_lines(line)
        print_lines(" ".join(failure.record.describe()))
        print_lines(f"report with the fewest faults: {failure.smallest / 'report.html'}")
        print_issue_path(failure.smallest)


def print_issue_path(directory: Path) -> None:
    if (issue := directory / "issue.md").exists():
        print_lines(f"issue: {issue}")
