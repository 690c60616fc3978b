"""The one path from a record to results. Tests, trials, replays and sweeps all call `run_and_check`.

It writes only what the run itself produces: the history and the nodes' files. The caller writes the
verdicts, the report, the scenario and the index, if it wants them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from splitbrain.harness.assembly import build_test
from splitbrain.harness.checker_assembly import build_checkers, build_in_process_checkers
from splitbrain.harness.history import History
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.portable import write_new_record
from splitbrain.harness.reading.harms.findings import add_harms
from splitbrain.harness.run.checking import check_history_on_shared_machine
from splitbrain.harness.run.control import append_control, build_load, find_control_seconds, remove_faults
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.harm_context import build_harm_context
from splitbrain.harness.run.loop import Inspect, Observer, run_synchronously
from splitbrain.harness.run.planned_exits import compare_exits
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.run.share_hint import find_egress_hint, find_share_hint
from splitbrain.harness.run_metadata import add_metadata_to_record, copy_adapter_and_workload_sources
from splitbrain.harness.store import FAILED, Results, TestRecord
from splitbrain.harness.store.chosen_load import adopt_chosen_load
from splitbrain.harness.test import OnlineChecker, Test
from splitbrain.harness.workers.expectation import raise_if_abandoned
from splitbrain.harness.worlds import ConfigurableWorld, World
from splitbrain.harness.worlds.guarded import open_guarded_directory


@dataclass(frozen=True)
class Run:
    """A run that has not begun: its record, the test that was built from it, and its world."""

    record: TestRecord
    test: Test
    world: World


@dataclass(frozen=True)
class CheckedRun:
    """What `run_and_check` returns."""

    run: Run
    history: History
    phases: PhaseRecorder
    results: Results


@dataclass(frozen=True)
class Watchers:
    """The objects that follow a run while its cluster is up."""

    observer: Observer | None = None
    followers: Sequence[OnlineChecker] = ()
    """Checkers that stop the run at the first violation."""
    inspect: Inspect | None = None
    """Called at that violation, while the cluster is still up."""
    crowding: CpuLoadMonitor | None = None
    """Measures the load, so that a timeout on a saturated machine is not blamed on the system."""
    on_failure: Callable[[str], None] | None = None
    """If set, it gets a follower's violation or a crash, and the run then goes on to its final reads."""


@dataclass(kw_only=True)
class Supervisor:
    """The caller's part during a run. This class is silent; `execution.supervisors` has those that print."""

    is_one_of_many: bool = True
    """Whether the checkers run in this process, and the history gets no cache of its columns. Starting
    processes and writing a cache would cost more than a short run's check."""
    ends_at_failure: bool = False
    """Whether a certain failure is printed when it is seen, and its run goes on only to the final reads."""

    def watch_run(self, run: Run, directory: Path) -> AbstractContextManager[Watchers]:
        """Return the context in which the cluster runs."""
        return nullcontext(Watchers())

    def watch_checkers(self, run: Run) -> AbstractContextManager[None]:
        """Return the context in which the history is read and checked."""
        return nullcontext()


