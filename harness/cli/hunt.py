"""`splitbrain hunt`: runs short trials with random options for a given time. See docs/how-to/hunt.md."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import zlib
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.cli import machine_output, night
from splitbrain.harness.cli._output import USAGE_ERROR
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.options import (
    WrongOption,
    add_option_groups,
    get_option_value,
    list_non_default_arguments,
)
from splitbrain.harness.options.numbers import parse_count
from splitbrain.harness.terminal import make_printable

if TYPE_CHECKING:
    from splitbrain.harness.hunt.space import TrialSpace
    from splitbrain.harness.night.process import WorkerPool
    from splitbrain.harness.store.night import NightRecordWriter

_HUNT_OPTION_PREFIXES = ("--seed=", "--store=", "--budget=")
"""The options that do not describe a trial."""


def add_hunt_command(commands: Any) -> None:
    """Add the `hunt` subcommand."""
    hunt = commands.add_parser(
        "hunt",
        usage="%(prog)s [options]",
        help="search for bugs with short trials that have random workloads, faults and settings",
        description="Search for bugs in a system: run short trials with random workloads, faults and "
        "settings until the time budget is spent, and list the failures by symptom.",
        epilog="A run option that you give applies to every trial. The hunt draws the workload, nodes, "
        "concurrency, rate, nemesis, interval, fault duration, moment, time limit and settings that you "
        "leave out.",
    )
    night.add_worker_pool_options(hunt, "as many as the load and the memory allow")
    hunt.add_argument("--trials", type=parse_count, metavar="N", help="stop after N trials, or at the budget")
    hunt.add_argument(
        "--resume", action="store_true", help="resume the last hunt; with --budget, also a finished one"
    )
    machine_output.add_json_option(hunt)
    add_option_groups(hunt, "hunt")
    add_trust_option(
        hunt,
        _run_hunt_command,
        "with --resume: use any code, commands and hosts that the hunt's record names",
    )


def _run_hunt_command(options: argparse.Namespace) -> int:
    from splitbrain.harness.night.plan import PlanError
    from splitbrain.harness.registry import UnknownName
    from splitbrain.harness.store import StoreError
    from splitbrain.harness.trust import TrustRequired
    from splitbrain.harness.workers.dask import DaskClusterUnavailable
    from splitbrain.harness.worlds import SetupError

    root = Path(get_option_value(options, "store"))
    try:
        machines = night.create_worker_pool(options)
        writer, space = _open_hunt_to_resume(root, options) if options.resume else _create_hunt(root, options)
    except (
        PlanError,
        StoreError,
        DaskClusterUnavailable,
        WrongOption,
        UnknownName,
        TrustRequired,
        SetupError,
    ) as error:
        return _print_error(str(error), USAGE_ERROR)
    signal.signal(signal.SIGTERM, night.interrupt_on_sigterm)
    with closing(writer):
        code = _run_hunt_and_print_summary(writer, space, root, machines)
    if options.json:
        machine_output.add_night(options.document, writer.record, root)
    return code


def _list_common_trial_arguments(options: argparse.Namespace) -> list[str]:
    return [
        word
        for word in list_non_default_arguments(options, "hunt")
        if not word.startswith(_HUNT_OPTION_PREFIXES)
    ]


def _create_hunt(root: Path, options: argparse.Namespace) -> tuple[NightRecordWriter, TrialSpace]:
    from splitbrain.harness.hunt import session
    from splitbrain.harness.hunt.space import build_trial_space
    from splitbrain.harness.night import plan
    from splitbrain.harness.options import resolve
    from splitbrain.harness.store import night as record

    budget = plan.parse_duration(get_option_value(options, "budget") or plan.HUNT_BUDGET)
    if (missing := resolve.choose_world(options)) is not None:
        _print_line(f"The hunt uses the simulator: {missing}")
    space = build_trial_space(_list_common_trial_arguments(options), is_local=options.on is None)
    seed = get_option_value(options, "seed")
    seed = zlib.crc32(os.urandom(4)) if seed is None else seed
    planned = session.create_hunt_record(space, budget, seed, options.trials)
    return record.create_night(root, planned), space


def _open_hunt_to_resume(root: Path, options: argparse.Namespace) -> tuple[NightRecordWriter, TrialSpace]:
    from splitbrain.harness.hunt.space import build_trial_space
    from splitbrain.harness.night import plan
    from splitbrain.harness.store import night as record

    if given := [
        word
        for word in list_non_default_arguments(options, "hunt")
        if not word.startswith(("--store=", "--budget="))
    ]:
        raise plan.PlanError(f"--resume: the hunt has its options already, so leave out {given[0]}")
    directory = next(filter(record.is_hunt, record.list_nights(root)), None)
    if directory is None:
        raise plan.PlanError(f"--resume: there is no hunt in {root}")
    writer = record.NightRecordWriter(directory)
    try:
        stored, hunt, budget = writer.record, writer.record.hunt, get_option_value(options, "budget")
        assert hunt is not None
        if stored.finished is not None and budget is None:
            raise plan.PlanError(
                f"--resume: the last hunt in {root} was finished at {stored.finished}; add --budget=TIME "
                "to extend it"
            )
        if not options.trust:
            _check_hunt_is_trusted(writer)
        space = build_trial_space(hunt.options, is_local=options.on is None)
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
    from splitbrain.harness.hunt.space import build_placeholder_trials

    assert writer.record.hunt is not None
    unfinished = [entry for entry in writer.record.entries if entry.state not in ("done", "skipped")]
    night.check_entries_are_trusted(
        writer, [*build_placeholder_trials(writer.record.hunt.options), *unfinished]
    )


def _format_resume_hint(writer: NightRecordWriter, root: Path) -> str:
    return night.format_resume_hint("hunt", root, lambda: _check_hunt_is_trusted(writer))


def _run_hunt_and_print_summary(
    writer: NightRecordWriter, space: TrialSpace, root: Path, machines: WorkerPool
) -> int:
    from splitbrain.harness.hunt import session
    from splitbrain.harness.hunt.obstacles import HuntAborted
    from splitbrain.harness.index.hunt import summarize
    from splitbrain.harness.night.plan import PlanError
    from splitbrain.harness.store import EXIT_CODES, FAILED, StoreError

    stopped: tuple[str, int] | None = None
    try:
        session.run_hunt(writer, space, root, machines, _print_line)
    except KeyboardInterrupt:
        stopped = f"stopped by Ctrl-C: {_format_resume_hint(writer, root)}", night.INTERRUPTED
    except StoreError as error:
        stopped = f"{error}; {_format_resume_hint(writer, root)}", EXIT_CODES["setup failed"]
    except (HuntAborted, PlanError) as error:
        stopped = str(error), EXIT_CODES["setup failed"]
    summary = summarize(writer.record)
    if stopped is None or summary.conclusive_trial_count:
        for line in [*session.format_hunt_summary(writer.record, root), f"Index: {root / 'index.html'}"]:
            _print_line(line)
    if stopped is None and not writer.record.entries:
        _print_line("The budget is too short for one trial: raise --budget.")
    if stopped is None:
        return EXIT_CODES[summary.outcome]
    message, code = stopped
    if code != night.INTERRUPTED and summary.outcome in FAILED:
        code = EXIT_CODES[summary.outcome]  # a failure that was found matters more than the early end
    return _print_error(message, code)


def _print_line(text: str) -> None:
    sys.stdout.write(make_printable(text) + "\n")
    sys.stdout.flush()


def _print_error(text: str, code: int) -> int:
    sys.stderr.writelines(make_printable(line) + "\n" for line in f"splitbrain hunt: {text}".splitlines())
    return code
