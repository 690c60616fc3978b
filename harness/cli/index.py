"""The commands that browse a store: `splitbrain index`, `serve` and `compare`.

Exit codes: 0, 64 for wrong usage, 65 for a store that cannot be read or written.
"""

from __future__ import annotations

import argparse
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.cli._output import (
    BROKEN_INPUT,
    CommandError,
    print_line,
)
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.store import StoreError, check_store_formats, location
from splitbrain.harness.store.errors import format_error_without_store_hint

PORT = 8700

_TRUST = "follow symbolic links that leave the store"


def add_index_commands(commands: Any) -> None:
    """Add `index`, `serve` and `compare` to the subparsers of `splitbrain`."""
    index = commands.add_parser(
        "index",
        description="Rebuild the HTML pages that list a store's runs, and print the path of the index.",
    )
    add_trust_option(index, _rebuild_index, _TRUST)

    serve = commands.add_parser(
        "serve",
        description="Serve a store's pages over HTTP on this machine, including runs in progress.",
    )
    serve.add_argument(
        "--port", type=int, default=PORT, help=f"the port to listen on; 0 picks a free one (default: {PORT})"
    )
    add_trust_option(serve, _run_serve, _TRUST)
    for one in (index, serve):
        add_store_argument(one, "store")

    compare = commands.add_parser(
        "compare",
        description="Print the differences between two runs, two nights, or two versions of a system.",
    )
    add_store_argument(compare, "--store")
    compare.add_argument(
        "before",
        metavar="A",
        help="the baseline: a run's directory, a night (2026-03-04), or a version (1.3)",
    )
    compare.add_argument("after", metavar="B", help="the run, night or version to compare with A")
    add_trust_option(compare, _run_compare, _TRUST)


def add_store_argument(parser: argparse.ArgumentParser, name: str) -> None:
    """Add the directory of results, as the option "--store" or the optional argument "store"."""
    text = "the directory of results (default: store, or splitbrain-store if store has source files)"
    nargs = "?" if name == "store" else None
    default = location.find_default_store()
    parser.add_argument(name, nargs=nargs, type=Path, default=default, metavar="STORE", help=text)


def require_directory(path: Path) -> None:
    if not path.is_dir():
        raise CommandError(f"{path}: there is no such directory")


def _rebuild_index(options: argparse.Namespace) -> int:
    from splitbrain.harness.reading import index

    if location.is_unused_alternative(options.store):
        with suppress(OSError):  # the next line reports it
            options.store.mkdir()
    require_directory(options.store)
    try:
        check_store_formats(options.store)
        print_line(str(index.update(options.store, again=True)))
    except StoreError as error:
        raise CommandError(format_error_without_store_hint(error), BROKEN_INPUT) from error
    return 0


def _run_serve(options: argparse.Namespace) -> int:
    from splitbrain.harness.reading.index.serve import StoreServer

    require_directory(options.store)
    try:
        check_store_formats(options.store)
        serving = StoreServer(options.store, options.port)
    except (OSError, OverflowError) as error:
        why = str(getattr(error, "strerror", None) or error).rstrip(".")
        raise CommandError(f"--port={options.port}: {why}; --port=0 takes any free one") from error
    with serving:
        print_line(f"{serving.url} shows {options.store}, until Ctrl-C")
        try:
            serving.serve_forever()
        except KeyboardInterrupt:
            pass
    return 0


def _run_compare(options: argparse.Namespace) -> int:
    from splitbrain.harness.reading.index import nights
    from splitbrain.harness.reading.index.compare import (
        UnknownRunSelection,
        format_differences,
        select_runs_to_compare,
    )

    try:
        check_store_formats(options.store)
        seen = nights.read_store(options.store)
        sides = [select_runs_to_compare(seen, name) for name in (options.before, options.after)]
    except UnknownRunSelection as error:
        raise CommandError(str(error)) from error
    for line in format_differences(*sides):
        print_line(line)
    return 0
