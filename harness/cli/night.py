"""`splitbrain night`: runs a plan, or resumes an interrupted night.

The exit code is that of `splitbrain check` for the outcome of `harness.reading.judge.nights`, or 130 after
Ctrl-C. docs/how-to/nightly.md lists the codes.
"""

from __future__ import annotations

import argparse
import shlex
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness import trust
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.creation import create_night_record
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.campaigns.night.start import explain_failed_start
from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._ending import (
    add_records,
    conclude,
    list_trust_flags,
    read_night_view,
    run_to_end,
)
from splitbrain.harness.cli._output import CommandError, print_line
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.options import RunOptions, add_option_groups, read_options, resolve, stored
from splitbrain.harness.options.fault_plans import describe_with_plan_line
from splitbrain.harness.options.numbers import parse_count
from splitbrain.harness.store import KEPT, StoreError, night_files
from splitbrain.harness.store import night as record
from splitbrain.harness.store.location import find_default_store
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.trust import TrustRequired
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.world import WorldWithWarnings

if TYPE_CHECKING:
    from splitbrain.harness.campaigns.night.scheduler import Scheduler
    from splitbrain.harness.reading.index.view import NightView
    from splitbrain.harness.workers.pool import WorkerPool


def add_night_command(commands: Any) -> None:
    """Add the `night` subcommand."""
    night = commands.add_parser(
        "night",
        description="Do the tests, runs and hunts of a night file in parallel until its budget is spent. "
        "A failed run is repeated to see whether it is flaky, and a failure in the simulator is shrunk.",
        epilog="An option of a run applies to all runs, and overrides the night file.",
    )
    night.add_argument(
        "plan",
        nargs="?",
        type=Path,
        metavar="FILE",
        help="the night file, in TOML (default: proconsul's claims, then every workload under every nemesis)",
    )
    add_worker_pool_options(night)
    night.add_argument("--resume", action="store_true", help="resume the last night, if it was interrupted")
    night.add_argument(
        "--list", action="store_true", help="list the planned runs in order, without running them"
    )
    add_verbose_option(night)
    machine_output.add_json_option(night)
    add_option_groups(night, "night")
    add_trust_option(
        night,
        _run_night_command,
        "with --resume: use any code, commands and hosts that the night's record names",
    )


def add_verbose_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "-v", "--verbose", action="store_true", help="end with all notes, results and legends"
    )


def add_worker_pool_options(parser: argparse.ArgumentParser, default_jobs: str = "one per core") -> None:
    """Add the options `--on` and `--jobs`, which choose where tests run and how many run at once."""
    parser.add_argument(
        "--on", metavar="ADDRESS", help="run on the workers of a Dask cluster: tcp://scheduler:8786"
    )
    parser.add_argument(
        "--jobs", type=parse_count, metavar="N", help=f"runs at a time (default: {default_jobs})"
    )


def create_worker_pool(options: argparse.Namespace) -> WorkerPool:
    """Return a pool of `--jobs` local workers, or of the Dask workers at the address given with `--on`.

    Raises PlanError or DaskClusterUnavailable.
    """
    from splitbrain.harness.workers.dask import DaskWorkerPool
    from splitbrain.harness.workers.local import LocalPool

    if options.on is not None and options.jobs is not None:
        raise PlanError("--jobs: with --on, the number of runs at a time is that of the worker threads")
    return LocalPool(options.jobs) if options.on is None else DaskWorkerPool(options.on)


def open_worker_pool(options: argparse.Namespace) -> AbstractContextManager[WorkerPool]:
    """Provide `create_worker_pool`'s result for a block, and then end any connection to Dask."""
    pool = create_worker_pool(options)
    return nullcontext(pool) if options.on is None else closing(pool)


def _run_night_command(options: argparse.Namespace) -> int:
    with ExitStack() as resources:
        return _list_or_run_night(options, resources)


