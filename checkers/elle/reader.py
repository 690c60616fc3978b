"""Reads transactions from a history file in any format, with the readers of `harness.history.formats`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from splitbrain.checkers.elle.transactions import Transactions, from_history
from splitbrain.harness.history import formats
from splitbrain.harness.history.records import ReadOptions


def read(
    path: str | Path, options: ReadOptions | None = None, warn: Callable[[str], None] = lambda warning: None
) -> Transactions:
    """Read the transactions from a history file or from a run's directory.

    `warn` is called with a message for each thing that the reader had to assume or skip. Raises
    NotTransactions, BrokenHistory, LimitExceeded, OSError.
    """
    history = formats.read_with_options(path, options or ReadOptions())
    for warning in history.warnings:
        warn(warning)
    return from_history(history)
