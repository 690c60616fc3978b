"""Reads the history of a stored run, strictly: it keeps the rules of `harness.history`, or it is damaged."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import numpy as np

from splitbrain.harness.history import (
    OK,
    OTHER,
    History,
    files,
    json_text,
)
from splitbrain.harness.history.events import AMBIGUOUS_IF_FALSE, TRIES

LARGE_BYTES = 4 << 20
"""Smaller files take the general reader less time than it takes to load Numba."""


def read_run(path: Path, keep: bool) -> History | None:
    """Read the history of a stored splitbrain run with the fast reader.

    Return None if an operation such as a cas is `ok` but returned `false`. The caller must then use the
    general reader, which interprets such results.
    """
    history = History.read(
        path, keep=keep, load=files.read_decompressed, inspect=partial(json_text.check_json_limits, path)
    )
    return None if _has_refusal_marked_ok(history) else history


def _has_refusal_marked_ok(history: History) -> bool:
    """Return whether a write, cas or lock operation is `ok` but returned `false`, so it may have had no
    effect."""
    operations = history.operations
    may_refuse = np.array([f in TRIES | AMBIGUOUS_IF_FALSE for f in history.fs] or [False])[operations.f]
    ended = operations.complete[may_refuse & (operations.outcome == OK)]
    unusual = ended[history.values.kind[ended] == OTHER] if len(ended) else ended
    return any(value is False for value in history.list_event_values(unusual))