def _list_or_run_night(options: argparse.Namespace, resources: ExitStack) -> int:
    from splitbrain.harness.campaigns.hunt import nightly

    run = read_options(options)
    root = Path(run.store)
    try:
        if options.list:
            night, hunts = _plan_night_and_hunts(run, options.plan)
            for hunt in hunts:
                print_line(f"hunt {nightly.format_hunt_options(hunt)} {nightly.format_hunt_limits(hunt)}")
            for entry in night.entries:
                print_line(
                    " ".join(filter(None, [_format_entry_name(entry), _format_scheduling_reason(entry)]))
                )
            return 0
        with explain_failed_start(root):
            machines = resources.enter_context(open_worker_pool(options))
            writer, scheduler = _open_night(options, root, machines)
    except (StoreError, TrustRequired) as error:
        raise CommandError(str(error)) from error
    run_hunts = partial(
        nightly.run_unfinished_hunts, writer, root, machines, print_line, is_local=options.on is None
    )
    hint = partial(format_resume_hint, "night", root, partial(_check_night_is_trusted, writer))
    try:
        ending = run_to_end(partial(_run_night, scheduler, writer, root, run_hunts), writer, root, hint)
    except Exception:  # such as the loss of a Dask cluster
        if options.json:
            add_records(options.document, writer, root)
        raise
    view = read_night_view(root, writer.folder)
    if view is not None:
        _print_summary(view, writer.folder, is_verbose=options.verbose)
    return conclude(options, writer, root, view, ending)


def _open_night(
    options: argparse.Namespace, root: Path, machines: WorkerPool
) -> tuple[NightRecordWriter, Scheduler]:
    from splitbrain.harness.campaigns.hunt import nightly
    from splitbrain.harness.campaigns.night.scheduler import Scheduler

    if options.resume:
        writer = _open_night_to_resume(root, options)
    else:
        writer = night_files.create_night(root, *_plan_night_and_hunts(read_options(options), options.plan))
    try:
        if options.resume and not options.trust:
            _check_night_is_trusted(writer)
        scheduler = Scheduler(writer, root, machines)
        print_world_warnings([*writer.record.entries, *nightly.iter_remaining_hunt_trials(writer)], root)
    except BaseException:
        writer.close()
        raise
    return writer, scheduler


def print_world_warnings(entries: Iterable[EntryRecord], root: Path) -> None:
    """Print once what each of these runs would print in its worker, where the user does not see it."""
    warnings: list[str] = []
    for entry in entries:
        if entry.test is not None:  # it chooses its own world
            continue
        world = resolve.build_world(plan.parse_entry_options(entry, root))
        with suppress(SetupError):  # the run reports it
            warnings += world.list_warnings() if isinstance(world, WorldWithWarnings) else ()
    for warning in dict.fromkeys(warnings):
        print_line(warning)


def _plan_night_and_hunts(options: RunOptions, path: Path | None) -> tuple[NightRecord, list[NightRecord]]:
    """Read the plan file, and return a new record for the night and one for each of its hunts. Raises
    PlanError."""
    from splitbrain.harness.campaigns.hunt import nightly

    seed = resolve.choose_seed(options)
    made = plan.read(path, plan.list_plan_override_arguments(options), seed)
    night = create_night_record(made, options)
    hunts = []
    for hunt in made.hunts:
        try:
            hunts += nightly.create_hunt_records(replace(made, hunts=[hunt]), seed)
        except PlanError as error:
            raise PlanError(describe_with_plan_line(error, hunt.nemesis)) from error
    return night, hunts


def _open_night_to_resume(root: Path, options: argparse.Namespace) -> NightRecordWriter:
    """Open the store's last night to resume it. Raises PlanError, StoreError."""
    given = plan.list_plan_override_arguments(options)
    if options.plan is not None or given:
        raise PlanError(f"--resume: the night has a plan already, so leave out {options.plan or given[0]}")
    folder = next((one for one in night_files.list_nights(root) if not night_files.is_hunt(one)), None)
    if folder is None:
        raise PlanError(f"--resume: there is no night in {root}")
    writer = night_files.NightRecordWriter(folder)
    night = writer.record
    if night.finished is not None:
        writer.close()
        raise PlanError(f"--resume: the last night in {root} was finished at {night.finished}")
    if (budget := read_options(options).budget) is not None:
        night.budget_seconds = night.spent_seconds + plan.parse_duration(budget)
    return writer


