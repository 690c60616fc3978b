"""`splitbrain keep`, which writes a failed run into `kept-failures/`."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.options import add_limit_option
from splitbrain.harness.options.numbers import parse_count, parse_seconds


def add_keep_command(commands: Any) -> None:
    keep = commands.add_parser(
        "keep",
        usage="%(prog)s RUN --reason=TEXT [options]",
        description="Rerun a failed run to find the faults that it needs, and how often it repeats. Write "
        "the result into kept-failures/, for you to commit. The failure then makes no run red, and "
        "`pytest kept-failures/` proves its fix.",
    )
    keep.add_argument("source", type=Path, metavar="RUN", help="the directory of a failed run")
    keep.add_argument("--reason", metavar="TEXT", help="why the failure is accepted, such as its ticket")
    keep.add_argument(
        "--key",
        action="append",
        default=[],
        metavar="KEY",
        help="keep only this one of the run's failures, with its consequences; repeatable (default: all)",
    )
    where = keep.add_mutually_exclusive_group()
    where.add_argument("--name", help="the new entry's name (default: from its key and its faults)")
    where.add_argument("--into", metavar="NAME", help="add the run to this entry, which it reproduces too")
    keep.add_argument(
        "--budget",
        type=parse_seconds,
        default=120.0,
        metavar="TIME",
        help="how long to rerun (default: 2min)",
    )
    keep.add_argument(
        "--runs",
        type=parse_count,
        metavar="N",
        help="the most reruns that measure the rate (default: 6 for each minute of the budget)",
    )
    keep.add_argument(
        "--jobs", type=parse_count, metavar="N", help="reruns at a time (default: two per core)"
    )
    machine_output.add_json_option(keep)
    add_limit_option(keep.add_argument)
    add_trust_option(keep, _run_keep, "run any code and commands that the run names")


def _run_keep(options: argparse.Namespace) -> int:
    from splitbrain.harness.cli._keeping import keep_run
    from splitbrain.harness.execution.restoration import restore_run

    options.source = restore_run(options.source)
    return keep_run(options)
