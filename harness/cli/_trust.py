"""The option `--trust`, for the commands that open stored files (docs/security.md)."""

from __future__ import annotations

import argparse
from collections.abc import Callable

Command = Callable[[argparse.Namespace], int]


def add_trust_option(parser: argparse.ArgumentParser, command: Command, allows: str) -> None:
    """Add the `--trust` option to a subcommand's parser, and register `command` as the function that runs it.

    The option's help text begins with `allows`, which says what the option permits.
    """

    def run_with_symlink_policy(options: argparse.Namespace) -> int:
        from splitbrain.harness.store import paths

        with paths.allow_external_symlinks(options.trust):
            return command(options)

    parser.add_argument(
        "--trust", action="store_true", help=f"{allows}; use it only for files that you trust"
    )
    parser.set_defaults(run=run_with_symlink_policy)