def run_and_check(run: Run, directory: Path | None, supervisor: Supervisor | None = None) -> CheckedRun:
    """Run the test in its world, check the history, and return the results.

    The history and the nodes' files are written to `directory`. If Ctrl-C or a full disk ends the run early,
    the history so far is checked. With None, the run leaves no file, and a partial run is not checked,
    because its verdict could not be reproduced.

    Raises KeyboardInterrupt on Ctrl-C before the first operation, and on a second Ctrl-C. Raises
    UnwritableHistory if no event can be written. Without a directory, both are raised at any time.
    """
    supervisor, is_stored = supervisor or Supervisor(), directory is not None
    with open_guarded_directory() if directory is None else nullcontext(directory) as place:
        file = Path(place, "history.jsonl")
        with supervisor.watch_run(run, file.parent) as watchers:
            phases = PhaseRecorder(watchers.observer)
            try:
                problems = _run_cluster(run, file.parent, phases, watchers)
            except UnwritableHistory as error:
                if not (is_stored and file.exists()):
                    raise
                advice = "free some space, or choose another directory with --store=DIR"
                problems = [Problem("store", f"The run was cut short: {error}; {advice}")]
        raise_if_abandoned()  # the stall would be blamed on the system
        run = _apply_chosen_load(run, file.parent)
        if not is_stored:
            if any(problem.kind == "interrupted" for problem in problems):
                raise KeyboardInterrupt
            # The directory's random name would make two runs of one seed differ.
            problems = [_remove_text(problem, f"{place}/") for problem in problems]

        def check() -> CheckedRun:
            with supervisor.watch_checkers(run):
                if is_stored:
                    history = History.read(file, keep=not supervisor.is_one_of_many)
                else:  # `History.read` is lazy, and the file is about to be deleted
                    history = History(decode_lines(file.read_bytes()))
                build = build_in_process_checkers if supervisor.is_one_of_many else build_checkers
                results = check_history_on_shared_machine(
                    history,
                    build(run.test, history),
                    problems,
                    run.test.nemesis.safety_only,
                    watchers.crowding,
                )
                results = add_harms(results, history, build_harm_context(run.test), file.parent)
                return CheckedRun(run, history, phases, results)

        checked = check()
        is_over = supervisor.ends_at_failure and checked.results.outcome in FAILED
        if not is_over and (seconds := find_control_seconds(checked.results)) and _can_have_control(run):
            if isinstance(run.world, ConfigurableWorld):
                run.world.tell(f"Running {seconds} s without faults, to see whether the errors need a fault.")
            seen = _add_control(checked, file, seconds)
            stops = [one for one in seen if one.kind == "interrupted"]
            problems = [*compare_exits(problems, seen, seconds), *stops]
            checked = check()
        checked.results.hint = _find_hint(checked, file.parent)
    return checked


def _find_hint(checked: CheckedRun, directory: Path) -> str:
    run = checked.run
    if run.test.resumption is not None:  # its history began in another run
        return ""
    checkers = partial(build_in_process_checkers, run.test)
    hint = find_egress_hint(run.world, directory / "nodes", checked.history, checked.results)
    return hint or find_share_hint(run.record, run.world, checked.history, checked.results, checkers)


def _add_control(checked: CheckedRun, file: Path, seconds: int) -> list[Problem]:
    """Send a run's load to a fresh cluster, add the result to the history's file, and return its problems."""
    run = checked.run
    load = build_load(build_test(remove_faults(run.record, seconds)))
    with open_guarded_directory() as place:
        try:
            problems = [*run_synchronously(load, run.world, Path(place), PhaseRecorder())]
        except asyncio.CancelledError:
            problems = [Problem("interrupted", "stopped before its time was over", code="stopped")]
        append_control(file, checked.history, Path(place, "history.jsonl"), seconds)
    return problems


def _can_have_control(run: Run) -> bool:
    """Return whether a fresh cluster can be compared. A simulator's world keeps its one cluster's record."""
    return not (run.record.has_existing_nodes or run.test.is_simulated or run.test.resumption)


def write_record(run: Run, directory: Path) -> Run:
    """Write test.json and the user's sources, and return the run with that record. Raises StoreError."""
    record = add_metadata_to_record(run.record, run.test, run.world)
    write_new_record(directory, record)
    copy_adapter_and_workload_sources(directory, run.test)
    return replace(run, record=record)


def _run_cluster(run: Run, directory: Path, phases: PhaseRecorder, watchers: Watchers) -> Sequence[Problem]:
    try:
        return run_synchronously(
            run.test,
            run.world,
            directory,
            phases,
            followers=watchers.followers,
            inspect=watchers.inspect,
            crowding=watchers.crowding,
            on_failure=watchers.on_failure,
        )
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None


def _apply_chosen_load(run: Run, directory: Path) -> Run:
    """Return the run with the rate and timeout that its set-up chose, which its scenario must repeat."""
    if (record := adopt_chosen_load(run.record, directory)) is run.record:
        return run
    test = replace(
        run.test, rate=record.rate, operation_timeout=record.operation_timeout, time_limit=record.time_limit
    )
    return Run(record, test, run.world)


def _remove_text(problem: Problem, text: str) -> Problem:
    detail = problem.detail and problem.detail.replace(text, "")
    return replace(problem, message=problem.message.replace(text, ""), detail=detail)
