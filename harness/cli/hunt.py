"""`splitbrain hunt`: runs short trials with random options for a given time. See docs/how-to/hunt.md."""

from __future__ import annotations

import argparse
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.creation import read_kept_failures
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.campaigns.night.start import explain_failed_start
from splitbrain.harness.cli import machine_output, night
from splitbrain.harness.cli._ending import conclude, read_night_view, run_to_end
from splitbrain.harness.cli._output import CommandError, print_line
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.options import (
    add_option_groups,
    list_non_default_arguments,
    read_options,
    resolve,
)
from splitbrain.harness.options.numbers import parse_count
from splitbrain.harness.store import StoreError, night_files
from splitbrain.harness.store import night as record
from splitbrain.harness.store.checklist import MODES
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.location import find_default_store
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.trust import TrustRequired
from splitbrain.harness.worlds import SetupError

if TYPE_CHECKING:
    from splitbrain.harness.campaigns.hunt.space import TrialSpace
    from splitbrain.harness.workers.pool import WorkerPool


def add_hunt_command(commands: Any) -> None:
    """Add the `hunt` subcommand."""
    hunt = commands.add_parser(
        "hunt",
        description="Search for bugs in a system: try each ordinary fault on each service, run short "
        "trials with random workloads, faults and "
        "settings until the time budget is spent, and list each bug once.",
        epilog="A run option that you give applies to every trial. The hunt draws the workload, nodes, "
        "concurrency, rate, nemesis, interval, fault duration, trigger, time limit and settings that you "
        "leave out.",
    )
    night.add_worker_pool_options(hunt, "as many as the load and the memory allow")
    hunt.add_argument("--trials", type=parse_count, metavar="N", help="stop after N trials, or at the budget")
    hunt.add_argument(
        "--checklist",
        choices=MODES,
        help="try each ordinary fault on each service first (the default without --nemesis), only, or not",
    )
    hunt.add_argument(
        "--resume", action="store_true", help="resume the last hunt; with --budget, also a finished one"
    )
    night.add_verbose_option(hunt)
    machine_output.add_json_option(hunt)
    add_option_groups(hunt, "hunt")
    add_trust_option(
        hunt,
        _run_hunt_command,
        "with --resume: use any code, commands and hosts that the hunt's record names",
    )


def _run_hunt_command(options: argparse.Namespace) -> int:
    began = time.monotonic()
    root = Path(read_options(options).store)
    if sys.stdout.isatty():
        print_line("Preparing the hunt. Its budget begins once the system and its world are checked.")
    with night.open_worker_pool(options) as machines:
        try:
            with explain_failed_start(root):
                writer, space = (_open_hunt_to_resume if options.resume else _create_hunt)(root, options)
        except (StoreError, TrustRequired, SetupError) as error:
            raise CommandError(str(error)) from error
        run = partial(_run_hunt, writer, space, root, machines, began)
        hint = partial(night.format_resume_hint, "hunt", root, partial(_check_hunt_is_trusted, writer))
        end = run_to_end(run, writer, root, hint)
    _print_summary(writer, root, has_ended_early=end is not None, is_verbose=options.verbose)
    return conclude(options, writer, root, read_night_view(root, writer.folder), end)


def _create_hunt(root: Path, options: argparse.Namespace) -> tuple[NightRecordWriter, TrialSpace]:
    from splitbrain.harness.campaigns.hunt import session
    from splitbrain.harness.campaigns.hunt.space import build_trial_space

    run, _ = resolve.fill_in_world(read_options(options))
    budget = plan.parse_duration(run.budget or plan.HUNT_BUDGET)
    fallback = plan.check_hunt_fallback(run)
    try:
        space = build_trial_space(plan.list_trial_arguments(run), is_local=options.on is None)
        planned = session.create_hunt_record(
            space, budget, resolve.choose_seed(run), options.trials, fallback, options.checklist
        )
    except PlanError as error:  # it may be about a fault that only the simulator lacks
        raise PlanError(" ".join([str(error), *format_fallback_notices([fallback])])) from error
    return night_files.create_night(root, planned), space


def _open_hunt_to_resume(root: Path, options: argparse.Namespace) -> tuple[NightRecordWriter, TrialSpace]:
    from splitbrain.harness.campaigns.hunt.space import build_trial_space

    run = read_options(options)
    if given := list_non_default_arguments(
        replace(run, store=str(find_default_store()), budget=None), "hunt"
    ):
        raise PlanError(f"--resume: the hunt has its options already, so leave out {given[0]}")
    if options.checklist:
        raise PlanError("--resume: the hunt has its options already, so leave out --checklist")
    directory = next(filter(night_files.is_hunt, night_files.list_nights(root)), None)
    if directory is None:
        raise PlanError(f"--resume: there is no hunt in {root}")
    writer = night_files.NightRecordWriter(directory)
    try:
        stored, hunt, budget = writer.record, writer.record.hunt, run.budget
        assert hunt is not None
        if stored.finished is not None and budget is None:
            raise PlanError(
                f"--resume: the last hunt in {root} was finished at {stored.finished}; add --budget=TIME "
                "to extend it"
            )
        if not options.trust:
            _check_hunt_is_trusted(writer)
        space = build_trial_space(hunt.options, is_local=options.on is None)
        stored.kept = read_kept_failures([space.given.system])
        if budget is not None:
            stored.budget_seconds = stored.spent_seconds + plan.parse_duration(budget)
        if options.trials is not None or stored.finished is not None:
            hunt.trials_max = options.trials and len(stored.entries) + options.trials
        stored.finished = None
    except BaseException:
        writer.close()
        raise
    return writer, space


def _check_hunt_is_trusted(writer: NightRecordWriter) -> None:
    """Check that the hunt may be resumed without `--trust`.

    Raises TrustRequired, WrongOption, UnknownName.
    """
    from splitbrain.harness.campaigns.hunt.space import build_placeholder_trials
    from splitbrain.harness.campaigns.night.scheduler import is_resumable

    assert writer.record.hunt is not None
    unfinished = filter(is_resumable, writer.record.entries)
    night.check_entries_are_trusted(
        writer, [*build_placeholder_trials(writer.record.hunt.options), *unfinished]
    )


def _run_hunt(
    writer: NightRecordWriter, space: TrialSpace, root: Path, machines: WorkerPool, began: float
) -> None:
    from splitbrain.harness.campaigns.hunt import session
    from splitbrain.harness.campaigns.hunt.space import build_placeholder_trials

    night.print_world_warnings(build_placeholder_trials(space.fixed), root)
    session.run_hunt(writer, space, root, machines, print_line, began)


def _print_summary(writer: NightRecordWriter, root: Path, *, has_ended_early: bool, is_verbose: bool) -> None:
    from splitbrain.harness.campaigns.hunt import session
    from splitbrain.harness.reading.index.hunt import summarize

    summary = summarize(writer.record)
    if not has_ended_early or summary.conclusive_trial_count or summary.ended_waits:
        for line in session.format_hunt_summary(writer.record, root, is_verbose=is_verbose):
            print_line(line)
    is_out_of_time = all(entry.reason_code == record.OUT_OF_TIME for entry in writer.record.entries)
    if is_out_of_time and not (has_ended_early or summary.ended_waits or summary.has_estimate):
        print_line("The budget is too short for one trial: raise --budget.")
    print_line(f"Index: {writer.folder / 'index.html'}")