def check_entries_are_trusted(writer: NightRecordWriter, entries: Iterable[EntryRecord]) -> None:
    """Raise TrustRequired if resuming these entries of a stored night requires the `--trust` flag.

    For example, the flag is required if an entry has an option such as `--hosts`, or names untrusted code.
    Raises WrongOption or UnknownName if an entry is invalid.
    """
    file = writer.folder / "night.json"
    for entry in entries:
        if entry.test is not None:
            raise TrustRequired(file, "test", entry.workload, "is code that pytest would run")
        options = plan.parse_entry_options(entry, writer.folder)
        # The entry's options can repeat, and so override, its other fields.
        for one in (options, replace(options, workload=entry.workload, nemesis=entry.nemesis)):
            stored.check_options_are_allowed(file, one)


def format_resume_hint(command: str, root: Path, run_trust_checks: Callable[[], None]) -> str:
    """Return a hint such as "continue it with splitbrain night --resume".

    The hint includes `--trust` if calling `run_trust_checks` raises TrustRequired.
    """
    place = [] if root == find_default_store() else [f"--store={root}"]
    flag = trust.list_trust_flag_if_required(run_trust_checks)
    return f"continue it with {shlex.join(['splitbrain', command, '--resume', *place, *flag])}"


def _check_night_is_trusted(writer: NightRecordWriter) -> None:
    from splitbrain.harness.campaigns.hunt import nightly

    check_entries_are_trusted(writer, [*writer.record.entries, *nightly.iter_remaining_hunt_trials(writer)])


def _run_night(
    scheduler: Scheduler, writer: NightRecordWriter, root: Path, run_hunts: Callable[[], None]
) -> None:
    from splitbrain.harness.support.terminal import pluralize

    entries = scheduler.record.entries
    planned = f"{pluralize(len(entries), 'run')} planned" if entries else "Only hunts planned"
    print_line(f"{planned}, {scheduler.compute_remaining_seconds() / 60:.0f} min: {writer.folder}")
    run_hunts()
    for entry in scheduler.run_entries():
        # The summary counts these, which may be hundreds.
        if (entry.state, entry.reason_code) != ("skipped", record.OUT_OF_TIME):
            print_line(format_entry_outcome(entry))


def _print_summary(view: NightView, folder: Path, *, is_verbose: bool) -> None:
    from splitbrain.harness.reading.index.night_summary import format_night_summary

    summary = format_night_summary(view, partial(list_trust_flags, view), is_verbose=is_verbose)
    for line in ["", *summary, "", f"Index: {folder / 'index.html'}"]:
        print_line(line)


def format_entry_outcome(entry: EntryRecord) -> str:
    """Format a plan entry's outcome as one line. If the entry has no outcome, give the reason instead."""
    from splitbrain.harness.reading.index.hunt import format_standings
    from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES

    if entry.state != "done" or entry.outcome is None:
        return f"{entry.state}: {_format_entry_name(entry)}: {entry.reason}"
    name = OUTCOME_NAMES[entry.outcome]
    if entry.outcome in KEPT:
        return f"{name}: {_format_entry_name(entry)}"
    if entry.known is not None and not entry.failures:
        return f"{name}, a known result: {_format_entry_name(entry)}: {entry.known.sentence}"
    runs = [run for run in entry.runs if run.outcome is not None and run.role != "cross-check"]
    alike = [run for run in runs if run.outcome == entry.outcome]
    often = f" in {len(alike)} of {len(runs)} runs" if len(runs) > 1 else ""
    others = Counter(run.outcome for run in runs if run.outcome and run.outcome not in (entry.outcome, *KEPT))
    often += "".join(f", {OUTCOME_NAMES[outcome]} in {count}" for outcome, count in others.items())
    often += format_standings([standing for run in entry.runs for standing in run.standings])
    return f"{name}{often}: {_format_entry_name(entry)}: {entry.summary}"


def _format_entry_name(entry: EntryRecord) -> str:
    if entry.test is not None:
        return shlex.join(entry.command)
    parts = [
        entry.system,
        entry.world,
        entry.workload,
        entry.nemesis,
        *entry.redacted_options,
        f"--seed={entry.seed}",
    ]
    return " ".join(parts)


def _format_scheduling_reason(entry: EntryRecord) -> str:
    if entry.state == "skipped":
        return f"(skipped: {entry.reason})"
    return f"({entry.because})" if entry.because else ""
