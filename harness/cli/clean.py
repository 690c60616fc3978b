"""`splitbrain clean`: deletes old runs, or the leftovers of killed runs."""

from __future__ import annotations

import argparse
import re
import sys
from functools import partial
from pathlib import Path
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.cli._output import (
    BROKEN_INPUT,
    CommandError,
    print_error,
    print_line,
)
from splitbrain.harness.cli.index import add_store_argument, require_directory
from splitbrain.harness.store import EXIT_CODES, NewerFormat, check_store_formats, location
from splitbrain.harness.worlds import CleanableWorld, ConfigurableWorld, SetupError

_SIZE = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) ?(?:([kmgt])(i?)b?|b)", re.IGNORECASE)


def add_clean_command(commands: argparse._SubParsersAction[Any]) -> None:
    clean = commands.add_parser(
        "clean",
        description="Delete finished runs from a store, passes before failures. The latest night's failures "
        "stay, and so do files that splitbrain did not make. "
        "With --machines, remove what killed runs have left on machines instead.",
    )
    clean.add_argument(
        "--keep",
        type=int,
        metavar="N",
        help="keep N runs of each test (default: 0, or all that fit into --max-size)",
    )
    clean.add_argument(
        "--max-size",
        type=_parse_size,
        metavar="SIZE",
        help="delete runs and nights until the store takes at most SIZE, such as 500MB or 2GB",
    )
    clean.add_argument(
        "--all",
        action="store_true",
        help="delete every run, the nights, the index, and what hunts have learned",
    )
    clean.add_argument(
        "--machines",
        action="store_true",
        help="keep the store, and remove the leftovers of killed runs in every world: containers, networks, "
        "rules, images",
    )
    clean.add_argument(
        "--hosts", help="with --machines: clean only these ssh hosts (default: every host that had a run)"
    )
    add_store_argument(clean, "store")
    clean.set_defaults(run=_run_clean)


def _parse_size(text: str) -> int:
    if (match := _SIZE.fullmatch(text)) is None:
        raise argparse.ArgumentTypeError(f"{text!r} is not a size with a unit, such as 500MB or 2GB")
    number, prefix, binary = match.groups()
    power = "kmgt".index(prefix.lower()) + 1 if prefix else 0
    return int(float(number) * (1024 if binary else 1000) ** power)


def _run_clean(options: argparse.Namespace) -> int:
    if options.machines and (options.all or options.max_size is not None):
        raise CommandError("--machines keeps the store, so leave out --all and --max-size")
    if options.machines:
        return _remove_leftovers_from_machines(options.hosts)
    if options.hosts is not None:
        raise CommandError("--hosts is for --machines; nothing was deleted")
    if options.all and (options.keep or options.max_size is not None):
        raise CommandError("--all keeps nothing, so leave out --keep and --max-size; nothing was deleted")
    if (options.keep or 0) < 0:
        raise CommandError(f"--keep={options.keep}: must be at least 0; nothing was deleted")
    if location.is_unused_alternative(options.store):
        return 0
    require_directory(options.store)
    try:
        check_store_formats(options.store)
    except NewerFormat as error:
        raise CommandError(f"{error}; nothing was deleted", BROKEN_INPUT) from error
    return _clean_store(options)


def _clean_store(options: argparse.Namespace) -> int:
    from splitbrain.harness.reading.index.cleaning import StoreCleaner

    cleaner = StoreCleaner(options.store, print_line, spares_evidence=not options.all)
    if options.keep is not None or options.max_size is None:
        cleaner.keep_runs(options.keep or 0)
    if options.all:
        cleaner.delete_history()
    while True:  # the rewritten pages may be larger than before
        cleaner.delete_leftovers()
        _drop_links_to_deleted_runs(options.store)
        if options.max_size is None or not cleaner.limit_size(options.max_size):
            break
    for run in sorted(cleaner.spared):
        print_line(f"kept {run}, which the latest night cites; --all deletes it")
    for error in cleaner.errors:
        print_error(f"splitbrain clean: {error}; run the command as the owner of these files")
    if options.max_size is not None and (size := cleaner.measure_size()) > options.max_size:
        print_error(
            f"splitbrain clean: {options.store} still takes {size / 1e3:,.0f} kB, because --max-size leaves "
            "the index, the last night with its failures, and all that is in use"
        )
    return BROKEN_INPUT if cleaner.errors else 0


def _drop_links_to_deleted_runs(root: Path) -> None:
    from splitbrain.harness.reading import index

    if index.exists(root):
        index.update_or_print_error(root, sys.stderr, again=True)


def _remove_leftovers_from_machines(hosts: str | None) -> int:
    code = 0
    for name in registry.WORLDS:
        world = registry.create_world(name)
        if isinstance(world, CleanableWorld):
            if isinstance(world, ConfigurableWorld):
                world.tell = partial(_print_with_world_prefix, name)
                if "hosts" in world.options:
                    world.options["hosts"] = hosts
            try:
                for removed in world.clean():
                    _print_with_world_prefix(name, f"removed {removed}")
            except SetupError as error:
                code = EXIT_CODES["setup failed"]
                print_error(f"splitbrain clean: {name}: {error}")
    return code


def _print_with_world_prefix(world: str, text: str) -> None:
    print_line(f"{world}: {text}")
