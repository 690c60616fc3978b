"""Gives a run a directory in the store, and writes its verdicts, report and scenario after it is checked.

The index is left to the caller, because a hunt updates it once for many runs.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TextIO

import msgspec

from splitbrain.harness import store
from splitbrain.harness.assembly import build_test
from splitbrain.harness.execution.run import (
    MissingDependency,
    copy_record_at_normal_speed,
    find_missing_run_dependency,
)
from splitbrain.harness.execution.supervisors import TerminalSupervisor
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.history import History
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.run.checking import needs_rerun_at_normal_speed
from splitbrain.harness.runner import CheckedRun, Run, run_and_check, write_record
from splitbrain.harness.store import Results, paths
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.catalogue import get_world_traits


@dataclass(frozen=True)
class Destination:
    """Where a run is stored, and with which files."""

    root: Path
    began: Callable[[Path], None] = lambda directory: None
    """Called with the run's directory before the first operation."""
    build_command: Callable[[Path], list[str]] | None = None
    """Called with the run's directory. Its result replaces the record's command."""
    review: Callable[[History, Results], bool] = lambda history, results: True
    """May complete the results, and returns whether the run gets a report and a scenario."""


def has_not_passed(history: History, results: Results) -> bool:
    """A `Destination.review` for runs that need a report only if they do not pass."""
    return results.outcome not in store.KEPT


def run_in_store(run: Run, destination: Destination, supervisor: TerminalSupervisor) -> tuple[Path, Results]:
    """Call `run_once_in_store`, and return the run's directory and results.

    If a run at a higher speed misses a time bound, it is repeated at normal speed. `destination.began` is
    then called again, and the second run is returned.
    """
    directory, results = run_once_in_store(run, destination, supervisor)
    was_cut_short = any(problem.kind in ("interrupted", "store") for problem in results.problems)
    if was_cut_short or not needs_rerun_at_normal_speed(results):
        return directory, results
    supervisor.terminal.write(
        f"{directory} missed a time bound at --speed={run.record.speed}. Repeating at normal speed.\n"
    )
    normal = copy_record_at_normal_speed(run.record)
    return run_once_in_store(
        Run(normal, build_test(normal), run.world), replace(destination, build_command=None), supervisor
    )


def run_once_in_store(
    run: Run, destination: Destination, supervisor: TerminalSupervisor
) -> tuple[Path, Results]:
    """Run and check in a new directory of the store, write the results, and return the directory and them.

    Raises MissingDependency, StoreError, and the exceptions of `run_and_check`.
    """
    if (missing := find_missing_run_dependency(run.test, run.world)) is not None:
        raise MissingDependency(missing)
    try:
        record = msgspec.structs.replace(run.record, shaped_by=run.test.get_traffic_shaper_name(run.world))
    except SetupError as error:
        raise MissingDependency(str(error)) from error
    directory = store.create_run_directory(destination.root, record.name).resolve()
    with store.hold_run_lock(directory):
        destination.began(directory)
        if destination.build_command is not None:
            record = msgspec.structs.replace(record, command=destination.build_command(directory))
        run = write_record(replace(run, record=record), directory)
        has_images = DISK_JOURNAL in run.test.nemesis.capabilities
        execute = _run_with_images if has_images else run_and_check
        try:
            checked = execute(run, directory, supervisor)
        except KeyboardInterrupt:
            _print_what_was_missing(directory, supervisor)
            raise
        with supervisor.watch_checkers(run):
            if not destination.review(checked.history, checked.results):
                store.write_results(directory, checked.results)
                return directory, checked.results
            results = write_results_and_report(directory, checked.results)
        if (directory / CRASH_IMAGE).exists():  # it repeats the failure, and no scenario could
            return directory, results
        if record.nemesis == SCRIPT:  # only the test itself repeats its steps
            return directory, results
        traits = get_world_traits(record.world)
        has_anomaly = results.outcome in ("invalid", "allowed")
        if traits.is_simulated or (traits.is_local and has_anomaly):  # others need hosts or an image
            _write_scenario(checked, directory / "scenario.json", supervisor.terminal)
    return directory, results


def delete_node_data(directory: Path) -> None:
    """Delete the nodes' disks, which can take hundreds of megabytes."""
    for data in directory.glob("nodes/*/data"):
        shutil.rmtree(data, ignore_errors=True)


def _print_what_was_missing(directory: Path, supervisor: TerminalSupervisor) -> None:
    """Print the outages and the missing work of a run that a second Ctrl-C has left without a verdict."""
    from splitbrain.harness.reading.report.overview import read_service_lines

    if lines := read_service_lines(directory, None):
        supervisor.terminal.write("\n".join([*lines, f"The run's files are kept in {directory}\n"]))


def _run_with_images(run: Run, directory: Path, supervisor: TerminalSupervisor) -> CheckedRun:
    from splitbrain.harness.crash_images.recording import RunRecorder
    from splitbrain.harness.execution import images

    recorder = RunRecorder(run.test)
    checked = run_and_check(
        replace(run, test=replace(run.test, cluster_observer=recorder)), directory, supervisor
    )
    return images.check_images(recorder, checked, directory, supervisor)


def _write_scenario(checked: CheckedRun, file: Path, terminal: TextIO) -> None:
    """Write the run as a scenario, which can be replayed and shrunk, or else print a warning."""
    from splitbrain.harness.scenarios import files, running

    try:
        paths.write_atomically(file, files.encode(running.record_scenario(checked).scenario))
    except OSError as error:
        terminal.write(
            f"warning: cannot write {file}: {error.strerror or error}. "
            "The run cannot be replayed; repeat it with another --store.\n"
        )
