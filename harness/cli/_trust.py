"""The option `--trust`, for the commands that open stored files (docs/security.md)."""

from __future__ import annotations

import argparse
from collections.abc import Callable

Command = Callable[[argparse.Namespace], int]


def add_trust(parser: argparse.ArgumentParser, command: Command, allows: str) -> None:
    """Make `command` the parser's action, and add `--trust`. `allows` is the start of the option's help
    text."""

    def run(options: argparse.Namespace) -> int:
        from splitbrain.harness.store import paths

        with paths.trust_links(options.trust):
            return command(options)

    parser.add_argument(
        "--trust", action="store_true", help=f"{allows}; use it only for files that you trust"
    )
    parser.set_defaults(run=run)
