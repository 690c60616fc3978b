"""Keeps a store's pages true while a night starts, for `splitbrain night` and pytest."""

from __future__ import annotations

import argparse
import io
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NoReturn

from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import unstarted
from splitbrain.harness.store import NewerFormat, check_directory_formats, night_files
from splitbrain.harness.store.location import find_default_store
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.support.secrecy.context import redact_source

_WITHOUT_RUNS = (
    *("-h", "--help", "--version", "--list", "--co", "--collect-only", "--collectonly"),
    *("--fixtures", "--fixtures-per-test", "--markers", "--setup-only", "--setup-plan"),
)


class _QuietParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise argparse.ArgumentError(None, message)


def announce_night(arguments: Sequence[str]) -> None:
    """Retire the last night's pages, given a command line that may be wrong. A mere listing changes none."""
    parser = _QuietParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--store", "--stor", nargs="?")
    parser.add_argument(*_WITHOUT_RUNS, "--lis", dest="runs_nothing", action="store_true")
    parser.add_argument("--resume", action="store_true")
    with suppress(argparse.ArgumentError, NewerFormat, OSError):  # the command reports these
        options = parser.parse_known_args(arguments)[0]
        root = Path(options.store or find_default_store())
        if options.resume and (nights := night_files.list_nights(root)):
            check_directory_formats(nights[0])  # a newer release's night keeps its pages
        if not options.runs_nothing:
            unstarted.write_notice(root)


@contextmanager
def explain_failed_start(root: Path) -> Iterator[None]:
    """Put an error of the block into the store's pages."""
    try:
        yield
    except NewerFormat:
        raise
    except Exception as error:
        unstarted.write_notice(root, redact_source(hide_recent_secrets(str(error))))
        raise


def publish_night(root: Path) -> None:
    """Show the night as it is now, in case it is killed. The scheduler reports an error of the index."""
    unstarted.withdraw_notice(root)
    index.update_or_print_error(root, io.StringIO())
