"""The commands that browse a store: `splitbrain index`, `serve` and `compare`.

Exit codes: 0, 64 for wrong usage, 65 for a store that cannot be read or written.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

from splitbrain.harness.cli._output import BROKEN_INPUT, USAGE_ERROR
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.terminal import make_printable

PORT = 8700

_STORE = "the directory of results (default: store)"
_TRUST = "follow symbolic links that leave the store"


def add_index_commands(commands: Any) -> None:
    """Add `index`, `serve` and `compare` to the subparsers of `splitbrain`."""
    index = commands.add_parser(
        "index",
        help="rebuild the index pages of a store",
        description="Rebuild the HTML pages that list a store's runs, and print the path of the index.",
    )
    add_trust_option(index, _rebuild_index, _TRUST)

    serve = commands.add_parser(
        "serve",
        help="serve a store's pages to a browser",
        description="Serve a store's pages over HTTP on this machine, including runs in progress.",
    )
    serve.add_argument(
        "--port", type=int, default=PORT, help=f"the port to listen on; 0 picks a free one (default: {PORT})"
    )
    add_trust_option(serve, _run_serve, _TRUST)
    for one in (index, serve):
        one.add_argument("store", nargs="?", type=Path, default=Path("store"), metavar="STORE", help=_STORE)

    compare = commands.add_parser(
        "compare",
        help="compare two runs, nights or versions",
        description="Print the differences between two runs, two nights, or two versions of a system.",
    )
    compare.add_argument("--store", type=Path, default=Path("store"), metavar="STORE", help=_STORE)
    compare.add_argument(
        "before",
        metavar="A",
        help="the baseline: a run's directory, a night (2026-03-04), or a version (1.3)",
    )
    compare.add_argument("after", metavar="B", help="the run, night or version to compare with A")
    add_trust_option(compare, _run_compare, _TRUST)


def _rebuild_index(options: argparse.Namespace) -> int:
    from splitbrain.harness import index
    from splitbrain.harness.store import StoreError, formats
    from splitbrain.harness.store.errors import format_error_without_store_hint

    if not options.store.is_dir():
        return _report_missing_store("index", options.store)
    try:
        formats.check_store_formats(options.store)
        _print_line(str(index.update(options.store, again=True)))
    except StoreError as error:
        return _report_error(f"splitbrain index: {format_error_without_store_hint(error)}", BROKEN_INPUT)
    return 0


def _run_serve(options: argparse.Namespace) -> int:
    from splitbrain.harness.index.serve import HOST, create_server
    from splitbrain.harness.store import NewerFormat, formats

    if not options.store.is_dir():
        return _report_missing_store("serve", options.store)
    try:
        formats.check_store_formats(options.store)
        serving = create_server(options.store, options.port)
    except NewerFormat as error:
        return _report_error(f"splitbrain serve: {error}", BROKEN_INPUT)
    except (OSError, OverflowError) as error:
        why = str(getattr(error, "strerror", None) or error).rstrip(".")
        return _report_error(
            f"splitbrain serve: --port={options.port}: {why}; --port=0 takes any free one", USAGE_ERROR
        )
    with serving:
        _print_line(f"http://{HOST}:{serving.server_port}/ shows {options.store}, until Ctrl-C")
        try:
            serving.serve_forever()
        except KeyboardInterrupt:
            pass
    return 0


def _run_compare(options: argparse.Namespace) -> int:
    from splitbrain.harness.index import nights
    from splitbrain.harness.index.compare import (
        UnknownRunSelection,
        format_differences,
        select_runs_to_compare,
    )
    from splitbrain.harness.store import StoreError, formats

    try:
        formats.check_store_formats(options.store)
        seen = nights.read_store(options.store)
        sides = [select_runs_to_compare(seen, name) for name in (options.before, options.after)]
    except UnknownRunSelection as error:
        return _report_error(f"splitbrain compare: {error}", USAGE_ERROR)
    except StoreError as error:
        return _report_error(f"splitbrain compare: {error}", BROKEN_INPUT)
    for line in format_differences(*sides):
        _print_line(line)
    return 0


def _report_missing_store(command: str, path: Path) -> int:
    return _report_error(f"splitbrain {command}: {path}: there is no such directory", USAGE_ERROR)


def _print_line(line: str) -> None:
    sys.stdout.write(f"{make_printable(line)}\n")
    sys.stdout.flush()


def _report_error(line: str, code: int) -> int:
    sys.stderr.write(f"{make_printable(line)}\n")
    return code
